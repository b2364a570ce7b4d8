"""Everything that one session does with a job between its admission and its outcome."""

import contextlib
from collections.abc import Callable, Sequence

from coord.recipes.progress import Reporter
from coord.workers.child_protocol import (
    LogChunk,
    PageChunk,
    ProgressReport,
)
from coord.workers.flows.recorder import Recorder
from coord.workers.worker.held_job import (
    Decision,
    HeldJob,
)
from coord.workers.worker.running.canceller import Canceller
from coord.workers.worker.running.claim_records import ClaimRecords
from coord.workers.worker.running.dispatcher import Dispatcher
from coord.workers.worker.running.family_stops import FamilyStops
from coord.workers.worker.running.gatherer import Gatherer
from coord.workers.worker.running.job_requests import CancelRequests, LogFeeds
from coord.workers.worker.running.log_writer import LogWriter
from coord.workers.worker.running.outage import OutageGuard
from coord.workers.worker.running.pipeline_stops import PipelineStops
from coord.workers.worker.running.progress_watch import watch_progress
from coord.workers.worker.running.start_group import StartGroup
from coord.workers.worker.running.start_reports import StartReports
from coord.workers.worker.session_context import SessionContext


class _JobReporter(Reporter):
    """Reports the progress of jobs. It is part of the job space, so it is not declared."""

    _is_declared = False


