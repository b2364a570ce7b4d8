"""Serves the watches of this node's clients, from new entries or from history.

A watch is live (it gets the events of each applied entry at once) or lagging (it reads its events
from history in parts, until it has caught up). Events are never dropped: if a client is too slow,
its watches become lagging. Only compaction ends a lagging watch, and the client is informed.
Lagging watches of clients that cannot receive more cost nothing. The events of an entry are encoded
once for all live watches with the same options.

A watch from now first waits for a read index, like a linearizable read, and starts after that
entry. This node's own revision would be too low while it is behind or has no leader.
"""

from collections import Counter, OrderedDict, deque
from itertools import chain

import attrs
import msgspec

from coord.errors import CoordError, ErrorCode
from coord.node.clients.guard import Guard
from coord.node.clients.watch_frames import encode_events, encode_frame, events_bytes
from coord.node.clients.watch_history import Position, next_part
from coord.node.settings import NodeSettings
from coord.protocol.codec import node_frames
from coord.protocol.frames import WatchCanceled, WatchCreate, WatchCreated, WatchProgress
from coord.protocol.ids import LogIndex, Revision
from coord.protocol.requests import ErrorReply
from coord.store.snapshots.revision_clock import is_from_replaced_store
from coord.store.state_machine import Store
from coord.store.watches import EventBatch, WatchIndex, WatchSpec
from coord.transport.base import ClientListener, SendResult
from coord.transport.beat import next_beat_ms

_SAFE_EVENTS = 16  # this many events always fit into one message
_WATCH_STEPS = 4  # fixed cost of processing a watch, expressed in changes
_RECENT_ENTRIES = 256  # more than are usually applied while a read index is on its way


class _Watch(msgspec.Struct):
    """A watch: live while it has a serial number in the index, otherwise lagging.

    `position` is meaningful while it lags.
    """

    spec: WatchSpec
    progress: bool
    position: Position
    serial: int = 0
    waiting_request: WatchCreate | None = None
    """The request of a watch from now, until it has started; it is neither live nor lagging."""


class _Stream(msgspec.Struct):
    """The watches of one connection, and what its client has consumed."""

    heard_ms: float
    watches: dict[int, _Watch] = msgspec.field(default_factory=dict)
    behind: OrderedDict[int, None] = msgspec.field(default_factory=OrderedDict)
    """Lagging watches, in order of processing."""
    in_pieces: int | None = None
    """The watch that has received part of a large revision, and is processed next."""
    sent_bytes: int = 0
    consumed_bytes: int = 0


