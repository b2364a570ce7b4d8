"""The threads in which async durable functions run their plain steps.

asyncio's default executor has only a few threads, and also resolves host names. The shared child
therefore has a separate pool for steps. It grows on demand, and each run has its own share of it.

A run's share is four threads more than there are CPUs, and at most 32.
"""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from weakref import WeakKeyDictionary

THREADS_MAX = 4096
THREADS_PER_RUN = min(32, (os.cpu_count() or 1) + 4)  # the size of the default executor

_pools: WeakKeyDictionary[asyncio.AbstractEventLoop, ThreadPoolExecutor] = WeakKeyDictionary()


def use_separate_pool(loop: asyncio.AbstractEventLoop) -> None:
    """Run the plain steps of an event loop outside its default executor from now on."""
    _pools[loop] = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="step")


class StepThreads:
    """Limits the number of step threads that one run of a durable function uses."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(THREADS_PER_RUN)

    async def start(self, call: Callable[[], object]) -> asyncio.Future[object]:
        """Submit a call as soon as this run may use another thread, and return its future."""
        loop = asyncio.get_running_loop()
        pool = _pools.get(loop)
        if pool is None or _has_custom_executor(loop):
            return loop.run_in_executor(None, call)
        await self._free.acquire()
        try:
            future = loop.run_in_executor(pool, call)
        except RuntimeError:  # the system allows no more threads
            self._free.release()
            raise
        future.add_done_callback(lambda _: self._free.release())
        return future


def _has_custom_executor(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether the application has called `set_default_executor`, which has no getter."""
    executor = getattr(loop, "_default_executor", None)
    return getattr(executor, "_thread_name_prefix", "asyncio") != "asyncio"
