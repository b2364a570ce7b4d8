"""The work of a worker during one session, from the first claim to the last stored outcome.

    intake -> runner -> child pool -> outcomes -> decision writer
    claims    starts    runs          judges      stores

Jobs pass from part to part in batches, as they were claimed or answered; one job is a batch of one.

Outcomes are sent until the session ends, even after a long outage; see `outage`. A lost session
keeps collecting outcomes until the next session takes over its jobs; see `reclaim`. When the worker
is told to stop, running jobs may continue for a grace period. They are then interrupted, have some
time to clean up, and return to the queue.
"""

import asyncio
import contextlib
from collections.abc import Sequence

from coord.client.concurrency.tasks import unless
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.recipes.errors import SessionLost
from coord.recipes.parts.interfaces import KeptLease
from coord.recipes.parts.timer import Timer
from coord.workers.child_protocol import (
    LogChunk,
    ProgressReport,
    RunRead,
)
from coord.workers.flows.recorder import Recorder
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.lifecycle import unanswered
from coord.workers.jobs.lifecycle.transitions import DueKind, due_put
from coord.workers.jobs.store import JobStore
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.claiming.claimer import JobClaimer
from coord.workers.worker.claiming.intake import Intake
from coord.workers.worker.claiming.reclaim import reclaim
from coord.workers.worker.committing.decision_writer import DecisionWriter
from coord.workers.worker.committing.outcomes import Outcomes
from coord.workers.worker.committing.runaway_guard import RunawayGuard
from coord.workers.worker.held_job import (
    Answer,
    Decision,
    Draw,
    HeldJob,
    PutBack,
    claim_of,
    interrupted,
)
from coord.workers.worker.membership.member import Member
from coord.workers.worker.membership.registration import Registration
from coord.workers.worker.running.grace_period import wait_for_jobs
from coord.workers.worker.running.outage import IN_DOUBT
from coord.workers.worker.running.run_reads import record_run_read
from coord.workers.worker.running.runner import Runner
from coord.workers.worker.session_context import HeldJobs, SessionContext
from coord.workers.worker.settings import WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker.telemetry import WorkerCounters

CLAIM_LOST = "its claim was lost"

log = EventLog("workers")


