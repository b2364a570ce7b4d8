"""The work of a worker during one session, from the first claim to the last verdict.

    fetcher -> dispatcher -> child pool -> committer
    claims     backlog       runs          writes the verdict

Jobs pass from part to part in batches, as they were claimed or answered; one job is a batch of one.

Verdicts are sent until the session ends, even after a long outage of the cluster. When the session
is lost, the running jobs are killed, because the cluster has given them to other workers. When the
worker is told to stop, running jobs may continue for a grace time; after that they are interrupted,
have some time to clean up, and return to the queue.
"""

import asyncio
import contextlib
from collections.abc import Collection, Coroutine, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby

import structlog

from coord.client.tasks import join
from coord.errors import CoordError
from coord.old_names.renamed import add_old_names
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.requests import TxnOp
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.timer import Timer
from coord.recipes.progress import Reporter
from coord.workers.child_protocol import (
    Failed,
    Finished,
    LogChunk,
    Outcome,
    ProgressReport,
    Snoozed,
)
from coord.workers.flows.recorder import Recorder
from coord.workers.interfaces import JobClient
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.handover import Handover
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker.canceller import Canceller
from coord.workers.worker.child_pool import ChildPool, RunTimes
from coord.workers.worker.committer import Committer
from coord.workers.worker.dispatcher import Dispatcher
from coord.workers.worker.elections import Elections
from coord.workers.worker.fetcher import Fetched, Fetcher, QueueFetcher
from coord.workers.worker.gatherer import Gatherer
from coord.workers.worker.grace_period import wait_for_jobs
from coord.workers.worker.held_job import (
    LOST,
    NO_JOB,
    Answer,
    Claim,
    Draw,
    End,
    HeldJob,
    PutBack,
    RetryLater,
    Settled,
    Settlement,
    Verdict,
    before_start,
    claim_of,
    dead_letter,
    interrupted,
    judge,
)
from coord.workers.worker.isolation import spared
from coord.workers.worker.job_requests import CancelRequests, LogFeeds, Requests
from coord.workers.worker.pipeline_stops import PipelineStops
from coord.workers.worker.registration import Registration
from coord.workers.worker.runaway_guard import RunawayGuard
from coord.workers.worker.settings import WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker.start_reports import StartReports
from coord.workers.worker.subscriptions import Subscriptions
from coord.workers.worker.telemetry import WorkerCounters, count_attempts, group_alike, log_verdicts
from coord.workers.worker.unrunnable_jobs import UnrunnableJobs, release_entry

STACKS_S = 0.3  # time for the children to write their stacks

log = structlog.get_logger("workers")


