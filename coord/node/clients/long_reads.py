"""Processes reads over very many keys in parts, so that other requests are not blocked."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence

import msgspec

from coord.errors import ErrorCode, error_from
from coord.node.log.reads import WaitingRead
from coord.protocol.frames import Budget
from coord.protocol.requests import Range, ReadOp, Reply, Txn
from coord.store.meter import no_pause
from coord.store.operations.checks import check_read
from coord.store.sizes import answer_bytes
from coord.store.state_machine import Store

LONG_READS_MAX = 1024  # maximum number of waiting read frames
# The work, in the units of the store's meter, that may be spent on classifying the reads of one
# frame. Reads that are still unclassified then count as long.
_PROBE_WORK = 20_000


class _PendingFrame(msgspec.Struct):
    """A read frame whose long reads are not all answered.

    Attributes:
        long_ops: the unanswered long reads, each with its position in the frame.
        bytes_left: how much more the replies may take.
        replies: the finished replies, by position.
        steps: the read in progress. It yields None after each part, and finally its reply.
    """

    read: WaitingRead
    store: Store
    long_ops: deque[tuple[int, ReadOp]]
    bytes_left: int
    replies: dict[int, Reply] = msgspec.field(default_factory=dict)
    steps: Iterator[Reply | None] | None = None


class LongReads:
    """The queue of read frames that contain long reads.

    They are answered one at a time, because a read in progress keeps history from being freed.
    """

    def __init__(self, budget: Budget | None = None, pause: Callable[[], None] = no_pause) -> None:
        self._budget = budget
        self._pause = pause
        self.pending: deque[_PendingFrame] = deque()
        """The frames that step() still has to answer, oldest first."""

    def enqueue_if_long(self, read: WaitingRead, store: Store, bytes_max: int) -> bool:
        """Queue a frame if it has a long read. Return False if the caller must answer it instead.

        Args:
            read: the frame.
            store: the store to read.
            bytes_max: stop reading after the replies reach this size.

        Raises:
            Unavailable: too many frames are waiting.
        """
        candidates = [
            (position, op)
            for position, op in enumerate(read.ops)
            if (type(op) is Range and (op.range_end or op.revision > 0)) or type(op) is Txn
        ]
        if not candidates:
            return False
        long_ops = self._select_long_ops(candidates, store)
        if not long_ops:
            return False
        if any(_is_same_request(frame.read, read) for frame in self.pending):
            return True  # the client has repeated the request: one answer is enough
        if len(self.pending) >= LONG_READS_MAX:
            raise error_from(ErrorCode.TOO_MANY_REQUESTS, "too many long reads are waiting")
        self.pending.append(_PendingFrame(read, store, long_ops, bytes_max))
        return True

    def step(self) -> tuple[WaitingRead, dict[int, Reply]] | None:
        """Process one part of the oldest frame; return it with its replies once it is complete."""
        frame = self.pending[0]
        position, op = frame.long_ops[0]
        if frame.steps is None:
            frame.steps = self._start_read(op, frame.store)
        reply = next(frame.steps)
        if reply is None:
            return None
        frame.steps = None
        frame.replies[position] = reply
        frame.long_ops.popleft()
        frame.bytes_left -= answer_bytes(reply)
        if frame.long_ops and frame.bytes_left > 0:
            return None
        self.pending.popleft()
        return frame.read, frame.replies

    def _select_long_ops(
        self, candidates: Sequence[tuple[int, ReadOp]], store: Store
    ) -> deque[tuple[int, ReadOp]]:
        """Return the valid reads that the store would split into parts."""
        work_limit = store.meter.work + _PROBE_WORK
        long_ops: deque[tuple[int, ReadOp]] = deque()
        for position, op in candidates:
            if check_read(op) is not None:
                continue  # the caller answers it with its error
            if store.meter.work > work_limit or store.read_in_parts(op, self._budget, self._pause):
                long_ops.append((position, op))
        return long_ops

    def _start_read(self, op: ReadOp, store: Store) -> Iterator[Reply | None]:
        steps = store.read_in_parts(op, self._budget, self._pause)
        if steps is None:  # the read has become short while it waited
            return iter([store.read(op, self._budget, self._pause)])
        return steps


def _is_same_request(first: WaitingRead, second: WaitingRead) -> bool:
    return first.route == second.route and first.request == second.request
