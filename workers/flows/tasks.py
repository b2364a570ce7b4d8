"""The tasks of one async durable function: their names, their order, and when all of them wait.

A task is named by the task that creates it, after its coroutine and with a count. Calls return one
at a time, in the order of their records, and each only when the tasks have reacted to the one
before. A replay thus sees the same winner of every race. New work begins after the replay.
"""

import asyncio
import heapq
import itertools
import sys
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import ContextVar
from typing import Any, Generic, Protocol, TypeVar, runtime_checkable

from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waiting import until_told
from coord.workers.app.context import body_here
from coord.workers.flows.base import strand_here
from coord.workers.flows.replay.calls import Strand
from coord.workers.flows.replay.effects import (
    Wait,
)
from coord.workers.flows.replay.run import Run

QUIET_TURNS = 4  # of the event loop; a result passes one `gather` or callback per turn
TURNS_MAX = 100  # for tasks that never rest
GRACE_S = 2.0  # for tasks that await something else, before the function is suspended anyway
LOOK_MS = 1_000  # while steps run, other tasks look for their signals and jobs so often at most
_WAITS_FOR_TASKS = ("asyncio.tasks", "asyncio.taskgroups", "asyncio.locks", "asyncio.queues")
R = TypeVar("R")

_task_here: ContextVar["Watched[Any]"] = ContextVar("task of a flow")


class Watched(Coroutine[Any, Any, R], Generic[R]):
    """The coroutine of a task, which tells its scheduler when it runs.

    Attributes:
        is_own: whether it, or a task that it has started, has used the flow. Others may belong to a
            library, such as a pool of connections, and are left alone at the end.
        in_call: whether it waits in a call of the flow.
    """

    def __init__(
        self, work: Coroutine[Any, Any, R], scheduler: "Scheduler", strand: Strand, body: Any
    ) -> None:
        self.parent = _task_here.get(None)
        self.task: asyncio.Future[R] | None = None
        self.is_own = False
        self.in_call = False
        self._work = work
        self._scheduler = scheduler
        self._start: tuple[Strand, Any] | None = strand, body
        self._awaited: object = None

    def send(self, value: object) -> Any:
        """See Coroutine."""
        return self._resume(self._work.send, value)

    def throw(self, *error: Any) -> Any:
        """See Coroutine."""
        return self._resume(self._work.throw, *error)

    def close(self) -> None:
        """See Coroutine."""
        self._work.close()

    def __await__(self) -> Generator[Any, None, R]:
        return self._work.__await__()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._work, name)  # for the stacks and names that asyncio shows

    def _resume(self, resume: Callable[..., Any], *given: object) -> Any:
        if self._start is not None:
            strand_here.set(self._start[0])
            body_here.set(self._start[1])
            _task_here.set(self)
            self._start = None
        was_in_call = self.in_call
        try:
            with self._scheduler.around():
                self._awaited = resume(*given)
        except BaseException:
            self._scheduler.ended(self)
            raise
        self._scheduler.stir(is_body=not (was_in_call and self.in_call))
        return self._awaited

    @property
    def is_busy(self) -> bool:
        """Whether it awaits anything but the flow or other tasks."""
        awaited = self._awaited
        if self.in_call or isinstance(awaited, asyncio.Task):
            return False
        if type(awaited).__module__ == "asyncio.tasks":  # the future of `gather`
            return False
        inner: Any = self._work
        while hasattr(getattr(inner, "cr_await", None), "cr_frame"):
            inner = inner.cr_await
        frame = getattr(inner, "cr_frame", None)
        if frame is None or frame.f_code is asyncio.sleep.__code__:
            return True
        return frame.f_globals.get("__name__") not in _WAITS_FOR_TASKS


@runtime_checkable
class HasTasks(Protocol):
    """A flow whose tasks are scheduled."""

    scheduler: "Scheduler"


