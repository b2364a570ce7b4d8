"""Processes many jobs, several at a time, and returns the results in the given order."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")

AT_ONCE = 64


async def with_each(items: Sequence[T], work: Callable[[T], Awaitable[R]]) -> list[R]:
    """Return the result of `work` for each item.

    Raises:
        Exception: the first one that `work` raised; items already started are finished, others are
            not started.
    """
    results: list[R] = []
    for start in range(0, len(items), AT_ONCE):
        begun = [asyncio.ensure_future(work(item)) for item in items[start : start + AT_ONCE]]
        for each in begun:  # only one of their errors is raised, and none after a cancellation
            each.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.wait(begun)
        results += [each.result() for each in begun]
    return results
