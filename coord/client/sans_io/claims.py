"""Keeps a waiting claim registered in a member, across disconnects and changes of leader.

Each claimer is a writer of its own, with one open number: a claim may wait for hours, and the store
keeps all answers from the oldest open number on. Whatever is sent under that number, to whichever
member, takes effect at most once, and its answer is repeated. So a claim can be changed or moved at
any time, and an empty transaction under its number ends it for certain.
"""

from typing import Protocol

from msgspec.structs import replace

from coord.client.config.settings import Settings
from coord.client.sans_io.answers import error_of, is_passing
from coord.client.sans_io.backoff import Pacing
from coord.client.sans_io.packets import NEVER_MS
from coord.client.sans_io.routes import Routes, Wire
from coord.client.sans_io.writes import WRITER_RENEW_MS
from coord.errors import CoordError, ErrorCode, Unavailable, error_from
from coord.protocol import limits
from coord.protocol.codec import client_frames
from coord.protocol.frames import ClaimFrame, ClaimWaiting, WriteFrame, WriteRejected, WriteReply
from coord.protocol.requests import ErrorReply, OpenWriter, Txn, TxnReply
from coord.protocol.waiting_claims import Demand
from coord.transport.beat import next_beat_ms

_NOTHING = Demand()


class ClaimSink(Protocol):
    """Receives what comes of a claim."""

    def on_answer(self, answer: TxnReply | CoordError) -> None:
        """The claim has ended; nothing more is claimed until the next demand."""
        ...

    def on_notice(self) -> None:
        """There is nothing to claim now, and the member holds the claim."""
        ...


