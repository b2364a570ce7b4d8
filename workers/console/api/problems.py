"""List the problems that `coord doctor` reports; add and withdraw acknowledgements."""

from typing import Annotated

import msgspec
from starlette.requests import Request

from coord.doctor.finding import Finding, Severity, Subject
from coord.workers.console.console import console_of
from coord.workers.console.needs import Seen
from coord.workers.console.operation import Body, Done, operation
from coord.workers.doctor.problems import ProblemStore, list_problems_or_refuse

PROBLEMS_MAX = 1_000  # in one request


class Problem(Seen, frozen=True, kw_only=True):
    """An error or a warning. An acknowledged problem is reported as a note."""

    severity: str
    text: str
    acknowledged_by: str


class SeenProblems(Body, frozen=True):
    """Problems to change, in the form in which they were listed."""

    problems: Annotated[list[Seen], msgspec.Meta(max_length=PROBLEMS_MAX)]


class KnownProblems(SeenProblems, frozen=True):
    """Problems to acknowledge.

    By default, an acknowledgement lasts a day for an ongoing problem, and a year for a past
    failure.
    """

    reason: str = ""
    duration_s: float | None = None


@operation("GET /problems")
async def list_problems(request: Request) -> list[Problem]:
    """Return the errors and warnings, and then the acknowledged problems. It can take a second."""
    return [
        Problem(
            finding.about,
            finding.problem,
            finding.extent,
            finding.scope,
            severity=finding.severity.value,
            text=finding.text,
            acknowledged_by=finding.acknowledged_by,
        )
        for finding in await list_problems_or_refuse(console_of(request).jobs)
    ]


@operation("POST /problems/acknowledge")
async def acknowledge_problems(request: Request, body: KnownProblems) -> Done:
    """Acknowledge problems. A problem is reported again if it gets worse or happens again."""
    console = console_of(request)
    await ProblemStore(console.jobs).acknowledge(
        _to_findings(body), body.reason, duration=body.duration_s, by=console.user
    )
    return Done()


@operation("POST /problems/withdraw")
async def withdraw_acknowledgements(request: Request, body: SeenProblems) -> Done:
    """Withdraw acknowledgements, so that the problems are reported again."""
    console = console_of(request)
    await ProblemStore(console.jobs).withdraw(_to_findings(body), by=console.user)
    return Done()


def _to_findings(body: SeenProblems) -> list[Finding]:
    return [
        Finding(
            severity=Severity.WARNING,
            subject=Subject.parse(seen.about),
            summary="",
            problem=seen.problem,
            extent=seen.extent,
            scope=seen.scope,
        )
        for seen in body.problems
    ]
