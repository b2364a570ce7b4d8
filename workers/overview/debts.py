"""The one rule for standstill. Pure functions.

Whatever owes work is a problem when its oldest debt is overdue, and its recent successes would not
clear it. The rule knows no causes; a debt only carries them as text.
"""

from collections.abc import Iterable, Iterator

from attrs import frozen

from coord.diagnostics.finding import Finding, Severity
from coord.durations import span_text
from coord.workers.jobs.job import DAY_MS, Job

PATIENCE_MS = 600_000  # outlasts a deployment, and the start of a machine
HOUR_MS = 3_600_000
HORIZON_MS = 14 * DAY_MS  # within which recent successes must clear a debt
SEE, MEND = "; see coord ", "; to mend: coord "


@frozen
class Debt:
    """Work that something owes.

    Attributes:
        about, problem, extent, detail: as in its `Finding`.
        what: what is owed, such as "3 jobs wait".
        since_unix_ms: since when the oldest of it is owed.
        patience_ms: for how long that is normal.
        count: how much is owed.
        paid, added: how much was recently done, and has newly become owed, in each millisecond.
        why: what holds the oldest back, without user data.
        advice: SEE or MEND, with the rest of a command.
        is_held: whether a pause, a gate or a policy holds it back, so that it is only a warning.
        awaits: the subjects whose problems would explain it, such as "steward".
    """

    about: str
    problem: str
    what: str
    since_unix_ms: int
    patience_ms: int = PATIENCE_MS
    count: int = 1
    paid: float = 0.0
    added: float = 0.0
    why: str = ""
    advice: str = ""
    detail: str = ""
    extent: tuple[int, ...] = ()
    is_held: bool = False
    awaits: tuple[str, ...] = ()

    def is_overdue(self, now_unix_ms: int) -> bool:
        """Tell whether its patience is used up."""
        return now_unix_ms - self.since_unix_ms >= self.patience_ms

    def stands_still(self, now_unix_ms: int) -> bool:
        """Tell whether it is a problem."""
        return self.is_overdue(now_unix_ms) and (self.paid - self.added) * HORIZON_MS < self.count


def debt_findings(debts: Iterable[Debt], now_unix_ms: int) -> Iterator[Finding]:
    """Yield a finding for each debt that stands still; an error if nothing at all is done."""
    for debt in debts:
        if debt.stands_still(now_unix_ms):
            text = f"{debt.what} for {span_text(max(0, now_unix_ms - debt.since_unix_ms))}"
            if debt.paid:
                rates = (f"{each * HOUR_MS:,.1f}" for each in (debt.paid, debt.added))
                text += ", with {} done and {} added in an hour".format(*rates)
            text += (f": {debt.why}" if debt.why else "") + debt.advice
            severity = Severity.WARNING if debt.paid or debt.is_held else Severity.ERROR
            yield Finding(severity, debt.about, text, debt.detail, debt.problem, debt.extent)


def owed_since(job: Job) -> int:
    """Return since when a job in line could have run; 0 if it does not tell."""
    interrupted = job.history[-1].ended_unix_ms if job.history else 0
    return max(job.created_unix_ms, job.due_unix_ms, interrupted)


def waiting_text(count: int, thing: str = "job") -> str:
    """Return the beginning of a sentence that a duration ends."""
    return f"1 {thing} has waited" if count == 1 else f"{count} {thing}s have waited, the oldest"
