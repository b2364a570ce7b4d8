"""Runs coroutines side by side, and leaves none of them running or unawaited."""

import asyncio
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from typing import Any


async def first_of(*awaited: Coroutine[Any, Any, object]) -> None:
    """Return when the first of several is done, or raise its error; cancel the others."""
    async with _raced(awaited) as tasks:
        for task in tasks:
            if task.done():
                task.result()


async def first_result[T](*awaited: Coroutine[Any, Any, T]) -> T:
    """Like `first_of`, but return the result. Of those that end together, the first one counts."""
    async with _raced(awaited) as tasks:
        result: T = next(task for task in tasks if task.done()).result()
        return result


async def unless[T, D](
    stop: Coroutine[Any, Any, object], work: Coroutine[Any, Any, T], otherwise: D
) -> T | D:
    """Return the result of `work`; if `stop` returns first, cancel it and return `otherwise`.

    If both end at the same moment, `work` counts. An error of the one that counts is raised.
    """
    async with _raced((work, stop)) as (working, stopping):
        if working.done():
            result: T = working.result()
            return result
        stopping.result()
        return otherwise


@asynccontextmanager
async def _raced(
    awaited: Sequence[Coroutine[Any, Any, Any]],
) -> AsyncIterator[list[asyncio.Task[Any]]]:
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaited]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def join[T](group: asyncio.TaskGroup, work: Coroutine[object, object, T]) -> asyncio.Task[T] | None:
    """Start a task in a group. If the group is ending, close the coroutine and return None.

    Callbacks can still run between the failure of one task and the end of the others. The work they
    would start then is no longer needed.
    """
    try:
        return group.create_task(work)
    except RuntimeError:
        work.close()
        return None
