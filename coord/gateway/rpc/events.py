"""Encodes events once for all watches that receive the same ones."""

import operator
from collections.abc import Iterator

from coord.gateway.messages import Message, etcdserverpb, mvccpb
from coord.gateway.rpc.txn import key_value
from coord.protocol.model import Event, EventKind

PIECE_BYTES_MAX = 2 * 1024 * 1024  # maximum size of a response before it is split

_Response = etcdserverpb.WatchResponse
_Event = mvccpb.Event
_KeyValue = mvccpb.KeyValue


class EventEncoder:
    """Caches the last encoded events, because several watches often receive the same ones."""

    def __init__(self) -> None:
        self._events: tuple[Event, ...] = ()
        self._encoded = b""

    def encode(self, events: tuple[Event, ...]) -> bytes:
        """Return the part of a WatchResponse that holds `events`."""
        last = self._events
        if len(events) != len(last) or any(map(operator.is_not, events, last, strict=False)):
            self._encoded = _encoded(events)
            self._events = events
        return self._encoded


def in_pieces(events: tuple[Event, ...]) -> Iterator[bytes]:
    """Encode events in pieces of at most PIECE_BYTES_MAX; a larger event is a piece of its own."""
    piece: list[bytes] = []
    size_bytes = 0
    for event in events:
        encoded = _encoded((event,))
        if piece and size_bytes + len(encoded) > PIECE_BYTES_MAX:
            yield b"".join(piece)
            piece = []
            size_bytes = 0
        piece.append(encoded)
        size_bytes += len(encoded)
    yield b"".join(piece)


def _encoded(events: tuple[Event, ...]) -> bytes:
    # Separately encoded fields form one message when joined.
    encoded: bytes = _Response(events=[_message(event) for event in events]).SerializeToString()
    return encoded


def _message(event: Event) -> Message:
    prev_kv = None if event.prev_kv is None else key_value(event.prev_kv)
    if event.kind is EventKind.PUT:
        return _Event(kv=key_value(event.kv), prev_kv=prev_kv)
    kv = _KeyValue(key=event.kv.key, mod_revision=event.kv.mod_revision)
    return _Event(type=int(EventKind.DELETE), kv=kv, prev_kv=prev_kv)
