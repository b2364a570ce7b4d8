"""Gives claimed jobs to child processes in order, and returns those that wait too long.

A worker claims short jobs ahead of time. They wait in its backlog, or in a child behind the job
that runs there. If that job turns out to be long, they go back to the queue for other workers.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from itertools import takewhile

from coord.recipes.parts.timer import Timer
from coord.workers.jobs.functions import RELEASED
from coord.workers.worker.child_pool import ChildPool
from coord.workers.worker.gatherer import Gatherer
from coord.workers.worker.held_job import (
    HeldJob,
    Leave,
    PutBack,
    Verdict,
    before_start,
)
from coord.workers.worker.isolation import startable
from coord.workers.worker.job_requests import LogFeeds
from coord.workers.worker.pipeline_stops import PipelineStops

SWEEP_S = 0.1
BACKLOG_WAIT_S = 0.25  # how long a claimed job may wait for a child


class Dispatcher:
    """The jobs of one session that may start, and have no child yet."""

    def __init__(
        self,
        *,
        worker: str,
        pool: ChildPool,
        gatherer: Gatherer,
        stops: PipelineStops,
        log_feeds: LogFeeds,
        timer: Timer,
        settle: Callable[[HeldJob, Verdict], None],
        on_slots_freed: Callable[[], None],
    ) -> None:
        """Begin with an empty backlog.

        Args:
            settle: sends the verdict on a job that will not start here.
            on_slots_freed: called when the jobs of a batch begin to share one slot.
        """
        self.backlog: deque[HeldJob] = deque()
        """Oldest first. The jobs of batch functions wait in the gatherer instead."""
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
        batches, now_s = self._pool.application.batches, asyncio.get_running_loop().time()
        for held in jobs:
            if held.job.name in batches:
                self._gatherer.add(held)
            else:
                held.held_s = now_s
                self.backlog.append(held)
        if jobs:
            self.sweep_later()

    def remove(self, held: HeldJob) -> bool:
        """Take a job out; return False if it was not waiting."""
        if held in self.backlog:
            self.backlog.remove(held)
            return True
        return self._gatherer.remove(held)

    def return_backlog(self) -> None:
        """Return all jobs of the backlog to their queues."""
        while self.backlog:
            self._settle(self.backlog.popleft(), PutBack())

    def close(self) -> None:
        """Start no more jobs, because the pool passes to the next session."""
        self._is_closed = True
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()

    def dispatch_soon(self) -> None:
        """Give waiting jobs to children at the end of this loop iteration, after all answers."""
        if not self._is_scheduled and (self.backlog or self._gatherer.calls):
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self.dispatch)

    def dispatch(self) -> None:
        """Give waiting jobs to the children that have room."""
        self._is_scheduled = False
        if self._gatherer.calls and not self._is_closed and not self._dispatch_calls():
            return  # a call needs an idle child, which short jobs behind it would never leave it
        if self.backlog and not self._is_closed:
            if self._stops.has_checked:
                # After a pause of this process, their pipelines may have stopped unnoticed.
                self._return([held for held in self._waiting_too_long() if held.stage is not None])
            self._dispatch_backlog()

    def put_back(self, held: HeldJob) -> None:
        """Return a job to its queue; one that few workers can run is left to those again."""
        wanted = RELEASED if held.taken is None else held.taken[0]
        self._settle(held, PutBack() if wanted is RELEASED else Leave(wanted))

    def sweep_later(self) -> None:
        """Schedule the periodic check, which goes on while any job waits or runs."""
        if self._sweep_timer is None:
            self._sweep_timer = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)

    def _dispatch_backlog(self) -> None:
        """Give jobs in order while there is room; end those that have expired while they waited."""
        backlog, now_unix_ms = self.backlog, self._timer.now_unix_ms()

        def may_start(held: HeldJob) -> bool:
            return before_start(held, self._name, now_unix_ms) is None

        while True:
            count = self._pool.give(takewhile(may_start, backlog))
            self._on_given([backlog.popleft() for _ in range(count)])
            if not backlog or (ending := before_start(backlog[0], self._name, now_unix_ms)) is None:
                break
            self._settle(backlog.popleft(), ending)
        if backlog and self._pool.allows_overtaking:
            # The first job cannot starve: a process that becomes free brings its slot along.
            others = (held for held in backlog if not self._pool.needs_process(held.job))
            jobs = list(filter(may_start, others))
            given = jobs[: self._pool.give(iter(jobs))]
            for held in given:
                backlog.remove(held)
            self._on_given(given)

    def _dispatch_calls(self) -> bool:
        """Give calls to children; return whether there was room for all that may start."""
        calls, now_unix_ms = self._gatherer.calls, self._timer.now_unix_ms()
        for held in [held for call in calls for held in call.members]:
            if (ending := before_start(held, self._name, now_unix_ms)) is not None:
                self._gatherer.remove(held)  # it has expired while it waited
                self._settle(held, ending)
        wanted = list(startable(calls, self._pool.calls, self._pool.functions))
        count = self._pool.give(iter(wanted))
        for given in wanted[:count]:
            calls.remove(given)
            self._on_given(given.members)
            self._on_slots_freed()  # its jobs now take only one slot
        return count == len(wanted)

    def _on_given(self, jobs: Sequence[HeldJob]) -> None:
        if self._log_feeds.requests.keys:
            for held in jobs:
                self._log_feeds.started(held)

    def _sweep(self) -> None:
        """Take back jobs that wait in children behind long ones; return those waiting too long."""
        self._sweep_timer = None
        self._pool.take_back()
        self._pool.watch_loops()
        self.dispatch()
        self._return(self._waiting_too_long())
        long_ago_s = asyncio.get_running_loop().time() - BACKLOG_WAIT_S
        for held in self._gatherer.take_calls(lambda call: call.held_s < long_ago_s):
            self.put_back(held)
        if self.backlog or self._gatherer.calls or self._pool.running:
            self.sweep_later()

    def _waiting_too_long(self) -> list[HeldJob]:
        long_ago_s = asyncio.get_running_loop().time() - BACKLOG_WAIT_S
        return list(takewhile(lambda held: held.held_s < long_ago_s, self.backlog))

    def _return(self, jobs: Sequence[HeldJob]) -> None:
        for held in jobs:
            self.backlog.remove(held)
            self.put_back(held)
