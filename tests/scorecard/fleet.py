"""Two real workers and a store in one thread, in virtual time.

The test kit starts a new worker whenever the clock advances, and its jobs take no time. Here the
workers keep running, and a job function can sleep, because each call has its own greenlet.
"""

import asyncio
import heapq
import threading
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, ExitStack, nullcontext
from contextvars import Context
from datetime import datetime
from itertools import count
from typing import Any, Self

from greenlet import getcurrent, greenlet

from coord.testing.local import LocalCluster
from coord.workers import App
from coord.workers.child.attempt import Execution
from coord.workers.jobs.store import JobStore
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.testing.inline_children import InlineChildPool
from coord.workers.testing.kit_functions import KitFunctions
from coord.workers.testing.kit_reach import KitConnections, KitPortal
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from simulation.cluster.virtual_loop import VirtualLoop

WORKER_NAMES = ("first", "second")
SLOTS = 4
SESSION_TTL_MS = 86_400_000  # long, so that few renewals have to be simulated
POLL_S = 30  # the longest of the workers' brief waits, that of the circuit breaker
SHUTDOWN_S = 60


class Fleet:
    """Runs an application while it is entered. All times are seconds since `epoch`.

    The clock jumps from one event to the next. Workers also poll and wait briefly with asyncio's
    own timers, which would use most of the CPU time. So asyncio's clock catches up at most every
    `POLL_S`, and that counts as an event only if the store has changed since the last time.
    """

    def __init__(self, app: App, epoch: datetime, start: float) -> None:
        self._app = app
        self._epoch_unix_ms = round(epoch.timestamp() * 1000)
        self._timer = HandTimer(self._to_unix_ms(start))
        self._loop_time = start
        self._cluster = LocalCluster()
        self._polled_revision = 0
        self._workers: dict[Worker, asyncio.Task[None]] = {}
        self._main = getcurrent()
        self._blocked: dict[greenlet, Callable[[], bool]] = {}
        """The job functions that wait, each with the condition for which it waits."""
        self._agenda: list[tuple[int, int, Callable[[], object]]] = []
        self._agenda_numbers = count()

    def __enter__(self) -> Self:
        self._loop = VirtualLoop(lambda: self._loop_time, wake=lambda: None)
        self.store = JobStore(self._cluster.client(), self._app.places, self._timer)
        connections = KitConnections(self.store, KitPortal(self.run))
        with ExitStack() as stack:
            stack.callback(self._close)
            stack.enter_context(self._app._borrowed(connections, self._timer))
            self.run(self._store_declarations())
            self.start_workers()
            self._exit_stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        with self._exit_stack:
            self._agenda.clear()
            self.stop_workers()
            self.advance_to(self.now + SHUTDOWN_S)
            assert not self._workers, "a worker has not stopped"

    @property
    def now(self) -> float:
        return (self._timer.now_unix_ms() - self._epoch_unix_ms) / 1000

    def at(self, time: float, action: Callable[[], object]) -> None:
        """Call a function at a time, outside of the workers."""
        heapq.heappush(self._agenda, (self._to_unix_ms(time), next(self._agenda_numbers), action))

    def advance_to(self, time: float) -> None:
        """Do everything that is due up to a time."""
        end_unix_ms = self._to_unix_ms(time)
        while True:
            self._run_until_idle()
            if self._agenda and self._agenda[0][0] <= self._timer.now_unix_ms():
                heapq.heappop(self._agenda)[2]()
            elif self._timer.now_unix_ms() < end_unix_ms:
                self._move_clock(end_unix_ms)
            else:
                return

    def run[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Return the result of a coroutine. Time passes meanwhile only if a job is the caller."""
        task = self._loop.create_task(work, context=Context())
        if getcurrent() is self._main:
            self._run_until_idle()
        else:
            self._block_until(task.done)
        return task.result()

    def sleep(self, seconds: float) -> None:
        """Let the calling job take some time."""
        self.run(self._timer.until(self._to_unix_ms(self.now + seconds)))

    # --- workers ---

    def start_workers(self) -> None:
        for name in WORKER_NAMES:
            worker = self.run(self._create_worker(name))
            self._workers[worker] = self._loop.create_task(worker.run(), context=Context())

    def stop_workers(self) -> None:
        """Tell the workers to exit when their running jobs have ended."""
        for worker in self._workers:
            worker.shutdown.request(Urgency.DRAIN)

    async def _create_worker(self, name: str) -> Worker:
        app = self._app
        queues = {"default", *(app.job_type(job).default_options.queue for job in app.names)}
        pool_settings = PoolSettings(app="inline:app", slots=SLOTS)
        settings = WorkerSettings(
            name,
            pool_settings,
            tuple(sorted(queues)),
            fair=True,
            ttl_ms=SESSION_TTL_MS,
            places=app.places,
        )
        functions = KitFunctions(app, self._timer)
        pool = InlineChildPool(pool_settings, self._timer, functions, self._call_job_function)
        return Worker(self._cluster.client(), settings, self._timer, crew=pool, draw=lambda: 0.0)

    async def _store_declarations(self) -> None:
        manifests = await self._app._manifests()
        if definitions := await self._app._definitions(manifests):
            await manifests.apply(self._app._release[0], definitions)

    # --- job functions ---

    async def _call_job_function(self, attempt: Execution) -> object:
        outcome = self._loop.create_future()

        def call() -> None:
            try:
                outcome.set_result(attempt.variables.run(attempt.call))
            except BaseException as error:  # noqa: BLE001 - the worker decides what it means
                outcome.set_exception(error)

        attempt.context.pipe = self
        self._blocked[greenlet(call, self._main)] = lambda: True
        return await outcome

    def guarded(self) -> AbstractContextManager[None]:
        """Implement `Pipe`. Nothing interrupts a greenlet."""
        return nullcontext()

    def wait(self, answered: threading.Event) -> None:
        """Implement `Pipe`, through which a durable function waits for its worker."""
        self._block_until(answered.is_set)

    def _block_until(self, condition: Callable[[], bool]) -> None:
        self._blocked[getcurrent()] = condition
        self._main.switch()

    # --- the event loop and the clock ---

    def _run_until_idle(self) -> None:
        """Alternate between the event loop and the job functions, until all of them wait."""
        self._loop.turn()
        while ready := [call for call, condition in self._blocked.items() if condition()]:
            for call in ready:
                del self._blocked[call]
                call.switch()
            self._loop.turn()
        for worker, task in list(self._workers.items()):
            if task.done():
                del self._workers[worker]
                task.result()

    def _move_clock(self, end_unix_ms: int) -> None:
        """Move the clock to its next stop."""
        store = self._cluster.store
        now_unix_ms = self._timer.now_unix_ms()
        stops = [end_unix_ms, self._timer.soonest_unix_ms or end_unix_ms]
        if self._agenda:
            stops.append(self._agenda[0][0])
        if (lease_end_ms := store.next_deadline_ms()) is not None:
            stops.append(now_unix_ms + lease_end_ms - store.time_ms)
        if store.revision != self._polled_revision:
            stops.append(self._to_unix_ms(self._loop_time + POLL_S))
        step_ms = max(1, min(stops) - now_unix_ms)
        self._cluster.advance(by=step_ms / 1000)
        self._timer.advance(step_ms)
        if self.now >= self._loop_time + POLL_S:
            self._loop_time = self.now
            self._polled_revision = store.revision

    def _close(self) -> None:
        for task in self._loop.living:
            task.cancel()
        self._loop.turn()
        self._loop.close()

    def _to_unix_ms(self, time: float) -> int:
        return self._epoch_unix_ms + round(time * 1000)
