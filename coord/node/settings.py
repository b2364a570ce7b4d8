"""The settings of a node: its identity, its peers and its limits.

The limits default to those of coord.protocol.limits. The simulator uses small ones, so that
snapshots, compactions and refusals occur within seconds.
"""

import attrs

from coord.node.memory_plan import MemoryPlan
from coord.protocol import limits
from coord.protocol.ids import ClusterId, NodeId
from coord.raft.messages import Member, Membership
from coord.store.mvcc.packer import PackingSettings


@attrs.frozen(kw_only=True)
class NodeSettings:
    """Checked settings of one node, with units in the names."""

    cluster: ClusterId
    node: NodeId
    name: str
    client_address: str
    """Client address of this node, which is sent to peers so that every node knows all addresses.
    """
    members: dict[int, tuple[str, str]]
    """Name and peer address of the members by node id, from the start options, including this node;
    replaced by the member list of the log.
    """
    peer_address: str = ""
    """Peer address of this node; empty: the one in `members`."""
    told_addresses: tuple[str, ...] = ()
    """Peer addresses from the start options, to look for members while there is no leader."""
    token: str = ""
    """The cluster token, which new members need."""
    joins_need_approval: bool = False
    """Whether only expected members may join while logins are required."""
    first_list: Membership | None = None
    """The initial member list; None: all of `members` vote."""
    founders: tuple[Member, ...] = ()
    """The initial members, if this node is one of them; some may not have joined yet."""
    lineage: int = 0
    """The cluster id used by clients before a restore; 0: none."""
    start_revision: int = 0
    """The first revision of the cluster; see `Origin`."""

    tick_ms: int = limits.TICK_MS
    heartbeat_ticks: int = limits.HEARTBEAT_TICKS
    election_ticks: int = limits.ELECTION_TICKS
    append_bytes_max: int = limits.APPEND_BYTES_MAX
    append_inflight_max: int = limits.APPEND_INFLIGHT_MAX
    proposals_bytes_max: int = limits.PROPOSALS_BYTES_MAX
    log_bytes_in_memory: int = limits.LOG_BYTES_IN_MEMORY
    snapshot_log_bytes: int = limits.SNAPSHOT_LOG_BYTES
    snapshot_chunk_bytes: int = limits.SNAPSHOT_CHUNK_BYTES
    history_revisions: int = limits.HISTORY_REVISIONS
    history_bytes: int = limits.HISTORY_BYTES
    disk_reserve_bytes: int = limits.DISK_RESERVE_BYTES
    drain_bytes_max: int = limits.DRAIN_BYTES_MAX
    drain_frames_max: int = limits.DRAIN_FRAMES_MAX
    apply_slice_entries: int = limits.APPLY_SLICE_ENTRIES
    apply_slice_ops: int = limits.APPLY_SLICE_OPS
    request_timeout_ms: int = limits.REQUEST_TIMEOUT_MS
    reads_waiting_max: int = limits.READS_WAITING_MAX
    clients_max: int = limits.CLIENTS_MAX
    watches_per_client_max: int = limits.WATCHES_PER_CLIENT_MAX
    watch_window_bytes: int = limits.WATCH_WINDOW_BYTES
    watch_batch_bytes_max: int = limits.WATCH_BATCH_BYTES_MAX
    watch_frame_bytes_max: int = limits.FRAME_BYTES_MAX
    watch_batch_revisions_max: int = limits.WATCH_BATCH_REVISIONS_MAX
    watch_silence_ms: int = limits.WATCH_SILENCE_MS
    watch_progress_ms: int = limits.WATCH_PROGRESS_MS
    reply_bytes_max: int = limits.REPLY_BYTES_MAX
    answer_window_bytes: int = limits.ANSWER_WINDOW_BYTES
    snapshot_replay_ms: int = limits.SNAPSHOT_REPLAY_MS
    packing: PackingSettings = attrs.Factory(PackingSettings)
    memory: MemoryPlan = attrs.Factory(MemoryPlan)
    feature_level: int = 0
    """The highest feature level that this node announces; 0: the newest that it supports."""

    @property
    def client_cluster(self) -> int:
        """The cluster id used by clients, which a restore keeps."""
        return self.lineage or self.cluster

    def within(self, limit_bytes: int) -> NodeSettings:
        """Return the settings for a memory limit, with buffers that fit into it; 0: no limit."""
        plan = MemoryPlan.of(limit_bytes) if limit_bytes else self.memory
        unpacked_keys = plan.share(6 * limits.KIB, self.packing.unpacked_keys)
        return attrs.evolve(
            self,
            memory=plan,
            packing=attrs.evolve(
                self.packing,
                unpacked_keys=unpacked_keys,
                hot_history_bytes=plan.share(32, self.packing.hot_history_bytes),
            ),
            log_bytes_in_memory=plan.share(24, self.log_bytes_in_memory),
            # A start reads the log since the snapshot into memory.
            snapshot_log_bytes=plan.share(7, self.snapshot_log_bytes),
            apply_slice_ops=plan.share(192 * limits.KIB, self.apply_slice_ops),
            reads_waiting_max=plan.share(2 * limits.KIB, self.reads_waiting_max),
            proposals_bytes_max=max(
                plan.share(15, self.proposals_bytes_max), limits.ENTRY_BYTES_MAX
            ),
        )