class Scheduler:
    """Decides which call of a function goes on next.

    Attributes:
        working: how many calls run a step, or wait for the worker.
        reading: how many of these wait for an answer that may enter them in a race.
        around: returns a context for all code of the tasks.
    """

    def __init__(self, run: Run, timer: Timer) -> None:
        self.working = 0
        self.reading = 0
        self.around: Callable[[], AbstractContextManager[object]] = nullcontext
        self._run = run
        self._timer = timer
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[Watched[Any], None] = {}
        self._turns: list[tuple[int, int, asyncio.Future[None]]] = []
        self._racing: list[tuple[tuple[int, int], int, asyncio.Future[None]]] = []
        self._numbers = itertools.count()
        self._beginning: list[asyncio.Future[None]] = []
        self._waits: dict[asyncio.Future[bool], Wait] = {}
        self._stirs = 0
        self._stirred = asyncio.Event()
        self._looked_unix_ms = timer.now_unix_ms()
        self._idle_since_s: float | None = None
        _name_tasks(self._loop)

    # --- tasks ---

    def start(self, work: Coroutine[Any, Any, R], body: object) -> asyncio.Task[R]:
        """Start the function's own task."""
        watched = Watched(work, self, self._run.main, body)
        watched.is_own, watched.parent = True, None
        self._tasks[watched] = None
        task = watched.task = self._loop.create_task(watched)
        return task

    def watch(self, work: Coroutine[Any, Any, R], *, is_named: bool) -> Watched[R]:
        """Return the coroutine for a task that the calling task creates."""
        strand = strand_here.get()
        if is_named:
            strand = strand.subtask(getattr(work, "__name__", "task"))
        watched = Watched(work, self, strand, body_here.get())
        self._tasks[watched] = None
        return watched

    def ended(self, watched: Watched[Any]) -> None:
        """Note that a task has ended."""
        self._tasks.pop(watched, None)
        self.stir(is_body=True)

    def stir(self, *, is_body: bool = False) -> None:
        """Note that something has happened; `is_body` if other tasks may react to it."""
        self._stirs += is_body
        self._stirred.set()

    def caller(self) -> Watched[Any] | None:
        """Return the calling task, which thus proves to be the function's own."""
        found = each = _task_here.get(None)
        while each is not None and not each.is_own:
            each.is_own, each = True, each.parent
        return found

    # --- calls ---

    @property
    def is_alone(self) -> bool:
        """Whether there is no other task that a call would have to wait for."""
        return len(self._tasks) <= 1

    async def turn(self, order: int) -> None:
        """Wait until the call with the record of this order may return."""
        turn = self._loop.create_future()
        heapq.heappush(self._turns, (order, next(self._numbers), turn))
        await turn
        self._stirs += 1

    async def race(self, unix_ms: int, sequence: int) -> None:
        """Wait until no other call could complete with an earlier event."""
        won = self._loop.create_future()
        heapq.heappush(self._racing, ((unix_ms, sequence), next(self._numbers), won))
        await won

    async def begin(self) -> None:
        """Wait until all records that the tasks ask for are replayed."""
        self._beginning.append(begun := self._loop.create_future())
        await begun

    async def wait(self, wait: Wait) -> bool:
        """Wait until it is worth looking again; return whether the call must raise Cancelled."""
        over: asyncio.Future[bool] = self._loop.create_future()
        self._waits[over] = wait
        try:
            return await over
        finally:
            del self._waits[over]

    # --- the loop ---

    async def run(self, main: asyncio.Task[Any]) -> None:
        """Return when the function has ended, or is suspended.

        If it has failed, steps that still run are completed first, so that their undos are known.
        """
        run = self._run
        while run.halt is None:
            self._stirred.clear()
            if main.done():
                if not main.cancelled() and main.exception() is None:
                    return
                run.is_frozen = True
            if not self.is_alone:
                await self._quiet()
            if self._release() or self._cancel():
                self._idle_since_s = None
                await asyncio.sleep(0)
            elif self._stirred.is_set():
                await asyncio.sleep(0)
            elif self.working or not (self._waits or main.done()):
                self._idle_since_s = None
                await until_told(self._stirred, self._timer, self._next_unix_ms())
            elif main.done():
                return
            elif not await self._give_time():
                run.suspend(self._waits.values())

    async def _quiet(self) -> None:
        quiet = 0
        for _ in range(TURNS_MAX):
            stirs = self._stirs
            self._stirred.clear()
            await asyncio.sleep(0)
            quiet = quiet + 1 if stirs == self._stirs else 0
            if quiet == QUIET_TURNS:
                return

    def _release(self) -> bool:
        """Let the next calls go on; return whether there were any."""
        if _release_first(self._turns):
            return True
        beginning, self._beginning = self._beginning, []
        for begun in beginning:
            if not begun.done():
                begun.set_result(None)
        if beginning or self._poll():
            return True
        return not self.reading and _release_first(self._racing)

    def _poll(self) -> bool:
        """End the waits that are due, or should check for their events; tell if there were any."""
        now_unix_ms = self._timer.now_unix_ms()
        looks = self.working > 0 and now_unix_ms >= self._looked_unix_ms + LOOK_MS
        # An event that came before a timer was due must get the chance to win against it.
        looks |= any(0 < wait.due_unix_ms <= now_unix_ms for wait in self._waits.values())
        if looks:
            self._looked_unix_ms = now_unix_ms
        return self._end_waits(
            lambda wait: (
                0 < wait.due_unix_ms <= now_unix_ms or (looks and bool(wait.signals or wait.jobs))
            )
        )

    def _cancel(self) -> bool:
        """Let all calls raise Cancelled once no step runs, so that each completed one is undone."""
        is_due = self._run.must_cancel and not self.working and not self._stirred.is_set()
        return is_due and self._end_waits(lambda _: True, is_cancelled=True)

    def _end_waits(self, is_over: Callable[[Wait], bool], *, is_cancelled: bool = False) -> bool:
        over = [each for each, wait in self._waits.items() if not each.done() and is_over(wait)]
        for each in over:
            each.set_result(is_cancelled)
        return bool(over)

    def _next_unix_ms(self) -> int | None:
        """Return when a wait must be looked at, while the function cannot be suspended."""
        waits = self._waits.values()
        times = [wait.due_unix_ms for wait in waits if wait.due_unix_ms]
        if self.working and any(wait.signals or wait.jobs for wait in waits):
            times.append(self._looked_unix_ms + LOOK_MS)
        return min(times, default=None)

    async def _give_time(self) -> bool:
        """Wait for tasks that await something else; return False if there is no reason to."""
        if self._idle_since_s is None:
            self._idle_since_s = self._loop.time()
        end_s = self._idle_since_s + GRACE_S
        if self._loop.time() >= end_s or not any(each.is_busy for each in self._tasks):
            return False
        with suppress(TimeoutError):
            async with asyncio.timeout_at(end_s):
                await until_told(self._stirred, self._timer, self._next_unix_ms())
        return True

    async def close(self) -> None:
        """Cancel the function's own tasks, and wait until they have ended."""
        while tasks := [each.task for each in self._tasks if each.is_own and each.task]:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        self._tasks.clear()


