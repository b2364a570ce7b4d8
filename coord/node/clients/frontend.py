"""The clients part of a node: takes their requests to the log or the store, and answers."""

from collections.abc import Callable
from math import inf

from coord.node.clients.backup_feed import BackupFeed
from coord.node.clients.guard import Guard
from coord.node.clients.intake import Intake
from coord.node.clients.outbox import Outbox
from coord.node.clients.probes import Probes
from coord.node.clients.proposer import Proposer
from coord.node.clients.read_server import ReadServer
from coord.node.clients.streams import Streams
from coord.node.clients.waiting_claims import WaitingClaims
from coord.node.clients.writes import Writes
from coord.node.log.consensus import Consensus
from coord.node.log.reads import Reads
from coord.node.membership.group import Group
from coord.node.peers import Forward, ForwardRejected
from coord.node.report import Report
from coord.node.settings import NodeSettings
from coord.node.state.replica import Replica
from coord.process.clock import Clock
from coord.protocol.ids import NodeId
from coord.transport.base import ClientListener, PeerTransport

# Pause between two parts of a long read or of a lagging watch. Without it, the log thread could not
# get the interpreter lock.
_PART_WAKE_MS = 1.0
_EXPIRE_TICKS = 50
_CLAIM_TICKS = 25
_REFUSE_AFTER_MS = 500.0  # in a shorter iteration, excess requests wait in their connections


class Connections:
    """What a node keeps for its clients between iterations; it knows no other part."""

    def __init__(
        self,
        settings: NodeSettings,
        listener: ClientListener,
        draw: Callable[[int, int], int],
        name_of: Callable[[int], str],
    ) -> None:
        self.listener = listener
        self.outbox = Outbox(listener, settings.answer_window_bytes, settings.clients_max)
        self.writes = Writes(self.outbox, settings.reply_bytes_max, name_of)
        self.guard = Guard(listener, draw)
        self.streams = Streams(settings, listener, self.guard)
        self.claims = WaitingClaims(settings, listener, self.outbox, self.writes, self.guard)

    @property
    def is_followed(self) -> bool:
        """Whether a client waits for changes here."""
        return self.streams.is_watched or self.claims.count > 0


