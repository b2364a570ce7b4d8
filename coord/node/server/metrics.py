"""The metrics of a node, as a table with the source of each value.

They are read on the HTTP server's threads while the loop runs.
"""

import contextlib
import os
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path

import attrs

from coord.errors import ErrorCode
from coord.monitoring.metrics import Kind, Metric, Value, metrics_page, read_metrics
from coord.monitoring.server import Page
from coord.node.driver import Node
from coord.node.parts import NodeParts
from coord.node.peers import Degradation
from coord.node.server.links import Links
from coord.node.server.round_trips import RoundTrips
from coord.process.clock import SystemClock
from coord.process.usage import own_memory
from coord.transport.node_transport import NodeTransport
from coord.version import VERSION
from coord.wal.part_files import is_part_name
from coord.wal.segment import segment_number
from coord.wal.snapshot_files import is_snapshot_name
from coord.wal.threaded import ThreadedStorage

GAUGE, COUNTER, HISTOGRAM = Kind


@attrs.frozen(eq=False)
class Watched:
    """A running node with its storage and transport."""

    node: Node
    storage: ThreadedStorage
    transport: NodeTransport
    round_trips: RoundTrips
    data_dir: Path
    links: Links | None = None

    @property
    def parts(self) -> NodeParts:
        """The parts of its loop."""
        return self.node.parts

    def by_name[V: Value](self, values: Iterable[tuple[int, V]]) -> dict[str, V]:
        """Return values by member name, or by id if the name is unknown."""
        members = self.parts.directory.members
        names = {node: member.name for node, member in list(members.items())}
        return {names.get(node) or f"{node:x}": value for node, value in values}


def _behind(member: Watched) -> dict[str, float]:
    core = member.node.core
    last_index = core.last_index
    followers = core.followers
    return member.by_name(
        (follower.node, max(0, last_index - follower.match)) for follower in followers
    )


def _silent_s(member: Watched) -> dict[str, float]:
    now_ms = SystemClock().now_ms()
    spoke_ms = dict(member.parts.directory.spoke_ms)
    return member.by_name(
        (node, max(0.0, now_ms - at_ms) / 1000) for node, at_ms in spoke_ms.items()
    )


def _refused(member: Watched) -> dict[str, float]:
    codes = Counter(dict(member.parts.outbox.refused)) + Counter(dict(member.parts.streams.refused))
    return {ErrorCode(code).name.lower(): count for code, count in codes.items()}


def _backup_s(member: Watched) -> dict[str, float]:
    times = [backup.unsaved_since_unix_ms for backup in member.parts.host_stats.backups]
    return {"continuous": min(times) / 1000} if times else {}


def _backup_check_s(member: Watched) -> dict[str, float]:
    times = [backup.unchecked_since_unix_ms for backup in member.parts.host_stats.backups]
    return {"continuous": min(times) / 1000} if times else {}


def _backup_faults(member: Watched) -> dict[str, float]:
    backups = member.parts.host_stats.backups
    return {"continuous": sum(backup.faults for backup in backups)} if backups else {}


def _log_bytes(member: Watched) -> int:
    return sum(file.st_size for file in _files(member.data_dir, segment_number))


def _part_bytes(member: Watched) -> int:
    return sum(file.st_size for file in _files(member.data_dir, is_part_name))


def _data_bytes(member: Watched) -> int:
    snapshots = _files(member.data_dir, is_snapshot_name)
    return _log_bytes(member) + _part_bytes(member) + sum(file.st_size for file in snapshots)


def _newest_snapshot(member: Watched) -> os.stat_result | None:
    snapshots = _files(member.data_dir, is_snapshot_name)
    return max(snapshots, key=lambda file: file.st_mtime, default=None)


def _files(folder: Path, is_wanted: Callable[[str], object]) -> list[os.stat_result]:
    """Return information about files of one kind; files may be removed meanwhile."""
    file_stats = []
    for name in os.listdir(folder):
        if is_wanted(name):
            with contextlib.suppress(FileNotFoundError):
                file_stats.append(os.stat(folder / name))
    return file_stats


