"""The chore that enqueues the jobs of fan-outs; see `jobs.operations.fan_outs`.

A fan-out waits while a stop applies to it, and while a quota is full. That of a schedule's run also
keeps only WINDOW_BATCHES in the queue if its jobs start in their order anyway. A stop then has few
jobs to cancel, and other jobs of the queue or limit do not wait behind a million.
"""

import asyncio
import zlib
from collections import deque
from collections.abc import Callable, Sequence
from itertools import accumulate

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.errors import NotLeader
from coord.recipes.mirror import Mirror
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.admission.quota_usage import measure, read_quotas
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.families.index import (
    FamilyKeys,
    FanOut,
    build_added_op,
    decode_fan_out,
    with_new_expiry,
)
from coord.workers.jobs.families.membership import is_run_key, with_ancestors
from coord.workers.jobs.job import rank
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.operations import fan_out_tags, fan_outs
from coord.workers.jobs.operations.fan_outs import PagedJob
from coord.workers.jobs.operations.spawns import OWNERS_LEVEL, with_recorded_owners
from coord.workers.jobs.operations.unsent_jobs import UnsentKeys
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.quota import Usage, quotas_over
from coord.workers.steward.chore import Tenure

WINDOW_BATCHES = 8
QUOTA_PAUSE_MS = 250
ERROR_PAUSE_MS = 1_000

type AddToStages = Callable[[Places, str, Sequence[NewJob]], tuple[list[NewJob], list[TxnOp]]]
"""See `pipelines.spawns.add_to_later_stages`, which is in a higher layer."""

log = EventLog("steward")


class FanOutChore:
    """Follows each fan-out in a task, so that one that waits or fails delays no other."""

    name = "fan-outs"

    def __init__(self, timer: Timer, add_to_stages: AddToStages) -> None:
        self._timer = timer
        self._add_to_stages = add_to_stages

    async def run(self, tenure: Tenure) -> None:
        """Enqueue the jobs of all fan-outs until cancelled."""
        turn = asyncio.Lock()
        prefix = FamilyKeys(tenure.places).folder("fan-out")
        async with Mirror(tenure.client, prefix) as mirror, asyncio.TaskGroup() as group:
            tasks: dict[bytes, asyncio.Task[None]] = {}
            changed_keys = [*mirror.keys]
            while True:
                for key in changed_keys:
                    if key not in mirror.keys and key in tasks:
                        tasks.pop(key).cancel()
                    elif key in mirror.keys and (key not in tasks or tasks[key].done()):
                        tasks[key] = group.create_task(
                            _Release(tenure, self._timer, turn, key, self._add_to_stages).run()
                        )
                changed_keys = [event.kv.key for event in await mirror.change()]


