"""Support for gevent and eventlet, which replace threads by greenlets.

All greenlets share one real thread, so an event loop in one of them would block the others. Under
gevent, the client therefore uses a real thread: while a greenlet waits for the client, the others
run, and the event loop's thread pool uses greenlets. Eventlet's greenlets cannot be woken from
another thread, so the client does not support them.
"""

import _thread
import asyncio
import contextlib
import sys
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Protocol

from coord.errors import Misuse
from coord.transport.unpatched import start_daemon, unpatched

SLICE_S = 0.5


class Latch(Protocol):
    """Initially closed; any thread may open it, once."""

    def acquire(self, *, timeout: float) -> bool:
        """Wait up to this many seconds; return whether it is open."""
        ...

    def release(self) -> None:
        """Open it."""
        ...


def under_gevent() -> bool:
    """Whether gevent has replaced the threads of this program."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def refuse_eventlet() -> None:
    """Raise Misuse if eventlet has replaced the threads of this program."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise Misuse(
            "eventlet has monkey-patched threading, but the blocking client needs a real "
            "thread: patch with eventlet.monkey_patch(thread=False), or use gevent"
        )


def new_latch() -> Latch:
    """Return a latch for the calling thread or greenlet.

    Raises:
        Misuse: eventlet has replaced the threads of this program.
    """
    if under_gevent():
        return _GeventLatch()
    refuse_eventlet()
    latch = threading.Lock()
    latch.acquire()
    return latch


def wait_at(latch: Latch) -> None:
    """Wait until a latch is open.

    It waits in short intervals, because Python handles a signal that came just before a wait only
    after it.
    """
    while not latch.acquire(timeout=SLICE_S):
        continue


class Signal:
    """Wakes the thread or greenlet that created it; any thread may do so. It uses no descriptor."""

    def __init__(self) -> None:
        self._latch = new_latch()
        self._closed = deque([self._latch])

    def set(self) -> None:
        """End the present wait, or the next one."""
        with contextlib.suppress(IndexError):  # it is already set
            self._closed.pop().release()

    def wait(self, timeout_s: float | None) -> bool:
        """Wait until it is set, and reset it. Return False if the time has passed first."""
        if timeout_s is None:
            wait_at(self._latch)
        elif not self._latch.acquire(timeout=timeout_s):
            return False
        self._latch = new_latch()
        self._closed.append(self._latch)
        return True


def start_thread(serve: Callable[[], None]) -> Callable[[], None]:
    """Run `serve` on a real daemon thread.

    Returns:
        A function that waits for its end.
    """
    if not under_gevent():
        thread = threading.Thread(target=serve, name="coord-client", daemon=True)
        thread.start()
        return thread.join
    ended = new_latch()

    def run() -> None:
        try:
            serve()
        finally:
            ended.release()

    compute_aside(run)
    return lambda: wait_at(ended)


def compute_aside(run: Callable[[], None], name: str = "coord-client") -> None:
    """Run `run` on a new real daemon thread, without waiting for it."""
    start_daemon(run, name)


def thread_id() -> int:
    """Return the id of the real thread that runs the caller."""
    return int(unpatched(_thread, "get_ident")())


def new_caller() -> Callable[[Callable[[], None]], None]:
    """Return a function that runs callbacks directly, or on a greenlet of this thread."""
    if not under_gevent():
        return lambda callback: callback()
    hub_loop = _hub_loop()
    spawn = sys.modules["gevent"].spawn
    return lambda callback: hub_loop.run_callback_threadsafe(spawn, callback)


class _GeventLatch:
    """A latch that lets other greenlets of the thread run while one waits."""

    def __init__(self) -> None:
        self._hub_loop = _hub_loop()
        self._opened = sys.modules["gevent.event"].Event()

    def acquire(self, *, timeout: float) -> bool:
        return bool(self._opened.wait(timeout))

    def release(self) -> None:
        self._hub_loop.run_callback_threadsafe(self._opened.set)


class GreenletExecutor(ThreadPoolExecutor):
    """Runs the event loop's blocking calls on greenlets of the thread that created it."""

    def __init__(self) -> None:
        super().__init__(1)
        self._hub_loop = _hub_loop()

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Call `function` on a greenlet, after the event loop has received the future."""
        future: Future[Any] = Future()

        def carry_out() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function(*args, **kwargs))
                except BaseException as error:  # noqa: BLE001 - whatever it is, the caller is told
                    future.set_exception(error)

        spawn = sys.modules["gevent"].spawn
        begin = self._hub_loop.run_callback_threadsafe
        asyncio.get_running_loop().call_soon(begin, spawn, carry_out)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Do nothing: there is no thread."""


def _hub_loop() -> Any:
    return sys.modules["gevent"].get_hub().loop
