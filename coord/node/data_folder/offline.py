"""Reads the data folder of a stopped member without changing it.

For the permanent loss of a majority. An acknowledged write is on the disks of a majority, but each
member learns of the acknowledgement only with the next message. Therefore all entries of the log
are used, committed or not. Omitting the last ones could lose acknowledged writes. If one of them
was never acknowledged, its client does not know the result anyway.
"""

import contextlib
from math import inf
from pathlib import Path

import attrs

from coord.config import member_id
from coord.errors import Corruption, Misuse, ProtocolError
from coord.node.data_folder.rescue import check_not_rescued
from coord.protocol.codec import decode_batch
from coord.protocol.frames import Batch
from coord.protocol.ids import LogIndex
from coord.protocol.parts import DamagedPart
from coord.protocol.requests import LeaseRevoke
from coord.raft.membership import decode_membership
from coord.raft.messages import EntryKind, Membership, SnapshotMeta
from coord.store.loading.restore import SnapshotLoader
from coord.store.snapshots.salvage import LostKeys, may_touch
from coord.store.state_machine import Store
from coord.wal.disk import ReadOnlyDisk
from coord.wal.identity import read_identity
from coord.wal.image import LogImage
from coord.wal.origin import Origin, read_origin
from coord.wal.part_files import verify_files
from coord.wal.reader import read_log
from coord.wal.salvage import Salvaged, remaining_parts, salvage
from coord.wal.segment import segment_name, segment_numbers
from coord.wal.snapshot_files import open_chunks, parts_of


@attrs.frozen
class OfflineMember:
    """The contents of a stopped member's folder."""

    name: str
    """The member's name. Name and token are empty if only version 0.1.0 has used the folder."""
    token: str
    last_term: int
    last_index: int
    """Index of the last entry. Of two members, the one with the higher (term, index) has more."""
    commit_index: int
    """The last index known to be committed."""
    written_s: float
    """Unix time of the last write to the log; starting the member also writes."""
    lineage: int
    """The cluster id used by clients."""
    voters: tuple[str, ...]
    """The voters as of the last entry; ids if names are unknown, empty if there are none."""
    store: Store
    """The store after applying every entry."""
    lost_entries: int = 0
    """In a damaged folder: how many later entries are known to have been there."""
    lost_keys: tuple[LostKeys, ...] = ()
    """In a damaged folder: the keys that `store` lacks. Its history must then not be read."""


def read_offline(folder: Path) -> OfflineMember:
    """Read a member's data folder; the member cannot start meanwhile.

    Raises:
        Unavailable: the member runs.
        Misuse: this is not a member's data folder, or it has no data yet.
        Corruption: it is damaged; names file and offset.
        OSError: the disk failed.
    """
    with contextlib.closing(ReadOnlyDisk(str(folder))) as disk:
        origin = read_origin(disk)
        stored = read_identity(disk)
        check_not_rescued(disk, origin)
        if stored is None:
            what = "holds no data yet" if origin is not None else "is not a member's data folder"
            if origin is not None and origin.seed:
                what = "was restored, and can be read only after `coord serve` has run on it"
            raise Misuse(f"{folder} {what}")
        identity, log = stored
        numbers = segment_numbers(disk)
        if not numbers:
            raise Corruption(f"{segment_name(1)}: the log is missing")
        image = read_log(disk, identity, log, numbers).image
        if image.mark is not None:
            verify_files(parts_of(disk, image.mark))
        written_s = (folder / segment_name(numbers[-1])).stat().st_mtime
        return _described(disk, identity.cluster, origin, image, written_s)


def salvage_offline(folder: Path) -> OfflineMember:
    """Read as much of a damaged data folder as is left without a gap; see coord.wal.salvage.

    Damaged blocks of keys are left out; see coord.store.snapshots.salvage.

    Raises:
        Unavailable: the member runs.
        Corruption: nothing is left.
        OSError: the disk failed.
    """
    with contextlib.closing(ReadOnlyDisk(str(folder))) as disk:
        # A restore needs no history, so damaged parts matter only if they have keys.
        salvaged = salvage(disk, checks_parts=False)
        member = _salvaged(folder, disk, salvaged)
        if member.lost_keys or member.last_index < salvaged.image.last_index:
            with contextlib.suppress(Corruption):  # an older snapshot and its log may have it all
                whole = salvage(disk)
                if whole.image.last_index >= member.last_index:
                    member = _salvaged(folder, disk, whole)
    return member


