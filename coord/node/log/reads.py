"""Linearizable reads, which wait for a read index, and then until the store has reached it.

All reads of a loop iteration share one leadership confirmation (Raft thesis, 6.4).
"""

import attrs

from coord.protocol.frames import WatchCreate
from coord.protocol.ids import LogIndex
from coord.protocol.requests import ErrorReply, ReadOp

RETRY_MS = 50.0  # pause after a failed read index: about one round of election messages
GIVE_UP_MS = 2_000.0  # longer than nearly every election: then this node is probably cut off


@attrs.frozen
class WaitingRead:
    """A client's read frame; undecodable operations are replaced by errors."""

    route: bytes
    request: int
    ops: tuple[ReadOp | ErrorReply, ...]
    deadline_ms: float
    is_judged: bool = False
    """Whether `ops` was already checked for permissions."""
    watch: WatchCreate | None = None
    """Instead of `ops`: a watch from now, which starts after the read index."""

    @property
    def count(self) -> int:
        """How many reads it counts as."""
        return len(self.ops) if self.watch is None else 1


class Reads:
    """The read frames that are not answered yet."""

    def __init__(self, context_base: int) -> None:
        self._context = context_base
        self._new: list[WaitingRead] = []
        self._asked: dict[int, list[WaitingRead]] = {}
        self._indexed: list[tuple[LogIndex, list[WaitingRead]]] = []
        self._retry_at_ms: float | None = None
        self._failed: list[WaitingRead] = []
        self._failing_since_ms: float | None = None
        self.waiting_ops = 0
        """Number of reads in all waiting frames."""

    @property
    def waiting(self) -> int:
        """Number of waiting groups of read frames that share an index."""
        return len(self._new) + len(self._asked) + len(self._indexed) + len(self._failed)

    def take(self, read: WaitingRead) -> None:
        """Accept a linearizable read."""
        self._new.append(read)
        self.waiting_ops += read.count

    def next_context(self, now_ms: float) -> int | None:
        """Assign the reads of this iteration to a new context for a read index.

        Returns:
            The context, unique for this node; None if not needed now.
        """
        if self._retry_at_ms is not None and self._retry_at_ms <= now_ms:
            self._new.extend(self._failed)
            self._failed.clear()
            self._retry_at_ms = None
        if not self._new:
            return None
        self._context += 1
        self._asked[self._context] = self._new
        self._new = []
        return self._context

    def retry_now(self, now_ms: float) -> None:
        """End the pause of the failed reads, because there is a new leader."""
        if self._retry_at_ms is not None:
            self._retry_at_ms = now_ms

    def indexed(self, context: int, index: LogIndex, now_ms: float) -> None:
        """Store Raft's answer for `context`; index 0 means to retry a little later."""
        group = self._asked.pop(context, None)
        if group is None:
            return
        if index == 0:
            self._failed.extend(group)
            self._retry_at_ms = now_ms + RETRY_MS
            if self._failing_since_ms is None:
                self._failing_since_ms = now_ms
        else:
            self._failing_since_ms = None
            self._indexed.append((index, group))

    def ready(self, applied: LogIndex) -> list[tuple[LogIndex, WaitingRead]]:
        """Remove and return the reads whose index has been applied, each with that index."""
        if not self._indexed:
            return []
        ready = [(index, group) for index, group in self._indexed if index <= applied]
        self._indexed = [(index, group) for index, group in self._indexed if index > applied]
        return [(index, read) for index, group in ready for read in self._leave(group)]

    def expired(self, now_ms: float) -> list[WaitingRead]:
        """Remove and return the reads without an index at their deadline.

        If none has got an index for GIVE_UP_MS, these are all, so that clients ask another node.
        """
        if not self._failed:
            return []
        since_ms = self._failing_since_ms
        if since_ms is not None and now_ms - since_ms >= GIVE_UP_MS:
            late = self._failed
            self._failed = []
            return self._leave(late)
        late = [read for read in self._failed if read.deadline_ms <= now_ms]
        if late:
            self._failed = [read for read in self._failed if read.deadline_ms > now_ms]
        return self._leave(late)

    def next_wake_ms(self) -> float | None:
        """When to retry the next failed read index."""
        return self._retry_at_ms

    def _leave(self, reads: list[WaitingRead]) -> list[WaitingRead]:
        self.waiting_ops -= sum([read.count for read in reads])
        return reads
