"""Packs, sends and repeats reads. Repeating them is always safe."""

from collections import deque

from coord.client.config.settings import Settings
from coord.client.sans_io.answers import (
    BEHIND_OTHERS,
    Waiter,
    deliver,
    error_of,
    fail,
    is_passing,
    late_error,
)
from coord.client.sans_io.backoff import Pacing
from coord.client.sans_io.packets import ReadPacket, has_error
from coord.client.sans_io.routes import LEADER as LEADER
from coord.client.sans_io.routes import Routes, Wire
from coord.errors import ErrorCode, error_from
from coord.protocol.codec import client_frames
from coord.protocol.frames import ReadFrame, ReadRejected, ReadReply
from coord.protocol.limits import FRAME_BYTES_MAX
from coord.protocol.requests import ErrorReply, ReadOp, Reply

LINGER_MS = 0.5
FRAME_OPS_MAX = 512  # answers may be large, and share a frame like the requests
FLIGHT_OPS_MAX = 32 * FRAME_OPS_MAX  # while so many reads are unanswered, full frames wait

Column = tuple[list[ReadOp], list[Waiter | None], list[float]]
Kind = tuple[bool, str]
"""Whether the read is serializable, and the required address; "" for any."""


class ReadLane:
    """All reads of one client."""

    def __init__(self, settings: Settings, routes: Routes, wire: Wire) -> None:
        self._settings = settings
        self._routes = routes
        self._wire = wire
        self._pacing = Pacing(settings)
        self._queued: dict[Kind, Column] = {}
        self._queued_count = 0
        self._packets: dict[int, ReadPacket] = {}
        self._flight_count = 0
        self._unsent: deque[ReadPacket] = deque()  # full frames
        self._flushed_ms = 0.0
        self._request = 0

    @property
    def is_busy(self) -> bool:
        """Whether any read is waiting or in progress."""
        return bool(self._packets or self._unsent) or self._queued_count > 0

    def submit(
        self, op: ReadOp, serializable: bool, pinned: str, deadline_ms: float, waiter: Waiter
    ) -> None:
        """Accept a read, which is sent with the next flush.

        Args:
            op: the read.
            serializable: whether a stale answer is acceptable.
            pinned: the address that must answer; LEADER; "" for any node.
            deadline_ms: deadline.
            waiter: receives the answer.

        Raises:
            Unavailable: too many reads are waiting; this one was not accepted.
        """
        unsent = self._queued_count + FRAME_OPS_MAX * len(self._unsent)
        if unsent + self._flight_count >= self._settings.pending_max:
            raise error_from(ErrorCode.TOO_MANY_REQUESTS, "this client's queue is full")
        column = self._queued.get((serializable, pinned))
        if column is None:
            column = self._queued[serializable, pinned] = ([], [], [])
        column[0].append(op)
        column[1].append(waiter)
        column[2].append(deadline_ms)
        self._queued_count += 1

    def flush(self, now_ms: float) -> float:
        """Send all reads that can be sent now; returns as `WriteLane.flush`."""
        while self._unsent and self._flight_count < FLIGHT_OPS_MAX:
            self._add(packet := self._unsent.popleft())
            self._send(packet, now_ms)
        if not self._queued_count:
            return 0.0
        due_ms = self._flushed_ms + LINGER_MS
        if self._packets and self._queued_count < FRAME_OPS_MAX and now_ms < due_ms:
            return due_ms
        for (serializable, pinned), column in self._queued.items():
            self._pack(serializable, pinned, column, now_ms)
        self._queued.clear()
        self._queued_count = 0
        self._flushed_ms = now_ms
        return 0.0

    def _pack(self, serializable: bool, pinned: str, column: Column, now_ms: float) -> None:
        count = len(column[0])
        for start in range(0, count, FRAME_OPS_MAX):
            part = slice(start, min(start + FRAME_OPS_MAX, count))
            for packet in self._packets_of(serializable, pinned, column, part):
                if len(packet.ops) == FRAME_OPS_MAX and self._flight_count >= FLIGHT_OPS_MAX:
                    self._unsent.append(packet)
                else:
                    self._add(packet)
                    self._send(packet, now_ms)

    def _packets_of(
        self, serializable: bool, pinned: str, column: Column, part: slice
    ) -> list[ReadPacket]:
        """Encode some reads as one frame, or as several if no member would accept that."""
        ops, waiters, deadlines_ms = column
        self._request += 1
        packet = ReadPacket(
            self._request, serializable, pinned, ops[part], waiters[part], deadlines_ms[part]
        )
        frame = ReadFrame(packet.request, serializable, tuple(packet.ops))
        packet.encoded = client_frames.encode(frame)
        if len(packet.encoded) <= FRAME_BYTES_MAX or len(packet.ops) == 1:
            return [packet]
        middle = (part.start + part.stop) // 2
        halves = (slice(part.start, middle), slice(middle, part.stop))
        return [*self._packets_of(serializable, pinned, column, half) for half in halves]

    def _send(self, packet: ReadPacket, now_ms: float) -> None:
        address = packet.pinned
        if address == LEADER:
            address = self._routes.for_writes(now_ms, avoid=packet.last_address)
        elif not address:
            address = self._routes.for_reads(now_ms, avoid=packet.last_address)
        ready = address and self._routes.is_ready(address)
        if ready and self._wire.send(address, packet.encoded):
            packet.sent(address, now_ms, now_ms + self._pacing.late_ms(packet.timeouts))
            return
        packet.last_address = address
        packet.step_at_ms = now_ms + self._settings.retry_ms

    def replied(self, frame: ReadReply, now_ms: float) -> None:
        """Handle the answers to a frame; duplicates are ignored."""
        packet = self._packets.get(frame.request)
        if packet is None or len(packet.ops) != len(frame.replies):
            return
        if packet.attempts == 1:
            self._pacing.answered(now_ms - packet.sent_ms)
            # A node that is cut off still answers serializable reads, so these prove nothing.
            if not packet.serializable:
                self._routes.answered_read(packet.last_address)
        self._remove(packet)
        if has_error(frame.replies):
            self._sort_out(packet, frame.replies, now_ms)
        else:
            deliver(packet.waiters, frame.replies)

    def _sort_out(self, packet: ReadPacket, replies: tuple[Reply, ...], now_ms: float) -> None:
        """Deliver the final answers of a frame with errors; repeat the other reads."""
        for place, reply in enumerate(replies):
            waiter = packet.waiters[place]
            if type(reply) is not ErrorReply:
                deliver((waiter,), (reply,))
            elif reply.code == ErrorCode.REPLY_TOO_LARGE and len(replies) > 1:
                # The answers were too large together, but may fit alone.
                self._ask_again(packet, place, now_ms)
            elif is_passing(reply.code):
                again = self._ask_again(packet, place, now_ms + self._settings.retry_ms)
                again.refusal = (reply.code, reply.detail)
                if reply.code == ErrorCode.NOT_LEADER:
                    self._routes.doubt(packet.last_address)
                    self._routes.ask_who_leads(packet.last_address, now_ms)
            else:
                deliver((waiter,), (reply,))

    def _ask_again(self, packet: ReadPacket, place: int, step_at_ms: float) -> ReadPacket:
        """Schedule one read of a frame to be repeated alone."""
        self._request += 1
        again = ReadPacket(
            self._request,
            packet.serializable,
            packet.pinned,
            [packet.ops[place]],
            [packet.waiters[place]],
            [packet.deadlines_ms[place]],
        )
        frame = ReadFrame(again.request, again.serializable, tuple(again.ops))
        again.encoded = client_frames.encode(frame)
        again.last_address = packet.last_address if packet.pinned == LEADER else ""
        again.step_at_ms = step_at_ms
        self._add(again)
        return again

    def _add(self, packet: ReadPacket) -> None:
        self._packets[packet.request] = packet
        self._flight_count += len(packet.ops)

    def _remove(self, packet: ReadPacket) -> None:
        del self._packets[packet.request]
        self._flight_count -= len(packet.ops)

    def rejected(self, address: str, frame: ReadRejected, now_ms: float) -> None:
        """Handle a frame that the node at `address` could not answer."""
        packet = self._packets.get(frame.request)
        if packet is None or not packet.rejected(address, (frame.code, frame.detail), False):
            return
        if is_passing(frame.code):
            packet.step_at_ms = now_ms + self._pacing.pause_ms(packet.attempts)
            if frame.code == ErrorCode.NO_LEADER:
                self._routes.failed_read(address, now_ms)
            elif frame.code == ErrorCode.STOPPING:
                self._routes.shun(address, now_ms + self._settings.attempt_ms)
            return
        self._refuse(packet, (frame.code, frame.detail))

    def _refuse(self, packet: ReadPacket, refusal: tuple[int, str]) -> None:
        self._remove(packet)
        error = error_of(*refusal)
        for waiter in packet.waiters:
            fail(waiter, error)

    def link_lost(self, address: str, now_ms: float) -> None:
        """Repeat the unanswered reads of `address` at other nodes."""
        for packet in list(self._packets.values()):
            if packet.link_lost(address):
                self._send(packet, now_ms)

    def node_ready(self, now_ms: float) -> None:
        """Send the reads for which no node was available before."""
        for packet in list(self._packets.values()):
            if packet.waits_for_node:
                self._send(packet, now_ms)

    def tick(self, now_ms: float) -> None:
        """End expired reads, and repeat those that are late or due again."""
        if late := [packet for packet in self._unsent if packet.soonest_ms <= now_ms]:
            for packet in late:
                packet.expire(now_ms, self._routes.explain(None, now_ms) or BEHIND_OTHERS)
            self._unsent = deque(packet for packet in self._unsent if not packet.is_abandoned)
        for packet in list(self._packets.values()):
            route_refusal = None if packet.address else self._routes.refusal(packet.pinned, now_ms)
            if route_refusal is not None:
                self._refuse(packet, route_refusal)
                continue
            if packet.soonest_ms <= now_ms:
                refusal = self._routes.explain(packet.refusal, now_ms, packet.pinned)
                packet.expire(now_ms, refusal, changes_nothing=True)
                if packet.is_abandoned:
                    self._remove(packet)
                    # With short timeouts, no attempt ever becomes late.
                    if self._pacing.is_overdue(now_ms - packet.sent_ms):
                        self._give_up_attempt(packet, now_ms)
                    continue
            if packet.step_at_ms <= now_ms:
                self._give_up_attempt(packet, now_ms)
                self._send(packet, now_ms)

    def _give_up_attempt(self, packet: ReadPacket, now_ms: float) -> None:
        """Stop waiting for the current attempt, if there is one, and avoid its node."""
        if packet.address:
            self._routes.ask_who_leads(packet.address, now_ms)
            self._routes.shun(packet.address, now_ms + self._settings.attempt_ms)
            if not packet.pinned:
                self._routes.failed_read(packet.address, now_ms)
            packet.address = ""
            packet.timeouts += 1

    def close(self) -> None:
        """End everything."""
        error = late_error(False, (ErrorCode.STOPPING, "the client was closed"))
        for _, waiters, _ in self._queued.values():
            for waiter in waiters:
                fail(waiter, error)
        for packet in (*self._packets.values(), *self._unsent):
            for waiter in packet.waiters:
                fail(waiter, error)
        self._queued.clear()
        self._packets.clear()
        self._unsent.clear()
        self._queued_count = self._flight_count = 0
