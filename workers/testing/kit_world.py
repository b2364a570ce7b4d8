"""A store, a clock, and the real worker and steward, for tests of an application.

Between calls of `run` or `advance`, there is no worker, and time does not pass. Everything is done
when all tasks are waiting, the store gets no requests, and no job is claimed.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Sized
from contextlib import asynccontextmanager
from contextvars import Context, ContextVar, copy_context
from typing import Any

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.requests import ReadOp, WriteOp
from coord.recipes.parts.threads import running_threads
from coord.testing.local import LocalClient, LocalCluster
from coord.workers.app.app import App
from coord.workers.codecs.sealing import seal
from coord.workers.events.subscription import subscribe_ops
from coord.workers.flows.recorder import JobWait
from coord.workers.functions.context import current_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.testing.inline_children import InlineChildPool, Place
from coord.workers.testing.kit_failures import Failures, JobFailure, build_failure_error
from coord.workers.testing.kit_flows import FlowInspector
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.testing.kit_outboxes import KitOutboxes
from coord.workers.testing.kit_reach import CLOSED
from coord.workers.testing.kit_stores import KitStore
from coord.workers.timetable.times import parse_time
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker

SLOTS = 64
TTL_MS = 86_400_000  # time to live of the worker's session; long, so that it is seldom renewed
EMPTY_TURNS = 3  # loop iterations without another ready task, after which all tasks are waiting
TURNS = 1_000  # iterations without a request, if some task is always ready
NAME = "kit"
_STUCK = "nothing more can run until time passes; call advance()"
Host = Callable[[Coroutine[Any, Any, Any]], Coroutine[Any, Any, Any]]
_is_answered = ContextVar("whether the world runs for this task", default=False)


class StillRunning(AssertionError):
    """A job is still running, but nothing has happened for the kit's `patience`."""


class Stuck(TimeoutError):
    """The result cannot arrive until the clock advances, or will never arrive.

    The message lists any failed jobs.
    """


