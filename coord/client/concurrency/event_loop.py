"""The event loop of coord's own processes: uvloop if available, else Python's.

Every request passes through the event loop several times, and uvloop is much faster. Programs with
their own event loop keep using it.
"""

import asyncio
import os
import sys
from collections.abc import Coroutine
from typing import Any

from coord.errors import Misuse

_STANDARD_ERROR = 2


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return a new event loop."""
    open_standard_files()
    try:
        import uvloop  # noqa: PLC0415
    except ImportError:  # not available for this system or interpreter
        # The default loop of Windows cannot wait for the sockets of a client.
        return asyncio.SelectorEventLoop() if sys.platform == "win32" else asyncio.new_event_loop()
    loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
    return loop


def open_standard_files() -> None:
    """Open descriptors 0 to 2 if they are closed, as in some background processes.

    Otherwise the event loop or a connection could get these numbers, and uvloop aborts a process
    that closes them.
    """
    while (opened := os.open(os.devnull, os.O_RDWR)) <= _STANDARD_ERROR:
        pass
    os.close(opened)


def refuse_to_stop_loop(call: str, instead: str) -> None:
    """Refuse a call that waits for others while an event loop runs in this thread.

    All tasks of that loop would be blocked, perhaps forever: the awaited work may need one of
    them. Interactive sessions may wait, because notebooks run each cell inside a loop of their own.

    Args:
        call: the blocking call.
        instead: the awaitable call that does the same.

    Raises:
        Misuse: such a loop runs.
    """
    if asyncio._get_running_loop() is not None and not hasattr(sys, "ps1"):
        detail = f"{call} would block the event loop that runs in this thread; use {instead}"
        raise Misuse(detail)


def run[R](work: Coroutine[Any, Any, R]) -> R:
    """Run `work` on a new event loop, like asyncio.run."""
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(work)