def _release_first(heap: list[tuple[Any, int, asyncio.Future[None]]]) -> bool:
    while heap:
        first = heapq.heappop(heap)[2]
        if not first.done():
            first.set_result(None)
            return True
    return False


class _Naming:
    """A task factory that names the tasks of durable functions, and leaves all others alone."""

    def __init__(self, other: Callable[..., asyncio.Future[Any]] | None) -> None:
        self._other = other

    def __call__(self, loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> Any:
        body, watched = body_here.get(), None
        if body is not None and isinstance(body, HasTasks) and not isinstance(work, Watched):
            work = watched = body.scheduler.watch(work, is_named=_needs_name(work))
        if self._other is not None:
            task = self._other(loop, work, **options)
        else:
            task = asyncio.Task(work, loop=loop, **options)
        if watched is not None:
            watched.task = task
        return task


def _name_tasks(loop: asyncio.AbstractEventLoop) -> None:
    factory = loop.get_task_factory()
    if not isinstance(factory, _Naming):
        loop.set_task_factory(_Naming(factory))


def _needs_name(work: object) -> bool:
    """Tell whether a new task counts its calls by itself."""
    if getattr(work, "__name__", "") == "_drive":  # a call of the flow, which has its name
        return False
    # Only Python 3.11 makes a task in `wait_for`; names must not change with an upgrade of Python.
    frame = sys._getframe(2)
    for _ in range(4):
        if frame.f_code is asyncio.wait_for.__code__:
            return False
        frame = frame.f_back or frame
    return True
