"""Keeps bulk writes from filling the log ahead of everybody else.

Entries are applied in order, so a renewal waits for all that was proposed before it. The leader
therefore has only a limited amount of large frames proposed and not yet applied. Further ones wait
here, and their writers take turns. A client has a limited amount of writes in flight, so this slows
it down. Small frames pass at once, unless earlier ones of their writer wait. Renewals always pass.

While the leader moves data to its disk to stay below its memory limit, all but tiny frames wait.
"""

from collections import OrderedDict, deque

from coord.auth.policy import Identity
from coord.node.clients.writes import Origin, WriteBatch
from coord.protocol.frames import WriteFrame, only_renews, work_of

_SMALL_SHARE = 256  # a small frame has at most this share of the window
_BYTES_PER_OP = 2048  # take as long to store and send as an operation takes to apply
_TINY_BYTES = 1024

_Item = tuple[bytes, WriteFrame, Origin, Identity]


class Admission:
    """Decides which frames a leader proposes now."""

    def __init__(self, window_ops: int, waiting_bytes_max: int) -> None:
        """Start with nothing proposed.

        Args:
            window_ops: large frames wait while so many of their operations are not applied.
            waiting_bytes_max: further frames are refused while so much waits.
        """
        self._window_ops = window_ops
        self._small_ops = max(window_ops // _SMALL_SHARE, 1)
        self._waiting_bytes_max = waiting_bytes_max
        self._lines: OrderedDict[int, deque[tuple[_Item, int]]] = OrderedDict()  # by writer
        self._unapplied: deque[tuple[int, int]] = deque()  # log index and work
        self._admitted = 0  # work that has no index yet
        self._work = 0  # the sum of both
        self.is_closed = False
        """Whether all but tiny frames wait."""
        self.waiting_bytes = 0
        """Size of the frames that wait."""

    def has_room(self, applied: int) -> bool:
        """Whether a large frame can be proposed, now that the log is applied up to an index."""
        while self._unapplied and self._unapplied[0][0] <= applied:
            self._work -= self._unapplied.popleft()[1]
        return self._work < self._window_ops and not self.is_closed

    def admit(self, batch: WriteBatch, applied: int) -> tuple[WriteBatch, WriteBatch | None]:
        """Take new frames; call proposed() next.

        Args:
            batch: the new frames, possibly none.
            applied: the index of the last applied entry.

        Returns:
            The frames to propose now, and those to refuse, if any.
        """
        works = list(map(self._work_of, batch.encoded, batch.frames, strict=False))
        if not self._lines:
            work = sum(works)
            if not work or (self.has_room(applied) and self._work + work <= self._window_ops):
                self._count(work)
                return batch, None
        admitted = WriteBatch()
        refused = WriteBatch()
        for item, work in zip(batch.items(), works, strict=True):
            encoded, frame = item[:2]
            if not work and (frame.writer not in self._lines or only_renews(frame)):
                admitted.add(*item)
            elif self.waiting_bytes >= self._waiting_bytes_max:
                refused.add(*item)
            else:
                self._lines.setdefault(frame.writer, deque()).append((item, work))
                self.waiting_bytes += len(encoded)
        while self._lines and self.has_room(applied):
            self._count(self._take_next(admitted))
        return admitted, refused if refused.frames else None

    def proposed(self, last_index: int) -> None:
        """Note where the log ends, after the admitted frames were proposed or refused."""
        if self._admitted:
            self._unapplied.append((last_index, self._admitted))
            self._admitted = 0

    def give_up(self) -> WriteBatch:
        """Return the waiting frames, and forget the proposed ones: this node no longer leads."""
        waiting = WriteBatch()
        while self._lines:
            self._take_next(waiting)
        self._unapplied.clear()
        self._work = 0
        return waiting

    def _work_of(self, encoded: bytes, frame: WriteFrame) -> int:
        """Return the work of a large frame; 0 for others."""
        work = work_of(frame.ops) + len(encoded) // _BYTES_PER_OP
        is_small = len(encoded) < _TINY_BYTES if self.is_closed else work <= self._small_ops
        return 0 if is_small or only_renews(frame) else work

    def _take_next(self, into: WriteBatch) -> int:
        """Move a frame of the writer whose turn it is; return its work."""
        writer, line = self._lines.popitem(last=False)
        item, work = line.popleft()
        if line:
            self._lines[writer] = line
        self.waiting_bytes -= len(item[0])
        into.add(*item)
        return work

    def _count(self, work: int) -> None:
        self._admitted += work
        self._work += work