class ClaimLane:
    """The claims of one claimer, one after the other.

    Attributes:
        writer: its id in the store.
        step_at_ms: when `flush` has something to send.
    """

    def __init__(
        self,
        settings: Settings,
        routes: Routes,
        wire: Wire,
        sink: ClaimSink,
        claim: tuple[bytes, int, bytes],
    ) -> None:
        """Prepare claims with these encoded sources, lease and target; nothing is sent."""
        self._settings = settings
        self._routes = routes
        self._wire = wire
        self._sink = sink
        self._claim = claim
        self._pacing = Pacing(settings)
        self.writer = settings.draw(2, 2**63 - 1)
        self.step_at_ms = NEVER_MS
        self._number = 0  # 0 registers the writer
        self._demand = _NOTHING
        self._wants_notice = False
        self._write: Txn | None = None
        self._address = ""
        self._is_changed = False
        self._expects_reply = False  # whether the member has to react to the last message
        self._reply_due_ms = 0.0
        self._failures = 0
        self._renew_at_ms = NEVER_MS

    def ask(self, demand: Demand, *, wants_notice: bool) -> None:
        """Set what the open claim is to take.

        More room for one that stands is told with its next repetition: the answer to the smaller
        claim is followed by a new one anyway, and a message costs both sides a wake-up.
        """
        stands = self._demand.room and not self._is_changed and wants_notice == self._wants_notice
        has_grown = demand.room > self._demand.room
        if stands and has_grown and replace(self._demand, room=demand.room) == demand:
            self._demand = demand
            return
        self._demand = demand
        self._wants_notice = wants_notice
        self._is_changed = True
        is_busy = not self._number or self._write is not None or self._failures
        if not is_busy or self.step_at_ms == NEVER_MS:
            self.step_at_ms = 0.0

    def write(self, txn: Txn) -> None:
        """Send a transaction in place of the open claim; the answer is that of either."""
        self._write = txn
        self._is_changed = True
        self.step_at_ms = 0.0

    def flush(self, now_ms: float) -> None:
        """Send what has changed, and repeat it when that is due."""
        if now_ms < self.step_at_ms:
            return
        if now_ms >= self._renew_at_ms and self._write is None:
            self._write = Txn()  # the store deletes a silent writer
        avoid = ""
        if self._expects_reply and now_ms >= self._reply_due_ms:
            avoid = self._address
            self._routes.shun(avoid, now_ms + self._settings.attempt_ms)
        if (refusal := self._routes.refusal("", now_ms)) is not None:
            self._end(error_of(*refusal))
        elif not (address := self._routes.for_writes(now_ms, avoid)):
            self.step_at_ms = now_ms + self._settings.retry_ms
        elif self._routes.holds_claims(address):
            self._send(address, now_ms)
        else:
            self._end(
                Unavailable("the member is too old to hold claims; upgrade the members first")
            )

    def _send(self, address: str, now_ms: float) -> None:
        writer = self.writer
        number = self._number
        reserve = self._settings.use_reserve
        frame: WriteFrame | ClaimFrame
        expects_reply = True
        if not number:
            frame = WriteFrame(writer, 0, 0, (OpenWriter(),), reserve)
        elif self._write is not None:
            frame = WriteFrame(writer, number, number, (self._write,), reserve)
        else:
            # The notice for a repetition shows that the member still holds the claim.
            expects_reply = bool(self._demand.room) and (self._wants_notice or not self._is_changed)
            frame = ClaimFrame(writer, number, *self._claim, self._demand, expects_reply, reserve)
        if not self._wire.send(address, client_frames.encode(frame)):
            self.step_at_ms = now_ms + self._settings.retry_ms
            return
        self._address = address
        self._is_changed = False
        self._expects_reply = expects_reply
        # A withdrawal is repeated too: its claim may have been carried out, and the answer lost.
        self.step_at_ms = (
            now_ms + self._pacing.late_ms(0) if expects_reply else _repeat_at_ms(now_ms)
        )
        self._reply_due_ms = self.step_at_ms

    def received(self, frame: WriteReply | WriteRejected | ClaimWaiting, now_ms: float) -> None:
        """Handle a frame for this writer; those about earlier numbers are ignored."""
        number = frame.number if isinstance(frame, ClaimWaiting) else frame.first_seq
        if number != self._number:
            return
        if isinstance(frame, WriteReply):
            self._replied(frame, now_ms)
        elif isinstance(frame, WriteRejected):
            self._rejected(frame, now_ms)
        elif self._write is None:
            self._expects_reply = False
            self._failures = 0
            self.step_at_ms = 0.0 if self._is_changed else _repeat_at_ms(now_ms)
            if self._wants_notice:
                self._wants_notice = False
                self._sink.on_notice()

    def _replied(self, frame: WriteReply, now_ms: float) -> None:
        reply = frame.replies[0]
        if isinstance(reply, ErrorReply) and (
            reply.code == ErrorCode.WRITER_EXPIRED or not self._number
        ):
            self.writer = self._settings.draw(2, 2**63 - 1)
            self._number = 0
            self._renew_at_ms = NEVER_MS
        else:
            self._number += 1
            self._renew_at_ms = now_ms + WRITER_RENEW_MS
        if isinstance(reply, TxnReply):
            self._end(reply)
        elif isinstance(reply, ErrorReply):
            self._end(error_of(reply.code, reply.detail))
        else:
            self._is_changed = True
            self._expects_reply = False
            self._failures = 0
            self.step_at_ms = 0.0

    def _rejected(self, frame: WriteRejected, now_ms: float) -> None:
        if is_passing(frame.code):
            self._failures += 1
            self._expects_reply = (
                frame.code != ErrorCode.TOO_MANY_REQUESTS
            )  # then try another member
            self.step_at_ms = self._reply_due_ms = now_ms + self._pacing.pause_ms(self._failures)
        else:
            self._end(error_of(frame.code, frame.detail))

    def _end(self, answer: TxnReply | CoordError) -> None:
        self._demand = _NOTHING
        self._write = None
        self._wants_notice = False
        self._is_changed = self._expects_reply = False
        self._failures = 0
        self.step_at_ms = self._renew_at_ms
        self._sink.on_answer(answer)

    def link_lost(self, address: str) -> None:
        """Repeat the open claim at another member."""
        if address == self._address and self.step_at_ms < self._renew_at_ms:
            self._address = ""
            self._expects_reply = False
            self.step_at_ms = 0.0

    def leader_changed(self) -> None:
        """Repeat the open claim at the new leader."""
        self.link_lost(self._address)

    def close(self) -> None:
        """End the open claim; what it may have taken returns when its lease ends."""
        self._renew_at_ms = NEVER_MS
        self._end(error_from(ErrorCode.STOPPING, "the client was closed"))


def _repeat_at_ms(now_ms: float) -> float:
    return next_beat_ms(now_ms, limits.CLAIM_REPEAT_MS)
