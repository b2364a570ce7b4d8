"""Reports the state of a node."""

from msgspec.structs import replace

from coord.node.log.consensus import Consensus
from coord.node.membership.degradation import needed_reserve_bytes
from coord.node.membership.directory import Directory
from coord.node.membership.host_stats import HostStats
from coord.node.settings import NodeSettings
from coord.node.state.applier import Applier
from coord.protocol.requests import Caller, StatusReply
from coord.version import VERSION


def describe(
    settings: NodeSettings,
    consensus: Consensus,
    applying: Applier,
    directory: Directory,
    watches: int,
    cluster_time_ms: int,
    longest_turn_ms: float,
    vitals: HostStats,
    callers: tuple[Caller, ...],
    now_ms: float,
    standing_ms: float = -1,
) -> StatusReply:
    """Build the answer to a Status request."""
    store = applying.store
    soft_state = consensus.soft_state
    others = [node for node in directory.members if node != settings.node]
    short = directory.short_of_space
    reserve_bytes = needed_reserve_bytes(settings.disk_reserve_bytes, store.footprint.disk_bytes)
    return StatusReply(
        cluster=settings.cluster,
        node=settings.node,
        name=settings.name,
        role=soft_state.role.name.lower(),
        leader=soft_state.leader,
        term=soft_state.term,
        commit_index=consensus.core.commit,
        applied_index=applying.index,
        revision=store.revision,
        compact_revision=store.compact_revision,
        keys=store.key_count,
        leases=store.lease_count,
        watches=watches,
        cluster_time_ms=cluster_time_ms,
        alarms=tuple(f"no space on member {directory.name_of(node)}" for node in short),
        members=directory.for_status(applying.membership.voters),
        version=VERSION,
        longest_turn_ms=round(longest_turn_ms, 3),
        unix_ms=vitals.unix_ms(),
        applied_time_ms=store.time_ms,
        installs_snapshot=applying.is_loading,
        disk_free_bytes=vitals.free_bytes,
        disk_reserve_bytes=reserve_bytes + vitals.next_snapshot_bytes,
        disk_used_bytes=store.footprint.disk_bytes,
        disk_shrinks_bytes_s=round(vitals.shrinks_bytes_s(now_ms), 3),
        sync_ms=vitals.sync_ms(),
        short_of_space=short,
        callers=callers,
        peers=tuple(
            replace(peer, ending=directory.endings.get(peer.node, ""))
            for peer in vitals.links.describe(others, directory.spoke_ms, now_ms)
        ),
        standing_ms=round(standing_ms),
        machine=vitals.describe(now_ms),
        backup_unix_ms=min((backup.unsaved_since_unix_ms for backup in vitals.backups), default=0),
        backup_faults=sum(backup.faults for backup in vitals.backups),
        exposed_pages=vitals.page_notices.exposed.recent(now_ms),
        page_certificates=vitals.page_notices.expiring.recent(now_ms),
        backups=vitals.backups,
        certificates=vitals.certificates(),
        catch_up=vitals.catch_up(),
    )
