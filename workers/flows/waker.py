"""The chore that wakes durable functions: for a signal, the end of their jobs, or a new release.

It has an election of its own, among the workers that have durable functions. So it costs other
applications nothing, and also works while a worker of an older version is the steward. A function
that is not asleep needs no waking: it checks for signals, and cannot sleep while one is pending.

A suspended job is replayed whenever a worker starts or stops, at most once every ten seconds. If
the job's queue has no worker, only a sign of a deployment counts: a worker with new functions or
tags, a new `--only-steward` process, or the replacement of the waker. The job is also replayed
after one minute, and then at increasing intervals of up to a day. A worker that reloads wakes the
suspended jobs of its queues itself.
"""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import aclosing

from coord.client import ops
from coord.errors import CoordError
from coord.protocol.model import KeyValue
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import UntilCompacted, next_batch, only
from coord.recipes.parts.paging import Pages, read_keys
from coord.recipes.parts.waits import first_of, until_gone
from coord.workers.flows.shared_outcomes import copy_when_ended
from coord.workers.flows.suspensions import build_replay_txns, suspended_jobs
from coord.workers.jobs.job import JobId, decode_job
from coord.workers.jobs.lifecycle.durable import decode_awaited, job_under, signal_name
from coord.workers.jobs.lifecycle.transitions import PendingTxn, wake
from coord.workers.jobs.store import JobStore
from coord.workers.statistics.reader import Release
from coord.workers.steward.chore import Tenure, commit_txns
from coord.workers.worker_registry import WorkerEntry, read_live_workers

PAGE_KEYS = 1_000
# Suspended jobs are replayed when the workers change, as those may bring a fix: after the first
# pause, so that several changes count as one, and not again before the second.
CHANGE_SETTLES_MS = 1_000
REPLAYS_APART_MS = 10_000


class WakeChore:
    """Wakes durable functions when a signal arrives, their jobs end, or workers change."""

    name = "wake"

    async def run(self, tenure: Tenure) -> None:
        """Wake functions until cancelled."""
        waker = _Waker(tenure, JobStore(tenure.job_space))
        await first_of(
            waker.follow_signals(), waker.follow_jobs(), waker.follow_workers(), waker.work()
        )


