"""The main loop of a node, which connects its four parts: log, state, members and clients.

Each part uses only those before it in this list: Consensus, Replica, Group, Frontend.

turn() handles what has arrived from disk, peers and clients, steps the core, applies committed
entries and answers. It never waits and uses only the given clock, so the same code runs in
production (coord.node.serve) and in the simulator (coord.testing).

The order within turn() minimizes latency: first finished disk writes, which release
acknowledgements and answers; then peers; then clients, whose writes become one proposal; then
applying.

During a long scan or delete, a member still sends heartbeats and answers lease renewals, so
sessions survive. Cluster time is paused, and other requests wait. After half a second, waiting
requests beyond 2 MiB or 4,096 messages are rejected with `TOO_MANY_REQUESTS`, and clients retry
them automatically. The slowest known scan is a transaction that deletes packed keys and then reads
them at a past revision. It takes about 60 µs per 8 kB key.

A lease renewal does have to wait for the scan in these cases:

- Its client has not yet logged in or made its first write.
- A new leader is elected during the scan.
- The leader is delaying all writes until it can check their permissions, for example after users
  have changed.

A member with a large store frees that memory before it loads a snapshot from the leader. It serves
no clients until the snapshot is loaded.
"""

from collections.abc import Callable, Iterator
from math import ceil
from sys import maxsize

from coord.errors import ProtocolError
from coord.node.clients.frontend import Connections, Frontend
from coord.node.clients.writes import WriteBatch
from coord.node.log.consensus import Consensus
from coord.node.membership.directory import Directory
from coord.node.membership.group import Group
from coord.node.parts import NodeParts
from coord.node.peers import Forward, ForwardRejected, Introduce, peer_frames
from coord.node.report import Report
from coord.node.settings import NodeSettings
from coord.node.state.applier import Applier
from coord.node.state.maintenance import NOTHING, internal_frame
from coord.node.state.replica import Replica
from coord.process.clock import Clock
from coord.protocol.ids import LogIndex, NodeId
from coord.protocol.limits import APPEND_INFLIGHT_BYTES_MAX
from coord.protocol.parts import PartReaders
from coord.protocol.requests import SetAlarm
from coord.raft.core import RaftCore
from coord.raft.messages import (
    Append,
    Membership,
    RaftMessage,
    Received,
    SnapshotInstalled,
    SnapshotMeta,
    Tick,
    Written,
)
from coord.raft.settings import RaftSettings, Restored
from coord.store.loading.restore import SnapshotLoader
from coord.store.mvcc.packer import PackingSettings
from coord.store.state_machine import Store
from coord.transport.base import ClientListener, PeerTransport
from coord.wal.interfaces import Completion, SnapshotSaved, Storage

_PEER_MESSAGES_PER_TURN = 512
_LONG_TURN_MS = 50.0  # from then on, renewals are served in the pauses of an iteration
_SLOW_TICKS = 5  # ticks between checks of what rarely changes, such as the members' health
_CHECK_BYTES = 16 * 1024  # of entries, after which a leader checks its memory at the next tick
_QUIET_TICKS = 2  # without requests and entries, after which a node counts as idle
_SLEEP_TICKS_MAX = 7  # longer than between two heartbeats, which wake a follower anyway
# A pause of the process during a sleep counts as cluster time. So that it costs a lease little, a
# member without peers sleeps long only if no lease ends within so many such sleeps.
_LEASE_SLEEPS = 4
_TICKS_PER_TURN_MAX = 3  # after a pause, handle messages before catching up on missed ticks


def load_store(
    chunks: Iterator[bytes],
    packing: PackingSettings | None = None,
    parts: PartReaders | None = None,
) -> Store:
    """Build a store from the chunks of a snapshot; see SnapshotLoader for the other arguments.

    Raises:
        ProtocolError: the chunks are not a snapshot.
    """
    loader = SnapshotLoader(packing, parts)
    for chunk in chunks:
        loader.feed(chunk)
    store = loader.finish()
    store.footprint.follow()  # its first count is long, and would stop the loop
    return store


