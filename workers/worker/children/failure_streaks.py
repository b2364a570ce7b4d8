"""Decides when a child is recycled because a function keeps failing in it. No I/O.

A failure does not say whether the process, the input or a provider is at fault, so there is one
rule. A child is due once a function has only failed there, at least FAILURES_MIN times over
INTERVAL_S. Each recycling doubles that interval for the child's place, until the function succeeds
there. A *place* is a `process_index()`, which the successor inherits.
"""

import msgspec

from coord.workers.child_protocol import Failed, Finished, Outcome
from coord.workers.worker.held_call import HeldCall
from coord.workers.worker.held_job import HeldJob

FAILURES_MIN = 3
INTERVAL_S = 300.0
INTERVAL_S_MAX = 3600.0  # a child that breaks late in a long outage must still be recycled in time
FORGET_S = 7200.0  # longer than any default backoff


class Streak(msgspec.Struct, eq=False):
    """The failures of one function in one place since its last success there.

    Attributes:
        failures, first_s: the number of failures in the current child, and the time of the first.
        last_s: the time of the last failure in any child of this place.
        recyclings: how many children of this place were recycled without helping.
    """

    failures: int = 0
    first_s: float = 0.0
    last_s: float = 0.0
    recyclings: int = 0

    def add_failure(self, now_s: float) -> None:
        """Count a failed attempt."""
        if now_s - self.last_s > FORGET_S:
            self.recyclings = 0
        if not self.failures:
            self.first_s = now_s
        self.failures += 1
        self.last_s = now_s

    def note_recycling(self) -> None:
        """Begin again for the next child."""
        self.recyclings += 1
        self.failures = 0

    @property
    def is_due(self) -> bool:
        """Whether the current child must be recycled."""
        interval_s = min(INTERVAL_S * (1 << self.recyclings), INTERVAL_S_MAX)
        return self.failures >= FAILURES_MIN and self.last_s - self.first_s >= interval_s


def has_worked(held: HeldJob, outcome: Outcome) -> bool | None:
    """Return whether an attempt has succeeded or failed; None if it says nothing of its process.

    A job that raises `Retry` or `NoRetry` has stated its own cause, and so does not count.
    """
    if isinstance(outcome, Finished):
        members = held.outcomes.values() if isinstance(held, HeldCall) else ()
        return not members or not all(type(each) is Failed and each.again for each in members)
    if held.stop.is_interrupted or held.cancel_reason is not None:
        return None
    if held.flow and (sleep := held.flow.left.sleep):
        return sleep.failed_step is None
    is_failure = isinstance(outcome, Failed) and outcome.again and not outcome.is_requested
    return False if is_failure else None
