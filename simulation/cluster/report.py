"""The output of the simulators' commands, for one run or a whole campaign."""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping

import click

from simulation.cluster.campaign import Outcome

_FULL_SEEDS = 200  # with fewer seeds, some events may not occur
MAX_FAILURES = 20  # more seldom add information
_PROGRESS_S = 5.0
_FAILURE_CHARS = 1_500

NeverHappened = Callable[[Counter[str]], list[str]]


def print_run(outcome: Outcome) -> int:
    """Print the result of one run; return the exit code."""
    _print_counts(outcome.counts)
    click.echo(f"trace {outcome.trace}, {outcome.wall_s:.2f} s")
    if outcome.failure:
        click.echo(f"seed {outcome.seed} FAILED\n{outcome.failure}")
        return 1
    return 0


def print_campaign(
    outcomes: Iterable[Outcome],
    seeds: int,
    replay: str,
    never_happened: NeverHappened,
    max_failures: int = MAX_FAILURES,
) -> int:
    """Print each failed run when it ends, and a summary at the end.

    Args:
        outcomes: results of the runs, in any order; not read further after too many failures.
        seeds: the least number of runs.
        replay: the command that repeats a run, with "{seed}" for its seed.
        never_happened: returns the required events that did not occur.
        max_failures: the campaign ends after so many; 0: never.

    Returns:
        The exit code: 1 if a run failed, or a required event did not occur.
    """
    totals: Counter[str] = Counter()
    failed: list[int] = []
    done = 0
    started = last_report_s = time.monotonic()
    for done, outcome in enumerate(outcomes, 1):
        totals.update(outcome.counts)
        if outcome.failure:
            failed.append(outcome.seed)
            click.echo(f"seed {outcome.seed} FAILED: {_short(outcome.failure)}")
            if len(failed) == max_failures:
                click.echo(f"stopped after {done} seeds: {max_failures} failed")
                break
        if time.monotonic() - last_report_s > _PROGRESS_S:
            last_report_s = time.monotonic()
            click.echo(f"{done} of {max(done, seeds)} seeds, {len(failed)} failed")
    _print_counts(totals)
    click.echo(f"{done} seeds in {time.monotonic() - started:.0f} s, {len(failed)} failed")
    missing = never_happened(totals) if seeds >= _FULL_SEEDS else []
    for name in missing:
        click.echo(f"never happened: {name}")
    for seed in sorted(failed):
        click.echo(f"replay: {replay.format(seed=seed)}")
    return 1 if failed or missing else 0


def _print_counts(counts: Mapping[str, int]) -> None:
    for name, number in sorted(counts.items()):
        click.echo(f"{number:12}  {name}")


def _short(failure: str) -> str:
    if len(failure) < _FAILURE_CHARS:
        return failure
    return f"{failure[: _FAILURE_CHARS // 2]} ... {failure[-_FAILURE_CHARS // 2 :]}"
