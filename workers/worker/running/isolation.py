"""Keeps a job from being ended by the crash of another. No I/O.

When a worker or a shared process crashes, nobody knows which of its jobs was the cause. Each of
them is a "suspect" until one of its runs ends without a crash. Three rules protect the others:

1. A crash uses up a job's last attempt only if that job was the only suspect (`spared`).
2. A last attempt after repeated crashes runs with few other suspects, and with fewer after each
   further crash, until it is the only one (`Suspects`).
3. A job with a single attempt cannot be repeated, so it is kept apart from suspects that have
   crashed twice (`SuspectSeparation`).

If a process crashes during a batch call with several jobs, the crash does not use up the last
attempt of any job, even with `max_attempts=1`. The jobs are then retried separately.

Rule 2 applies after two crashes in a row, because a single crash is usually caused by the machine.
Suspects may then use an eighth of the worker's slots, and each further crash divides that number by
eight again. A job of a batch function gets a call of its own. On workers with fewer than 16 slots,
a job that always kills its worker does so `max_attempts` times, or three times with
`max_attempts=2`.

Under rule 3, the suspect waits up to 30 s for such jobs to finish on its worker. That worker then
starts no more of them until the suspect has ended or has run for 30 s. A job that waits under
either rule is in the state `later`, and is offered to all workers every second.
"""

import math
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from itertools import takewhile

from coord.errors import Misuse
from coord.workers.child_protocol import Failed
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.job import Attempt, JobId, encode_job, wait_ms
from coord.workers.jobs.lifecycle import attempts
from coord.workers.worker.held_job import HeldJob, PutBack

ALONE_EVERY = 5  # every fifth attempt of a job runs outside a batch
NARROWING = 8  # each crash of a last attempt divides the number of suspects in a worker by this
DEFER_MS = 1_000  # plus 1 ms per slot, because that many jobs may be waiting
REPEATED_CRASHES = 2  # one crash is usually the machine's fault, and must delay no job
SEPARATION_S = 30.0
RETURN_S = 3 * DEFER_MS / 1000  # a deferred job that is not back by then has gone elsewhere
FORGET_S = 600.0  # a refused suspect that has not returned by then loses its deadline


def runs_alone(held: HeldJob) -> bool:
    """Return whether a job gets a call of its own, so that no other job can fail this attempt."""
    if held.is_last_attempt:
        return held.attempt > 1 or attempts.crashes(held.job) > 0
    return held.attempt % ALONE_EVERY == 0 or _may_run_out_of_time(held)


def _may_run_out_of_time(held: HeldJob) -> bool:
    """Return whether the total limit of a retried job may leave it no further attempt.

    The next wait counts twice, to allow for the time until this attempt has failed.
    """
    job = held.job
    if held.attempt == 1 or not job.total_limit_ms:
        return False
    longest_ms = wait_ms(job.backoff, held.attempt, lambda: 0.0)
    return job.due_unix_ms + 2 * longest_ms >= job.overdue_unix_ms(job.due_unix_ms)


def spared(held: HeldJob, crash: Failed, worker: str, now_unix_ms: int) -> PutBack | None:
    """Return `PutBack` if a last attempt's shared crash is not counted; otherwise None."""
    is_wanted = held.cancel_reason is None and not held.stop.is_cleaning_up
    # Jobs of a batch function are repeated with their call, and a replay repeats no recorded step.
    # Other single attempts never are.
    may_repeat = held.job.attempts_max > 1 or crash.had_company or held.flow is not None
    if not (is_wanted and may_repeat and held.is_last_attempt and attempts.is_in_company(held.job)):
        return None
    cause = f"{attempts.CRASHED_IN_COMPANY}\n{crash.cause}"
    code = cause_codes.CRASH_UNCOUNTED
    run = Attempt(held.attempt, cause, worker, held.started_unix_ms, now_unix_ms, crash.log, code)
    try:
        encode_job(held.job.with_run(run))
    except Misuse:  # it has no room for the record, without which it would be spared forever
        return None
    return PutBack(run)


