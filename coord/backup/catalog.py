"""Derives the contents of a backup from the names of its objects. No I/O.

Objects never change and there is no index object, so a writer may die at any moment, and two
writers only store some entries twice. A merge also duplicates entries until it deletes the old
logs.
"""

import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from itertools import pairwise

import attrs

from coord.protocol.limits import MIB

PART_BYTES = 4 * MIB  # each part but a snapshot's last has between one and two times this size
MERGED_BYTES = 8 * MIB  # limit of a merged log; merging needs a few times this much memory
HOUR_MS = 3_600_000
EPOCH = datetime.fromtimestamp(0, UTC)
_NAME = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})-(\d+)-(\d+)-(\d+)-(\d+)-(\d+)\.(log|snap|part)")


class Kind(StrEnum):
    """The kinds of objects."""

    LOG = "log"  #: entries; none if it only confirms that nothing was written until its time
    PART = "part"  #: a piece of a snapshot
    SNAPSHOT = "snap"  #: written after all parts, which it makes valid


@attrs.frozen(order=True)
class ObjectName:
    """The name of an object; `str` gives its text.

    Attributes:
        lineage: the cluster id used by clients, the same in a whole backup.
        cluster: differs after each restore; indexes count within it.
        first: index of the first entry; for a snapshot the same as `last`.
        last: index of the last entry.
        unix_ms: no later entry was acknowledged before this time.
        revision: that after the last entry; 0: unknown.
        size_bytes: before compression; for a part, the size of the parts before it.
        kind: its kind.
    """

    lineage: int
    cluster: int
    first: int
    last: int
    unix_ms: int
    revision: int
    size_bytes: int
    kind: Kind

    def __str__(self) -> str:
        return (
            f"{self.lineage:016x}-{self.cluster:016x}-{self.first:012}-{self.last:012}-"
            f"{self.unix_ms}-{self.revision}-{self.size_bytes}.{self.kind}"
        )

    def part(self, offset: int) -> ObjectName:
        """Return the name of the part of this snapshot that begins at `offset`."""
        return attrs.evolve(self, size_bytes=offset, kind=Kind.PART)

    @property
    def reach(self) -> tuple[int, int, int]:
        """A sort key: how far the object extends, by index, then time, then revision."""
        return self.last, self.unix_ms, self.revision

    def covers(self, log: ObjectName) -> bool:
        """Whether this is a different log that has all entries of `log`, and ends no earlier."""
        is_alike = (self.cluster, self.kind) == (log.cluster, Kind.LOG) and self != log
        return is_alike and self.first <= log.first and self.reach >= log.reach


def parse_name(text: str) -> ObjectName | None:
    """Return the parsed name of an object; None for any other file."""
    if (match := _NAME.fullmatch(text)) is None:
        return None
    first, last, unix_ms, revision, size_bytes = map(int, match.groups()[2:7])
    lineage = int(match[1], 16)
    cluster = int(match[2], 16)
    kind = Kind(match[8])
    return ObjectName(lineage, cluster, first, last, unix_ms, revision, size_bytes, kind)


def time_text(unix_ms: int) -> str:
    """Return a time as `--until` takes it, in the local zone."""
    return (EPOCH + timedelta(milliseconds=unix_ms)).astimezone().isoformat(timespec="milliseconds")


@attrs.define
class Span:
    """A snapshot and the objects that follow it without a gap; every point can be restored."""

    snapshots: list[ObjectName]
    end: ObjectName
    """The object that reaches furthest."""
    last_revision: int
    """The highest revision in the names of its objects."""
    logs: list[ObjectName] = attrs.Factory(list)
    beyond_gap: ObjectName | None = None
    """The first object of this cluster after the gap that ends the span, if there is one."""

    @property
    def start(self) -> ObjectName:
        """The first snapshot."""
        return self.snapshots[0]

    @property
    def gap(self) -> str:
        """A description of the gap after it; empty without one."""
        if (beyond := self.beyond_gap) is None:
            return ""
        last = _index_before(beyond)
        return f"entries {self.end.last + 1} to {last} are missing between {self.end} and {beyond}"

    def __str__(self) -> str:
        return (
            f"{time_text(self.start.unix_ms)} to {time_text(self.end.unix_ms)}, "
            f"revisions {self.start.revision} to {self.last_revision}, "
            f"cluster {self.end.cluster:016x}"
        )

    def logs_after(self, snapshot: ObjectName, last: int) -> list[ObjectName]:
        """Return the objects with the entries from a snapshot to an index, and later empty ones."""
        return [
            log
            for log in self.logs
            if min(log.first, log.last) <= last
            and (log.last, log.unix_ms * (log.first > log.last)) > (snapshot.last, snapshot.unix_ms)
        ]

    def extend(self, name: ObjectName) -> None:
        """Add an object that follows or overlaps the end."""
        (self.logs if name.kind is Kind.LOG else self.snapshots).append(name)
        self.last_revision = max(self.last_revision, name.revision)
        if (name.last, name.unix_ms) >= (self.end.last, self.end.unix_ms):
            self.end = name


