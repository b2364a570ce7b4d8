"""Health checks from other threads: whether the loop runs, and whether there is a quorum.

Used by HTTP probes. A linearizable check is a read without a key: it needs a read index confirmed
by a quorum, and is answered once that is applied.
"""

from collections import deque
from collections.abc import Callable
from queue import Empty, SimpleQueue

import msgspec

from coord.node.log.consensus import Consensus
from coord.node.log.reads import Reads, WaitingRead
from coord.node.state.applier import Applier
from coord.protocol import limits
from coord.raft.messages import Read

_FIRST_CONTEXT = 3 << 61  # greater than the numbers of clients' reads


class _Probe(msgspec.Struct, frozen=True, eq=False):
    is_linearizable: bool
    timeout_ms: float
    answer: SimpleQueue[bool] = msgspec.field(default_factory=SimpleQueue)


class Probes:
    """The waiting health checks of a node."""

    def __init__(self, consensus: Consensus, applying: Applier) -> None:
        self._consensus = consensus
        self._applier = applying
        self._asked: deque[_Probe] = deque()
        self._waiting: dict[int, _Probe] = {}
        self._reads = Reads(_FIRST_CONTEXT)
        self._count = 0
        self.wake: Callable[[], None] = lambda: None
        """Wakes the loop; must be set before the first check."""

    def ask(self, *, linearizable: bool, timeout_ms: float = limits.REQUEST_TIMEOUT_MS) -> bool:
        """Run a check and wait for the answer, on any thread but the loop's own.

        Args:
            linearizable: require a quorum; otherwise, the next loop iteration is enough.
            timeout_ms: maximum time to wait.

        Returns:
            Whether it was answered in time.
        """
        probe = _Probe(linearizable, timeout_ms)
        self._asked.append(probe)
        self.wake()
        try:
            return probe.answer.get(timeout=timeout_ms / 1000)
        except Empty:
            return False

    def turn(self, now_ms: float) -> None:
        """Process the waiting checks; called after applying and before answering clients."""
        if not self._asked and not self._waiting:
            return
        while self._asked:
            self._take(self._asked.popleft(), now_ms)
        context = self._reads.next_context(now_ms)
        if context is not None:
            self._consensus.step(Read(context))
        for ready in self._consensus.reads:
            self._reads.indexed(ready.context, ready.index, now_ms)
        for _, read in self._reads.ready(self._applier.index):
            self._waiting.pop(read.request).answer.put(True)
        for read in self._reads.expired(now_ms):
            self._waiting.pop(read.request).answer.put(False)

    def _take(self, probe: _Probe, now_ms: float) -> None:
        if not probe.is_linearizable:
            probe.answer.put(True)
            return
        self._count += 1
        self._waiting[self._count] = probe
        self._reads.take(WaitingRead(b"", self._count, (), now_ms + probe.timeout_ms))
