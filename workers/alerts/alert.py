"""One problem or waiting approval, as it is stored and sent."""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from coord.doctor.finding import Subject
from coord.workers.doctor.approvals import APPROVAL

SEVERITIES = ("error", "warning", APPROVAL)
EXAMPLES = 3  # how many similar things a message names


class Alert(msgspec.Struct, frozen=True, omit_defaults=True):
    """One problem or waiting approval.

    Attributes:
        severity: one of SEVERITIES. A cause is as severe as its worst effect.
        about, problem, cause, count: as in `Finding`.
        extent: the numbers of its findings and of their effects, then the first finding's extent.
            An approval has only the extent of its finding.
        text: what is wrong and what to do next, without user data.
        summary: the start of `text` that says what is wrong; "" if that is all of it, or unknown.
        is_acknowledged: whether somebody has marked the problem as known.
        kinds: the hashes of its kinds of errors; empty if they are unknown.
        series: the same for all runs of a pipeline that have failed in the same stages; else "".
        expires_unix_ms: when the first of its runs may be deleted without a repair; 0 for never.
    """

    severity: str
    about: str
    problem: str
    text: str
    extent: tuple[int, ...] = ()
    cause: str = ""
    is_acknowledged: bool = False
    kinds: tuple[str, ...] = ()
    series: str = ""
    expires_unix_ms: int = 0
    count: int = 0
    summary: str = ""

    @property
    def subject(self) -> Subject:
        """The subject, which is stored as text."""
        return Subject.parse(self.about)

    @property
    def has_effects(self) -> bool:
        """Whether other problems are reported as part of this one."""
        return any(self.extent[1:2])

    @property
    def own_extent(self) -> tuple[int, ...]:
        """The extent without the number of effects."""
        return self.extent[:1] + self.extent[2:]

    def adds_kinds_to(self, known: Alert) -> bool:
        """Tell whether it has a kind of error that an earlier state is known to lack."""
        return bool(known.kinds) and not set(self.kinds).issubset(known.kinds)

    def with_effects(self, subjects: Sequence[str], *, has_error: bool) -> Alert:
        """Return the alert as the cause of some effects, given by their subjects."""
        if not subjects:
            return self
        affected = sorted(set(subjects))
        more = f" and {len(affected) - EXAMPLES} more" if len(affected) > EXAMPLES else ""
        return replace(
            self,
            severity="error" if has_error else self.severity,
            text=f"{self.text} (also affects {', '.join(affected[:EXAMPLES])}{more})",
            extent=(self.extent[0], len(subjects), *self.extent[2:]),
        )