class WorkerSession:
    """Connects and runs the parts of one session, and owns the child pool while it lasts."""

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
        self._context = context = SessionContext(
            client, session, settings, pool, pace, tally, timer, draw, statistics,
            HeldJobs(settings.queue_slots), log.bind(worker=settings.name),
        )  # fmt: skip
        self._held = context.held
        self._pool = pool
        self._name = settings.name
        store = JobStore(context.job_space)
        self._runaways = runaways = RunawayGuard(store)
        self._previous = pool.owner if isinstance(pool.owner, WorkerSession) else None
        """The lost session whose jobs this one has yet to take over."""
        self._recorder: Recorder = (
            self._previous._recorder
            if self._previous is not None
            else Recorder(store, pool, context.spawn, runaways.add_children, context.check_lease)
        )
        self._member = member = Member(context)
        # Each part is given those before it, and reaches those after it only by these callbacks.
        self._runner = runner = Runner(
            context,
            self._recorder,
            queue=self._queue,
            settle=self._settle,
            is_drained=self._is_drained,
            on_slots_freed=self._on_slots_freed,
        )
        self._intake = intake = Intake(
            context, runner, settle=self._settle, room_until_exit=lambda: member.exit_rules.room
        )
        self._decision_writer = decision_writer = DecisionWriter(
            context, intake, runner, member, self._recorder
        )
        self._outcomes = Outcomes(
            context, intake, runner, decision_writer, self._recorder, runaways
        )
        self.breaker = intake.breaker

    def _queue(self, jobs: Sequence[HeldJob]) -> None:
        """Add jobs to the backlog, or settle those that must not start."""
        self._intake.queue(jobs)

    def _settle(self, held: HeldJob, decision: Decision) -> None:
        """Queue a job's outcome to be stored, and free the job's slot."""
        self._decision_writer.settle(held, decision)

    def _is_drained(self, queue: str) -> bool:
        return self._intake.claimer.is_drained(queue)

    def _on_slots_freed(self) -> None:
        self._intake.claimer.update_soon()

    @property
    def held(self) -> Sequence[HeldJob]:
        """The jobs this worker holds, running or waiting for a child."""
        return list(self._held.by_claim.values())

    @property
    def claimer(self) -> JobClaimer:
        """The claimer for this session's queues."""
        return self._intake.claimer

    @property
    def is_steward(self) -> bool:
        """Whether this worker is the steward."""
        return self._member.elections.is_steward

    @property
    def is_in_doubt(self) -> bool:
        """Whether the lease may soon have ended, because the cluster has not answered for long."""
        return self._runner.outages.is_in_doubt

    @property
    def deferred_key(self) -> bytes:
        """The timer key of the last deferred job, or b""; see `Worker.deferred_key`."""
        last_deferred = self._runner.dispatcher.last_deferred
        if last_deferred is None:
            return b""
        job_id, due_unix_ms = last_deferred
        return due_put(self._context.places, due_unix_ms, job_id, DueKind.RUN).key

    def publish_stacks(self) -> None:
        """Collect the children's stacks in the background, and write them to the store."""
        self._member.publish_stacks()

    # --- beginning and ending ---

    async def run(self, shutdown: Shutdown, registration: Registration) -> None:
        """Work until told to stop; then finish or return the held jobs.

        Raises:
            SessionLost: the session ended; its jobs are back in the queue. If it is still the
                owner of the pool, it has work that the next session should keep.
        """
        is_lost = False
        try:
            async with contextlib.AsyncExitStack() as stack:
                await self._runner.enter(stack)
                await stack.enter_async_context(self._decision_writer.permits)
                await stack.enter_async_context(self._member.subscriptions)
                await stack.enter_async_context(self._member.rules)
                await self._run(shutdown, registration)
        except SessionLost:
            is_lost = True
            raise
        finally:
            self._decision_writer.close()
            self._runner.dispatcher.close()
            self._context.is_claiming = False
            if self._pool.owner is self and is_lost:
                self._keep_work()
            elif self._pool.owner is self:
                self._pool.owner = None
                self._pool.abandon(CLAIM_LOST)

    async def _run(self, shutdown: Shutdown, registration: Registration) -> None:
        """Start all parts in one task group, wait for a shutdown request, and shut down."""
        context = self._context
        group = asyncio.TaskGroup()
        last_writes_timeout = asyncio.timeout(None)
        try:
            async with last_writes_timeout, group:
                context.group = group
                context.shutdown = shutdown
                if self._previous is not None:
                    await self._take_over(self._previous)
                self._pool.owner = self
                self._intake.start(group)
                self._runner.start(self.on_capacity)
                self._outcomes.start()
                self._decision_writer.start(group)
                self._member.start(registration)
                await shutdown.at_least(Urgency.DRAIN)
                await self._shut_down(shutdown)
                context.stop_background()
                # Some of the remaining tasks repeat their request until the cluster answers.
                now_s = asyncio.get_running_loop().time()
                last_writes_timeout.reschedule(now_s + context.settings.ttl_ms / 1000)
        except TimeoutError:
            context.log.warning("the cluster has not answered; stopping without the last writes")
        except BaseExceptionGroup as failures:
            if failures.subgroup(SessionLost) is not None:
                raise SessionLost from None
            raise

    def _keep_work(self) -> None:
        """End the jobs that must not run without a claim, and keep all others that have begun."""
        self._pool.stopper.interrupt_matching(self._runner.outages.is_exclusive, IN_DOUBT)
        self._pool.stopper.kill_interrupted()
        if not self._list_started_jobs():
            self._pool.owner = None

    def _list_started_jobs(self) -> list[HeldJob]:
        """Return the held jobs that were given to a child or have a recorded start."""
        return [
            held
            for held in self._held.by_claim.values()
            if held.run or held.started_unix_ms or held.recorded_s
        ]

    async def _take_over(self, previous: WorkerSession) -> None:
        """Reclaim the jobs of a lost session, and stop those that could not be reclaimed."""
        context = self._context
        jobs = previous._list_started_jobs()
        reclaiming = reclaim(context.client, context.places, context.lease.lease, jobs)
        claims = await unless(context.shutdown.at_least(Urgency.STOP), reclaiming, None) or {}
        context.log.info("jobs claimed again", regained=len(claims), lost=len(jobs) - len(claims))
        self._pool.owner = self
        self._previous = None
        running_jobs = set(self._pool.assigned)
        for held in jobs:
            if held in claims:
                held.regain(claims[held])
            self._held.by_claim[claim_of(held.kv)] = held
            self._held.taken += held.taken is not None
        self._recorder.resume(jobs, context.spawn, self._runaways.add_children, context.check_lease)
        for held in jobs:
            if held not in running_jobs:
                self._settle(held, held.decision or PutBack())  # stale, if it was not regained
            elif held in claims:
                self._runner.resume(held)
        lost_jobs = [held for held in jobs if held in running_jobs and held not in claims]
        # Mark all jobs first. Killing one returns the others in its child, and those would
        # otherwise start again without a claim.
        for held in lost_jobs:
            held.cancel(CLAIM_LOST)
        for held in lost_jobs:
            self._pool.stopper.give_up(held, CLAIM_LOST)
        self._runner.dispatcher.sweep_later()

    async def _shut_down(self, shutdown: Shutdown) -> None:
        """Stop claiming, let running jobs finish as the shutdown allows, and return the rest."""
        context = self._context
        context.is_claiming = False
        self._runner.return_unstarted()
        await self._intake.claimer.stop()
        self._runner.dispatcher.return_backlog()
        await wait_for_jobs(self._held.wait_until_empty(), shutdown, self._pool, context.settings)
        # Killed jobs return to the queue immediately, as do jobs that children have handed back in
        # the meantime.
        for held in await self._pool.terminate("the worker was stopped"):
            held.record_progress()
            if held.started_unix_ms:
                held.update_job(unanswered.noted(held.job, context.timer.now_unix_ms()))
            self._settle(held, interrupted(held, self._name, context.timer.now_unix_ms()))
        self._runner.dispatcher.return_backlog()
        with contextlib.suppress(TimeoutError, CoordError):
            async with asyncio.timeout(context.settings.hand_back_s):
                await self._decision_writer.wait_idle()
                if context.statistics is not None:
                    await context.statistics.write(context.places)
        for job in sorted(str(held.id) for held in self._held.by_claim.values()):
            log.warning(
                "could not return a job to its queue; it returns when the lease expires",
                worker=self._name,
                job=job,
            )

    # --- called by the child pool ---

    def on_capacity(self) -> None:
        """Start and claim more jobs; a child may be new, and know other functions."""
        self._member.elections.check_for_flows()
        self._intake.claimer.recheck_left()
        self._runner.dispatcher.dispatch()
        self._intake.claimer.update_soon()

    def on_outcomes(self, answers: Sequence[Answer]) -> None:
        """Decide the `Decision` of each finished attempt, and queue it to be stored."""
        self._outcomes.on_outcomes(answers)

    def on_run_read(self, held: HeldJob, read: RunRead) -> None:
        """Record that a job has read the times of its late run."""
        self._context.spawn(record_run_read(self._context, held, read.part))

    def on_started(self, held: HeldJob) -> None:
        """Report to the steward that a rate-limited job has started."""
        self._runner.on_started(held)

    def on_progress(self, held: HeldJob, report: ProgressReport) -> None:
        """Publish the progress of a job."""
        self._runner.on_progress(held, report)

    def on_log(self, held: HeldJob, said: LogChunk) -> None:
        """Store a page of a job's output, or send new output to the job's followers."""
        self._runner.on_log(held, said)

    def on_returned(self, jobs: Sequence[HeldJob]) -> None:
        """Put jobs that a child has returned at the front of the backlog."""
        self._runner.on_returned(jobs)

    def on_flow_message(self, held: HeldJob, body: bytes) -> None:
        """Pass a request of a durable function to the recorder."""
        self._recorder.on_flow_message(held, body)
