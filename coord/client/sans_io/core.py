"""The complete client protocol without I/O. Its inputs are requests, frames and the time.

It sends frames and opens connections through a Wire, and delivers answers to the Waiters of the
requests. The caller provides time and random numbers, so equal inputs give equal behaviour.
"""

from collections.abc import Callable

from coord.client.config.settings import Settings
from coord.client.sans_io.answers import Waiter
from coord.client.sans_io.authenticator import Authenticator
from coord.client.sans_io.claims import ClaimLane, ClaimSink
from coord.client.sans_io.leases import KeptLease, LeaseKeeper, Renewal
from coord.client.sans_io.packets import NEVER_MS
from coord.client.sans_io.reads import LEADER, ReadLane
from coord.client.sans_io.routes import Routes, Wire
from coord.client.sans_io.watches import BatchReceipt, HeldWatch, WatchSink, WatchTable
from coord.client.sans_io.writes import WriteLane
from coord.errors import ErrorCode, ProtocolError, error_from
from coord.protocol.codec import node_frames
from coord.protocol.frames import (
    Challenge,
    ClaimWaiting,
    FrameRejected,
    HelloReply,
    LoggedIn,
    LogInRefused,
    NodeFrame,
    ReadRejected,
    ReadReply,
    WatchCanceled,
    WatchCreate,
    WatchCreated,
    WatchEvents,
    WatchProgress,
    WriteRejected,
    WriteReply,
)
from coord.protocol.requests import LeaseKeepAlive, ReadOp, WriteOp
from coord.transport.beat import next_beat_ms

TICK_MS = 20.0  # while requests are waiting: the precision of deadlines and retries
_RENEWAL_BYTES = 16
_WATCH_FRAMES = (WatchCreated, WatchEvents, WatchProgress, WatchCanceled)


