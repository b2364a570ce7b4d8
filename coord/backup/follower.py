"""Saves what a cluster commits: periodic snapshots, and all log entries after them.

The backup itself is the follower's only state. After a start or a failure, and every ten minutes,
the follower lists the objects and continues where they end. It reports a point as saved only after
it has read or written every object needed to restore it. All times come from the members' clocks.

Each listing is followed by a cleanup, which does not block saving. On a disk that it
shares with a member, the follower deletes its oldest points before space runs out.
"""

import itertools
import math
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing

import attrs
import msgspec

from coord.backup.archive import Archive
from coord.backup.catalog import (
    PART_BYTES,
    Kind,
    ObjectName,
    Span,
    expired_objects,
    time_text,
    whole_snapshots,
)
from coord.backup.cluster_record import ClusterRecord
from coord.backup.description import Listing
from coord.backup.entries import Entries, Link, entry_hash, last_link
from coord.backup.keeper import RETENTION_MS, OperatorRequests, RecordWriter
from coord.backup.shared_disk import (
    PAUSE_RESERVES,
    PRUNE_RESERVES,
    REPLACE_RESERVES,
    SNAPSHOT_RESERVES,
    SharedDisk,
)
from coord.backup.upkeep import MaintenancePass
from coord.client.blocking import Client
from coord.client.snapshot_parts import kept_alive, snapshot_parts
from coord.errors import Corruption, ErrorCode, Misuse, ProtocolError, Refused, Unavailable
from coord.node.report import Report
from coord.protocol.backup_position import PREFIX
from coord.protocol.codec import decode_batch
from coord.protocol.limits import MIB
from coord.protocol.requests import DeleteRange, LogReply, SnapshotPartReply
from coord.recipes.errors import StorageUnavailable
from coord.store.snapshots.restart import survey

_PART_BYTES = PART_BYTES
_LINK_TRIES = 8  # entries before a snapshot, of which those of elections are empty
_PUBLISH_MS = 15_000
_PUBLISH_BYTES = 4 * MIB
_LIST_MS = 600_000
_SNAPSHOT_MS = 24 * 3_600_000
_CHANGED_PARTS = 8  # the daily snapshot waits for a log of an eighth of the last one's size
_CHECK_VALID_MS = 32 * 3_600_000  # a daily check may be late
_SNAPSHOT_LOG_BYTES = 64 * MIB  # or the size of the last snapshot, if that is more
_GAP_PATIENCE_MS = 60_000  # for a silent member, which may still have the entries


class _EntriesGone(Unavailable):
    """No member has the next entries."""


class _NoRoom(StorageUnavailable):
    """The next object would take disk space that a member needs."""


@attrs.define
class _Position:
    """How far the backup has got."""

    snapshot: ObjectName
    end: ObjectName
    term: int
    link: Link | None
    """The last saved entry, by which the cluster's log is known to be the same history."""
    log_bytes: int = 0
    """Saved since the snapshot."""
    is_sound: bool = True
    """Whether `end` is known to be restorable. If not, a new snapshot is due."""


