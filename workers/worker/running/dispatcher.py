"""Gives claimed jobs to child processes in order, and returns those that wait too long.

A worker claims short jobs ahead of time. They wait in its backlog, or in a child behind the job
that runs there. If that job turns out to be long, they go back to the queue for other workers.

While long jobs occupy all processes, async and thread jobs can overtake up to 32 jobs that are
waiting for a process. If more jobs are waiting, or a call of a batch function is waiting, the jobs
behind them wait too.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, islice, takewhile

from coord.recipes.parts.timer import Timer
from coord.workers.jobs.fleet.functions import RELEASED
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle import attempts
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.held_call import jobs_of
from coord.workers.worker.held_job import (
    Decision,
    Defer,
    HeldJob,
    Leave,
    PutBack,
    before_start,
)
from coord.workers.worker.running.claim_records import ClaimRecords
from coord.workers.worker.running.gatherer import Gatherer
from coord.workers.worker.running.isolation import DEFER_MS, Suspects, SuspectSeparation
from coord.workers.worker.running.job_requests import LogFeeds
from coord.workers.worker.running.pipeline_stops import PipelineStops
from coord.workers.worker.running.start_group import StartGroup

SWEEP_S = 0.1
BACKLOG_WAIT_S = 0.25  # how long a claimed job may wait for a child


class Dispatcher:
    """The jobs of one session that may start, and have no child yet.

    A "call" is one call of a batch function; see `gatherer`. A "record" stores the start of a job
    before it runs; see `claim_records`. A "suspect" is a job that was running during a crash; see
    `isolation`.
    """

    def __init__(
        self,
        *,
        worker: str,
        pool: ChildPool,
        gatherer: Gatherer,
        stops: PipelineStops,
        log_feeds: LogFeeds,
        records: ClaimRecords,
        start_group: StartGroup,
        is_instant: Callable[[str], bool],
        timer: Timer,
        is_in_doubt: Callable[[], bool],
        is_congested: Callable[[], bool],
        settle: Callable[[HeldJob, Decision], None],
        on_slots_freed: Callable[[], None],
    ) -> None:
        """Begin with an empty backlog.

        Args:
            is_instant: tells whether a function's jobs take less time than a write.
            is_in_doubt: tells whether the claims may have ended.
            is_congested: tells whether too many bytes of outcomes wait to be stored.
            settle: stores the outcome of a job that will not start here.
            on_slots_freed: called when more may be claimed: fewer jobs wait, or some share a slot.
        """
        self.backlog: deque[HeldJob] = deque()
        """Oldest first. The jobs of batch functions wait in the gatherer instead."""
        self.suspects = Suspects()
        self.last_deferred: tuple[JobId, int] | None = None
        """The job that last had to wait for its turn to run apart, and until when."""
        self._separation = SuspectSeparation()
        self._waiting_lists = (self.backlog, self.suspects.waiting, self._separation.waiting)
        self._recorded_last_attempts: set[HeldJob] = set()
        """The last attempts whose starts are recorded and whose outcomes are not."""
        self._records = records
        self._start_group = start_group
        self._is_instant = is_instant
        self._is_in_doubt = is_in_doubt
        self._is_congested = is_congested
        self._name = worker
        self._pool = pool
        self._gatherer = gatherer
        self._stops = stops
        self._log_feeds = log_feeds
        self._timer = timer
        self._settle = settle
        self._on_slots_freed = on_slots_freed
        self._is_scheduled = False
        self._is_closed = False
        self._sweep_timer: asyncio.TimerHandle | None = None

    def add(self, jobs: Sequence[HeldJob]) -> None:
        """Let jobs wait for a child, or for the rest of their batch."""
        batches = self._pool.application.batches
        now_s = asyncio.get_running_loop().time()
        for held in jobs:
            if not held.is_plain and self._isolate(held, now_s):
                held.wait_from(now_s)
            elif held.job.name in batches:
                self._gatherer.add(held)
            else:
                held.wait_from(now_s)
                self.backlog.append(held)
        if jobs:
            self.sweep_later()

    def _isolate(self, held: HeldJob, now_s: float) -> bool:
        """Set a job aside if it must wait until it can run apart from others; tell whether so."""
        crashes = attempts.crashes(held.job)
        if crashes and not self.suspects.admit(held, self._pool.slots):
            self.suspects.waiting.append(held)
        elif (crashes or held.job.attempts_max == 1) and not self._separation.admit(held, now_s):
            self._separation.waiting.append(held)
        else:
            return False
        return True

    def add_running(self, held: HeldJob) -> None:
        """Note a job that an earlier session has started."""
        if attempts.crashes(held.job):
            self.suspects.admit(held, self._pool.slots)
        self._separation.admit(held, asyncio.get_running_loop().time())

    def remove(self, held: HeldJob) -> bool:
        """Take a job out; return False if it was not waiting."""
        for waiting_jobs in self._waiting_lists:
            if held in waiting_jobs:
                waiting_jobs.remove(held)
                return True
        return self._gatherer.remove(held)

    def return_backlog(self) -> None:
        """Return all jobs of the backlog to their queues."""
        for waiting_jobs in self._waiting_lists:
            while waiting_jobs:
                self._settle(waiting_jobs.popleft(), PutBack())

    def on_recorded(self, results: Sequence[tuple[HeldJob, bool]]) -> None:
        """Start the jobs that have waited for their records, if their claims still stand."""
        now_s = asyncio.get_running_loop().time()
        for held, is_still_claimed in results:
            if not held.needs_record:
                continue
            if is_still_claimed:
                held.allow_start()
            held.wait_from(now_s)
            if not is_still_claimed and self.remove(held):
                self._settle(held, PutBack())
        for call in self._gatherer.calls:
            recorded_times_s = (held.recorded_s and held.held_s for held in call.members)
            call.wait_from(max(call.held_s, *recorded_times_s))
        self.dispatch()

    def forget(self, jobs: Sequence[HeldJob]) -> None:
        """Forget jobs whose outcomes are stored, and dispatch those that waited for them."""
        self._separation.forget(jobs)
        if self._recorded_last_attempts or self.suspects.admitted or self._is_congested():
            for held in jobs:
                self._recorded_last_attempts.discard(held)
                self.suspects.forget(held)
            self.dispatch_soon()

    def close(self) -> None:
        """Start no more jobs, because the pool passes to the next session."""
        self._is_closed = True
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()

    def dispatch_soon(self) -> None:
        """Give waiting jobs to children at the end of this loop iteration, after all answers."""
        has_waiting_jobs = self.backlog or self._gatherer.calls or self.suspects.waiting
        if has_waiting_jobs and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self.dispatch)

    def dispatch(self) -> None:
        """Give waiting jobs to the children that have room."""
        self._is_scheduled = False
        if self._is_closed or self._is_in_doubt() or self._is_congested():
            return
        if self.suspects.waiting:
            self.add(list(self.suspects.admit_waiting(self._pool.slots)))
        if self._gatherer.calls and not self._dispatch_calls():
            return  # a call needs an idle child, which short jobs behind it would never leave it
        if self.backlog:
            if self._stops.has_checked:
                # After a pause of this process, their pipelines may have stopped unnoticed.
                self._return_to_queues(
                    [held for held in self._find_overdue_jobs() if held.stage is not None]
                )
            backlog_size = len(self.backlog)
            self._dispatch_backlog()
            if len(self.backlog) < backlog_size:
                self._on_slots_freed()

    def put_back(self, held: HeldJob) -> None:
        """Return a job to its queue; one that few workers can run is left to those again."""
        wanted = RELEASED if held.taken is None else held.taken[0]
        self._settle(held, PutBack() if wanted is RELEASED else Leave(wanted))

    def sweep_later(self) -> None:
        """Schedule the periodic check, which repeats while any job waits or runs."""
        if self._sweep_timer is None and not self._is_closed:
            self._sweep_timer = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)

    def _dispatch_backlog(self) -> None:
        """Give jobs in order while there is room; end those that have expired while they waited."""
        backlog = self.backlog
        now_unix_ms = self._timer.now_unix_ms()

        def may_start(held: HeldJob) -> bool:
            return not held.needs_record and before_start(held, self._name, now_unix_ms) is None

        while True:
            count = self._pool.give(takewhile(may_start, backlog))
            self._on_given([backlog.popleft() for _ in range(count)])
            if not backlog:
                break
            if (early_decision := before_start(backlog[0], self._name, now_unix_ms)) is not None:
                self._settle(backlog.popleft(), early_decision)
            else:
                break
        if backlog and backlog[0].needs_record:
            self._record_starts(backlog)
        if backlog and self._pool.allows_overtaking:
            # The first job cannot starve: a process that becomes free brings its slot along.
            shared_child_jobs = [held for held in backlog if not self._pool.needs_process(held.job)]
            self._record_starts(shared_child_jobs)
            jobs = list(filter(may_start, shared_child_jobs))
            given_jobs = jobs[: self._pool.give(iter(jobs))]
            for held in given_jobs:
                backlog.remove(held)
            self._on_given(given_jobs)

    def _dispatch_calls(self) -> bool:
        """Give calls to children; return whether there was room for all that may start."""
        calls = self._gatherer.calls
        now_unix_ms = self._timer.now_unix_ms()
        for held in [*call.members for call in calls]:
            if (early_decision := before_start(held, self._name, now_unix_ms)) is not None:
                self._gatherer.remove(held)  # it has expired while it waited
                self._settle(held, early_decision)
        waiting_calls = list(calls)
        count = self._pool.give(takewhile(_is_recorded, waiting_calls))
        self._record_starts(waiting_calls[count:])
        for given_call in waiting_calls[:count]:
            calls.remove(given_call)
            self._on_given(given_call.members)
            self._on_slots_freed()  # its jobs now take only one slot
        return count == len(waiting_calls)

    def _record_starts(self, waiting: Iterable[HeldJob]) -> None:
        """Record the starts of the first waiting jobs or calls, at most one per free slot.

        A record is sent with the outcome of the slot's previous job, and never further ahead. A
        job that still waits for a process gets none, or a crash would count as its attempt.
        """
        free_slots = max(0, self._pool.slots - self._pool.running)
        for job_or_call in islice(self._pool.starting_soon(waiting), free_slots):
            for held in jobs_of(job_or_call):
                if not held.needs_record or held in self._records.pending:
                    continue
                if held is job_or_call and held.is_last_attempt:
                    if len(self._recorded_last_attempts) >= 2 * self._pool.slots:
                        return
                    self._recorded_last_attempts.add(held)
                is_apart = self._pool.slots == 1 or self.suspects.is_apart(held)
                self._records.add(held, in_company=not is_apart or len(jobs_of(job_or_call)) > 1)

    def _is_being_recorded(self, job_or_call: HeldJob) -> bool:
        return any(held in self._records.pending for held in jobs_of(job_or_call))

    def _on_given(self, jobs: Sequence[HeldJob]) -> None:
        """Group newly started jobs if the next needs a record, and request followed logs."""
        if self.backlog and self.backlog[0].needs_record:
            self._start_group.add(held for held in jobs if self._is_instant(held.job.name))
        if self._log_feeds.requests.keys:
            for held in jobs:
                self._log_feeds.started(held)

    def _sweep(self) -> None:
        """Take back jobs that wait in children behind long ones; return those waiting too long."""
        self._sweep_timer = None
        self._pool.take_back()
        self._pool.watch_loops()
        self._pool.watch_memory()
        self._pool.watch_demand(chain(self.backlog, self._gatherer.calls), self._is_being_recorded)
        if self._has_waiting:
            self._review_waiting()
        if self._has_waiting or self._pool.running:
            self.sweep_later()

    @property
    def _has_waiting(self) -> bool:
        return any(self._waiting_lists) or bool(self._gatherer.calls)

    def _review_waiting(self) -> None:
        """Dispatch what can start, and return or defer the jobs that have waited too long."""
        self._review_separated()
        self.dispatch()
        self._return_to_queues(self._find_overdue_jobs())
        cutoff_s = asyncio.get_running_loop().time() - BACKLOG_WAIT_S
        for held in self._gatherer.take_calls(
            lambda call: call.held_s < cutoff_s and not self._is_being_recorded(call)
        ):
            self.put_back(held)
        while self.suspects.waiting and self.suspects.waiting[0].held_s < cutoff_s:
            self._defer(self.suspects.waiting.popleft())

    def _review_separated(self) -> None:
        """Admit the separated jobs that may now run; defer those that have waited too long."""
        waiting_jobs = self._separation.waiting
        now_s = asyncio.get_running_loop().time()
        admitted_jobs = []
        overdue_jobs = []
        for held in [waiting_jobs.popleft() for _ in range(len(waiting_jobs))]:
            if self._separation.admit(held, now_s):
                admitted_jobs.append(held)
            elif now_s - held.held_s < BACKLOG_WAIT_S:
                waiting_jobs.append(held)
            else:
                overdue_jobs.append(held)
        self.add(admitted_jobs)
        for held in overdue_jobs:
            self._defer(held)

    def _defer(self, held: HeldJob) -> None:
        """Release a job for about DEFER_MS, without counting an attempt or spending a token."""
        # Back in its queue, it would be the first job that this worker claims again.
        due_unix_ms = self._timer.now_unix_ms() + DEFER_MS + self._pool.slots
        self.last_deferred = held.id, due_unix_ms
        self._settle(held, Defer(due_unix_ms))

    def _find_overdue_jobs(self) -> list[HeldJob]:
        """Return the jobs in the backlog for over BACKLOG_WAIT_S, unless they await a record."""
        cutoff_s = asyncio.get_running_loop().time() - BACKLOG_WAIT_S
        overdue_jobs = takewhile(lambda held: held.held_s < cutoff_s, self.backlog)
        return [held for held in overdue_jobs if held not in self._records.pending]

    def _return_to_queues(self, jobs: Sequence[HeldJob]) -> None:
        """Remove jobs from the backlog, and put them back in their queues."""
        for held in jobs:
            self.backlog.remove(held)
            self.put_back(held)


def _is_recorded(call: HeldJob) -> bool:
    return not any(held.needs_record for held in jobs_of(call))
