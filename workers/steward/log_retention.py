"""Deletes stored logs when their jobs are gone, and the oldest logs when space runs short.

The steward deletes the oldest long logs when their total size exceeds the smallest of these limits:

- The budget.
- The disk space that any member has left above its reserve, minus 256 MiB. Logs therefore shrink as
  a disk fills, and they are gone before the cluster rejects jobs.
- Eight times the amount of data that any member may keep in memory.

The steward checks once a second while logs are written, so the total can briefly exceed the limit.
No new long logs are stored while the limit is zero or during a memory alarm. Jobs continue, their
records keep the end of their output, and the worker logs a warning.

The long logs of an expired job are deleted within about an hour.
"""

import asyncio
from collections.abc import Iterable, Sequence

from attrs import define
from msgspec.structs import replace

from coord.client import ops
from coord.client.capabilities import implements
from coord.client.concurrency.tasks import first_of
from coord.doctor.members import AsksMembers
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import ClaimReply, Range, RangeReply, StatusReply
from coord.recipes.mirror import Mirror
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_set
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.log_pages import LogKeys, StoredLog, read_budget
from coord.workers.jobs.queries.lookup import held_reads
from coord.workers.steward.chore import Tenure, commit_txns

BUSY_INTERVAL_MS = 1_000  # between two rounds while logs are written
IDLE_INTERVAL_MS = 10_000
CHECK_INTERVAL_MS_MAX = 3_600_000  # between two checks that the job of a log still exists
DISK_MARGIN_BYTES = 256 * 1024 * 1024  # left for jobs when the last log has been deleted
_BYTES_PER_MEMORY_BYTE = 8  # members keep a summary of each block on disk in memory
_CHECKS_PER_ROUND = 2_048
_CHECKS_PER_READ = 64
_DELETED_BYTES_MAX = 4 * 1024 * 1024  # per transaction; one more log always fits


def allowed_bytes(budget_bytes: int, members: Iterable[StatusReply]) -> int:
    """Return how many bytes of logs may be kept.

    Logs never take more than the space that is still free. They therefore shrink as a disk fills,
    and are gone before the cluster rejects jobs.
    """
    limits = [budget_bytes]
    for member in members:
        if member.short_of_space:
            return 0
        if member.disk_free_bytes >= 0:
            limits.append(member.disk_free_bytes - member.disk_reserve_bytes - DISK_MARGIN_BYTES)
        if member.machine.data_limit_bytes:
            limits.append(member.machine.data_limit_bytes * _BYTES_PER_MEMORY_BYTE)
    return max(0, min(limits))


async def read_statuses(client: object) -> list[StatusReply]:
    """Return the statuses of the members that answer."""
    answers = await client.statuses() if implements(client, AsksMembers) else {}
    return [answer for answer in answers.values() if isinstance(answer, StatusReply)]


