"""Keeps a worker on which a function fails from using up the attempts of its jobs.

Failing is quick, so such a worker would claim most of the jobs. It cannot tell whether the worker
or the job is at fault, so it only gives way to other workers:

- A job that has just failed here is first offered to other workers that have room.
- A last attempt is left to others if the job has failed here, and no job has succeeded here since.
- Jobs with a single attempt can give no evidence. After FAILURES in a row, they are left too.
- The worker is blamed, and leaves all jobs of the function, only on evidence: jobs that failed
  here have succeeded elsewhere, and the next job has failed here again.

While the worker leaves jobs to others, it occasionally runs one as a probe. Any success resets the
breaker for that function and queue.

The evidence is two of five failed jobs that succeed elsewhere. A probe runs every second, and that
interval grows to 30 s while other workers take the jobs. The worker forgets the failures ten
minutes after the last one. A series of invalid jobs with one attempt slows down a healthy worker.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

import msgspec

from coord.client.retrying import until_answered
from coord.process.event_log import EventLog
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fleet.functions import wanted_by
from coord.workers.jobs.job import JobId, is_done
from coord.workers.jobs.keys import Places
from coord.workers.worker.held_job import HeldJob, Leave, PutBack
from coord.workers.worker_registry import WorkerEntry, WorkerFunctions, read_worker_functions

FAILURES = 5  # of different jobs in a row; so many are also watched for evidence
EVIDENCE = 2  # jobs that have failed here and succeeded elsewhere
TICK_S = 1.0
TICK_S_PER_WORKER = 0.05  # each tick reads the whole registry
TRY_S_MAX = 30.0  # between two tries
FORGET_S = 600.0  # after the last failure
UNTESTED_S_MAX = 2 * 86_400.0  # after that failure; long enough for the next nightly run
LEFT_MAX = 100  # jobs of a queue in one tick; then it is not claimed from until the next
REMEMBERED_MAX = 1_000  # streaks, and offered jobs

log = EventLog("workers")


class _Streak(msgspec.Struct):
    """The failures of one function in one queue since its last success here.

    Attributes:
        watched: jobs that have failed here, and are not known to have ended.
        is_failing: whether FAILURES different jobs have failed.
        evidence: how many of the watched jobs have succeeded elsewhere.
        is_sick: whether a job has failed here after there was enough evidence.
        failed_s: when the last job failed, on the event loop's clock.
        try_s: when the next probe may run, on the same clock.
        pause_s: the current interval between probes.
        left: how many jobs were left to other workers in this tick.
    """

    watched: dict[JobId, None] = msgspec.field(default_factory=dict)
    is_failing: bool = False
    evidence: int = 0
    is_sick: bool = False
    failed_s: float = 0.0
    try_s: float = 0.0
    pause_s: float = 0.0
    left: int = 0


class CircuitBreaker:
    """Tracks the functions that fail in one session, and passes their jobs to other workers.

    A job is "offered" by putting it back in its queue once, for any worker that has room now. A job
    that is "left" is parked until a worker that wants it claims it; see `unrunnable_jobs`.
    """

    def __init__(
        self, client: KeyStore, places: Places, worker: str, on_change: Callable[[], None]
    ) -> None:
        """Prepare; `on_change` is called when other jobs may be wanted than before."""
        self.streaks: dict[tuple[str, str], _Streak] = {}
        """By queue and function. Most of the time it is empty, which callers may check first."""
        self.forgotten: dict[tuple[str, str], float] = {}
        """The last failure of each sick streak that was forgotten, until a job succeeds."""
        self._client = client
        self._places = places
        self._worker = worker
        self._on_change = on_change
        self._live_workers: Sequence[WorkerFunctions] = ()
        self._has_read_registry = False  # since the first of the current streaks began
        self._offered: dict[tuple[JobId, int], None] = {}
        self._offering: list[HeldJob] = []
        self._has_streaks = asyncio.Event()
        self._clock = asyncio.get_running_loop().time

    @property
    def failing(self) -> tuple[str, ...]:
        """The functions whose jobs keep failing here, for whatever reason."""
        return self._list_functions(lambda streak: streak.is_failing)

    @property
    def warnings(self) -> dict[str, str]:
        """A warning, with its kind, for each function that fails only on this worker."""
        names = self._list_functions(lambda streak: streak.is_sick)
        return {_format_warning(name): f"{name}/failing" for name in names}

    @property
    def untested(self) -> tuple[str, ...]:
        """The functions whose warning has recently expired without a success here."""
        since_s = self._clock() - UNTESTED_S_MAX
        forgotten = self.forgotten.copy()  # other threads ask for the registry entry
        return tuple(sorted({key[1] for key, failed_s in forgotten.items() if failed_s > since_s}))

    @property
    def resting_queues(self) -> list[str]:
        """The queues not to claim from now, as their next jobs may be meant for other workers."""
        paused_queues = [
            queue
            for (queue, _), streak in self.streaks.items()
            if streak.left >= LEFT_MAX or self._is_awaiting_registry(streak)
        ]
        return paused_queues + [held.id.queue for held in self._offering]

    def on_failure(self, held: HeldJob) -> None:
        """Note a failed attempt that another worker might have finished."""
        self._has_streaks.set()
        streak = self.streaks.setdefault((held.id.queue, held.job.name), _Streak())
        _trim(self.streaks)
        streak.failed_s = self._clock()
        if len(streak.watched) < FAILURES:
            streak.watched[held.id] = None
        if len(streak.watched) >= FAILURES and not streak.is_failing:
            streak.is_failing = True
            streak.try_s = streak.failed_s + TICK_S
            streak.pause_s = max(streak.pause_s, TICK_S)
            self._on_change()
        if streak.evidence >= EVIDENCE and not streak.is_sick:
            log.warning(_format_warning(held.job.name), worker=self._worker)
            streak.is_sick = True
            self._on_change()

    def on_success(self, held: HeldJob) -> None:
        """Reset the failure streak of the job's function and queue."""
        self.forgotten.pop((held.id.queue, held.job.name), None)
        streak = self.streaks.pop((held.id.queue, held.job.name), None)
        if streak is not None and streak.try_s:  # else it has left no job
            if streak.is_sick:
                log.info("a function works again", worker=self._worker, name=held.job.name)
            self._on_change()

    def on_settled(self) -> None:
        """End the offers: the jobs are back in their queues, where waiting claims saw them."""
        self._offering.clear()

    def wants(self, queue: str, name: str) -> bool:
        """Tell whether to claim the left jobs of a function."""
        streak = self.streaks.get((queue, name))
        return streak is None or streak.try_s <= self._clock()

    def should_run_elsewhere(self, held: HeldJob) -> bool:
        """Return whether a job should run on another worker, even if it must wait for that."""
        if held.is_probe or (streak := self.streaks.get((held.id.queue, held.job.name))) is None:
            return False
        risks_last_attempt = held.is_last_attempt and (
            streak.is_failing or self._has_failed_here(held)
        )
        if not (streak.is_sick or risks_last_attempt):
            return False
        return self._is_awaiting_registry(streak) or any(self._find_other_workers(held))

    def refusal(self, held: HeldJob) -> Leave | PutBack | None:
        """Return the `Decision` that passes a job to other workers; None if it may start here."""
        if self.should_run_elsewhere(held) and not self._try_use_as_probe(held):
            streak = self.streaks[held.id.queue, held.job.name]
            if self._is_awaiting_registry(streak):  # there may be nobody to leave it to
                return PutBack()
            if held.job.metered and streak.is_sick:  # a left job would lose its token of the rate
                streak.left = LEFT_MAX
                return PutBack()
            streak.left += 1
            return Leave(wanted_by(held.job, why=f"{held.job.name} fails on {self._worker}"))
        is_new = not (held.taken or held.is_probe) and (held.id, held.attempt) not in self._offered
        if (
            is_new
            and self._has_failed_here(held, last=1)
            and any(self._find_other_workers(held, last=1))
        ):
            return self._offer(held)
        return None

    async def run(self) -> None:
        """Follow the other workers and the failed jobs while there are streaks, until cancelled."""
        while True:
            await self._has_streaks.wait()
            self._live_workers = await until_answered(
                partial(read_worker_functions, self._client, self._places)
            )
            self._has_read_registry = True
            for key, streak in list(self.streaks.items()):
                streak.left = 0
                if streak.failed_s + FORGET_S < self._clock():
                    if self.streaks.pop(key, None) and streak.is_sick:
                        self.forgotten[key] = streak.failed_s
                        _trim(self.forgotten)
                elif streak.is_failing and streak.evidence < EVIDENCE:
                    await self._seek_evidence(streak)
            self._on_change()
            await asyncio.sleep(max(TICK_S, TICK_S_PER_WORKER * len(self._live_workers)))
            if not self.streaks:
                self._has_streaks.clear()
                self._has_read_registry = False

    async def _seek_evidence(self, streak: _Streak) -> None:
        """Read the outcomes of the watched jobs, and count those that succeeded elsewhere."""
        job_ids = list(streak.watched)
        keys = [self._places.queue(job_id.queue).done + job_id.item.encode() for job_id in job_ids]
        outcome_kvs = await until_answered(partial(read_keys, self._client, keys))
        for job_id, outcome_kv in zip(job_ids, outcome_kvs, strict=True):
            if outcome_kv is not None:
                del streak.watched[job_id]
                streak.evidence += is_done(outcome_kv.value)  # not here, or the streak had ended

    def _offer(self, held: HeldJob) -> PutBack:
        """Return the decision that offers a job to the workers that have room now."""
        self._offered[held.id, held.attempt] = None
        _trim(self._offered)
        self._offering.append(held)
        return PutBack()

    def _try_use_as_probe(self, held: HeldJob) -> bool:
        """Mark a job as a probe if one is due, and return whether it was marked.

        The last of several attempts is never used as a probe, but it still postpones the next
        probe.
        """
        streak = self.streaks[held.id.queue, held.job.name]
        name = held.job.name
        if self._clock() < streak.try_s or self._is_awaiting_registry(streak):
            return False
        # The pauses grow only while the left jobs have somewhere to go.
        is_served = any(
            worker.held < worker.slots or any(job.name == name for job in worker.jobs)
            for worker in self._find_other_workers(held)
        )
        streak.pause_s = min(max(TICK_S, 2 * streak.pause_s * is_served), TRY_S_MAX)
        streak.try_s = self._clock() + streak.pause_s
        if held.attempt == 1 or not held.is_last_attempt:
            held.use_as_probe()
        return held.is_probe

    def _is_awaiting_registry(self, streak: _Streak) -> bool:
        """Return whether the function is failing and the worker registry is not yet read."""
        return streak.is_failing and not self._has_read_registry

    def _has_failed_here(self, held: HeldJob, last: int = 0) -> bool:
        """Return whether one of the job's `last` attempts (0 for any) failed on this worker."""
        return self._worker in _list_failed_workers(held, last)

    def _find_other_workers(self, held: HeldJob, last: int = 0) -> Iterator[WorkerEntry]:
        """Yield the workers that can run a job, and on which neither it nor its function fails."""
        requirements = wanted_by(held.job)
        excluded_workers = {self._worker, *_list_failed_workers(held, last)}
        for candidate in self._live_workers:
            is_eligible = (
                candidate.worker.name not in excluded_workers
                and requirements.name not in candidate.worker.failing
            )
            if is_eligible and not candidate.fault(held.id.queue, requirements):
                yield candidate.worker

    def _list_functions(self, is_wanted: Callable[[_Streak], bool]) -> tuple[str, ...]:
        """Return the sorted names of the functions whose streak satisfies `is_wanted`."""
        # A copy, because other threads ask for the registry entry.
        return tuple(
            sorted({key[1] for key, streak in self.streaks.copy().items() if is_wanted(streak)})
        )


def _list_failed_workers(held: HeldJob, last: int) -> list[str]:
    """Return the workers of the `last` failed attempts of a job; 0 for all."""
    return [run.worker for run in held.job.history if run.number < held.attempt][-last:]


def _trim(remembered: dict[Any, Any]) -> None:
    """Delete the oldest item if there are more than REMEMBERED_MAX."""
    if len(remembered) > REMEMBERED_MAX:
        del remembered[next(iter(remembered))]


def _format_warning(name: str) -> str:
    return (
        f"jobs of {name} keep failing here, and then succeed on other workers; "
        "this worker leaves them to the others, and tries one occasionally"
    )
