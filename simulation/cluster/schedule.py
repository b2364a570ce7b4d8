"""Virtual time, random numbers from one seed, and a hash of all events.

Two actions due at the same time run in the order in which they were scheduled, so a run depends
only on its seed. Each purpose has its own random numbers, so an additional draw in the network does
not change the behaviour of the clients.

The trace is a running hash of all lines; with `show`, it also prints them.
"""

from collections.abc import Callable
from hashlib import blake2b
from heapq import heappop, heappush
from random import Random


class Trace:
    """A running hash of events. `show` is called with the line of each."""

    def __init__(self, show: Callable[[str], None] | None = None) -> None:
        self._hash = blake2b(digest_size=16)
        self._show = show
        self.lines = 0

    def note(self, now_ms: float, what: str, payload: bytes = b"") -> None:
        """Add one line; `payload` is only included in the hash."""
        self._hash.update(f"{now_ms:.3f} {what}\n".encode())
        if payload:
            self._hash.update(payload)
        self.lines += 1
        if self._show is not None:
            self._show(f"{now_ms:12.3f}  {what}")

    def digest(self) -> str:
        """The hash of all lines so far, in hexadecimal."""
        return self._hash.hexdigest()


class Alarm:
    """A scheduled action; it can be cancelled before it runs."""

    __slots__ = ("_action", "due_ms", "pending")

    def __init__(self, due_ms: float, action: Callable[[], None]) -> None:
        self.due_ms = due_ms
        self.pending = True
        """Whether it is still scheduled."""
        self._action = action

    def cancel(self) -> None:
        """Cancel it; no effect if already cancelled or run."""
        self.pending = False

    def fire(self) -> None:
        """Run it now, once."""
        if self.pending:
            self.pending = False
            self._action()


class Schedule:
    """The only clock and the only source of random numbers in a simulation."""

    def __init__(self, seed: int, trace: Trace | None = None) -> None:
        self.seed = seed
        self.trace = trace if trace is not None else Trace()
        self.now_ms = 0.0
        self.steps = 0
        self._heap: list[tuple[float, int, Alarm]] = []
        self._sequence = 0

    def stream(self, purpose: str) -> Random:
        """Return random numbers for one purpose; they depend only on the seed and the purpose."""
        return Random(f"{self.seed}/{purpose}")

    def at(self, due_ms: float, action: Callable[[], None]) -> Alarm:
        """Schedule `action` for `due_ms`; if that has passed, it runs after all actions due now."""
        if due_ms < self.now_ms:
            due_ms = self.now_ms
        alarm = Alarm(due_ms, action)
        self._sequence += 1
        heappush(self._heap, (due_ms, self._sequence, alarm))
        return alarm

    def after(self, delay_ms: float, action: Callable[[], None]) -> Alarm:
        """Schedule `action` in `delay_ms` (not negative)."""
        assert delay_ms >= 0
        return self.at(self.now_ms + delay_ms, action)

    def step(self, until_ms: float) -> bool:
        """Run the next action if it is due by `until_ms`.

        Returns:
            False if no action is due by then; the time is then `until_ms`.
        """
        heap = self._heap
        while heap and heap[0][0] <= until_ms:
            due_ms, _, alarm = heappop(heap)
            if not alarm.pending:
                continue
            self.now_ms = due_ms
            self.steps += 1
            alarm.fire()
            return True
        self.now_ms = max(self.now_ms, until_ms)
        return False

    def note(self, what: str, payload: bytes = b"") -> None:
        """Add a line to the trace, with the current time."""
        self.trace.note(self.now_ms, what, payload)
