"""Builds the store of a time or revision from a backup, and verifies whole backups."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from hashlib import blake2b
from itertools import zip_longest

import attrs

from coord.backup.archive import Archive, Entries
from coord.backup.catalog import ObjectName, Span, spans_of, time_text
from coord.errors import Corruption, ErrorCode, Misuse, NotDone, ProtocolError
from coord.protocol.codec import decode_batch
from coord.protocol.frames import Batch
from coord.store.machine import Store
from coord.store.restore import SnapshotLoader

_READ_AHEAD = 16  # objects: a day has thousands, and each costs a round trip
_TIDY_ITEMS = 10_000


@attrs.frozen
class Restored:
    """The store at the chosen point."""

    store: Store
    lineage: Callable[[str], int]
    """Takes the token of a new cluster; see `BlockReader.lineage`."""
    highest_revision: int
    """Of the whole backup; a new cluster must start above it."""
    unix_ms: int | None
    """The time of the point, unless it was chosen by revision."""


def list_spans(archive: Archive, names: list[ObjectName] | None = None) -> list[Span]:
    """Return what can be restored, ordered by the time at which it ends.

    A caller who has listed the archive already passes the result as `names`.

    Raises:
        NotDone: there is no complete snapshot.
    """
    if spans := spans_of(archive.names() if names is None else names):
        return spans
    raise NotDone(f"{archive.place} has no complete snapshot of `coord backup follow`")


def restore(
    archive: Archive,
    names: list[ObjectName] | None = None,
    *,
    revision: int | None = None,
    until_unix_ms: int | None = None,
) -> Restored:
    """Build the store at a revision, or with all writes up to a time; by default the newest.

    `names` is as for `list_spans`.

    Raises:
        NotDone: the backup does not contain that point; the message says what it contains.
        Corruption: an object that is needed is damaged or missing; the message names it.
        Misuse: the key does not fit, or the point is ambiguous.
    """
    names = archive.names() if names is None else names
    spans = list_spans(archive, names)
    if revision is not None:
        found = [each for each in spans if each.start.revision <= revision <= each.last_revision]
        span = _only(found, spans, f"revision {revision}")
        snapshot = max(each for each in span.snapshots if each.revision <= revision)
    elif until_unix_ms is not None:
        found = [each for each in spans if each.start.unix_ms <= until_unix_ms <= each.end.unix_ms]
        span = _only(found, spans, time_text(until_unix_ms))
        snapshot = max(each for each in span.snapshots if each.unix_ms <= until_unix_ms)
    else:
        span, snapshot = spans[-1], spans[-1].snapshots[-1]
        if span.gap:
            raise Corruption(f"{span.gap}; --revision {span.last_revision} restores up to there")
    store, lineage = _load(archive, snapshot)
    store.stop_revision = revision or 0
    # No later entry was acknowledged by then, and later objects may be damaged.
    covering = (log for log in span.logs if until_unix_ms and log.unix_ms > until_unix_ms)
    last = next(covering, span.end).last
    _replay(archive, store, span, range(snapshot.last + 1, last + 1), until_unix_ms)
    if revision not in (None, store.revision):
        raise Corruption(f"the entries after {snapshot} end at revision {store.revision}")
    highest = max(store.revision, *(name.revision for name in names))
    unix_ms = None if revision else until_unix_ms or span.end.unix_ms
    return Restored(store, lineage, highest, unix_ms)


def verify(archive: Archive, spans: Sequence[Span]) -> Iterator[str]:
    """Yield the faults of a backup: gaps, damage, and entries that contradict the next snapshot.

    Raises:
        Misuse: the key does not fit.
    """
    for span in spans:
        replayed: bytes | None = None
        for snapshot, following in zip_longest(span.snapshots, span.snapshots[1:]):
            indexes = range(snapshot.last + 1, (following or span.end).last + 1)
            try:
                store, _ = _load(archive, snapshot)
                if replayed is not None and replayed != keys_hash(store):
                    yield f"{snapshot} differs from the result of the entries before it"
                _replay(archive, store, span, indexes)
                replayed = keys_hash(store)
                store.retire()
                del store  # before the next one is loaded
            except Corruption as error:
                replayed = None
                yield from dict.fromkeys([str(error), *_damage(archive, _logs(span, indexes))])
        if span.gap:
            yield span.gap


def keys_hash(store: Store) -> bytes:
    """Return the hash that `Client.hash_state` gives for the store's revision."""
    hasher = blake2b(digest_size=32)
    for part in store.content(store.revision):
        hasher.update(part)
    return hasher.digest()


