"""Sends a log to the worker in pages, once it is too long for the record of its job.

A separate thread encodes and sends the pages. The job's own thread must not do that: a time limit
can raise an exception in the middle of a message, and codecs may block or write to the log.

Special cases:

- If several jobs run in one process, output from a job's threads is captured only if they were
  started with a `ThreadPoolExecutor` or `asyncio.to_thread`.
- Each job of a batch call stores a copy of the call's log. `--job-log-head` is divided by the
  number of jobs. A call of more than 256 jobs keeps only the end.
- Consecutive runs that snooze, or in which a durable function waits, share the last 4,000
  characters of their output. A run that prints more than that is stored as a long log.
- If the ends of a job's logs exceed 256 KiB together, the oldest are removed from its record.
"""

import contextlib
import functools
import os
import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue

import msgspec
from msgspec.structs import replace

from coord.process import forks
from coord.workers.child_protocol import LOG_PAGE_BYTES, PageChunk, Tail
from coord.workers.codecs.chain import OUTPUT, Codecs


class PageTarget(msgspec.Struct, frozen=True):
    """Where the pages of one run go.

    Attributes:
        run: the worker's number for the run.
        send: sends a message to the worker.
        head_bytes: how much of the beginning of the output is sent.
        function: the name of the job function.
        codecs: the codecs of the application, if it has any.
        pid: the process that runs the job. A process that the job forks must send nothing.
    """

    run: int
    send: Callable[[PageChunk], None]
    head_bytes: int
    function: str
    codecs: Codecs | None
    pid: int


class PagedTail(Tail):
    """The end of a run's output. If it has a target, a long output is also sent in pages."""

    target: PageTarget | None = None
    _outbox: _Outbox | None = None
    _paged_offset = 0
    """The offset up to which pages have been made."""

    def add(self, data: bytes) -> None:
        """Append output, paging the beginning of a long log before it leaves the tail."""
        self._kept += data
        if len(self._kept) > self._bytes_max:
            self._page_head()
            if len(self._kept) > 2 * self._bytes_max:
                with self._lock:
                    self._shorten()

    def finish(self, recorded_bytes_max: int | None = None) -> None:
        """Send all remaining pages, and return when they are sent. Further calls do nothing.

        Args:
            recorded_bytes_max: how much the job's record keeps, if that is less than usual.
        """
        target = self.target
        if target is None or not self._kept or target.pid != forks.pid:
            return
        recorded_bytes = min(self._bytes_max, recorded_bytes_max or self._bytes_max)
        with self._lock:
            if self._outbox is None and self.written - self._first <= recorded_bytes:
                return
            self._shorten()
            self.target = None
            end = self.written
            while end - self._next_start() > LOG_PAGE_BYTES:
                self._make_page(target, end)
            outbox = self._make_page(target, end, is_last=True)
        outbox.flush()

    def _shorten(self) -> None:
        self._page_head()
        super()._shorten()

    def _page_head(self) -> None:
        """Queue pages for the beginning of a long log; the rest fits in the tail."""
        target = self.target
        written = self.written
        step_bytes = min(LOG_PAGE_BYTES, self._bytes_max)
        if target is None or written - self._paged_offset < step_bytes:
            return
        head_end = self._first + target.head_bytes
        is_short = written - self._first <= self._bytes_max
        if is_short or self._paged_offset >= head_end or target.pid != forks.pid:
            return
        with self._lock:
            while self._next_start() < min(head_end, written - step_bytes + 1):
                self._make_page(target, head_end).flush_soon()

    def _next_start(self) -> int:
        """Return the byte offset at which the next page starts."""
        return max(self._paged_offset, self._first, self._dropped)

    def _make_page(self, target: PageTarget, end: int, *, is_last: bool = False) -> _Outbox:
        """Queue the next page, up to the offset `end` at most, and return the outbox."""
        if self._outbox is None:
            self._outbox = _Outbox(target)
        start = self._next_start()
        end = min(end, start + LOG_PAGE_BYTES)
        data = bytes(self._kept[start - self._dropped : end - self._dropped])
        self._outbox.pages.append(PageChunk(target.run, start, data, is_last, self._first))
        self._paged_offset = start + len(data)
        return self._outbox


class _Outbox:
    """The unsent pages of one run. `PageTarget.head_bytes` limits their size."""

    def __init__(self, target: PageTarget) -> None:
        self.pages = deque[PageChunk]()
        self._target = target
        self._send_lock = threading.RLock()

    def flush_soon(self) -> None:
        """Ask the sender thread to send the pending pages."""
        with contextlib.suppress(RuntimeError):  # no thread can start, so `finish` sends the pages
            _sender_queue(self._target.pid).put(self)

    def flush(self) -> None:
        """Send the pending pages on this thread; after an error, drop the remaining ones."""
        with self._send_lock:
            while self.pages:
                try:
                    self._target.send(self._encode(self.pages.popleft()))
                except Exception as error:  # noqa: BLE001 - a job must not fail because of its log
                    self.pages.clear()
                    _write_to_worker_log(
                        f"coord: a part of a job's log was dropped: {type(error).__name__}\n"
                    )

    def _encode(self, page: PageChunk) -> PageChunk:
        codecs = self._target.codecs
        if codecs is None or not codecs.covers_output:
            return page
        encoded = codecs.encode(self._target.function, OUTPUT, page.data)
        return replace(page, data=b"", encoded=encoded) if isinstance(encoded, str) else page


def _write_to_worker_log(line: str) -> None:
    """Write to the worker's log, without adding to the log of a job."""
    with contextlib.suppress(OSError):  # the worker has exited
        os.write(2, line.encode())


@functools.cache
def _sender_queue(pid: int) -> SimpleQueue[_Outbox]:
    """Start the sending thread of a process, and return its queue."""
    outboxes = SimpleQueue[_Outbox]()

    def send_pages() -> None:
        while True:
            outboxes.get().flush()

    threading.Thread(target=send_pages, name="log pages", daemon=True).start()
    return outboxes
