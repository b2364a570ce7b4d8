"""Holds the waiting claims of clients, and turns each into a write when it can take keys.

The write follows those that were received in the same iteration, so a claim usually shares the log
entry of the put that it waits for. Nothing here survives the process: a client repeats its claim
every second, and a number that was applied before only gets its stored answer.
"""

import msgspec

from coord.errors import CoordError, ErrorCode
from coord.node.clients.guard import Guard
from coord.node.clients.outbox import Outbox
from coord.node.clients.writes import Writes
from coord.node.settings import NodeSettings
from coord.protocol import limits
from coord.protocol.codec import client_frames, node_frames
from coord.protocol.frames import (
    ClaimFrame,
    ClaimWaiting,
    WatchCreate,
    WriteFrame,
    WriteRejected,
    WriteReply,
)
from coord.protocol.requests import ErrorReply
from coord.store.claim_waits import ClaimWaits
from coord.store.dedup import INTERNAL_WRITER
from coord.store.spans import prefix_end
from coord.store.state_machine import Store
from coord.transport.base import ClientListener

_PROPOSED_MS = 1_000.0  # an unanswered claim is then dropped, until its client repeats it
_SWEEP_MS = 60_000.0
_FORESEEN_BYTES = 16 * limits.KIB  # larger frames may have to wait for their turn at the leader


class _Held(msgspec.Struct):
    """A waiting claim, with its connection and the time when its client last repeated it."""

    route: bytes
    frame: ClaimFrame
    heard_ms: float
    judged: int
    """The edition of the users and roles that permit it."""
    proposed_ms: float | None = None


