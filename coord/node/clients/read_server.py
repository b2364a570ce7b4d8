"""Serves reads, with one leadership confirmation for all reads of a loop iteration."""

from collections.abc import Mapping, Sequence

import attrs
from msgspec.structs import replace

from coord.errors import CoordError, ErrorCode
from coord.node.clients.backup_feed import BackupFeed
from coord.node.clients.fetches import Fetches
from coord.node.clients.guard import LOGIN_NEEDED_TEXT, Guard
from coord.node.clients.hasher import Hasher, HashOp, first_hash_op
from coord.node.clients.long_reads import LongReads
from coord.node.clients.outbox import Outbox
from coord.node.clients.status import describe
from coord.node.clients.streams import Streams
from coord.node.log.cluster_time import ClusterTime
from coord.node.log.consensus import Consensus
from coord.node.log.reads import Reads, WaitingRead
from coord.node.membership.directory import Directory
from coord.node.membership.host_stats import HostStats
from coord.node.membership.loop_latency import LoopLatency
from coord.node.membership.members import Members
from coord.node.peers import Degradation
from coord.node.refusals import refusal_of
from coord.node.settings import NodeSettings
from coord.node.state.applier import Applier
from coord.process.clock import Clock
from coord.protocol.codec import node_frames
from coord.protocol.frames import ReadRejected, ReadReply
from coord.protocol.ids import NodeId
from coord.protocol.requests import (
    ChangeMembers,
    ErrorReply,
    HashSlice,
    HashState,
    LeaseTimeToLiveReply,
    ListMembers,
    Range,
    ReadLog,
    ReadOp,
    Reply,
    SnapshotNext,
    Status,
    StatusReply,
    TransferLeader,
    TransferReply,
)
from coord.raft.messages import Read, Transfer
from coord.store.budget import Account
from coord.store.operations.checks import check_read
from coord.store.sizes import answer_bytes

_SLOW_MS_MAX = 200.0  # time per loop iteration: less than half of the shortest election timeout
_TOO_BUSY = ErrorReply(int(ErrorCode.TOO_MANY_REQUESTS), "too much is being read at once")
_TOGETHER_TOO_LARGE = ErrorReply(
    int(ErrorCode.REPLY_TOO_LARGE), "the answers of this frame together are too large"
)
_HASH_OPS = frozenset({HashState, HashSlice})
_ONE_HASH = ErrorReply(int(ErrorCode.TOO_MANY_REQUESTS), "only one hash can be requested at a time")
_ONE_CHANGE = ErrorReply(
    int(ErrorCode.TOO_MANY_REQUESTS), "only one membership change can be requested at a time"
)


