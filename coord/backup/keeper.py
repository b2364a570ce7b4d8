"""Updates a backup's metadata for a follower: its writer, retention and expected contents.

If the follower of a restored copy uses the production folder by mistake, it is refused at its first
start if production has saved anything there since the restore. Otherwise it looks like a real
restore, until production's follower saves again. Both then keep saving, log
`backup has a second writer` within ten minutes, and delete nothing. `verify` and `follow --once`
exit with 1, and a restore asks for `--cluster`.
"""

import attrs

from coord.backup.archive import Archive
from coord.backup.description import Listing, Record
from coord.errors import ErrorCode, Misuse, Unavailable
from coord.node.report import Report
from coord.protocol.requests import LogReply
from coord.store.snapshots.revision_clock import restored_unix_ms

RETENTION_MS = 7 * 24 * 3_600_000  # of a new backup


@attrs.frozen
class OperatorRequests:
    """What an operator has asked for explicitly; each is carried out once."""

    retention_ms: int | None = None
    takes_over: bool = False
    """This cluster becomes the writer, whoever else has written."""
    accepts_loss: bool = False
    """A new snapshot is saved, and faults before it are no longer reported."""


class RecordWriter:
    """Writes the records. Each method takes a listing, and returns it with what it has written."""

    def __init__(self, archive: Archive, options: OperatorRequests, report: Report) -> None:
        self.options = options
        self.fork = ""
        """As in the last listing."""
        self._archive = archive
        self._report = report

    def admit(self, listing: Listing, head: LogReply) -> Listing:
        """Record the cluster and the options, before any of its data is saved.

        Raises:
            Misuse: it is a new one, and the writer has gone on since its restore.
        """
        options = self.options
        settings = listing.settings
        writer = listing.writer
        own = listing.records.get(head.cluster)
        if own is None:
            own = self._newcomer(listing, head)
        if options.takes_over:
            sole_ms = max(head.unix_ms, writer.sole_unix_ms + 1, *listing.ends.values())
            own = attrs.evolve(own, sole_unix_ms=sole_ms)
        is_new = not (listing.names or listing.stored)
        before_ms = settings.retention_ms
        retention_ms = options.retention_ms or before_ms or RETENTION_MS * is_new
        if retention_ms != before_ms:
            oldest_ms = min((span.start.unix_ms for span in listing.spans), default=0)
            expired_ms = max(listing.promised_unix_ms, 0 if before_ms else oldest_ms)
            settings = attrs.evolve(settings, retention_ms=retention_ms, expired_unix_ms=expired_ms)
        listing = self._record(listing, own, settings)
        if retention_ms < before_ms:
            self._report("retention shortened", {"from_ms": before_ms, "to_ms": retention_ms})
        if not retention_ms:
            hint = "nothing is deleted until you pass --retention to `coord backup follow`"
            self._report("retention is not recorded", {"hint": hint})
        self.options = OperatorRequests(accepts_loss=options.accepts_loss)
        return listing

    def _newcomer(self, listing: Listing, head: LogReply) -> Record:
        born_ms = restored_unix_ms(head.revision, head.unix_ms)
        writer = listing.writer
        if (others := listing.writers_after(born_ms, head.cluster)) and not self.options.takes_over:
            raise Misuse(
                f"{self._archive.place} is the backup of cluster {others[0]:016x}, which has "
                f"written to it since {head.cluster:016x} was restored. If this cluster is a copy, "
                "back it up to another folder. If it has replaced that cluster, stop the old "
                "`coord backup follow` and use --take-over",
                ErrorCode.WRONG_CLUSTER,
            )
        if writer.cluster:
            self._report("cluster was restored", {"parent": f"{writer.cluster:016x}"})
        ends = (span.end.unix_ms for span in listing.spans if span.end.cluster == writer.cluster)
        return Record(
            head.lineage,
            head.cluster,
            parent=writer.cluster,
            sole_unix_ms=max(born_ms, writer.sole_unix_ms + 1),
            parent_unix_ms=max(ends, default=0),
        )

    def settle(self, listing: Listing, cluster: int, snapshot_unix_ms: int) -> Listing:
        """Record what the backup now promises.

        The snapshot is the newest one, which is known to be sound.
        """
        settings = listing.settings
        own = listing.records.get(cluster)
        starts = [span.start.unix_ms for span in listing.spans if span.end.cluster == cluster]
        if own is None or not starts:
            raise Unavailable(f"objects were just deleted from {self._archive.place}")
        if self.options.accepts_loss:
            settings = attrs.evolve(settings, accepted_unix_ms=snapshot_unix_ms)
        own = attrs.evolve(own, first_unix_ms=own.first_unix_ms or min(starts))
        listing = self._record(listing, own, settings)
        self.options = OperatorRequests()
        self.fork = listing.fork
        if self.fork:
            self._report("backup has a second writer", {"reason": self.fork})
        return listing

    def give_up_before(self, listing: Listing, cluster: int, unix_ms: int) -> Listing:
        """Record that earlier points may be missing, before they are deleted."""
        settings = listing.settings
        settings = attrs.evolve(settings, expired_unix_ms=max(settings.expired_unix_ms, unix_ms))
        return self._record(listing, listing.records[cluster], settings)

    def _record(self, listing: Listing, own: Record, settings: Record) -> Listing:
        valid = listing.settings
        if listing.stored and own == listing.records.get(own.cluster) and settings == valid:
            return listing
        implied = [] if listing.stored else list(listing.records.values())
        new = attrs.evolve(
            own,
            number=valid.number + 1,
            retention_ms=settings.retention_ms,
            expired_unix_ms=settings.expired_unix_ms,
            accepted_unix_ms=settings.accepted_unix_ms,
        )
        for record in (*implied, new):
            self._archive.write_record(record)
        return Listing(listing.names, [*listing.stored, *implied, new])
