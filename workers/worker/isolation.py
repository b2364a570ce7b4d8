"""Blame needs evidence: jobs that were lost together run apart the next time. No I/O.

A job whose run has ended with its worker, or with a process that it shared, is a suspect until a
run ends in another way. The more often that has happened, the fewer suspects run at a time in a
worker. A crash uses up the last attempt of a job only if the job ran apart.
"""

from collections import deque
from collections.abc import Iterator

from coord.errors import Misuse
from coord.workers.child_protocol import Failed
from coord.workers.jobs import attempts
from coord.workers.jobs.job import Attempt, encode_job
from coord.workers.worker.held_job import HeldJob, PutBack

ALONE_EVERY = 5
NARROWING = 8  # each crash divides the number of suspects that may run together by this
PROBATION_S = 30.0  # a job that has run for so long is unlikely to be what a new one is blamed for
WAIT_S_MAX = 5.0  # then a suspect returns to its queue, where another worker may find it
CRASHES_MAX = 8  # in a row, of which none has counted


def runs_alone(held: HeldJob) -> bool:
    """Tell whether a job gets a call of its own, so that no other job can fail this attempt."""
    if attempts.crashes(held.job) or held.attempt == 1:
        return attempts.crashes(held.job) > 0
    return held.is_last_attempt or held.attempt % ALONE_EVERY == 0


def spared(held: HeldJob, crash: Failed, worker: str, now_unix_ms: int) -> PutBack | None:
    """Return the verdict on a last attempt that has crashed among others; None if that counts."""
    is_wanted = held.cancel_reason is None and not (held.is_overdue or held.is_interrupted)
    # Jobs of a batch function are repeated with their call, and a replay repeats no recorded step.
    # Other single attempts never are.
    may_repeat = held.job.attempts_max > 1 or crash.had_company or held.flow is not None
    if (
        not (is_wanted and may_repeat and held.is_last_attempt)
        or attempts.crashes(held.job) > CRASHES_MAX
    ):
        return None
    cause = f"{attempts.CRASHED_IN_COMPANY}\n{crash.cause}"
    run = Attempt(held.attempt, cause, worker, held.started_unix_ms, now_unix_ms, crash.log)
    try:
        encode_job(held.job.with_run(run))
    except Misuse:  # it has no room for the record, without which it would be spared for ever
        return None
    return PutBack(run)


class Suspects:
    """Decides when the suspects of one worker start; those that wait take no slot."""

    def __init__(self, slots: int) -> None:
        self.waiting: deque[HeldJob] = deque()
        self.released: dict[HeldJob, float] = {}
        """Those that may start or are running, and since when."""
        self._slots = slots

    def is_apart(self, held: HeldJob) -> bool:
        """Tell whether a job runs with no other suspect, or no other job, in this worker."""
        return self._slots == 1 or (attempts.crashes(held.job) > 0 and self._width(held) == 1)

    def holds_others_back(self, now_s: float) -> bool:
        """Tell whether no other job may start, because a suspect gets the worker to itself."""
        if self.released:
            since = (at_s for held, at_s in self.released.items() if self._wants_worker(held))
            return any(now_s - at_s < PROBATION_S for at_s in since)
        return bool(self.waiting) and self._wants_worker(self.waiting[0])

    def release(self, running: int, now_s: float) -> Iterator[HeldJob]:
        """Yield the suspects that may start now, while so many jobs are running."""
        free = self._slots - running - sum(not held.run for held in self.released)
        company = [held for held, at_s in self.released.items() if self._counts(held, now_s - at_s)]
        room = min(map(self._width, company), default=self._slots)
        while self.waiting and free > 0:
            held = self.waiting[0]
            is_strict = self._is_strict(held)
            if len(self.released if is_strict else company) >= min(room, self._width(held)):
                return
            if self._wants_worker(held) and running and now_s - held.held_s < PROBATION_S:
                return
            self.released[self.waiting.popleft()] = now_s
            company.append(held)
            free, room = free - 1, min(room, self._width(held))
            yield held

    def take_overdue(self, now_s: float) -> list[HeldJob]:
        """Give up those that have waited too long, but not one that the worker empties for."""
        is_next = not self.released and self.holds_others_back(now_s)
        kept = [self.waiting.popleft()] if is_next else []
        overdue = []
        while self.waiting and now_s - self.waiting[0].held_s > WAIT_S_MAX:
            overdue.append(self.waiting.popleft())
        self.waiting.extendleft(kept)
        return overdue

    def _width(self, held: HeldJob) -> int:
        return max(1, int(self._slots // NARROWING ** attempts.crashes(held.job)))

    def _wants_worker(self, held: HeldJob) -> bool:
        return attempts.crashes(held.job) > 1 and self._width(held) == 1

    def _is_strict(self, held: HeldJob) -> bool:
        return attempts.crashes(held.job) > 1 or held.is_last_attempt

    def _counts(self, held: HeldJob, for_s: float) -> bool:
        return for_s < PROBATION_S or self._is_strict(held)