class _Release:
    """Enqueues the jobs of one fan-out. `turn` is shared, so that two do not fill one quota."""

    def __init__(
        self,
        tenure: Tenure,
        timer: Timer,
        turn: asyncio.Lock,
        key: bytes,
        add_to_stages: AddToStages,
    ) -> None:
        self._add_to_stages = add_to_stages
        self._tenure = tenure
        self._client = tenure.client
        self._places = tenure.places
        self._timer = timer
        self._turn = turn
        self._key = key
        self._keys = FamilyKeys(tenure.places)
        self._family = self._keys.family_in(key)
        self._stops = self._keys.stop(self._family or "/")
        self._continuation = self._keys.resume(self._family, "stopped")
        self._unsent_keys = UnsentKeys(tenure.job_space)
        self._page: tuple[bytes, list[bytes]] = (b"", [])
        self._window = deque[tuple[str, bytes, int]]()
        """The queue, the common prefix of the items, and the size of the last batches."""

    async def run(self) -> None:
        """Return when the fan-out is gone, or this worker is no longer the steward."""
        while True:
            try:
                if not await self._step():
                    return
            except NotLeader:
                return
            except (CoordError, zlib.error, *UNREADABLE) as error:
                log.warning("cannot enqueue spawned jobs yet", key=self._key, error=str(error))
                await self._timer.until(self._timer.now_unix_ms() + ERROR_PAUSE_MS)

    async def _step(self) -> bool:
        """Enqueue one batch, or wait for something; return whether the fan-out still existed."""
        reads = [
            *map(ops.get, (self._key, self._keys.continued(self._family), self._continuation)),
            ops.get(self._stops, prefix=True),
        ]
        reply = await self._client.txn(success=reads)
        *key_replies, stops = range_replies(reply)
        kv, continued, continuation = map(only, key_replies)
        if kv is None:
            return False
        fan_out = decode_fan_out(kv.value)
        stops_by_key = {stop.key: stop for stop in stops.kvs}
        # Stopped jobs return first, to keep their order.
        if continuation or fan_out.find_stop(self._keys, self._family, stops_by_key):
            self._page = (b"", [])
            await self._unmark(fan_out)
            prefixes = (self._stops, self._continuation)
            await first_of(*(self._wait_for_events(prefix, reply.revision) for prefix in prefixes))
        elif len(self._window) >= WINDOW_BATCHES:
            await self._wait_for_oldest_batch()
        elif is_run_key(self._family) and not self._unsent_keys.is_read:
            # Without the turn, which the corrected run needs until it has ended.
            batch = (await self._read_page(fan_out))[fan_out.batch]
            await self._unsent_keys.wait_and_read(fan_outs.decode_batch(batch)[0].decode().job)
        else:
            async with self._turn:
                has_room = await self._enqueue_batch(kv, fan_out, continued, reply.revision)
            if not has_room:
                if any([await self._is_gated(queue) for queue in fan_out.functions]):
                    await self._unmark(fan_out)  # only a batch of the gate can make room
                await self._timer.until(self._timer.now_unix_ms() + QUOTA_PAUSE_MS)
        return True

    async def _enqueue_batch(
        self, kv: KeyValue, fan_out: FanOut, continued: KeyValue | None, revision: int
    ) -> bool:
        """Try to enqueue the next jobs; return False if a quota has no room for any."""
        batches = await self._read_page(fan_out)
        remaining_jobs = fan_outs.decode_batch(batches[fan_out.batch])[fan_out.item :]
        if not (count := await self._count_fitting(remaining_jobs)):
            return False
        new_jobs = [_prepare(paged, fan_out, continued) for paged in remaining_jobs[:count]]
        new_jobs = [each for each in new_jobs if await self._unsent_keys.admits(each.job)]
        omitted = count - len(new_jobs)
        now_unix_ms = self._timer.now_unix_ms()
        new_jobs, cancellation = await fan_out_tags.drop_cancelled(
            self._tenure.job_space, self._family, fan_out, new_jobs
        )
        levels = self._tenure.job_space.levels
        if any(each.job.unique for each in new_jobs) and await levels.is_reached(OWNERS_LEVEL):
            new_jobs = [*map(with_recorded_owners, new_jobs)]
        new_jobs, extra_ops = self._add_to_stages(self._places, fan_out.group, new_jobs)
        extra_ops += cancellation.ops
        if omitted:
            extra_ops.append(build_added_op(self._places, self._family, -omitted, now_unix_ms))
        queues = sorted({new_job.queue for new_job in new_jobs})
        limit_keys = [self._places.queue(queue).limit for queue in queues]
        limits = await read_keys(self._client, limit_keys)
        limited_queues = {queue for queue, limit in zip(queues, limits, strict=True) if limit}
        conditions = [
            ops.modified(kv.key, "==", kv.mod_revision),
            ops.modified(
                self._keys.continued(self._family), "==", continued.mod_revision if continued else 0
            ),
            unchanged_since(self._stops, revision),
            ops.missing(self._continuation),
            *cancellation.compare,
            *(
                ops.exists(key) if limit else ops.missing(key)
                for key, limit in zip(limit_keys, limits, strict=True)
            ),
        ]
        steps = fan_outs.build_release_ops(self._places, new_jobs, limited_queues, now_unix_ms)
        rest = _advance(fan_out, count, len(remaining_jobs), len(batches))
        reply = await self._client.txn(
            [self._tenure.guard(), *conditions], [*steps, *extra_ops, *self._build_cursor_ops(rest)]
        )
        if not reply.succeeded:
            await self._commit()  # raises if the cause is the end of the term
        elif is_run_key(self._family) and fan_out.is_uniform and new_jobs:
            items = f"{rank(new_jobs[0].priority)}{reply.revision:016x}".encode()
            self._window.append((queues[0], items, len(new_jobs)))
        return True

    def _build_cursor_ops(self, rest: FanOut) -> list[TxnOp]:
        if rest.page == rest.pages:
            return fan_outs.build_finish_ops(self._places, self._key, rest)
        cursor = ops.put(self._key, msgspec.json.encode(rest))
        return [cursor, fan_outs.build_mark_op(self._places, rest)]

    async def _read_page(self, fan_out: FanOut) -> list[bytes]:
        key = self._keys.pages(fan_out.parent, fan_out.token) + b"%04d" % fan_out.page
        if self._page[0] != key:
            kv = only(await self._client.get(key))
            self._page = (key, fan_outs.decode_page(kv.value if kv else b""))
        return self._page[1]

    async def _count_fitting(self, jobs: Sequence[PagedJob]) -> int:
        """Return for how many of the first jobs the quotas have room."""
        quotas, _ = await read_quotas(self._client, self._places)
        count = len(jobs)
        names_by_queue = {
            queue: quotas_over(queue, quotas) for queue in {job.queue for job in jobs}
        }
        for name in sorted({*names for names in names_by_queue.values()}):
            usage = await measure(self._client, self._places, name, quotas[name])
            indexes = [index for index, job in enumerate(jobs) if name in names_by_queue[job.queue]]
            sizes = (Usage(1, len(jobs[index].value)) for index in indexes)
            for index, added in zip(indexes, accumulate(sizes), strict=True):
                total = usage + added
                # A job that is larger than the whole quota runs alone, since it was accepted.
                if total.jobs > 1 and total.share_of(quotas[name]) > 1:
                    count = min(count, index)
                    break
        return count

    async def _wait_for_oldest_batch(self) -> None:
        """Drop the oldest batch from the window once half of it has left the line, or wait."""
        queue, items, size = self._window[0]
        queue_keys = self._places.queue(queue)
        prefixes = (queue_keys.ready + items, queue_keys.parked + items)
        reply = await self._client.txn(
            success=[ops.get(prefix, prefix=True, count_only=True) for prefix in prefixes]
        )
        excess = sum(counted.count for counted in range_replies(reply)) - size // 2
        # A gate may be waiting for all jobs, or for more than the window holds.
        if excess <= 0 or await self._is_gated(queue):
            self._window.popleft()
            return
        deletions = (excess + 1) // 2  # from one of the two prefixes, at least
        await first_of(
            *(self._wait_for_events(prefix, reply.revision, deletions) for prefix in prefixes),
            self._wait_for_events(queue_keys.shut, reply.revision),
            self._wait_for_events(self._stops, reply.revision),
        )

    async def _wait_for_events(self, prefix: bytes, revision: int, deletions: int = 0) -> None:
        """Wait for a change under a prefix after a revision, and for so many deletions."""
        with UntilCompacted():
            async with self._client.watch(
                prefix, prefix=True, start_revision=revision + 1
            ) as watch:
                while True:
                    events = (await next_batch(watch)).events
                    deletions -= sum(event.kind is not EventKind.PUT for event in events)
                    if events and deletions <= 0:
                        return

    async def _is_gated(self, queue: str) -> bool:
        prefix = self._places.queue(queue).shut + b"gate-"
        return bool((await self._client.get(prefix, prefix=True, limit=1)).kvs)

    async def _unmark(self, fan_out: FanOut) -> None:
        await self._commit(fan_outs.build_unmark_op(self._places, fan_out))

    async def _commit(self, *steps: TxnOp) -> None:
        if not (await self._client.txn([self._tenure.guard()], steps)).succeeded:
            raise NotLeader


def _prepare(paged: PagedJob, fan_out: FanOut, continued: KeyValue | None) -> NewJob:
    """Decode a job. After a continuation, it passes the old stop, and expires later."""
    new_job = paged.decode()
    if fan_out.ancestors:  # which were decided after the pages were written
        new_job = replace(new_job, job=with_ancestors(new_job.job, fan_out.ancestors))
    if continued is None:
        return new_job
    job = with_new_expiry(new_job.job, int(continued.value))
    revision = max(job._resumed_revision, continued.mod_revision)
    return replace(new_job, job=replace(job, _resumed_revision=revision))


def _advance(fan_out: FanOut, count: int, left_in_batch: int, batches: int) -> FanOut:
    """Return a fan-out without its next `count` jobs; its current page has so many `batches`."""
    fan_out = replace(fan_out, waiting=fan_out.waiting - count)
    if count < left_in_batch:
        return replace(fan_out, item=fan_out.item + count)
    if fan_out.batch + 1 < batches:
        return replace(fan_out, batch=fan_out.batch + 1, item=0)
    return replace(fan_out, page=fan_out.page + 1, batch=0, item=0)