class WaitingClaims:
    """At most one claim for each writer, from its arrival until its write is answered."""

    def __init__(
        self,
        settings: NodeSettings,
        clients: ClientListener,
        outbox: Outbox,
        writes: Writes,
        guard: Guard,
    ) -> None:
        self._settings = settings
        self._clients = clients
        self._outbox = outbox
        self._writes = writes
        self._guard = guard
        self._waits = ClaimWaits()
        self._held: dict[int, _Held] = {}
        self._to_notify: dict[int, None] = {}
        self._permitted: set[tuple[bytes, bytes, int]] = set()  # routes, sources and editions
        self._sweep_at_ms = 0.0
        # The current write batch, and how many of its frames the claims have already seen.
        self._drain = writes.batch
        self._foreseen = 0
        writes.on_ended = self._on_ended

    @property
    def count(self) -> int:
        """Number of claims that wait."""
        return len(self._waits)

    @property
    def is_searching(self) -> bool:
        """Whether `propose` has more to do without new input."""
        return self._waits.is_searching

    def take(
        self, route: bytes, frame: ClaimFrame, store: Store, leader: int, now_ms: float
    ) -> None:
        """Hold a claim, change or withdraw it, or repeat its answer."""
        writer = frame.writer
        held = self._held.get(frame.writer)
        if held is not None and held.route == route and held.frame.number >= frame.number:
            held.heard_ms = now_ms
            if held.frame.number > frame.number or held.proposed_ms is not None:
                return
        try:
            refusal = self._refusal(route, frame, leader)
            answer = None if refusal else store.stored_answer(writer, frame.number)
            if refusal or answer or not frame.demand.room:
                self._drop(writer)
            else:
                self._hold(_Held(route, frame, now_ms, self._guard.edition))
        except CoordError as error:
            refusal = ErrorReply(error.code or ErrorCode.MALFORMED, str(error))
            answer = None
            self._drop(writer)
        if refusal:
            rejected = WriteRejected(writer, frame.number, 1, leader, refusal.code, refusal.detail)
            self._outbox.refuse(route, node_frames.encode(rejected), refusal.code)
        elif answer and not self._outbox.is_full(route):
            reply = WriteReply(writer, frame.number, leader, (answer,))
            self._outbox.send(route, node_frames.encode(reply))

    def propose(self, store: Store, now_ms: float) -> bool:
        """Add the claims that can take keys to the collected writes; return whether any can."""
        batch = self._writes.batch
        first = self._foreseen if batch is self._drain else 0
        self._drain = batch
        self._foreseen = len(batch.frames)
        has_writes = first < self._foreseen
        if not (self._to_notify or self._waits.is_concerned(store.revision, has_writes=has_writes)):
            return False
        # Plan with the writes that are about to be proposed, so a claim can share their entry.
        frames = zip(batch.encoded[first:], batch.frames[first:], strict=True)
        ahead = [*frame.ops for raw, frame in frames if len(raw) < _FORESEEN_BYTES]
        planned = self._waits.plan(store, ahead, self._is_present)
        for writer, txn in planned:
            held = self._held[writer]
            held.proposed_ms = now_ms
            number = held.frame.number
            frame = WriteFrame(writer, number, number, (txn,), held.frame.use_reserve)
            deadline_ms = now_ms + self._settings.request_timeout_ms
            identity = self._guard.identity(held.route)
            self._writes.take(held.route, client_frames.encode(frame), frame, deadline_ms, identity)
        for writer in list(self._to_notify) if self._to_notify else ():
            if self._waits.is_waiting(writer):
                held = self._held[writer]
                notice = ClaimWaiting(writer, held.frame.number)
                self._outbox.send(held.route, node_frames.encode(notice))
            elif self._waits.is_searching:
                continue
            del self._to_notify[writer]
        return bool(planned)

    def expire(self, now_ms: float) -> None:
        """Drop the claims of silent clients, and those whose writes seem to be lost."""
        for writer, held in list(self._held.items()):
            is_lost = held.proposed_ms is not None and now_ms - held.proposed_ms >= _PROPOSED_MS
            if is_lost or now_ms - held.heard_ms >= limits.CLAIM_SILENCE_MS:
                self._drop(writer)
        if now_ms >= self._sweep_at_ms:
            self._sweep_at_ms = now_ms + _SWEEP_MS
            self._waits.sweep()
            self._permitted.clear()

    def _hold(self, held: _Held) -> None:
        frame = held.frame
        before = self._held.get(held.frame.writer)
        if before is not None and before.proposed_ms is not None:
            self._drop(frame.writer)
        self._waits.add(frame.writer, frame.sources, frame.lease, frame.target, frame.demand)
        self._held[frame.writer] = held
        if frame.wants_notice:
            self._to_notify[frame.writer] = None

    def _drop(self, writer: int) -> None:
        self._held.pop(writer, None)
        self._to_notify.pop(writer, None)
        self._waits.remove(writer)

    def _on_ended(self, writer: int, number: int) -> None:
        if (held := self._held.get(writer)) is not None and held.frame.number <= number:
            self._drop(writer)

    def _is_present(self, writer: int) -> bool:
        """Tell whether a client can be answered, and may still learn which folder has keys."""
        held = self._held[writer]
        if not self._clients.remote(held.route) or self._outbox.is_full(held.route):
            return False
        return held.judged == self._guard.edition or not self._denial(held.route, held.frame)

    def _refusal(self, route: bytes, frame: ClaimFrame, leader: int) -> ErrorReply | None:
        if frame.writer == INTERNAL_WRITER:
            return ErrorReply(ErrorCode.MALFORMED, f"writer {INTERNAL_WRITER} is reserved")
        if not leader:
            return ErrorReply(ErrorCode.NO_LEADER)
        if frame.writer not in self._held and len(self._held) >= self._settings.clients_max:
            detail = f"{self._settings.clients_max} claims are already waiting on this member"
            return ErrorReply(ErrorCode.TOO_MANY_REQUESTS, detail)
        return self._denial(route, frame)

    def _denial(self, route: bytes, frame: ClaimFrame) -> ErrorReply | None:
        """Return why a user may not watch the sources; the leader judges the write itself."""
        judged = (route, frame.sources, self._guard.edition)
        if not self._guard.policy.exists or judged in self._permitted:
            return None
        sources = self._waits.sources(frame.sources)
        for start in (*rank for rank in sources.ranks):
            key = sources.root + start + (sources.source if start.endswith(b"/") else b"")
            _, denied = self._guard.authorize_watch(route, WatchCreate(0, key, prefix_end(key)))
            if denied is not None:
                return denied
        if len(self._permitted) < self._settings.clients_max:
            self._permitted.add(judged)
        return None