def _salvaged(folder: Path, disk: ReadOnlyDisk, salvaged: Salvaged) -> OfflineMember:
    try:
        origin = read_origin(disk)
    except Corruption:
        origin = None  # it has only names, no data
    written_s = max((folder / name).stat().st_mtime for name in disk.list())
    image = salvaged.image
    lost = list[LostKeys]()
    while True:
        try:
            member = _described(disk, salvaged.cluster, origin, image, written_s, lost)
            break
        except _NeedsLostKeys as stop:  # it may be half applied, so begin again without it
            image = attrs.evolve(image, entries=image.entries[: stop.index - image.base - 1])
            lost.clear()
    lost += member.store.drop_damaged()
    lost_entries = salvaged.reached_index - member.last_index
    return attrs.evolve(member, lost_entries=lost_entries, lost_keys=tuple(lost))


class _NeedsLostKeys(Exception):
    """The outcome of an entry depended on keys that are lost."""

    def __init__(self, index: int) -> None:
        self.index = index


def _apply_beside_losses(store: Store, index: int, batch: Batch, lost: list[LostKeys]) -> None:
    """Apply an entry to a damaged store; raise _NeedsLostKeys if lost keys may affect it."""
    ops = [*frame.ops for frame in batch.frames]
    deadline_ms = store.next_deadline_ms()
    ends_lease = LeaseRevoke in map(type, ops) or (deadline_ms or inf) <= batch.time_ms
    # If all keys of a lease are lost, its end would make no revision here.
    doubtful = store.keyless_leases() if lost and ends_lease else ()
    if lost and may_touch(ops, lost):
        raise _NeedsLostKeys(index)
    try:
        store.apply(index, batch)
    except DamagedPart:
        raise _NeedsLostKeys(index) from None
    if not all(map(store.lease_ttl_ms, doubtful)):
        raise _NeedsLostKeys(index)


def _described(
    disk: ReadOnlyDisk,
    cluster: int,
    origin: Origin | None,
    image: LogImage,
    written_s: float,
    lost: list[LostKeys] | None = None,
) -> OfflineMember:
    """Load the snapshot and apply the whole log. With `lost`, tolerate and list damaged keys."""
    store = Store()
    if image.mark is not None:
        loader = SnapshotLoader(parts=remaining_parts(disk, image.mark), lost=lost)
        for chunk in open_chunks(disk, image.mark):
            loader.feed(chunk)
        store = loader.finish()
    meta = image.mark.meta if image.mark is not None else SnapshotMeta(0, 0, Membership(()))
    members = meta.membership
    for entry in image.entries:
        if entry.kind is EntryKind.NORMAL:
            try:
                batch = decode_batch(entry.payload)
                if lost is None:
                    store.apply(LogIndex(entry.index), batch)
                else:
                    _apply_beside_losses(store, entry.index, batch, lost)
            except ProtocolError as error:
                raise Corruption(f"entry {entry.index}: {error}") from error
        elif entry.kind is EntryKind.CONFIG:
            # Unreadable lists were never in effect.
            members = decode_membership(entry.payload) or members
    return OfflineMember(
        name=origin.name if origin is not None else "",
        token=origin.token if origin is not None else "",
        last_term=image.entries[-1].term if image.entries else meta.term,
        last_index=image.last_index,
        commit_index=min(max(image.hard_state.commit, meta.index), image.last_index),
        written_s=written_s,
        lineage=(origin.lineage if origin is not None else 0) or cluster,
        voters=_voters(members, origin),
        store=store,
    )


def _voters(members: Membership, origin: Origin | None) -> tuple[str, ...]:
    names = {member.node: member.name for member in members.directory}
    if origin is not None:
        for first in origin.members:
            derived = int(member_id(first.name, origin.token)) if origin.is_derived else first.node
            names.setdefault(derived, first.name)
    # Until the log has a member list, the initial members are the voters.
    return tuple(sorted(names.get(node, f"{node:x}") for node in members.voters or names))
