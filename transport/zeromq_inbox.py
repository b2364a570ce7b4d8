"""Holds the unread messages of a libzmq port, within a limit that libzmq cannot enforce safely."""

from collections import OrderedDict, deque
from typing import Generic, TypeVar

Message = TypeVar("Message")

MESSAGE_COST_BYTES = 1024  # added to each size, so that the number of messages is limited too


class Inbox(Generic[Message]):
    """One queue for each sender. Senders take turns, so a backlog delays only its own sender."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._queues: OrderedDict[int, deque[tuple[Message, int]]] = OrderedDict()
        self._bytes_by_sender: dict[int, int] = {}
        self._total_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._queues)

    @property
    def is_overfull(self) -> bool:
        """Whether all messages together exceed the limit."""
        return self._total_bytes > self.bytes_max

    def put(self, sender: int, message: Message, size_bytes: int) -> None:
        """Add a message, also beyond the limit."""
        cost_bytes = size_bytes + MESSAGE_COST_BYTES
        if sender not in self._queues:
            self._queues[sender] = deque()
            self._bytes_by_sender[sender] = 0
        self._queues[sender].append((message, cost_bytes))
        self._bytes_by_sender[sender] += cost_bytes
        self._total_bytes += cost_bytes

    def take(self) -> Message | None:
        """Return the oldest message of the next sender; None if there is none."""
        if not self._queues:
            return None
        sender = next(iter(self._queues))
        self._queues.move_to_end(sender)
        message, cost_bytes = self._queues[sender].popleft()
        self._release(sender, cost_bytes)
        return message

    def trim_largest(self) -> Message:
        """Drop the newer half of the largest backlog, and return its newest message."""
        sender = max(self._bytes_by_sender, key=self._bytes_by_sender.__getitem__)
        queue = self._queues[sender]
        newest, _ = queue[-1]
        dropped_count = len(queue) - len(queue) // 2
        self._release(sender, sum(queue.pop()[1] for _ in range(dropped_count)))
        return newest

    def _release(self, sender: int, cost_bytes: int) -> None:
        self._total_bytes -= cost_bytes
        self._bytes_by_sender[sender] -= cost_bytes
        if not self._queues[sender]:
            del self._queues[sender]
            del self._bytes_by_sender[sender]

    def clear(self) -> None:
        """Drop all messages."""
        self._queues.clear()
        self._bytes_by_sender.clear()
        self._total_bytes = 0