class LogRetentionChore:
    """Keeps the stored logs within their budget. It sends no requests while there are none."""

    name = "logs"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Delete orphaned and excess logs until cancelled."""
        await _Retention(tenure, self._timer).run()


@define
class _Tracked:
    log: StoredLog
    check_unix_ms: int


class _Retention:
    """The state of the chore during one term."""

    def __init__(self, tenure: Tenure, timer: Timer) -> None:
        self._tenure = tenure
        self._client = tenure.client
        self._timer = timer
        self._keys = LogKeys(tenure.places)
        self._logs: dict[bytes, _Tracked] = {}
        self._has_grown = asyncio.Event()
        self._is_paused = False

    async def run(self) -> None:
        """Mirror the index of logs, and clean up periodically until cancelled."""
        self._is_paused = bool((await self._client.get(self._keys.paused)).kvs)
        async with Mirror(self._client, self._keys.index) as index:
            for kv in index.keys.values():
                self._track(kv)
            await first_of(self._follow(index), self._clean_up())

    async def _follow(self, index: Mirror) -> None:
        while True:
            for event in await index.change():
                if event.kind is EventKind.PUT:
                    self._track(event.kv)
                else:
                    self._logs.pop(event.kv.key, None)

    def _track(self, kv: KeyValue) -> None:
        """Remember the log of an index entry, and schedule the check that its job exists."""
        if log := self._keys.decode_entry(kv):
            self._logs[kv.key] = _Tracked(log, log.started_unix_ms + _check_interval_ms(log))
            self._has_grown.set()

    async def _clean_up(self) -> None:
        """Periodically delete orphaned logs and enforce the budget, until cancelled."""
        while True:
            if not (self._logs or self._is_paused):
                await self._has_grown.wait()
            self._has_grown.clear()
            await self._delete_orphans()
            await self._enforce_budget()
            now_unix_ms = self._timer.now_unix_ms()
            await self._timer.until(now_unix_ms + BUSY_INTERVAL_MS)
            await until_set(self._has_grown, self._timer, now_unix_ms + IDLE_INTERVAL_MS)

    async def _enforce_budget(self) -> None:
        """Delete the oldest logs above the budget, and pause log storage if there is no room."""
        members = await read_statuses(self._client)
        limit_bytes = allowed_bytes(await read_budget(self._client, self._tenure.places), members)
        logs = [tracked.log for tracked in self._logs.values()]
        excess_bytes = sum(log.charged_bytes for log in logs) - limit_bytes
        if excess_bytes > 0:
            logs.sort(key=lambda log: log.started_unix_ms, reverse=True)
        oldest = []
        while excess_bytes > 0:
            oldest.append(logs.pop())
            excess_bytes -= oldest[-1].charged_bytes
        await self._delete(oldest)  # first, because a full cluster accepts only deletions
        must_pause = not limit_bytes or any(member.machine.memory_alarm for member in members)
        if must_pause != self._is_paused:
            step = ops.put(self._keys.paused) if must_pause else ops.delete(self._keys.paused)
            await commit_txns(self._tenure, [], step)
            self._is_paused = must_pause

    async def _delete_orphans(self) -> None:
        """Delete the logs that are due for a check and whose jobs no longer exist."""
        now_unix_ms = self._timer.now_unix_ms()
        due = [tracked for tracked in self._logs.values() if tracked.check_unix_ms <= now_unix_ms]
        due.sort(key=lambda tracked: tracked.check_unix_ms)
        for first in range(0, min(len(due), _CHECKS_PER_ROUND), _CHECKS_PER_READ):
            batch = due[first : first + _CHECKS_PER_READ]
            existing = await self._find_existing_jobs([tracked.log for tracked in batch])
            for tracked in batch:
                tracked.check_unix_ms = now_unix_ms + _check_interval_ms(tracked.log)
            await self._delete(
                [tracked.log for tracked in batch if tracked.log.job_id not in existing]
            )

    async def _find_existing_jobs(self, logs: Sequence[StoredLog]) -> set[JobId]:
        places = self._tenure.places
        reads = [(log.job_id, read) for log in logs for read in _build_job_reads(places, log)]
        reply = await self._client.txn(success=[read for _, read in reads])
        return {
            job_id
            for (job_id, _), answer in zip(reads, reply.replies, strict=True)
            if isinstance(answer, RangeReply | ClaimReply) and answer.kvs
        }

    async def _delete(self, logs: Sequence[StoredLog]) -> None:
        txns = []
        size_bytes = 0
        for log in logs:
            self._logs.pop(self._keys.entry(log.job_id, log.started_unix_ms), None)
            txns.append(
                PendingTxn((), tuple(self._keys.deletions(log.job_id, log.started_unix_ms)))
            )
            size_bytes += log.charged_bytes
            if size_bytes >= _DELETED_BYTES_MAX or log is logs[-1]:
                await commit_txns(self._tenure, txns)
                txns = []
                size_bytes = 0


def _check_interval_ms(log: StoredLog) -> int:
    """Return the time between two checks that a log's job still exists."""
    return min(max(log.entry.result_ttl_ms // 4, IDLE_INTERVAL_MS), CHECK_INTERVAL_MS_MAX)


def _build_job_reads(places: Places, log: StoredLog) -> list[Range]:
    """Return reads of every key that a job can have, without its arguments or result."""
    queue = places.queue(log.job_id.queue)
    item = log.job_id.item.encode()
    prefixes = (queue.ready, queue.later, queue.parked, queue.dead, queue.done)
    reads = [*held_reads(queue, item), *(ops.get(prefix + item) for prefix in prefixes)]
    if log.entry.group:
        reads.append(ops.get(places.group_ended(log.entry.group) + log.job_id.encode()))
    return [replace(read, keys_only=True) for read in reads]
