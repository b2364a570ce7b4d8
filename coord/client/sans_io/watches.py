"""Creates watches on nodes, and again after each disconnect, from exactly where they were complete.

Each time a watch is created, it gets a new number, so that late messages of an old connection are
recognized. A watch delivers only whole revisions; parts of a revision wait until it is complete.

A node sends only a limited amount beyond the bytes that the client has reported, for all watches of
a connection together. So bytes are reported as they arrive, and a watch whose reader is behind is
paused instead: it is cancelled on its node, and created again once its backlog has been read.
"""

from collections import OrderedDict
from typing import Protocol

import attrs
import msgspec

from coord.client.config.settings import Settings
from coord.client.sans_io.answers import error_of, is_passing
from coord.client.sans_io.backoff import Pacing
from coord.client.sans_io.routes import REPLACED, Routes, Wire
from coord.errors import CoordError, ErrorCode, HistoryCompacted
from coord.protocol import limits
from coord.protocol.codec import client_frames
from coord.protocol.frames import (
    WatchCancel,
    WatchCanceled,
    WatchCreate,
    WatchCreated,
    WatchCredit,
    WatchEvents,
    WatchProgress,
)
from coord.protocol.model import Event

# Received bytes are reported at least this often.
CREDIT_STEP_BYTES = limits.WATCH_WINDOW_BYTES // 8
# More watches wait to be created, so that they do not fill the connection ahead of renewals.
UNCONFIRMED_MAX = 1024
# With this many full backlogs in all, a watch is paused as soon as it has two unread batches.
BACKLOGS_MAX = 8


class Meter(msgspec.Struct, eq=False):
    """The state of the watches on one connection."""

    address: str
    consumed_bytes: int = 0
    told_bytes: int = 0
    open_receipts: int = 0
    """How many of its frames are in a backlog."""
    confirmed: int = 0
    """Number of the last watch confirmed by the node, which creates them roughly in order."""
    confirmed_at_tick: int = 0
    moved_ms: float = 0.0
    """When the last progress in creating watches was seen."""

    @property
    def has_step(self) -> bool:
        """Whether to report the consumed bytes to the node at once."""
        return self.consumed_bytes - self.told_bytes >= CREDIT_STEP_BYTES

    @property
    def is_worth_telling(self) -> bool:
        """Whether to report the consumed bytes with the next tick."""
        return self.consumed_bytes > self.told_bytes


class Receipt(msgspec.Struct, eq=False):
    """Events that stay in memory until the last of their watches has consumed them."""

    meter: Meter
    size_bytes: int
    left: int = 0


class BatchReceipt(msgspec.Struct, eq=False):
    """The part that one batch has in the backlog of its watch."""

    watch: HeldWatch
    arrival: Receipt


class WatchSink(Protocol):
    """Receives the events of a watch."""

    def stands(self, revision: int) -> None:
        """The watch is active; events after `revision` follow."""
        ...

    def push(
        self, events: tuple[Event, ...], revision: int, receipts: tuple[BatchReceipt, ...]
    ) -> None:
        """Receive whole revisions, complete up to `revision`; return `receipts` once consumed."""
        ...

    def end(self, error: CoordError) -> None:
        """The watch has ended."""
        ...


class HeldWatch(msgspec.Struct, eq=False):
    """A watch, across reconnects.

    Attributes:
        wish: the request.
        next_revision: the first revision that was not delivered yet; 0 for "from now on".
        number: current number on its node; 0 while it has none.
        address: address of its node.
        step_at_ms: when to create it (again), or to check whether the node has confirmed it.
        attempts: number of consecutive failures.
        timeouts: how many of them were for lack of an answer.
        pieces: events of an incomplete revision, and `receipts` those of their frames.
        wanted: progress was requested, of at least this revision; 0 if not.
        backlog_bytes: size of the batches that were delivered and not consumed yet.
        is_paused: it stays cancelled on its node until the backlog is consumed.
        heard_ms: when a node that knew a leader last sent something for it.
    """

    wish: WatchCreate
    sink: WatchSink
    next_revision: int
    number: int = 0
    address: str = ""
    last_address: str = ""
    step_at_ms: float = 0.0
    attempts: int = 0
    pieces: list[Event] = msgspec.field(default_factory=list)
    receipts: list[Receipt] = msgspec.field(default_factory=list)
    wanted: int = 0
    timeouts: int = 0
    backlog_bytes: int = 0
    is_paused: bool = False
    heard_ms: float = 0.0


