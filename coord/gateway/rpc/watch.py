"""The service Watch: a stream with many watches, whose answers are sent in one order.

- If no member is available, a new watch waits until one is.
- A progress request is answered as soon as all watches of its stream have caught up. If one of them
  has already sent newer events, each watch gets a notification of its own.
- With `progress_notify`, an idle watch is notified of the current revision every 5 seconds; etcd's
  default is 10 minutes.
- If a stream outlives its token and the gateway must log in again, the stream ends with
  `Unavailable`. Go's client then gets a new token and resumes its watches.
"""

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator

import attrs

from coord.aio import Watch as ClusterWatch
from coord.aio import WatchBatch
from coord.errors import ERROR_TEXT, CoordError, ErrorCode, HistoryCompacted
from coord.gateway.caller import Caller
from coord.gateway.callers import invalid_token
from coord.gateway.faults import PREFIX, Code, Fault, fault_of
from coord.gateway.messages import Message, etcdserverpb
from coord.gateway.rpc.events import PIECE_BYTES_MAX, EventEncoder, in_pieces

ROOM_BYTES = 256 * 1024  # maximum size for one reader

# Interval of progress notifications on idle watches. With etcd's ten minutes, clients would resume
# from revisions that are compacted by then.
PROGRESS_S = 5.0
_CREATIONS_MAX = 1000  # maximum number of unanswered requests on one stream
# The event filters of etcd's WatchCreateRequest.
_NO_PUT = 0
_NO_DELETE = 1
_NO_WATCH = -1

_Response = etcdserverpb.WatchResponse


