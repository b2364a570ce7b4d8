"""Tells the steward's backlog which queues let jobs start.

A queue does not while it is paused or behind a gate. Nor does it while it is stalled: its admitted
jobs were not claimed, and no worker has asked for one since. Each queue with jobs under limits has
one watch, which ends at its first event; then the queue is read again.
"""

import asyncio
import itertools
from collections.abc import Callable
from functools import partial

from coord.client import ops
from coord.recipes.parts.waits import until_changed
from coord.workers.gates.released import Access, read_access
from coord.workers.limits.mirror import LimitMirror
from coord.workers.steward.chore import Tenure

READS_MAX = 64  # concurrent reads
UNUSED_MAX = 256  # watches of queues without jobs that are kept in any case
_CLOSED = Access(0, 0)


class QueueAccess:
    """Tracks which queues with limited jobs are open. Call `close` to end its watches."""

    def __init__(self, tenure: Tenure, mirror: LimitMirror, wake: Callable[[], None]) -> None:
        """Prepare; `wake` is called whenever `refresh` has something to do."""
        self._tenure = tenure
        self._backlog = mirror.backlog
        self._usage = mirror.usage
        self._wake = wake
        self._access_by_queue: dict[str, Access] = {}
        self._access_watches: dict[str, asyncio.Task[None]] = {}
        self._stall_watches: dict[str, asyncio.Task[None]] = {}
        self._changed: dict[str, None] = {}
        self._used_queue_count = 0

    @property
    def is_settled(self) -> bool:
        """Whether no change is waiting for `refresh`."""
        return not self._changed

    def of(self, queue: str) -> Access:
        """Return which jobs of a queue may start, as last read."""
        return self._access_by_queue.get(queue, _CLOSED)

    async def refresh(self) -> list[str]:
        """Read the queues that are new or have changed; return those that are not open to all.

        Raises:
            Unavailable: a queue cannot be read or watched.
        """
        closed_queues = []
        self._changed.update(self._backlog.unknown)
        while queues := list(itertools.islice(self._changed, READS_MAX)):
            for queue in queues:
                del self._changed[queue]
            reads = (
                read_access(self._tenure.client, self._tenure.places, queue) for queue in queues
            )
            for queue, access in zip(queues, await asyncio.gather(*reads), strict=True):
                self._update_access(queue, access)
                if not access.is_open:
                    closed_queues.append(queue)
        if len(self._access_watches) > 2 * self._used_queue_count + UNUSED_MAX:
            self._forget_unused()
        return closed_queues

    def stall(self, queue: str, revision: int) -> None:
        """Withhold the jobs of a queue until a worker claims or has room, after a revision."""
        if queue not in self._stall_watches:
            asking = self._ask_for_room(queue, revision)
            self._stall_watches[queue] = self._refresh_when_done(queue, asyncio.create_task(asking))
            self._backlog.set_access(queue, 0)

    async def close(self) -> None:
        """End all watches."""
        tasks = [*self._access_watches.values(), *self._stall_watches.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _update_access(self, queue: str, access: Access) -> None:
        """Store a queue's access, pass it to the backlog, and watch for its next change."""
        for watches in (self._access_watches, self._stall_watches):
            if queue in watches and watches[queue].done():
                watches.pop(queue).result()
        if queue not in self._access_watches:
            reasons_prefix = self._tenure.places.queue(queue).shut
            next_change = self._wait_for_event(
                reasons_prefix, ops.prefix_end(reasons_prefix), access.revision
            )
            self._access_watches[queue] = self._refresh_when_done(
                queue, asyncio.create_task(next_change)
            )
        self._access_by_queue[queue] = access
        self._backlog.set_access(
            queue, 0 if queue in self._stall_watches else access.enqueued_before
        )

    def _refresh_when_done(self, queue: str, watch_task: asyncio.Task[None]) -> asyncio.Task[None]:
        """Have a queue read again when a watch task ends; return that task."""
        watch_task.add_done_callback(partial(self._on_change, queue))
        return watch_task

    def _on_change(self, queue: str, watch_task: asyncio.Task[None]) -> None:
        """Mark a queue for `refresh` and wake the chore, unless its watch was cancelled."""
        if not watch_task.cancelled():
            self._changed[queue] = None
            self._wake()

    async def _ask_for_room(self, queue: str, revision: int) -> None:
        """Ask the workers of a stalled queue for room, and wait until one answers or claims.

        A waiting claim leaves no key, so the steward cannot see idle workers without asking.
        """
        client = self._tenure.client
        queue_keys = self._tenure.places.queue(queue)
        await client.txn([self._tenure.guard()], [ops.put(queue_keys.wanted_flag)])
        await self._wait_for_event(
            queue_keys.held, ops.prefix_end(queue_keys.idle), revision, no_delete=True
        )
        await client.txn(
            [self._tenure.guard()],
            [ops.delete(queue_keys.wanted_flag), ops.delete(queue_keys.idle_flag)],
        )

    async def _wait_for_event(
        self, start: bytes, end: bytes, revision: int, *, no_delete: bool = False
    ) -> None:
        """Wait for an event in a key range after a revision, or until compaction ends the watch."""
        await until_changed(
            self._tenure.client, start, revision, range_end=end, no_delete=no_delete
        )

    def _forget_unused(self) -> None:
        """Stop watching the queues that have neither parked nor admitted jobs."""
        used_queues = self._backlog.queues().union(self._usage.jobs.queues())
        self._used_queue_count = len(used_queues)
        for queue in [queue for queue in self._access_watches if queue not in used_queues]:
            self._access_watches.pop(queue).cancel()
            if stall_watch := self._stall_watches.pop(queue, None):
                stall_watch.cancel()
            del self._access_by_queue[queue]
            self._backlog.forget(queue)