METRICS: tuple[Metric[Watched], ...] = (
    # --- who leads ---
    Metric(
        "coord_has_leader",
        GAUGE,
        "Whether this member knows a leader.",
        lambda member: member.node.leader != 0,
        etcd="etcd_server_has_leader",
    ),
    Metric(
        "coord_is_leader",
        GAUGE,
        "Whether this member is the leader.",
        lambda member: member.node.core.is_leader,
        etcd="etcd_server_is_leader",
    ),
    Metric(
        "coord_is_learner",
        GAUGE,
        "Whether this member is a learner, which has no vote.",
        lambda member: member.parts.settings.node in member.node.core.membership.learners,
        etcd="etcd_server_is_learner",
    ),
    Metric(
        "coord_leader_changes_total",
        COUNTER,
        "Leader changes that this member has seen.",
        lambda member: member.parts.consensus.leader_changes,
        etcd="etcd_server_leader_changes_seen_total",
    ),
    Metric(
        "coord_elections_total",
        COUNTER,
        "Elections in which this member was a candidate.",
        lambda member: member.node.core.elections,
    ),
    Metric("coord_term", GAUGE, "The current Raft term.", lambda member: member.node.core.term),
    # --- the log ---
    Metric(
        "coord_backup_timestamp_seconds",
        GAUGE,
        "Time up to which the slowest continuous backup has saved all writes, or when it was "
        "declared.",
        _backup_s,
        labels=("kind",),
    ),
    Metric(
        "coord_backup_check_timestamp_seconds",
        GAUGE,
        "Time of the last `coord backup verify --publish` of the least recently verified "
        "backup, or when it was declared.",
        _backup_check_s,
        labels=("kind",),
    ),
    Metric(
        "coord_backup_check_faults",
        GAUGE,
        "Gaps, damaged objects and second writers found by backup verification.",
        _backup_faults,
        labels=("kind",),
    ),
    Metric(
        "coord_proposals_committed_total",
        COUNTER,
        "Index of the last entry committed.",
        lambda member: member.node.core.commit,
        etcd="etcd_server_proposals_committed_total",
    ),
    Metric(
        "coord_proposals_applied_total",
        COUNTER,
        "Index of the last entry applied.",
        lambda member: member.node.applied_index,
        etcd="etcd_server_proposals_applied_total",
    ),
    Metric(
        "coord_proposals_pending",
        GAUGE,
        "Writes of this member's clients that are not answered yet.",
        lambda member: member.parts.writes.waiting,
        etcd="etcd_server_proposals_pending",
    ),
    Metric(
        "coord_proposals_failed_total",
        COUNTER,
        "Writes of this member's clients that were refused or timed out.",
        lambda member: member.parts.writes.failed,
        etcd="etcd_server_proposals_failed_total",
    ),
    Metric(
        "coord_uncommitted_entries",
        GAUGE,
        "Log entries that are not committed yet.",
        lambda member: max(0, member.node.core.last_index - member.node.core.commit),
    ),
    Metric(
        "coord_unapplied_entries",
        GAUGE,
        "Committed entries that are not applied yet.",
        lambda member: max(0, member.node.core.commit - member.node.applied_index),
    ),
    Metric(
        "coord_log_sync_duration_seconds",
        HISTOGRAM,
        "Time to write to the log and sync it to disk.",
        lambda member: member.storage.sync_times,
        etcd="etcd_disk_wal_fsync_duration_seconds",
    ),
    Metric(
        "coord_log_sync_slow",
        GAUGE,
        "Whether half of the log writes of the last ten seconds took longer than 0.1 seconds.",
        lambda member: member.parts.host_stats.slow_since_ms is not None,
    ),
    # --- the other members ---
    Metric(
        "coord_peer_connected",
        GAUGE,
        "Whether another member is connected.",
        lambda member: member.by_name(member.transport.peers.are_up.items()),
        labels=("peer",),
    ),
    Metric(
        "coord_peer_silent_seconds",
        GAUGE,
        "Time since the last message from another member; one is expected every second.",
        _silent_s,
        labels=("peer",),
    ),
    Metric(
        "coord_peer_packets_sent_total",
        COUNTER,
        "Packets with data sent to another member.",
        lambda member: member.by_name(
            (node, link.counts.sent) for node, link in member.transport.peers.links.items()
        ),
        labels=("peer",),
    ),
    Metric(
        "coord_peer_packets_resent_total",
        COUNTER,
        "Packets sent to another member again, because they were lost.",
        lambda member: member.by_name(
            (node, link.counts.again) for node, link in member.transport.peers.links.items()
        ),
        labels=("peer",),
    ),
    Metric(
        "coord_peer_behind_entries",
        GAUGE,
        "Log entries that another member has not confirmed yet; only on the leader.",
        _behind,
        labels=("peer",),
    ),
    Metric(
        "coord_peer_round_trip_seconds",
        HISTOGRAM,
        "Round-trip time of a heartbeat to another member.",
        lambda member: member.by_name(member.round_trips.by_peer.items()),
        labels=("peer",),
        etcd="etcd_network_peer_round_trip_time_seconds",
        etcd_labels=("To",),
    ),
    Metric(
        "coord_peer_received_bytes_total",
        COUNTER,
        "Bytes received from other members.",
        lambda member: member.transport.peers.traffic[0],
        etcd="etcd_network_peer_received_bytes_total",
    ),
    Metric(
        "coord_peer_sent_bytes_total",
        COUNTER,
        "Bytes sent to other members.",
        lambda member: member.transport.peers.traffic[1],
        etcd="etcd_network_peer_sent_bytes_total",
    ),
    # --- the disk ---
    Metric("coord_log_size_bytes", GAUGE, "Size of the log files.", _log_bytes),
    Metric(
        "coord_data_size_bytes",
        GAUGE,
        "Size of the log files and the snapshots.",
        _data_bytes,
        etcd="etcd_mvcc_db_total_size_in_bytes",
    ),
    Metric(
        "coord_disk_free_bytes",
        GAUGE,
        "Free space on the disk of the data folder.",
        lambda member: member.storage.free_bytes(),
    ),
    Metric(
        "coord_space_alarms",
        GAUGE,
        "Members short of disk space; if there are any, writes that add data are rejected.",
        lambda member: len(member.node.parts.directory.short_of_space),
    ),
    Metric(
        "coord_memory_used_bytes",
        GAUGE,
        "Resident memory of the member.",
        lambda member: own_memory().resident,
    ),
    Metric(
        "coord_memory_limit_bytes",
        GAUGE,
        "Memory limit of the member: the lowest of its setting, its cgroup limits and the "
        "machine's memory.",
        lambda member: member.node.parts.settings.memory.limit_bytes,
    ),
    Metric(
        "coord_memory_data_bytes",
        GAUGE,
        "Estimated memory used by the member's data.",
        lambda member: member.node.parts.memory.data_bytes,
    ),
    Metric(
        "coord_memory_data_limit_bytes",
        GAUGE,
        "Data size at which writes that add data are rejected; set by the member with the "
        "lowest limit.",
        lambda member: member.node.parts.memory.plan.full_bytes,
    ),
    Metric(
        "coord_memory_alarm",
        GAUGE,
        "1 while writes that add data are rejected for lack of memory, 2 if this includes workers.",
        lambda member: int(member.node.parts.memory.alarm),
    ),
    Metric(
        "coord_snapshot_under_way",
        GAUGE,
        "Whether a snapshot is being written.",
        lambda member: member.parts.snapshotter.is_under_way,
    ),
    Metric(
        "coord_snapshot_size_bytes",
        GAUGE,
        "Size of the newest snapshot.",
        lambda member: (
            snapshot.st_size + _part_bytes(member)
            if (snapshot := _newest_snapshot(member))
            else None
        ),
    ),
    Metric(
        "coord_snapshot_timestamp_seconds",
        GAUGE,
        "Unix time of the newest snapshot.",
        lambda member: snapshot.st_mtime if (snapshot := _newest_snapshot(member)) else None,
    ),
    # --- the store ---
    Metric(
        "coord_keys",
        GAUGE,
        "Keys in the store.",
        lambda member: member.node.store.key_count,
        etcd="etcd_debugging_mvcc_keys_total",
    ),
    Metric(
        "coord_packed_keys",
        GAUGE,
        "Keys that this member holds compressed.",
        lambda member: member.node.store.packed_count,
    ),
    Metric(
        "coord_revision",
        GAUGE,
        "The current revision.",
        lambda member: member.node.store.revision,
        etcd="etcd_debugging_mvcc_current_revision",
    ),
    Metric(
        "coord_compact_revision",
        GAUGE,
        "Oldest revision whose history is kept.",
        lambda member: member.node.store.compact_revision,
        etcd="etcd_debugging_mvcc_compact_revision",
    ),
    Metric("coord_leases", GAUGE, "Active leases.", lambda member: member.node.store.lease_count),
    # --- clients ---
    Metric(
        "coord_clients",
        GAUGE,
        "Clients connected to this member.",
        lambda member: member.transport.listener.connection_count,
    ),
    Metric(
        "coord_watches",
        GAUGE,
        "Watches of this member's clients.",
        lambda member: member.parts.streams.count,
        etcd="etcd_debugging_mvcc_watcher_total",
    ),
    Metric(
        "coord_watches_lagging",
        GAUGE,
        "Watches that are catching up from history.",
        lambda member: member.parts.streams.lagging_count,
        etcd="etcd_debugging_mvcc_slow_watcher_total",
    ),
    Metric(
        "coord_requests_refused_total",
        COUNTER,
        "Requests answered with an error, by error code.",
        _refused,
        labels=("reason",),
    ),
    Metric(
        "coord_client_received_bytes_total",
        COUNTER,
        "Bytes received from clients.",
        lambda member: member.transport.listener.traffic[0],
        etcd="etcd_network_client_grpc_received_bytes_total",
    ),
    Metric(
        "coord_client_sent_bytes_total",
        COUNTER,
        "Bytes sent to clients.",
        lambda member: member.transport.listener.traffic[1],
        etcd="etcd_network_client_grpc_sent_bytes_total",
    ),
    # --- the process ---
    Metric(
        "coord_trouble",
        GAUGE,
        "Whether this member is degraded, and so avoids leading.",
        lambda member: {
            degradation.label: degradation in member.parts.host_stats.troubles_since_ms
            for degradation in Degradation
        },
        labels=("kind",),
    ),
    Metric(
        "coord_longest_turn_seconds",
        GAUGE,
        "The longest time in the last one to two minutes in which the node answered no request.",
        lambda member: member.parts.loop_latency.longest_ms / 1000,
    ),
    Metric(
        "coord_certificate_expiry_timestamp_seconds",
        GAUGE,
        "Earliest expiry in a port's certificate file, in Unix time; 0 if unreadable.",
        lambda member: member.links.expiries() if member.links else {},
        labels=("port", "kind"),
    ),
    Metric(
        "coord_version_info",
        GAUGE,
        "Always 1; the label is the version of coord.",
        lambda member: {VERSION: 1},
        labels=("version",),
        etcd="etcd_server_version",
        etcd_labels=("server_version",),
    ),
)


def node_metrics(watched: Watched) -> Page:
    """Return the page `/metrics` of a node."""
    return metrics_page(lambda: read_metrics(METRICS, watched))