class Follower:
    """Keeps one backup up to date; its owner calls `step` every few seconds, and then `tidy`.

    An object is "sound" if this follower has written it or read it without damage. A "link" is the
    index and hash of the last nonempty saved entry. It proves that the cluster's log continues the
    saved one. "Upkeep" and "tidying" mean a `MaintenancePass`. "Pruning" deletes points before they
    expire, because a member needs the disk space.
    """

    def __init__(
        self,
        client: Client,
        archive: Archive,
        options: OperatorRequests,
        report: Report,
        member: str = "",
    ) -> None:
        """Prepare; `member` is that of this machine, if it is a prepared server."""
        self._client = client
        self._archive = archive
        self._keeper = RecordWriter(archive, options, report)
        self._record = ClusterRecord(client, archive, member)
        self._report = report
        self._position: _Position | None = None
        self._unfinished: list[ObjectName] = []  # the parts of a snapshot so far
        self._sound: set[ObjectName] = set()  # read or written by this follower
        self._reread_unix_ms = 0  # when `_sound` was last emptied
        self._written: list[ObjectName] = []  # in this step
        self._listed_ms = self._published_ms = self._unpublished_bytes = 0
        self._stuck_since_ms: int | None = None
        self._upkeep: MaintenancePass | None = None  # the pass that is due
        self._tidying: Future[None] | None = None
        self._disk = SharedDisk(client, archive.folder)
        self._reserves_to_leave = PAUSE_RESERVES
        self._restorable: ObjectName | None = None  # the newest snapshot, if known to be sound
        self._retention_ms = 0
        self._pruned_unix_ms = 0

    @property
    def fork(self) -> str:
        """A description of a second cluster that writes this backup; empty if none was seen."""
        return self._keeper.fork

    def step(self, *, is_last: bool = False) -> ObjectName:
        """Save everything that was committed before the call, and return the newest object.

        With `is_last`, a snapshot is saved only if the end cannot be restored without it.

        Raises:
            Unavailable: the cluster or the storage has failed. Nothing is damaged; call again.
            MaybeDone: likewise.
            Misuse: the backup is of another cluster or history, or has another key.
            Refused: the user is not root.
        """
        head = self._client.read_log()
        if not is_last:
            self._disk.refresh(head.unix_ms)
        pruned_before = self._pruned_unix_ms
        # Clear the position first, so that it stays unknown if this step fails.
        position = self._position
        self._position = None
        # A long pass has very many objects to merge, and listing them would hold up saving.
        is_stale = abs(head.unix_ms - self._listed_ms) >= _LIST_MS and not self._is_tidying
        listing = None
        is_unknown = position is None or position.end.cluster != head.cluster
        if is_unknown or is_stale:
            position, listing = self._resume(head)
            if position is not None and is_unknown:
                self._report("backup continues", {"from": time_text(position.end.unix_ms)})
        # Save the new entries. `is_replacing`: a snapshot should replace the logs, to free space.
        is_replacing = False
        if position is not None:
            try:
                self._catch_up(position, head.applied_index)
                is_replacing = not is_last and self._would_snapshot_free_space(position)
            except (_EntriesGone, _NoRoom) as error:
                is_replacing = self._would_snapshot_free_space(position)
                if isinstance(error, _NoRoom) and not is_replacing:
                    raise
                self._report("backup has a gap", {"reason": str(error)})
                position = None
        # Save a snapshot if needed. After a snapshot, pruning or a new listing, plan the upkeep.
        reason = self._why_snapshot(position, is_replacing=is_replacing, is_last=is_last)
        if position is None or reason:
            self._report("snapshot started", {"reason": reason})
            self._reserves_to_leave = REPLACE_RESERVES if is_replacing else PAUSE_RESERVES
            try:
                position = self._save_snapshot(head, position)
            finally:
                self._reserves_to_leave = PAUSE_RESERVES
            self._restorable = position.snapshot
            self._prune()
            self._settle(self._archive.listing(), position)
            self._publish(position.end)
        elif self._pruned_unix_ms != pruned_before:
            self._settle(self._archive.listing(), position)
            self._publish(position.end)
        elif listing is not None:
            self._settle(Listing(list({*listing.names, *self._written}), listing.stored), position)
        self._position = position
        self._written = []
        return position.end

    def tidy(self, merge_s: float = math.inf) -> None:
        """Do the upkeep that is due; see `MaintenancePass.run`."""
        upkeep = self._upkeep
        self._upkeep = None
        if upkeep is not None:
            upkeep.run(merge_s)

    def start_tidying(self) -> None:
        """Start the due upkeep in a thread, unless one is running. Raise the last pass's error."""
        upkeep = self._upkeep
        self._upkeep = None
        if self._is_tidying:
            return
        if self._tidying is not None:
            self._tidying.result()
        if upkeep is not None:
            self._tidying = Future()
            arguments = (upkeep, self._tidying)
            threading.Thread(target=_run, args=arguments, name="backup upkeep", daemon=True).start()

    @property
    def _is_tidying(self) -> bool:
        return self._tidying is not None and not self._tidying.done()

    def _settle(self, listing: Listing, position: _Position) -> None:
        """Update the backup's metadata record, and prepare the next maintenance pass."""
        cluster = position.end.cluster
        listing = self._keeper.settle(listing, cluster, position.snapshot.unix_ms)
        self._upkeep = MaintenancePass(self._archive, listing, cluster, self._report)

    def _resume(self, head: LogReply) -> tuple[_Position | None, Listing]:
        """List, and find the end of this cluster's newest span; None if a new one must begin."""
        unfinished = self._unfinished
        self._unfinished = []
        self._archive.delete(unfinished)
        self._restorable = None
        self._record.read()
        listing = self._archive.listing()
        self._written = []
        self._check_owner(listing, head)
        own = [span for span in listing.spans if span.end.cluster == head.cluster]
        span = max(own, key=lambda span: span.end.last, default=None)
        position = None
        try:
            if span is not None:
                position = self._end_of(span)
            elif listing.spans:
                self._archive.read_entries(listing.spans[-1].end)  # this checks the key
        except Corruption as error:
            self._report("backup is damaged", {"reason": str(error)})
        options = self._keeper.options
        original_listing = listing
        listing = self._keeper.admit(listing, head)
        self._record.identify(original_listing, head.cluster)
        self._retention_ms = listing.settings.retention_ms
        self._listed_ms = head.unix_ms
        self._published_ms = 0
        if span is None or position is None:
            return None, listing
        if self._is_reread_due(position.snapshot, head.unix_ms):
            self._sound.clear()
            self._reread_unix_ms = head.unix_ms
        damage = span.gap or self._damage(span, listing)
        if damage:
            self._report("backup is damaged", {"reason": damage})
        position.is_sound = not (damage or options.accepts_loss)
        self._restorable = position.snapshot if position.is_sound else None
        return position, listing

    def _is_reread_due(self, snapshot: ObjectName, now_unix_ms: int) -> bool:
        """Whether nobody has looked for damage for a day. All new points depend on `snapshot`."""
        return (
            now_unix_ms - max(snapshot.unix_ms, self._reread_unix_ms) >= _SNAPSHOT_MS
            and now_unix_ms - self._record.verified_unix_ms >= _CHECK_VALID_MS
        )

    def _check_owner(self, listing: Listing, head: LogReply) -> None:
        """Raise Misuse if the backup belongs to another cluster, or is ahead of this one's log."""
        lineage = listing.names[0].lineage if listing.names else listing.writer.lineage
        if lineage not in (0, head.lineage):
            raise Misuse(
                f"{self._archive.place} is the backup of cluster {lineage:016x}, but the endpoints "
                f"belong to cluster {head.lineage:016x}; check the endpoints, or use a new folder",
                ErrorCode.WRONG_CLUSTER,
            )
        own = (name for name in listing.names if name.cluster == head.cluster)
        furthest = max(own, key=lambda name: name.last, default=None)
        if furthest is not None and furthest.last > head.applied_index:
            now = self._client.read_log()  # a second follower may have been faster
            _check_cluster(now, head.cluster)
            if furthest.last > now.applied_index:
                raise self._set_back(furthest)

    def _end_of(self, span: Span) -> _Position:
        snapshot = span.snapshots[-1]
        end = self._archive.read_entries(span.end)
        link = last_link(end.payloads, span.end.first) or end.link
        log_bytes = sum(log.size_bytes for log in span.logs if log.last > snapshot.last)
        return _Position(snapshot, span.end, end.last_term, link, log_bytes)

    def _damage(self, span: Span, listing: Listing) -> str:
        """Read what a restore of the end needs, but nothing twice; describe the first fault."""
        snapshot = span.snapshots[-1]
        names = set(listing.names)
        parts = {name for name in self._sound if name.part(0) == snapshot.part(0)}
        self._sound &= names
        try:
            if snapshot not in self._sound or not parts <= names:
                self._sound.discard(snapshot)
                offset = 0
                for part in self._archive.read_snapshot(snapshot):
                    self._sound.add(snapshot.part(offset))
                    offset += len(part)
                self._sound.add(snapshot)
            logs = span.logs_after(snapshot, span.end.last)
            unread = [log for log in logs if log not in self._sound]
            self._sound.update(log for log, _ in self._archive.read_ahead(unread))
        except Corruption as error:
            return str(error)
        return ""

    def _prune(self, size_bytes: int = 0) -> None:
        """Delete the oldest points until `size_bytes` fit, but never the newest sound snapshot."""
        newest = self._restorable
        if newest is None or not self._disk.lacks(PRUNE_RESERVES, size_bytes):
            return
        listing = self._archive.listing()
        snapshots = whole_snapshots(listing.names)
        if listing.fork or newest not in snapshots or newest.cluster not in listing.records:
            return
        starts = sorted(name.unix_ms for name in snapshots if name.unix_ms <= newest.unix_ms)
        deleted: set[ObjectName] = set()
        for start_unix_ms in starts[1:]:
            names = set(expired_objects(listing.names, newest.cluster, start_unix_ms)) - deleted
            if not names:
                continue
            listing = self._keeper.give_up_before(listing, newest.cluster, start_unix_ms)
            self._pruned_unix_ms = start_unix_ms
            fields = {"objects": len(names), "until": time_text(start_unix_ms)}
            self._report("oldest points deleted for lack of space", fields)
            self._archive.delete(names)
            deleted |= names
            if not self._disk.lacks(PRUNE_RESERVES, size_bytes):
                return

    def _would_snapshot_free_space(self, position: _Position) -> bool:
        """Whether space is short, and a new snapshot would be smaller than the logs it replaces."""
        size_bytes = position.snapshot.size_bytes
        return (
            position.log_bytes >= max(size_bytes, self._disk.negligible_bytes)
            and not self.fork
            and self._disk.lacks(SNAPSHOT_RESERVES, size_bytes)
            and not self._disk.lacks(REPLACE_RESERVES, size_bytes)
        )

    def _write(self, name: ObjectName, content: bytes | Entries) -> None:
        size_bytes = len(content) if isinstance(content, bytes) else sum(map(len, content.payloads))
        # Always leave room for the next snapshot, without which no log can be deleted.
        self._prune(size_bytes + (self._restorable.size_bytes if self._restorable else 0))
        if self._disk.lacks(self._reserves_to_leave, size_bytes):
            self._archive.delete(self._unfinished)
            raise _NoRoom(
                f"saving is paused, because a member needs the remaining space on the disk of "
                f"{self._archive.place}. Free some space, or move the backup to another disk"
            )
        self._archive.write(name, content)
        self._sound.add(name)
        self._written.append(name)

    def _catch_up(self, position: _Position, index: int) -> None:
        """Save the new entries, at least up to `index`."""
        while True:
            reply = self._next_entries(position)
            is_last = position.end.last + len(reply.payloads) >= index
            is_old = abs(reply.unix_ms - self._published_ms) >= _PUBLISH_MS
            is_due = position.is_sound and is_last and is_old
            if reply.payloads or is_due:
                self._save_entries(position, reply)
            if is_due or (position.is_sound and self._unpublished_bytes >= _PUBLISH_BYTES):
                self._publish(position.end)
            if is_last:
                return

    def _next_entries(self, position: _Position) -> LogReply:
        """Read from the leader, or from any member that still has the entries."""
        end = position.end
        reply = self._read_log(position)
        if reply.payloads or reply.applied_index == end.last:
            return reply
        silent = []
        for member in self._client.status().members:
            try:
                other = self._read_log(position, member.client) if member.client else None
            except Unavailable, Refused:
                other = None
            if other is None:
                silent.append(member.name)
            elif other.payloads:
                return other
        what = f"the entries after {end.last} ({time_text(end.unix_ms)})"
        self._stuck_since_ms = self._stuck_since_ms or reply.unix_ms
        if silent and abs(reply.unix_ms - self._stuck_since_ms) < _GAP_PATIENCE_MS:
            raise Unavailable(f"waiting for {', '.join(silent)}: no other member has {what}")
        raise _EntriesGone(f"no member has {what} any more")

    def _read_log(self, position: _Position, endpoint: str | None = None) -> LogReply:
        """Read the entries after the end, and check that they continue the saved ones."""
        end = position.end
        link = position.link
        first = link.index if link else end.last + 1
        reply = self._client.read_log(first, endpoint)
        _check_cluster(reply, end.cluster)
        is_linked = link is not None and bool(reply.payloads)
        saved = reply.payloads[: end.last + 1 - first]
        new = reply.payloads[end.last + 1 - first :]
        if link and saved and (entry_hash(saved[0]) != link.digest or any(saved[1:])):
            raise self._set_back(end)
        if link and (new or reply.applied_index == end.last):
            reply = msgspec.structs.replace(reply, payloads=new, previous_term=0)
        elif link:  # that entry is gone, or has filled the answer
            reply = self._client.read_log(end.last + 1, endpoint)
            _check_cluster(reply, end.cluster)
        if reply.applied_index < end.last or reply.previous_term not in (0, position.term):
            raise self._set_back(end)
        # Without a link, only a snapshot is certain to have the cluster's data.
        if not is_linked and any(reply.payloads):
            position.is_sound = False
        return reply

    def _set_back(self, end: ObjectName) -> Misuse:
        """Return the error for a cluster whose log does not continue the backup."""
        return Misuse(
            f"the cluster's log does not continue {self._archive.place}/{end}. Its disks may "
            "have been rolled back. Restore this backup, or use a new folder",
            ErrorCode.WRONG_CLUSTER,
        )

    def _save_entries(self, position: _Position, reply: LogReply) -> None:
        end = position.end
        payloads = reply.payloads
        last = end.last + len(payloads)
        until_ms = reply.unix_ms
        revision = reply.revision
        if last < reply.applied_index:
            # The next entry may be of the same millisecond.
            stamps = (
                decode_batch(payload).unix_ms - 1 for payload in reversed(payloads) if payload
            )
            until_ms = max(next(stamps, 0), end.unix_ms)
            revision = 0
        size_bytes = sum(map(len, payloads))
        term = reply.last_term or position.term
        name = ObjectName(
            end.lineage, end.cluster, end.last + 1, last, until_ms, revision, size_bytes, Kind.LOG
        )
        self._write(name, Entries(term, payloads, position.link))
        position.end = name
        position.term = term
        position.link = last_link(payloads, name.first) or position.link
        position.log_bytes += size_bytes
        self._unpublished_bytes += size_bytes
        self._stuck_since_ms = None

    def _why_snapshot(
        self, position: _Position | None, *, is_replacing: bool, is_last: bool
    ) -> str:
        """Return why a snapshot must be saved now; empty if none is due."""
        if position is None:
            return "the backup has no point from which it can continue"
        if is_replacing:
            return "it replaces the saved log, to free disk space"
        if not position.is_sound:
            return "the end of the backup is not known to be restorable"
        if is_last or self._disk.lacks(PAUSE_RESERVES, position.snapshot.size_bytes):
            return ""
        if position.log_bytes >= max(position.snapshot.size_bytes, _SNAPSHOT_LOG_BYTES):
            return "the log since the last snapshot is large"
        age_ms = position.end.unix_ms - position.snapshot.unix_ms
        has_changed = position.log_bytes >= position.snapshot.size_bytes // _CHANGED_PARTS
        # Only a newer snapshot lets older objects expire.
        is_expiring = age_ms >= (self._retention_ms or RETENTION_MS)
        is_old = is_expiring or (has_changed and age_ms >= _SNAPSHOT_MS)
        return "the last snapshot is old" if is_old else ""

    def _save_snapshot(self, head: LogReply, before: _Position | None) -> _Position:
        """Save a snapshot, and between its parts the entries that arrive meanwhile."""
        if self._link_at(head.applied_index) is None:  # write an entry that changes nothing
            self._client.txn(success=[DeleteRange(PREFIX)])
        with closing(snapshot_parts(self._client)) as replies:
            return self._save_parts(replies, head.cluster, before)

    def _save_parts(
        self, replies: Iterator[SnapshotPartReply], cluster: int, before: _Position | None
    ) -> _Position:
        first = next(replies)
        now = self._client.read_log()  # its time is after that of all entries in the snapshot
        _check_cluster(now, cluster)
        index = first.index
        name = ObjectName(
            now.lineage, now.cluster, index, index, now.unix_ms, first.revision, 0, Kind.SNAPSHOT
        )
        link = before.link if before and before.end.last == index else None
        link = self._link_at(index) or link
        position = before or _Position(name, name, first.term, link, is_sound=False)

        def saved_chunks() -> Iterator[bytes]:
            offset = 0
            part = bytearray()
            has_gap = False
            for reply in itertools.chain([first], replies):
                yield reply.chunk
                part += reply.chunk
                if reply.last or len(part) >= _PART_BYTES:
                    self._unfinished.append(name.part(offset))
                    self._write(name.part(offset), bytes(part))
                    offset = offset + len(part)
                    part = bytearray()
                    has_gap = has_gap or not self._try_to_catch_up(position)

        def ask_for_next_entries() -> None:  # the leader keeps what a reader has asked for last
            self._client.read_log(position.link.index if position.link else position.end.last + 1)

        try:
            with kept_alive(ask_for_next_entries):
                size_bytes = survey(saved_chunks()).size_bytes
        except (ProtocolError, Refused) as error:  # as after a restart of the member
            raise Unavailable(f"the snapshot was interrupted: {error}") from error
        self._unfinished = []  # the next write may succeed although it raises
        snapshot = attrs.evolve(name, size_bytes=size_bytes)
        self._write(snapshot, Entries(first.term, (), link))
        self._report("snapshot saved", {"revision": first.revision, "size_bytes": size_bytes})
        self._stuck_since_ms = None
        if position.end.last < index:  # after a gap
            return _Position(snapshot, snapshot, first.term, link)
        end = max(snapshot, position.end, key=lambda name: (name.last, name.unix_ms))
        return _Position(snapshot, end, position.term, position.link or link)

    def _try_to_catch_up(self, position: _Position) -> bool:
        """Save the new entries during a snapshot; return False if no member has them any more.

        The snapshot is then finished anyway. Otherwise, a destination that is slower than the
        cluster's writes would never get a point that can be restored.
        """
        try:
            self._catch_up(position, self._client.read_log().applied_index)
        except _EntriesGone as error:
            self._report("backup has a gap", {"reason": str(error)})
            return False
        return True

    def _link_at(self, index: int) -> Link | None:
        """Return the link to the last entry up to an index, if the leader still has it."""
        for first in range(index, max(index - _LINK_TRIES, 0), -1):
            payloads = self._client.read_log(first).payloads[:1]
            if not payloads or payloads[0]:
                return last_link(payloads, first)
        return None

    def _publish(self, end: ObjectName) -> None:
        """Tell the members how far the backup has got."""
        self._published_ms = end.unix_ms
        self._unpublished_bytes = 0
        try:
            self._record.publish(end, self._retention_ms, self._pruned_unix_ms)
        except Unavailable as error:  # a cluster that is full needs its backup all the more
            self._report("backup position not stored", {"reason": str(error)})


def _run(upkeep: MaintenancePass, done: Future[None]) -> None:
    try:
        upkeep.run()
        done.set_result(None)
    except Exception as error:  # noqa: BLE001 - `start_tidying` raises it
        done.set_exception(error)


def _check_cluster(reply: LogReply, cluster: int) -> None:
    if reply.cluster != cluster:
        raise Unavailable("the cluster has just been replaced")
