"""Checks the events of watches against the replayed log.

The guarantees are those of etcd: ordered, unique, atomic (a revision is never split), reliable (no
event is missing), resumable (the first event is the first that matches), and correct filters,
previous values and compaction errors. In addition, a watch from now starts after every revision
that was in an answer to any client before the watch was requested.
"""

from collections.abc import Mapping, Sequence

import attrs

from coord.protocol.model import Event, EventKind
from simulation.cluster.violation import Violation


class WatchViolation(Violation):
    """A watch received something wrong; the message says which guarantee was violated."""


@attrs.frozen
class PlannedWatch:
    """The request of a watch."""

    key: bytes
    range_end: bytes = b""
    start_revision: int = 0
    prev_kv: bool = False
    no_put: bool = False
    no_delete: bool = False


@attrs.define
class WatchRecord:
    """The batches that one watch received, in order."""

    wish: PlannedWatch
    batches: list[tuple[tuple[Event, ...], int]] = attrs.field(factory=list)
    """(events, revision up to which the watch is complete) of each batch."""
    newest_when_made: int | None = None
    """The newest revision on any node when the watch was known to be active; None: never."""
    compact_revision: int | None = None
    """Set if the watch ended because of a compaction."""
    cut_off: bool = False
    """Set if its application stopped."""

    told_ms: list[float] = attrs.field(factory=list)
    """The time of each batch."""
    seen_revision: int = 0
    """The highest revision that any client had got in an answer when the watch was requested."""

    def observe(self, events: tuple[Event, ...], revision: int, now_ms: float = 0.0) -> None:
        """Note one batch."""
        self.batches.append((events, revision))
        self.told_ms.append(now_ms)

    def is_behind(self, revision: int) -> bool:
        """Whether it is active and has not received everything up to `revision`."""
        ended = self.compact_revision is not None or self.cut_off
        if ended or self.wish.start_revision > revision:
            return False
        begun = 0 if self.wish.start_revision else self.newest_when_made or 0
        return max(self.complete_to, begun) < revision

    @property
    def complete_to(self) -> int:
        """The revision up to which the last batch was complete; 0 without any."""
        return self.batches[-1][1] if self.batches else 0


@attrs.frozen
class Truth:
    """The true events, from the replayed log."""

    events: Mapping[int, Sequence[Event]]
    """The events by revision, in order, with the previous value of each key, if any."""
    revision: int
    compactions: frozenset[int] = frozenset()
    """All revisions to which the history was compacted."""

    @property
    def compact_revision(self) -> int:
        """The highest of them; 0 without any."""
        return max(self.compactions, default=0)


def matching(wish: PlannedWatch, events: Sequence[Event]) -> list[Event]:
    """Return the events of one revision that the watch should receive, in the expected form."""
    chosen = []
    for event in events:
        if not _in_range(wish, event.kv.key):
            continue
        unwanted = wish.no_put if event.kind is EventKind.PUT else wish.no_delete
        if unwanted:
            continue
        prev_kv = event.prev_kv if wish.prev_kv else None
        chosen.append(Event(event.kind, event.cause, event.kv, prev_kv))
    return chosen


def check_watch(record: WatchRecord, truth: Truth, *, healed: bool) -> None:
    """Check one watch.

    Args:
        record: the received batches.
        truth: the true events.
        healed: all faults had ended before the end of the run, so that an active watch must have
            received everything.

    Raises:
        WatchViolation: names the violated guarantee.
    """
    delivered = _delivered_by_revision(record)
    if record.compact_revision is not None:
        _check_notice(record, truth)
    first = _first_expected(record, truth, delivered)
    if first is None:
        return
    last = max([record.complete_to, *delivered])
    if healed and record.compact_revision is None and not record.cut_off:
        last = truth.revision
    if last > truth.revision:
        raise WatchViolation(f"reliable: complete to {last}, but {truth.revision} is the newest")
    for revision in range(first, last + 1):
        expected = matching(record.wish, truth.events.get(revision, ()))
        received = delivered.pop(revision, [])
        if received != expected and not (
            revision in truth.compactions and _bare(received) == _bare(expected)
        ):
            _explain(record, revision, expected, received)
    if delivered:
        raise WatchViolation(f"resumable: told of {sorted(delivered)} outside {first}..{last}")


def _bare(events: Sequence[Event]) -> list[Event]:
    """Without previous values: as in etcd, they are missing at a compacted revision."""
    return [Event(event.kind, event.cause, event.kv) for event in events]


def _delivered_by_revision(record: WatchRecord) -> dict[int, list[Event]]:
    delivered: dict[int, list[Event]] = {}
    before = record.wish.start_revision - 1
    for events, complete_to in record.batches:
        here: set[int] = set()
        for event in events:
            revision = event.kv.mod_revision
            if revision <= before:
                raise WatchViolation(
                    f"ordered, unique, atomic: told of {revision} when complete to {before}"
                )
            if here and revision < max(here):
                raise WatchViolation(f"ordered: told of {revision} after {max(here)}")
            if revision > complete_to:
                raise WatchViolation(f"bookmark: told of {revision} in a batch to {complete_to}")
            here.add(revision)
            delivered.setdefault(revision, []).append(event)
        if complete_to < before:
            raise WatchViolation(f"bookmark: complete to {complete_to} after {before}")
        before = complete_to
    return delivered


def _first_expected(
    record: WatchRecord, truth: Truth, delivered: Mapping[int, list[Event]]
) -> int | None:
    """Return the first revision that the watch must receive; None if that is unknown."""
    if record.wish.start_revision:
        return record.wish.start_revision
    # From now on: the start is only known from the first event. It cannot be later than the time at
    # which the watch was known to be active.
    starts = [min(delivered)] if delivered else []
    if starts and starts[0] <= record.seen_revision:
        raise WatchViolation(f"from now on: told of {starts[0]}, had seen {record.seen_revision}")
    if record.newest_when_made is not None:
        if record.newest_when_made < record.seen_revision:
            raise WatchViolation(
                f"from now on: began after {record.newest_when_made}, "
                f"had seen {record.seen_revision}"
            )
        starts.append(record.newest_when_made + 1)
    return min(starts) if starts else None


def _check_notice(record: WatchRecord, truth: Truth) -> None:
    reported_revision = record.compact_revision
    assert reported_revision is not None
    if reported_revision > truth.compact_revision:
        raise WatchViolation(
            f"notice: compacted at {reported_revision}, but only {truth.compact_revision} was"
        )
    if record.wish.start_revision >= truth.compact_revision > 0:
        raise WatchViolation(
            f"notice: compacted at {reported_revision}, but it started after every compaction"
        )


def _explain(
    record: WatchRecord, revision: int, expected: list[Event], received: list[Event]
) -> None:
    if not received:
        problem = "reliable: not told"
    elif not expected:
        problem = "filter: told, though it does not match"
    elif len(received) != len(expected):
        problem = "atomic: told in part"
    else:
        problem = "content, prev_kv or order differs"
    raise WatchViolation(
        f"{problem} at revision {revision}; wish {record.wish}; expected {expected}; got {received}"
    )


def _in_range(spec: PlannedWatch, key: bytes) -> bool:
    if not spec.range_end:
        return key == spec.key
    return key >= spec.key and (spec.range_end == b"\0" or key < spec.range_end)
