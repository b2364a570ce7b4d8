"""Stores the pages of long logs; see `jobs.log_pages`.

The outcome of a run waits for its pages, so that a program that sees the outcome can read the whole
log. Pages that cannot be stored are dropped, and readers mark the gap.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from coord.client import ops
from coord.client.retrying import until_answered
from coord.errors import CoordError, ErrorCode, Unavailable
from coord.process.event_log import EventLog
from coord.protocol.requests import Put
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.child_protocol import PageChunk
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.log_pages import LogEntry, LogKeys, LogPage, encode
from coord.workers.worker.held_call import jobs_of
from coord.workers.worker.held_job import HeldJob

PENDING_BYTES_MAX = 64 * 1024 * 1024
BATCH_PAGES_MAX = 64
WARNING_INTERVAL_MS = 60_000

log = EventLog("workers")


class _Page(msgspec.Struct, frozen=True):
    held: HeldJob
    started_unix_ms: int
    put: Put


class LogWriter:
    """Writes the pages of one session in order, one transaction at a time."""

    def __init__(self, client: JobClient, places: Places, timer: Timer) -> None:
        self.pending: dict[HeldJob, int] = {}
        """The size of the unwritten pages of each job that has any."""
        self._callbacks: dict[HeldJob, Callable[[], None]] = {}
        self._client = client
        self._keys = LogKeys(places)
        self._timer = timer
        self._pages = deque[_Page]()
        self._pending_bytes = 0
        self._has_pages = asyncio.Event()
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        self._next_warning_unix_ms = 0

    def add(self, held: HeldJob, chunk: PageChunk) -> None:
        """Queue a page. Each job of a batch call gets a copy."""
        for job in jobs_of(held):
            if self._pending_bytes >= PENDING_BYTES_MAX:
                self._warn("jobs write output faster than the cluster stores it")
                return
            page = LogPage(
                job.attempt, chunk.start, chunk.data, chunk.encoded, chunk.origin, chunk.is_last
            )
            put = ops.put(self._keys.page(job.id, job.started_unix_ms, chunk.start), encode(page))
            self._pages.append(_Page(job, job.started_unix_ms, put))
            self.pending[job] = self.pending.get(job, 0) + len(put.value)
            self._pending_bytes += len(put.value)
            self._is_idle.clear()
            self._has_pages.set()

    def after_writes(self, held: HeldJob, callback: Callable[[], None]) -> None:
        """Call `callback` once the pages of a job in `pending` have been stored or dropped."""
        self._callbacks[held] = callback

    async def wait_idle(self) -> None:
        """Wait until every page has been stored or dropped."""
        await self._is_idle.wait()

    async def run(self) -> None:
        """Write pages until cancelled."""
        while True:
            await self._has_pages.wait()
            while self._pages:
                count = min(len(self._pages), BATCH_PAGES_MAX)
                batch = [self._pages.popleft() for _ in range(count)]
                try:
                    refusal = await until_answered(partial(self._write, batch))
                except CoordError as error:
                    refusal = str(error)
                if refusal:
                    self._warn(refusal)
                self._release(batch)
            self._has_pages.clear()
            self._is_idle.set()

    async def _write(self, batch: Sequence[_Page]) -> str:
        """Store pages with their index entries. Return why they were not stored, or ""."""
        puts = {page.put.key: page.put for page in batch}
        steps = [*puts.values(), *await self._build_index_updates(batch)]
        try:
            reply = await self._client.txn([ops.missing(self._keys.paused)], steps)
        except Unavailable as error:
            if error.code is not ErrorCode.NO_SPACE:
                raise
            return str(error)
        return "" if reply.succeeded else "there is no space for logs; see coord job log-budget"

    async def _build_index_updates(self, batch: Sequence[_Page]) -> list[Put]:
        """Return the new index entries. They are read first, as the steward may delete any log."""
        keys = [self._keys.entry(page.held.id, page.started_unix_ms) for page in batch]
        sizes = dict.fromkeys(keys, 0)
        for kv in await read_keys(self._client, list(sizes)):
            if kv is not None and (stored := self._keys.decode_entry(kv)):
                sizes[kv.key] = stored.entry.size_bytes
        entries = {}
        for key, page in zip(keys, batch, strict=True):
            sizes[key] += len(page.put.value)
            job = page.held.job
            entries[key] = LogEntry(job.name, sizes[key], job.result_ttl_ms, job.group)
        return [ops.put(key, encode(entry)) for key, entry in entries.items()]

    def _release(self, batch: Sequence[_Page]) -> None:
        """Stop counting stored or dropped pages, and call back for jobs that have none left."""
        for page in batch:
            self.pending[page.held] -= len(page.put.value)
            self._pending_bytes -= len(page.put.value)
            if not self.pending[page.held]:
                del self.pending[page.held]
                if callback := self._callbacks.pop(page.held, None):
                    callback()

    def _warn(self, reason: str) -> None:
        """Log why pages were dropped, at most once per WARNING_INTERVAL_MS."""
        now_unix_ms = self._timer.now_unix_ms()
        if now_unix_ms >= self._next_warning_unix_ms:
            self._next_warning_unix_ms = now_unix_ms + WARNING_INTERVAL_MS
            log.warning("parts of long job logs are not stored", reason=reason)
