"""Runs the file work of builds on real threads, so that it stops no event loop and no greenlet."""

import asyncio
import threading
from _queue import SimpleQueue  # gevent replaces the one in `queue`
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from coord.client.concurrency.loop_caller import LoopCaller
from coord.client.concurrency.shield import outlasting
from coord.recipes.parts.threads import in_thread


async def on_disk[T](work: Callable[[], T]) -> T:
    """Run `work` on a thread of its own. If it hangs, it delays no other work and no exit."""
    return await outlasting(in_thread(work, is_real=True))


@contextmanager
def abandon_on_exit() -> Iterator[threading.Event]:
    """Yield an event that is set when the block ends, so that a background thread can stop."""
    abandoned = threading.Event()
    try:
        yield abandoned
    finally:
        abandoned.set()


def read_on_greenlets(chunks: Iterator[bytes], loop: asyncio.AbstractEventLoop) -> Iterator[bytes]:
    """Iterate over `chunks` from a real thread, while the executor of `loop` does the reading.

    Under gevent, the connections of an object store work only among the program's greenlets.
    """
    caller = LoopCaller(loop)
    reads = SimpleQueue[asyncio.Future[bytes]]()

    def read_next() -> None:
        loop.run_in_executor(None, lambda: next(chunks, b"")).add_done_callback(reads.put)

    while caller.call_soon(read_next):
        chunk = reads.get().result()
        if not chunk:
            return
        yield chunk
    raise InterruptedError("the client was closed")