class Frontend:
    """Serves the clients of a node. The loop calls receive, submit, answer and go_on in turn."""

    def __init__(
        self,
        settings: NodeSettings,
        connections: Connections,
        peers: PeerTransport,
        consensus: Consensus,
        replica: Replica,
        group: Group,
        clock: Clock,
        draw: Callable[[int, int], int],
        report: Report,
    ) -> None:
        applier = replica.applier
        time = replica.time
        directory = group.directory
        outbox = connections.outbox
        guard = connections.guard
        self._listener = connections.listener
        self._writes = writes = connections.writes
        self._streams = streams = connections.streams
        self._claims = connections.claims
        self._has_claimed = False
        self._consensus = consensus
        self._applier = applier
        self._replica = replica
        self.proposer = Proposer(
            settings=settings,
            consensus=consensus,
            writes=writes,
            time=time,
            peers=peers,
            report=report,
            first_forward=draw(0, 2**30) << 32,
            guard=guard,
            applying=applier,
            directory=directory,
            memory=group.memory,
            host_stats=group.host_stats,
        )
        self.backups = BackupFeed(settings, consensus.core, replica, directory, group.host_stats)
        self._reads = Reads(draw(0, 2**30) << 32)
        self._read_server = ReadServer(
            settings=settings,
            consensus=consensus,
            applying=applier,
            reads=self._reads,
            streams=streams,
            directory=directory,
            members=group.members,
            time=time,
            outbox=outbox,
            clock=clock,
            vitals=group.host_stats,
            turns=group.loop_latency,
            backups=self.backups,
            guard=guard,
        )
        self._intake = Intake(
            settings=settings,
            clients=self._listener,
            outbox=outbox,
            writes=writes,
            reads=self._reads,
            streams=streams,
            directory=directory,
            serve_read=self._read_server.answer,
            report=report,
            guard=guard,
            time=time,
            claims=self._claims,
            page_notices=group.host_stats.page_notices,
        )
        self.fetches = group.scratch = self._read_server.fetches
        self.probes = Probes(consensus, applier)

    @property
    def served(self) -> int:
        """How many reads and events it has handled since the start."""
        return self._intake.read_count + self._streams.event_count

    def next_wake_ms(self, now_ms: float, tick_at_ms: float) -> float:
        """Return when there is work without new input; at the latest `tick_at_ms`."""
        if self._read_server.busy or self.proposer.can_go_on or self._intake.deferred:
            return now_ms
        if self._has_claimed or (self._claims.is_searching and not self._applier.is_vacated):
            return now_ms
        if self._read_server.reads_long or self._streams.can_move(self._applier.store):
            return now_ms + _PART_WAKE_MS
        retry_ms = self._reads.next_wake_ms()
        return tick_at_ms if retry_ms is None else min(tick_at_ms, retry_ms)

    @property
    def progress_at_ms(self) -> float:
        """When idle watches are told the revision next; infinity without any."""
        return self._streams.progress_at_ms if self._streams.is_watched else inf

    def receive(self, now_ms: float) -> int:
        """Handle the messages of clients that have arrived, and count the requests."""
        if self._applier.is_vacated:
            return 0
        return self._intake.drain(self._applier.store, now_ms)

    def on_peer_frame(self, frame: Forward | ForwardRejected) -> None:
        """Handle writes that a peer forwards, or its rejection of forwarded ones."""
        if isinstance(frame, Forward):
            self._consensus.unfollowed.discard(frame.sender)  # a client waits there
            self.proposer.take_forwarded(frame)
        else:
            self.proposer.take_rejected(frame)

    def submit(self, now_ms: float) -> None:
        """Propose or forward the collected writes, and request one index for the reads."""
        self._has_claimed = False
        if not self._applier.is_vacated:
            self._claims.propose(self._applier.store, now_ms)
        self.proposer.send(now_ms, lets_data_wait=self._replica.is_making_room)
        self._read_server.ask(now_ms)

    def answer(self, now_ms: float) -> None:
        """Answer the reads that are ready, and send all answers and events."""
        self.probes.turn(now_ms)
        if self._applier.is_vacated:
            return
        self._read_server.answer_ready(now_ms)
        self._has_claimed = self._claims.propose(self._applier.store, now_ms)
        self._intake.broadcast_changes(self._applier.store)
        self._listener.flush()

    def serve_renewals(self, now_ms: float, busy_ms: float) -> None:
        """Take renewals to the log and answer committed ones, `busy_ms` into a long iteration."""
        if self._applier.is_vacated:
            return
        may_refuse = busy_ms >= _REFUSE_AFTER_MS
        self._intake.drain_urgent(self._applier.store, now_ms, may_refuse=may_refuse)
        self.proposer.send_renewals(now_ms)
        if self._writes.has_waiting_renewals:
            for frame, replies in self._applier.look_ahead():
                self._writes.reply(frame, replies, self._consensus.soft_state.leader)
        self._listener.flush()

    def go_on(self, now_ms: float) -> None:
        """Do a part of the long reads, and of the watches that are behind."""
        if self._applier.is_vacated:
            return
        self.backups.spool_unsaved(now_ms)
        self._read_server.go_on()
        self._streams.pump(self._applier.store)
        self._streams.send_progress(self._applier.store, now_ms)

    def tick(self, before: int, ticks: int, now_ms: float) -> None:
        """Forget clients that are gone; the count of ticks has grown from `before` to `ticks`."""
        if before // _CLAIM_TICKS != ticks // _CLAIM_TICKS:
            self._claims.expire(now_ms)
        if before == 0 or before // _EXPIRE_TICKS != ticks // _EXPIRE_TICKS:
            self._writes.expire(now_ms)
            self._streams.expire_silent(now_ms)
            self.fetches.give_up_idle(now_ms)
            self.backups.refresh(now_ms)

    def announce(self, leader: NodeId, now_ms: float) -> None:
        """Set the leader that clients are told of; 0 sends them to other nodes."""
        if leader:
            self._reads.retry_now(now_ms)
        self._intake.leader = leader
        self._intake.term = self._consensus.soft_state.term

    def step_down(self) -> None:
        """Forget what was proposed as leader: its positions in the log may be used again."""
        self._writes.forget_proposed()
        self.proposer.authorizer.start_afresh()