def _only(found: list[Span], spans: list[Span], point: str) -> Span:
    if not found:
        lines = "".join(f"\n  {line}" for span in spans for line in (span, span.gap) if line)
        raise NotDone(f"the backup does not contain {point}. It has:{lines}")
    if len({span.end.cluster for span in found}) > 1:
        lines = "".join(f"\n  {span}" for span in found)
        text = f"{point} is in several clusters; choose a time or revision of only one:{lines}"
        raise Misuse(text, ErrorCode.INVALID_OPTION)
    return found[-1]


def _load(archive: Archive, snapshot: ObjectName) -> tuple[Store, Callable[[str], int]]:
    loader = SnapshotLoader()
    try:
        for part in archive.read_snapshot(snapshot):
            loader.feed(part)
        return loader.finish(), loader.lineage
    except ProtocolError as error:
        raise Corruption(f"{archive.place}/{snapshot}: {error}") from error


def _logs(span: Span, indexes: range) -> list[ObjectName]:
    """Return the objects with these entries, and the empty ones beside them."""
    return [
        log
        for log in span.logs
        if max(log.first, log.last) >= indexes.start and min(log.first, log.last) < indexes.stop
    ]


def _damage(archive: Archive, logs: list[ObjectName]) -> Iterator[str]:
    for log in logs:
        try:
            archive.read_entries(log)
        except Corruption as error:
            yield str(error)


def _replay(
    archive: Archive, store: Store, span: Span, indexes: range, until_unix_ms: int | None = None
) -> None:
    """Apply these entries, but none beyond the time or the store's `stop_revision`."""
    if store.revision == store.stop_revision:
        return
    for log, entries in _read_ahead(archive, _logs(span, indexes)):
        for index, payload in enumerate(entries.payloads, log.first):
            if not payload or index <= store.applied_index or index not in indexes:
                continue
            batch = _decode(log, payload)
            if until_unix_ms is not None and _is_later(batch, log, until_unix_ms):
                return
            store.apply(index, batch)
            if store.revision == store.stop_revision:
                return
        is_at_end = store.applied_index <= log.last < indexes.stop
        if is_at_end and log.revision not in (0, store.revision):
            raise Corruption(f"{log} leads to revision {store.revision}, not {log.revision}")
        while store.tidy(_TIDY_ITEMS):
            pass


def _read_ahead(archive: Archive, logs: list[ObjectName]) -> Iterator[tuple[ObjectName, Entries]]:
    with ThreadPoolExecutor(_READ_AHEAD) as pool:
        for at in range(0, len(logs), _READ_AHEAD):
            some = logs[at : at + _READ_AHEAD]
            yield from zip(some, pool.map(archive.read_entries, some), strict=True)


def _decode(log: ObjectName, payload: bytes) -> Batch:
    try:
        return decode_batch(payload)
    except ProtocolError as error:  # the checksum is right, so this is no damage
        raise Misuse(f"{log} needs a newer version of coord: {error}", error.code) from error


def _is_later(batch: Batch, log: ObjectName, unix_ms: int) -> bool:
    if batch.unix_ms:
        return batch.unix_ms > unix_ms
    if log.revision and log.unix_ms <= unix_ms:
        return False
    raise NotDone(f"{log} has entries without a time, from a leader before 0.4.0; use --revision")
