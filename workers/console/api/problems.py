"""List the problems that `coord doctor` reports; add and withdraw acknowledgements."""

from attrs import evolve
from starlette.requests import Request

from coord.doctor.finding import Finding, Severity, Subject
from coord.workers.actions.plan import Change, Plan, shortened
from coord.workers.console.console import console_of
from coord.workers.console.needs import Seen
from coord.workers.console.operation import Body, Done, operation
from coord.workers.doctor.problems import ProblemStore, list_problems_or_refuse
from coord.workers.flows.suspensions import suspended_groups
from coord.workers.jobs.job_space import JobSpace


class Problem(Seen, frozen=True, kw_only=True):
    """An error or a warning. An acknowledged problem is reported as a note."""

    severity: str
    text: str
    acknowledged_by: str


class SeenProblems(Body, frozen=True):
    """Problems to change, in the form in which they were listed."""

    problems: list[Seen]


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


async def _plan_acknowledgement(request: Request, body: KnownProblems) -> Plan:
    return _build_plan(
        body,
        "Acknowledge the problems of {}?",
        ("needs attention", "acknowledged"),
        "No job is started or retried. The problem is hidden from the overview and from alerts "
        "until it gets worse or happens again.",
    )


@operation("POST /problems/acknowledge", plan=_plan_acknowledgement)
async def acknowledge_problems(request: Request, body: KnownProblems) -> Done:
    """Acknowledge problems. A problem is reported again if it gets worse or happens again."""
    console = console_of(request)
    problems = [*await _with_scopes(console.jobs.job_space, each) for each in _to_findings(body)]
    await ProblemStore(console.jobs).acknowledge(
        problems, body.reason, duration=body.duration_s, by=console.user
    )
    return Done()


async def _with_scopes(job_space: JobSpace, problem: Finding) -> list[Finding]:
    """Name the suspended functions of a queue, because the overview only counts their jobs.

    An acknowledgement without a name would also cover a function that is suspended later.
    """
    if problem.problem != "suspended" or problem.scope:
        return [problem]
    groups = await suspended_groups(job_space, [problem.subject.name])
    return [evolve(problem, scope=group.name) for group in groups]


async def _plan_withdrawal(request: Request, body: SeenProblems) -> Plan:
    return _build_plan(
        body,
        "Remove the acknowledgement for {}?",
        ("acknowledged", "needs attention"),
        "Alerts will report the problem again.",
    )


@operation("POST /problems/withdraw", plan=_plan_withdrawal)
async def withdraw_acknowledgements(request: Request, body: SeenProblems) -> Done:
    """Withdraw acknowledgements, so that the problems are reported again."""
    console = console_of(request)
    await ProblemStore(console.jobs).withdraw(_to_findings(body), by=console.user)
    return Done()


def _build_plan(body: SeenProblems, question: str, states: tuple[str, str], effect: str) -> Plan:
    """Plan a change of problems. It is never stale: the body has the extent that was seen."""
    subjects = list(dict.fromkeys(seen.about for seen in body.problems))
    return Plan(
        question=question.format(
            subjects[0] if len(subjects) == 1 else f"{len(subjects)} subjects"
        ),
        rows=shortened([Change(subject, *states) for subject in subjects]),
        effects=[effect],
        refusal="" if subjects else "No problem is selected.",
    )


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
