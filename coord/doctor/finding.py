"""A finding of `coord doctor`: its severity, its subject, its summary and its remedy."""

from collections.abc import Iterable, Iterator
from enum import Enum

from attrs import evolve, frozen

Remedy = tuple[str, ...]
"""What to do about a finding, as clauses that name commands."""


class Severity(Enum):
    """The severity of a finding."""

    ERROR = "error"  #: something does not work
    WARNING = "warning"  #: should be checked
    NOTE = "note"  #: for information


@frozen
class Subject:
    """What a finding is about: a kind of one word, and a name unless there is only one."""

    kind: str
    name: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}" if self.name else self.kind

    @classmethod
    def parse(cls, about: str) -> Subject:
        """Return the subject that a stored record or a request names, such as "queue mail"."""
        kind, _, name = about.partition(" ")
        return cls(kind, name)


@frozen
class Finding:
    """A problem or note reported by `coord doctor`.

    Attributes:
        severity: its severity.
        subject: what it is about.
        summary: what is wrong, without the arguments or results of jobs.
        detail: more text, which may contain user data; "" for none.
        problem: its kind, such as "dead", which identifies it in alerts and acknowledgements; "" if
            it cannot be acknowledged.
        extent: numbers that grow when the problem gets worse or happens again.
        count: the number of jobs or runs that are waiting because of it; 0 for other problems.
            Unlike `extent`, it may grow without ending an acknowledgement.
        acknowledged_by: who acknowledged the finding, which turns it into a note; "" if nobody did.
        cause: the subject of the finding that explains this one and is listed before it; "" for
            none.
        scope: distinguishes problems of one kind and subject, which are separate alerts and are
            acknowledged separately. For a function in a queue, it begins with the function's name:
            "charge/failing".
        remedy: the commands that help, each as a clause such as "see coord errors".
        reason: tells apart problems of one kind and scope, without their counts. The console
            shows subjects with the same reason as one row.
        safe_summary, safe_remedy: replace `summary` and `remedy` in alerts, if those quote an error
            or a key made from a job's arguments; otherwise empty.
    """

    severity: Severity
    subject: Subject
    summary: str
    detail: str = ""
    problem: str = ""
    extent: tuple[int, ...] = ()
    acknowledged_by: str = ""
    cause: str = ""
    scope: str = ""
    count: int = 0
    remedy: Remedy = ()
    reason: str = ""
    safe_summary: str = ""
    safe_remedy: Remedy = ()

    @property
    def about(self) -> str:
        """The subject as text: "member n1", "queue mail"."""
        return str(self.subject)

    @property
    def text(self) -> str:
        """The summary, followed by the remedy."""
        return "; ".join((self.summary, *self.remedy))

    def without_user_data(self) -> Finding:
        """Return this finding as an alert may show it."""
        summary = self.safe_summary or self.summary
        return evolve(self, summary=summary, remedy=self.safe_remedy or self.remedy, detail="")

    def named(self, problem: str, *extent: int) -> Finding:
        """Return this finding with its kind and extent."""
        return evolve(self, problem=problem, extent=extent)


def error(
    subject: Subject, summary: str, detail: str = "", *, scope: str = "", remedy: Remedy = ()
) -> Finding:
    """Return a finding about something that does not work."""
    return Finding(Severity.ERROR, subject, summary, detail, scope=scope, remedy=remedy)


def warning(
    subject: Subject, summary: str, detail: str = "", *, scope: str = "", remedy: Remedy = ()
) -> Finding:
    """Return a finding that should be checked."""
    return Finding(Severity.WARNING, subject, summary, detail, scope=scope, remedy=remedy)


def note(subject: Subject, summary: str, *, remedy: Remedy = ()) -> Finding:
    """Return a finding for information."""
    return Finding(Severity.NOTE, subject, summary, remedy=remedy)


def see(command: str) -> Remedy:
    """Return the advice to run a command of coord that shows more, such as "errors"."""
    return (f"see coord {command}",)


def fix(command: str) -> Remedy:
    """Return the advice to run a command of coord that solves the problem."""
    return (f"to fix: coord {command}",)


def with_scope(scope: str, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Give `scope` to those findings of one check that have none."""
    return (evolve(finding, scope=finding.scope or scope) for finding in findings)
