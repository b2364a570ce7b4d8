"""Priority queue: items are taken by priority, and in order of arrival within a priority.

docs/recipes/priority_queue.md has the guarantees and caveats.

Cost: as for the queue. An ID has one more digit in front: 9 minus the priority.
"""

from coord.client import ops
from coord.client.ops import Text
from coord.errors import Misuse
from coord.protocol.requests import Put
from coord.recipes.queue import FIRST, Queue

PRIORITY_MAX = 9


class PriorityQueue(Queue):
    """A queue with priorities from 0 (taken last) to 9. Consume it like a `Queue`."""

    in_order = False

    def putting(self, body: Text, *, first: bool = False, priority: int = 0) -> Put:
        """Return the operation that puts an item, for a transaction of your own.

        Raises:
            Misuse: the priority is invalid.
        """
        if type(priority) is not int or not 0 <= priority <= PRIORITY_MAX:
            detail = f"priority {priority!r:.100} must be a whole number from 0 to {PRIORITY_MAX}"
            raise Misuse(detail)
        rank = f"{PRIORITY_MAX - priority}".encode()
        return ops.put(self.ready + (FIRST if first else b"") + rank, body, sequence=True)

    async def put(self, body: Text, *, first: bool = False, priority: int = 0) -> str:
        """Put an item into the queue by its priority, and return its ID.

        Raises:
            Misuse: the priority is invalid.
        """
        put = self.putting(body, first=first, priority=priority)
        reply = await self.client.put(put.key, put.value, sequence=True)
        return reply.key.removeprefix(self.ready).decode()
