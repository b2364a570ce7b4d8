"""The watch of the asyncio API: an endless iterator of changes.

The protocol (resuming, reassembly, credit) is in `watches.py`.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Generator
from datetime import timedelta
from types import TracebackType

import attrs

from coord.aliases import Duration, refuses_bare_ms, to_ms
from coord.client.sans_io.watches import BatchReceipt
from coord.errors import CoordError, ErrorCode, Misuse, error_from
from coord.protocol.model import Event


@attrs.frozen(slots=True)
class WatchBatch:
    """The changes of one or more complete revisions, in order.

    Attributes:
        events: the changes; empty only for progress reports, if requested.
        revision: all changes up to this revision have been delivered. A new watch from `revision` +
            1 continues without gaps or duplicates.
    """

    events: tuple[Event, ...]
    revision: int


class Watch:
    """An async iterator that yields changes to keys as WatchBatch. Created by `Client.watch`.

    It survives disconnects and leader changes: every event arrives once, in order. It ends when
    cancelled, when the client is closed, or when the iteration raises an error:

    * HistoryCompacted (a Refused, with `compact_revision`): required history was compacted, so
      events are missing. Read the keys again, and start a new watch after the revision of that
      read.

    `await watch` and `async with watch` wait until the watch is active, so that no later change is
    missed. If no node accepts it within the client's request timeout, they raise Unavailable and
    cancel the watch. Cancelling the wait also cancels the watch. Iterating waits without a time
    limit.
    """

    def __init__(self, feed: WatchFeed) -> None:
        self._feed = feed

    @property
    def revision(self) -> int:
        """The current revision when the watch was created; 0 before that."""
        return self._feed.revision

    @property
    def staleness(self) -> timedelta:
        """The time since the last message from a member that knows a leader.

        It is normally below about one second. It grows during an outage, and while the watch is
        paused because your code reads it too slowly.
        """
        return timedelta(milliseconds=self._feed.silent_ms())

    def __await__(self) -> Generator[object, None, Watch]:
        return self._stand().__await__()

    async def _stand(self) -> Watch:
        feed = self._feed
        try:
            async with asyncio.timeout(feed.timeout_ms / 1000.0):
                await feed.created.wait()
        except TimeoutError:
            feed.cancel()
            why = ": ".join(filter(None, ("no node accepted the watch", feed.explain())))
            raise error_from(ErrorCode.TIMED_OUT, why) from None
        except asyncio.CancelledError:
            # The caller may have no reference to it. Unread, it would keep a backlog for ever.
            feed.cancel()
            raise
        if feed.error is not None:
            raise feed.error
        return self

    async def __aenter__(self) -> Watch:
        return await self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.cancel()

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await self.take()
        if batch is None:
            raise StopAsyncIteration
        return batch

    @property
    def ended(self) -> bool:
        """Whether the watch has ended."""
        return self._feed.ended and not self._feed.batches

    @refuses_bare_ms("timeout")
    async def take(self, *, timeout: Duration | None = None) -> WatchBatch | None:
        """Return the next batch, or None if the timeout expires or the watch has ended.

        Raises:
            Refused: HistoryCompacted, or the reason why the cluster ended the watch. Every later
                call raises it again.
        """
        timeout_ms = to_ms("timeout", timeout)
        feed = self._feed
        if timeout_ms is None:
            await feed.wait()
        elif not feed.batches:
            try:
                async with asyncio.timeout(timeout_ms / 1000.0):
                    await feed.wait()
            except TimeoutError:
                return None
        if not feed.batches:
            if feed.error is not None:
                raise feed.error
            return None
        return feed.pop()

    def request_progress(self, revision: int = 0) -> None:
        """Request a batch that reports the watch's revision, even if nothing has changed.

        Args:
            revision: send the batch only after all changes up to this revision have been delivered.

        Raises:
            Misuse: the client has not connected yet; await the watch first.
        """
        if self._feed.ended:
            return
        if self._feed.request_progress is None:
            raise Misuse("await the watch before asking for progress")
        self._feed.request_progress(revision)

    async def cancel(self) -> None:
        """Stop the watch. Unread batches are dropped, and the iteration ends."""
        self._feed.cancel()


class WatchFeed:
    """The queue between the core and a Watch."""

    def __init__(self, timeout_ms: float, explain: Callable[[], str]) -> None:
        self.timeout_ms = timeout_ms
        self.explain = explain
        """Returns why no node accepts requests, if known."""
        self.batches: deque[tuple[WatchBatch, tuple[BatchReceipt, ...]]] = deque()
        self.created = asyncio.Event()
        self.error: CoordError | None = None
        self.ended = False
        self.revision = 0
        self.request_progress: Callable[[int], None] | None = None
        self.silent_ms: Callable[[], float] = float
        self._arrived = asyncio.Event()
        self._stop: Callable[[], None] | None = None
        self._consume: Callable[[BatchReceipt], None] | None = None

    def attach(self, stop: Callable[[], None], consume: Callable[[BatchReceipt], None]) -> None:
        """Set the functions that stop the watch and that report consumed batches."""
        self._stop = stop
        self._consume = consume

    # --- the core's side ---

    def stands(self, revision: int) -> None:
        """Note that the watch is active."""
        if not self.created.is_set():
            self.revision = revision
            self.created.set()

    def push(
        self, events: tuple[Event, ...], revision: int, receipts: tuple[BatchReceipt, ...]
    ) -> None:
        """Add whole revisions. An unread progress report is replaced by the next batch."""
        if self.batches and not self.batches[-1][0].events:
            self.batches.pop()
        self.batches.append((WatchBatch(events, revision), receipts))
        self._arrived.set()

    def end(self, error: CoordError | None) -> None:
        """Note the end of the watch."""
        self.ended = True
        self.error = error
        self.created.set()
        self._arrived.set()

    # --- the application's side ---

    async def wait(self) -> None:
        """Wait until there is a batch or an end."""
        while not self.batches and not self.ended:
            self._arrived.clear()
            await self._arrived.wait()

    def pop(self) -> WatchBatch:
        """Return the oldest batch, and report it as consumed."""
        batch, receipts = self.batches.popleft()
        self._give_back(receipts)
        return batch

    def cancel(self) -> None:
        """Cancel the watch."""
        waiting, self.batches = self.batches, deque()
        if not self.ended:
            self.end(None)
            if self._stop is not None:
                self._stop()
        for _, receipts in waiting:
            self._give_back(receipts)

    def _give_back(self, receipts: tuple[BatchReceipt, ...]) -> None:
        if self._consume is not None:
            for receipt in receipts:
                self._consume(receipt)
