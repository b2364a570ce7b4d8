"""The simulator's command: `python -m simulation.cluster --seeds 1000 --jobs 4`.

`--seed N` repeats one run, and `--trace` prints its events. The exit code is 1 if there was a
violation, or if a required event never occurred.
"""

import os
import sys
from collections import Counter
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

import attrs
import click

from coord.errors import Misuse
from simulation.cluster.campaign import (
    KINDS,
    MIXED,
    Outcome,
    draw_run,
    never_happened,
    run_campaign,
    run_seed,
)
from simulation.cluster.checkpoint import Checkpoint
from simulation.cluster.report import MAX_FAILURES, print_campaign, print_run
from simulation.seeds import SECONDS_HELP, seeds_for

_AUTOGROUP = Path("/proc/self/autogroup")


@click.command(context_settings={"show_default": True})
@click.option("--seed", type=int, help="Run this one seed.")
@click.option("--seeds", default=100, help="How many seeds to run.")
@click.option("--seconds", default=0.0, help=SECONDS_HELP)
@click.option("--first", default=0, help="The first seed.")
@click.option("--jobs", default=4, type=click.IntRange(1), help="Number of parallel processes.")
@click.option("--trace", is_flag=True, help="With --seed: print every line of the trace.")
@click.option("--plan", is_flag=True, help="With --seed: print the fault plan first.")
@click.option("--kind", default=MIXED, type=click.Choice([MIXED, *KINDS]), help="Kind of runs.")
@click.option("--sick", is_flag=True, help="The same as --kind sick.")
@click.option(
    "--nice",
    default=0,
    type=click.IntRange(0, 19),
    help="Lower the process priority by this amount.",
)
@click.option(
    "--checkpoint",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Record outcomes in this file, and skip the seeds that it already lists.",
)
@click.option(
    "--max-failures",
    default=MAX_FAILURES,
    type=click.IntRange(0),
    help="Stop after this many failed seeds. 0 never stops early.",
)
def main(
    seed: int | None,
    seeds: int,
    first: int,
    jobs: int,
    trace: bool,
    plan: bool,
    sick: bool = False,
    kind: str = MIXED,
    nice: int = 0,
    checkpoint: Path | None = None,
    max_failures: int = MAX_FAILURES,
    seconds: float = 0,
) -> None:
    """Run whole clusters with seeded faults and check all their behaviour."""
    kind = "sick" if sick else kind
    if seconds and checkpoint:
        raise click.UsageError("--checkpoint needs a fixed range of seeds, so remove --seconds")
    if nice:
        _lower_priority(nice)
    if seed is not None:
        sys.exit(_run_one(seed, trace, plan, kind))

    def missing(totals: Counter[str]) -> list[str]:
        return never_happened(totals, sick=kind == "sick") if kind in (MIXED, "sick") else []

    outcomes = _run_many(seeds_for(first, seeds, seconds), jobs, kind, checkpoint)
    replay = "python -m simulation.cluster --seed {seed} --trace"
    replay += "" if kind == MIXED else f" --kind {kind}"
    sys.exit(print_campaign(outcomes, seeds, replay, missing, max_failures))


def _lower_priority(by: int) -> None:
    niceness = os.nice(by)
    # Linux may divide the processors among sessions first. A terminal's is not ours to change.
    if os.getsid(0) == os.getpid() and _AUTOGROUP.exists():
        try:
            _AUTOGROUP.write_text(str(niceness))
        except OSError as error:
            click.echo(f"the priority is lower only within this session: {error}", err=True)


def _run_one(seed: int, trace: bool, plan: bool, kind: str) -> int:
    if plan:
        swarm, faults = draw_run(seed, kind=kind)
        click.echo(f"{attrs.evolve(swarm, packs=True)}")
        for fault in faults:
            click.echo(f"{fault.at_ms:10.1f} {fault.blow}")
    return print_run(run_seed(seed, click.echo if trace else None, kind=kind))


def _run_many(seeds: Iterator[int], jobs: int, kind: str, path: Path | None) -> Iterator[Outcome]:
    if path is None:
        return run_campaign(seeds, jobs, kind=kind)
    try:
        checkpoint = Checkpoint(path, kind)
    except (Misuse, OSError) as error:
        raise click.BadParameter(str(error), param_hint="--checkpoint") from error
    listed = list(seeds)
    done = [checkpoint.outcomes[seed] for seed in listed if seed in checkpoint.outcomes]
    left = [seed for seed in listed if seed not in checkpoint.outcomes]
    return chain(done, checkpoint.record(run_campaign(left, jobs, kind=kind)))


if __name__ == "__main__":
    main()