class ReadServer:
    """Serves requests that need no log entry."""

    def __init__(
        self,
        settings: NodeSettings,
        consensus: Consensus,
        applying: Applier,
        reads: Reads,
        streams: Streams,
        directory: Directory,
        members: Members,
        time: ClusterTime,
        outbox: Outbox,
        clock: Clock,
        vitals: HostStats,
        turns: LoopLatency,
        guard: Guard,
        backups: BackupFeed | None = None,
    ) -> None:
        self._settings = settings
        self._consensus = consensus
        self._applier = applying
        self._reads = reads
        self._streams = streams
        self._directory = directory
        self._members = members
        self._time = time
        self._outbox = outbox
        self._clock = clock
        self._host_stats = vitals
        self._turns = turns
        self._guard = guard
        self._backups = backups
        self.fetches = Fetches(settings.client_cluster, settings.token)
        self._hasher = Hasher(clock.now_ms)
        self._budget = settings.memory.budget
        self._frame_bytes_max = min(settings.reply_bytes_max, Account(self._budget).reply_bytes)
        self._long_reads = LongReads(self._budget, lambda: applying.pause())
        self._slow_ms = 0.0  # time spent on slow reads in this loop iteration

    def ask(self, now_ms: float) -> None:
        """Request a read index for the reads that arrived in this loop iteration."""
        context = self._reads.next_context(now_ms)
        if context is not None:
            self._consensus.step(Read(context))

    def answer_ready(self, now_ms: float) -> None:
        """Answer the reads whose index is applied; drop those that waited too long."""
        if self._consensus.reads:
            ready_reads = self._consensus.reads
            self._consensus.reads = []
            for ready in ready_reads:
                self._reads.indexed(ready.context, ready.index, now_ms)
        for index, read in self._reads.ready(self._applier.index):
            if read.watch is None:
                self.answer(read)
            else:
                self._streams.start_after(read.route, read.watch, index, self._applier.store)
        for read in self._reads.expired(now_ms):
            if read.watch is None:
                self._reject(read, ErrorCode.NO_LEADER)
            else:
                self._streams.give_up(read.route, read.watch, ErrorCode.NO_LEADER)
        for read, reply in self._members.settled(now_ms):
            self._send(read, self._replies(read, changed=reply))
        self._slow_ms = 0.0  # later reads belong to the next loop iteration

    def answer(self, read: WaitingRead) -> None:
        """Answer a read from the current store; if it requests a hash, once that is computed."""
        if self._outbox.is_full(read.route):
            self._reject(read, ErrorCode.TOO_MANY_REQUESTS, "read the earlier answers first")
        elif self._guard.policy.exists and not read.is_judged:
            self._authorize(read)
        elif not _HASH_OPS.isdisjoint(map(type, read.ops)):
            self._start_hash(read)
        elif ChangeMembers in map(type, read.ops):
            op = next(op for op in read.ops if isinstance(op, ChangeMembers))
            user = self._guard.audited(read.route)
            reply = self._members.change(read, op, self._clock.now_ms(), user)
            if reply is not None:
                self._send(read, self._replies(read, changed=reply))
        else:
            self._answer_soon(read)

    def _start_hash(self, read: WaitingRead) -> None:
        op = first_hash_op(read.ops)
        applier = self._applier
        user = self._guard.identity(read.route).name
        secret = self._guard.policy.secret
        try:
            reply = self._hasher.take(read, applier.store, applier.index, op.revision, user, secret)
        except CoordError as error:
            reply = refusal_of(error)
            if isinstance(op, HashSlice) and error.code is ErrorCode.TOO_MANY_REQUESTS:
                # A client repeats a slow frame. After a reply to the copy, it would ignore the
                # hash that is still being computed. After a rejection, it keeps waiting.
                self._reject(read, error.code, reply.detail)
                return
        if reply is not None:
            self._send(read, self._replies(read, hashed=(op, reply)))

    def _authorize(self, read: WaitingRead) -> None:
        """Answer what the user may read, and the rest with errors."""
        ops = self._guard.authorize_reads(read.route, read.ops, self._applier.store)
        if ops is None:
            self._reject(read, ErrorCode.LOG_IN_NEEDED, LOGIN_NEEDED_TEXT)
        else:
            self.answer(attrs.evolve(read, ops=ops, is_judged=True))

    def _answer_soon(self, read: WaitingRead) -> None:
        """Answer now, or in parts if it would block other requests."""
        try:
            is_long = self._long_reads.enqueue_if_long(
                read, self._applier.store, self._frame_bytes_max
            )
        except CoordError:
            self._reject(read, ErrorCode.TOO_MANY_REQUESTS, "too many long reads are waiting")
            return
        if not is_long:
            self._send(read, self._replies(read))

    @property
    def busy(self) -> bool:
        """Whether go_on() has a hash to compute, or a fetch to detach."""
        return bool(self._hasher.jobs or self.fetches.detaching)

    @property
    def reads_long(self) -> bool:
        """Whether go_on() has a long read to continue."""
        return bool(self._long_reads.pending)

    def go_on(self) -> None:
        """Process a part of a waiting long read, of a new fetch, and of a waiting hash."""
        answered = self._long_reads.step() if self._long_reads.pending else None
        if answered is not None:
            read, replies = answered
            self._send(read, self._replies(read, read_before=replies))
        if self.fetches.detaching:
            with self._applier.store.meter.pausing(self._applier.pause):
                self.fetches.detach_step()
        if not self._hasher.jobs:
            return
        with self._applier.store.meter.pausing(self._applier.pause):
            done = self._hasher.go_on()
        if done is not None:
            read, reply = done
            self._send(read, self._replies(read, hashed=(first_hash_op(read.ops), reply)))

    def _replies(
        self,
        read: WaitingRead,
        *,
        hashed: tuple[HashOp, Reply] | None = None,
        changed: Reply | None = None,
        read_before: Mapping[int, Reply] = frozendict(),
    ) -> list[Reply]:
        """Answer in order until the message is full; the client repeats the rest.

        Slow results are passed as arguments: a hash with its request, or the result of a
        membership change (at most one of each per frame), and long reads by their positions in the
        frame.
        """
        replies: list[Reply] = []
        reply: Reply | None
        store = self._applier.store
        left_bytes = self._frame_bytes_max
        for at, op in enumerate(read.ops):
            if left_bytes <= 0:
                replies.append(_TOGETHER_TOO_LARGE)
                continue
            if type(op) is Range and (reply := store.get(op)) is not None:
                pass
            elif at in read_before:
                reply = read_before[at]
            elif isinstance(op, HashOp):
                assert hashed is not None, "hashes are computed before the frame is answered"
                hashed_op, reply = hashed
                if replace(op, timeout_ms=hashed_op.timeout_ms) != hashed_op:
                    reply = _ONE_HASH
            elif type(op) is ChangeMembers:
                reply = changed or _ONE_CHANGE
                changed = None
            elif type(op) is Range and not op.range_end and op.revision <= 0:
                reply = check_read(op) or store.read(op, self._budget)
            else:
                reply = self._answer_slow(op, read.route)
            left_bytes -= answer_bytes(reply)
            replies.append(_TOGETHER_TOO_LARGE if left_bytes < 0 and replies else reply)
        return replies

    def _answer_slow(self, op: ReadOp | ErrorReply, route: bytes) -> Reply:
        """Answer a slow read, unless this loop iteration has already spent its time on them."""
        if self._slow_ms > _SLOW_MS_MAX:
            return _TOO_BUSY
        began_ms = self._clock.now_ms()
        reply = self._answer_other(op, route)
        self._slow_ms += self._clock.now_ms() - began_ms
        return reply

    def _reject(self, read: WaitingRead, code: ErrorCode, detail: str = "") -> None:
        leader = self._consensus.soft_state.leader
        rejected = ReadRejected(read.request, leader, code, detail)
        self._outbox.refuse(read.route, node_frames.encode(rejected), code)

    def _send(self, read: WaitingRead, replies: Sequence[Reply]) -> None:
        self._outbox.count_errors(replies)
        payload = node_frames.encode(ReadReply(read.request, tuple(replies)))
        most = self._settings.reply_bytes_max
        if len(payload) > most:
            detail = f"{len(payload)} bytes; the maximum is {most}"
            refusal = ErrorReply(ErrorCode.REPLY_TOO_LARGE, detail)
            payload = node_frames.encode(ReadReply(read.request, (refusal,) * len(replies)))
        self._outbox.send(read.route, payload)

    def _answer_other(self, op: ReadOp | ErrorReply, route: bytes) -> Reply:
        if isinstance(op, ErrorReply):
            return op
        if isinstance(op, Status):
            return self._describe()
        if isinstance(op, TransferLeader):
            return self._transfer(op)
        if isinstance(op, ListMembers):
            return self._members.listed(self._clock.now_ms())
        if isinstance(op, ReadLog):
            assert self._backups is not None  # every node has one
            return self._backups.read(op, route, self._clock.now_ms())
        if isinstance(op, SnapshotNext):
            applier = self._applier
            now_ms = self._clock.now_ms()
            with applier.store.meter.pausing(applier.pause):
                return self.fetches.give_part(
                    op, applier.store, applier.index, applier.term, now_ms
                )
        problem = check_read(op)
        reply = problem or self._applier.store.read(op, self._budget, self._applier.pause)
        return self._age(reply) if isinstance(reply, LeaseTimeToLiveReply) else reply

    def _age(self, reply: LeaseTimeToLiveReply) -> LeaseTimeToLiveReply:
        """Add the time since the last entry, because cluster time advances only with entries."""
        if reply.remaining_ms <= 0:
            return reply
        now_ms = self._time.reckon_ms(self._clock.now_ms())
        remaining_ms = max(0, reply.remaining_ms - (now_ms - self._applier.store.time_ms))
        return LeaseTimeToLiveReply(reply.lease, remaining_ms, reply.granted_ms, reply.keys)

    def _transfer(self, op: TransferLeader) -> Reply:
        if not self._consensus.leads:
            return ErrorReply(ErrorCode.NOT_LEADER, "ask the leader")
        if op.target not in (0, *self._applier.membership.voters):
            return ErrorReply(ErrorCode.BAD_TRANSFEREE, "not a voter of this cluster")
        if Degradation.NO_SPACE in self._directory.troubles.get(op.target, Degradation(0)):
            detail = f"the disk of {self._directory.name_of(op.target)} is full"
            return ErrorReply(ErrorCode.BAD_TRANSFEREE, detail)
        self._consensus.step(Transfer(NodeId(op.target)))
        return TransferReply(op.target)

    def _describe(self) -> StatusReply:
        now_ms = self._clock.now_ms()
        return describe(
            settings=self._settings,
            consensus=self._consensus,
            applying=self._applier,
            directory=self._directory,
            watches=self._streams.count,
            cluster_time_ms=self._time.reckon_ms(now_ms),
            longest_turn_ms=self._turns.longest_ms,
            vitals=self._host_stats,
            callers=self._members.non_members.recent(now_ms),
            now_ms=now_ms,
            standing_ms=now_ms - (self._members.role_since_ms or now_ms),
        )
