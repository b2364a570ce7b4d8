"""Serves snapshots to clients in parts, for `coord snapshot save`.

Each request takes one slice from the store, so a slow client delays only itself. A new fetch is
detached from the store in the background, with the help of a scratch file, so that the member
continues to pack keys and to free history. An idle fetch is dropped after some time, a finished one
when the next one starts.

If the disk has no room for the scratch file, the member logs `backup holds data in memory`, and may
reach its memory limit sooner.
"""

from collections.abc import Callable

import msgspec

from coord.errors import Corruption, ErrorCode
from coord.node.report import Report
from coord.protocol import limits
from coord.protocol.ids import LogIndex
from coord.protocol.requests import ErrorReply, SnapshotNext, SnapshotPartReply
from coord.store.snapshots.blockstream import with_source
from coord.store.snapshots.snapshot import Snapshot
from coord.store.state_machine import Store
from coord.wal.scratch_file import ScratchFile


class _Fetch(msgspec.Struct):
    """A snapshot being fetched: the last part sent, and the next one."""

    parts: Snapshot
    index: LogIndex
    term: int
    revision: int
    asked_ms: float
    part: int
    current: bytes
    following: bytes | None
    scratch: ScratchFile | None = None


class Fetches:
    """The snapshots being fetched from this node."""

    def __init__(self, lineage: int, token: str) -> None:
        """Start without fetches.

        Snapshots contain the cluster id used by clients, and the hash of the token.
        """
        self._lineage = lineage
        self._token = token
        self._fetches: dict[int, _Fetch] = {}
        self._last_number = 0
        self._open_scratch: Callable[[], ScratchFile] | None = None
        self._report: Report = lambda _event, _fields: None
        self.detaching: dict[int, ScratchFile] = {}
        """By number, the fetches for which `detach_step` has work."""

    def use(self, open_scratch: Callable[[], ScratchFile], report: Report) -> None:
        """Detach all later fetches, each with a new scratch file."""
        self._open_scratch = open_scratch
        self._report = report

    def scratch_bytes(self) -> int:
        """Return the disk space that `give_up_scratch` would free."""
        return sum(fetch.scratch.size_bytes for fetch in self._fetches.values() if fetch.scratch)

    def give_up_scratch(self) -> None:
        """End the fetches that take disk space, because the member needs it."""
        for number, fetch in list(self._fetches.items()):
            if fetch.scratch is not None and fetch.scratch.size_bytes:
                self._report("snapshot for a client ended", {"reason": "the disk is nearly full"})
                self._drop(number)

    def _drop(self, number: int) -> None:
        self._close_scratch(number)
        del self._fetches[number]

    def _close_scratch(self, number: int) -> None:
        self.detaching.pop(number, None)
        if (scratch := self._fetches[number].scratch) is not None:
            scratch.close()

    def detach_step(self) -> None:
        """Move a slice of the oldest attached fetch from memory to its scratch file."""
        number, scratch = next(iter(self.detaching.items()))
        if not self._fetches[number].parts.detach_step(scratch.put):
            del self.detaching[number]
        elif scratch.failure:
            del self.detaching[number]
            self._report("backup holds data in memory", {"reason": scratch.failure})

    def give_part(
        self, op: SnapshotNext, store: Store, index: LogIndex, term: int, now_ms: float
    ) -> SnapshotPartReply | ErrorReply:
        """Return the requested part, starting a new snapshot of `store` for number 0.

        Args:
            op: the snapshot and part, which must be the last one sent or the next one.
            store: as of `index`, the last entry applied.
            index: of that entry.
            term: of that entry.
            now_ms: the node's clock.
        """
        self.give_up_idle(now_ms)
        number = op.snapshot
        if number == 0:
            self._forget_finished()
            if len(self._fetches) >= limits.SNAPSHOT_FETCHES_MAX:
                detail = f"{limits.SNAPSHOT_FETCHES_MAX} snapshots are being fetched already"
                return ErrorReply(ErrorCode.TOO_MANY_REQUESTS, detail)
            number = self._start(store, index, term, now_ms)
        fetch = self._fetches.get(number)
        if fetch is None:
            return ErrorReply(ErrorCode.KEY_NOT_FOUND, f"no snapshot {number} is being fetched")
        fetch.asked_ms = now_ms
        if op.part == fetch.part + 1 and fetch.following is not None:
            fetch.part = op.part
            fetch.current = fetch.following
            try:
                fetch.following = next(fetch.parts, None)
            except Corruption as error:  # of the scratch file
                self._drop(number)
                return ErrorReply(ErrorCode.KEY_NOT_FOUND, f"snapshot {number} has ended: {error}")
            if fetch.following is None:
                self._close_scratch(number)
        elif op.part != fetch.part:
            detail = f"part {op.part} was requested; the last one sent is {fetch.part}"
            return ErrorReply(ErrorCode.INVALID_OPTION, detail)
        last = fetch.following is None
        chunk = with_source(fetch.current, self._lineage, self._token) if last else fetch.current
        return SnapshotPartReply(number, fetch.index, fetch.term, fetch.revision, chunk, last)

    def _start(self, store: Store, index: LogIndex, term: int, now_ms: float) -> int:
        self._last_number += 1
        parts = store.snapshot(limits.SNAPSHOT_CHUNK_BYTES)
        current = next(parts)
        following = next(parts, None)
        fetch = self._fetches[self._last_number] = _Fetch(
            parts=parts,
            index=index,
            term=term,
            revision=store.revision,
            asked_ms=now_ms,
            part=0,
            current=current,
            following=following,
        )
        if self._open_scratch is not None:
            fetch.scratch = self.detaching[self._last_number] = self._open_scratch()
        return self._last_number

    def _forget_finished(self) -> None:
        """Drop completely sent snapshots, to make room for a new one."""
        for number, fetch in list(self._fetches.items()):
            if fetch.following is None:
                self._drop(number)

    def give_up_idle(self, now_ms: float) -> None:
        """Drop abandoned fetches, which keep removed part files open."""
        idle_since_ms = now_ms - limits.SNAPSHOT_FETCH_IDLE_MS
        for number, fetch in list(self._fetches.items()):
            if fetch.asked_ms < idle_since_ms:
                self._drop(number)
