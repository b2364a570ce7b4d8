"""An event loop on a thread of its own, which all clients of a process share.

It exists only while it has tasks. A forked process starts its own.
"""

import asyncio
from _thread import RLock
from collections.abc import Callable, Coroutine
from typing import Any

from coord.client.concurrency.event_loop import new_event_loop
from coord.client.concurrency.greenlets import compute_aside
from coord.client.concurrency.loop_caller import LoopCaller
from coord.process import forks as process

Work = Callable[[], Coroutine[Any, Any, None]]


class _SpareLoop:
    """The thread of one process, started and stopped as needed."""

    def __init__(self) -> None:
        self._counting = RLock()  # real under gevent, as the thread is
        self._task_count = 0
        self._caller: LoopCaller | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self, work: Work) -> LoopCaller:
        with self._counting:
            if self._caller is None:
                self._caller = _start_thread()
            self._task_count += 1
            self._caller.call_soon(self._begin, work)
            return self._caller

    def _begin(self, work: Work) -> None:
        task = asyncio.create_task(work())
        self._tasks.add(task)
        task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        with self._counting:
            self._task_count -= 1
            if not self._task_count:
                self._caller = None
                task.get_loop().stop()


def _start_thread() -> LoopCaller:
    loop = new_event_loop()
    caller = LoopCaller(loop)

    def serve() -> None:
        try:
            loop.run_forever()
        finally:
            caller.close()
            loop.close()

    try:
        compute_aside(serve)
    except RuntimeError:
        loop.close()
        raise
    return caller


_by_process: dict[int, _SpareLoop] = {}


def start_on_spare_loop(work: Work) -> LoopCaller:
    """Start a task on the spare loop, and return the way to that loop.

    Raises:
        RuntimeError, OSError: the system gives no thread or no descriptor.
    """
    return _by_process.setdefault(process.pid, _SpareLoop()).start(work)
