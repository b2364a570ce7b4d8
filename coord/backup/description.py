"""The metadata of a backup: its retention, its writer, and what it must contain. No I/O.

A record is an empty object with the metadata in its name. It is therefore written atomically, and
can be read from a listing without the encryption key. Each cluster has one record; a change writes
a new one and deletes the old. Backups of 0.4.0 have none.

Records are the `.about` files. Without a stored retention, nothing expires, and the follower warns.
"""

import re
from collections.abc import Iterator
from functools import cached_property

import attrs

from coord.backup.catalog import ObjectName, Span, spans_of, time_text

_NAME = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})-([0-9a-f]{16})((?:-\d+){7})\.about")
ID_SUFFIX = ".id"
_ID = re.compile(r"[0-9a-f]{16}\.id")
TAKE_OVER = "coord backup follow PLACE --once --take-over"


@attrs.frozen
class Record:
    """Metadata of one cluster, plus the settings of the whole backup; `str` gives its name.

    Attributes:
        lineage: as for an object.
        cluster: as for an object.
        parent: the cluster that wrote the backup before it; 0: none.
        sole_unix_ms: when it became the only cluster allowed to write. The latest is the writer.
        first_unix_ms: when its first snapshot was saved; 0: not yet.
        parent_unix_ms: up to when the parent had been saved.
        number: the version of the three settings below. The record with the highest applies.
        retention_ms: 0 if it is unknown, and nothing may be deleted.
        expired_unix_ms: earlier points may have been deleted under another retention.
        accepted_unix_ms: an operator has accepted the losses before this time.
    """

    lineage: int
    cluster: int
    parent: int = 0
    sole_unix_ms: int = 0
    first_unix_ms: int = 0
    parent_unix_ms: int = 0
    number: int = 0
    retention_ms: int = 0
    expired_unix_ms: int = 0
    accepted_unix_ms: int = 0

    def __str__(self) -> str:
        fields = attrs.astuple(self)
        return (
            "-".join([*(f"{number:016x}" for number in fields[:3]), *map(str, fields[3:])])
            + ".about"
        )


def parse_id(text: str) -> str | None:
    """Return the id of a backup, from the name of the empty object that has it."""
    return text.removesuffix(ID_SUFFIX) if _ID.fullmatch(text) else None


def parse_record(text: str) -> Record | None:
    """Return the record of this name; None for any other file."""
    if (match := _NAME.fullmatch(text)) is None:
        return None
    ids = [int(digits, 16) for digits in match.groups()[:3]]
    return Record(*ids, *map(int, match[4].split("-")[1:]))


@attrs.frozen(slots=False)
class Listing:
    """The names in a backup at one moment."""

    names: list[ObjectName]
    stored: list[Record] = attrs.Factory(list)
    ids: list[str] = attrs.Factory(list)

    @property
    def backup_id(self) -> str:
        """The ID among the backups of its cluster; empty if written only before 0.7.0."""
        return min(self.ids, default="")

    @cached_property
    def spans(self) -> list[Span]:
        """What can be restored, ordered by the time at which it ends."""
        return spans_of(self.names)

    @cached_property
    def ends(self) -> dict[int, int]:
        """The time of each cluster's newest object."""
        return {name.cluster: name.unix_ms for name in sorted(self.names, key=_time)}

    @cached_property
    def records(self) -> dict[int, Record]:
        """The valid record of each cluster; for a backup of 0.4.0, derived from its objects."""
        if self.stored:
            ordered = sorted(self.stored, key=lambda record: (record.number, record.retention_ms))
            return {record.cluster: record for record in ordered}
        implied: dict[int, Record] = {}
        for start in sorted((span.start for span in self.spans), key=_time):
            parent = next(reversed(implied), 0)
            record = Record(start.lineage, start.cluster, parent, start.unix_ms)
            implied.setdefault(start.cluster, record)
        return implied

    @property
    def settings(self) -> Record:
        """The record with the valid settings."""
        records = self.records.values()
        return max(
            records, key=lambda record: (record.number, record.retention_ms), default=Record(0, 0)
        )

    @property
    def writer(self) -> Record:
        """The record of the cluster whose backup this is now."""
        records = self.records.values()
        return max(
            records, key=lambda record: (record.sole_unix_ms, record.cluster), default=Record(0, 0)
        )

    def writers_after(self, unix_ms: int, but: int) -> list[int]:
        """Return the other clusters that have saved something after a time."""
        return sorted(
            cluster for cluster, end in self.ends.items() if end > unix_ms and cluster != but
        )

    @property
    def fork(self) -> str:
        """A description of the clusters that write side by side; empty if there is only one."""
        writer = self.writer
        rivals = self.writers_after(writer.sole_unix_ms, writer.cluster) if self.records else []
        if not rivals:
            return ""
        return (
            f"clusters {writer.cluster:016x} and {rivals[0]:016x} have both written since "
            f"{time_text(writer.sole_unix_ms)}; stop the backup of the wrong cluster, and run "
            f"`{TAKE_OVER}` against the correct cluster"
        )

    @property
    def promised_unix_ms(self) -> int:
        """The start of the period that must be restorable, given retention and accepted losses."""
        settings = self.settings
        kept_ms = max(self.ends.values(), default=0) - settings.retention_ms
        return max(
            kept_ms if settings.retention_ms else 0,
            settings.expired_unix_ms,
            settings.accepted_unix_ms,
        )

    def reaches(self, cluster: int, unix_ms: int) -> bool:
        """Whether a cluster can be restored to this time or later, or the time has expired."""
        ends = (span.end.unix_ms for span in self.spans if span.end.cluster == cluster)
        return unix_ms < self.promised_unix_ms or max(ends, default=0) >= unix_ms

    def faults(self) -> Iterator[str]:
        """Yield the problems that the names alone reveal: forks, gaps and missing objects."""
        promised_ms = self.promised_unix_ms
        if self.fork:
            yield self.fork
        for span in self.spans:
            later = (
                other_span
                for other_span in self.spans
                if other_span.start.cluster == span.end.cluster
            )
            # A gap is harmless if a later span begins before the period that must be restorable.
            is_over = any(
                span.end.unix_ms < other_span.start.unix_ms <= promised_ms for other_span in later
            )
            if span.gap and not is_over and self.ends[span.end.cluster] >= promised_ms:
                yield span.gap
        for cluster, record in self.records.items():
            first_ms = max(record.first_unix_ms, promised_ms)
            starts = (span.start.unix_ms for span in self.spans if span.end.cluster == cluster)
            is_kept = max(record.first_unix_ms, self.ends.get(cluster, 0)) >= promised_ms
            if record.first_unix_ms and is_kept and not any(start <= first_ms for start in starts):
                yield f"the snapshot of cluster {cluster:016x} for {time_text(first_ms)} is missing"
            if not self.reaches(record.parent, record.parent_unix_ms):
                yield missing_end(record.parent, record.parent_unix_ms)


def missing_end(cluster: int, unix_ms: int) -> str:
    """Describe the loss of the last objects of a cluster."""
    return (
        f"cluster {cluster:016x} was saved up to {time_text(unix_ms)}, but its newest "
        "objects are missing"
    )


def _time(name: ObjectName) -> int:
    return name.unix_ms
