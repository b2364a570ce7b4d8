"""The work of a worker during one session, from the first claim to the last verdict.

Verdicts are sent until the session ends, even after a long outage of the cluster. When the session
is lost, the running jobs are killed, because the cluster has given them to other workers. When the
worker is told to stop, running jobs may continue for a grace time; after that they are interrupted,
have some time to clean up, and return to the queue.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Collection, Coroutine, Sequence
from functools import partial
from itertools import takewhile

import structlog

from coord.client import ops
from coord.client.racing import first_of, join
from coord.errors import CoordError
from coord.old_names.renamed import add_old_names
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.model import KeyValue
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
from coord.workers.flows.waker import WakeChore
from coord.workers.gates.chore import GateChore
from coord.workers.interfaces import JobClient
from coord.workers.jobs.durable import AT_ONCE, UNDO, decode_act, mark_of
from coord.workers.jobs.functions import RELEASED
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.handover import Handover
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.schedules.chore import ScheduleChore
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.steward.chore import Chore
from coord.workers.steward.due import DueChore
from coord.workers.steward.spawns import SpawnChore
from coord.workers.steward.steward import Steward
from coord.workers.worker.child_pool import ChildPool, RunTimes
from coord.workers.worker.committer import Committer
from coord.workers.worker.fetcher import Fetched, Fetcher, QueueFetcher
from coord.workers.worker.gatherer import Gatherer
from coord.workers.worker.held_job import (
    LOST,
    NO_JOB,
    Claim,
    Draw,
    End,
    HeldJob,
    Leave,
    PutBack,
    RetryLater,
    Settled,
    Verdict,
    before_start,
    claim_of,
    dead_letter,
    interrupted,
    judge,
)
from coord.workers.worker.isolation import spared, startable
from coord.workers.worker.job_requests import CancelRequests, LogFeeds, Requests
from coord.workers.worker.pipeline_stops import PipelineStops
from coord.workers.worker.registration import Registration
from coord.workers.worker.settings import WorkerSettings
from coord.workers.worker.shutdown import Shutdown, Urgency
from coord.workers.worker.start_reports import StartReports
from coord.workers.worker.telemetry import WorkerCounters, count_attempt, log_verdict
from coord.workers.worker.unrunnable_jobs import UnrunnableJobs
from coord.workers.worker_registry import JOBS_LISTED_MAX

LOOK_S = 0.1
KEEP_S = 0.25  # return a job that has waited for so long, so that another worker can run it
STACKS_S = 0.3  # time for the children to write their stacks

log = structlog.get_logger("workers")


class WorkerSession:
    """The work of one session; the child pool, pace and tally outlive it."""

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
        self._pace = pace
        self._tally = tally
        self._timer = timer
        self._name = settings.name
        self._log = log.bind(worker=settings.name)
        self._held: dict[Claim, HeldJob] = {}
        self._settling = 0
        """How many held jobs already have a verdict, so that their slots are free."""
        self._taken = 0
        """How many held jobs were left by other workers."""
        self._backlog: deque[HeldJob] = deque()
        self._reported: set[str] = set()
        self._permits = Requests(client, places.permits)
        handover = Handover(client, places, timer, self._permits.requests)
        self._committer = Committer(client, session, places, settings.name, timer, self, handover)
        self._reporter = Reporter(client, session, places.progress, by=settings.name)
        self._starts = StartReports(client, places)
        self._recorder = Recorder(JobStore(client, places, timer), pool, self._spawn)
        self._has_flows = asyncio.Event()
        self._cancels = CancelRequests(client, places)
        self._stops = PipelineStops(client, places, self._held.values(), self._checked, self._end)
        self._log_feeds = LogFeeds(client, places, settings.name, self._tell_log)
        self._unrunnable = UnrunnableJobs(client, places, settings.name, timer)
        self._gatherer = Gatherer(client, places, settings.name, pool, timer, self)
        self._fetcher = Fetcher(
            client, session, settings,
            known=self._held, free=lambda: self._free, take=self.on_fetched,
            functions=lambda: pool.known, room_for_left=self._room_for_left,
            for_call=self._room_for_call,
            wake=self._committer.flush_soon,
        )  # fmt: skip
        self._group: asyncio.TaskGroup | None = None
        self._claiming = True
        self._giving = False
        self._draw = draw
        self._empty_handed = asyncio.Event()
        self._registration: Registration | None = None
        self._looking: asyncio.TimerHandle | None = None
        self._steward: Steward | None = None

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
        return self._steward is not None and self._steward.is_in_office

    async def run(self, shutdown: Shutdown, registration: Registration) -> None:
        """Work until told to stop; then finish or return the held jobs.

        Raises:
            SessionLost: the session ended; all jobs it held are back in the queue.
        """
        try:
            async with self._reporter, self._cancels, self._stops, self._log_feeds, self._permits:
                await self._run(shutdown, registration)
        finally:
            self._committer.close()
            self._pool.owner = None
            self._pool.abandon("the session it ran under was lost")
            if self._looking is not None:
                self._looking.cancel()

    async def _run(self, shutdown: Shutdown, registration: Registration) -> None:
        group = asyncio.TaskGroup()
        try:
            async with group:
                self._group, self._registration = group, registration
                self._pool.owner = self
                following = group.create_task(self._cancels.follow(self._cancel))
                stops = group.create_task(self._stops.follow())
                feeding = group.create_task(self._log_feeds.follow())
                permits = group.create_task(self._permits.run())
                starts = group.create_task(self._starts.send())
                gathering = group.create_task(self._gatherer.run())
                lost = group.create_task(self._fail_when_lost())
                steward = group.create_task(self._stand_for_steward())
                waker = group.create_task(self._stand_for_waker())
                orders = group.create_task(registration.follow_commands())
                saying = group.create_task(registration.run())
                counting = group.create_task(self._keep_statistics())
                self._fetcher.open(group)
                self._committer.open(group)
                await shutdown.at_least(Urgency.DRAIN)
                await self._wind_up(shutdown)
                for task in (following, stops, feeding, permits, lost, orders, saying):
                    task.cancel()
                for task in (steward, waker, counting, starts, gathering):
                    task.cancel()
        except BaseExceptionGroup as failures:
            if failures.subgroup(SessionLost) is not None:
                raise SessionLost from None
            raise

    def publish_stacks(self) -> None:
        """Collect the stacks of the children, and put them where the program that asked looks."""
        if self._group is not None and self._registration is not None:
            join(self._group, self._publish_stacks(self._registration))

    async def _publish_stacks(self, registration: Registration) -> None:
        self._pool.ask_for_stacks()
        await asyncio.sleep(STACKS_S)
        text = self._pool.last_output[-VALUE_BYTES_MAX // 4 :]
        await registration.put_ephemeral(self._places.stacks(self._name), text.encode())

    async def _keep_statistics(self) -> None:
        if self._statistics is not None:
            await self._statistics.run(self._places)

    async def _stand_for_steward(self) -> None:
        if self._settings.steward:
            self._steward = Steward(
                self._client, self._session, self._places, self._timer,
                all_chores(self._timer), self._name,
            )  # fmt: skip
            await self._steward.run()

    async def _stand_for_waker(self) -> None:
        self._look_for_flows()
        await self._has_flows.wait()
        await Steward(
            self._client, self._session, self._places, self._timer,
            [WakeChore(self._timer)], self._name, office="waker",
        ).run()  # fmt: skip

    def _look_for_flows(self) -> None:
        known = self._pool.known.functions.values()
        if self._settings.only_steward or any(each.version for each in known):
            self._has_flows.set()

    def _spawn(self, work: Coroutine[object, object, None]) -> None:
        assert self._group is not None
        join(self._group, work)

    async def _fail_when_lost(self) -> None:
        await self._session.lost.wait()
        raise SessionLost

    # --- claiming (called by the committer) ---

    def plan_claims(self) -> list[tuple[QueueFetcher, int]]:
        """See CommitterOwner: divide the free slots among the queues that may have jobs."""
        return self._fetcher.wanted(self._room()) if self._fetcher.is_active else []

    def plan_claims_including(self, queues: Collection[str]) -> list[tuple[QueueFetcher, int]]:
        """See CommitterOwner."""
        return self._fetcher.wanted(self._room(), also=queues)

    def _room(self) -> int:
        """Return how many jobs may be claimed; claims under way are not yet subtracted."""
        if not self._claiming or not self._pool.is_ready:
            return 0
        ahead = 0 if self._pool.is_stalled else self._pace.ahead(self._settings.crew.slots)
        is_behind = self._backlog or self._gatherer.calls
        return 0 if is_behind and not ahead else self._free + ahead

    def _room_for_call(self, queue: str) -> int:
        """Return how many jobs of a queue may be claimed for one free slot; 0 for just one."""
        return 0 if self._backlog else self._gatherer.missing(queue)

    def on_fetched(self, source: QueueFetcher, fetched: Fetched) -> None:
        """See CommitterOwner: add the claimed jobs."""
        for kv in fetched.kvs:
            self._take(source, kv, fetched)
        if self._pool.application.batches:
            self._gatherer.claimed(source.queue, [self._held[claim_of(kv)] for kv in fetched.kvs])
            self._gatherer.recheck()
        self._fetcher.update_waits(source)
        self._give()
        self._committer.flush_soon()

    def _take(self, source: QueueFetcher, kv: KeyValue, fetched: Fetched) -> None:
        if (found := self._held.get(claim_of(kv))) is not None:
            # This job was handed over to us or left for us, and the look-up after a lost answer
            # found it again.
            self._note_taken(found, fetched)
            return
        job_id = JobId(source.queue, kv.key.rpartition(b"/")[2].decode())
        job = decode_job(kv.value)
        if job is None:
            job = Job(NO_JOB, {"value": kv.value}, attempts_max=1)
        held = HeldJob(job_id, kv, job, job.tries + kv.claims)
        if kv.claims > 1 or job.lost:
            held.record_losses()
            if held.losses > 0 and job.name != NO_JOB:  # earlier ones were told when they happened
                is_fatal = held.attempt > job.attempts_max
                self._pool.report_loss(held, held.attempt - 1, LOST, is_fatal=is_fatal)
        self._held[claim_of(kv)] = held
        self._note_taken(held, fetched)
        if fetched.cancels:
            held.cancel_reason = fetched.cancels.get(str(job_id))
        if self._cancels.requests.keys and (wish := self._cancels.reason(job_id)) is not None:
            held.cancel_reason = wish
        if held.cancel_reason is not None and self._may_undo(held, held.cancel_reason):
            self._undo(held, held.cancel_reason)
            held.cancel_reason = None
        if job.group and job.is_staged and self._claiming:
            self._stops.check(held)
        else:
            self._queue(held)

    def _checked(self, jobs: Sequence[HeldJob]) -> None:
        for held in jobs:
            self._queue(held)
        self._give()
        if self._pool.application.batches:  # jobs that were gathered have left their slots
            self._gatherer.recheck()
            self._fetcher.on_capacity()
            self._committer.flush_soon()

    def _note_taken(self, held: HeldJob, fetched: Fetched) -> None:
        if fetched.taken is not None and held.taken is None:
            held.taken = fetched.taken
            self._taken += 1

    def _queue(self, held: HeldJob) -> None:
        """Put a job into the backlog for the children, unless it must not be started."""
        verdict: Verdict | None = before_start(held, self._name, self._timer.now_unix_ms())
        if verdict is None and (held.needs_token or not self._claiming):
            verdict = PutBack()
        if verdict is not None:
            self._settle(held, verdict)
            return
        if fault := self._pool.known.fault(held.job.name, held.job.args):
            self._refuse(held, fault)
            return
        if held.job.name in self._pool.application.batches:
            self._gatherer.add(held)
        else:
            held.held_s = asyncio.get_running_loop().time()
            self._backlog.append(held)
        self._look_later()

    def _refuse(self, held: HeldJob, why: str, refused: Collection[str] = ()) -> None:
        """Decide what happens to a job this worker cannot run, once it is known who else can."""

        async def refuse() -> None:
            self._settle(held, await self._unrunnable.judge(held, self._pool.known, why, refused))

        if self._group is not None:
            join(self._group, refuse())

    def _room_for_left(self) -> int:
        """Return how many jobs left by other workers may be claimed now.

        They do not have to wait until this worker is idle, because few workers may be able to run
        them.
        """
        if self._pool.is_stalled or not (self._claiming and self._pool.is_ready):
            return 0
        slots = self._settings.crew.slots
        return slots + self._pace.ahead(slots) - self._taken + self._gatherer.room_for_left

    @property
    def _free(self) -> int:
        free = self._settings.crew.slots - len(self._held) + self._settling + self._gatherer.filling
        for call in self._pool.calls:
            free += len(call.members) - 1
        return free

    # --- gathering (called by the gatherer) ---

    def is_drained(self, queue: str) -> bool:
        """See GathererOwner."""
        return self._fetcher.is_drained(queue) and not self._stops.is_checking

    def put_back(self, held: HeldJob) -> None:
        """See GathererOwner."""
        self._put_back(held)

    def on_batches_ready(self) -> None:
        """See GathererOwner."""
        self._give()
        self._look_later()

    # --- running (called by the child pool) ---

    def on_capacity(self) -> None:
        """See PoolOwner."""
        self._look_for_flows()
        self._fetcher.recheck_left()
        self._fetcher.on_capacity()
        self._give()
        self._committer.flush_soon()

    def on_outcome(self, held: HeldJob, outcome: Outcome) -> None:
        """See PoolOwner: decide on a verdict and send it."""
        if isinstance(outcome, Failed) and outcome.is_misfit and held.cancel_reason is None:
            parameters = self._pool.known.functions.get(held.job.name)
            before = held.taken[0].refused if held.taken is not None else ()
            refused = {*before, parameters.types} if parameters is not None else before
            self._refuse(held, outcome.cause, refused)
            return
        now_unix_ms = self._timer.now_unix_ms()
        self._tally.time(held, now_unix_ms)
        if not isinstance(outcome, Finished):
            held.record_progress()
            if isinstance(outcome, Snoozed):
                held.record_output(outcome, self._name, now_unix_ms)
            if held.flow is not None and held.flow.left.cancelled is not None:
                held.cancel_reason = held.flow.left.cancelled
        verdict = judge(held, outcome, self._name, now_unix_ms, self._draw)
        if isinstance(outcome, Failed) and outcome.had_company:
            verdict = spared(held, outcome, self._name, now_unix_ms) or verdict
        self._settle(held, verdict)
        self._give_soon()
        if isinstance(outcome, Failed) and outcome.is_lost:
            is_fatal = isinstance(verdict, End) and verdict.ending.state is State.DEAD
            if is_fatal or isinstance(verdict, RetryLater):
                self._pool.report_loss(held, held.attempt, outcome.cause, is_fatal=is_fatal)

    def on_started(self, held: HeldJob) -> None:
        """See PoolOwner."""
        self._starts.add(held)

    def on_progress(self, held: HeldJob, report: ProgressReport) -> None:
        """See PoolOwner."""
        self._reported.add(str(held.id))
        self._reporter.report(str(held.id), report.done, report.total, report.message)

    def on_flow_message(self, held: HeldJob, body: bytes) -> None:
        """See PoolOwner."""
        self._recorder.hear(held, body)

    def on_returned(self, jobs: Sequence[HeldJob]) -> None:
        """See PoolOwner: returned jobs are the first in the backlog."""
        for held in reversed(jobs):
            if held.cancel_reason is not None or held.needs_token or not self._claiming:
                self._queue(held)  # which ends it, or returns it to the queue
            elif held.job.name in self._pool.application.batches:
                self._queue(held)  # for another call
            else:
                self._backlog.appendleft(held)
        self._give()
        self._look_later()

    def release_ops(self, held: HeldJob) -> list[TxnOp]:
        """See CommitterOwner."""
        entry = [] if held.taken is None else [ops.delete(held.taken[1])]
        return [*self._fetcher.freed(held.id.queue, claim_of(held.kv)), *entry]

    def on_settled(self, held: HeldJob, verdict: Verdict, how: Settled) -> None:
        """See CommitterOwner: this worker no longer holds the job."""
        self._held.pop(claim_of(held.kv), None)
        self._starts.discard(held)
        self._settling -= 1
        self._taken -= held.taken is not None
        self._fetcher.on_capacity()
        self._fetcher.on_claim_ended(held.id.queue, held.kv)
        job = str(held.id)
        if job in self._reported:
            self._reported.discard(job)
            self._reporter.clear(job)
        log_verdict(self._log, held, verdict, how)
        self._tally.count(job, verdict, how, is_leaving=not self._claiming)
        if how is Settled.DONE and self._statistics is not None:
            count_attempt(self._statistics, held, verdict)
        if not self._held:
            self._empty_handed.set()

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

    def _give_soon(self) -> None:
        """Give waiting jobs to children at the end of this loop iteration, after all answers."""
        if not self._giving and (self._backlog or self._gatherer.calls):
            self._giving = True
            asyncio.get_running_loop().call_soon(self._give)

    def _give(self) -> None:
        """Give waiting jobs to the children that have room."""
        self._giving = False
        if self._gatherer.calls and self._pool.owner is self and not self._give_calls():
            return  # a call needs an idle child, which short jobs behind it would never leave it
        if self._backlog and self._pool.owner is self:
            if self._stops.has_checked:
                # After a pause of this process, their pipelines may have stopped unheard.
                self._return([held for held in self._waiting_too_long() if held.stage is not None])
            self._give_backlog()

    def _give_backlog(self) -> None:
        """Give jobs in order while there is room; end those that have expired while they waited."""
        backlog, now_unix_ms = self._backlog, self._timer.now_unix_ms()

        def may_start(held: HeldJob) -> bool:
            return before_start(held, self._name, now_unix_ms) is None

        while True:
            for _ in range(self._pool.give(takewhile(may_start, backlog))):
                given = backlog.popleft()
                if self._log_feeds.requests.keys:
                    self._log_feeds.started(given)
            if not backlog or (ending := before_start(backlog[0], self._name, now_unix_ms)) is None:
                return
            self._settle(backlog.popleft(), ending)

    def _give_calls(self) -> bool:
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
            if self._log_feeds.requests.keys:
                for held in given.members:
                    self._log_feeds.started(held)
            self._fetcher.on_capacity()
            self._committer.flush_soon()  # its jobs now take only one slot
        return count == len(wanted)

    def on_log(self, held: HeldJob, said: LogChunk) -> None:
        """See PoolOwner."""
        if self._group is not None:
            join(self._group, self._log_feeds.pass_on(held, said))

    def _tell_log(self, job: str, beyond: int) -> None:
        for held in self._pool.assigned:
            if str(held.id) == job:
                self._pool.request_log(held, beyond)

    # --- cancelling ---

    def _cancel(self, job: str, reason: str) -> None:
        # Only the newest claim counts: the verdicts on earlier claims of the same job are already
        # on their way.
        found = [held for held in self._held.values() if held.id == job.removeprefix(UNDO)]
        if not found:
            return
        if job.startswith(UNDO):
            act = decode_act(reason.encode())
            self._recorder.tell_cancel(found[-1], act.what if act else "")
        elif self._may_undo(found[-1], reason):
            self._undo(found[-1], reason)
        else:
            self._end(found[-1], reason)

    def _version(self, held: HeldJob) -> int:
        """Return the version of a job's function in this worker; 0 unless it is durable."""
        parameters = self._pool.known.functions.get(held.job.name)
        return 0 if parameters is None else parameters.version

    def _may_undo(self, held: HeldJob, reason: str) -> bool:
        """Tell whether a request to end a job means that it must undo its work first."""
        has_begun = held.job.is_durable or (held.run > 0 and self._version(held) > 0)
        return has_begun and not reason.startswith(AT_ONCE)

    def _undo(self, held: HeldJob, reason: str) -> None:
        self._recorder.cancel(held, mark_of(held.job, self._version(held) or 1), reason)

    def _end(self, held: HeldJob, reason: str) -> None:
        if held.cancel_reason is not None:
            return
        held.cancel_reason = reason
        if held in self._backlog:
            self._backlog.remove(held)
            self._queue(held)
        elif self._gatherer.remove(held):
            self._queue(held)
        else:
            self._pool.cancel(held, reason)

    # --- jobs that wait too long ---

    def _look_later(self) -> None:
        if self._looking is None:
            self._looking = asyncio.get_running_loop().call_later(LOOK_S, self._look)

    def _look(self) -> None:
        """Take back jobs that wait in children behind long ones; return those waiting too long."""
        self._looking = None
        self._pool.take_back()
        self._pool.watch_loops()
        self._give()
        self._return(self._waiting_too_long())
        long_ago_s = asyncio.get_running_loop().time() - KEEP_S
        for held in self._gatherer.take_calls(lambda call: call.held_s < long_ago_s):
            self._put_back(held)
        if self._backlog or self._gatherer.calls or self._pool.running:
            self._look_later()

    def _waiting_too_long(self) -> list[HeldJob]:
        long_ago_s = asyncio.get_running_loop().time() - KEEP_S
        return list(takewhile(lambda held: held.held_s < long_ago_s, self._backlog))

    def _return(self, jobs: Sequence[HeldJob]) -> None:
        for held in jobs:
            self._backlog.remove(held)
            self._put_back(held)

    def _put_back(self, held: HeldJob) -> None:
        # A job that few workers can run is left to those again.
        wanted = RELEASED if held.taken is None else held.taken[0]
        self._settle(held, PutBack() if wanted is RELEASED else Leave(wanted))

    # --- ending ---

    async def _wind_up(self, shutdown: Shutdown) -> None:
        """Stop claiming, let running jobs finish as the shutdown allows, and return the rest."""
        self._claiming = False
        self._checked(self._stops.take_unchecked())  # which now returns them to the queue
        self._checked(self._gatherer.take_all())  # likewise
        await self._fetcher.stop()
        while self._backlog:
            self._settle(self._backlog.popleft(), PutBack())
        await self._let_end(shutdown)
        # Killed jobs return to the queue at once, and so do those that children have returned
        # since.
        for held in self._pool.abandon("the worker was stopped"):
            held.record_progress()
            self._settle(held, interrupted(held, self._name, self._timer.now_unix_ms()))
        while self._backlog:
            self._settle(self._backlog.popleft(), PutBack())
        await self._fetcher.close()
        with contextlib.suppress(TimeoutError, CoordError):
            async with asyncio.timeout(self._settings.hand_back_s):
                await self._recorder.quiet()
                await self._committer.wait_idle()
                if self._statistics is not None:
                    await self._statistics.write(self._places)
        for job in sorted(str(held.id) for held in self._held.values()):
            log.warning("not returned; returns when the lease expires", worker=self._name, job=job)

    async def _let_end(self, shutdown: Shutdown) -> None:
        if shutdown.urgency is Urgency.DRAIN:
            self._tell_what_runs("told to drain", for_s="as long as they take")
        await first_of(
            self._all_ended(), shutdown.at_least(Urgency.NOW), self._grace_over(shutdown)
        )

    async def _all_ended(self) -> None:
        await self._committer.wait_idle()  # a claim may still be under way
        while self._held:
            self._empty_handed.clear()
            await self._empty_handed.wait()

    async def _grace_over(self, shutdown: Shutdown) -> None:
        await shutdown.at_least(Urgency.STOP)
        if shutdown.urgency is Urgency.STOP:
            self._tell_what_runs("told to stop", for_s=self._settings.grace_s)
        self._pool.announce_stop()
        await asyncio.sleep(self._settings.grace_s)
        if self._pool.assigned:
            self._pool.interrupt()
            await asyncio.sleep(self._settings.cleanup_s)

    def _tell_what_runs(self, told: str, for_s: float | str) -> None:
        """Log which jobs may continue, and for how long."""
        running = [f"{held.id} {held.job.name}" for held in self._pool.assigned]
        more = ["…"] if len(running) > JOBS_LISTED_MAX else []
        jobs = ", ".join(running[:JOBS_LISTED_MAX] + more) or "none"
        self._log.info(told, running=len(running), may_go_on_s=for_s, jobs=jobs)


def all_chores(timer: Timer) -> Sequence[Chore]:
    """Return all chores of the steward."""
    return (
        DueChore(timer),
        SpawnChore(timer),
        AdmissionChore(timer),
        GateChore(timer),
        PipelineChore(timer),
        ScheduleChore(timer),
    )


add_old_names(__name__)