class ClientCore:
    """The requests, watches and leases of a client, and its view of the cluster.

    Call `flush` once after handling the requests and frames of a loop iteration, and `tick` at
    `next_wake_ms`.
    """

    def __init__(self, settings: Settings, wire: Wire) -> None:
        self._settings = settings
        self.routes = Routes(settings, wire)
        self.authenticator = Authenticator(settings, self.routes, wire)
        self.writes = WriteLane(settings, self.routes, wire)
        self.reads = ReadLane(settings, self.routes, wire)
        self.watches = WatchTable(settings, self.routes, wire)
        self.claims: list[ClaimLane] = []
        self._wire = wire
        self.leases = LeaseKeeper(self._submit_renewal)
        self.malformed_count = 0
        self.greeting: HelloReply | None = None
        """The last greeting from a node of this cluster, whether or not it accepts requests."""

    # --- requests ---

    def inherit(self, other: ClientCore) -> None:
        """Before the start: use only the cluster of another core, and its hashed password."""
        self.routes.settle_on(other.routes.cluster)
        self.authenticator.inherit(other.authenticator)

    def start(self, now_ms: float) -> None:
        """Connect."""
        self.routes.start(now_ms)

    def write(self, op: WriteOp, size_bytes: int, deadline_ms: float, waiter: Waiter) -> None:
        """Accept a write; raise Unavailable if too many are waiting."""
        self.writes.submit(op, size_bytes, deadline_ms, waiter)

    def read(
        self, op: ReadOp, serializable: bool, pinned: str, deadline_ms: float, waiter: Waiter
    ) -> None:
        """Accept a read, see `ReadLane.submit`; raise Unavailable if too many are waiting."""
        if pinned and pinned != LEADER:
            self.routes.add(pinned)
        self.reads.submit(op, serializable, pinned, deadline_ms, waiter)

    def watch(self, wish: WatchCreate, sink: WatchSink, now_ms: float) -> HeldWatch:
        """Make a watch."""
        return self.watches.add(wish, sink, now_ms)

    def cancel(self, held: HeldWatch) -> None:
        """Stop a watch."""
        self.watches.cancel(held)

    def consumed(self, receipt: BatchReceipt) -> None:
        """Note that the application has consumed watch events."""
        self.watches.consumed(receipt)

    def open_claims(self, sources: bytes, lease: int, target: bytes, sink: ClaimSink) -> ClaimLane:
        """Make the lane of a claimer; it is served while it is in `claims`."""
        lane = ClaimLane(self._settings, self.routes, self._wire, sink, (sources, lease, target))
        self.claims.append(lane)
        return lane

    def start_renewing(
        self, lease: int, ttl_ms: float, sent_ms: float, lose: Callable[[], None]
    ) -> KeptLease:
        """Renew a lease regularly; see `LeaseKeeper.start_renewing`."""
        return self.leases.start_renewing(lease, ttl_ms, sent_ms, lose)

    def release(self, lease: int) -> None:
        """Stop renewing a lease."""
        self.leases.release(lease)

    # --- news from outside ---

    def linked(self, address: str, now_ms: float) -> None:
        """Note that `address` is connected."""
        self.routes.linked(address, now_ms)

    def unlinked(self, address: str, now_ms: float) -> None:
        """Note that the connection to `address` was lost, with everything in flight."""
        self.routes.unlinked(address, now_ms)
        self._link_lost(address, now_ms)

    def received(self, address: str, payload: bytes, now_ms: float) -> None:
        """Handle a frame. Invalid ones are counted and dropped."""
        try:
            frame = node_frames.decode(payload)
        except ProtocolError:
            self.malformed_count += 1
            return
        self.routes.mark_active(address)
        if type(frame) not in _WATCH_FRAMES:
            self.routes.took(address, len(payload))
        if type(frame) is WriteReply:
            self.routes.believe(frame.leader)
            if lane := self._claimer(frame.writer):
                lane.received(frame, now_ms)
            else:
                self.writes.replied(frame, now_ms)
        elif type(frame) is ClaimWaiting:
            if lane := self._claimer(frame.writer):
                lane.received(frame, now_ms)
        elif type(frame) is ReadReply:
            self.reads.replied(frame, now_ms)
        elif type(frame) is WatchEvents:
            self.watches.events(address, frame, len(payload), now_ms)
        else:
            self._received_rare(address, frame, now_ms)

    def _received_rare(self, address: str, frame: NodeFrame, now_ms: float) -> None:
        match frame:
            case HelloReply():
                is_own = self.routes.cluster in (0, frame.cluster)
                if is_own:
                    self.greeting = frame
                    self.leases.on_incarnation(frame.incarnation)
                if is_own and self.authenticator.is_due(address, frame):
                    self.routes.lock(address)
                    self.authenticator.wanted(address, now_ms)
                else:
                    self._greeted(address, frame, now_ms)
            case Challenge() | LoggedIn() | LogInRefused():
                self.authenticator.received(address, frame, now_ms)
            case WriteRejected():
                self._believe_refusal(address, frame, now_ms)
                self._write_rejected(address, frame, now_ms)
            case ReadRejected():
                self._believe_refusal(address, frame, now_ms)
                self.reads.rejected(address, frame, now_ms)
            case WatchCreated():
                self.watches.created(address, frame)
            case WatchProgress():
                self.watches.progress(address, frame, now_ms)
            case WatchCanceled():
                self.watches.canceled(address, frame, now_ms)
            case FrameRejected():
                self.routes.refused(address, frame.code, now_ms)
            case _:
                raise AssertionError(frame)

    def _greeted(self, address: str, frame: HelloReply, now_ms: float) -> None:
        term = self.routes.term
        became_ready = self.routes.greeted(address, frame, now_ms)
        if term < self.routes.term:
            self.writes.leader_changed(now_ms)
            for lane in self.claims:
                lane.leader_changed()
        if became_ready:
            self._node_ready(now_ms)

    def _claimer(self, writer: int) -> ClaimLane | None:
        for lane in self.claims:
            if lane.writer == writer:
                return lane
        return None

    def _write_rejected(self, address: str, frame: WriteRejected, now_ms: float) -> None:
        if lane := self._claimer(frame.writer):
            lane.received(frame, now_ms)
        else:
            self.writes.rejected(address, frame, now_ms)

    def _believe_refusal(
        self, address: str, frame: WriteRejected | ReadRejected, now_ms: float
    ) -> None:
        if frame.code in (ErrorCode.NOT_LEADER, ErrorCode.NO_LEADER):
            self.routes.doubt(address)
            self.routes.ask_who_leads(address, now_ms)
        elif frame.code == ErrorCode.LOG_IN_NEEDED:
            self.routes.ask_who_leads(address, now_ms)  # its greeting starts the log-in
        self.routes.believe(frame.leader)

    def _node_ready(self, now_ms: float) -> None:
        self.writes.node_ready(now_ms)
        self.reads.node_ready(now_ms)
        self.watches.node_ready(now_ms)

    def _link_lost(self, address: str, now_ms: float) -> None:
        self.authenticator.link_lost(address)
        self.writes.link_lost(address, now_ms)
        self.reads.link_lost(address, now_ms)
        self.watches.link_lost(address, now_ms)
        for lane in self.claims:
            lane.link_lost(address)

    def hashed(self, salt: bytes, iterations: int, salted: bytes, now_ms: float) -> None:
        """Handle the result of `Wire.hash_password`."""
        self.authenticator.hashed(salt, iterations, salted, now_ms)

    # --- time ---

    def has_claim_due(self, now_ms: float) -> bool:
        """Tell whether `flush` has a waiting claim to send."""
        return bool(self.claims) and any(lane.step_at_ms <= now_ms for lane in self.claims)

    def flush(self, now_ms: float) -> float:
        """Send all requests that can be sent now.

        Returns:
            When to flush again for requests that wait to share a frame; 0 if there are none.
        """
        writes_ms = self.writes.flush(now_ms)
        reads_ms = self.reads.flush(now_ms)
        self.watches.flush(now_ms)
        for lane in () if writes_ms else self.claims:  # behind the writes, to share their entry
            lane.flush(now_ms)
        if writes_ms and reads_ms:
            return min(writes_ms, reads_ms)
        return writes_ms or reads_ms

    def tick(self, now_ms: float) -> None:
        """Handle deadlines and retries that are due."""
        for address in self.routes.tick(now_ms, self.watches.lives_at):
            self._link_lost(address, now_ms)
        for address in self.routes.cut_off(now_ms, self.watches.lives_at):
            self.watches.leave(address, now_ms)
        self.leases.tick(now_ms)
        self.writes.tick(now_ms)
        self.reads.tick(now_ms)
        self.watches.tick(now_ms)

    def next_wake_ms(self, now_ms: float) -> float:
        """Return when to call `tick` next; infinity if nothing is waiting."""
        # A write is usually answered long before its next attempt, and a timer wakes the process.
        requests_ms = self.writes.quiet_until_ms
        if (
            not requests_ms
            or self.reads.is_busy
            or self.watches.is_waiting
            or self.routes.waits_for_greeting(now_ms)
        ):
            return now_ms + TICK_MS
        for lane in self.claims:
            requests_ms = min(requests_ms, lane.step_at_ms)
        heartbeat_ms = NEVER_MS
        if len(self.watches):
            heartbeat_ms = next_beat_ms(now_ms, self._settings.heartbeat_ms)
        return min(self.leases.wake_ms, heartbeat_ms, max(requests_ms, now_ms + TICK_MS))

    @property
    def is_stranded(self) -> bool:
        """Whether requests are waiting while no node can be reached."""
        return self.routes.is_cut_off and (
            self.writes.is_busy or self.reads.is_busy or self.watches.is_waiting
        )

    def close(self) -> None:
        """End all requests and watches; the caller closes the connections."""
        self.writes.close()
        self.reads.close()
        for lane in self.claims:
            lane.close()
        self.watches.close(error_from(ErrorCode.STOPPING, "the client was closed"))

    def _submit_renewal(self, op: LeaseKeepAlive, until_ms: float, renewal: Renewal) -> None:
        self.writes.submit(op, _RENEWAL_BYTES, until_ms, renewal)
