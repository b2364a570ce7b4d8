"""The work of a worker during one session, from the first claim to the last verdict.

    claimer -> dispatcher -> child pool -> committer
    claims     backlog       runs          writes the verdict

Jobs pass from part to part in batches, as they were claimed or answered; one job is a batch of one.

Verdicts are sent until the session ends, even after a long outage; see `outage`. When the session
is lost, it goes on collecting outcomes until the next one takes its jobs over; see `reclaim`. When
the worker is told to stop, running jobs may continue for a grace time; then they are interrupted,
have some time to clean up, and return to the queue.
"""

import asyncio
import contextlib
from collections.abc import Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby

import structlog

from coord.client import ops
from coord.client.concurrency.tasks import join, unless
from coord.client.retrying import until_answered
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
    Stopped,
)
from coord.workers.flows.recorder import Recorder
from coord.workers.interfaces import JobClient
from coord.workers.jobs.fleet.functions import KnownFunctions, wanted_by
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.lifecycle import attempts
from coord.workers.jobs.lifecycle.transitions import DueKind, due_put
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.handover import Handover
from coord.workers.limits.pauses import pause_limit
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker.children.child_pool import ChildPool, RunTimes
from coord.workers.worker.claiming.circuit_breaker import CircuitBreaker
from coord.workers.worker.claiming.claimer import Fetched, JobClaimer
from coord.workers.worker.claiming.kept_slots import KeptSlots
from coord.workers.worker.claiming.losses import trusts_records
from coord.workers.worker.claiming.reclaim import reclaim
from coord.workers.worker.claiming.unrunnable_jobs import UnrunnableJobs, release_entry
from coord.workers.worker.committing.committer import Committer
from coord.workers.worker.committing.runaway_guard import RunawayGuard
from coord.workers.worker.held_job import (
    LOST,
    NO_JOB,
    Answer,
    Claim,
    Draw,
    End,
    HeldJob,
    Leave,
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
from coord.workers.worker.membership.elections import Elections
from coord.workers.worker.membership.exit_rules import ExitRules
from coord.workers.worker.membership.registration import Registration
from coord.workers.worker.membership.subscriptions import Subscriptions
from coord.workers.worker.outage_log import warn
from coord.workers.worker.running.canceller import Canceller
from coord.workers.worker.running.claim_records import ClaimRecords
from coord.workers.worker.running.dispatcher import Dispatcher
from coord.workers.worker.running.gatherer import Gatherer
from coord.workers.worker.running.grace_period import wait_for_jobs
from coord.workers.worker.running.isolation import spared
from coord.workers.worker.running.job_requests import CancelRequests, LogFeeds, Requests
from coord.workers.worker.running.outage import IN_DOUBT, OutageGuard
from coord.workers.worker.running.pipeline_stops import PipelineStops
from coord.workers.worker.running.start_reports import StartReports
from coord.workers.worker.settings import WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker.telemetry import WorkerCounters, count_attempts, group_alike, log_verdicts

AHEAD_OF_RECORDS = 4  # jobs per slot; one that waits for its record takes a round trip
SUSPECTS_MAX = 1_000  # that wait without a slot
TERM_SPREAD_S = 1.0  # between the signals to a child and to its worker
CLAIM_LOST = "its claim was lost"
STACKS_S = 0.3  # time for the children to write their stacks

log = structlog.get_logger("workers")


class WorkerSession:
    """Tracks the held jobs, and passes them between the parts of a worker.

    It is the owner of each part. The pool and the counters outlive it.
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
            check_lease=self._check_lease,
        )
        self._reporter = Reporter(client, session, places.progress, by=settings.name)
        self._starts = StartReports(client, places, timer)
        store = JobStore(client, places, timer)
        self._runaways = RunawayGuard(store)
        self._previous = pool.owner if isinstance(pool.owner, WorkerSession) else None
        """The lost session whose jobs this one has yet to take over."""
        self._recorder: Recorder = (
            self._previous._recorder
            if self._previous is not None
            else Recorder(store, pool, self._spawn, self._runaways.add_children, self._check_lease)
        )
        self._cancels = CancelRequests(client, places)
        self._stops = PipelineStops(
            client, places, self._held.values(), self._on_checked, self._abort
        )
        self._log_feeds = LogFeeds(client, places, settings.name, self._request_log)
        self._unrunnable = UnrunnableJobs(client, places, settings.name, timer)
        self._gatherer = Gatherer(client, places, settings.name, pool, timer, self)
        self._records = ClaimRecords(client, pool, self._on_recorded)
        self._is_recording = False
        """Whether the last job that was claimed needs a record before its start."""
        self._dispatcher = Dispatcher(
            worker=settings.name,
            pool=pool,
            gatherer=self._gatherer,
            stops=self._stops,
            log_feeds=self._log_feeds,
            records=self._records,
            timer=timer,
            is_in_doubt=lambda: self.is_in_doubt,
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
        self.breaker = CircuitBreaker(client, places, settings.name, self._on_circuit_change)
        self._exit_rules = ExitRules(settings, tally, self._held)
        self._outages = OutageGuard(client, session, settings, pool)
        self._shutdown = Shutdown()
        self._elections = Elections(client, session, settings, pool, timer)
        self._claimer = JobClaimer(client, session, settings, self)
        self._kept = KeptSlots(client, places, self._claimer, self._spawn, self._on_slots_freed)
        self._in_capped: dict[str, set[HeldJob]] = {queue: set() for queue in settings.queue_slots}
        """The jobs that take the slots of each queue that has its own."""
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
    def claimer(self) -> JobClaimer:
        """The queues of this session."""
        return self._claimer

    @property
    def is_steward(self) -> bool:
        """Whether this worker is the steward."""
        return self._elections.is_steward

    @property
    def is_in_doubt(self) -> bool:
        """Whether the lease may soon have ended, because the cluster has not answered for long."""
        return self._outages.is_in_doubt

    async def run(self, shutdown: Shutdown, registration: Registration) -> None:
        """Work until told to stop; then finish or return the held jobs.

        Raises:
            SessionLost: the session ended; its jobs are back in the queue. If it is still the
                owner of the pool, it has work that the next session should keep.
        """
        is_lost = False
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
        except SessionLost:
            is_lost = True
            raise
        finally:
            self._committer.close()
            self._dispatcher.close()
            self._claiming = False
            if self._pool.owner is self and is_lost:
                self._keep_work()
            elif self._pool.owner is self:
                self._pool.owner = None
                self._pool.abandon(CLAIM_LOST)

    def _keep_work(self) -> None:
        """End the jobs that must not run without a claim, and keep all others that have begun."""
        if self._settings.stop_at_lease_end:
            for held in self._pool.abandon(CLAIM_LOST):
                del self._held[claim_of(held.kv)]
        self._pool.interrupt_some(self._outages.is_exclusive, IN_DOUBT)
        self._pool.kill_interrupted()
        if not self._work_to_keep():
            self._pool.owner = None

    def _work_to_keep(self) -> list[HeldJob]:
        return [it for it in self._held.values() if it.run or it.started_unix_ms or it.recorded_s]

    async def _take_over(self, previous: "WorkerSession") -> None:
        """Go on with the jobs of a lost session, and end those that others have taken meanwhile."""
        jobs = previous._work_to_keep()
        reclaiming = reclaim(self._client, self._places, self._session.lease, jobs)
        claims = await unless(self._shutdown.at_least(Urgency.STOP), reclaiming, None) or {}
        self._log.info("jobs claimed again", regained=len(claims), lost=len(jobs) - len(claims))
        self._pool.owner, self._previous = self, None
        running = set(self._pool.assigned)
        for held in jobs:
            if held in claims:
                held.regain(claims[held])
            self._held[claim_of(held.kv)] = held
            self._taken += held.taken is not None
        self._recorder.resume(jobs, self._spawn, self._runaways.add_children, self._check_lease)
        for held in jobs:
            if held not in running:
                self._settle(held, held.verdict or PutBack())  # stale, if it was not regained
            elif held in claims:
                self._resume(held)
        lost = [held for held in jobs if held in running and held not in claims]
        for held in lost:  # all first, because a kill returns the neighbours
            held.cancel_reason = CLAIM_LOST
        for held in lost:
            self._pool.give_up(held, CLAIM_LOST)
        self._dispatcher.sweep_later()

    def _resume(self, held: HeldJob) -> None:
        """Tell the parts of this session of a job that is running."""
        self._takes_queue_slot(held)
        self._records.add_running(held)
        self._dispatcher.add_running(held)
        if held.job.metered:
            self._starts.add(held)
        if held.job.is_staged:  # its pipeline may have stopped unheard
            self._stops.check(held)

    async def _check_lease(self) -> None:
        """Return only if the lease stands, so that a claim which has ended is gone for good."""
        is_ours = ops.leased(self._places.workers + self._name.encode(), "==", self._session.lease)
        if not (await until_answered(partial(self._client.txn, [is_ours]))).succeeded:
            self._spawn(_raise_lost())
            await asyncio.Future()  # until the session ends its tasks

    async def _run(self, shutdown: Shutdown, registration: Registration) -> None:
        group, last_writes = asyncio.TaskGroup(), asyncio.timeout(None)
        try:
            async with last_writes, group:
                self._group, self._registration, self._shutdown = group, registration, shutdown
                if self._previous is not None:
                    await self._take_over(self._previous)
                self._pool.owner = self
                tasks = [group.create_task(work) for work in self._background_work(registration)]
                self._claimer.open(group)
                self._committer.open(group)
                await shutdown.at_least(Urgency.DRAIN)
                await self._shut_down(shutdown)
                for task in tasks:
                    task.cancel()
                # Some of the remaining tasks repeat their request until the cluster answers.
                now = asyncio.get_running_loop().time()
                last_writes.reschedule(now + self._settings.ttl_ms / 1000)
        except TimeoutError:
            self._log.warning("the cluster has not answered; stopping without the last writes")
        except BaseExceptionGroup as failures:
            if failures.subgroup(SessionLost) is not None:
                raise SessionLost from None
            raise

    def _background_work(
        self, registration: Registration
    ) -> Iterator[Coroutine[object, object, None]]:
        """Yield what runs until the last verdict is sent; a failure of any ends the session."""
        yield self._claimer.run()
        yield self._canceller.run()
        yield self._stops.follow()
        yield self._log_feeds.follow()
        yield self._permits.run()
        yield self._subscriptions.run()
        yield self._starts.send()
        yield self._runaways.run()
        yield self._gatherer.run()
        yield self._records.send()
        yield self._records.scan()
        yield self._outages.run(self.on_capacity)
        yield self._outages.follow_rules()
        yield self.breaker.run()
        yield self._exit_rules.run(self._shutdown)
        yield self._fail_when_lost()
        yield self._elections.run_for_steward()
        yield self._elections.run_for_waker()
        yield registration.follow_commands()
        yield registration.run()
        yield registration.fail_when_deleted()
        if self._statistics is not None:
            yield self._statistics.run(self._places)

    @property
    def deferred_key(self) -> bytes:
        """See `Worker.deferred_key`."""
        if (last := self._dispatcher.last_deferred) is None:
            return b""
        return due_put(self._places, last[1], last[0], DueKind.RUN).key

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

    # --- claiming (called by the claimer) ---

    @property
    def claims(self) -> Collection[Claim]:
        """The claims of the held jobs."""
        return self._held

    @property
    def known(self) -> KnownFunctions:
        """The job functions of the children."""
        return self._pool.known

    def may_linger(self, *, has_backlog: bool) -> bool:
        """Tell whether a verdict is about to come, and no child would lack a job meanwhile."""
        ends_at_once = self._run_times.are_instant and not self._is_recording
        return ends_at_once and (self.is_busy or not has_backlog)

    def room_to_claim(self, *, has_backlog: bool) -> int:
        """Return how many jobs to claim.

        A claim that waits takes only free slots: by the time it is answered, the running jobs may
        have turned out to be long.
        """
        if not self._claiming or not self._pool.is_ready or self.is_in_doubt:
            return 0
        ahead = 0
        if has_backlog and not (self._kept.count or self._pool.is_stalled):
            ahead = self._run_times.ahead(self._pool.slots)
            if self._is_recording:
                ahead = min(ahead, AHEAD_OF_RECORDS * self._pool.slots)
        free, waiting = self._free_slots - self._kept.count, len(self._dispatcher.backlog)
        is_behind = (waiting and not self._pool.has_few_processes) or self._gatherer.calls
        if is_behind and not ahead:
            return 0
        return min(self._pool.claimable(free + ahead, waiting), self._exit_rules.room)

    def room_by_queue(self) -> Mapping[str, int]:
        """Return the free slots of the queues that have their own, or are given a rest."""
        slots = self._settings.queue_slots
        room = {queue: slots[queue] - len(jobs) for queue, jobs in self._in_capped.items()}
        return room | dict.fromkeys(self.breaker.resting_queues, 0)

    def wants_left(self, queue: str, name: str) -> bool:
        """Tell whether to claim the jobs of a function that other workers have left."""
        return self.breaker.wants(queue, name)

    def room_in_calls(self) -> Mapping[str, int]:
        """Return how many jobs of some queues may be claimed for one free slot."""
        missing = {} if self._dispatcher.backlog else self._gatherer.missing_by_queue()
        return {queue: min(count, self._exit_rules.room) for queue, count in missing.items()}

    def _on_circuit_change(self) -> None:
        for held in list(self._dispatcher.backlog):  # they were claimed while failing was quick
            if not (held.is_probe or self.breaker.wants(held.id.queue, held.job.name)):
                self._dispatcher.remove(held)
                self._queue([held])
        self._claimer.update_soon()

    def on_drained(self) -> None:
        """Start the batches that have waited for more jobs."""
        self._gatherer.recheck()

    def on_fetched(self, queue: str, fetched: Fetched) -> None:
        """Add the claimed jobs."""
        jobs = self._accept(queue, fetched)
        self._canceller.check(jobs, fetched)
        if lost := [held for held in jobs if attempts.has_losses(held.job, held.kv.claims)]:
            jobs = self._count_losses(jobs, lost)
        self._admit(jobs)
        if self._pool.application.batches:
            self._gatherer.claimed(queue, [self._held[claim_of(kv)] for kv in fetched.kvs])
            self._gatherer.recheck()
        self._dispatcher.dispatch()
        self._claimer.update_soon()

    def _admit(self, jobs: Sequence[HeldJob]) -> None:
        for is_staged, some in groupby(
            jobs, lambda held: held.job.group != "" and held.job.is_staged
        ):
            if is_staged and self._claiming:
                for held in some:
                    self._stops.check(held)
            else:
                self._queue(some)

    def _accept(self, queue: str, fetched: Fetched) -> list[HeldJob]:
        """Hold the claimed jobs, and return those that are new.

        The look-up after a lost answer also finds jobs that were left for us.
        """
        jobs = []
        for kv in fetched.kvs:
            if (held := self._held.get(claim := claim_of(kv))) is None:
                job_id = JobId(queue, kv.key.rpartition(b"/")[2].decode())
                job = decode_job(kv.value) or Job(NO_JOB, {"value": kv.value}, attempts_max=1)
                held = self._held[claim] = HeldJob(job_id, kv, job, attempts.used(job) + 1)
                jobs.append(held)
            if fetched.taken is not None and held.taken is None:
                held.taken = fetched.taken
                self._taken += 1
        return jobs

    def _count_losses(self, jobs: list[HeldJob], lost: list[HeldJob]) -> list[HeldJob]:
        """Return the jobs that can go on now; the others follow once the store has answered."""
        unproven = {
            each: None for each in lost if attempts.needs_proof(each.job, each.kv.claims - 1)
        }
        for held in lost:
            if held not in unproven:
                self._record_losses(held, is_trusted=attempts.has_room_for_record(held.kv))
        if unproven:
            self._spawn(self._prove_losses(list(unproven)))
        return [held for held in jobs if held not in unproven]

    async def _prove_losses(self, jobs: list[HeldJob]) -> None:
        proofs = await asyncio.gather(*map(self._trusts_records, jobs))
        for held, is_trusted in zip(jobs, proofs, strict=True):
            self._record_losses(held, is_trusted=is_trusted)
        self._admit(jobs)
        self._queue_all(())
        self._on_slots_freed()

    async def _trusts_records(self, held: HeldJob) -> bool:
        asking = partial(trusts_records, self._client, self._places, held.id, held.kv, held.job)
        return await until_answered(asking, warn("cluster unavailable", worker=self._name))

    def _on_recorded(self, results: Sequence[tuple[HeldJob, bool]]) -> None:
        self._dispatcher.on_recorded(results)

    def _record_losses(self, held: HeldJob, *, is_trusted: bool) -> None:
        held.record_losses(trusts_records=is_trusted)
        if held.losses > 0 and held.job.name != NO_JOB:  # earlier ones were told when they happened
            is_fatal = held.attempt > held.job.attempts_max
            self._pool.report_loss(held, held.job.history[-1].number, LOST, is_fatal=is_fatal)

    def _on_checked(self, jobs: Sequence[HeldJob]) -> None:
        """Go on with jobs of pipelines; those that were regained have started already."""
        for held in jobs:
            if held.is_regained and held.cancel_reason is not None:
                self._pool.cancel(held, held.cancel_reason)
        self._queue_all([held for held in jobs if not held.is_regained])

    def _queue_all(self, jobs: Sequence[HeldJob]) -> None:
        self._queue(jobs)
        self._dispatcher.dispatch()
        if self._pool.application.batches:  # jobs that were gathered have left their slots
            self._gatherer.recheck()
            self._on_slots_freed()

    def _on_slots_freed(self) -> None:
        self._claimer.update_soon()

    def _queue(self, jobs: Iterable[HeldJob]) -> None:
        """Put jobs into the backlog for the children, but for those that must not be started."""
        now_unix_ms = self._timer.now_unix_ms()
        startable: list[HeldJob] = []
        verdicts: list[tuple[HeldJob, Verdict]] = []
        for (name, *args), alike in groupby(jobs, lambda held: (held.job.name, *held.job.args)):
            fault, is_short = self._pool.known.fault(name, args), self._run_times.is_short(name)
            for held in alike:
                if (ending := before_start(held, self._name, now_unix_ms)) is not None:
                    verdicts.append((held, ending))
                elif held.needs_token or not self._claiming:
                    verdicts.append((held, PutBack()))
                elif fault:
                    self._refuse(held, fault)
                elif self.breaker.circuits and (why := self.breaker.refusal(held)):
                    verdicts.append((held, Leave(wanted_by(held.job, why=why))))
                elif self._in_capped and not self._takes_queue_slot(held):
                    verdicts.append((held, PutBack()))  # claimed before its slots were taken
                else:
                    if not is_short or attempts.must_record(held.job, held.attempt):
                        held.needs_record = held.needs_record or not attempts.is_started(held.job)
                    startable.append(held)
        if startable:
            self._is_recording = startable[-1].needs_record
            if self._run_times.is_long(startable[-1].job.name):
                self._on_long_job(startable[-1])
        self._dispatcher.add(startable)
        for held, verdict in verdicts:  # last, because one may stop the pipeline of the others
            self._settle(held, verdict)

    def _on_long_job(self, held: HeldJob) -> None:
        self._kept.on_long_job(held)
        if held.job.name not in self._pool.application.batches and self._free_slots <= 0:
            self._gatherer.start_due()  # before this job takes the last slot

    def _takes_queue_slot(self, held: HeldJob) -> bool:
        taken = self._in_capped.get(held.id.queue)
        if taken is not None and len(taken) < self._settings.queue_slots[held.id.queue]:
            taken.add(held)
        return taken is None or held in taken

    def _refuse(self, held: HeldJob, why: str, refused: Collection[str] = ()) -> None:
        """Decide what happens to a job this worker cannot run, once it is known who else can."""

        async def refuse() -> None:
            self._settle(held, await self._unrunnable.judge(held, self._pool.known, why, refused))

        if self._group is not None:
            join(self._group, refuse())

    def room_for_left(self) -> int:
        """Return how many jobs left by other workers may be claimed now.

        They do not have to wait until this worker is idle, because few workers may be able to run
        them.
        """
        if (
            self._pool.is_stalled
            or self.is_in_doubt
            or not (self._claiming and self._pool.is_ready)
        ):
            return 0
        slots = self._pool.slots
        room = slots + self._run_times.ahead(slots) - self._taken
        if self._pool.has_few_processes:
            waiting = self._taken and sum(bool(held.taken) for held in self._dispatcher.backlog)
            room = self._pool.claimable(room, waiting)
        return min(room + self._gatherer.room_for_left, self._exit_rules.room)

    @property
    def _free_slots(self) -> int:
        free = self._pool.slots - len(self._held) + self._settling + self._gatherer.filling
        free += min(len(self._dispatcher.suspects.waiting), SUSPECTS_MAX)
        for call in self._pool.calls:
            free += len(call.members) - 1
        return free

    # --- gathering (called by the gatherer) ---

    def is_drained(self, queue: str) -> bool:
        """Tell whether a queue was last found empty, and all its claimed jobs have arrived."""
        return self._claimer.is_drained(queue) and not self._stops.is_checking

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
        self._claimer.recheck_left()
        self._dispatcher.dispatch()
        self._claimer.update_soon()

    def on_outcomes(self, answers: Sequence[Answer]) -> None:
        """Decide on the verdicts of attempts, and send them."""
        now_unix_ms = self._timer.now_unix_ms()
        finished = []
        verdicts: list[tuple[HeldJob, Verdict]] = []
        for held, outcome in answers:
            if isinstance(outcome, Finished):
                finished.append(held)
                if self.breaker.circuits:
                    self.breaker.on_success(held)
                if outcome.spawned:
                    self._runaways.add(held, outcome.spawned)
                verdicts.append((held, judge(held, outcome, self._name, now_unix_ms, self._draw)))
                continue
            self._settle_all(verdicts)  # in order
            verdicts = []
            if isinstance(outcome, Failed) and outcome.is_misfit and held.cancel_reason is None:
                self._refuse_misfit(held, outcome)
            elif isinstance(outcome, Failed) and outcome.got_term:
                self._spawn(self._judge_after_term(held, outcome, now_unix_ms))
            else:
                self._on_unfinished(held, outcome, now_unix_ms)
        self._settle_all(verdicts)
        self._counters.time_all(finished, now_unix_ms)
        self._dispatcher.dispatch_soon()

    def _refuse_misfit(self, held: HeldJob, outcome: Failed) -> None:
        parameters = self._pool.known.functions.get(held.job.name)
        before = held.taken[0].refused if held.taken is not None else ()
        refused = {*before, parameters.types} if parameters is not None else before
        self._refuse(held, outcome.cause, refused)

    async def _judge_after_term(self, held: HeldJob, outcome: Failed, now_unix_ms: int) -> None:
        """Take a failure for an interruption if TERM went to all processes, in whatever order."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TERM_SPREAD_S):
                await self._shutdown.at_least(Urgency.STOP)
            held.is_interrupted = not held.is_overdue
        self._on_unfinished(held, outcome, now_unix_ms)

    def _on_unfinished(self, held: HeldJob, outcome: Outcome, now_unix_ms: int) -> None:
        """Keep what the next run of a job needs, and send the verdict."""
        self._counters.time(held, now_unix_ms)
        held.record_progress()
        held.reported_by = outcome.reported_by if isinstance(outcome, Failed) else frozenset()
        if isinstance(outcome, Snoozed):
            held.record_output(outcome, self._name, now_unix_ms)
            self.breaker.on_success(held)
        elif isinstance(outcome, Failed) and _may_be_our_fault(held, outcome):
            self.breaker.on_failure(held)
        if held.flow is not None and isinstance(outcome, Failed) and outcome.has_crashed:
            self._recorder.end_steps(held, outcome.cause, is_shared=outcome.is_shared)
        if held.flow is not None and held.flow.left.cancelled is not None:
            held.cancel_reason = held.flow.left.cancelled
        is_crash = isinstance(outcome, Failed) and outcome.is_shared
        if not isinstance(outcome, Stopped):
            held.job = attempts.crashed(held.job) if is_crash else attempts.ended(held.job)
        verdict = judge(held, outcome, self._name, now_unix_ms, self._draw)
        if isinstance(outcome, Failed) and is_crash:
            verdict = spared(held, outcome, self._name, now_unix_ms) or verdict
        if isinstance(outcome, Snoozed) and outcome.pause:
            held.verdict = verdict
            self._spawn(self._pause_and_settle(held, outcome, verdict))
        else:
            self._settle(held, verdict)
        if isinstance(outcome, Failed) and outcome.is_lost:
            is_fatal = isinstance(verdict, End) and verdict.ending.state is State.DEAD
            if is_fatal or isinstance(verdict, RetryLater):
                self._pool.report_loss(held, held.attempt, outcome.cause, is_fatal=is_fatal)

    async def _pause_and_settle(self, held: HeldJob, asked: Snoozed, verdict: Verdict) -> None:
        """Pause a limit before the verdict frees a slot of it."""
        try:
            await pause_limit(self._client, self._places, asked.pause, asked.after_ms)
        except CoordError as error:
            self._log.warning("cannot pause a limit", limit=asked.pause, error=str(error))
        self._settle(held, verdict)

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
        self._claimer.update_soon()
        self._dispatcher.dispatch()
        self._dispatcher.sweep_later()

    # --- settling (called by the committer) ---

    @property
    def is_busy(self) -> bool:
        """Whether claimed jobs wait for a child."""
        return bool(self._dispatcher.backlog)

    def release_ops(self, jobs: Sequence[HeldJob]) -> list[TxnOp]:
        """Return the operations that delete the entries of left jobs, sent with their verdicts."""
        return [release_entry(held.taken[1], held.kv) for held in jobs if held.taken]

    def on_sending(self) -> None:
        """Let the next claim travel with the verdicts."""
        self._claimer.stop_lingering()

    def on_settled(self, results: Sequence[Settlement]) -> None:
        """Forget and count the jobs whose verdicts the store has answered."""
        self._settling -= len(results)
        for jobs, verdict, how in group_alike(results):
            self._forget(jobs)
            self._report(jobs, verdict, how)
        self._claimer.update_soon()
        self._exit_rules.on_settled()
        if not self._held:
            self._idle.set()

    def _forget(self, jobs: Sequence[HeldJob]) -> None:
        """Drop all that is kept about some jobs of one queue."""
        self._starts.discard(jobs)
        self._dispatcher.forget(jobs)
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
        self._settle_all([(held, verdict)])

    def _settle_all(self, verdicts: Sequence[tuple[HeldJob, Verdict]]) -> None:
        if not verdicts:
            return
        self._settling += len(verdicts)
        at_once, staged = [], []
        for pair in verdicts:
            held, verdict = pair
            held.verdict = verdict
            if self._in_capped:
                self._in_capped.get(held.id.queue, set()).discard(held)
            if held.job.limits and held.started_unix_ms and self._claiming:
                self._kept.on_ended(held)
            if held in self._records.pending:
                self._records.after_write(held, partial(self._send_verdict, *pair))
            elif held.flow is not None:
                self._send_verdict(*pair)
            else:
                at_once.append(pair)
            if held.stage is not None:
                staged.append(pair)
        if at_once:
            self._committer.settle_all(at_once)
        for pair in staged:
            self._stops.on_verdict(*pair)
        self._claimer.update_soon()  # after the committer, so that the claim shares its entry

    def _send_verdict(self, held: HeldJob, verdict: Verdict) -> None:
        if held.flow is None:
            self._committer.settle(held, verdict)
        else:
            is_done = isinstance(verdict, End) and verdict.ending.state is State.DONE
            then = partial(self._settle_recorded, held, verdict, is_done=is_done)
            self._recorder.after_writes(held, then, is_done=is_done)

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
        self._on_checked(self._stops.take_unchecked())  # which now returns them to the queue
        self._queue_all(self._gatherer.take_all())  # likewise
        await self._claimer.stop()
        self._dispatcher.return_backlog()
        await wait_for_jobs(self._all_ended(), shutdown, self._pool, self._settings)
        # Killed jobs return to the queue at once, and so do those that children have returned
        # since.
        for held in await self._pool.terminate("the worker was stopped"):
            held.record_progress()
            self._settle(held, interrupted(held, self._name, self._timer.now_unix_ms()))
        self._dispatcher.return_backlog()
        with contextlib.suppress(TimeoutError, CoordError):
            async with asyncio.timeout(self._settings.hand_back_s):
                await self._records.quiet()
                await self._recorder.quiet()
                await self._committer.wait_idle()
                if self._statistics is not None:
                    await self._statistics.write(self._places)
        for job in sorted(str(held.id) for held in self._held.values()):
            log.warning("not returned; returns when the lease expires", worker=self._name, job=job)

    async def _all_ended(self) -> None:
        while self._held:
            self._idle.clear()
            await self._idle.wait()


def _may_be_our_fault(held: HeldJob, failure: Failed) -> bool:
    """Tell whether neither the job nor anybody else has chosen to end an attempt like this."""
    is_called_off = held.is_interrupted or held.cancel_reason is not None
    return failure.again and failure.after_ms < 0 and not is_called_off


async def _raise_lost() -> None:
    raise SessionLost


add_old_names(__name__)
