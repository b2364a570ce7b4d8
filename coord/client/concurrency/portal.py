"""A thread with an event loop, on which other threads run coroutines and wait for the results."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any

from coord.client.concurrency.event_loop import new_event_loop
from coord.client.concurrency.greenlets import (
    GreenletExecutor,
    new_latch,
    refuse_eventlet,
    start_thread,
    under_gevent,
    wait_at,
)
from coord.client.concurrency.loop_caller import LoopCaller
from coord.errors import CoordError, ErrorCode, Misuse, error_from
from coord.process import forks as process

_END_S = 1.0  # time for cancelled tasks to end
_LOOP_STOPPED_S = 1.0
_LOOP_STOPPED = (
    "a blocking coord call has blocked this thread's event loop for %g s and is still running; "
    "use coord.aio, or the methods whose names end in _async"
)

log = logging.getLogger("coord")


class _PortalTask[R]:
    """A coroutine that runs in the portal.

    Like asyncio.run_coroutine_threadsafe at a third of the cost: it uses one lock instead of two
    linked futures, and finishes in the same step as the coroutine.
    """

    def __init__(self, work: Coroutine[Any, Any, R], loop: asyncio.AbstractEventLoop) -> None:
        self._work = work
        self._loop = loop
        self._task: asyncio.Task[None] | None = None
        self._result: list[R] = []
        self._error: BaseException | None = None
        self.over = new_latch()
        """Opened when the coroutine has finished."""

    def begin(self) -> None:
        """Start the coroutine. Like all methods but outcome(), call this on the loop's thread."""
        self._task = self._loop.create_task(self._carry_out())

    def cancel(self) -> None:
        """Cancel the coroutine."""
        if self._task is not None:
            self._task.add_done_callback(self._drop)  # it may not have started
            self._task.cancel()

    def _drop(self, _task: asyncio.Task[None]) -> None:
        self._work.close()

    def outcome(self) -> R:
        """Return its result or raise its exception, once it has finished."""
        if self._result:
            return self._result[0]
        error = self._error
        self._error = None
        assert error is not None
        try:
            raise error
        finally:
            del error  # the traceback refers to this frame: avoid a reference cycle

    async def _carry_out(self) -> None:
        try:
            self._result.append(await self._work)
        except BaseException as error:  # noqa: BLE001 - whatever it is, the caller is told
            self._error = error
        finally:
            # The task must end on this thread: asyncio runs Python code then, and a signal that
            # the main thread handles inside such code is lost, Ctrl-C included.
            self._task = None
            self.over.release()


class Portal:
    """A thread with an event loop that runs coroutines for other threads."""

    def __init__(self, find_current: Callable[[], Portal] | None = None) -> None:
        refuse_eventlet()
        self.find_current = find_current or (lambda: self)
        """Returns the portal that stands for this one in this process, which may be a fork."""
        self._pid = process.pid
        self._loop = new_event_loop()
        self._caller = LoopCaller(self._loop)
        if under_gevent():
            self._loop.set_default_executor(GreenletExecutor())
        self._join = start_thread(self._serve)

    def _serve(self) -> None:
        asyncio.set_event_loop(self._loop)
        try:
            self._loop.run_forever()
        finally:
            self._caller.close()
            self._end_tasks()
            self._loop.close()

    def _end_tasks(self) -> None:
        """Cancel all remaining work and wait for it, because other threads may be waiting."""
        for _ in range(2):  # starts the coroutines that were requested last
            self._loop.call_soon(self._loop.stop)
            self._loop.run_forever()
        left = asyncio.all_tasks(self._loop)
        for task in left:
            task.cancel()
        if left:
            self._loop.run_until_complete(asyncio.wait(left, timeout=_END_S))

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork, which does not have the thread."""
        return process.pid != self._pid

    @property
    def is_running_here(self) -> bool:
        """Whether the caller runs on the loop."""
        return asyncio._get_running_loop() is self._loop

    @property
    def alive(self) -> bool:
        """Whether this process may still use it."""
        return self._caller.is_open

    def run[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run `work` on the loop and wait for it; an interrupt cancels it."""
        if not self.alive:
            work.close()
            why = (
                "object belongs to the parent process" if self.is_inherited else "client is closed"
            )
            raise Misuse(f"this {why}; create a new one")
        running = asyncio._get_running_loop()
        # The loop's thread would wait for work that only it can do.
        if running is self._loop:
            work.close()
            raise Misuse(
                "a callback of the client must not call the client, which would deadlock; "
                "hand the work to another thread"
            )
        try:
            call = _PortalTask(work, self._loop)
        except Misuse:
            work.close()
            raise
        if not self._caller.call_soon(call.begin):
            work.close()
            raise _closed()
        try:
            if running is None or not call.over.acquire(timeout=_LOOP_STOPPED_S):
                if running is not None:
                    log.warning(_LOOP_STOPPED, _LOOP_STOPPED_S, stack_info=True)
                wait_at(call.over)
        except BaseException:
            self._caller.call_soon(call.cancel)
            raise
        try:
            return call.outcome()
        except asyncio.CancelledError:
            raise _closed() from None

    def call_soon(self, callback: Callable[..., object], *args: object) -> None:
        """Have `callback` called on the loop, without waiting for it; ignored after the end."""
        self._caller.call_soon(callback, *args)

    def stop(self) -> None:
        """Stop the thread. No effect in a forked child or when called again."""
        if self._caller.call_soon(self._loop.stop):
            self._join()


def _closed() -> CoordError:
    return error_from(ErrorCode.STOPPING, "the client was closed")