class Suspects:
    """The suspects of one worker. Each limits their number, and the lowest limit applies."""

    def __init__(self) -> None:
        self.waiting: deque[HeldJob] = deque()
        """The suspects that have found no room, oldest first. They take no slot."""
        self.admitted: dict[HeldJob, float] = {}
        """The suspects that may run, each with the number of suspects that it allows."""
        self._allowed: Counter[float] = Counter()

    def admit(self, held: HeldJob, slots: int) -> bool:
        """Let a suspect run if there is room for it; return whether it may."""
        if held not in self.admitted:
            suspects_max = _suspects_allowed(held, slots)
            if len(self.admitted) >= min(suspects_max, min(self._allowed, default=suspects_max)):
                return False
            self.admitted[held] = suspects_max
            self._allowed[suspects_max] += 1
        return True

    def admit_waiting(self, slots: int) -> Iterator[HeldJob]:
        """Yield the waiting suspects for which there is room now."""
        while self.waiting and self.admit(self.waiting[0], slots):
            yield self.waiting.popleft()

    def forget(self, held: HeldJob) -> None:
        """Free the place of a suspect whose outcome is stored."""
        if (suspects_max := self.admitted.pop(held, None)) is not None:
            self._allowed -= Counter({suspects_max: 1})

    def is_apart(self, held: HeldJob) -> bool:
        """Return whether a job is the only suspect for as long as it runs."""
        return self.admitted.get(held) == 1


class SuspectSeparation:
    """Keeps single-attempt jobs from running alongside jobs that have crashed repeatedly.

    A steady stream of single-attempt jobs would starve such a suspect. New ones are therefore held
    back while the suspect waits, and again while it runs, each time for at most SEPARATION_S.
    """

    def __init__(self) -> None:
        self.waiting: deque[HeldJob] = deque()
        """The single attempts and suspects that may not start yet."""
        self._single_attempts: set[HeldJob] = set()
        """The single attempts that may run."""
        self._exclusive_until_s: dict[HeldJob, float] = {}
        """The suspects that may run, and until when each keeps others out; the latest is last."""
        self._deadlines_s: dict[JobId, float] = {}
        """For each refused suspect, when it runs regardless of others; the earliest is first."""
        self._reserved_until_s = -math.inf

    def admit(self, held: HeldJob, now_s: float) -> bool:
        """Let a job run unless one of the other kind is in its way; return whether it may."""
        if held in self._single_attempts or held in self._exclusive_until_s:
            return True
        if _is_repeated_suspect(held):
            return self._admit_suspect(held, now_s)
        if held.job.attempts_max == 1:
            if now_s < max(
                self._reserved_until_s, next(reversed(self._exclusive_until_s.values()), now_s)
            ):
                return False
            self._single_attempts.add(held)
        return True

    def _admit_suspect(self, held: HeldJob, now_s: float) -> bool:
        """Admit a suspect if no single attempt runs, or if it has waited for SEPARATION_S."""
        deadlines = self._deadlines_s
        for expired_id in list(takewhile(lambda job: deadlines[job] + FORGET_S < now_s, deadlines)):
            del deadlines[expired_id]
        if now_s < deadlines.setdefault(held.id, now_s + SEPARATION_S) and self._single_attempts:
            self._reserved_until_s = now_s + RETURN_S
            return False
        del deadlines[held.id]
        self._reserved_until_s = -math.inf
        self._exclusive_until_s[held] = now_s + SEPARATION_S
        return True

    def forget(self, jobs: Iterable[HeldJob]) -> None:
        """Stop tracking jobs whose outcomes are stored."""
        if self._single_attempts or self._exclusive_until_s:
            for held in jobs:
                self._single_attempts.discard(held)
                self._exclusive_until_s.pop(held, None)


def _is_repeated_suspect(held: HeldJob) -> bool:
    """Return whether a job has crashed repeatedly, so that its next run is likely to crash too."""
    return attempts.crashes(held.job) >= REPEATED_CRASHES


def _suspects_allowed(held: HeldJob, slots: int) -> float:
    """Return how many suspects, including this job, may run in the worker with it."""
    if not (held.is_last_attempt and _is_repeated_suspect(held)):
        return math.inf
    crashes = min(attempts.crashes(held.job) - 1, 1 + attempts.spared(held.job))
    return max(1, int(slots // NARROWING**crashes))
