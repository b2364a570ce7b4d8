"""Writes to standard error without ever waiting for its reader.

The reader of a log may be slow, or have stopped. Whatever renews leases or answers members must not
wait for it.
"""

import contextlib
import os
import queue
import select
import sys
import threading

LAST_WORDS_S = 1.0  # time for the last lines to be read
PIECES_MAX = 1_000  # of at most 256 KiB each, as pipes are read
_DROPPED = b"\n[some output was dropped: nobody reads it]\n"


class Echo:
    """Writes bytes in order; what cannot be written at once is left to a thread.

    Output that does not fit into its bounded queue is dropped, with a message that says so. `write`
    may be called by several threads.
    """

    def __init__(self) -> None:
        self._waiting: queue.Queue[bytes] = queue.Queue(PIECES_MAX)
        self._dropped = False
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None

    def write(self, data: bytes) -> None:
        """Write `data`, now or soon."""
        if self._waiting.unfinished_tasks == 0 and len(data) <= select.PIPE_BUF and _takes_more():
            _write(data)
            return
        with self._starting:
            if self._thread is None:
                self._thread = threading.Thread(target=self._pass_on, name="echo", daemon=True)
                self._thread.start()
        try:
            self._waiting.put_nowait(data)
        except queue.Full:
            self._dropped = True

    def finish(self, timeout_s: float = LAST_WORDS_S) -> None:
        """Wait until everything has been written, at most for this time."""
        with self._waiting.all_tasks_done:
            self._waiting.all_tasks_done.wait_for(
                lambda: not self._waiting.unfinished_tasks, timeout_s
            )

    def _pass_on(self) -> None:
        while True:
            data = self._waiting.get()
            if self._dropped:
                self._dropped = False
                _write(_DROPPED)
            _write(data)
            self._waiting.task_done()


def write_nonblocking(data: bytes) -> None:
    """Write a few last words, unless that would block."""
    if _takes_more():
        _write(data)


def end_if_unread(code: int) -> None:
    """End this process at once if its standard error is blocked or closed.

    Otherwise the interpreter would wait for a reader when it ends, or report a failure.
    """
    if _events() not in (None, select.POLLOUT):
        os._exit(code)


def _takes_more() -> bool:
    """Whether standard error accepts a short write without blocking."""
    return bool(_events())


def _events() -> int | None:
    """Return the state of standard error as poll flags; None if it is not a real file."""
    try:
        ready = select.poll()
        ready.register(sys.stderr.fileno(), select.POLLOUT)
    except AttributeError, OSError, ValueError:
        return None
    events = ready.poll(0)
    if sys.platform == "darwin" and events and events[0][1] & select.POLLNVAL:
        with contextlib.suppress(OSError):  # its poll does not know terminals and /dev/null
            return select.POLLOUT if select.select([], [events[0][0]], [], 0)[1] else 0
    return events[0][1] if events else 0


def _write(data: bytes) -> None:
    left = memoryview(data)
    # If standard error is closed, the failure cannot be reported anywhere.
    with contextlib.suppress(AttributeError, OSError, ValueError):
        if _events() is None:
            sys.stderr.buffer.write(data)
            sys.stderr.buffer.flush()
            return
        while left:
            # Not through sys.stderr, whose lock a blocked write would hold at the end.
            left = left[os.write(sys.stderr.fileno(), left) :]
