"""Runs synchronous job functions for the test kit, in the thread of the kit's event loop.

The loop is stopped before each call, so the function can use `asyncio.run` and the application's
blocking methods, as it can in a child process. A blocking method runs the loop again until it has
its result.
"""

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext
from typing import Any

import attrs

from coord.errors import Misuse
from coord.workers.child.attempt import Execution, is_coroutine
from coord.workers.flows.recorder import JobWait
from coord.workers.testing.kit_reach import CLOSED, refuse_in_a_loop

AWAIT_TURNS_MAX = 1_000  # iterations of the loop in which a function waits for a running coroutine


@attrs.frozen
class _Call:
    attempt: Execution
    answer: asyncio.Future[Callable[[], object]]


class Driver:
    """Alternates between running an event loop and calling synchronous job functions.

    `drive` runs the loop. When a task awaits `place`, the call is queued and the loop stops.
    `drive` then calls the function and resumes the loop. The function may enter `drive` again
    through a blocking method, so calls can be nested.

    `guarded` and `wait` implement `Pipe`, through which a durable function waits for the worker.
    """

    def __init__(
        self, nest: Callable[[int], None], find_wait: Callable[[str], JobWait | None]
    ) -> None:
        """Create the loop.

        Args:
            nest: called with the number of running functions whenever it changes.
            find_wait: returns the wait of a running durable function, given its job's ID.
        """
        self._loop = asyncio.new_event_loop()
        self._calls: deque[_Call] = deque()
        # One future for each active `_run_loop_until`. Resolving the last one stops the loop.
        self._stops: list[asyncio.Future[None]] = []
        self._nest = nest
        self._find_wait = find_wait
        self._running: list[Execution] = []  # the innermost is last
        self._host_lock = threading.Lock()

    async def place(self, attempt: Execution) -> object:
        """Queue the attempt's function, stop the loop so that it is called, and await the call."""
        answer: asyncio.Future[Callable[[], object]] = self._loop.create_future()
        attempt.context.pipe = self
        self._calls.append(_Call(attempt, answer))
        _resolve_if_pending(self._stops[-1])
        return (await answer)()

    def guarded(self) -> AbstractContextManager[None]:
        """Return a no-op context manager, because there is no real `Pipe` to protect."""
        return nullcontext()

    def wait(self, answered: threading.Event) -> None:
        """Run the loop, one iteration at a time, until the worker sets `answered`; see `Pipe`."""
        turns = 0
        while not answered.is_set():
            if job_wait := self._find_wait(self._running[-1].context.id):
                self._serve_wait(job_wait, turns)
            turn: asyncio.Future[None] = self._loop.create_future()
            turn.set_result(None)
            self._run_loop_until(turn)
            turns += 1

    def _serve_wait(self, job_wait: JobWait, turns: int) -> None:
        """Call the function that the innermost one waits for, or let that one be suspended.

        No other function is called here, because it might need the result of the waiting one.
        """
        if self._calls and self._calls[0].attempt.context.id == job_wait.job:
            self._run_call(self._calls.popleft())
        elif self._calls or turns > AWAIT_TURNS_MAX:
            job_wait.is_given_up.set()

    def drive[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine to its end, and the functions called meanwhile.

        Raises:
            Misuse: the kit is closed, or this thread already runs an event loop.
        """
        try:
            refuse_in_a_loop()
            if self._loop.is_closed():
                raise Misuse(CLOSED)
        except Misuse:
            work.close()
            raise
        if self._loop.is_running():  # in another thread, where a job waits for this one
            return asyncio.run_coroutine_threadsafe(work, self._loop).result()
        task = self._loop.create_task(work)
        try:
            while not task.done():
                if self._calls:
                    self._run_call(self._calls.popleft())
                else:
                    self._run_loop_until(task)
            return task.result()
        finally:
            if not task.done():
                task.cancel()
                self._loop.run_until_complete(asyncio.wait((task,)))

    async def host[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine in the kit's loop, and return its result.

        The caller may be in another loop, such as that of a test client. A helper thread then
        drives the kit's loop.
        """
        if asyncio.get_running_loop() is self._loop:
            return await work

        def drive_alone() -> R:
            with self._host_lock:
                return self.drive(work)

        return await asyncio.to_thread(drive_alone)

    def close(self) -> None:
        """Cancel all remaining tasks, and close the loop."""
        remaining_tasks = asyncio.all_tasks(self._loop)
        for task in remaining_tasks:
            task.cancel()
        self._loop.run_until_complete(_wait_for_all(remaining_tasks))
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()

    def _run_loop_until(self, task: asyncio.Future[Any]) -> None:
        """Run the loop until a task has ended or a function must be called."""
        stop: asyncio.Future[None] = self._loop.create_future()
        task.add_done_callback(lambda _: _resolve_if_pending(stop))
        self._stops.append(stop)
        try:
            self._loop.run_until_complete(stop)
        finally:
            self._stops.remove(stop)

    def _run_call(self, call: _Call) -> None:
        self._running.append(call.attempt)
        self._nest(len(self._running))
        try:
            answer = _call_and_capture(call.attempt)
        finally:
            self._running.pop()
            self._nest(len(self._running))
        if not call.answer.done():
            call.answer.set_result(answer)


def _call_and_capture(attempt: Execution) -> Callable[[], object]:
    """Call the function of an attempt; return a function that returns or raises its outcome."""
    try:
        return_value: Any = attempt.variables.run(attempt.call)
        if is_coroutine(return_value):
            with asyncio.Runner() as runner:
                return_value = runner.run(return_value, context=attempt.variables)
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001 - user code may raise anything
        return _make_raiser(error)
    return lambda: return_value


def _make_raiser(error: BaseException) -> Callable[[], object]:
    def answer() -> object:
        raise error

    return answer


def _resolve_if_pending(stop: asyncio.Future[None]) -> None:
    if not stop.done():
        stop.set_result(None)


async def _wait_for_all(tasks: set[asyncio.Task[Any]]) -> None:
    await asyncio.gather(*tasks, return_exceptions=True)
