"""Counts the failures of each function in each child, and decides when several jobs condemn it.

The cause may be the state of the process, but also an outage or bad input. Three rules limit false
alarms. They only postpone a replacement; `trial_rules` protects each job regardless.

- If the function has recently recovered from the same exception type without a new process, the
  failures must last five minutes, or be too many for chance: 13 new jobs if 20% usually fail.
- A shared child that is running other jobs gets 15 seconds to recover, unless a failing job is down
  to its last attempt.
- Until a failed job succeeds in a new child, the worker backs off for that exception type: 15
  seconds, then 1, 4 and 15 minutes, and then an hour. Jobs with one attempt cannot show that, so
  too many of their failures for chance end the backoff of a child in which the function has worked.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection

from attrs import Factory, define, frozen

FAILURES_AFTER_SUCCESS = 3
FAILURES_WITHOUT_SUCCESS = 6  # more than one job with a bug causes by default
SEVERAL_JOBS = 3
JOBS_MIN = 5  # different ones that must fail, if the error is usual
JOBS_MAX = 200
TRACKED_MAX = 10_000  # jobs in one streak
COINCIDENCE = 1e-9  # the accepted probability that ordinary failures form a long enough streak
HISTORY_JOBS = 2000  # after so many, older jobs count half
LONG_STREAK_S = 300.0  # new jobs may be rare, or be waiting behind the failing ones
BUSY_STREAK_S = 15.0  # a busy shared child overlaps its successor, which doubles the memory
MINIMUM_AGES_S = (0, 15, 60, 240, 900, 3600)
RESET_AFTER_S = 2 * MINIMUM_AGES_S[-1]


@frozen
class Failure:
    """A failed attempt of a job or of a durable step.

    Attributes:
        error_type: the name of the exception; "" if it is unknown.
        can_wait: whether other jobs are running in the child, and this job has attempts to spare.
        company: the other jobs of its batch call.
        error: the last line of its traceback.
        uses_index: whether the child has called `process_index` by now.
        is_only_attempt: whether the job has no retry.
    """

    function: str
    job: str
    is_first_attempt: bool
    started_s: float
    ended_s: float
    error_type: str
    can_wait: bool = False
    company: tuple[str, ...] = ()
    error: str = ""
    uses_index: bool = False
    is_only_attempt: bool = False


@define(eq=False)
class Streak:
    """The failures of one function in one child since its last success there.

    Attributes:
        since_s: when the first failure happened.
        last_failure: the most recent one.
        failures: how many count; attempts that fail together count once.
        counted_s: the time of the last failure that counts.
        separate_jobs: how many jobs have failed, if each batch call counts as one.
        call_size_min: the fewest jobs that have failed in one call.
        is_long: whether so many count that the child is replaced if a new one does better.
        is_suspect: whether the failures would condemn the child if more jobs had caused them.
        first_attempts: how many were first attempts. Retries are more likely to have bad input.
        only_attempts: how many of those were of jobs that have no retry.
        jobs: how often each job has failed, for up to TRACKED_MAX jobs.
        error_types: the names of the exceptions.
    """

    since_s: float
    last_failure: Failure
    failures: int = 0
    counted_s: float = -math.inf
    separate_jobs: int = 0
    call_size_min: float = math.inf
    is_long: bool = False
    is_suspect: bool = False
    first_attempts: int = 0
    only_attempts: int = 0
    jobs: Counter[str] = Factory(Counter)
    error_types: set[str] = Factory(set)

    @property
    def has_several_jobs(self) -> bool:
        """Whether so many different jobs have failed that bad input is an unlikely cause."""
        return self.separate_jobs >= SEVERAL_JOBS


@define
class ChildRecord:
    """When a child became ready, and how often each function may still fail there in a row."""

    ready_s: float = 0.0
    failures_left: dict[str, int] = Factory(dict)
    streaks: dict[str, Streak] = Factory(dict)
    succeeded_s: dict[str, float] = Factory(dict)
    started_s: float = 0.0
    blocks_successor: bool = False
    """Whether the worker has given up starting a successor while this child is running."""
    uses_index: bool = False
    """Whether `process_index` had been called when a job failed there."""

    def add(self, function: str, *, has_failed: bool) -> bool:
        """Count an attempt; return whether the function has now failed too often."""
        if not has_failed:
            self.failures_left[function] = FAILURES_AFTER_SUCCESS
            return False
        failures_left = self.failures_left.get(function, FAILURES_WITHOUT_SUCCESS) - 1
        self.failures_left[function] = failures_left
        return failures_left <= 0

    def acquit(self, function: str, job: str) -> None:
        """Forget the failures of a job whose last attempt has failed in a new child too."""
        streak = self.streaks.get(function)
        if streak is None or job not in streak.jobs or streak.has_several_jobs:
            return
        del streak.jobs[job]
        streak.separate_jobs -= 1
        if not streak.separate_jobs:
            del self.streaks[function]
            self.failures_left[function] += streak.failures


@define
class ReplacementBackoff:
    """The replacements for one error type. In one round, each child is replaced at most once."""

    _rounds: int = 0
    _round_started_s: float = -math.inf
    _last_request_s: float = -math.inf

    def request(self, child: ChildRecord, now_s: float) -> bool:
        """Return whether a child may be replaced now; if so, count that replacement."""
        if now_s - self._last_request_s > RESET_AFTER_S:
            self._rounds = 0
        self._last_request_s = now_s
        if child.ready_s < self._round_started_s:
            return True
        if now_s - child.ready_s < MINIMUM_AGES_S[min(self._rounds, len(MINIMUM_AGES_S) - 1)]:
            return False
        self._rounds += 1
        self._round_started_s = now_s
        return True


@define
class UsualFailures:
    """The failures of one function after which it succeeded again in the same process."""

    successes: int = 0
    failures: int = 0
    error_types: set[str] = Factory(set)

    def add_success(self, ended_streak: Streak | None, count: int) -> None:
        """Count successes, and the streak that they have shown to be harmless."""
        if ended_streak is not None:
            # The limit keeps one outage from raising the usual share for long.
            self.failures += min(ended_streak.first_attempts, self.unlikely_length)
            self.error_types |= ended_streak.error_types
        self.successes += count
        if self.successes + self.failures > HISTORY_JOBS:
            self.successes //= 2
            self.failures //= 2
            if not self.failures:
                self.error_types.clear()

    @property
    def unlikely_length(self) -> int:
        """How many jobs in a row practically never fail by chance."""
        share = (self.failures + 1) / (self.failures + self.successes + 2)
        return min(max(JOBS_MIN, math.ceil(math.log(COINCIDENCE, share))), JOBS_MAX)


@frozen
class _Replacement:
    """The last replacement for a function, and the jobs that had failed in the old child."""

    began_s: float
    error_type: str
    jobs: frozenset[str]


class ReplacementPolicy:
    """Weighs the outcomes in all children of one worker."""

    def __init__(self) -> None:
        self._usual: defaultdict[str, UsualFailures] = defaultdict(UsualFailures)
        self._backoffs: dict[tuple[str, str], ReplacementBackoff] = {}
        self._last_replacements: dict[str, _Replacement] = {}

    def add_success(self, child: ChildRecord, function: str, jobs: Collection[str]) -> None:
        """Count jobs that have succeeded, and reset the backoff if a replacement has helped."""
        child.add(function, has_failed=False)
        self._usual[function].add_success(child.streaks.pop(function, None), len(jobs))
        last = self._last_replacements.get(function)
        if last is not None and child.ready_s >= last.began_s and not last.jobs.isdisjoint(jobs):
            self._backoffs.pop((function, last.error_type), None)

    def add_failure(self, child: ChildRecord, failure: Failure) -> bool:
        """Count a failure, and return whether the child may be broken."""
        streak = _extend_streak(child, failure)
        duration_s = failure.ended_s - streak.since_s
        if not streak.is_long:
            return False
        if failure.can_wait and duration_s < BUSY_STREAK_S:
            return False
        usual = self._usual[failure.function]
        return (
            failure.error_type not in usual.error_types
            or streak.jobs[failure.job] >= FAILURES_AFTER_SUCCESS
            or streak.first_attempts >= usual.unlikely_length
            or duration_s >= LONG_STREAK_S
        )

    def request_replacement(self, child: ChildRecord, failure: Failure) -> bool:
        """Return whether the backoff allows a replacement now; if so, count that replacement."""
        function = failure.function
        backoff = self._backoffs.setdefault((function, failure.error_type), ReplacementBackoff())
        streak = child.streaks[function]
        is_losing_jobs = streak.only_attempts >= self._usual[function].unlikely_length
        is_urgent = is_losing_jobs and function in child.succeeded_s
        if not (backoff.request(child, failure.ended_s) or is_urgent):
            return False
        jobs = frozenset(streak.jobs)
        self._last_replacements[function] = _Replacement(failure.ended_s, failure.error_type, jobs)
        return True


def _extend_streak(child: ChildRecord, failure: Failure) -> Streak:
    """Add a failure to its function's streak in the child, and return that streak."""
    function = failure.function
    if function not in child.streaks:
        child.streaks[function] = Streak(failure.ended_s, failure)
    streak = child.streaks[function]
    streak.first_attempts += failure.is_first_attempt
    streak.only_attempts += failure.is_only_attempt
    streak.error_types.add(failure.error_type)
    streak.last_failure = failure
    jobs = (failure.job, *failure.company)
    streak.separate_jobs += streak.jobs.keys().isdisjoint(jobs)
    streak.call_size_min = min(streak.call_size_min, len(jobs))
    streak.jobs.update(job for job in jobs if len(streak.jobs) < TRACKED_MAX or job in streak.jobs)
    if failure.started_s >= streak.counted_s:  # one event can fail all concurrent attempts
        streak.counted_s = failure.ended_s
        streak.failures += 1
        streak.is_long = child.add(function, has_failed=True)
    return streak
