"""Cleans up after finished durable functions. This task runs alongside the waker.

The journal, state, streams and unconsumed signals of a finished function stay where they are. One
entry under the lease of its outcome stands for all of them; when that is gone, they are deleted.
Before that, signals that may start a function are forwarded.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence

from coord.client import ops
from coord.protocol.model import EventKind, KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import UntilCompacted, next_batch
from coord.recipes.parts.paging import Pages, ask
from coord.recipes.parts.waits import first_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.durable import FlowKeys, job_under
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.signals import forward_signals
from coord.workers.jobs.queries.lookup import find_all, range_replies
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.steward.chore import Tenure, commit_txns

PAGE_KEYS = 1_000
JOBS_AT_ONCE = 125
FORWARD_RETRY_MS = 60_000
_FINISHED = (State.DONE, State.CANCELLED, State.EXPIRED)


class RetentionChore:
    """Forwards the signals of finished functions, and deletes their expired histories."""

    name = "retention"

    async def run(self, tenure: Tenure) -> None:
        """Forward signals and delete histories until cancelled."""
        cleaner = _Cleaner(tenure, JobStore(tenure.job_space))
        await first_of(
            cleaner.follow_forwards(), cleaner.retry_forwards(), cleaner.follow_histories()
        )


class _Cleaner:
    """The retention work of one tenure."""

    def __init__(self, tenure: Tenure, store: JobStore) -> None:
        self._tenure = tenure
        self._client = tenure.client
        self._places = tenure.places
        self._job_space = store.job_space
        self._has_postponed = asyncio.Event()

    async def follow_forwards(self) -> None:
        """Process existing and new requests to forward signals, until cancelled."""
        async with Mirror(self._client, self._places.forwards) as forwards:
            entries = list(forwards.keys.values())
            while True:
                for kv in entries:
                    await self._forward(kv)
                entries = [
                    event.kv for event in await forwards.change() if event.kind is EventKind.PUT
                ]

    async def retry_forwards(self) -> None:
        """Retry all forwarding requests a minute after one was postponed, until cancelled."""
        timer = self._job_space.timer
        while await self._has_postponed.wait():
            await timer.until(timer.now_unix_ms() + FORWARD_RETRY_MS)
            self._has_postponed.clear()
            async for page in Pages(self._client, self._places.forwards, limit=PAGE_KEYS):
                for kv in page.kvs:
                    await self._forward(kv)

    async def _forward(self, entry: KeyValue) -> None:
        """Forward a finished job's signals and delete the request, or postpone the request."""
        job = _parse_forwarding_job(entry)
        if not await forward_signals(self._job_space, job):
            self._has_postponed.set()
            return
        # Do not delete a request that was written again during the forwarding.
        unchanged = ops.modified(entry.key, "==", entry.mod_revision)
        await commit_txns(self._tenure, [PendingTxn((unchanged,), (ops.delete(entry.key),))])
        await self._delete_expired([job])

    async def follow_histories(self) -> None:
        """Delete each job's keys when its history entry expires, until cancelled."""
        places = self._places
        prefix = self._places.histories
        while True:
            revision = (await self._client.get(prefix)).revision
            # First delete what expired while no worker did this chore, or was left by older
            # programs. The watch starts at the revision before this scan, so it misses no expiry.
            for place in (places.flows, places.signals, places.awaited, places.streams):
                async for jobs in self._scan_job_ids(place):
                    await self._delete_expired(jobs)
            with UntilCompacted():
                async with self._client.watch(
                    prefix, prefix=True, start_revision=revision + 1
                ) as watch:
                    while True:
                        events = (await next_batch(watch)).events
                        deleted_kvs = (
                            event.kv for event in events if event.kind is not EventKind.PUT
                        )
                        await self._delete_expired(_parse_job_ids(prefix, deleted_kvs))

    async def _scan_job_ids(self, prefix: bytes) -> AsyncIterator[list[JobId]]:
        """Yield, in pages, the IDs of the jobs that have keys under a prefix."""
        start = prefix
        end = ops.prefix_end(prefix)
        while start:
            read = ops.get(start, range_end=end, limit=PAGE_KEYS, keys_only=True)
            page = await ask(self._client, read)
            yield _parse_job_ids(prefix, page.kvs)
            name = page.kvs[-1].key[len(prefix) :].partition(b"/")[0] if page.more else None
            start = b"" if name is None else ops.prefix_end(prefix + name + b"/")

    async def _delete_expired(self, jobs: Sequence[JobId]) -> None:
        """Delete the keys of those jobs that have finished, and whose history is not kept."""
        for queue in dict.fromkeys(job.queue for job in jobs):
            keys = [FlowKeys(self._places, job) for job in jobs if job.queue == queue]
            for start in range(0, len(keys), JOBS_AT_ONCE):
                await commit_txns(
                    self._tenure, await self._build_delete_txns(keys[start : start + JOBS_AT_ONCE])
                )

    async def _build_delete_txns(self, candidates: list[FlowKeys]) -> list[PendingTxn]:
        """Build deletions for finished jobs with no history entry and nothing to forward."""
        reads: list[TxnOp] = [ops.get(keys.history, count_only=True) for keys in candidates]
        reply = await self._client.txn(success=reads)
        counted = zip(candidates, range_replies(reply), strict=True)
        if not (without_history := [keys for keys, entry in counted if not entry.count]):
            return []
        jobs = await find_all(self._job_space, [keys.id for keys in without_history])
        forwards = await self._client.get(self._places.forwards, prefix=True)
        forwarding = set(map(_parse_forwarding_job, forwards.kvs))
        # The conditions protect a job that has written records or finished since the first read.
        # Signals are kept as long as the outcome, even if the job has never been durable.
        return [
            PendingTxn(
                (keys.unchanged_since(reply.revision), ops.missing(keys.history)),
                keys.build_delete_ops(signals=status is None),
            )
            for keys, status in zip(without_history, jobs, strict=True)
            if (status is None or status.state in _FINISHED) and keys.id not in forwarding
        ]


def _parse_forwarding_job(entry: KeyValue) -> JobId:
    return JobId.parse(entry.key.rpartition(b"/")[2].decode())


def _parse_job_ids(prefix: bytes, kvs: Iterable[KeyValue]) -> list[JobId]:
    return sorted({job for kv in kvs if (job := job_under(prefix, kv.key))})
