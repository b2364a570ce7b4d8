"""A node without log, peers or sockets: a store that answers a client in the same process.

For tests and measurements of clients. It uses the real store, but has no durability, elections or
network. For one thread only, that of the client's event loop.
"""

import math
from collections import deque
from collections.abc import Callable

import attrs

from coord.errors import CoordError, ErrorCode
from coord.protocol.codec import client_frames, node_frames
from coord.protocol.frames import (
    PROTOCOL_VERSION,
    Batch,
    ClientFrame,
    Hello,
    HelloReply,
    NodeFrame,
    ReadFrame,
    ReadReply,
    WatchCancel,
    WatchCanceled,
    WatchCreate,
    WatchCreated,
    WatchEvents,
    WriteFrame,
    WriteReply,
)
from coord.protocol.ids import LogIndex
from coord.protocol.requests import Reply
from coord.store.state_machine import Store
from coord.store.watches import WatchSpec, select
from coord.transport.base import LinkEvent
from coord.transport.waker import Waker

CLUSTER = 5
NODE = 1


@attrs.define
class _Watch:
    number: int
    spec: WatchSpec
    next_revision: int


class InstantNode:
    """One store that serves any number of channels.

    Args:
        time_ms: cluster time; leases expire as it advances.
    """

    def __init__(self, time_ms: Callable[[], float]) -> None:
        self._time_ms = time_ms
        self._index = 0
        self.store = Store()
        self.channels: list[InstantChannel] = []
        self.frames_taken = 0

    def take(self, channel: InstantChannel, frame: ClientFrame) -> None:
        """Process one frame from a client immediately."""
        self.frames_taken += 1
        match frame:
            case WriteFrame():
                self._write(channel, frame)
            case ReadFrame():
                replies = tuple(self.store.read(op) for op in frame.ops)
                channel.say(ReadReply(frame.request, replies))
            case Hello():
                revision = self.store.revision
                channel.say(HelloReply(PROTOCOL_VERSION, CLUSTER, NODE, NODE, 1, revision, ()))
            case WatchCreate():
                spec = WatchSpec(
                    frame.key, frame.range_end, frame.prev_kv, frame.no_put, frame.no_delete
                )
                start = frame.start_revision or self.store.revision + 1
                channel.watches[frame.watch] = _Watch(frame.watch, spec, start)
                channel.say(WatchCreated(frame.watch, self.store.revision))
                self._send_watch_events(channel)
            case WatchCancel():
                channel.watches.pop(frame.watch, None)
            case _:
                pass  # flow control, which this node does not need

    def apply(self, frame: WriteFrame) -> tuple[Reply, ...]:
        """Apply writes as one entry, and notify every watch."""
        self._index += 1
        batch = Batch(int(self._time_ms()), (frame,))
        (replies,) = self.store.apply(LogIndex(self._index), batch).replies
        for channel in self.channels:
            self._send_watch_events(channel)
        return replies

    def _write(self, channel: InstantChannel, frame: WriteFrame) -> None:
        channel.say(WriteReply(frame.writer, frame.first_seq, NODE, self.apply(frame)))

    def _send_watch_events(self, channel: InstantChannel) -> None:
        for watch in list(channel.watches.values()):
            first = watch.next_revision
            last = self.store.revision
            if first > last:
                continue
            try:
                revisions = self.store.events(first, last)
            except CoordError:
                del channel.watches[watch.number]
                channel.say(
                    WatchCanceled(watch.number, self.store.compact_revision, ErrorCode.COMPACTED)
                )
                continue
            watch.next_revision = last + 1
            matching_events = [*select(watch.spec, events) for events in revisions]
            if matching_events:
                channel.say(WatchEvents((watch.number,), last, False, tuple(matching_events)))


class InstantChannel:
    """A client's channel to an InstantNode.

    Args:
        node: the node that answers; None for an unused address.
    """

    signals_once = False
    is_transferring = False
    fault = ""
    due_ms = math.inf

    def __init__(self, node: InstantNode | None) -> None:
        self._node = node
        self._inbox: deque[bytes] = deque()
        self._events = [LinkEvent.UP] if node is not None else []
        self._waker = Waker()
        self._waker.ring()
        self.watches: dict[int, _Watch] = {}
        if node is not None:
            node.channels.append(self)

    def cork(self, *, is_on: bool) -> None:
        """See LoopChannel; nothing is held back."""

    def filenos(self) -> tuple[int, ...]:
        """Return the descriptor that is readable while messages or events wait."""
        return (self._waker.descriptor,)

    def send(self, payload: bytes) -> bool:
        """Let the node process one frame; False if there is no node here."""
        if self._node is None:
            return False
        self._node.take(self, client_frames.decode(payload))
        return True

    def say(self, frame: NodeFrame) -> None:
        """Queue a frame for the client."""
        self._inbox.append(node_frames.encode(frame))
        self._waker.ring()

    def receive(self, max_messages: int) -> list[bytes]:
        """Return the waiting messages."""
        messages = [self._inbox.popleft() for _ in range(min(max_messages, len(self._inbox)))]
        if not self._inbox:
            self._waker.hush()
        return messages

    def pending(self) -> bool:
        """Whether messages wait; the descriptor also shows that."""
        return False

    def link_events(self) -> list[LinkEvent]:
        """Return the connection's events."""
        events = self._events
        self._events = []
        return events

    def cut(self) -> None:
        """Break the connection and reconnect; waiting messages are lost."""
        self._inbox.clear()
        self.watches.clear()
        self._events = [LinkEvent.DOWN, LinkEvent.UP]
        self._waker.ring()

    def close(self) -> None:
        """Disconnect from the node."""
        self._waker.close()
        if self._node is not None and self in self._node.channels:
            self._node.channels.remove(self)


@attrs.define
class InstantDialer:
    """Connects to instant nodes by address; an unknown address never answers."""

    nodes: dict[str, InstantNode]

    def dial(self, address: str) -> InstantChannel:
        """Connect."""
        return InstantChannel(self.nodes.get(address))

    def close(self) -> None:
        """Do nothing, because channels share no resources."""
