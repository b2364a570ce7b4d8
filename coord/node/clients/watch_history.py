"""Reads the next part of history for a lagging watch, looking only at its own events."""

from collections.abc import Iterator

import msgspec

from coord.node.clients.watch_frames import events_bytes
from coord.protocol.model import Event, EventKind
from coord.store.large.values import large_bytes_of
from coord.store.mvcc import archive
from coord.store.state_machine import Store
from coord.store.watches import WatchSpec, strip_prev_kv

# The unit of work is the time to process one change, including one that the watch filters out.
_WORK_MAX = 2048  # per part, which takes a few milliseconds
_ARCHIVE_LOOKUP_WORK = 31  # to find a value that the archive does not store inline
_BYTES_PER_WORK = 2048  # of reading a large value


class Position(msgspec.Struct, frozen=True):
    """The position of a watch: a revision and the number of a change within it."""

    revision: int
    place: int = 0


class Part(msgspec.Struct, frozen=True):
    """Events of whole revisions, or some of a revision too large for one frame."""

    events: list[Event]
    """Their large values are not read yet."""
    revision: int
    """The watch is complete up to this revision; if `more`, the rest of this revision follows."""
    following: Position
    """Where the next part starts."""
    more: bool
    looked_at: int
    """The work done, counted in changes."""


def next_part(
    store: Store, spec: WatchSpec, start: Position, bytes_max: int, revisions_max: int
) -> Part | None:
    """Return the next events of a watch, from a revision that is still kept.

    Args:
        store: the store with the history.
        spec: the options of the watch.
        start: its position.
        bytes_max: a part ends with the event that reaches this size.
        revisions_max: the maximum number of revisions in a part.

    Returns:
        The part; None if history is still being sorted, which each call continues.
    """
    changes = store.changes(spec.key, spec.range_end, start.revision, start.place)
    if changes is None:
        return None
    return _gather(store, spec, changes, bytes_max, revisions_max)


def _gather(
    store: Store,
    spec: WatchSpec,
    changes: Iterator[tuple[int, int]],
    bytes_max: int,
    revisions_max: int,
) -> Part:
    events: list[Event] = []
    size_bytes = 0
    work = 0
    revision_count = 0
    current_revision = 0
    for revision, index in changes:
        is_full = size_bytes >= bytes_max or work >= _WORK_MAX
        if revision != current_revision:
            if is_full or revision_count == revisions_max:
                return Part(events, revision - 1, Position(revision), False, work)
            current_revision = revision
            revision_count += 1
        elif is_full:
            return Part(events, revision, Position(revision, index), True, work)
        work += 1
        event = store.unloaded_event(revision, index)
        if revision <= store.archived_revision and len(event.kv.value) >= archive.LEAN_BYTES:
            work += _ARCHIVE_LOOKUP_WORK
        is_unwanted = spec.no_put if event.kind is EventKind.PUT else spec.no_delete
        if is_unwanted or (spec.subfolder and not spec.passes(event.kv.key)):
            continue
        events.append(event if spec.prev_kv else strip_prev_kv(event))
        size_bytes += events_bytes(events[-1:])
        work += (large_bytes_of(event.kv) + large_bytes_of(events[-1].prev_kv)) // _BYTES_PER_WORK
    newest = store.revision
    return Part(events, newest, Position(newest + 1), False, work)