class WorkerSession:
    """Tracks the held jobs, and passes them between the parts of a worker.

    It is the PoolOwner, CommitterOwner and GathererOwner. The pool and the counters outlive it.
    """

    def __init__(
        self,
        client: JobClient,
        session: KeptLease,
        settings: WorkerSettings,
        pool: ChildPool,
        pace: RunTimes,
        tally: WorkerCounters,
        timer: Timer,
        draw: Draw,
        statistics: StatisticsWriter | None = None,
    ) -> None:
        self._statistics = statistics
        self._client = client
        self._session = session
        self._settings = settings
        self._places = places = settings.places
        self._pool = pool
        self._run_times = pace
        self._counters = tally
        self._timer = timer
        self._name = settings.name
        self._log = log.bind(worker=settings.name)
        self._held: dict[Claim, HeldJob] = {}
        self._settling = 0
        """How many held jobs already have a verdict, so that their slots are free."""
        self._taken = 0
        """How many held jobs were left by other workers."""
        self._reported: set[str] = set()
        self._permits = Requests(client, places.permits)
        handover = Handover(client, places, timer, self._permits.requests)
        self._subscriptions = Subscriptions(client, places, lambda: pool.application.subscriptions)
        self._committer = Committer(
            client,
            session,
            places,
            settings.name,
            timer,
            self,
            handover,
            wants_success=self._subscriptions.wants_success,
        )
        self._reporter = Reporter(client, session, places.progress, by=settings.name)
        self._starts = StartReports(client, places)
        store = JobStore(client, places, timer)
        self._runaways = RunawayGuard(store)
        self._recorder = Recorder(store, pool, self._spawn, self._runaways.add_children)
        self._cancels = CancelRequests(client, places)
        self._stops = PipelineStops(
            client, places, self._held.values(), self._queue_all, self._abort
        )
        self._log_feeds = LogFeeds(client, places, settings.name, self._request_log)
        self._unrunnable = UnrunnableJobs(client, places, settings.name, timer)
        self._gatherer = Gatherer(client, places, settings.name, pool, timer, self)
        self._dispatcher = Dispatcher(
            worker=settings.name,
            pool=pool,
            gatherer=self._gatherer,
            stops=self._stops,
            log_feeds=self._log_feeds,
            timer=timer,
            settle=self._settle,
            on_slots_freed=self._on_slots_freed,
        )
        self._canceller = Canceller(
            requests=self._cancels,
            held=self._held.values(),
            pool=pool,
            recorder=self._recorder,
            abort=self._abort,
        )
        self._elections = Elections(client, session, settings, pool, timer)
        self._fetcher = Fetcher(
            client,
            session,
            settings,
            known=self._held,
            free=lambda: pool.claimable(self._free_slots, len(self._dispatcher.backlog)),
            take=self.on_fetched,
            functions=lambda: pool.known,
            room_for_left=self._capacity_for_left,
            for_call=self._capacity_for_call,
            wake=self._committer.flush_soon,
        )
        self._group: asyncio.TaskGroup | None = None
        self._claiming = True
        self._draw = draw
        self._idle = asyncio.Event()
        self._registration: Registration | None = None

    @property
    def held(self) -> Sequence[HeldJob]:
        """The jobs this worker holds, running or waiting for a child."""
        return list(self._held.values())

    @property
    def fetcher(self) -> Fetcher:
        """The queues of this session."""
        return self._fetcher

    @property
    def is_steward(self) -> bool:
        """Whether this worker is the steward."""
        return self._elections.is_steward

    async def run(self, shutdown: Shutdown, registration: Registration) -> None:
        """Work until told to stop; then finish or return the held jobs.

        Raises:
            SessionLost: the session ended; all jobs it held are back in the queue.
        """
        try:
            async with (
                self._reporter,
                self._cancels,
                self._stops,
                self._log_feeds,
                self._permits,
                self._subscriptions,
            ):
                await self._run(shutdown, registration)
        finally:
            self._committer.close()
            self._dispatcher.close()
            self._pool.owner = None
            self._pool.abandon("the session it ran under was lost")

    async def _run(self, shutdown: Shutdown, registration: Registration) -> None:
        group = asyncio.TaskGroup()
        try:
            async with group:
                self._group, self._registration = group, registration
                self._pool.owner = self
                tasks = [group.create_task(work) for work in self._background_work(registration)]
                self._fetcher.open(group)
                self._committer.open(group)
                await shutdown.at_least(Urgency.DRAIN)
                await self._shut_down(shutdown)
                for task in tasks:
                    task.cancel()
        except BaseExceptionGroup as failures:
            if failures.subgroup(SessionLost) is not None:
                raise SessionLost from None
            raise

    def _background_work(
        self, registration: Registration
    ) -> Iterator[Coroutine[object, object, None]]:
        """Yield what runs until the last verdict is sent; a failure of any ends the session."""
        yield self._canceller.run()
        yield self._stops.follow()
        yield self._log_feeds.follow()
        yield self._permits.run()
        yield self._subscriptions.run()
        yield self._starts.send()
        yield self._runaways.run()
        yield self._gatherer.run()
        yield self._fail_when_lost()
        yield self._elections.run_for_steward()
        yield self._elections.run_for_waker()
        yield registration.follow_commands()
        yield registration.run()
        if self._statistics is not None:
            yield self._statistics.run(self._places)

    def publish_stacks(self) -> None:
        """Collect the stacks of the children, and put them where the program that asked looks."""
        if self._group is not None and self._registration is not None:
            join(self._group, self._publish_stacks(self._registration))

    async def _publish_stacks(self, registration: Registration) -> None:
        self._pool.ask_for_stacks()
        await asyncio.sleep(STACKS_S)
        text = self._pool.last_output[-VALUE_BYTES_MAX // 4 :]
        await registration.put_ephemeral(self._places.stacks(self._name), text.encode())

    def _spawn(self, work: Coroutine[object, object, None]) -> None:
        assert self._group is not None
        join(self._group, work)

    async def _fail_when_lost(self) -> None:
        await self._session.lost.wait()
        raise SessionLost

    # --- claiming (called by the committer) ---

    def plan_claims(self) -> list[tuple[QueueFetcher, int]]:
        """Divide the free slots among the queues that may have jobs."""
        return self._fetcher.wanted(self._capacity()) if self._fetcher.is_active else []

    def plan_claims_including(self, queues: Collection[str]) -> list[tuple[QueueFetcher, int]]:
        """Divide the free slots, also among `queues`, which are about to get jobs."""
        return self._fetcher.wanted(self._capacity(), also=queues)

    def _capacity(self) -> int:
        """Return how many jobs may be claimed; claims under way are not yet subtracted."""
        if not self._claiming or not self._pool.is_ready:
            return 0
        ahead = 0 if self._pool.is_stalled else self._run_times.ahead(self._settings.crew.slots)
        waiting = len(self._dispatcher.backlog)
        is_behind = (waiting and not self._pool.has_few_processes) or self._gatherer.calls
        if is_behind and not ahead:
            return 0
        return self._pool.claimable(self._free_slots + ahead, waiting)

    def _capacity_for_call(self, queue: str) -> int:
        """Return how many jobs of a queue may be claimed for one free slot; 0 for just one."""
        return 0 if self._dispatcher.backlog else self._gatherer.missing(queue)

    def on_fetched(self, source: QueueFetcher, fetched: Fetched) -> None:
        """Add the claimed jobs."""
        jobs = self._accept(source.queue, fetched)
        self._canceller.check(jobs, fetched)
        for is_staged, some in groupby(
            jobs, lambda held: held.job.group != "" and held.job.is_staged
        ):
            if is_staged and self._claiming:
                for held in some:
                    self._stops.check(held)
            else:
                self._queue(some)
        if self._pool.application.batches:
            self._gatherer.claimed(source.queue, [self._held[claim_of(kv)] for kv in fetched.kvs])
            self._gatherer.recheck()
        self._fetcher.update_waits(source)
        self._dispatcher.dispatch()
        if self._fetcher.is_active:
            self._committer.flush_soon()

    def _accept(self, queue: str, fetched: Fetched) -> list[HeldJob]:
        """Hold the claimed jobs, and return those that are new.

        The look-up after a lost answer also finds jobs that were handed over or left for us.
        """
        jobs = []
        for kv in fetched.kvs:
            if (held := self._held.get(claim := claim_of(kv))) is None:
                job_id = JobId(queue, kv.key.rpartition(b"/")[2].decode())
                job = decode_job(kv.value) or Job(NO_JOB, {"value": kv.value}, attempts_max=1)
                held = self._held[claim] = HeldJob(job_id, kv, job, job.tries + kv.claims)
                jobs.append(held)
                if kv.claims > 1 or job.lost:
                    self._record_losses(held)
            if fetched.taken is not None and held.taken is None:
                held.taken = fetched.taken
                self._taken += 1
        return jobs

    def _record_losses(self, held: HeldJob) -> None:
        held.record_losses()
        if held.losses > 0 and held.job.name != NO_JOB:  # earlier ones were told when they happened
            is_fatal = held.attempt > held.job.attempts_max
            self._pool.report_loss(held, held.attempt - 1, LOST, is_fatal=is_fatal)

    def _queue_all(self, jobs: Sequence[HeldJob]) -> None:
        self._queue(jobs)
        self._dispatcher.dispatch()
        if self._pool.application.batches:  # jobs that were gathered have left their slots
            self._gatherer.recheck()
            self._on_slots_freed()

    def _on_slots_freed(self) -> None:
        self._fetcher.on_capacity()
        self._committer.flush_soon()

    def _queue(self, jobs: Iterable[HeldJob]) -> None:
        """Put jobs into the backlog for the children, but for those that must not be started."""
        now_unix_ms = self._timer.now_unix_ms()
        startable: list[HeldJob] = []
        verdicts: list[tuple[HeldJob, Verdict]] = []
        for (name, *args), alike in groupby(jobs, lambda held: (held.job.name, *held.job.args)):
            fault = self._pool.known.fault(name, args)
            for held in alike:
                if (ending := before_start(held, self._name, now_unix_ms)) is not None:
                    verdicts.append((held, ending))
                elif held.needs_token or not self._claiming:
                    verdicts.append((held, PutBack()))
                elif fault:
                    self._refuse(held, fault)
                else:
                    startable.append(held)
        self._dispatcher.add(startable)
        for held, verdict in verdicts:  # last, because one may stop the pipeline of the others
            self._settle(held, verdict)

    def _refuse(self, held: HeldJob, why: str, refused: Collection[str] = ()) -> None:
        """Decide what happens to a job this worker cannot run, once it is known who else can."""

        async def refuse() -> None:
            self._settle(held, await self._unrunnable.judge(held, self._pool.known, why, refused))

        if self._group is not None:
            join(self._group, refuse())

    def _capacity_for_left(self) -> int:
        """Return how many jobs left by other workers may be claimed now.

        They do not have to wait until this worker is idle, because few workers may be able to run
        them.
        """
        if self._pool.is_stalled or not (self._claiming and self._pool.is_ready):
            return 0
        slots = self._settings.crew.slots
        room = slots + self._run_times.ahead(slots) - self._taken
        if self._pool.has_few_processes:
            waiting = self._taken and sum(bool(held.taken) for held in self._dispatcher.backlog)
            room = self._pool.claimable(room, waiting)
        return room + self._gatherer.room_for_left

    @property
    def _free_slots(self) -> int:
        free = self._settings.crew.slots - len(self._held) + self._settling + self._gatherer.filling
        for call in self._pool.calls:
            free += len(call.members) - 1
        return free

    # --- gathering (called by the gatherer) ---

    def is_drained(self, queue: str) -> bool:
        """Tell whether a queue was last found empty, and all its claimed jobs have arrived."""
        return self._fetcher.is_drained(queue) and not self._stops.is_checking

    def put_back(self, held: HeldJob) -> None:
        """Return a job to its queue."""
        self._dispatcher.put_back(held)

    def on_batches_ready(self) -> None:
        """Start the batches that the gatherer has completed."""
        self._dispatcher.dispatch()
        self._dispatcher.sweep_later()

    # --- running (called by the child pool) ---

    def on_capacity(self) -> None:
        """Start and claim more jobs; a child may be new, and know other functions."""
        self._elections.check_for_flows()
        self._fetcher.recheck_left()
        self._fetcher.on_capacity()
        self._dispatcher.dispatch()
        self._committer.flush_soon()

    def on_outcomes(self, answers: Sequence[Answer]) -> None:
        """Decide on the verdicts of attempts, and send them."""
        now_unix_ms = self._timer.now_unix_ms()
        finished = []
        for held, outcome in answers:
            if isinstance(outcome, Finished):
                finished.append(held)
                if outcome.spawned:
                    self._runaways.add(held, outcome.spawned)
                self._settle(held, judge(held, outcome, self._name, now_unix_ms, self._draw))
            elif isinstance(outcome, Failed) and outcome.is_misfit and held.cancel_reason is None:
                self._refuse_misfit(held, outcome)
            else:
                self._on_unfinished(held, outcome, now_unix_ms)
        self._counters.time_all(finished, now_unix_ms)
        self._dispatcher.dispatch_soon()

    def _refuse_misfit(self, held: HeldJob, outcome: Failed) -> None:
        parameters = self._pool.known.functions.get(held.job.name)
        before = held.taken[0].refused if held.taken is not None else ()
        refused = {*before, parameters.types} if parameters is not None else before
        self._refuse(held, outcome.cause, refused)

    def _on_unfinished(self, held: HeldJob, outcome: Outcome, now_unix_ms: int) -> None:
        """Keep what the next run of a job needs, and send the verdict."""
        self._counters.time(held, now_unix_ms)
        held.record_progress()
        held.reported_by = outcome.reported_by if isinstance(outcome, Failed) else frozenset()
        if isinstance(outcome, Snoozed):
            held.record_output(outcome, self._name, now_unix_ms)
        if held.flow is not None and isinstance(outcome, Failed) and outcome.has_crashed:
            self._recorder.end_steps(held, outcome.cause, is_shared=outcome.is_shared)
        if held.flow is not None and held.flow.left.cancelled is not None:
            held.cancel_reason = held.flow.left.cancelled
        verdict = judge(held, outcome, self._name, now_unix_ms, self._draw)
        if isinstance(outcome, Failed) and outcome.had_company:
            verdict = spared(held, outcome, self._name, now_unix_ms) or verdict
        self._settle(held, verdict)
        if isinstance(outcome, Failed) and outcome.is_lost:
            is_fatal = isinstance(verdict, End) and verdict.ending.state is State.DEAD
            if is_fatal or isinstance(verdict, RetryLater):
                self._pool.report_loss(held, held.attempt, outcome.cause, is_fatal=is_fatal)

    def on_started(self, held: HeldJob) -> None:
        """Report to the steward that a job under a rate has started."""
        self._starts.add(held)

    def on_progress(self, held: HeldJob, report: ProgressReport) -> None:
        """Publish the progress of a job."""
        self._reported.add(str(held.id))
        self._reporter.report(str(held.id), report.done, report.total, report.message)

    def on_flow_message(self, held: HeldJob, body: bytes) -> None:
        """Pass a request of a durable function to the recorder."""
        self._recorder.on_flow_message(held, body)

    def on_returned(self, jobs: Sequence[HeldJob]) -> None:
        """Put jobs that a child has returned at the front of the backlog."""
        for held in reversed(jobs):
            if held.cancel_reason is not None or held.needs_token or not self._claiming:
                self._queue([held])  # which ends it, or returns it to the queue
            elif held.job.name in self._pool.application.batches:
                self._queue([held])  # for another call
            else:
                self._dispatcher.backlog.appendleft(held)
        self._dispatcher.dispatch()
        self._dispatcher.sweep_later()

    def release_ops(self, jobs: Sequence[HeldJob]) -> list[TxnOp]:
        """Return the operations that free the slots of jobs, to be sent with their verdicts."""
        entries = [release_entry(held.taken[1], held.kv) for held in jobs if held.taken]
        return [*self._fetcher.release_ops(jobs), *entries]

    def on_settled(self, results: Sequence[Settlement]) -> None:
        """Forget and count the jobs whose verdicts the store has answered."""
        self._settling -= len(results)
        for jobs, verdict, how in group_alike(results):
            self._forget(jobs)
            self._report(jobs, verdict, how)
        self._fetcher.on_capacity()
        if not self._held:
            self._idle.set()

    def _forget(self, jobs: Sequence[HeldJob]) -> None:
        """Drop all that is kept about some jobs of one queue."""
        self._fetcher.on_claim_ended(jobs[0].id.queue, *[held.kv for held in jobs])
        self._starts.discard(jobs)
        for held in jobs:
            self._held.pop(claim_of(held.kv), None)
            self._taken -= held.taken is not None
            if self._reported and held.id in self._reported:
                self._reported.discard(held.id)
                self._reporter.clear(str(held.id))

    def _report(self, jobs: Sequence[HeldJob], verdict: Verdict, how: Settled) -> None:
        """Pass a group of `group_alike` to the log, the counters and the hooks."""
        first, is_leaving = jobs[0], not self._claiming
        log_verdicts(self._log, jobs, verdict, how)
        self._counters.count(str(first.id), verdict, how, is_leaving=is_leaving, count=len(jobs))
        if how is Settled.DONE and self._statistics is not None:
            count_attempts(self._statistics, jobs, verdict)
        if how is Settled.CANCELLED:
            self._pool.report_outcomes(jobs, State.CANCELLED, first.cancel_reason or "cancelled")
        elif how is Settled.DONE and isinstance(verdict, End):
            self._pool.report_outcomes(jobs, verdict.ending.state, verdict.ending.cause)

    def _settle(self, held: HeldJob, verdict: Verdict) -> None:
        """Send a verdict; the slot of the job is free from now on."""
        self._settling += 1
        if held.flow is None:
            self._committer.settle(held, verdict)
        else:
            is_done = isinstance(verdict, End) and verdict.ending.state is State.DONE
            then = partial(self._settle_recorded, held, verdict, is_done=is_done)
            self._recorder.after_writes(held, then, is_done=is_done)
        if held.stage is not None:
            self._stops.on_verdict(held, verdict)

    def _settle_recorded(self, held: HeldJob, verdict: Verdict, *, is_done: bool) -> None:
        """Send the verdict on a durable function, unless the store has refused its records."""
        if held.flow is not None and held.flow.refusal and not is_done:
            verdict = dead_letter(held, held.flow.refusal, self._name, self._timer.now_unix_ms())
        self._committer.settle(held, verdict)

    def on_log(self, held: HeldJob, said: LogChunk) -> None:
        """Send the output of a job to those who follow it."""
        if self._group is not None:
            join(self._group, self._log_feeds.pass_on(held, said))

    def _request_log(self, job: str, beyond: int) -> None:
        for held in self._pool.assigned:
            if str(held.id) == job:
                self._pool.request_log(held, beyond)

    def _abort(self, held: HeldJob, reason: str) -> None:
        """Cancel a job wherever it is: waiting in this process, or in a child."""
        if held.cancel_reason is not None:
            return
        held.cancel_reason = reason
        if self._dispatcher.remove(held):
            self._queue([held])  # which now ends it
        else:
            self._pool.cancel(held, reason)

    # --- ending ---

    async def _shut_down(self, shutdown: Shutdown) -> None:
        """Stop claiming, let running jobs finish as the shutdown allows, and return the rest."""
        self._claiming = False
        self._queue_all(self._stops.take_unchecked())  # which now returns them to the queue
        self._queue_all(self._gatherer.take_all())  # likewise
        await self._fetcher.stop()
        self._dispatcher.return_backlog()
        await wait_for_jobs(self._all_ended(), shutdown, self._pool, self._settings)
        # Killed jobs return to the queue at once, and so do those that children have returned
        # since.
        for held in self._pool.abandon("the worker was stopped"):
            held.record_progress()
            self._settle(held, interrupted(held, self._name, self._timer.now_unix_ms()))
        self._dispatcher.return_backlog()
        await self._fetcher.close()
        with contextlib.suppress(TimeoutError, CoordError):
            async with asyncio.timeout(self._settings.hand_back_s):
                await self._recorder.quiet()
                await self._committer.wait_idle()
                if self._statistics is not None:
                    await self._statistics.write(self._places)
        for job in sorted(str(held.id) for held in self._held.values()):
            log.warning("not returned; returns when the lease expires", worker=self._name, job=job)

    async def _all_ended(self) -> None:
        await self._committer.wait_idle()  # a claim may still be under way
        while self._held:
            self._idle.clear()
            await self._idle.wait()


add_old_names(__name__)
