"""`coord job check`: what a release would do with the work that is waiting."""

import functools
import logging
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout

import click
import msgspec
lazy from rich.progress import BarColumn, Progress, TimeElapsedColumn

from coord.cli.jobs.parts.application import named_app
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import (
    Format,
    Table,
    print_note,
    print_result,
    write_out,
)
from coord.process.exit_codes import ExitCode
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
lazy from coord.cli.jobs.waiting_work import (
    OtherApps,
    Work,
    check_future_jobs,
    check_plain_jobs,
)
lazy from coord.process.rich_console import EscapingConsole
lazy from coord.workers.flows.check import Forecast, check_jobs
lazy from coord.workers.schedules.scheduler.beat_queues import is_beat_queue

LINES_APART_S = 5.0
SAMPLES = 3
_PLURALS = {"continues": "continue", "fails": "fail", "depends": "depend"}


class Group(msgspec.Struct):
    """The work of one function and `kind` with the same forecast; `note` is the first sample's.

    With `are_dead`, the forecast is for their retry. `coord job resolve` accepts the `choices`.
    """

    outcome: str
    function: str
    cause: str
    note: str
    are_dead: bool = False
    kind: str = "job"
    count: int = 0
    samples: list[str] = []
    choices: list[str] = []


@click.command(name="check")
@click.argument("queue", required=False)
@click.option("--name", help="Only the work of this function.")
@click.option("--ids", is_flag=True, help="Print only the ids of the jobs that would not continue.")
@write_out()
@with_job_store
async def check(
    store: JobStore, form: Format, queue: str | None, name: str | None, ids: bool
) -> None:
    """Check that new code can run the waiting work.

    Checks jobs, retries, schedules, pipeline stages and outbox rows against the functions and
    signatures of the code given with -A, and replays durable jobs. Run this before you deploy.
    Schedules that the application itself declares are skipped, because the release replaces them.
    So are those of Celery beat, and the work that a live worker of another application would run.

    Checks QUEUE, or all queues. No jobs or steps run, and nothing is written. The code outside
    steps does run, so use the same settings as the new workers.

    The command counts, by function, the work that would be suspended, fail with an exception, or be
    stranded. Stranded means that no function in the new code accepts it.

    If the code needs the result of a call that you have resolved as new, the check uses None. A job
    counts as suspended if no wait can read one of its stored signals, or if cancelling it could not
    run its undos. Dead durable jobs are checked as if you had retried them.

    The exit code is 0 if all work would continue, and 1 otherwise. A dead job that would fail again
    does not affect the exit code.

    \b
    Example:
        coord job check -A shop.jobs
        coord job check orders -A shop.jobs -w json
    """
    if (loaded := named_app()) is None:
        raise click.UsageError("name the code to check with -A MODULE, or in COORD_APP")
    app = loaded.app
    groups: dict[tuple[object, ...], Group] = {}
    counts = Counter(continues=0)
    out = sys.stdout
    other_apps = await OtherApps.read(store, app)

    @functools.cache
    def is_wanted(its_queue: str, function: str) -> bool:
        is_selected = queue in (None, its_queue) and name in (None, function)
        # Only Celery beat has the function of its queue.
        return is_selected and not (is_beat_queue(its_queue) or other_apps.run(its_queue, function))

    def count(work: Work, forecast: Forecast | None = None, *, is_dead: bool = False) -> None:
        forecast = forecast or Forecast("stranded" if work.obstacle else "continues", work.obstacle)
        outcome = "dead" if is_dead and forecast.outcome == "fails" else forecast.outcome
        counts[outcome] += 1
        show(_summary(counts))
        if outcome not in ("continues", "dead"):
            key = outcome, work.function, forecast.cause
            group = groups.setdefault(
                (*key, is_dead, work.kind), Group(*key, forecast.note, is_dead, work.kind)
            )
            group.count += 1
            group.choices = forecast.choices
            group.samples += [str(work.id)] if group.count <= SAMPLES else []
            if ids and work.kind == "job":
                click.echo(str(work.id), out)

    with _progress() as show, silence_output():
        async for work in check_future_jobs(store, app, is_wanted):  # first: these become jobs
            count(work)
        replayed = set()
        async for status, forecast in check_jobs(
            store.job_space, app._find, lambda job: is_wanted(job.id.queue, job.name)
        ):
            replayed.add(status.id)
            job = Work("job", status.id, status.name, forecast.cause)
            count(job, forecast, is_dead=status.state is State.DEAD)
        async for work in check_plain_jobs(store, app, is_wanted, replayed):
            count(work)
    if not ids:
        largest_first = sorted(groups.values(), key=lambda group: -group.count)
        if other_apps.with_work:
            print_note(form, f"skipped the work of {', '.join(sorted(other_apps.with_work))}")
        _print(largest_first, counts, form)
    if groups:
        raise click.exceptions.Exit(ExitCode.NOT_DONE)


def _summary(counts: Counter[str]) -> str:
    return f"{counts.total()} checked: " + ", ".join(
        f"{n} {outcome if n == 1 else _PLURALS.get(outcome, outcome)}"
        for outcome, n in counts.items()
    )


def _print(groups: list[Group], counts: Counter[str], form: Format) -> None:
    def lines() -> Iterator[str]:
        for group in groups:
            yield f"{group.count} {_outcome(group)} in {group.function}: {group.cause}"
            yield f"  for example: {', '.join(group.samples)}"
            if advice := group.note.removeprefix(group.cause).lstrip(":. "):
                yield f"  {advice}"

    rows = ((_outcome(e), e.count, e.function, e.cause, e.samples[0]) for e in groups)
    print_result(
        form,
        {"checked": counts.total(), "outcomes": counts, "groups": msgspec.to_builtins(groups)},
        lines,
        Table(("outcome", "jobs", "function", "cause", "sample"), rows),
    )
    if any(group.choices for group in groups):
        print_note(
            form,
            "to resolve jobs that are not suspended yet, pass the same -A to `coord job resolve`",
        )
    print_note(form, _summary(counts))


def _outcome(group: Group) -> str:
    if group.kind != "job":
        return f"{group.outcome} {group.kind}{'s' if group.count > 1 else ''}"
    return f"{group.outcome} if retried" if group.are_dead else group.outcome


@contextmanager
def silence_output() -> Iterator[None]:
    """Drop what bodies print and log, which they have said before."""
    before = logging.root.manager.disable
    logging.disable()
    try:
        with open(os.devnull, "w", encoding="utf-8") as nowhere, redirect_stdout(nowhere):
            yield
    finally:
        logging.disable(before)


@contextmanager
def _progress() -> Iterator[Callable[[str], None]]:
    """Yield a function that shows how far the check is: as a bar, or in a line now and then."""
    if sys.stderr.isatty():
        columns = BarColumn(), TimeElapsedColumn(), "{task.description}"
        with Progress(*columns, console=EscapingConsole(stderr=True), transient=True) as bars:
            task = bars.add_task("", total=None)
            yield lambda text: bars.update(task, description=text)
        return
    last_s = time.monotonic()

    def show(text: str) -> None:
        nonlocal last_s
        if time.monotonic() - last_s >= LINES_APART_S:
            last_s = time.monotonic()
            click.echo(text, err=True)

    yield show
