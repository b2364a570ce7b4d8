"""The jobs of `worker_size.py`."""

import asyncio

from coord.workers import App

app = App()
_waiting: set[int] = set()
_released = asyncio.Event()


@app.job
def nothing() -> None:
    """Do nothing."""


@app.job
async def wait(number: int) -> None:
    """Wait for `release`."""
    _waiting.add(number)
    await _released.wait()


@app.job
async def count_waiting() -> int:
    """Return how many jobs have begun to wait."""
    return len(_waiting)


@app.job
async def release() -> None:
    """Let the waiting jobs end."""
    _released.set()
