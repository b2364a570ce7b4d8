"""Builds the store of a time or revision from a backup, and verifies whole backups."""

from collections.abc import Callable, Iterable, Iterator
from hashlib import blake2b
from itertools import zip_longest
from math import inf
from pathlib import Path

import attrs

from coord.backup.archive import Archive
from coord.backup.catalog import ObjectName, Span, spans_of, time_text
from coord.backup.description import Listing
from coord.backup.entries import Chain
from coord.backup.scratch import ScratchStore
from coord.errors import Corruption, Misuse, NotDone, ProtocolError
from coord.protocol.codec import decode_batch
from coord.protocol.frames import Batch
from coord.protocol.requests import Range, Txn
from coord.store.snapshots.blockstream import BlockReader
from coord.store.snapshots.restart import without_history
from coord.store.state_machine import Store

_CHOOSE = "choose one with --cluster"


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
    cluster: int
    """The cluster whose point it is."""


class _NeedsHistory(Exception):
    """An entry reads a revision before its snapshot, so its outcome depends on the history."""


def list_spans(archive: Archive, listing: Listing | None = None) -> list[Span]:
    """Return what can be restored, ordered by the time at which it ends.

    A caller who has listed the archive already passes the result as `listing`.

    Raises:
        NotDone: there is no complete snapshot.
    """
    if spans := (listing or archive.listing()).spans:
        return spans
    raise NotDone(f"{archive.place} has no complete snapshot from `coord backup follow`")


def restore(
    archive: Archive,
    listing: Listing | None = None,
    *,
    revision: int | None = None,
    until_unix_ms: int | None = None,
    cluster: int | None = None,
    scratch: Path | None = None,
) -> Restored:
    """Build the store at a revision, or with all writes up to a time; by default the newest.

    `listing` is as for `list_spans`. With `cluster`, only that one's objects count. Most keys go to
    a temporary file in `scratch`, by default in the folder of the system.

    Raises:
        NotDone: the backup does not contain that point; the message says what it contains.
        Corruption: an object that is needed is damaged or missing; the message names it.
        Misuse: the key does not fit, or the point is ambiguous.
    """
    listing = listing or archive.listing()
    spans = list_spans(archive, listing)
    if cluster is not None:
        own = spans_of([name for name in listing.names if name.cluster == cluster])
        spans = own or [_only([], spans, f"cluster {cluster:016x}")]
    elif listing.fork and not revision and (until_unix_ms or inf) >= listing.writer.sole_unix_ms:
        text = (
            f"several clusters have written to this backup concurrently; {_CHOOSE}:{_lines(spans)}"
        )
        raise Misuse(text)
    if revision is not None:
        matching_spans = [
            candidate
            for candidate in spans
            if candidate.start.revision <= revision <= candidate.last_revision
        ]
        span = _only(matching_spans, spans, f"revision {revision}")
        snapshot = max(candidate for candidate in span.snapshots if candidate.revision <= revision)
    elif until_unix_ms is not None:
        matching_spans = [
            candidate
            for candidate in spans
            if candidate.start.unix_ms <= until_unix_ms <= candidate.end.unix_ms
        ]
        span = _only(matching_spans, spans, time_text(until_unix_ms))
        snapshot = max(
            candidate for candidate in span.snapshots if candidate.unix_ms <= until_unix_ms
        )
    else:
        span = _newest(spans, cluster or listing.writer.cluster)
        snapshot = span.snapshots[-1]
    # No later entry was acknowledged by then, and later objects may be damaged.
    covering = (log for log in span.logs if until_unix_ms and log.unix_ms > until_unix_ms)
    last = next(covering, span.end).last
    replay = _Replay(archive, snapshot, scratch)
    logs = span.logs_after(snapshot, last)
    try:
        store = replay.run(logs, last, revision or 0, until_unix_ms)
    except Corruption as error:
        # Suggest an earlier revision only if the error is a damaged or missing log object.
        if str(error) not in _damage(archive, logs):
            raise
        reached = replay.store.revision
        raise Corruption(f"{error}; --revision {reached} restores the data before it") from error
    if revision not in (None, store.revision):
        raise Corruption(f"the entries after {snapshot} end at revision {store.revision}")
    highest = max(store.revision, *(name.revision for name in listing.names))
    unix_ms = None if revision else until_unix_ms or span.end.unix_ms
    return Restored(store, replay.lineage, highest, unix_ms, snapshot.cluster)


def verify(archive: Archive, listing: Listing) -> Iterator[str]:
    """Yield the faults of a backup: gaps, damage, forks, and entries that contradict a snapshot.

    What an operator has accepted as lost is left out.

    Raises:
        NotDone: there is no complete snapshot.
        Misuse: the key does not fit.
    """
    for span in list_spans(archive, listing):
        replayed: bytes | None = None
        for snapshot, following in zip_longest(span.snapshots, span.snapshots[1:]):
            end = following or span.end
            # Skip a snapshot that is needed only for points before the accepted loss.
            if end.unix_ms - bool(following) < listing.settings.accepted_unix_ms:
                continue
            logs = span.logs_after(snapshot, end.last)
            try:
                replay = _Replay(archive, snapshot)
                if replayed is not None and replayed != keys_hash(replay.store):
                    yield f"{snapshot} differs from the result of the entries before it"
                replayed = keys_hash(replay.run(logs, end.last))
                replay.store.retire()
                del replay  # before the next one is loaded
            except Corruption as error:
                replayed = None
                yield from dict.fromkeys([str(error), *_damage(archive, logs)])
    yield from listing.faults()


