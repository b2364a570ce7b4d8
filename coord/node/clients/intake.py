"""Receives client frames: decodes them once, checks them, and passes them on.

Every message gets an answer or a clear refusal, and cannot harm the node.
"""

from collections.abc import Callable

from coord.auth.places import SYSTEM
from coord.errors import ErrorCode, ProtocolError
from coord.node.clients.guard import Guard
from coord.node.clients.outbox import Outbox
from coord.node.clients.streams import Streams
from coord.node.clients.waiting_claims import WaitingClaims
from coord.node.clients.writes import Writes
from coord.node.log.cluster_time import ClusterTime
from coord.node.log.reads import Reads, WaitingRead
from coord.node.membership.directory import Directory
from coord.node.membership.page_notices import PageNotices
from coord.node.refusals import rejection, salvage, sanitize_write_frame
from coord.node.report import Report
from coord.node.settings import NodeSettings
from coord.protocol.codec import client_frames, node_frames
from coord.protocol.frames import (
    PROTOCOL_VERSION,
    AnswerCredit,
    ClaimFrame,
    ClientFrame,
    Hello,
    HelloReply,
    LogIn,
    LogInProof,
    LogInRefused,
    ReadFrame,
    ReadRejected,
    WatchCancel,
    WatchCreate,
    WatchCredit,
    WriteFrame,
    WriteRejected,
    only_renews,
)
from coord.protocol.ids import NodeId, Revision, Term
from coord.protocol.limits import FRAME_BYTES_MAX
from coord.protocol.requests import ErrorReply, ListMembers, ReadOp, Status
from coord.store.dedup import INTERNAL_WRITER
from coord.store.state_machine import Store
from coord.transport.base import ClientListener

_BUSY = "the member is busy with a long request"
_NOTIFIED_PER_TURN = 200
_REFUSALS_MS = 1_000.0  # minimum interval between log lines about wrong passwords


