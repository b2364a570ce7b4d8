"""A finding of `coord doctor`, and its severity."""

from collections.abc import Iterable, Iterator
from enum import Enum

from attrs import evolve, frozen


class Severity(Enum):
    """The severity of a finding."""

    ERROR = "error"  #: something does not work
    WARNING = "warning"  #: should be checked
    NOTE = "note"  #: for information


@frozen
class Finding:
    """A problem or note reported by `coord doctor`.

    Attributes:
        severity: its severity.
        about: what it is about: "member n1", "queue mail".
        text: the finding as text, without user data.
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
        safe_text: replaces `text` in alerts if that quotes an error or a key made from a job's
            arguments; otherwise "".
    """

    severity: Severity
    about: str
    text: str
    detail: str = ""
    problem: str = ""
    extent: tuple[int, ...] = ()
    acknowledged_by: str = ""
    cause: str = ""
    scope: str = ""
    safe_text: str = ""
    count: int = 0

    def named(self, problem: str, *extent: int) -> "Finding":
        """Return this finding with its kind and extent."""
        return evolve(self, problem=problem, extent=extent)


def error(about: str, text: str, detail: str = "", *, scope: str = "") -> Finding:
    """Return a finding about something that does not work."""
    return Finding(Severity.ERROR, about, text, detail, scope=scope)


def warning(about: str, text: str, detail: str = "", *, scope: str = "") -> Finding:
    """Return a finding that should be checked."""
    return Finding(Severity.WARNING, about, text, detail, scope=scope)


def note(about: str, text: str) -> Finding:
    """Return a finding for information."""
    return Finding(Severity.NOTE, about, text)


def with_scope(scope: str, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Give `scope` to those findings of one check that have none."""
    return (evolve(finding, scope=finding.scope or scope) for finding in findings)