def keys_hash(store: Store) -> bytes:
    """Return the hash that `Client.hash_state` gives for the store's revision."""
    hasher = blake2b(digest_size=32)
    for part in store.content(store.revision):
        hasher.update(part)
    return hasher.digest()


def _lines(spans: list[Span]) -> str:
    return "".join(f"\n  {line}" for span in spans for line in (span, span.gap) if line)


def _only(matching_spans: list[Span], spans: list[Span], point: str) -> Span:
    """Return the one span that contains `point`, or raise an error that lists the choices."""
    if not matching_spans:
        raise NotDone(f"the backup does not contain {point}. It covers:{_lines(spans)}")
    if len({span.end.cluster for span in matching_spans}) > 1:
        text = f"{point} is in several clusters; {_CHOOSE}:{_lines(matching_spans)}"
        raise Misuse(text)
    if len(matching_spans) > 1:
        text = f"{point} is on both sides of a gap; choose another point:{_lines(matching_spans)}"
        raise Misuse(text)
    return matching_spans[0]


def _newest(spans: list[Span], cluster: int) -> Span:
    own = [span for span in spans if span.end.cluster == cluster]
    if not own:
        raise Corruption(
            f"the snapshot of cluster {cluster:016x}, which writes this backup, is missing. For an "
            f"earlier cluster, {_CHOOSE}:{_lines(spans)}"
        )
    if own[-1].gap:
        raise Corruption(
            f"{own[-1].gap}; --revision {own[-1].last_revision} restores the data before it"
        )
    return own[-1]


def _damage(archive: Archive, logs: list[ObjectName]) -> Iterator[str]:
    return (
        str(entries_or_error)
        for _, entries_or_error in archive.read_current(logs)
        if isinstance(entries_or_error, Corruption)
    )


class _Replay:
    """A snapshot, to which the entries after it are applied."""

    def __init__(self, archive: Archive, snapshot: ObjectName, scratch: Path | None = None) -> None:
        self._archive = archive
        self._snapshot = snapshot
        self._folder = scratch
        reader = BlockReader()
        self.lineage = reader.lineage
        # Load without history, to save memory. If an entry needs it, `run` loads it after all.
        self._load(without_history(archive.read_snapshot(snapshot), reader))
        self._read_from = snapshot.revision

    def _load(self, pieces: Iterable[bytes]) -> None:
        try:
            self._scratch = ScratchStore(pieces, self._folder)
        except ProtocolError as error:
            raise Corruption(f"{self._archive.place}/{self._snapshot}: {error}") from error
        self.store = self._scratch.store

    def run(
        self, logs: list[ObjectName], last: int, revision: int = 0, until_unix_ms: int | None = None
    ) -> Store:
        """Apply the entries up to index `last`, but none beyond the revision or the time."""
        try:
            self._apply(logs, last, revision, until_unix_ms)
        except _NeedsHistory:
            self.store.retire()
            self._load(self._archive.read_snapshot(self._snapshot))
            self._read_from = 0
            self._apply(logs, last, revision, until_unix_ms)
        return self.store

    def _apply(self, logs: list[ObjectName], last: int, revision: int, until: int | None) -> None:
        store = self.store
        chain = Chain(self._archive.read_entries(self._snapshot).link)
        store.stop_revision = revision
        if store.revision == revision:
            return
        for log, entries in self._archive.read_ahead(logs):
            chain.add(log, entries)
            for index, payload in enumerate(entries.payloads, log.first):
                is_new = max(store.applied_index, self._snapshot.last) < index <= last
                if not (payload and is_new):
                    continue
                batch = _decode(log, payload)
                if until is not None and _is_later(batch, log, until):
                    return
                if any(_reads_before(frame.ops, self._read_from) for frame in batch.frames):
                    raise _NeedsHistory
                store.apply(index, batch)
                if store.revision == revision:
                    return
            is_at_end = store.applied_index <= log.last <= last
            if is_at_end and log.revision not in (0, store.revision):
                raise Corruption(f"{log} leads to revision {store.revision}, not {log.revision}")
            self._scratch.make_room()


def _reads_before(ops: Iterable[object], revision: int) -> bool:
    return any(
        _reads_before((*op.success, *op.failure), revision)
        if type(op) is Txn
        else type(op) is Range and 0 < op.revision < revision
        for op in ops
    )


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
    raise NotDone(
        f"{log} has entries without timestamps, written before coord 0.4.0; use --revision"
    )