class Streams:
    """Every watch of every connected client of this node."""

    def __init__(self, settings: NodeSettings, clients: ClientListener, guard: Guard) -> None:
        self._settings = settings
        self._clients = clients
        self._guard = guard
        self._streams: dict[bytes, _Stream] = {}
        self._index = WatchIndex()
        self.event_count = 0
        """How many events live watches have got."""
        self._owners: dict[int, tuple[bytes, int]] = {}
        """Connection and watch number by serial number in the index; only live watches."""
        self._last_serial = 0
        self._movable: OrderedDict[bytes, None] = OrderedDict()
        """Connections with lagging watches that can receive more, in order of processing."""
        self._early: dict[tuple[bytes, int], int] = {}
        """Watches that start at a future revision."""
        self._next_early = 0  # the least of them
        self._recent_entries: deque[tuple[int, int]] = deque(maxlen=_RECENT_ENTRIES)
        """The index and first revision of the last entries that have changed keys."""
        self._notices: dict[tuple[bytes, int], WatchCanceled] = {}
        """Notifications of ended watches that did not fit into the queue."""
        self.progress_at_ms = 0.0
        self.refused: Counter[int] = Counter()
        """Watches that were refused, by the code of the error."""

    @property
    def count(self) -> int:
        """Number of watches."""
        return sum([len(stream.watches) for stream in list(self._streams.values())])

    @property
    def is_watched(self) -> bool:
        """Whether a client waits for changes here."""
        return bool(self._owners or self._movable)

    @property
    def lagging_count(self) -> int:
        """Watches that catch up from history."""
        return sum([len(stream.behind) for stream in list(self._streams.values())])

    def can_move(self, store: Store) -> bool:
        """Whether pump() has work: a lagging watch whose client can receive more."""
        return bool(self._notices or self._movable or (self._early and self._has_early(store)))

    def create(self, route: bytes, request: WatchCreate, store: Store, now_ms: float) -> None:
        """Accept a watch, or refuse it with a WatchCanceled that has the reason.

        A watch from now then `awaits_index`. Any other starts immediately.
        """
        wish, denied = self._guard.authorize_watch(route, request)
        if self._guard.is_in_doubt:
            denied = ErrorReply(int(ErrorCode.NO_LEADER), "this member is still catching up")
        if denied is not None:
            self._end(route, wish.watch)
            self._refuse(route, wish.watch, ErrorCode(denied.code), denied.detail)
            return
        if route not in self._streams and len(self._streams) >= self._settings.clients_max:
            detail = f"{self._settings.clients_max} clients already have watches on this member"
            self._refuse(route, wish.watch, ErrorCode.TOO_MANY_REQUESTS, detail)
            return
        stream = self._streams.setdefault(route, _Stream(now_ms))
        # The same number again means that the client repeats its request after a lost answer.
        self._end(route, wish.watch)
        if len(stream.watches) >= self._settings.watches_per_client_max:
            most = self._settings.watches_per_client_max
            self._refuse(route, wish.watch, ErrorCode.TOO_MANY_WATCHES, f"at most {most}")
            return
        if wish.range_end not in (b"", b"\0") and wish.range_end <= wish.key:
            detail = "the range end must be after the key"
            self._refuse(route, wish.watch, ErrorCode.INVALID_OPTION, detail)
            return
        filters = (wish.no_put, wish.no_delete, wish.subfolder)
        spec = WatchSpec(wish.key, wish.range_end, wish.prev_kv, *filters)
        held = _Watch(spec, wish.progress, Position(self._first_revision(wish, store)))
        stream.watches[wish.watch] = held
        if wish.start_revision:
            self._start(route, WatchCreated(wish.watch, store.revision), store)
        else:
            held.waiting_request = request

    def _first_revision(self, wish: WatchCreate, store: Store) -> int:
        """Return the revision from which a new watch gets events."""
        settings = self._settings
        # A store that began empty has all changes since "revision 1" until it is compacted. Any
        # other early revision may come from a lost store, whose keys the client must forget.
        is_complete = not settings.lineage and store.compact_revision == settings.start_revision
        if wish.start_revision == 1 and is_complete:
            return settings.start_revision + 1
        return wish.start_revision

    def awaits_index(self, route: bytes, request: WatchCreate) -> bool:
        """Whether this request was accepted, and has not started, ended or been replaced."""
        stream = self._streams.get(route)
        held = stream.watches.get(request.watch) if stream is not None else None
        return held is not None and held.waiting_request is request

    def start_after(
        self, route: bytes, request: WatchCreate, index: LogIndex, store: Store
    ) -> None:
        """Start a watch from now after its read index, which the store must have reached."""
        if not self.awaits_index(route, request):
            return
        # Later entries may be applied already, such as a write that was sent behind the request.
        start = store.revision + 1
        for entry_index, first_revision in reversed(self._recent_entries):
            if entry_index <= index or first_revision <= store.compact_revision:
                break
            start = first_revision
        held = self._streams[route].watches[request.watch]
        held.waiting_request = None
        held.position = Position(start)
        self._start(route, WatchCreated(request.watch, Revision(start - 1)), store)

    def give_up(self, route: bytes, request: WatchCreate, code: ErrorCode) -> None:
        """Refuse a watch from now that gets no read index; its client tries another node."""
        if self.awaits_index(route, request):
            self._end(route, request.watch)
            self._refuse(route, request.watch, code, "")

    def _start(self, route: bytes, created: WatchCreated, store: Store) -> None:
        self._send(route, created)
        stream = self._streams.get(route)
        if stream is None:
            return  # the send found the connection gone
        start = stream.watches[created.watch].position.revision
        if start == store.revision + 1:
            self._go_live(route, created.watch)
        elif start <= store.revision:
            self._lag(route, stream, created.watch)
        elif is_from_replaced_store(start, store.revision):
            self._compacted(route, created.watch, store)  # so that the client reads again
        else:
            self._next_early = min(self._next_early, start) if self._early else start
            self._early[route, created.watch] = start

    def reauthorize(self) -> None:
        """End watches that are no longer permitted; call this after changes of permissions."""
        for route, stream in list(self._streams.items()):
            for watch, held in list(stream.watches.items()):
                spec = held.spec
                request, denied = self._guard.authorize_watch(
                    route, WatchCreate(watch, spec.key, spec.range_end)
                )
                if denied is not None:
                    self._end(route, watch)
                    self._refuse(route, watch, ErrorCode(denied.code), denied.detail)
                elif request.range_end != spec.range_end:
                    self._narrow(held, request.range_end)

    def _narrow(self, held: _Watch, range_end: bytes) -> None:
        held.spec = attrs.evolve(held.spec, range_end=range_end)
        if held.serial:
            self._index.remove(held.serial)
            self._index.add(held.serial, held.spec)

    def cancel(self, route: bytes, watch: int) -> None:
        """Stop a watch; an unknown one is ignored, as in etcd."""
        self._end(route, watch)

    def credit(self, route: bytes, consumed_bytes: int) -> None:
        """Note how much the client's application has consumed."""
        stream = self._streams.get(route)
        if stream is not None:
            stream.consumed_bytes = max(
                stream.consumed_bytes, min(consumed_bytes, stream.sent_bytes)
            )
            self._mark_ready(route, stream)

    def mark_active(self, route: bytes, now_ms: float) -> None:
        """Note a message from a client."""
        stream = self._streams.get(route)
        if stream is not None:
            stream.heard_ms = now_ms

    def expire_silent(self, now_ms: float) -> None:
        """End the watches of clients that have been silent for too long.

        The clients are informed: one that was only suspended creates its watches again.
        """
        since_ms = now_ms - self._settings.watch_silence_ms
        for route in [route for route, s in self._streams.items() if s.heard_ms < since_ms]:
            for watch in self._streams[route].watches:
                self._notices[route, watch] = WatchCanceled(
                    watch, 0, ErrorCode.TIMED_OUT, "the client was silent"
                )
            self.drop(route)
        self._send_notices()

    def drop(self, route: bytes) -> None:
        """Remove a closed connection and its watches."""
        stream = self._streams.pop(route, None)
        if stream is None:
            return
        self._movable.pop(route, None)
        for watch, held in stream.watches.items():
            self._leave_index(held)
            self._early.pop((route, watch), None)

    def publish(self, store: Store, first: int, last: int) -> None:
        """Send the events of the newly applied revisions `first` to `last` to the live watches."""
        if first > last:
            return
        self._recent_entries.append((store.applied_index, first))
        if not self._owners:
            return
        if first <= store.bulky_revision:
            self.all_fall_behind(Revision(first - 1))  # each watch then looks for its own events
            return
        try:
            revisions = store.unloaded_events(first, last, self._index.starts)
        except CoordError:
            # The entry that created these revisions also compacted them: history determines what
            # can still be sent.
            self.all_fall_behind(Revision(first - 1))
            return
        for sighting in self._index.match(chain.from_iterable(revisions)):
            self._fan_out(sighting, first, last)

    def _fan_out(self, sighting: EventBatch, first: int, last: int) -> None:
        is_large = len(sighting.events) > _SAFE_EVENTS and (
            events_bytes(sighting.events) > self._settings.watch_frame_bytes_max
        )
        encoded = msgspec.Raw() if is_large else encode_events(sighting.events)
        self.event_count += len(sighting.events) * len(sighting.watchers)
        owners = self._owners
        by_route: dict[bytes, list[int]] = {}
        for serial in sighting.watchers:
            if serial not in owners:
                continue  # its connection was found to be closed while sending to others
            route, watch = owners[serial]
            by_route.setdefault(route, []).append(watch)
        for route, watches in by_route.items():
            # Events too large for one frame are sent from history, in several frames.
            if is_large or not self._send_events(route, tuple(watches), last, encoded):
                self._fall_behind(route, watches, first)

    def _fall_behind(self, route: bytes, watches: list[int], first: int) -> None:
        stream = self._streams.get(route)
        if stream is None:
            return  # the send found the connection gone
        for watch in watches:
            held = stream.watches[watch]
            self._leave_index(held)
            held.position = Position(first)
            self._lag(route, stream, watch)

    def pump(self, store: Store) -> None:
        """Send the next part to lagging watches whose clients can receive more.

        Each call processes a limited amount of history, and the next one continues from there. A
        thousand watches that start far back must not block the loop, and one that cannot receive
        anything must not block the others.
        """
        if self._notices:
            self._send_notices()
        if self._early and self._has_early(store):
            self._take_early(store)
        left = 2 * self._settings.watch_batch_revisions_max
        waiting: list[bytes] = []  # within their window, but with a full queue
        while self._movable and left > 0:
            route, _ = self._movable.popitem(last=False)
            stream = self._streams[route]
            watch = next(iter(stream.behind))
            steps = self._catch_up(route, stream, watch, store)
            if steps is None:
                waiting.append(route)
                continue
            left -= _WATCH_STEPS + steps
            if route not in self._streams:
                continue  # a send found the connection gone
            if watch in stream.behind and stream.in_pieces is None:
                stream.behind.move_to_end(watch)
            self._mark_ready(route, stream)
        for route in waiting:
            if route in self._streams:
                self._mark_ready(route, self._streams[route])

    def _catch_up(self, route: bytes, stream: _Stream, watch: int, store: Store) -> int | None:
        """Send the next part to a watch; return the changes processed, None to try again later."""
        held = stream.watches[watch]
        settings = self._settings
        if held.position.revision < store.compact_revision:
            self._compacted(route, watch, store)
            return 0
        part = next_part(
            store, held.spec, held.position,
            settings.watch_batch_bytes_max, settings.watch_batch_revisions_max,
        )  # fmt: skip
        if part is None:
            return 2 * settings.watch_batch_revisions_max  # this call only sorted history
        begun = stream.in_pieces is not None
        # A revision that was started must be completed, even if no further events match.
        if part.events or (begun and not part.more):
            encoded = encode_events(part.events)
            if not self._send_events(route, (watch,), part.revision, encoded, part.more, begun):
                return None
            stream.in_pieces = watch if part.more else None
        held.position = part.following
        if part.following.revision == store.revision + 1:
            self._go_live(route, watch)
        return part.looked_at

    def _lag(self, route: bytes, stream: _Stream, watch: int) -> None:
        """Queue a lagging watch for processing."""
        stream.behind[watch] = None
        self._mark_ready(route, stream)

    def _mark_ready(self, route: bytes, stream: _Stream) -> None:
        """Queue a connection for processing if one of its watches can proceed."""
        # A revision sent in pieces is consumed as a whole, so the window opens only after its end.
        if stream.behind and (stream.in_pieces is not None or self._has_room(stream)):
            self._movable[route] = None

    def _has_early(self, store: Store) -> bool:
        return self._next_early <= store.revision + 1

    def _take_early(self, store: Store) -> None:
        """Activate watches whose first revision exists or comes next."""
        due = [key for key, start in self._early.items() if start <= store.revision + 1]
        for route, watch in due:
            del self._early[route, watch]
            self._lag(route, self._streams[route], watch)
        self._next_early = min(self._early.values(), default=0)

    def _compacted(self, route: bytes, watch: int, store: Store) -> None:
        self._end(route, watch)
        self._notices[route, watch] = WatchCanceled(
            watch, store.compact_revision, ErrorCode.COMPACTED
        )
        self._send_notices()

    def _send_notices(self) -> None:
        """Notify clients of ended watches; repeat later if the queue is full."""
        for (route, watch), notice in list(self._notices.items()):
            result = self._clients.send(route, node_frames.encode(notice))
            if result is not SendResult.BUSY:
                del self._notices[route, watch]
            if result is SendResult.GONE:
                self.drop(route)

    def all_fall_behind(self, revision: Revision) -> None:
        """Let every live watch catch up from after `revision`, because the store was replaced."""
        for route, stream in self._streams.items():
            live = [watch for watch, held in stream.watches.items() if held.serial]
            self._fall_behind(route, live, revision + 1)

    def send_progress(self, store: Store, now_ms: float) -> None:
        """Send progress to idle live watches that requested it."""
        if now_ms < self.progress_at_ms:
            return
        self.progress_at_ms = next_beat_ms(now_ms, self._settings.watch_progress_ms)
        for route, stream in list(self._streams.items()):
            watches = tuple(
                watch for watch, held in stream.watches.items() if held.serial and held.progress
            )
            if watches:
                self._send(route, WatchProgress(watches, store.revision))

    def send_progress_of(self, route: bytes, watches: tuple[int, ...], store: Store) -> None:
        """Send progress now to those of these watches that are live."""
        known = self._streams[route].watches if route in self._streams else {}
        if live := tuple(watch for watch in watches if watch in known and known[watch].serial):
            self._send(route, WatchProgress(live, store.revision))

    def _go_live(self, route: bytes, watch: int) -> None:
        held = self._streams[route].watches[watch]
        self._last_serial += 1
        held.serial = self._last_serial
        self._owners[held.serial] = (route, watch)
        self._streams[route].behind.pop(watch, None)
        self._index.add(held.serial, held.spec)

    def _leave_index(self, held: _Watch) -> None:
        if held.serial:
            self._index.remove(held.serial)
            del self._owners[held.serial]
            held.serial = 0

    def _end(self, route: bytes, watch: int) -> None:
        stream = self._streams.get(route)
        held = stream.watches.pop(watch, None) if stream is not None else None
        if held is not None:
            assert stream is not None
            self._leave_index(held)
            self._early.pop((route, watch), None)
            stream.behind.pop(watch, None)
            if stream.in_pieces == watch:
                stream.in_pieces = None
            if not stream.behind:
                self._movable.pop(route, None)

    def _refuse(self, route: bytes, watch: int, code: ErrorCode, detail: str) -> None:
        self.refused[code] += 1
        self._notices[route, watch] = WatchCanceled(watch, 0, code, detail)
        self._send_notices()

    def _has_room(self, stream: _Stream) -> bool:
        return stream.sent_bytes - stream.consumed_bytes < self._settings.watch_window_bytes

    def _send(self, route: bytes, frame: WatchCreated | WatchProgress) -> None:
        payload = node_frames.encode(frame)
        if self._clients.send(route, payload) is SendResult.GONE:
            self.drop(route)

    def _send_events(
        self,
        route: bytes,
        watches: tuple[int, ...],
        revision: int,
        events: msgspec.Raw,
        more: bool = False,
        begun: bool = False,
    ) -> bool:
        stream = self._streams.get(route)
        if stream is None or not (begun or self._has_room(stream)):
            return False
        payload = encode_frame(watches, revision, more, events)
        result = self._clients.send(route, payload)
        if result is SendResult.SENT:
            stream.sent_bytes += len(payload)
            if not self._has_room(stream) and stream.in_pieces is None:
                self._movable.pop(route, None)
            return True
        if result is SendResult.GONE:
            self.drop(route)
        return False
