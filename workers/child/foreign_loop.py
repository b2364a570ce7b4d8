"""Lets the child run its event loop although a library has marked another loop as running."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

Running = tuple[asyncio.AbstractEventLoop | None, asyncio.Task[Any] | None]
"""The loop and the task that asyncio regards as running. It stores both for each real thread."""
NOTHING_RUNS: Running = (None, None)

_swap_current_task = vars(asyncio.tasks)["_swap_current_task"]


def swap_running(new: Running) -> Running:
    """Mark a loop and its task as running in this thread, and return the previous ones."""
    previous_loop = asyncio._get_running_loop()
    previous_task = _swap_current_task(previous_loop, None) if previous_loop else None
    loop, task = new
    asyncio._set_running_loop(loop)
    if task is not None:
        _swap_current_task(loop, task)
    return previous_loop, previous_task


@contextmanager
def hide_foreign_loop() -> Iterator[None]:
    """Hide the loop that synchronous Playwright suspends in a greenlet between its calls."""
    foreign = swap_running(NOTHING_RUNS)
    try:
        yield
    finally:
        swap_running(foreign)
