"""Saves what a cluster commits: a snapshot now and then, and all entries after it.

The backup itself is the follower's only state. After a start or a failure, and once an hour, the
follower lists the objects and continues where they end. Times are those of the members.
"""

import itertools
import os
from collections.abc import Iterator

import attrs
import msgspec

from coord.backup.archive import Archive, Entries
from coord.backup.catalog import Kind, ObjectName, expired, spans_of, time_text
from coord.client.blocking import Client
from coord.client.snapshot_parts import snapshot_parts
from coord.errors import Corruption, ErrorCode, Misuse, ProtocolError, Refused, Unavailable
from coord.node.report import Report
from coord.process.clock import unix_ms
from coord.protocol.backup_position import PREFIX, BackupPosition
from coord.protocol.codec import decode_batch
from coord.protocol.limits import MIB
from coord.protocol.requests import LogReply
from coord.store.restart import survey

_PART_BYTES = 4 * MIB
_PUBLISH_MS = 15_000
_PUBLISH_BYTES = 4 * MIB
_LIST_MS = 3_600_000
_SNAPSHOT_MS = 24 * 3_600_000
_SNAPSHOT_LOG_BYTES = 64 * MIB  # or the size of the last snapshot, if that is more
_GAP_PATIENCE_MS = 60_000  # for a silent member, which may still have the entries


class _EntriesGone(Unavailable):
    """No member has the next entries."""


@attrs.define
class _Position:
    """How far the backup has got."""

    snapshot: ObjectName
    end: ObjectName
    term: int
    log_bytes: int = 0
    """Saved since the snapshot."""