class Outbox:
    """Encoded messages in order; an async iterator that ends when closed and empty."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[bytes, ...]] = deque()
        self._bytes = 0
        self._is_closed = False
        self._arrived = asyncio.Event()
        self._has_room = asyncio.Event()
        self._has_room.set()

    @property
    def has_room(self) -> bool:
        """Whether more should be added; urgent messages are accepted anyway."""
        return self._has_room.is_set()

    async def room(self) -> None:
        """Wait until the reader has consumed enough."""
        await self._has_room.wait()

    def put(self, *parts: bytes) -> None:
        """Add a message, in parts that may be shared with other streams."""
        self._waiting.append(parts)
        self._bytes += sum(map(len, parts))
        if self._bytes >= ROOM_BYTES:
            self._has_room.clear()
        self._arrived.set()

    def close(self) -> None:
        """End the iteration after the queued messages."""
        self._is_closed = True
        self._arrived.set()

    def __aiter__(self) -> Outbox:
        return self

    async def __anext__(self) -> bytes:
        while not self._waiting:
            if self._is_closed:
                raise StopAsyncIteration
            self._arrived.clear()
            await self._arrived.wait()
        message = b"".join(self._waiting.popleft())
        self._bytes -= len(message)
        if self._bytes < ROOM_BYTES:
            self._has_room.set()
        return message


@attrs.define(eq=False)
class _Watcher:
    """One watch of a stream.

    `complete` is the revision up to which its reader has been sent everything, and
    `reported_revision` the newest one that the reader has seen.
    """

    number: int
    request: Message
    watch: ClusterWatch
    complete: int
    reported_revision: int = 0
    spoke_s: float = 0.0  # when it last sent a response, on the monotonic clock
    is_canceled: bool = False
    following: asyncio.Task[None] | None = None


class Watch:
    """Follows keys."""

    def __init__(self, progress_s: float = PROGRESS_S) -> None:
        self._progress_s = progress_s
        self._encoder = EventEncoder()

    async def watch(
        self, requests: AsyncIterator[list[Message]], caller: Caller
    ) -> AsyncIterator[bytes]:
        """Serve one stream until its client ends it; responses come encoded."""
        stream = _Stream(caller, self._encoder, self._progress_s)
        tasks = [
            asyncio.create_task(stream.take_requests(requests)),
            asyncio.create_task(stream.answer_creations()),
        ]
        try:
            async for response in stream.outbox:
                yield response
            if stream.fault is not None:
                raise stream.fault
            await tasks[0]  # reading requests has failed; raise its error
        finally:
            for task in tasks:
                task.cancel()
            await stream.close()
            await asyncio.gather(*tasks, return_exceptions=True)


class _Stream:
    """The watches of one stream, and the responses still to be sent."""

    def __init__(self, caller: Caller, encoder: EventEncoder, progress_s: float) -> None:
        self._caller = caller
        self._member = caller.member
        self._encoder = encoder
        self._progress_s = progress_s
        self._watchers: dict[int, _Watcher] = {}
        self._creations: asyncio.Queue[_Watcher | str] = asyncio.Queue(_CREATIONS_MAX)
        self._next_number = 0
        self._was_let_in = False
        # Progress requests are answered in rounds, each for the requests that came before it.
        self._asked = 0  # requests for the next round
        self._answers_due = 0  # requests of this round
        self._wanted = 0  # the revision that this round must reach
        self._behind: set[_Watcher] = set()  # those that have not reported it yet
        self.outbox = Outbox()
        self.fault: Fault | None = None
        """Why the outbox was closed, if not because of a request."""

    async def close(self) -> None:
        """End every watch."""
        for watcher in list(self._watchers.values()):
            await self._drop(watcher)

    async def _drop(self, watcher: _Watcher) -> None:
        self._forget(watcher)
        watcher.is_canceled = True
        if watcher.following is not None:
            watcher.following.cancel()
        # Also if nothing follows it yet: unread, it would block the watches of all streams.
        await watcher.watch.cancel()

    def _forget(self, watcher: _Watcher) -> None:
        if self._watchers.get(watcher.number) is watcher:
            del self._watchers[watcher.number]
        self._behind.discard(watcher)

    # --- what the client says ---

    async def take_requests(self, requests: AsyncIterator[list[Message]]) -> None:
        """Process the client's requests. Its watches continue after the last request."""
        try:
            async for together in requests:
                for request in together:
                    await self.outbox.room()
                    await self._take(request)
        except BaseException:
            self.outbox.close()
            raise

    async def _take(self, request: Message) -> None:
        kind = request.WhichOneof("request_union")
        if kind == "create_request":
            await self._create(request.create_request)
        elif kind == "cancel_request":
            await self._cancel(request.cancel_request.watch_id)
        elif kind == "progress_request":
            self._asked += 1
            self._request_progress()  # again: the member may have been behind
            self._send_progress()

    async def _create(self, request: Message) -> None:
        number = request.watch_id
        if request.start_revision < 0:
            await self._creations.put(f"{PREFIX}{ERROR_TEXT[ErrorCode.COMPACTED]}")
            return
        if number and number in self._watchers:
            await self._creations.put("mvcc: duplicate watch ID provided on the WatchStream")
            return
        end = request.range_end
        if end and end != b"\0" and (request.key or b"\0") >= end:
            await self._creations.put("mvcc: watcher range is empty")
            return
        if not number:
            while self._next_number in self._watchers:
                self._next_number += 1
            number = self._next_number
            self._next_number += 1
        start = request.start_revision
        watcher = _Watcher(number, request, self._watch(request, start), start - 1)
        self._watchers[number] = watcher
        await self._creations.put(watcher)

    def _watch(self, request: Message, start: int) -> ClusterWatch:
        return self._caller.client.watch(
            request.key or b"\0",
            range_end=request.range_end,
            start_revision=start,
            prev_kv=request.prev_kv,
            no_put=_NO_PUT in request.filters,
            no_delete=_NO_DELETE in request.filters,
            progress=request.progress_notify,
        )

    def _watch_again(self, watcher: _Watcher) -> None:
        watcher.watch = self._watch(watcher.request, watcher.complete + 1)
        if watcher in self._behind:
            watcher.watch.request_progress(self._wanted)

    async def _cancel(self, number: int) -> None:
        watcher = self._watchers.get(number)
        if watcher is None:
            return
        was_created = watcher.following is not None
        await self._drop(watcher)
        if was_created:
            self._respond(number, canceled=True)
        self._send_progress()

    # --- what the client hears ---

    def _respond(self, number: int, revision: int = 0, **fields: object) -> None:
        header = self._member.header(revision or self._member.revision)
        response = _Response(header=header, watch_id=number, **fields)
        self.outbox.put(response.SerializeToString())

    async def answer_creations(self) -> None:
        """Confirm each created watch, in the order of the requests."""
        while True:
            created = await self._creations.get()
            if isinstance(created, str):
                self._respond(_NO_WATCH, created=True, canceled=True, cancel_reason=created)
                continue
            try:
                await self._wait_until_accepted(created)
            except HistoryCompacted as error:
                self._respond(created.number, created=True)
                self._end(created, error)
                continue
            except CoordError as error:
                self._refuse(created, error)
                continue
            self._stands(created)

    async def _wait_until_accepted(self, watcher: _Watcher) -> None:
        """Wait until a member has the watch, however long: clients do not repeat a refused one."""
        while not watcher.is_canceled:
            try:
                await watcher.watch
            except CoordError as error:
                if error.code is not ErrorCode.TIMED_OUT:
                    raise
                if not watcher.is_canceled:
                    self._watch_again(watcher)
            else:
                return

    def _refuse(self, watcher: _Watcher, error: CoordError) -> None:
        is_logged_out = error.code is ErrorCode.LOG_IN_FAILED
        if is_logged_out and self._was_let_in:
            self._ask_for_log_in()
            return
        self._forget(watcher)
        fault = invalid_token() if is_logged_out else fault_of(error)
        reason = f"rpc error: code = {fault.code.shown} desc = {fault.text}"
        self._respond(_NO_WATCH, created=True, canceled=True, cancel_reason=reason)
        self._send_progress()

    def _ask_for_log_in(self) -> None:
        """End a stream that has outlived its token, so that clients resume with a new one."""
        self.fault = Fault(Code.UNAVAILABLE, "the token of this stream is no longer valid")
        self.outbox.close()

    def _stands(self, watcher: _Watcher) -> None:
        """Confirm a watch that a member has accepted, and start forwarding its events."""
        self._was_let_in = True
        # Clients resume from this revision, so it must not be newer than the watch.
        self._respond(watcher.number, watcher.watch.revision, created=True)
        if watcher.is_canceled:
            self._respond(watcher.number, canceled=True)
            return
        if watcher.complete < 0:
            watcher.complete = watcher.watch.revision
        watcher.spoke_s = time.monotonic()
        watcher.following = asyncio.create_task(self._follow(watcher))

    async def _follow(self, watcher: _Watcher) -> None:
        """Forward the events of a watch until it ends."""
        try:
            while await self._hand_on(watcher):
                # Kept here, events would fill the connection shared by all watches. The cluster
                # keeps them until this reader has sent the earlier ones.
                await watcher.watch.cancel()
                await self.outbox.room()
                self._watch_again(watcher)
        except CoordError as error:
            self._end(watcher, error)

    async def _hand_on(self, watcher: _Watcher) -> bool:
        """Forward events; return True when the outbox is full, False when the watch has ended."""
        async for batch in watcher.watch:
            if not batch.events:
                self._on_progress(watcher, batch.revision)
            elif self.outbox.has_room:
                self._send(watcher, batch)
            else:
                watcher.complete = batch.events[0].kv.mod_revision - 1
                return True
            watcher.complete = batch.revision
            if watcher in self._behind and batch.revision >= self._wanted:
                self._behind.remove(watcher)
                self._send_progress()
        return False

    def _send(self, watcher: _Watcher, batch: WatchBatch) -> None:
        self._member.saw(batch.revision)
        watcher.reported_revision = batch.events[-1].kv.mod_revision
        head = _Response(
            header=self._member.header(watcher.reported_revision), watch_id=watcher.number
        )
        encoded = self._encoder.encode(batch.events)
        if watcher.request.fragment and len(encoded) > PIECE_BYTES_MAX:
            *pieces, encoded = in_pieces(batch.events)
            head.fragment = True
            for piece in pieces:
                self.outbox.put(head.SerializeToString(), piece)
            head.fragment = False
        self.outbox.put(head.SerializeToString(), encoded)
        watcher.spoke_s = time.monotonic()

    def _on_progress(self, watcher: _Watcher, revision: int) -> None:
        self._member.saw(revision)
        is_due = time.monotonic() - watcher.spoke_s >= self._progress_s
        if watcher.request.progress_notify and is_due and self.outbox.has_room:
            watcher.spoke_s = time.monotonic()
            watcher.reported_revision = revision
            self._respond(watcher.number, revision)

    def _request_progress(self) -> None:
        for watcher in self._behind:
            watcher.watch.request_progress(self._wanted)

    def _send_progress(self) -> None:
        """Finish the round of progress requests if no watch is behind, and begin the next one."""
        while (self._answers_due or self._asked) and not self._behind:
            if self._answers_due:
                self._answer_progress()
            self._answers_due = min(self._asked, _CREATIONS_MAX)
            self._asked = 0
            if self._answers_due:
                self._wanted = self._member.revision
                watchers = self._watchers.values()
                # A watch that is complete beyond that revision need not report.
                self._behind = {watcher for watcher in watchers if watcher.complete <= self._wanted}
                self._request_progress()

    def _answer_progress(self) -> None:
        """Name a revision from which clients can resume without gaps and without duplicates."""
        watchers = self._watchers.values()
        newest = self._member.revision
        common = min([newest, *(watcher.complete for watcher in watchers)])
        if common >= max([self._wanted, *(watcher.reported_revision for watcher in watchers)]):
            for _ in range(self._answers_due):
                self._respond(_NO_WATCH, common)
            return
        for watcher in watchers:  # no revision fits all
            if watcher.following is not None and self._wanted <= watcher.complete <= newest:
                self._respond(watcher.number, watcher.complete)

    def _end(self, watcher: _Watcher, error: CoordError) -> None:
        """Report a watch that has ended with an error."""
        if error.code is ErrorCode.LOG_IN_FAILED:
            self._ask_for_log_in()
            return
        self._forget(watcher)
        if isinstance(error, HistoryCompacted):
            header = self._member.header_now()
            header.revision = 0
            response = _Response(
                header=header,
                watch_id=watcher.number,
                canceled=True,
                compact_revision=error.compact_revision,
            )
            self.outbox.put(response.SerializeToString())
        else:
            self._respond(watcher.number, canceled=True, cancel_reason=fault_of(error).text)
        self._send_progress()