class WatchTable:
    """All watches of one client."""

    def __init__(self, settings: Settings, routes: Routes, wire: Wire) -> None:
        # The caller waits for one timeout; within it, a second node must get its turn.
        attempt_ms = min(settings.attempt_ms, settings.timeout_ms / 2)
        self._settings = attrs.evolve(settings, attempt_ms=attempt_ms)
        self._routes = routes
        self._wire = wire
        self._pacing = Pacing(self._settings)
        self._held: dict[int, HeldWatch] = {}  # by current number
        self._unconfirmed: dict[int, HeldWatch] = {}  # those not confirmed yet
        self._unplaced: list[HeldWatch] = []
        self._queued: OrderedDict[HeldWatch, None] = OrderedDict()  # until others are confirmed
        self._parked: dict[HeldWatch, None] = {}  # paused, and without a node
        self._backlog_bytes = 0
        self._meters: dict[str, Meter] = {}
        self._number = 0
        self._cancelled: list[tuple[str, WatchCancel]] = []  # messages to send with the next tick

    @property
    def is_waiting(self) -> bool:
        """Whether a watch is not confirmed, or messages must be sent with the next tick."""
        return (
            bool(self._unplaced)
            or bool(self._queued)
            or bool(self._unconfirmed)
            or bool(self._cancelled)
            or any(meter.is_worth_telling for meter in self._meters.values())
        )

    def __len__(self) -> int:
        return len(self._held) + len(self._unplaced) + len(self._queued) + len(self._parked)

    def lives_at(self, address: str) -> bool:
        """Whether there are watches on the current connection to `address`."""
        return bool(self._held) and address in self._meters

    def _all(self) -> tuple[HeldWatch, ...]:
        return (*self._held.values(), *self._unplaced, *self._queued, *self._parked)

    # --- the application's requests ---

    def add(self, wish: WatchCreate, sink: WatchSink, now_ms: float) -> HeldWatch:
        """Create a watch; number and start revision in `wish` are replaced each time."""
        held = HeldWatch(wish, sink, wish.start_revision, heard_ms=now_ms)
        self._place(held, now_ms)
        return held

    def cancel(self, held: HeldWatch) -> None:
        """Stop a watch; the caller returns its remaining receipts.

        The node is told with the next tick, and events that still arrive are ignored.
        """
        if held.number:
            self._displace(held)
            self._cancelled.append((held.address, WatchCancel(held.number)))
        elif held in self._queued:
            del self._queued[held]
        elif held in self._unplaced:
            self._unplaced.remove(held)
        self._parked.pop(held, None)
        held.number = 0

    def request_progress(self, held: HeldWatch, revision: int) -> None:
        """Ask for a progress report; if this one is lost or too old, a regular one answers."""
        held.wanted = max(held.wanted, revision, 1)
        if held.number:
            self._send_credit(self._meters[held.address], (held.number,))

    def consumed(self, receipt: BatchReceipt) -> None:
        """Accept a returned receipt. With the last one of a paused watch, that continues."""
        held = receipt.watch
        arrival = receipt.arrival
        held.backlog_bytes -= arrival.size_bytes
        arrival.left -= 1
        if not arrival.left:
            self._backlog_bytes -= arrival.size_bytes
            arrival.meter.open_receipts -= 1
        if held.is_paused and not held.backlog_bytes:
            self._resume(held)

    def _pause(self, held: HeldWatch) -> None:
        """Stop the node from sending. What is on its way is still taken, at most one window."""
        held.is_paused = True
        cancel = WatchCancel(held.number)
        if not self._wire.send(held.address, client_frames.encode(cancel)):
            self._cancelled.append((held.address, cancel))

    def _resume(self, held: HeldWatch) -> None:
        held.is_paused = False
        if held in self._parked:
            del self._parked[held]
        elif self._held.get(held.number) is held:
            self._displace(held)
        else:
            return  # it has ended, or waits for a node already
        held.number = 0
        held.address = ""
        held.last_address = ""
        self._queued[held] = None

    def _send_credit(self, meter: Meter, progress_of: tuple[int, ...] = ()) -> None:
        if self._meters.get(meter.address) is not meter:
            return  # that connection was lost, and the new one counts from zero
        credit = client_frames.encode(WatchCredit(meter.consumed_bytes, progress_of))
        if self._wire.send(meter.address, credit):
            meter.told_bytes = meter.consumed_bytes

    # --- what nodes say ---

    def created(self, address: str, frame: WatchCreated) -> None:
        """Note that a watch is active."""
        held = self._at(address, frame.watch)
        if held is not None:
            self._meters[address].confirmed = frame.watch
            self._unconfirmed.pop(frame.watch, None)
            held.attempts = held.timeouts = 0
            held.last_address = ""
            # Fix what "from now on" means, so that a reconnect skips nothing.
            if held.next_revision == 0:
                held.next_revision = frame.revision + 1
                if held.wanted:  # the node reports no progress while a watch waits to start
                    self.request_progress(held, held.wanted)
            held.sink.stands(frame.revision)

    def events(
        self, address: str, frame: WatchEvents, size_bytes: int, now_ms: float = 0.0
    ) -> None:
        """Deliver events to their watches. Without `now_ms`, they do not count as news."""
        meter = self._meters.get(address) or Meter(address)
        arrival = Receipt(meter, size_bytes)
        is_led = self._routes.knows_leader(address)
        for number in frame.watches:
            held = self._at(address, number)
            # A full queue may have cost a watch its confirmation, which tells what "from now on"
            # means. It is created again, and has no events until then.
            if held is not None and held.next_revision:
                if is_led:
                    held.heard_ms = max(held.heard_ms, now_ms)
                self._take(held, frame, arrival)
        # After the pauses, so that a paused watch gets nothing of the new credit.
        meter.consumed_bytes += size_bytes
        if meter.has_step:
            self._send_credit(meter)

    def _take(self, held: HeldWatch, frame: WatchEvents, arrival: Receipt) -> None:
        floor = held.next_revision
        events = frame.events
        if events and events[0].kv.mod_revision < floor:
            events = tuple(e for e in events if e.kv.mod_revision >= floor)
        if frame.more:
            held.pieces.extend(events)
            held.receipts.append(arrival)
            return
        if held.pieces:
            events = (*held.pieces, *events)
            arrival = Receipt(
                arrival.meter, sum(receipt.size_bytes for receipt in (*held.receipts, arrival))
            )
        held.pieces = []
        held.receipts = []
        held.next_revision = max(floor, frame.revision + 1)
        if events:
            self._deliver(held, events, arrival)

    def _deliver(self, held: HeldWatch, events: tuple[Event, ...], arrival: Receipt) -> None:
        most_bytes = self._settings.watch_backlog_bytes
        is_full = self._backlog_bytes >= BACKLOGS_MAX * most_bytes
        if held.backlog_bytes >= (1 if is_full else most_bytes) and not held.is_paused:
            self._pause(held)
        if not arrival.left:
            self._backlog_bytes += arrival.size_bytes
            arrival.meter.open_receipts += 1
        arrival.left += 1
        held.backlog_bytes += arrival.size_bytes
        held.sink.push(events, held.next_revision - 1, (BatchReceipt(held, arrival),))

    def progress(self, address: str, frame: WatchProgress, now_ms: float = 0.0) -> None:
        """Handle a progress report; deliver it to watches that requested it."""
        is_led = self._routes.knows_leader(address)
        for number in frame.watches:
            held = self._at(address, number)
            # Advancing in the middle of a revision would lose its events at the next reconnect.
            if held is None or held.pieces or not 0 < held.next_revision <= frame.revision + 1:
                continue
            if is_led:
                held.heard_ms = max(held.heard_ms, now_ms)
            is_due = held.wish.progress and frame.revision >= held.next_revision
            held.next_revision = frame.revision + 1
            if 0 < held.wanted <= frame.revision:
                held.wanted = 0
                is_due = True
            if is_due:
                held.sink.push((), frame.revision, ())

    def canceled(self, address: str, frame: WatchCanceled, now_ms: float) -> None:
        """End a watch, or create it on another node if the reason is temporary."""
        held = self._at(address, frame.watch)
        if held is None:
            return
        self._displace(held)
        held.number = 0
        if frame.compact_revision > 0:
            held.sink.end(HistoryCompacted(frame.compact_revision))
        elif frame.code == ErrorCode.LOG_IN_NEEDED:
            self._routes.ask_who_leads(address, now_ms)  # its greeting starts the log-in
            self._unplace(held, now_ms + self._settings.retry_ms)
        elif is_passing(frame.code):
            held.attempts += 1
            held.last_address = address
            self._unplace(held, now_ms + self._pacing.pause_ms(held.attempts))
        else:
            held.sink.end(error_of(frame.code, frame.detail))

    # --- time and connections ---

    def link_lost(self, address: str, now_ms: float) -> None:
        """Move the watches of a lost connection to other nodes."""
        self._meters.pop(address, None)
        self._cancelled = [
            cancellation for cancellation in self._cancelled if cancellation[0] != address
        ]
        lost = [held for held in self._held.values() if held.address == address]
        for held in lost:
            self._displace(held)
        for held in lost:
            self._place(held, now_ms)

    def leave(self, address: str, now_ms: float) -> None:
        """Move the watches of a connected node that gets no new events to other nodes."""
        for held in [held for held in self._held.values() if held.address == address]:
            self.cancel(held)
            held.last_address = address
            self._place(held, now_ms)

    def node_ready(self, now_ms: float) -> None:
        """Create the watches for which no node was available before."""
        waiting = self._unplaced
        self._unplaced = []
        for held in waiting:
            if held.attempts:
                self._unplaced.append(held)
            else:
                self._place(held, now_ms)

    def tick(self, now_ms: float) -> None:
        """Create the watches that are due, and again those that no node confirmed."""
        late = self._late(now_ms)
        for held in late:
            held.attempts += 1
            held.timeouts += 1
            self._routes.shun(held.address, now_ms + self._settings.attempt_ms)
            self._displace(held)
            self._wire.send(held.address, client_frames.encode(WatchCancel(held.number)))
        if self._unplaced:
            self._end_hopeless(now_ms)
        due = [h for h in self._unplaced if h.step_at_ms <= now_ms]
        self._unplaced = [h for h in self._unplaced if h.step_at_ms > now_ms]
        for held in (*late, *due):
            self._place(held, now_ms)
        self._cancelled = [
            (address, frame)
            for address, frame in self._cancelled
            if not self._wire.send(address, client_frames.encode(frame))
        ]
        for meter in self._meters.values():
            # Repeat a report that did not fit into the queue. Otherwise the node, which has reached
            # its limit, would send nothing more.
            if meter.is_worth_telling:
                self._send_credit(meter)

    def _end_hopeless(self, now_ms: float) -> None:
        """End the watches that no node accepts."""
        refusal = self._routes.refusal("", now_ms)
        if self._routes.is_replaced(now_ms):
            refusal = ErrorCode.WRONG_CLUSTER, REPLACED
        if refusal is not None:
            waiting = self._unplaced
            self._unplaced = []
            for held in waiting:
                held.sink.end(error_of(*refusal))

    def _late(self, now_ms: float) -> list[HeldWatch]:
        """Return watches that their node will probably not create any more.

        A node that is still creating thousands of watches is not abandoned: moving them would only
        add work, and could continue forever.
        """
        for meter in self._meters.values():
            if meter.confirmed != meter.confirmed_at_tick:
                meter.confirmed_at_tick = meter.confirmed
                meter.moved_ms = now_ms
        late = []
        for held in self._unconfirmed.values():
            if held.step_at_ms <= now_ms:
                meter = self._meters[held.address]
                is_moving = now_ms - meter.moved_ms < self._settings.attempt_ms
                if held.number < meter.confirmed or not is_moving:
                    late.append(held)
        return late

    def close(self, error: CoordError) -> None:
        """End every watch."""
        for held in self._all():
            held.sink.end(error)
        self._held.clear()
        self._unconfirmed.clear()
        self._unplaced.clear()
        self._queued.clear()
        self._parked.clear()
        self._meters.clear()

    # --- placing ---

    def flush(self, now_ms: float) -> None:
        """Create the watches that had to wait for others."""
        while self._queued and self._has_room:
            self._place(self._queued.popitem(last=False)[0], now_ms)

    @property
    def _has_room(self) -> bool:
        return len(self._unconfirmed) + len(self._unplaced) < UNCONFIRMED_MAX

    def _place(self, held: HeldWatch, now_ms: float) -> None:
        if held.is_paused or not self._has_room:
            held.number = 0
            held.address = ""
            (self._parked if held.is_paused else self._queued)[held] = None
            return
        address = self._routes.for_reads(now_ms, avoid=held.last_address)
        held.number = 0
        held.last_address = address
        if not address:
            self._unplace(held, now_ms + self._settings.retry_ms)
            return
        self._number += 1
        request = held.wish
        frame = WatchCreate(
            watch=self._number,
            key=request.key,
            range_end=request.range_end,
            start_revision=held.next_revision,
            prev_kv=request.prev_kv,
            no_put=request.no_put,
            no_delete=request.no_delete,
            # Always advance: a watch that was idle for long must not request compacted history.
            progress=True,
            subfolder=request.subfolder,
        )
        if not self._wire.send(address, client_frames.encode(frame)):
            self._unplace(held, now_ms + self._settings.retry_ms)
            return
        held.number = self._number
        held.address = address
        held.step_at_ms = now_ms + self._pacing.late_ms(held.timeouts)
        self._held[held.number] = self._unconfirmed[held.number] = held
        self._meters.setdefault(address, Meter(address))

    def _displace(self, held: HeldWatch) -> None:
        del self._held[held.number]
        self._unconfirmed.pop(held.number, None)
        # Nothing is lost: `next_revision` has not advanced, so the next node sends all parts again.
        held.pieces = []
        held.receipts = []

    def _unplace(self, held: HeldWatch, step_at_ms: float) -> None:
        held.number = 0
        held.address = ""
        held.step_at_ms = step_at_ms
        self._unplaced.append(held)

    def _at(self, address: str, number: int) -> HeldWatch | None:
        held = self._held.get(number)
        return held if held is not None and held.address == address else None
