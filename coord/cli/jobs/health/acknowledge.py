"""`coord acknowledge`: say that a problem is known."""

import click

from coord.cli.arguments import SECONDS
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, print_result, write_out
from coord.durations import exact_text
from coord.errors import Refused
from coord.workers.doctor.acknowledgements import ACKNOWLEDGED_MS_MAX, ONGOING_MS
from coord.workers.doctor.problems import ProblemStore
from coord.workers.jobs.store import JobStore


@click.command(name="acknowledge")
@click.argument("kind")
@click.argument("name", default="")
@click.option("--function", help="For a queue: acknowledge only the problems of this function.")
@click.option("--reason", default="", help="A note for other people who see the problem.")
@click.option(
    "--for",
    "duration_ms",
    type=SECONDS,
    help=f"Maximum duration of the acknowledgement. Default: {exact_text(ACKNOWLEDGED_MS_MAX)} for "
    f"dead jobs, failed pipelines and lost runs, and {exact_text(ONGOING_MS)} for ongoing "
    "problems.",
)
@click.option(
    "--withdraw",
    is_flag=True,
    help="Withdraw the acknowledgement, so that the problems are reported again.",
)
@write_out()
@with_job_store
async def acknowledge(
    store: JobStore,
    form: Format,
    kind: str,
    name: str,
    function: str | None,
    reason: str,
    duration_ms: int | None,
    withdraw: bool,
) -> None:
    """Mark problems as known.

    Acknowledges the problems of NAME or, without NAME, of everything of that KIND. If you name a
    gate or pipeline, this includes its waiting approvals. It does not approve them.

    Use KIND and NAME as `coord doctor` prints them. Acknowledged problems are shown as notes and
    trigger no alerts, until they get worse or happen again.

    \b
    Example:
        coord acknowledge queue mail --reason "the provider is down" --for 2h
        coord acknowledge schedule
    """
    problems = ProblemStore(store)
    subject = f"{kind} {name}".strip()
    chosen = [
        finding
        for finding in await problems.list(with_approvals=bool(name))
        if subject in (finding.about, finding.subject.kind)
        if bool(finding.acknowledged_by) == withdraw
        if function in (None, finding.scope.rpartition("/")[0])
    ]
    if not chosen:
        subject = f"function {function} in {subject}" if function else subject
        which = "acknowledged" if withdraw else "open"
        raise Refused(f"{subject} has no {which} problem; see coord doctor")
    if withdraw:
        await problems.withdraw(chosen)
    else:
        await problems.acknowledge(chosen, reason, duration=duration_ms and duration_ms / 1000)
    print_result(
        form,
        ({"about": finding.about, "problem": finding.problem} for finding in chosen),
        (
            f"{'withdrawn' if withdraw else 'acknowledged'}: {finding.about}: {finding.text}"
            for finding in chosen
        ),
    )