class _Waker:
    """The waking work of one tenure."""

    def __init__(self, tenure: Tenure, store: JobStore) -> None:
        self._tenure = tenure
        self._store = store
        self._places = tenure.places
        self._signalled: dict[JobId, set[str]] = {}
        self._completed: dict[JobId, KeyValue] = {}
        """Functions whose jobs have ended, with the key that names these."""
        self._has_work = asyncio.Event()
        self._processes: set[tuple[str, int]] = set()
        self._releases: set[Release] = set()

    async def follow_signals(self) -> None:
        """Pass stored and new signals to `work`, until cancelled."""
        client = self._tenure.client
        prefix = self._places.signals
        while True:
            with UntilCompacted():
                revision = 0
                async for page in Pages(client, prefix, limit=PAGE_KEYS, keys_only=True):
                    self._note_signals(page.kvs)
                    revision = revision or page.revision
                async with client.watch(
                    prefix, prefix=True, start_revision=revision + 1, no_delete=True
                ) as watch:
                    while True:
                        self._note_signals(event.kv for event in (await next_batch(watch)).events)

    def _note_signals(self, kvs: Iterable[KeyValue]) -> None:
        for kv in kvs:
            if job := job_under(self._places.signals, kv.key):
                self._signalled.setdefault(job, set()).add(signal_name(kv.key))
                self._has_work.set()

    async def follow_jobs(self) -> None:
        """Keep one task for each function that waits for other jobs, until cancelled."""
        waits: dict[bytes, asyncio.Task[None]] = {}
        try:
            async with (
                Mirror(self._tenure.client, self._places.awaited) as awaited,
                asyncio.TaskGroup() as group,
            ):
                changed = list(awaited.keys)
                while True:
                    for key in changed:
                        if task := waits.pop(key, None):
                            task.cancel()
                        if kv := awaited.keys.get(key):
                            waits[key] = group.create_task(self._wait_for_key(kv))
                    changed = [event.kv.key for event in await awaited.change()]
        except* CoordError as errors:
            raise errors.exceptions[0] from None

    async def _wait_for_key(self, kv: KeyValue) -> None:
        retries = self._places.awaited_retries
        copies = self._places.awaited_copies
        if kv.key.startswith(retries) and (parent := job_under(retries, kv.key)):
            await self._wait_for_retry(parent, kv)
        elif kv.key.startswith(copies) and (parent := job_under(copies, kv.key)):
            await copy_when_ended(self._tenure, self._store, parent, kv)
        else:
            await self._wait_for_awaited_jobs(kv)

    async def _wait_for_retry(self, parent: JobId, entry: KeyValue) -> None:
        """Wake a suspended function when its dead job ends again; delete the entry once it runs."""
        client = self._tenure.client
        reply = await client.get(self._places.queue(parent.queue).later + parent.item.encode())
        if (kv := only(reply)) and kv.mod_revision == entry.mod_revision:
            await first_of(
                until_gone(client, kv.key, kv.create_revision, reply.revision),
                self._report_next_outcome(parent, entry),
            )
        unchanged = ops.modified(entry.key, "==", entry.mod_revision)
        await commit_txns(self._tenure, [PendingTxn((unchanged,), (ops.delete(entry.key),))])

    async def _report_next_outcome(self, parent: JobId, entry: KeyValue) -> None:
        """Notify `work` when the job in an entry has an outcome that is newer than the entry."""
        client = self._tenure.client
        status = await self._store.find(entry.value.decode())
        if status is None:
            return
        key = self._places.queue(status.id.queue).done + status.id.item.encode()
        while True:
            reply = await client.get(key)
            if any(kv.mod_revision > entry.mod_revision for kv in reply.kvs):
                break
            with UntilCompacted():
                async with client.watch(key, start_revision=reply.revision + 1) as watch:
                    await next_batch(watch)
        self._completed[parent] = entry
        self._has_work.set()

    async def _wait_for_awaited_jobs(self, kv: KeyValue) -> None:
        """Wait until all jobs in one of a function's lists have ended; then notify `work`."""
        parent = job_under(self._places.awaited, kv.key)
        job_lists = decode_awaited(kv.value)
        if parent is None:
            return
        jobs = [
            (list_index, job) for list_index, job_list in enumerate(job_lists) for job in job_list
        ]
        unfinished_counts = [len(job_list) for job_list in job_lists]
        async with aclosing(self._store.endings(job for _, job in jobs)) as outcome_batches:
            async for batch in outcome_batches:
                for job_index, _ in batch:
                    unfinished_counts[jobs[job_index][0]] -= 1
                if not all(unfinished_counts):
                    break
        self._completed[parent] = kv
        self._has_work.set()

    async def follow_workers(self) -> None:
        """Wake suspended jobs whenever the set of live workers changes, until cancelled."""
        timer = self._store.job_space.timer
        known_workers = None
        async with Mirror(self._tenure.client, self._places.workers) as workers:

            def get_live_workers() -> set[int]:
                return {kv.create_revision for kv in workers.keys.values()}

            while True:
                while get_live_workers() == known_workers:
                    await workers.change()
                await timer.until(timer.now_unix_ms() + CHANGE_SETTLES_MS)
                known_workers = get_live_workers()
                if await self._wake_suspended():
                    await timer.until(timer.now_unix_ms() + REPLAYS_APART_MS)

    def _note_deployment(self, workers: Sequence[WorkerEntry]) -> bool:
        """Remember the live workers; return whether new code may have been deployed."""
        processes = {(worker.name, worker.started_unix_ms): worker for worker in workers}
        joined = [processes[process] for process in processes.keys() - self._processes]
        self._processes = set(processes)
        new_releases = {(worker.tags, worker.functions) for worker in joined} - self._releases
        self._releases |= new_releases
        # A worker without queues is a dedicated steward, which no autoscaler starts.
        return bool(new_releases) or any(not worker.given_queues for worker in joined)

    async def _wake_suspended(self) -> bool:
        """Wake the suspended jobs that may have a fix; return whether there were any."""
        has_any = False
        # The mirror may not show the changes during the pause yet.
        workers = await read_live_workers(self._tenure.client, self._places)
        is_deployment = self._note_deployment(workers)
        active = [worker for worker in workers if not worker.ending]
        for queue in await self._store.queues():
            if not is_deployment and not any(worker.runs(queue) for worker in active):
                continue  # an autoscaler would start another worker with the same code
            async for page in suspended_jobs(self._store.job_space, queue):
                if page:
                    has_any = True
                    txns = await build_replay_txns(self._store.job_space, queue, list(page))
                    await commit_txns(self._tenure, txns)
        return has_any

    async def work(self) -> None:
        """Wake the functions whose signals or jobs have been reported, until cancelled."""
        while True:
            await self._has_work.wait()
            self._has_work.clear()
            signalled = self._signalled
            self._signalled = {}
            completed = self._completed
            self._completed = {}
            jobs = list(dict.fromkeys((*signalled, *completed)))
            while jobs:  # until none has changed between reading and writing
                txns = await self._build_wake_txns(jobs, signalled, completed)
                done = await commit_txns(self._tenure, list(txns.values()))
                jobs = [job for job, is_done in zip(txns, done, strict=True) if not is_done]

    async def _build_wake_txns(
        self, jobs: list[JobId], signalled: dict[JobId, set[str]], completed: dict[JobId, KeyValue]
    ) -> dict[JobId, PendingTxn]:
        """Build a wake transaction for each job that still sleeps on a reported event."""
        places = self._places
        queues = sorted({job.queue for job in jobs})
        keys = [places.queue(queue).limit for queue in queues]
        keys += [places.queue(job.queue).later + job.item.encode() for job in jobs]
        kvs = iter(await read_keys(self._tenure.client, keys))
        limited_queues = {queue for queue in queues if next(kvs) is not None}
        txns: dict[JobId, PendingTxn] = {}
        for job_id, kv in zip(jobs, kvs, strict=True):
            job = decode_job(kv.value) if kv else None
            if kv is None or job is None:
                continue
            awaited_kv = completed.get(job_id)
            # A different revision means that the job has run since, and may now wait for other
            # jobs.
            has_ended = awaited_kv is not None and awaited_kv.mod_revision == kv.mod_revision
            if has_ended or not signalled.get(job_id, set()).isdisjoint(job.signals):
                txns[job_id] = wake(
                    places, job_id, kv, job, queue_limited=job_id.queue in limited_queues
                )
        return txns
