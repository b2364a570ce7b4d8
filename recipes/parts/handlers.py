"""Calls the handlers of a program, plain or `async def`, for all recipes alike."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

BACKLOG_MAX = 10_000  # unfinished calls, at which their view waits
CLOSE_S = 1.0  # how long the end of a view waits for them before it cancels them

Handler = Callable[..., object]


class Handlers:
    """The unfinished calls of one recipe object."""

    def __init__(self) -> None:
        self._turns: dict[int, asyncio.Lock] = {}
        self._calls: set[asyncio.Task[None]] = set()

    @property
    def is_full(self) -> bool:
        """Whether no further changes should be taken."""
        return len(self._calls) >= BACKLOG_MAX

    def call(self, handler: Handler, *arguments: object) -> asyncio.Task[None] | None:
        """Call a handler, and raise its error.

        Returns:
            For a coroutine, the task that runs it after the earlier ones of this handler. Whatever
            else a handler returns, such as a task that it has started, stays the program's.
        """
        result = handler(*arguments)
        if not isinstance(result, Coroutine):
            return None
        turn = self._turns.setdefault(id(handler), asyncio.Lock())
        task = asyncio.create_task(_in_turn(turn, result), name="handler")
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)
        task.add_done_callback(lambda _: result.close())  # it may not have begun
        return task

    def notify(self, handler: Handler, *arguments: object) -> None:
        """Like `call`, but the error of a coroutine goes to the loop's exception handler."""
        if (task := self.call(handler, *arguments)) is not None:
            task.add_done_callback(_report)

    def notify_soon(self, handler: Handler, *arguments: object) -> None:
        """Like `notify`, but after the current change is complete, and any error goes there."""
        asyncio.get_running_loop().call_soon(self.notify, handler, *arguments)

    async def room(self) -> None:
        """Return once it is not full."""
        while self.is_full:
            await asyncio.wait(self._calls, return_when=asyncio.FIRST_COMPLETED)

    async def close(self) -> None:
        """Let the calls end, or cancel them."""
        if calls := self._calls - {asyncio.current_task()}:
            try:
                await asyncio.wait(calls, timeout=CLOSE_S)
            finally:
                for task in calls:
                    task.cancel()
            await asyncio.wait(calls)


async def _in_turn(turn: asyncio.Lock, work: Coroutine[Any, Any, object]) -> None:
    async with turn:
        await work


def _report(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        context = {"message": "Exception in a handler", "exception": error, "task": task}
        task.get_loop().call_exception_handler(context)