class Runner:
    """Starts the admitted jobs, follows them while they run, and stops them on request."""

    def __init__(
        self,
        context: SessionContext,
        recorder: Recorder,
        *,
        queue: Callable[[Sequence[HeldJob]], None],
        settle: Callable[[HeldJob, Decision], None],
        is_drained: Callable[[str], bool],
        on_slots_freed: Callable[[], None],
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            queue: decides whether jobs may start, and passes those that may to `dispatcher`.
            settle: stores the outcome of a job.
            is_drained: tells whether a queue is not known to have more jobs.
            on_slots_freed: called when more may be claimed.
        """
        client = context.client
        places = context.places
        name = context.settings.name
        pool = context.pool
        timer = context.timer
        held = context.held.by_claim.values()
        self._context = context
        self._held = context.held
        self._pool = pool
        self._queue = queue
        self._is_drained = is_drained
        self._on_slots_freed = on_slots_freed
        self._jobs_with_progress: set[str] = set()
        self._reporter = _JobReporter(client, context.lease, places.progress, by=name)
        self._starts = StartReports(context.job_space)
        self._cancels = CancelRequests(client, places)
        self._log_feeds = LogFeeds(client, places, name, self._request_log)
        self.log_writer = LogWriter(client, places, timer)
        self.stops = PipelineStops(client, places, held, self._on_checked, self._abort)
        self.family_stops = FamilyStops(context.job_space, held, self._abort)
        self.gatherer = Gatherer(client, places, name, pool, timer, context.held.queue_slots, self)
        self.start_group = StartGroup()
        self.records = ClaimRecords(
            client, pool, context.timer, self.start_group, self._on_recorded
        )
        self.outages = OutageGuard(client, context.lease, context.settings, pool)
        self.dispatcher = Dispatcher(
            worker=name,
            pool=pool,
            gatherer=self.gatherer,
            stops=self.stops,
            log_feeds=self._log_feeds,
            records=self.records,
            start_group=self.start_group,
            is_instant=context.run_times.is_instant,
            timer=timer,
            is_in_doubt=lambda: self.outages.is_in_doubt,
            is_congested=lambda: context.held.sizes.is_congested,
            settle=settle,
            on_slots_freed=on_slots_freed,
        )
        self.canceller = Canceller(
            requests=self._cancels,
            held=held,
            pool=pool,
            recorder=recorder,
            abort=self._abort,
            check_again=self._check_again,
        )

    async def enter(self, stack: contextlib.AsyncExitStack) -> None:
        """Read the requests about jobs, and follow them until the stack is closed."""
        for part in (self._reporter, self._cancels, self.stops, self.family_stops, self._log_feeds):
            await stack.enter_async_context(part)

    def start(self, on_lease_confirmed: Callable[[], None]) -> None:
        """Start the background tasks; `on_lease_confirmed` is called after each outage."""
        self._context.keep_running(
            self.canceller.run(),
            self.stops.follow(),
            self.family_stops.follow(self.dispatcher.remove, self.queue_all),
            self._log_feeds.follow(),
            self.log_writer.run(),
            self._starts.send(),
            self.gatherer.run(),
            self.records.send(),
            self.records.scan(),
            self.outages.run(on_lease_confirmed),
            self.outages.follow_rules(),
            watch_progress(self._pool, self._ask_cluster),
        )

    async def _ask_cluster(self) -> None:
        """Make a cheap read, to find out whether the cluster answers."""
        await self._context.client.get(self._context.places.workers)

    def resume(self, held: HeldJob) -> None:
        """Take over a running job that an earlier session has started."""
        call = next((call for call in self._pool.calls if held in call.members), None)
        self._held.queue_slots.try_take(held, call)
        self.records.add_running(held)
        self.dispatcher.add_running(held)
        if held.job.metered:
            self._starts.add(held)
        if held.job.is_staged:  # its pipeline may have stopped between the sessions
            self.stops.check(held)

    def queue_all(self, jobs: Sequence[HeldJob]) -> None:
        """Queue jobs, and start what can be started."""
        self._queue(jobs)
        self.dispatcher.dispatch()
        if self._pool.application.batches:  # jobs that were gathered have left their slots
            self.gatherer.recheck()
            self._on_slots_freed()

    def return_unstarted(self) -> None:
        """Return the jobs that wait for a check or a batch, once the session no longer claims."""
        self._on_checked(self.stops.take_unchecked())
        self.queue_all(self.gatherer.take_all())

    def forget(self, jobs: Sequence[HeldJob]) -> None:
        """Drop the state and progress reports of jobs whose outcomes are stored."""
        self._starts.discard(jobs)
        self.dispatcher.forget(jobs)
        for held in jobs if self._jobs_with_progress else ():
            if held.id in self._jobs_with_progress:
                self._jobs_with_progress.discard(held.id)
                self._reporter.clear(str(held.id))

    def _on_recorded(self, results: Sequence[tuple[HeldJob, bool]]) -> None:
        self.dispatcher.on_recorded(results)

    def _on_checked(self, jobs: Sequence[HeldJob]) -> None:
        """Queue checked pipeline jobs. Regained jobs already run, and are cancelled if stopped."""
        for held in jobs:
            if held.is_regained and held.cancel_reason is not None:
                self._pool.cancel(held, held.cancel_reason)
        self.queue_all([held for held in jobs if not held.is_regained])

    def _abort(self, held: HeldJob, request: str) -> None:
        """Cancel a job wherever it is: waiting in this process, or in a child."""
        if held.cancel_reason is not None:
            return
        reason = held.note_cancel_request(request)
        if self.dispatcher.remove(held):
            self._queue([held])  # which now ends it
        else:
            self._pool.cancel(held, reason)

    def _check_again(self, held: HeldJob) -> None:
        """Repeat the checks before a job's start, if it still waits in this process."""
        if self.dispatcher.remove(held):
            self._queue([held])

    def _request_log(self, job: str, beyond: int) -> None:
        for held in self._pool.assigned:
            if str(held.id) == job:
                self._pool.request_log(held, beyond)

    # --- called by the gatherer ---

    @property
    def held(self) -> Sequence[HeldJob]:
        """The jobs this worker holds, running or waiting for a child."""
        return list(self._held.by_claim.values())

    def is_drained(self, queue: str) -> bool:
        """Tell whether a queue was last found empty, and all its claimed jobs have arrived."""
        return self._is_drained(queue) and not self.stops.is_checking

    def put_back(self, held: HeldJob) -> None:
        """Return a job to its queue."""
        self.dispatcher.put_back(held)

    def on_batches_ready(self) -> None:
        """Start the batches that the gatherer has completed."""
        self.dispatcher.dispatch()
        self.dispatcher.sweep_later()

    # --- events from the children ---

    def on_started(self, held: HeldJob) -> None:
        """Report to the steward that a rate-limited job has started."""
        self._starts.add(held)

    def on_progress(self, held: HeldJob, report: ProgressReport) -> None:
        """Publish the progress of a job."""
        self._jobs_with_progress.add(str(held.id))
        self._reporter.report(str(held.id), report.done, report.total, report.message)

    def on_returned(self, jobs: Sequence[HeldJob]) -> None:
        """Put jobs that a child has returned at the front of the backlog."""
        for held in jobs:  # all first, so that the jobs of a call can share a slot again
            if held.job.name in self._pool.application.batches:
                self._held.queue_slots.release(held)
        for held in reversed(jobs):
            if held.cancel_reason is not None or held.needs_token or not self._context.is_claiming:
                self._queue([held])  # which ends it, or returns it to the queue
            elif held.job.name in self._pool.application.batches:
                self._queue([held])  # for another call
            else:
                self.dispatcher.backlog.appendleft(held)
        self._on_slots_freed()
        self.dispatcher.dispatch()
        self.dispatcher.sweep_later()

    def on_log(self, held: HeldJob, chunk: LogChunk) -> None:
        """Store a page of a job's output, or send new output to those who follow it."""
        if isinstance(chunk, PageChunk):
            self.log_writer.add(held, chunk)
        else:
            self._context.spawn(self._log_feeds.pass_on(held, chunk))
