"""Rebuilds history from a snapshot by undoing the current state, change by change."""

from coord.errors import ErrorCode, ProtocolError
from coord.protocol.model import Cause, KeyValue
from coord.store.blocks import UNDO_CAUSE_SHIFT, UNDO_DELETE, UNDO_MORE, Undo
from coord.store.history import Change, Changed, Entry, History, Record, plain_cause

_CAUSES = {int(cause): cause for cause in Cause}  # several times faster than Cause(number)


class Replay:
    """Goes back from the current state and records each change.

    Args:
        latest: every live key at `revision`; only read.
        revision: the current one.
        compact_revision: the oldest revision with a record, unless it is below 2.
    """

    def __init__(self, latest: dict[bytes, KeyValue], revision: int, compact_revision: int) -> None:
        self._latest = latest
        self._revision = revision
        self._compact_revision = compact_revision
        self._at = revision  # the next revision to undo
        # Keys that differ from `latest` after revision `_at`.
        self._older: dict[bytes, KeyValue] = {}
        self._open: list[Change] = []  # changes of the revision being undone, newest first
        self._entries: list[Entry] = []
        self._befores: list[KeyValue | None] = []
        self.tombstones: dict[bytes, KeyValue] = {}

    def undo(self, rows: list[Undo | bytes]) -> None:
        """Undo the next changes.

        Raises:
            ProtocolError: a change does not fit the following one.
        """
        latest, older = self._latest, self._older
        entries, befores = self._entries, self._befores
        for row in rows:
            if type(row) is not bytes:
                assert type(row) is Undo
                self._undo_one(row)
                continue
            kv = (older.pop(row, None) if older else None) or latest.get(row)
            if kv is None or kv.mod_revision != self._at or not kv.version or self._open:
                raise self._unfit(row)
            entries.append(kv)
            befores.append(None)
            self._at -= 1

    def _undo_one(self, row: Undo) -> None:
        before, what, older = row.before, row.what, self._older
        key = before if isinstance(before, bytes) else before.key
        is_delete = what & UNDO_DELETE
        kv = older.pop(key, None) or self._latest.get(key)
        if kv is None and is_delete:
            kv = self.tombstones[key] = KeyValue(key, b"", 0, self._at, 0)
        cause = _CAUSES.get(what >> UNDO_CAUSE_SHIFT)
        if kv is None or kv.mod_revision != self._at or (not kv.version) != is_delete:
            raise self._unfit(key)
        if cause is None:
            raise self._unfit(key)
        if isinstance(before, bytes):
            self._open.append(Change(kv, None, cause))
        else:
            older[key] = before
            self._open.append(Change(kv, before, cause))
        if not what & UNDO_MORE:
            self._close_revision()

    def _close_revision(self) -> None:
        changes: list[Changed] = [*reversed(self._open)]
        first = self._open[-1]
        self._open = []
        if len(changes) == 1 and first.cause is plain_cause(first.kv):
            self._entries.append(first.kv)
            self._befores.append(first.before)
        else:
            self._entries.append(Record(changes))
            self._befores.append(None)
        self._at -= 1

    def _unfit(self, key: bytes) -> ProtocolError:
        return ProtocolError(
            f"damaged snapshot: revision {self._at} does not fit key {key!r}", ErrorCode.MALFORMED
        )

    def history(self) -> History:
        """Return the history.

        Raises:
            ProtocolError: revisions are missing or too many.
        """
        if self._open or self._at != max(self._compact_revision, 2) - 1:
            raise ProtocolError(
                f"damaged snapshot: history goes back to {self._at + 1}, "
                f"not to {self._compact_revision}",
                ErrorCode.MALFORMED,
            )
        made = History(self._revision, self._compact_revision)
        for entry, before in zip(reversed(self._entries), reversed(self._befores), strict=True):
            made.push(entry, before)
        return made
