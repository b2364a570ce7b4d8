"""Processes many jobs, several at a time, and returns the results in the given order."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

AT_ONCE = 64


async def with_each[T, R](items: Sequence[T], work: Callable[[T], Awaitable[R]]) -> list[R]:
    """Run `work` on the items, AT_ONCE at a time, and return the results in order.

    Raises:
        Exception: the first one that `work` raised; items already started are finished, others are
            not started.
    """
    results: list[R] = []
    for start in range(0, len(items), AT_ONCE):
        tasks = [asyncio.ensure_future(work(item)) for item in items[start : start + AT_ONCE]]
        # Mark every exception as retrieved, so that asyncio does not log it. Only one of them is
        # raised, and none after a cancellation.
        for task in tasks:
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
        await asyncio.wait(tasks)
        results += [task.result() for task in tasks]
    return results
