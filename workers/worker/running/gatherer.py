"""Keeps the claimed jobs of batch functions until their call starts; see `pending_batches`.

Jobs that wait for a call to fill take no slot of the worker, and share one of their queue; see
`queue_slots`. A call that is to start waits for a child like any job, and its jobs are returned if
it waits too long.

From a queue that also has other jobs, a worker claims as it does for ordinary jobs. Jobs that
arrive one by one are divided among the idle workers, and so are the jobs of a gate that releases
more than 256 together.

A job that is waiting for its call returns to the queue if its worker stops or dies, or if the queue
is paused when the wait ends. This does not count as an attempt. If a gate closes during the wait,
the job still runs.

A retried job gets a call of its own on every fifth attempt, on its last attempt, and when it is
close to its total time limit.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.errors import MaybeDone, Unavailable
from coord.process.event_log import EventLog
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.queries.queues import PAUSE
from coord.workers.worker.children.child_pool import ChildPool
from coord.workers.worker.held_call import HeldCall
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.queue_slots import QueueSlots
from coord.workers.worker.running.isolation import runs_alone
from coord.workers.worker.running.pending_batches import PendingBatch, PendingBatches
lazy from coord.workers.limits.rule import queue_of
lazy from coord.workers.limits.store import read_limits
lazy from coord.workers.limits.usage import capacity

FRESH_MS = 250  # a batch older than this checks that its queue is not paused before it starts
ADMISSION_MS = 250  # how long a batch waits for the jobs that a fair limit is about to admit
SIZES_MAX = 4096  # queues; a worker for a pattern meets any number of them

log = EventLog("workers")


class GathererOwner(Protocol):
    """Claims the jobs, and gives the calls to children."""

    @property
    def held(self) -> Sequence[HeldJob]:
        """All jobs that the worker holds."""
        ...

    def is_drained(self, queue: str) -> bool:
        """Tell whether the queue was last found empty or closed, and its jobs have all arrived."""
        ...

    def put_back(self, held: HeldJob) -> None:
        """Return a job to its queue."""
        ...

    def on_batches_ready(self) -> None:
        """Called when there are new calls in `Gatherer.calls`."""
        ...


class Gatherer:
    """The jobs of batch functions that one session holds and has not given to a child."""

    def __init__(
        self,
        client: JobClient,
        places: Places,
        worker: str,
        pool: ChildPool,
        timer: Timer,
        queue_slots: QueueSlots,
        owner: GathererOwner,
    ) -> None:
        self.calls: deque[HeldCall] = deque()
        """The calls that wait for a child, oldest first."""
        self._client = client
        self._places = places
        self._worker = worker
        self._pool = pool
        self._timer = timer
        self._queue_slots = queue_slots
        self._owner = owner
        self._pending_batches = PendingBatches()
        self._sizes: dict[str, int] = {}
        """By queue, the size of a call if its last claim had only jobs that share calls; else 0."""
        self._changed = asyncio.Event()

    @property
    def filling(self) -> int:
        """How many jobs wait for their call to fill."""
        return self._pending_batches.count

    def add(self, held: HeldJob) -> None:
        """Keep a job of a batch function; this may add to `calls`."""
        if self._queue_slots.slots_max and not self.try_take_queue_slot(
            held, self._pending_batches.find_companion(held)
        ):
            self._owner.put_back(held)
            return
        batching = self._pool.application.batches[held.job.name]
        for full_batch in self._pending_batches.add(held, batching, self._timer.now_unix_ms()):
            takes_last_slot = self._pool.running + len(self.calls) + 1 >= self._pool.slots
            if takes_last_slot and self._pool.pace.is_long(held.job.name):
                self.start_due(before=full_batch[0])
            self._add_calls([full_batch])
        self._changed.set()

    def try_take_queue_slot(self, held: HeldJob, companion: HeldJob | None = None) -> bool:
        """Give a job its companion's slot of the queue, or a free one; False if there is none.

        The queue's pending batches then start, because no job behind this one can reach them.
        """
        slots = self._queue_slots
        if slots.try_take(held, slots.slot_of(companion)):
            return True
        for batch in self._open_batches(held.id.queue):
            batch.latest_unix_ms = 0
        self.recheck()
        return False

    def remove(self, held: HeldJob) -> bool:
        """Remove a job from its call or pending batch; return whether it was in one."""
        for index, call in enumerate(self.calls):
            if held in call.members:
                call.members.remove(held)
                if call.members:
                    self.calls[index] = HeldCall.of(call.members, call.held_s)
                else:
                    del self.calls[index]
                return True
        return self._pending_batches.remove(held)

    def take_all(self) -> list[HeldJob]:
        """Remove and return all jobs, from calls and pending batches."""
        self._add_calls(map(self._pending_batches.close, list(self._pending_batches.open.values())))
        return self.take_calls(lambda _: True)

    def take_calls(self, is_wanted: Callable[[HeldCall], bool]) -> list[HeldJob]:
        """Remove calls from the front while `is_wanted` is true, and return their jobs."""
        jobs: list[HeldJob] = []
        while self.calls and is_wanted(self.calls[0]):
            jobs += self.calls.popleft().members
        return jobs

    def start_due(self, before: HeldJob | None = None) -> None:
        """Turn pending batches whose wait is over into calls, even if more jobs may come.

        Only batches that were opened in the last FRESH_MS are affected. With `before`, a batch must
        also precede that job in queue order.
        """
        now_unix_ms = self._timer.now_unix_ms()
        for batch in list(self._pending_batches.open.values()):
            is_fresh = now_unix_ms - batch.opened_unix_ms <= FRESH_MS
            is_older = before is None or next(iter(batch.jobs)).id.item < before.id.item
            if is_fresh and is_older and batch.has_waited(now_unix_ms):
                self._add_calls([self._pending_batches.close(batch)])

    def recheck(self) -> None:
        """Check again which calls start, because a queue may be drained."""
        if self._pending_batches.open:
            self._changed.set()

    # --- claiming ---

    def claimed(self, queue: str, jobs: Sequence[HeldJob]) -> None:
        """Estimate from claimed jobs how many of a queue's next jobs will share a call."""
        if jobs:
            if len(self._sizes) >= SIZES_MAX and queue not in self._sizes:
                del self._sizes[next(iter(self._sizes))]
            names = [held.job.name for held in jobs]
            self._sizes[queue] = (
                0 if any(map(runs_alone, jobs)) else self._smallest_batch_size(names)
            )

    def missing(self, queue: str) -> int:
        """Return how many jobs of a queue are likely to fit into one slot, by filling a call.

        It is 0 for a queue with jobs that need a slot each: those would only have to be returned.
        """
        size = 0 if self.calls else self._estimate_size(queue)
        if not size:
            return 0
        open_batches = self._open_batches(queue)
        return min((batch.size - len(batch.jobs) for batch in open_batches), default=size)

    def count_fitting(self, queue: str, free_slots: int) -> int:
        """Return how many jobs are likely to fit into a queue's pending batches and free slots."""
        gaps = sum(batch.size - len(batch.jobs) for batch in self._open_batches(queue))
        return gaps + free_slots * (self._estimate_size(queue) or 1)

    def _open_batches(self, queue: str) -> list[PendingBatch]:
        return [batch for batch in self._pending_batches.open.values() if batch.queue == queue]

    def _estimate_size(self, queue: str) -> int:
        """Return the size of a queue's next call; 0 if its jobs are likely to need a slot each."""
        application = self._pool.application
        if not application.batches:
            return 0
        if queue in self._sizes:
            return self._sizes[queue]
        return self._smallest_batch_size(
            [name for name, declared in application.queues.items() if declared == queue]
        )

    def missing_by_queue(self) -> dict[str, int]:
        """Return `missing` for all queues where it is not 0."""
        application = self._pool.application
        if not application.batches:
            return {}
        declared = (application.queues.get(name, "") for name in application.batches)
        queues = dict.fromkeys(filter(None, (*declared, *self._sizes)))
        return {queue: count for queue in queues if (count := self.missing(queue))}

    @property
    def room_for_left(self) -> int:
        """How many jobs left by other workers may be held without a slot of their own."""
        pending_capacity = sum(
            batch.size for batch in self._pending_batches.open.values() if batch.taken
        )
        taken_counts = (
            sum(held.taken is not None for held in call.members) for call in self._pool.calls
        )
        return pending_capacity + sum(max(0, count - 1) for count in taken_counts)

    def _smallest_batch_size(self, names: Sequence[str]) -> int:
        """Return the smallest batch size of these functions; 0 if one takes no batches."""
        batches = self._pool.application.batches
        return min((batches[name].size if name in batches else 0 for name in names), default=0)

    # --- waiting ---

    async def run(self) -> None:
        """Add to `calls` whenever a wait is over, until cancelled."""
        while True:
            self._changed.clear()
            now_unix_ms = self._timer.now_unix_ms()
            await self._close_due_batches(now_unix_ms)
            if (next_unix_ms := self._pending_batches.next_unix_ms(now_unix_ms)) is None:
                await self._changed.wait()
            else:
                await first_of(self._changed.wait(), self._timer.until(next_unix_ms))

    async def _close_due_batches(self, now_unix_ms: int) -> None:
        """Turn the due batches into calls, or put their jobs back if the queue is paused."""
        # First read what tells whether each batch can still get more jobs.
        batches_expecting_more = set()
        try:
            for batch in list(self._pending_batches.open.values()):
                if batch.limits and batch.size_by_limits is None:
                    await self._read_limits(batch)
                if (
                    batch.taken
                    and batch.has_waited(now_unix_ms)
                    and await self._has_more_left(batch)
                ):
                    batches_expecting_more.add(batch)
        except (Unavailable, MaybeDone) as error:  # the calls then start by their waits alone
            log.warning("cluster unavailable", worker=self._worker, error=str(error))

        def is_drained(batch: PendingBatch) -> bool:
            is_unread = batch.taken and self._changed.is_set()
            return not (batch in batches_expecting_more or is_unread) and self._owner.is_drained(
                batch.queue
            )

        if due_batches := self._pending_batches.due(now_unix_ms, is_drained):
            queues_to_check = {
                batch.queue
                for batch in due_batches
                if now_unix_ms - batch.opened_unix_ms > FRESH_MS
            }
            paused_queues = (
                await self._read_paused_queues(sorted(queues_to_check)) if queues_to_check else ()
            )
            for batch in due_batches:
                jobs = self._pending_batches.close(batch)
                if batch.queue in paused_queues:
                    for held in jobs:
                        self._owner.put_back(held)
                elif jobs:
                    self._add_calls([jobs])
            self._owner.on_batches_ready()

    async def _read_paused_queues(self, queues: Sequence[str]) -> list[str]:
        """Return which of `queues` are paused. Gates do not apply to jobs already claimed."""
        reads = [ops.get(self._places.queue(queue).shut + PAUSE) for queue in queues]
        try:
            replies = range_replies(await self._client.txn(success=reads))
        except (Unavailable, MaybeDone) as error:  # held jobs continue during an outage
            log.warning("cluster unavailable", worker=self._worker, error=str(error))
            return []
        return [queue for queue, reply in zip(queues, replies, strict=True) if reply.kvs]

    async def _read_limits(self, batch: PendingBatch) -> None:
        """Read a batch's limits, to learn how many jobs it can get and how soon.

        Jobs under other limits may still join, as those of other tenants. So a limit that is not
        that of the queue or the function counts only if it holds jobs back.
        """
        limits = batch.limits
        now_unix_ms = self._timer.now_unix_ms()
        windows = dict.fromkeys(sorted(limits), 1)
        views = await read_limits(self._client, self._places, windows, now_unix_ms)
        parameters = self._pool.known.functions.get(batch.key[1])
        declared = parameters.limits if parameters else ()
        sizes = [
            capacity(view.rule)
            for name, view in views.items()
            if view.rule and (view.waiting_count or name in declared or queue_of(name))
        ]
        if batch.limits == limits:
            size = batch.size_by_limits = min([batch.size, *sizes])
            rules = [view.rule for view in views.values() if view.rule and view.waiting_count]
            fills_ms = [size * rule.period_ms // rule.rate for rule in rules if rule.rate]
            fills_ms += [ADMISSION_MS for rule in rules if rule.fair]
            batch.filled_unix_ms = batch.opened_unix_ms + max(fills_ms, default=0)

    async def _has_more_left(self, batch: PendingBatch) -> bool:
        """Return whether more left jobs of the batch's kinds are yet to reach this worker."""
        queue_keys = self._places.queue(batch.queue)
        worker = self._worker.encode() + b"/"
        kinds = sorted(
            {wanted.kind for wanted in {held.taken[0] for held in batch.jobs if held.taken}}
        )
        prefixes = [*(queue_keys.left(kind), queue_keys.taken(kind) + worker) for kind in kinds]
        count_ops = [ops.get(prefix, prefix=True, count_only=True) for prefix in prefixes]
        entry_count = sum(
            reply.count for reply in range_replies(await self._client.txn(success=count_ops))
        )
        taken_prefixes = tuple(prefixes[1::2])
        return entry_count > sum(
            held.taken[1].startswith(taken_prefixes) for held in self._owner.held if held.taken
        )

    def _add_calls(self, calls: Iterable[Sequence[HeldJob]]) -> None:
        self.calls += (HeldCall.of(jobs, asyncio.get_running_loop().time()) for jobs in calls)
