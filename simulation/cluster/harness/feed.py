"""Applies entries to a store one at a time, for tests of the store."""

from typing import Any

from coord.protocol.frames import Batch, Budget, WriteFrame
from coord.protocol.requests import ErrorReply, Reply, WriteOp
from coord.store.dedup import INTERNAL_WRITER
from coord.store.loading.restore import SnapshotLoader
from coord.store.state_machine import Applied, Store


class Feed:
    """A store with the next log index and the cluster time."""

    def __init__(self, store: Store | None = None, budget: Budget | None = None) -> None:
        self.budget = budget
        self.store = store or Store()
        self.time_ms = self.store.time_ms

    def entry(self, *frames: WriteFrame) -> Applied:
        """Apply one entry at the current cluster time."""
        return self.store.apply(
            self.store.applied_index + 1, Batch(self.time_ms, frames, self.budget)
        )

    def do(self, op: WriteOp) -> Any:
        """Apply one operation as an entry; return its reply."""
        return self.many(op)[0]

    def many(self, *ops: WriteOp) -> tuple[Reply, ...]:
        """Apply operations as one entry; return their replies."""
        return self.entry(WriteFrame(INTERNAL_WRITER, 0, 1, ops)).replies[0]

    def refused(self, op: WriteOp) -> int:
        """Apply an operation that must fail; return the error's code."""
        reply = self.do(op)
        assert isinstance(reply, ErrorReply), f"{op} was not refused: {reply}"
        return reply.code

    def at(self, time_ms: int) -> Applied:
        """Advance cluster time with an empty entry."""
        self.time_ms = time_ms
        return self.entry()

    def restored(self) -> Feed:
        """Return a feed for a store loaded from a snapshot of this one."""
        return Feed(load(b"".join(self.store.snapshot())), self.budget)


def load(snapshot: bytes) -> Store:
    """Return the store loaded from a complete snapshot."""
    loader = SnapshotLoader()
    loader.feed(snapshot)
    return loader.finish()
