"""A finding of `coord doctor`, and its severity."""

from enum import Enum

from attrs import frozen


class Severity(Enum):
    """The severity of a finding."""

    ERROR = "error"  #: something does not work
    WARNING = "warning"  #: should be checked
    NOTE = "note"  #: for information


@frozen
class Finding:
    """A finding.

    Attributes:
        severity: its severity.
        about: what it is about: "member n1", "queue mail".
        text: the finding as text, without user data.
        detail: more text, which may contain user data; "" for none.
    """

    severity: Severity
    about: str
    text: str
    detail: str = ""


def error(about: str, text: str, detail: str = "") -> Finding:
    """Return a finding about something that does not work."""
    return Finding(Severity.ERROR, about, text, detail)


def warning(about: str, text: str, detail: str = "") -> Finding:
    """Return a finding that should be checked."""
    return Finding(Severity.WARNING, about, text, detail)


def note(about: str, text: str) -> Finding:
    """Return a finding for information."""
    return Finding(Severity.NOTE, about, text)