class Intake:
    """Handles the messages of a node's clients."""

    def __init__(
        self,
        settings: NodeSettings,
        clients: ClientListener,
        outbox: Outbox,
        writes: Writes,
        reads: Reads,
        streams: Streams,
        directory: Directory,
        serve_read: Callable[[WaitingRead], None],
        report: Report,
        guard: Guard,
        time: ClusterTime | None = None,
        claims: WaitingClaims | None = None,
        page_notices: PageNotices | None = None,
    ) -> None:
        self._page_notices = page_notices or PageNotices()
        self._claims = claims
        self._settings = settings
        self._clients = clients
        self._outbox = outbox
        self._writes = writes
        self._reads = reads
        self._streams = streams
        self._directory = directory
        self._serve_read = serve_read
        self._report = report
        self.leader = NodeId(0)
        self.term = Term(0)
        self.read_count = 0
        self._guard = guard
        self._time = time or ClusterTime()
        self._announced = (directory.edition, guard.edition, 0)  # and the last term with a leader
        self._to_notify: list[bytes] = []
        self._log_refusal_at_ms = 0.0
        self.deferred: list[tuple[bytes, bytes]] = []
        """Routes and messages that were received during a pause, for the next iteration."""
        self._deferred_bytes = 0

    def drain(self, store: Store, now_ms: float) -> int:
        """Handle the messages that have arrived, within the limits of one iteration.

        Returns:
            The number of requests among them; see `_handle`.
        """
        arrived = self._receive(self._settings.drain_frames_max, self._settings.drain_bytes_max)
        if self.deferred:
            arrived = self.deferred + arrived
            self.deferred = []
            self._deferred_bytes = 0
        return self._handle(arrived, store, now_ms) if arrived else 0

    def drain_urgent(self, store: Store, now_ms: float, *, may_refuse: bool) -> None:
        """During a pause, handle what keeps sessions and connections alive, and defer the rest.

        A "pause" is a break within a long store operation; see `Node._poll_while_busy`.

        As much is deferred as one iteration takes. With `may_refuse`, further requests are refused
        to reach the renewals behind them; their clients repeat them.
        """
        frames_max = self._settings.drain_frames_max
        bytes_max = self._settings.drain_bytes_max
        if may_refuse:  # other messages cannot be refused, so there is a limit too
            arrived = self._receive(2 * frames_max, 2 * bytes_max + FRAME_BYTES_MAX)
        else:
            arrived = self._receive(frames_max, bytes_max)
        for route, payload in arrived:
            try:
                frame = client_frames.decode(payload)
            except ProtocolError:
                frame = None  # the next iteration answers it
            is_full = len(self.deferred) >= frames_max or self._deferred_bytes >= bytes_max
            is_renewal = type(frame) is WriteFrame and only_renews(frame)
            if is_renewal or isinstance(frame, Hello | AnswerCredit):
                self._handle([(route, payload)], store, now_ms)
            elif may_refuse and is_full and isinstance(frame, WriteFrame | ReadFrame):
                self._refuse_as_busy(route, frame)
            else:
                self.deferred.append((route, payload))
                self._deferred_bytes += len(payload)

    def _receive(self, frames_max: int, bytes_max: int) -> list[tuple[bytes, bytes]]:
        """Receive up to these limits, towards which the deferred messages count."""
        frames = frames_max - len(self.deferred)
        size_bytes = bytes_max - self._deferred_bytes
        return self._clients.receive(frames, size_bytes) if frames > 0 and size_bytes > 0 else []

    def _refuse_as_busy(self, route: bytes, frame: WriteFrame | ReadFrame) -> None:
        code = ErrorCode.TOO_MANY_REQUESTS
        rejected: WriteRejected | ReadRejected
        if isinstance(frame, WriteFrame):
            count = len(frame.ops)
            rejected = WriteRejected(frame.writer, frame.first_seq, count, self.leader, code, _BUSY)
        else:
            rejected = ReadRejected(frame.request, self.leader, code, _BUSY)
        self._outbox.refuse(route, node_frames.encode(rejected), code)

    def _handle(self, arrived: list[tuple[bytes, bytes]], store: Store, now_ms: float) -> int:
        """Handle messages; count them, except greetings and claims, which idle clients repeat."""
        requests = len(arrived)
        for route, payload in arrived:
            try:
                frame = client_frames.decode(payload)
            except ProtocolError:
                self._take_malformed(route, payload, now_ms)
                continue
            if type(frame) is WriteFrame:
                sanitized = sanitize_write_frame(frame, len(payload))
                if sanitized is None:
                    self._take_write(route, payload, frame, now_ms)
                else:
                    self._take_write(route, client_frames.encode(sanitized), sanitized, now_ms)
            elif type(frame) is ReadFrame:
                self._take_read(route, frame.request, frame.serializable, frame.ops, now_ms)
            elif type(frame) is ClaimFrame and self._claims is not None:
                requests -= 1
                self._claims.take(route, frame, store, self.leader, now_ms)
            else:
                requests -= type(frame) is Hello
                self._handle_rare(route, frame, store, now_ms)
        return requests

    def _handle_rare(self, route: bytes, frame: ClientFrame, store: Store, now_ms: float) -> None:
        if type(frame) is WatchCredit:
            self._streams.mark_active(route, now_ms)
            self._streams.credit(route, frame.consumed_bytes)
            self._streams.send_progress_of(route, frame.progress_of, store)
        elif type(frame) is AnswerCredit:
            self._outbox.credit(route, frame.taken_bytes)
        elif type(frame) is WatchCreate:
            self._take_watch(route, frame, store, now_ms)
        elif type(frame) is WatchCancel:
            self._streams.cancel(route, frame.watch)
        elif type(frame) is LogIn:
            challenge = self._guard.challenge(route, frame, self._time.reckon_ms(now_ms), store)
            self._outbox.send(route, node_frames.encode(challenge))
        elif type(frame) is LogInProof:
            self._log_in(route, frame, now_ms)
        elif type(frame) is Hello:
            self._streams.mark_active(route, now_ms)
            self._page_notices.record(frame, now_ms)
            self._greet(route, frame, store)

    def _take_write(self, route: bytes, payload: bytes, frame: WriteFrame, now_ms: float) -> None:
        if frame.writer == INTERNAL_WRITER:
            self._refuse(route, ErrorCode.MALFORMED, f"writer {INTERNAL_WRITER} is reserved")
            return
        deadline_ms = now_ms + self._settings.request_timeout_ms
        identify = self._guard.audited if SYSTEM in payload else self._guard.identity
        self._writes.take(route, payload, frame, deadline_ms, identify(route))

    def _take_read(
        self,
        route: bytes,
        request: int,
        serializable: bool,
        ops: tuple[ReadOp | ErrorReply, ...],
        now_ms: float,
    ) -> None:
        deadline_ms = now_ms + self._settings.request_timeout_ms
        self.read_count += len(ops)
        read = WaitingRead(route, request, ops, deadline_ms)
        if serializable and self._guard.is_in_doubt:  # so it is judged after catching up
            serializable = all(isinstance(op, Status | ListMembers) for op in ops)
        if serializable:
            self._serve_read(read)
        elif self._reads.waiting_ops >= self._settings.reads_waiting_max:
            # Without a leader, they would accumulate until memory is exhausted.
            rejected = ReadRejected(request, self.leader, ErrorCode.TOO_MANY_REQUESTS)
            self._outbox.refuse(route, node_frames.encode(rejected), rejected.code)
        else:
            self._reads.take(read)

    def _take_watch(self, route: bytes, frame: WatchCreate, store: Store, now_ms: float) -> None:
        self._streams.create(route, frame, store, now_ms)
        if not self._streams.awaits_index(route, frame):
            return
        if self._reads.waiting_ops >= self._settings.reads_waiting_max:
            self._streams.give_up(route, frame, ErrorCode.TOO_MANY_REQUESTS)
        else:
            deadline_ms = now_ms + self._settings.request_timeout_ms
            self._reads.take(WaitingRead(route, 0, (), deadline_ms, watch=frame))

    def _take_malformed(self, route: bytes, payload: bytes, now_ms: float) -> None:
        salvaged = salvage(payload)
        if isinstance(salvaged, WriteFrame):
            self._take_write(route, client_frames.encode(salvaged), salvaged, now_ms)
        elif isinstance(salvaged, tuple):
            request, ops = salvaged
            self._take_read(route, request, False, ops, now_ms)
        else:
            self._refuse(route, ErrorCode(salvaged.code), salvaged.detail)

    def _greet(self, route: bytes, hello: Hello, store: Store) -> None:
        if hello.version != PROTOCOL_VERSION:
            detail = (
                f"the client uses protocol version {hello.version}, but this node uses "
                f"{PROTOCOL_VERSION}"
            )
            self._refuse(route, ErrorCode.WRONG_VERSION, detail)
            return
        own = self._settings.client_cluster
        if hello.cluster not in (0, own):
            detail = f"the client expects cluster {hello.cluster:x}, but this is cluster {own:x}"
            self._refuse(route, ErrorCode.WRONG_CLUSTER, detail)
            return
        self._outbox.send(route, self._greeting(route, store))

    def _log_in(self, route: bytes, frame: LogInProof, now_ms: float) -> None:
        user = self._guard.claimed_user(route)
        reply = self._guard.log_in(route, frame, self._time.reckon_ms(now_ms))
        if isinstance(reply, LogInRefused) and now_ms >= self._log_refusal_at_ms:
            self._log_refusal_at_ms = now_ms + _REFUSALS_MS
            fields = {
                "user": user,
                "address": self._clients.remote(route),
                "route": route.hex(),
                "failed": self._guard.failed_log_ins,
            }
            self._report("log-in refused", fields)
        self._outbox.send(route, node_frames.encode(reply))

    def _greeting(self, route: bytes, store: Store) -> bytes:
        reply = HelloReply(
            version=PROTOCOL_VERSION,
            cluster=self._settings.client_cluster,
            node=self._settings.node,
            leader=self.leader,
            term=self.term,
            revision=Revision(store.revision),
            members=self._directory.for_clients(),
            wants_log_in=self._guard.wants_log_in(route),
            user=self._guard.identity(route).name,
            incarnation=self._settings.cluster,
            holds_claims=self._claims is not None,
        )
        return node_frames.encode(reply)

    def broadcast_changes(self, store: Store) -> None:
        """Greet all clients again after changes of members, users or leader, some per iteration.

        Otherwise, a client that uses only one node would not learn of new members, and could find
        none when that node fails. And its writes would wait for a leader that is gone.
        """
        members = self._directory.edition
        users = self._guard.edition
        term = self.term if self.leader else self._announced[2]
        if self._announced != (members, users, term):
            self._announced = (members, users, term)
            self._to_notify = self._outbox.routes()
        if self._to_notify:
            for route in self._to_notify[-_NOTIFIED_PER_TURN:]:
                self._outbox.send(route, self._greeting(route, store))
            del self._to_notify[-_NOTIFIED_PER_TURN:]

    def _refuse(self, route: bytes, code: ErrorCode, detail: str) -> None:
        self._report("frame refused", {"route": route.hex(), "code": code.name, "detail": detail})
        self._outbox.refuse(route, rejection(code, detail), code)
