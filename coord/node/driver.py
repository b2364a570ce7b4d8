"""The main loop of a node, which connects consensus, store, disk and clients.

turn() handles what has arrived from disk, peers and clients, steps the core, applies committed
entries and answers. It never waits and uses only the given clock, so the same code runs in
production (coord.node.serve) and in the simulator (coord.testing).

The order within turn() minimizes latency: first finished disk writes, which release
acknowledgements and answers; then peers; then clients, whose writes become one proposal; then
applying.
"""

from collections.abc import Callable, Iterator

from coord.errors import ProtocolError
from coord.node.answering import Answering
from coord.node.applying import Applying
from coord.node.chores import Chores, internal_frame
from coord.node.cluster_time import ClusterTime
from coord.node.consensus import Consensus
from coord.node.directory import Directory
from coord.node.duties import Duties, describe
from coord.node.guard import Guard
from coord.node.intake import Intake, Report
from coord.node.members import Members
from coord.node.outbox import Outbox
from coord.node.parts import NodeParts
from coord.node.peers import (
    FEATURE_LEVEL,
    Forward,
    ForwardRejected,
    Introduce,
    Trouble,
    peer_frames,
)
from coord.node.probes import Probes
from coord.node.proposing import Proposing
from coord.node.reads import Reads
from coord.node.saving import Saving
from coord.node.settings import NodeSettings
from coord.node.streams import Streams
from coord.node.troubles import Troubles
from coord.node.turns import Turns
from coord.node.vitals import Vitals
from coord.node.writes import Drain, Writes
from coord.process.clock import Clock
from coord.protocol.ids import LogIndex, NodeId
from coord.protocol.requests import SetAlarm
from coord.raft.core import RaftCore
from coord.raft.messages import (
    Compacted,
    Membership,
    RaftMessage,
    Received,
    Role,
    SnapshotAvailable,
    SnapshotInstalled,
    SnapshotMeta,
    Tick,
    Transfer,
)
from coord.raft.settings import RaftSettings, Restored
from coord.store.machine import Store
from coord.store.restore import SnapshotLoader
from coord.transport.base import ClientListener, PeerTransport
from coord.version import VERSION
from coord.wal.interfaces import SnapshotSaved, Storage

_PEER_MESSAGES_PER_TURN = 512
_TICKS_PER_TURN_MAX = 3  # after a pause, handle messages before catching up on missed ticks
_TIMED_TICKS = 5  # a longer iteration does not advance cluster time further
_INTRODUCE_TICKS = 50
_MEET_TICKS = 5  # while a member has not been heard from yet
_TIDY_ITEMS = 500
# Pause between two parts of a long read or of a lagging watch. Without it, the log thread could not
# get the interpreter lock.
_PART_WAKE_MS = 1.0


def load_store(chunks: Iterator[bytes]) -> Store:
    """Build a store from the chunks of a snapshot.

    Raises:
        ProtocolError: the chunks are not a snapshot.
    """
    loader = SnapshotLoader()
    for chunk in chunks:
        loader.feed(chunk)
    return loader.finish()