class KitWorld:
    """The implementation of both kits."""

    def __init__(
        self,
        app: App,
        start: str,
        patience_s: float,
        place: Place | None = None,
        *,
        host: Host | None = None,
        check_flows: bool = True,
        is_eager: bool = False,
    ) -> None:
        """Create a world, in which nothing runs yet.

        Args:
            app: the application whose jobs are run.
            start: the initial time in ISO 8601 format, in UTC unless it has an offset.
            patience_s: how many real seconds a coroutine may wait without a request to the store.
            place: runs functions other than coroutines; None for threads.
            host: awaits a coroutine in the kit's own event loop; None if it shares that of the
                test.
            check_flows: whether to check that durable functions do the same at each replay.
            is_eager: whether enqueuing runs what is ready.
        """
        self.is_eager = is_eager
        self.failures = Failures()
        self.app = app
        self.variables = Context()
        """The context variables that jobs begin with: those of the import and of hooks."""
        # A variable that is no longer set belonged to an earlier test or job that imported a
        # module.
        for variable in filter(copy_context().__contains__, app._variables):
            self.variables.run(variable.set, app._variables[variable])
        self.cluster = LocalCluster()
        for (
            subscription
        ) in app.subscriptions:  # a test can cancel a job before any worker has started
            self.cluster.write(ops.txn((), subscribe_ops(app.places, subscription)))
        self.timer = HandTimer(parse_time(start))
        self.client = _CountingClient(self.cluster, self._on_read, self._on_write)
        job_space = JobSpace(self.client, app.places, self.timer, read_outboxes=app._read_outboxes)
        self.store = KitStore(job_space, seal=self._seal if app.codecs else None)
        self.store.world = self
        never_eager = JobStore(self.client, app.places, self.timer)
        self.outboxes = KitOutboxes(app, never_eager, self.run_if_eager)
        self._inspector = FlowInspector()
        self.functions = KitFunctions(
            app, self.timer, self._inspector if check_flows else None, patience_s
        )
        self.nested = 0
        """Number of jobs that wait for the world to continue on their behalf."""
        self._yielding_count = 0
        self._place = place
        self._host = host
        self._test_activity = asyncio.Event()
        """Set when the test writes or advances the clock.

        Writes during a run do not set it, or two waiting tasks would keep waking each other.
        """
        self._run_over: asyncio.Future[None] | None = None
        """Exists while `run` or `advance` is at work."""
        self._patience_s = patience_s
        self._worker: Worker | None = None
        self._worker_task: asyncio.Task[None] | None = None
        self._pool: InlineChildPool | None = None
        self._queues: tuple[str, ...] = ()

    async def run(self) -> None:
        """Run everything that can run now; see `Kit.run`."""
        async with self._run_worker():
            await self._run_until_idle(self.nested)

    async def advance(self, by_ms: int, *, has_worker: bool = True) -> None:
        """Let time pass; see `Kit.advance`."""
        if by_ms < 0:
            raise Misuse("the clock cannot move backwards")
        if not has_worker:
            await self._advance_without_worker(by_ms)
            return
        depth = self.nested
        self._test_activity.set()
        async with self._run_worker():
            await self._run_until_idle(depth)
            end_unix_ms = self.timer.now_unix_ms() + by_ms
            while (remaining_ms := end_unix_ms - self.timer.now_unix_ms()) > 0:
                step_ms = min(remaining_ms, self._compute_next_step_ms(remaining_ms))
                self.cluster.advance(by=step_ms / 1000)
                self.timer.advance(step_ms)
                await self._run_until_idle(depth)
            if await self.outboxes.take():  # rows that were set aside
                await self._run_until_idle(depth)

    async def answered[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Return the result of `work`; if it waits, run everything that can run now.

        Raises:
            Stuck: it waits for something else.
        """
        is_for_job = self.nested > 0
        other_tasks = set() if self._host else asyncio.all_tasks() - {asyncio.current_task()}
        context = copy_context()
        context.run(_is_answered.set, True)
        work_task = asyncio.create_task(work, context=context)
        try:
            has_run = False
            await self._yield_until_blocked(until=work_task)
            # The work is waiting. Try each thing that could unblock it, and raise if none is left.
            while not work_task.done():
                if self._run_over is not None and not is_for_job:
                    either = (work_task, self._run_over)
                    await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
                elif threads := running_threads():  # a build is stored or loaded
                    await asyncio.wait((work_task, *threads), return_when=asyncio.FIRST_COMPLETED)
                elif not has_run:
                    await self.run()
                    has_run = True
                elif await self._wait_for_test_activity(work_task, other_tasks):
                    has_run = False
                else:
                    failures = await self.failures.obstacles(self.store.job_space, self.app.codecs)
                    raise build_failure_error(Stuck, _STUCK, failures)
                await self._yield_until_blocked(until=work_task)
            return work_task.result()
        finally:
            work_task.cancel()
            await asyncio.wait((work_task,))

    async def awaited[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Like `answered`, but only await `work` if called from a job or within `answered`."""
        if _is_answered.get() or current_job() is not None:
            return await work
        try:
            return await self._await_in_kit_loop(self.answered(work))
        except Misuse:
            work.close()  # the kit is closed, so it has never begun
            raise

    async def run_if_eager(self) -> None:
        """In eager mode, run everything that can run now, unless that is being done."""
        if self.is_eager and self._run_over is None:
            await self._await_in_kit_loop(self.run())

    async def unnoticed(self) -> list[JobFailure]:
        """Return the job failures that the test has neither checked nor injected."""
        failures = await self.failures.unnoticed(self.store.job_space, self.app.codecs)
        return [
            failure
            for failure in failures
            if failure.id not in self.functions.failed_on_purpose
            and not self.functions.step_failures.has_caused(failure.id, failure.cause)
        ]

    async def found(self, queue: str | None, state: State | None) -> list[JobStatus]:
        """Relay the outboxes, and return all jobs, or those of one queue or state."""
        await self.outboxes.take()
        jobs: list[JobStatus] = []
        for name in await self.store.queues() if queue is None else [queue]:
            for job_state in State if state is None else (state,):
                jobs += [status async for status in self.store.every(name, job_state)]
        return jobs

    async def counts(self, queue: str | None) -> dict[State, int]:
        """Return numbers of jobs; see `Kit.counts`."""
        counts = dict.fromkeys(State, 0)
        for status in await self.found(queue, None):
            counts[status.state] += 1
        return counts

    def job_waits(self) -> dict[str, JobWait]:
        """Return the waits for which durable functions keep their slots, by the function's ID."""
        running = self._pool.assigned if self._pool is not None else ()
        return {held.id: held.flow.job_wait for held in running if held.flow and held.flow.job_wait}

    def close(self) -> None:
        """Refuse all further requests."""
        self.client.is_closed = True

    async def _advance_without_worker(self, by_ms: int) -> None:
        if self.nested or current_job() is not None:
            raise Misuse("a job cannot call advance(workers=False), because a worker is running it")
        await self.outboxes.take()  # relays do not depend on workers
        while self._run_over is not None:  # another task is running the kit
            await asyncio.wait((self._run_over,))
        self.cluster.advance(by=by_ms / 1000)
        self.timer.advance(by_ms)
        self._test_activity.set()

    @asynccontextmanager
    async def _run_worker(self) -> AsyncIterator[None]:
        """Run a worker within a block; use the existing one if called on behalf of a job."""
        await self.outboxes.take()
        if self._worker_task is not None and (self.nested or current_job() is not None):
            yield
            return
        while self._run_over is not None:  # another task is running the kit
            await asyncio.wait((self._run_over,))
        run_finished = self._run_over = asyncio.get_running_loop().create_future()
        try:
            await self._start_worker()
            try:
                yield
            finally:
                await self._stop_worker()
        finally:
            self._run_over = None
            run_finished.set_result(None)
        self._inspector.raise_faults()

    async def _await_in_kit_loop[R](self, work: Coroutine[Any, Any, R]) -> R:
        answer: R = await (work if self._host is None else self._host(work))
        return answer

    async def _wait_for_test_activity(
        self, work_task: asyncio.Task[Any], other_tasks: set[asyncio.Task[Any]]
    ) -> bool:
        """Return whether another test task ends the wait or acts within the kit's patience."""
        if self._host is not None or all(task.done() for task in other_tasks):
            return False
        self._test_activity.clear()
        activity_task = asyncio.create_task(self._test_activity.wait())
        try:
            done, _ = await asyncio.wait(
                (work_task, activity_task),
                timeout=self._patience_s,
                return_when=asyncio.FIRST_COMPLETED,
            )
            return bool(done)
        finally:
            activity_task.cancel()

    def _on_write(self) -> None:
        if self._run_over is None:
            self._test_activity.set()

    def _on_read(self, reply: object) -> None:
        if self._run_over is None:  # during a run, reads come from the worker
            self.failures.note_read(reply)

    async def _seal(self, packed: bytes) -> bytes:
        return seal(self.app.codecs, packed)  # the kit waits for no thread

    async def _start_worker(self) -> None:
        queues = {job.default_options.queue for job in map(self.app.job_type, self.app.names)}
        self._queues = tuple(sorted({"default", *queues, *await self.store.queues()}))
        pool_settings = PoolSettings(app="inline:app", slots=SLOTS)
        settings = WorkerSettings(
            NAME, pool_settings, self._queues, fair=True, ttl_ms=TTL_MS, places=self.app.places
        )
        self._pool = InlineChildPool(pool_settings, self.timer, self.functions, self._place)
        self._worker = Worker(self.client, settings, self.timer, crew=self._pool, draw=lambda: 0.0)
        self._worker.tally = self.failures
        self._worker_task = asyncio.create_task(
            self._worker.run(), name="the kit's worker", context=self.variables.copy()
        )

    async def _stop_worker(self) -> None:
        assert self._worker is not None
        assert self._worker_task is not None
        # A drain waits for running jobs. If one does not end, StillRunning was raised, so do not
        # wait.
        self._worker.shutdown.request(Urgency.NOW if self._count_running_jobs() else Urgency.DRAIN)
        try:
            await self._worker_task
        finally:
            self._worker = self._worker_task = self._pool = None

    async def _run_until_idle(self, depth: int) -> None:
        """Return when nothing happens any more and at most `depth` jobs are running.

        `depth` is the value of `nested` in the caller: the number of jobs that are waiting for this
        call, and so cannot end before it returns.
        """
        while True:
            await self._yield_until_blocked()
            assert self._worker_task is not None
            if self._worker_task.done():
                self._worker_task.result()  # raises its exception
            if self._count_running_jobs() > depth:
                # They may be waiting for the caller, and would then count as running for ever.
                for job_wait in self.job_waits().values() if depth else ():
                    job_wait.is_given_up.set()
                await self._wait_for_request(depth)
            elif self.outboxes.has_news:
                await self.outboxes.take()
            elif depth or set(await self.store.queues()) <= set(self._queues):
                return
            else:
                await self._stop_worker()
                await self._start_worker()

    async def _yield_until_blocked(self, until: asyncio.Task[Any] | None = None) -> None:
        """Run until all tasks are waiting, or for many iterations without a request to the store.

        Only for the event loops of asyncio is it known which tasks are ready; for others, this is a
        guess.
        """
        ready: Sized | None = getattr(asyncio.get_running_loop(), "_ready", None)
        request_count = self.client.asked
        turns = 0
        idle_turns = 0
        self._yielding_count += 1  # tasks in this method are always ready, too
        try:
            while idle_turns < EMPTY_TURNS and turns < TURNS and not (until and until.done()):
                await asyncio.sleep(0)
                is_empty = ready is not None and len(ready) < self._yielding_count
                turns += 1
                idle_turns = idle_turns + 1 if is_empty else 0
                if request_count != self.client.asked:
                    request_count = self.client.asked
                    turns = 0
                    idle_turns = 0
        finally:
            self._yielding_count -= 1

    async def _wait_for_request(self, depth: int) -> None:
        """Wait for the next request to the store; raise StillRunning after the kit's patience."""
        self.client.request_seen.clear()
        try:
            async with asyncio.timeout(self._patience_s):
                await self.client.request_seen.wait()
        except TimeoutError:
            if self.nested <= depth and not self.client.request_seen.is_set():
                raise StillRunning(
                    f"nothing has happened for {self._patience_s:g} s; still running:"
                    f" {self._describe_running_jobs()}"
                ) from None

    def _count_running_jobs(self) -> int:
        return self._pool.running if self._pool is not None else 0

    def _describe_running_jobs(self) -> str:
        assert self._pool is not None
        return ", ".join(f"{held.job.name} ({held.id})" for held in self._pool.assigned)

    def _compute_next_step_ms(self, max_ms: int) -> int:
        """Return the time until a timer or lease is due, in ms; at least 1."""
        waits_ms = [max_ms]
        if (soonest := self.timer.soonest_unix_ms) is not None:
            waits_ms.append(soonest - self.timer.now_unix_ms())
        store = self.cluster.store
        if (deadline_ms := store.next_deadline_ms()) is not None:
            waits_ms.append(deadline_ms - store.time_ms)
        return max(1, min(waits_ms))


class _CountingClient(LocalClient):
    """A client that counts requests, to detect when nothing happens any more."""

    def __init__(
        self, cluster: LocalCluster, on_read: Callable[[object], None], on_write: Callable[[], None]
    ) -> None:
        super().__init__(cluster)
        self._on_read = on_read
        self._on_write = on_write
        self.asked = 0
        self.request_seen = asyncio.Event()
        self.is_closed = False
        """Whether the kit is closed; requests would otherwise wait for ever."""

    def _write[R](self, op: WriteOp, kind: type[R]) -> R:
        self._count()
        self._on_write()
        return super()._write(op, kind)

    def _read[R](self, op: ReadOp, kind: type[R]) -> R:
        self._count()
        reply = super()._read(op, kind)
        self._on_read(reply)
        return reply

    def _count(self) -> None:
        if self.is_closed:
            raise Misuse(CLOSED)
        self.asked += 1
        self.request_seen.set()
