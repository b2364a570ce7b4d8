"""Rebuilds history from a snapshot by undoing the current state, change by change.

A large deletion becomes a compact `Run` again, with packed old values. Otherwise, loading could
need more memory than the member had.
"""

from msgspec.structs import replace

from coord.errors import ErrorCode, ProtocolError
from coord.protocol.model import Cause, KeyValue
from coord.store.mvcc import keyspace
from coord.store.mvcc.history import (
    Change,
    Changed,
    Entry,
    History,
    Record,
    Run,
    before_of,
    key_of,
    plain_cause,
    tombstone,
)
from coord.store.packed.block import KEYS_MAX, BlockCache, PackedBlock, pack_block
from coord.store.packed.table import PackedKeys, divided
from coord.store.snapshots.blocks import UNDO_CAUSE_SHIFT, UNDO_DELETE, UNDO_MORE, Undo

_CAUSES = {int(cause): cause for cause in Cause}  # several times faster than Cause(number)
_MOVES = (Cause.CLAIMED, Cause.GIVEN_BACK)
_RUN_BYTES = 256 * 1024  # with old values of this size, even a few deletes form a run


class _Deletes:
    """Consecutive deletes of one revision with one cause, in descending order of keys.

    Many or large deletes become a `Run`: a sorted section of the revision's changes that needs no
    tombstone per key. Its old values from before the revision `packs_below` may be packed into
    blocks to save memory.
    """

    def __init__(self, cause: Cause, packs_below: int) -> None:
        self.cause = cause
        self.removed: list[KeyValue | bytes] = []
        """The old version of each key, or only its name; see `Run`."""
        self.tombstones: list[KeyValue | None] = []
        """While it is no run: the tombstone of each key, if a later change links to it."""
        self.blocks: list[PackedBlock] = []
        self._packs_below = packs_below
        self._unpacked: list[tuple[int, KeyValue]] = []  # still to be packed, with their positions
        self._unpacked_bytes = 0

    def is_run(self) -> bool:
        """Whether the deletes are so many or so large that they are stored as a `Run`."""
        is_large = bool(self.blocks) or self._unpacked_bytes >= _RUN_BYTES
        return is_large or len(self.removed) >= keyspace.RUN_KEYS

    def add(self, before: KeyValue | bytes, linked_tombstone: KeyValue | None) -> None:
        """Add the next delete."""
        if (
            isinstance(before, KeyValue)
            and before.mod_revision < self._packs_below
            and type(before.value) is bytes
        ):
            self._unpacked.append((len(self.removed), before))
            self._unpacked_bytes += len(before.key) + len(before.value)
        self.removed.append(before)
        if not self.is_run():
            self.tombstones.append(linked_tombstone)
        elif self._unpacked_bytes >= _RUN_BYTES or len(self._unpacked) >= keyspace.RUN_KEYS:
            rows = [kv for _, kv in reversed(self._unpacked)]
            self.blocks += reversed([*map(pack_block, divided(rows, KEYS_MAX))])
            for position, kv in self._unpacked:
                self.removed[position] = kv.key
            self._unpacked = []
            self._unpacked_bytes = 0