def whole_snapshots(names: Collection[ObjectName]) -> set[ObjectName]:
    """Return the snapshots that have all their parts, judging by the offsets in the names.

    A missing last part may go unnoticed if it is short. Only reading the snapshot detects that.
    """
    offsets = defaultdict(list)
    for name in sorted(name for name in names if name.kind is Kind.PART):
        offsets[name.part(0)].append(name.size_bytes)
    return {
        name
        for name in names
        if name.kind is Kind.SNAPSHOT
        and (own := offsets[name.part(0)])[:1] == [0]
        and all(stop - start < 2 * PART_BYTES for start, stop in pairwise([*own, name.size_bytes]))
    }


def spans_of(names: Collection[ObjectName]) -> list[Span]:
    """Return what can be restored, ordered by the time at which it ends."""
    by_cluster = defaultdict(list)
    whole = whole_snapshots(names)
    for name in sorted(names, key=_order):
        if name.kind is Kind.LOG or name in whole:
            by_cluster[name.cluster].append(name)
    spans = [*_spans_of_cluster(own) for own in by_cluster.values()]
    spans.sort(key=lambda span: span.end.unix_ms)
    return spans


def _index_before(name: ObjectName) -> int:
    """Return the index that a span must have reached for this object to continue it."""
    return name.first - 1 if name.kind is Kind.LOG else name.last


def _order(name: ObjectName) -> tuple[int, bool, int, int]:
    return _index_before(name), name.kind is Kind.LOG, name.last, name.unix_ms


def _spans_of_cluster(names: list[ObjectName]) -> list[Span]:
    spans: list[Span] = []
    unattached: list[ObjectName] = []  # these may still reach beyond the next snapshot
    for name in names:
        if spans and _index_before(name) <= spans[-1].end.last:
            spans[-1].extend(name)
            continue
        if spans and spans[-1].beyond_gap is None:
            spans[-1].beyond_gap = name
        if name.kind is Kind.LOG:
            unattached.append(name)
            continue
        spans.append(Span([name], name, name.revision))
        for log in unattached:
            if log.last > name.last:
                spans[-1].extend(log)
        unattached.clear()
    return spans


def expired_objects(
    names: list[ObjectName], cluster: int, since_unix_ms: int
) -> Iterator[ObjectName]:
    """Yield the objects that no restore to `since_unix_ms` or later needs.

    The newest snapshot of `cluster`, which is being followed, never expires.
    """
    alive = {cluster, *(name.cluster for name in names if name.unix_ms >= since_unix_ms)}
    old = (name for name in whole_snapshots(names) if name.unix_ms <= since_unix_ms)
    bases = {name.cluster: name for name in sorted(old)}
    for name in names:
        base = bases.get(name.cluster)
        is_replaced = base is not None and name.last <= base.last and name.unix_ms < base.unix_ms
        if is_replaced or name.cluster not in alive:
            yield name


def mergeable(span: Span, before_unix_ms: int) -> Iterator[list[ObjectName]]:
    """Yield groups of logs that can each be merged, from hours that ended by `before_unix_ms`.

    No group crosses a snapshot, so the merged log expires when its logs would have. The logs whose
    names record the span's last time and highest revision are not merged.
    """
    ends = {span.end, max(span.logs, key=lambda log: (log.revision, log.reach), default=None)}
    snapshots = sorted(snapshot.last for snapshot in span.snapshots)
    groups = defaultdict(list)
    for log in span.logs:
        if log.unix_ms // HOUR_MS < before_unix_ms // HOUR_MS and log not in ends:
            groups[bisect_left(snapshots, log.first), log.unix_ms // HOUR_MS].append(log)
    for logs in groups.values():
        yield from runs_of(logs)


def runs_of(logs: Iterable[ObjectName]) -> list[list[ObjectName]]:
    """Return the runs of two or more logs without a gap, in which time does not go back.

    A run has at most MERGED_BYTES, not counting logs that another log of the run covers.
    """
    runs: list[list[ObjectName]] = []
    end = None
    size_bytes = 0
    # Among logs with the same first index, the one that covers the others sorts first.
    for log in sorted(logs, key=lambda log: (log.first, [-number for number in log.reach])):
        if end is not None and end.covers(log):
            runs[-1].append(log)
            continue
        follows = end is not None and log.first <= end.last + 1 and log.unix_ms >= end.unix_ms
        if not follows or size_bytes + log.size_bytes > MERGED_BYTES:
            runs.append([])
            size_bytes = 0
        runs[-1].append(log)
        end = log
        size_bytes = size_bytes + log.size_bytes
    return [run for run in runs if len(run) > 1]