class Node:
    """One member of a cluster, over the ports it is given.

    A "turn" is one iteration of the loop. Timers count ticks, and every fifth tick is a "slow
    tick", which runs the less urgent checks. An idle node sleeps through ticks and catches up when
    it wakes. An idle leader without peers "rests": it sleeps until its next periodic check.

    The "core" is the Raft state machine, and its "soft state" is the current role, term and leader.
    A follower is "spared" while its leader says that it lags, so that clients should avoid it.
    """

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
        self._clock = clock
        self._report = report
        recovered = storage.recovered
        first_list = settings.first_list or Membership(voters=tuple(sorted(settings.members)))
        meta = recovered.snapshot or SnapshotMeta(0, 0, first_list)
        store = Store()
        if recovered.snapshot:
            store = load_store(storage.open_snapshot(), settings.packing, storage.open_parts())
        restored = Restored(recovered.hard_state, meta, recovered.entries)
        consensus = Consensus(RaftCore(_raft_settings(settings), restored, draw), storage, peers)
        directory = Directory(settings)
        connections = Connections(settings, clients, draw, directory.name_of)
        writes = connections.writes
        streams = connections.streams
        applier = Applier(store, meta, consensus, writes, streams, connections.guard)
        replica = Replica(settings, storage, consensus, applier, clock, report)
        connections.guard.is_behind = replica.lacks_user_changes
        group = Group(
            settings=settings,
            storage=storage,
            peers=peers,
            consensus=consensus,
            replica=replica,
            directory=directory,
            report=report,
            accepts=lambda: self.accepts(),
            etcd_urls=lambda: self.etcd_urls(),
        )
        frontend = Frontend(
            settings=settings,
            connections=connections,
            peers=peers,
            consensus=consensus,
            replica=replica,
            group=group,
            clock=clock,
            draw=draw,
            report=report,
        )
        self._consensus = consensus
        self._replica = replica
        self._group = group
        self._frontend = frontend
        self._connections = connections
        self._applier = applier
        self.parts = NodeParts(
            settings=settings,
            consensus=consensus,
            applier=applier,
            writes=writes,
            streams=streams,
            snapshotter=replica.snapshotter,
            directory=directory,
            outbox=connections.outbox,
            host_stats=group.host_stats,
            loop_latency=group.loop_latency,
            memory=group.memory,
        )
        """Read-only access for other threads."""
        self.backups = frontend.backups
        """What continuous backups read."""
        self.fetches = frontend.fetches
        """The snapshots that clients read."""
        self.probes = frontend.probes
        """Requests from other threads."""
        self.listen: Callable[[], object] = lambda: None
        """Receives messages during a long iteration; set by the owner of the sockets."""
        self.accepts: Callable[[], bool] = lambda: True
        """Whether the system lets this process accept connections; set by the owner of the sockets.
        """
        self.etcd_urls: Callable[[], tuple[str, ...]] = tuple
        """Returns where clients of etcd reach the gateways beside this node; set by its owner."""
        self._applier.pause = self._poll_while_busy
        self._deferred: list[Completion] = []  # polled during a pause
        self._turn_began_ms = self._last_tick_ms = clock.now_ms()
        self._ticks = 0
        self._busy_ticks = 0  # passed in long operations or sleep; only the core knows of them yet
        self._idle_from_tick = _QUIET_TICKS
        self._skipped_ticks = 0  # the next ones, for which an idle node does not wake
        self._last_slow_tick = 0
        self._is_resting = False  # only the check of the disk needs a slow tick
        self._spared_by = 0  # `Directory.spared_by` at the last announcement to clients
        self._checked_bytes = 0  # the applied bytes at the last memory check between slow ticks
        self.expects_more = False
        """Whether the last iteration made progress, so that more work will follow soon."""
        if recovered.note:
            report("log repaired", {"note": recovered.note})

    # --- what others may look at ------------------------------------------------------------

    @property
    def store(self) -> Store:
        """The store; read-only."""
        return self._applier.store

    @property
    def core(self) -> RaftCore:
        """The consensus core; read-only."""
        return self._consensus.core

    @property
    def applied_index(self) -> LogIndex:
        """Index of the last applied entry."""
        return self._applier.index

    @property
    def is_current(self) -> bool:
        """Whether a leader is known and all entries known to be committed are applied."""
        return self.leader != 0 and 0 < self.core.commit <= self._applier.index

    @property
    def is_spared(self) -> bool:
        """Whether this node does not keep up with the leader, so that clients should avoid it."""
        return self.leader != 0 and self._group.directory.spared_by == self.leader

    @property
    def knows_users(self) -> bool:
        """Whether `wants_log_ins` is certain: no entry that this node lacks may enable logins."""
        is_behind = (
            self._connections.guard.is_in_doubt or self.applied_index < self.core.missed_index
        )
        return self.wants_log_ins or not is_behind

    @property
    def wants_log_ins(self) -> bool:
        """Whether users have to log in, as far as this node has applied."""
        return self._connections.guard.policy.is_on

    @property
    def serves(self) -> bool:
        """Whether this node leads and has applied an entry of its own term."""
        return self._consensus.serves

    @property
    def free_bytes_min(self) -> int:
        """The disk space that optional files must leave free."""
        return self._group.free_bytes_min

    @property
    def departure(self) -> str:
        """Why this node must exit and never use its folder again; normally empty."""
        return self._group.members.departure

    @property
    def leader(self) -> NodeId:
        """The leader this node knows of; 0 for none."""
        return self._consensus.soft_state.leader

    def next_wake_ms(self) -> float:
        """When to call turn() next, even if nothing arrives."""
        now_ms = self._clock.now_ms()
        if self._replica.is_busy or self._deferred:
            return now_ms
        sleep_ms = (1 + self._skipped_ticks) * self._settings.tick_ms
        return self._frontend.next_wake_ms(now_ms, self._last_tick_ms + sleep_ms)

    # --- the turn ---------------------------------------------------------------------------

    def turn(self) -> None:
        """Do all work that is possible now, within the limits of one iteration."""
        replica = self._replica
        group = self._group
        frontend = self._frontend
        self._turn_began_ms = now_ms = self._clock.now_ms()
        applied = self._applier.index
        replica.time.begin_turn(now_ms, self._skipped_ticks * self._settings.tick_ms)
        if self._skipped_ticks:
            self._make_up_ticks(now_ms)
        # Take in finished disk writes, then messages of peers, then requests of clients.
        self._poll_storage()
        self._poll_peers()
        self._write_down()
        received = frontend.receive(now_ms)
        group.is_watched = self._connections.is_followed
        # Run the timers, then propose or forward the collected writes and start writing them.
        self._pass_time(now_ms)
        frontend.submit(now_ms)
        self._write_down()
        # Apply committed entries, react to a new member list or leader, and answer clients.
        replica.apply(now_ms)
        group.follow(now_ms)
        self._apply_soft_state(now_ms)
        frontend.answer(now_ms)
        self._consensus.send_commits()
        self._write_down()
        # Do one slice of long-running work: snapshots, compaction, long reads, lagging watches.
        replica.go_on()
        frontend.go_on(now_ms)
        # Decide whether the node is idle and may sleep through the next ticks.
        index = self._applier.index
        self.expects_more = bool(received) or index != applied or index < self.core.last_index
        self._is_resting = False
        if self.expects_more:
            self._idle_from_tick = self._ticks + _QUIET_TICKS
        elif self._ticks >= self._idle_from_tick:
            self._plan_sleep(now_ms)
        ended_ms = self._clock.now_ms()
        group.loop_latency.record(ended_ms - now_ms, ended_ms)

    def stop(self) -> None:
        """Start to shut down: hand over leadership if necessary."""
        if self._consensus.leads and len(self._applier.membership.voters) > 1:
            self._group.hand_over(self._clock.now_ms())

    def _poll_storage(self) -> None:
        completions = self._storage.poll()
        if self._deferred:
            completions = self._deferred + completions
            self._deferred = []
        for completion in completions:
            if isinstance(completion, SnapshotSaved):
                self._replica.on_snapshot_saved(completion)
            else:
                self._consensus.step(completion)
                if isinstance(completion, SnapshotInstalled) and completion.accepted:
                    self._replica.load_installed(completion.meta)
                elif isinstance(completion, SnapshotInstalled) and completion.lacked_bytes:
                    self._group.on_snapshot_refused(completion.lacked_bytes, self._clock.now_ms())

    def _poll_log(self) -> None:
        """Handle finished writes of the log, and defer what concerns snapshots and so the store."""
        for completion in self._storage.poll():
            # An installed snapshot replaces the log, so later writes must not overtake it.
            if type(completion) is Written and SnapshotInstalled not in map(type, self._deferred):
                self._consensus.step(completion)
            else:
                self._deferred.append(completion)

    def _write_down(self) -> None:
        """Start the storage's work, and handle what it finishes immediately."""
        while self._storage.flush():
            self._poll_storage()

    def _poll_peers(self) -> None:
        for payload in self._peers.receive(_PEER_MESSAGES_PER_TURN):
            try:
                frame = peer_frames.decode(payload)
            except ProtocolError as error:
                self._report("peer message refused", {"reason": str(error)})
                continue
            if self._replica.is_overrun and type(frame) is Append and frame.entries:
                continue  # as if it were lost: the leader sends it again
            if frame.sender in self._group.members.too_old and type(frame) is not Introduce:
                continue
            if isinstance(frame, RaftMessage):
                self._consensus.step(Received(frame))
            elif not isinstance(frame, Forward | ForwardRejected):
                self._group.members.on_peer_frame(frame, self._clock.now_ms())
            elif frame.cluster == self._settings.cluster and frame.to == self._settings.node:
                self._frontend.on_peer_frame(frame)

    def _plan_sleep(self, now_ms: float) -> None:
        """Decide how many ticks an idle node can sleep through, because nothing is due in them."""
        tick_ms = self._settings.tick_ms
        needs_ticks = self._replica.needs_ticks
        if not self.leader or needs_ticks(now_ms + 2 * _SLEEP_TICKS_MAX * tick_ms):
            return
        if self._consensus.has_lost_leader_link:
            return  # the transport reconnects only while the loop is awake
        if self._rests_alone():
            ticks = self._ticks_until_checks()
            if not needs_ticks(now_ms + _LEASE_SLEEPS * ticks * tick_ms):
                self._skipped_ticks = ticks - 1
                self._is_resting = True
                return
        self._skipped_ticks = min(self.core.ticks_until_due, _SLEEP_TICKS_MAX) - 1

    def _rests_alone(self) -> bool:
        """Whether it leads without peers, and a slow tick has passed since it last worked."""
        worked_at_tick = self._idle_from_tick - _QUIET_TICKS
        return (
            not self._group.members.has_peers
            and self._consensus.serves
            and self._ticks // _SLOW_TICKS > worked_at_tick // _SLOW_TICKS
            and self.accepts()  # else the transport tries again soon
        )

    def _ticks_until_checks(self) -> int:
        """Return the ticks until the next slow tick with a disk check or watch progress."""
        due_ms = min(self._replica.maintenance.space_check_at_ms, self._frontend.progress_at_ms)
        ticks = max(ceil((due_ms - self._last_tick_ms) / self._settings.tick_ms), 1)
        # Round up to a slow tick.
        return ticks + -(self._ticks + ticks) % _SLOW_TICKS

    def _make_up_ticks(self, now_ms: float) -> None:
        """Catch up on the ticks missed while asleep, before handling any new message."""
        tick_ms = self._settings.tick_ms
        ticks = min(max(int((now_ms - self._last_tick_ms) // tick_ms), 0), self._skipped_ticks)
        self._last_tick_ms += ticks * tick_ms
        self._busy_ticks += ticks
        if ticks and not self._is_resting:  # a leader without peers would only count them
            self._consensus.check_peers()
            for _ in range(ticks):
                self._consensus.step(Tick())
        self._skipped_ticks = 0

    def _pass_time(self, now_ms: float) -> None:
        """If a tick is due, advance the core's timers and run the periodic work of all parts."""
        if now_ms - self._last_tick_ms < self._settings.tick_ms and not self._busy_ticks:
            return
        before = self._last_slow_tick
        self._ticks += self._busy_ticks + self._tick(now_ms)
        self._busy_ticks = 0
        self._consensus.send_commits(to_all=True)
        applied_bytes = self._applier.applied_bytes
        is_slow_tick = before == 0 or before // _SLOW_TICKS != self._ticks // _SLOW_TICKS
        if self._is_resting and now_ms < self._replica.maintenance.space_check_at_ms:
            is_slow_tick = False
        if is_slow_tick:
            self._last_slow_tick = self._ticks
            self._group.tick(before, self._ticks, now_ms)
            self._frontend.tick(before, self._ticks, now_ms)
            self._see_to_space(now_ms)
        else:
            self._group.check_growth(now_ms)
            if self._consensus.leads and abs(applied_bytes - self._checked_bytes) >= _CHECK_BYTES:
                self._checked_bytes = applied_bytes
                self._group.memory.check_store()
        self._run_maintenance(now_ms)
        self._replica.tick(now_ms, is_slow_tick, self._frontend.served)

    def _tick(self, now_ms: float) -> int:
        """Tell the core how much time has passed; return the number of due ticks."""
        tick_ms = self._settings.tick_ms
        due = max(0, int((now_ms - self._last_tick_ms) // tick_ms))  # a pause may be ahead
        if due > 0:
            self._last_tick_ms += due * tick_ms
            self._consensus.check_peers()
            for _ in range(min(due, _TICKS_PER_TURN_MAX)):
                self._consensus.step(Tick())
        return due

    def _poll_while_busy(self) -> None:
        """Handle urgent messages during a long operation, so that no leader or session is lost."""
        if self._clock.now_ms() - self._last_tick_ms < self._settings.tick_ms:
            return
        self.listen()
        self._poll_peers()
        now_ms = self._clock.now_ms()
        self._busy_ticks += self._tick(now_ms)
        if (busy_ms := now_ms - self._turn_began_ms) >= _LONG_TURN_MS:
            self._frontend.serve_renewals(now_ms, busy_ms)
            self._storage.flush()
            self._poll_log()
            self._consensus.send_commits()

    def _run_maintenance(self, now_ms: float) -> None:
        """Make the node's own writes: compactions and ends of leases."""
        maintenance = self._replica.maintenance
        writes = self._connections.writes
        if self._consensus.serves:
            memory = self._group.memory
            is_full = self._replica.has_space_alarm
            compaction = maintenance.compaction_due(self.store, memory.plan, memory.alarm, is_full)
            if compaction is not None:
                writes.take_internal(internal_frame(compaction))
            elif (
                not writes.batch.frames
                and maintenance.lease_end_due(self.store, self._replica.time.reckon_ms(now_ms))
                and not self._frontend.proposer.propose(WriteBatch(), now_ms)
            ):
                maintenance.start_afresh()  # refused: try again at the next tick

    def _see_to_space(self, now_ms: float) -> None:
        """Write the entry that a new snapshot needs, and take over the alarms of an older leader.

        An alarm in the store would also refuse the writes that drain a backlog.
        """
        writes = self._connections.writes
        if self._replica.snapshotter.entry_due(self._applier.index, now_ms):
            writes.take_internal(internal_frame(NOTHING))
        for member in self.store.alarms if self._consensus.serves else ():
            writes.take_internal(internal_frame(SetAlarm(member, False)))

    def _apply_soft_state(self, now_ms: float) -> None:
        """Tell clients about a change of leader, log it, and step down unless this node leads."""
        consensus = self._consensus
        directory = self._group.directory
        if self._spared_by != directory.spared_by or consensus.soft_state_changed:
            self._spared_by = directory.spared_by
            # Clients then use other nodes, as they do if this node hears no leader.
            self._frontend.announce(NodeId(0) if self.is_spared else self.leader, now_ms)
        if consensus.soft_state_changed:
            consensus.soft_state_changed = False
            role = consensus.soft_state.role.name
            term = consensus.soft_state.term
            leader = directory.name_of(self.leader)
            self._report("standing", {"role": role, "leader": leader, "term": term})
            if not consensus.leads:
                self._frontend.step_down()


def _raft_settings(settings: NodeSettings) -> RaftSettings:
    return RaftSettings(
        cluster=settings.cluster,
        node=settings.node,
        election_ticks=settings.election_ticks,
        heartbeat_ticks=settings.heartbeat_ticks,
        append_bytes_max=settings.append_bytes_max,
        append_inflight_max=settings.append_inflight_max,
        uncommitted_bytes_max=settings.proposals_bytes_max,
        reads_old_entries=True,
        catch_up_bytes_max=settings.memory.share(8, maxsize),
        append_inflight_bytes_max=settings.memory.share(48, APPEND_INFLIGHT_BYTES_MAX),
    )