class Follower:
    """Keeps one backup up to date; its owner calls `step` every few seconds."""

    def __init__(self, client: Client, archive: Archive, retention_ms: int, report: Report) -> None:
        self._client = client
        self._archive = archive
        self._retention_ms = retention_ms
        self._report = report
        self._position: _Position | None = None
        self._unfinished: list[ObjectName] = []  # the parts of a snapshot so far
        self._listed_ms = self._published_ms = self._unpublished_bytes = 0
        self._stuck_since_ms: int | None = None

    def step(self) -> ObjectName:
        """Save everything that was committed before the call, and return the newest object.

        Raises:
            Unavailable: the cluster or the storage has failed. Nothing is damaged; call again.
            MaybeDone: likewise.
            Misuse: the backup is of another cluster, or has another key.
            Refused: the user is not root, or the leader is older than 0.4.0.
        """
        head = self._client.read_log()
        position, self._position = self._position, None  # a failure leaves it unknown
        is_stale = abs(head.unix_ms - self._listed_ms) >= _LIST_MS
        if position is None or position.end.cluster != head.cluster or is_stale:
            position = self._resume(head)
        if position is not None:
            try:
                self._catch_up(position, head.applied_index)
            except _EntriesGone as error:
                self._report("backup has a gap", {"reason": str(error)})
                position = None
        if position is None or self._is_snapshot_due(position):
            position = self._save_snapshot(head, position)
            self._publish(position.end)
            self._expire(head, self._archive.names())
        self._position = position
        return position.end

    def _resume(self, head: LogReply) -> _Position | None:
        """Find the end of this cluster's newest span; None if a new one must begin."""
        unfinished, self._unfinished = self._unfinished, []
        self._archive.delete(unfinished)
        names = self._archive.names()
        if names and names[0].lineage != head.lineage:
            raise Misuse(
                f"{self._archive.place} is the backup of cluster {names[0].lineage:016x}, but "
                f"{head.lineage:016x} answers; check the endpoints, or use a new folder",
                ErrorCode.WRONG_CLUSTER,
            )
        self._listed_ms, self._published_ms = head.unix_ms, 0
        spans = spans_of(names)
        own = [span for span in spans if span.end.cluster == head.cluster]
        if not spans:
            return None
        span = max(own, key=lambda span: span.end.last, default=spans[-1])
        try:
            term = self._archive.read_entries(span.end).last_term  # this also checks the key
        except Corruption as error:
            self._report("backup has a gap", {"reason": str(error)})
            return None
        if not own:
            self._report("cluster was restored", {"revision": head.revision})
            return None
        self._expire(head, names)
        snapshot = span.snapshots[-1]
        log_bytes = sum(log.size_bytes for log in span.logs if log.last > snapshot.last)
        self._report("backup continues", {"from": time_text(span.end.unix_ms)})
        return _Position(snapshot, span.end, term, log_bytes)

    def _catch_up(self, position: _Position, index: int, *, is_restorable: bool = True) -> None:
        """Save the new entries, at least up to `index`."""
        while True:
            reply = self._next_entries(position)
            is_last = position.end.last + len(reply.payloads) >= index
            is_old = abs(reply.unix_ms - self._published_ms) >= _PUBLISH_MS
            is_due = is_restorable and is_last and is_old
            if reply.payloads or is_due:
                self._save_entries(position, reply)
            if is_due or (is_restorable and self._unpublished_bytes >= _PUBLISH_BYTES):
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
            except (Unavailable, Refused):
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
        end = position.end
        reply = self._client.read_log(end.last + 1, endpoint)
        _check_cluster(reply, end.cluster)
        if reply.applied_index < end.last or reply.previous_term not in (0, position.term):
            raise Misuse(
                f"the cluster's log does not continue {self._archive.place}/{end}, as if its "
                "disks had been set back; restore this backup, or use a new folder",
                ErrorCode.WRONG_CLUSTER,
            )
        return reply

    def _save_entries(self, position: _Position, reply: LogReply) -> None:
        end, payloads = position.end, reply.payloads
        last, until_ms, revision = end.last + len(payloads), reply.unix_ms, reply.revision
        if last < reply.applied_index:
            # The next entry may be of the same millisecond.
            stamps = (decode_batch(each).unix_ms - 1 for each in reversed(payloads) if each)
            until_ms, revision = max(next(stamps, 0), end.unix_ms), 0
        size_bytes, term = sum(map(len, payloads)), reply.last_term or position.term
        name = ObjectName(
            end.lineage, end.cluster, end.last + 1, last, until_ms, revision, size_bytes, Kind.LOG
        )
        self._archive.write(name, Entries(term, payloads))
        position.end, position.term = name, term
        position.log_bytes += size_bytes
        self._unpublished_bytes += size_bytes
        self._stuck_since_ms = None

    def _is_snapshot_due(self, position: _Position) -> bool:
        age_ms = position.end.unix_ms - position.snapshot.unix_ms
        is_long = position.log_bytes >= max(position.snapshot.size_bytes, _SNAPSHOT_LOG_BYTES)
        return is_long or age_ms >= min(self._retention_ms, _SNAPSHOT_MS)

    def _save_snapshot(self, head: LogReply, before: _Position | None) -> _Position:
        """Save a snapshot, and between its parts the entries that arrive meanwhile."""
        replies = snapshot_parts(self._client)
        first = next(replies)
        now = self._client.read_log()  # its time is after that of all entries in the snapshot
        _check_cluster(now, head.cluster)
        index = first.index
        name = ObjectName(
            now.lineage, now.cluster, index, index, now.unix_ms, first.revision, 0, Kind.SNAPSHOT
        )
        position = before or _Position(name, name, first.term)

        def saved_chunks() -> Iterator[bytes]:
            offset, part = 0, bytearray()
            for reply in itertools.chain([first], replies):
                yield reply.chunk
                part += reply.chunk
                if reply.last or len(part) >= _PART_BYTES:
                    self._unfinished.append(name.part(offset))
                    self._archive.write(name.part(offset), bytes(part))
                    offset, part = offset + len(part), bytearray()
                    applied = self._client.read_log().applied_index
                    self._catch_up(position, applied, is_restorable=before is not None)

        try:
            size_bytes = survey(saved_chunks()).size_bytes
        except (ProtocolError, Refused) as error:  # as after a restart of the member
            raise Unavailable(f"the snapshot was interrupted: {error}") from error
        self._unfinished = []  # the next write may succeed although it raises
        snapshot = attrs.evolve(name, size_bytes=size_bytes)
        self._archive.write(snapshot, Entries(first.term))
        self._report("snapshot saved", {"revision": first.revision, "size_bytes": size_bytes})
        self._stuck_since_ms = None
        return _Position(
            snapshot, snapshot if position.end is name else position.end, position.term
        )

    def _publish(self, end: ObjectName) -> None:
        """Tell the members how far the backup has got."""
        value = msgspec.json.encode(BackupPosition(end.cluster, end.last, end.unix_ms))
        self._published_ms, self._unpublished_bytes = end.unix_ms, 0
        try:
            self._client.put(PREFIX + os.fsencode(self._archive.place), value)
        except Unavailable as error:  # a cluster that is full needs its backup all the more
            self._report("backup position not stored", {"reason": str(error)})

    def _expire(self, head: LogReply, names: list[ObjectName]) -> None:
        # One clock that is far ahead must not empty the backup.
        now_ms = min(head.unix_ms, unix_ms())
        try:
            self._archive.delete(list(expired(names, head.cluster, now_ms - self._retention_ms)))
            self._archive.delete_drafts(now_ms - _LIST_MS)
        except Unavailable as error:  # a bucket may forbid deletes
            self._report("old objects not deleted", {"reason": str(error)})


def _check_cluster(reply: LogReply, cluster: int) -> None:
    if reply.cluster != cluster:
        raise Unavailable("the cluster has just been replaced")