class Replay:
    """Goes back from the current state and records each change.

    A snapshot lists its changes newest first, each with the previous version of its key. The
    changes of one revision become a `Record`, or just a KeyValue for a single ordinary change.

    A tombstone is the version (number 0) that marks a key as deleted. It is "linked" if a later
    change, which was already undone, has it as its previous version.

    Args:
        latest: every live key at `revision`; only read.
        revision: the current one.
        compact_revision: the oldest revision with a record, unless it is below 2.
        cache: the cache of the store's packed keys, if it has any.
    """

    def __init__(
        self,
        latest: dict[bytes, KeyValue],
        revision: int,
        compact_revision: int,
        cache: BlockCache | None = None,
    ) -> None:
        self._cache = cache or BlockCache()
        self._latest = latest
        self._revision = revision
        self._compact_revision = compact_revision
        self._undo_revision = revision  # the next revision to undo
        # Keys that differ from `latest` after revision `_undo_revision`.
        self._older: dict[bytes, KeyValue] = {}
        self._pending_changes: list[
            Changed
        ] = []  # changes of the revision being undone, newest first
        self._pending_runs: list[Run] = []  # with positions in that order
        self._deletes: _Deletes | None = None  # not in `_pending_changes` yet
        self._is_within_revision = False
        self._bulky_revision = 0  # the newest with a very large record; see `Record.is_bulky`
        self._entries: list[Entry] = []
        self._prev_kvs: list[KeyValue | None] = []
        self.tombstones: dict[bytes, KeyValue] = {}
        self.runs: list[Run] = []
        """Oldest first."""

    def undo(self, rows: list[Undo | bytes]) -> None:
        """Undo the next changes.

        Raises:
            ProtocolError: a change does not fit the following one.
        """
        latest = self._latest
        older = self._older
        entries = self._entries
        prev_kvs = self._prev_kvs
        for row in rows:
            if type(row) is not bytes:
                assert type(row) is Undo
                self._undo_one(row)
                continue
            # A bare key is the common case: the revision only created that key.
            kv = (older.pop(row, None) if older else None) or latest.get(row)
            if (
                kv is None
                or kv.mod_revision != self._undo_revision
                or not kv.version
                or self._is_within_revision
            ):
                raise self._mismatch_error(row)
            entries.append(kv)
            prev_kvs.append(None)
            self._undo_revision -= 1

    def _undo_one(self, row: Undo) -> None:
        """Undo one change, and finish its revision if no more changes of it follow."""
        before = row.before
        flags = row.what
        older = self._older
        key = before if isinstance(before, bytes) else before.key
        is_delete = flags & UNDO_DELETE
        kv = older.pop(key, None) or self._latest.get(key)
        cause = _CAUSES.get(flags >> UNDO_CAUSE_SHIFT)
        # `kv` is the version that this change wrote. Only a delete may lack one. Otherwise it must
        # be from this revision, and be a tombstone exactly if the change is a delete.
        is_consistent = (
            is_delete
            if kv is None
            else kv.mod_revision == self._undo_revision and (not kv.version) == is_delete
        )
        if cause is None or not is_consistent:
            raise self._mismatch_error(key)
        if isinstance(before, KeyValue) and before.mod_revision >= self._compact_revision:
            older[key] = before  # no step undoes an older version
        if is_delete:
            self._undo_delete(key, before, kv, cause)
        else:
            assert kv is not None
            self._close_deletes()
            self._pending_changes.append(Change(kv, before_of(before), cause))
        self._is_within_revision = bool(flags & UNDO_MORE)
        if not self._is_within_revision:
            self._close_revision()

    def _undo_delete(
        self, key: bytes, before: KeyValue | bytes, linked_tombstone: KeyValue | None, cause: Cause
    ) -> None:
        deletes = self._deletes
        if deletes and (deletes.cause is not cause or key >= key_of(deletes.removed[-1])):
            self._close_deletes()
        if cause in _MOVES:  # all runs of a record must have one cause
            self._add_delete(before, linked_tombstone, cause)
            return
        self._deletes = self._deletes or _Deletes(cause, self._compact_revision)
        self._deletes.add(before, linked_tombstone)

    def _add_delete(
        self, before: KeyValue | bytes, linked_tombstone: KeyValue | None, cause: Cause
    ) -> None:
        if linked_tombstone is None:
            key = key_of(before)
            linked_tombstone = self.tombstones[key] = tombstone(key, self._undo_revision)
        self._pending_changes.append(Change(linked_tombstone, before_of(before), cause))

    def _close_deletes(self) -> None:
        """Add the collected deletes to the current revision, one by one or as a run."""
        deletes = self._deletes
        self._deletes = None
        if deletes is None:
            return
        removed = deletes.removed
        blocks = deletes.blocks
        start = len(self._pending_changes)
        if not deletes.is_run():
            for before, linked_tombstone in zip(removed, deletes.tombstones, strict=True):
                self._add_delete(before, linked_tombstone, deletes.cause)
            return
        packed = PackedKeys.restored(blocks[::-1], {}, self._cache) if blocks else None
        self._pending_changes += removed
        least = key_of(removed[-1])
        greatest = key_of(removed[0])
        self._pending_runs.append(
            Run(
                self._undo_revision,
                start,
                len(self._pending_changes),
                least,
                greatest,
                deletes.cause,
                packed,
            )
        )

    def _close_revision(self) -> None:
        """Turn the collected changes into a record, and continue with the previous revision."""
        self._close_deletes()
        changes = self._pending_changes
        self._pending_changes = []
        changes.reverse()
        first = changes[0]
        count = len(changes)
        if count == 1 and type(first) is Change and first.cause is plain_cause(first.kv):
            self._entries.append(first.kv)
            self._prev_kvs.append(first.before)
        else:
            record = Record(changes)
            if self._pending_runs:
                # The changes were reversed above, so mirror the positions of the runs.
                self.runs[:0] = record.runs = tuple(
                    replace(run, start=count - run.stop, stop=count - run.start)
                    for run in reversed(self._pending_runs)
                )
                self._pending_runs = []
            if not self._bulky_revision and record.is_bulky:
                self._bulky_revision = self._undo_revision
            self._entries.append(record)
            self._prev_kvs.append(None)
        self._undo_revision -= 1

    def _mismatch_error(self, key: bytes) -> ProtocolError:
        return ProtocolError(
            f"damaged snapshot: revision {self._undo_revision} does not fit key {key!r}",
            ErrorCode.MALFORMED,
        )

    def history(self) -> History:
        """Return the history.

        Raises:
            ProtocolError: revisions are missing or too many.
        """
        if self._is_within_revision or self._undo_revision != max(self._compact_revision, 2) - 1:
            raise ProtocolError(
                f"damaged snapshot: history goes back to {self._undo_revision + 1}, "
                f"not to {self._compact_revision}",
                ErrorCode.MALFORMED,
            )
        history = History(self._revision, self._compact_revision)
        history.bulky_revision = self._bulky_revision
        for entry, before in zip(reversed(self._entries), reversed(self._prev_kvs), strict=True):
            history.push(entry, before)
        return history