class Node:
    """One member of a cluster, over the ports it is given."""

    def __init__(
        self,
        settings: NodeSettings,
        storage: Storage,
        peers: PeerTransport,
        clients: ClientListener,
        clock: Clock,
        draw: Callable[[int, int], int],
        report: Report,
    ) -> None:
        """Restore a node from its disk; nothing is sent before turn().

        Args:
            settings: must match the identity with which the storage was opened.
            storage: opened and recovered storage.
            peers: bound; the peers are connected here.
            clients: bound.
            clock: the node's only source of time.
            draw: a random int between two bounds, inclusive; election timeouts, contexts.
            report: takes an event name and fields, for the log.
        """
        self._settings = settings
        self._storage = storage
        self._peers = peers
        self._clients = clients
        self._clock = clock
        self._report = report
        recovered = storage.recovered
        first_list = settings.first_list or Membership(voters=tuple(sorted(settings.members)))
        meta = recovered.snapshot or SnapshotMeta(0, 0, first_list)
        store = load_store(storage.open_snapshot()) if recovered.snapshot else Store()
        restored = Restored(recovered.hard_state, meta, recovered.entries)
        core = RaftCore(_raft_settings(settings), restored, draw)
        self._directory = Directory(settings)
        outbox = Outbox(clients, settings.answer_window_bytes, settings.clients_max)
        self._writes = Writes(outbox, settings.reply_bytes_max, self._directory.name_of)
        guard = self._guard = Guard(clients, draw)
        self._streams = Streams(settings, clients, guard)
        self._time = ClusterTime(_TIMED_TICKS * settings.tick_ms)
        self._time.restart(store.time_ms, clock.now_ms())
        self._chores = Chores(settings)
        self._consensus = Consensus(core, storage, peers)
        self._applying = Applying(store, meta, self._consensus, self._writes, self._streams, guard)
        self._saving = Saving(settings, storage, recovered.snapshot)
        self._proposing = Proposing(
            settings, self._consensus, self._writes, self._time, peers, report,
            draw(0, 2**30) << 32, guard, self._applying, self._directory,
        )  # fmt: skip
        self._troubles = Troubles(settings)
        self._troubles_told = self._troubles.now
        self._spared_by = 0
        self._duties = Duties(settings, self._consensus, self._directory, report)
        self._members = Members(
            settings, self._consensus, self._applying, self._directory, peers, report
        )
        reads = Reads(draw(0, 2**30) << 32)
        vitals, turns = Vitals(), Turns()
        self._answering = Answering(
            settings,
            self._consensus,
            self._applying,
            reads,
            self._streams,
            self._directory,
            self._members,
            self._time,
            outbox,
            clock,
            vitals,
            turns,
            guard,
        )
        self._intake = Intake(
            settings, clients, outbox, self._writes, reads, self._streams, self._directory,
            self._answering.answer, report, guard, self._time,
        )  # fmt: skip
        self._reads = reads
        self.parts = NodeParts(
            settings, self._consensus, self._applying, self._writes, self._streams, self._saving,
            self._directory, outbox, vitals, turns,
        )  # fmt: skip
        """Read-only access for other threads."""
        self.probes = Probes(self._consensus, self._applying)
        """Requests from other threads."""
        self.listen: Callable[[], None] = lambda: None
        """Receives messages during a long iteration; set by the owner of the sockets."""
        self.accepts: Callable[[], bool] = lambda: True
        """Whether the system lets this process accept connections; set by the owner of the sockets.
        """
        self.etcd_urls: Callable[[], tuple[str, ...]] = tuple
        """Returns where clients of etcd reach the gateways beside this node; set by its owner."""
        self._applying.pause = self._keep_in_touch
        self._last_tick_ms = clock.now_ms()
        self._ticks = 0
        self._compact_mark = LogIndex(0)
        self._more_to_tidy = False
        self._changes = 0  # revisions at the last tidying of the store
        self._is_followed = False  # as the other members were told last
        self.expects_more = False
        """Whether the last iteration made progress, so that more work will follow soon."""
        if recovered.note:
            report("log repaired", {"note": recovered.note})

    # --- what others may look at ------------------------------------------------------------

    @property
    def store(self) -> Store:
        """The store; read-only."""
        return self._applying.store

    @property
    def core(self) -> RaftCore:
        """The consensus core; read-only."""
        return self._consensus.core

    @property
    def applied_index(self) -> LogIndex:
        """Index of the last applied entry."""
        return self._applying.index

    @property
    def is_current(self) -> bool:
        """Whether a leader is known and all entries known to be committed are applied."""
        return self.leader != 0 and 0 < self.core.commit <= self._applying.index

    @property
    def is_spared(self) -> bool:
        """Whether this node does not keep up with the leader, so that clients should avoid it."""
        return self._directory.spared_by == self.leader != 0

    @property
    def wants_log_ins(self) -> bool:
        """Whether users have to log in, as far as this node has applied."""
        return self._guard.policy.is_on

    @property
    def serves(self) -> bool:
        """Whether this node leads and has applied an entry of its own term."""
        return self._consensus.serves

    @property
    def departure(self) -> str:
        """Why this node must exit and never use its folder again; normally empty."""
        return self._members.departure

    @property
    def leader(self) -> NodeId:
        """The leader this node knows of; 0 for none."""
        return self._consensus.standing.leader

    def next_wake_ms(self) -> float:
        """When to call turn() next, even if nothing arrives."""
        now_ms = self._clock.now_ms()
        if self._applying.backlog or self._saving.can_go_on or self._answering.busy:
            return now_ms
        if self._more_to_tidy or self._proposing.can_go_on:
            return now_ms
        if self._answering.reads_long or self._streams.can_move(self.store):
            return now_ms + _PART_WAKE_MS
        wake_ms = self._last_tick_ms + self._settings.tick_ms
        retry_ms = self._reads.next_wake_ms()
        return wake_ms if retry_ms is None else min(wake_ms, retry_ms)

    # --- the turn ---------------------------------------------------------------------------

    def turn(self) -> None:
        """Do all work that is possible now, within the limits of one iteration."""
        now_ms = self._clock.now_ms()
        applied = self._applying.index
        self._time.begin_turn(now_ms)
        self._hear_storage()
        self._hear_peers()
        self._write_down()
        drained = self._intake.drain(self.store, now_ms)
        self._pass_time(now_ms)
        self._proposing.send(now_ms)
        self._answering.ask(now_ms)
        self._write_down()
        self._apply(now_ms)
        self._heed_members()
        self._heed_standing(now_ms)
        self.probes.turn(now_ms)
        self._answering.answer_ready(now_ms)
        self._intake.spread_news(self.store)
        if self._streams.is_watched and not self._is_followed:
            self._introduce()
        self._clients.flush()
        self._consensus.send_news()
        self._write_down()
        self._do_background(now_ms)
        index = self._applying.index
        self.expects_more = bool(drained) or index != applied or index < self.core.last_index
        ended_ms = self._clock.now_ms()
        self.parts.turns.note(ended_ms - now_ms, ended_ms)

    def stop(self) -> None:
        """Start to shut down: hand over leadership if necessary."""
        if self._consensus.leads and len(self._applying.membership.voters) > 1:
            self._consensus.step(Transfer(NodeId(self._duties.successor(self._clock.now_ms()))))

    def _hear_storage(self) -> None:
        for completion in self._storage.poll():
            if isinstance(completion, SnapshotSaved):
                self._hear_saved(completion)
            else:
                self._consensus.step(completion)
                if isinstance(completion, SnapshotInstalled) and completion.accepted:
                    self._load_installed(completion.meta)

    def _write_down(self) -> None:
        """Start the storage's work, and handle what it finishes immediately."""
        while self._storage.flush():
            self._hear_storage()

    def _hear_saved(self, saved: SnapshotSaved) -> None:
        self._saving.saved(saved)
        if saved.size_bytes == 0:
            self._report("snapshot not saved", {"index": saved.meta.index})
            return
        self._consensus.step(SnapshotAvailable(saved.meta, saved.size_bytes))
        fields = {"index": saved.meta.index, "size_bytes": saved.size_bytes}
        self._report("snapshot saved", fields)

    def _load_installed(self, meta: SnapshotMeta) -> None:
        self._saving.abandon()
        self._saving.replaced(meta)
        self._report("snapshot installed", {"index": meta.index})
        if meta.index <= self._applying.index:
            return  # the log has reached that index meanwhile
        committed = self._consensus.committed
        while committed and committed[0].index <= meta.index:
            committed.popleft()
        self._applying.start_loading(meta, self._storage.open_snapshot())

    def _hear_peers(self) -> None:
        for payload in self._peers.receive(_PEER_MESSAGES_PER_TURN):
            try:
                frame = peer_frames.decode(payload)
            except ProtocolError as error:
                self._report("peer message refused", {"reason": str(error)})
                continue
            if isinstance(frame, RaftMessage):
                self._consensus.step(Received(frame))
            elif not isinstance(frame, Forward | ForwardRejected):
                self._members.hear(frame, self._clock.now_ms())
            elif frame.cluster == self._settings.cluster and frame.to == self._settings.node:
                if isinstance(frame, Forward):
                    self._consensus.unfollowed.discard(frame.sender)  # a client waits there
                    self._proposing.take_forwarded(frame)
                else:
                    self._proposing.take_rejected(frame)

    def _pass_time(self, now_ms: float) -> None:
        if now_ms - self._last_tick_ms < self._settings.tick_ms:
            return
        due = self._tick(now_ms)
        before, self._ticks = self._ticks, self._ticks + due
        self._consensus.send_news(to_all=True)
        self._heed_troubles(now_ms)
        every = _INTRODUCE_TICKS if self._directory.has_heard_all else _MEET_TICKS
        is_due = before == 0 or before // every != self._ticks // every
        if is_due or self._directory.etcd_urls(self._settings.node) != self.etcd_urls():
            self._introduce()
        if before == 0 or before // _INTRODUCE_TICKS != self._ticks // _INTRODUCE_TICKS:
            self._writes.expire(now_ms)
            self._streams.let_go_silent(now_ms)
        self._members.tick(now_ms)
        self._do_chores(now_ms)
        # Checked only at ticks, so that it costs a put nothing.
        self._maybe_save()
        self._more_to_tidy = True

    def _tick(self, now_ms: float) -> int:
        """Tell the core how much time has passed; return the number of due ticks."""
        tick_ms = self._settings.tick_ms
        due = int((now_ms - self._last_tick_ms) // tick_ms)
        if due > 0:
            self._last_tick_ms += due * tick_ms
            for _ in range(min(due, _TICKS_PER_TURN_MAX)):
                self._consensus.step(Tick())
        return due

    def _keep_in_touch(self) -> None:
        """Handle messages of peers during a long operation, so that the leader is not lost."""
        if self._clock.now_ms() - self._last_tick_ms >= self._settings.tick_ms:
            self.listen()
            self._hear_peers()
            self._tick(self._clock.now_ms())

    def _introduce(self) -> None:
        own = self._settings
        self._is_followed = self._streams.is_watched
        etcd_urls = self.etcd_urls()
        self._directory.set_etcd_urls(etcd_urls)
        for peer in (*sorted(self._directory.members), *self._members.searched):
            if peer != own.node:
                frame = Introduce(
                    own.cluster, max(peer, 0), own.node, self._consensus.standing.term, own.name,
                    own.client_address, own.peer_address, FEATURE_LEVEL, VERSION,
                    self._is_followed, self._troubles.now, peer in self._duties.lagging, etcd_urls,
                )  # fmt: skip
                self._peers.send(peer, peer_frames.encode(frame))

    def _do_chores(self, now_ms: float) -> None:
        if self._consensus.serves:
            time_ms = self._time.reckon_ms(now_ms)
            compaction = self._chores.compaction_due(self.store)
            if compaction is not None:
                self._writes.take_internal(internal_frame(compaction))
            elif (
                not self._writes.drain.frames
                and self._chores.lease_end_due(self.store, time_ms)
                and not self._proposing.propose(Drain(), now_ms)
            ):
                self._chores.start_afresh()  # refused: try again at the next tick
        alarm = self._alarm_due(now_ms)
        if alarm is not None:
            name = self._directory.name_of(alarm.member)
            self._report("space alarm", {"member": name, "raised": alarm.raised})
            self._writes.take_internal(internal_frame(alarm))

    def _alarm_due(self, now_ms: float) -> SetAlarm | None:
        """Return the next change of a space alarm; the leader decides, unless it is too old."""
        chores, store, directory = self._chores, self.store, self._directory
        if self._consensus.serves:
            short = self._duties.short_of_space
            alarm = chores.alarm_to_set(store, short, directory.reports_troubles, now_ms)
            if alarm is not None or not store.alarms:
                return alarm
            followers = {int(peer.node): peer.is_active for peer in self.core.followers}
            return chores.alarm_to_lift(store, followers, now_ms)
        if directory.reports_troubles(self.leader) is False:
            return chores.alarm_due(store, self.parts.vitals.free_bytes, now_ms)
        return None

    def _heed_troubles(self, now_ms: float) -> None:
        """Notice the troubles of this member, tell the others, and step back if necessary."""
        troubles, vitals = self._troubles, self.parts.vitals
        if self._chores.space_check_due(now_ms):
            free_bytes = self._storage.free_bytes()
            self._storage.check()
            vitals.note(now_ms, free_bytes)
            machine = vitals.machine()
            troubles.note_memory(machine.memory_bytes, machine.memory_left_bytes)
            troubles.note_links(self.core.membership, vitals.links.lossy, now_ms)
            troubles.note_space(free_bytes)
            self._saving.is_short_of_space = Trouble.LOW_SPACE in troubles.now
        troubles.note_writes(*self.core.writes, now_ms)
        troubles.note_connections(self.accepts(), now_ms)
        lagging = self._duties.lagging
        self._duties.look(troubles.now, now_ms)
        if troubles.now != self._troubles_told:
            self._troubles_told = troubles.now
            vitals.note_troubles(troubles.now, now_ms)
            fields = {
                "now": describe(troubles.now) or "none",
                "data_dir": vitals.machine().data_dir,
            }
            self._report("troubles", fields)
            self._introduce()
        elif lagging != self._duties.lagging:
            self._introduce()

    def _apply(self, now_ms: float) -> None:
        replaced = self._applying.load_slice(self._clock.now_ms)
        if replaced is not None:
            self._report("store replaced", {"index": replaced.index})
        settings = self._settings
        self._applying.apply_slice(
            settings.apply_slice_entries, settings.apply_slice_ops, self._time, now_ms
        )
        if self._applying.applied_bytes > settings.log_bytes_in_memory // 2:
            # Compact only entries applied before the previous mark, and keep the others for
            # followers that are slightly behind.
            self._applying.applied_bytes = 0
            if self._compact_mark:
                self._consensus.step(Compacted(self._compact_mark))
            self._compact_mark = self._applying.index

    def _heed_members(self) -> None:
        if self._consensus.members_changed or self._applying.members_changed:
            self._consensus.members_changed = self._applying.members_changed = False
            self._members.follow()
            self._introduce()
        if self._consensus.forgotten_after is not None:
            self._members.forgot(self._consensus.forgotten_after)

    def _heed_standing(self, now_ms: float) -> None:
        standing = self._consensus.standing
        if self._spared_by != self._directory.spared_by or self._consensus.standing_changed:
            self._spared_by = self._directory.spared_by
            # Clients then use other nodes, as they do if this node hears no leader.
            self._intake.leader = NodeId(0) if self.is_spared else standing.leader
        if self._consensus.standing_changed:
            self._consensus.standing_changed = False
            self._intake.term = standing.term
            leader = self._directory.name_of(standing.leader)
            fields = {"role": standing.role.name, "leader": leader, "term": standing.term}
            self._report("standing", fields)
            if standing.role is not Role.LEADER:
                self._writes.forget_proposed()
                self._proposing.screening.start_afresh()
        if self._consensus.leads and not self._consensus.serves and self._has_caught_up():
            self._consensus.serving_term = standing.term
            self._time.restart(self.store.time_ms, now_ms)
            self._chores.start_afresh()

    def _has_caught_up(self) -> bool:
        """Whether all entries of earlier terms, and one of this term, are applied."""
        is_own = self._applying.term == self._consensus.standing.term
        return is_own and not self._consensus.committed

    def _do_background(self, now_ms: float) -> None:
        wanted, self._consensus.snapshot_wanted = self._consensus.snapshot_wanted, None
        if wanted is not None and (available := self._saving.want(wanted)) is not None:
            self._consensus.step(available)
        self._saving.go_on()
        self._answering.go_on()
        if self._more_to_tidy:
            self._tidy()
        self._streams.pump(self.store)
        self._streams.tell_progress(self.store, now_ms)

    def _maybe_save(self) -> None:
        applying = self._applying
        if self._saving.maybe_start(
            applying.store, applying.index, applying.term, applying.membership
        ):
            self._report("snapshot started", {"index": applying.index})

    def _tidy(self) -> None:
        """Free compacted history, faster than new entries can add to it."""
        footprint = self.store.footprint
        footprint.follow()
        new = max(footprint.changes - self._changes, 0)
        self._changes = footprint.changes
        self._more_to_tidy = self.store.tidy(_TIDY_ITEMS + 2 * new)


def _raft_settings(settings: NodeSettings) -> RaftSettings:
    return RaftSettings(
        cluster=settings.cluster,
        node=settings.node,
        election_ticks=settings.election_ticks,
        heartbeat_ticks=settings.heartbeat_ticks,
        append_bytes_max=settings.append_bytes_max,
        append_inflight_max=settings.append_inflight_max,
        uncommitted_bytes_max=settings.proposals_bytes_max,
    )
