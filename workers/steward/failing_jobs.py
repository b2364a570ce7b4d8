"""The chore that wakes failing jobs when their outage ends, and cleans up after them.

A worker marks a function whose jobs wait for its next success; see `statistics.first_failures`.
When that success is stored, this chore wakes those jobs, oldest first, and deletes the mark.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from itertools import batched, groupby

import msgspec

from coord.client import ops
from coord.client.concurrency.tasks import first_of
from coord.protocol.model import KeyValue
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import UntilCompacted, next_batch
from coord.recipes.parts.paging import Pages
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lifecycle.aside_jobs import is_aside, job_of_entry
from coord.workers.jobs.lifecycle.lone_failures import plan_early_retry, plan_wakeup
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.operations.early_retries import build_early_retry_txns, list_retrying_jobs
from coord.workers.jobs.queries.aside_jobs import PAGE_KEYS, find_stale_entries
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.steward.chore import Tenure, commit_txns

JOBS_AT_ONCE = 256
EARLY_RETRIES_MAX = 8  # for one piece of waiting work; the success of one job wakes the others
SWEEP_MS = 600_000


class _Success(msgspec.Struct, frozen=True):
    """The part of a function's stored last success that is needed here."""

    unix_ms: int


class FailingJobsChore:
    """Wakes retries after an outage, and deletes stale entries of jobs that have stepped aside."""

    name = "failing jobs"

    def __init__(self, timer: Timer) -> None:
        self._timer = timer

    async def run(self, tenure: Tenure) -> None:
        """Do the work until cancelled."""
        await first_of(_OutageEnds(tenure).run(), self._sweep_aside_jobs(tenure))

    async def _sweep_aside_jobs(self, tenure: Tenure) -> None:
        prefix = tenure.places.aside()
        while True:
            with UntilCompacted():
                reply = await tenure.client.get(prefix, prefix=True, count_only=True)
                if reply.count:
                    await _delete_stale_entries(tenure, reply.revision)
                else:
                    async with tenure.client.watch(
                        prefix, prefix=True, start_revision=reply.revision + 1
                    ) as watch:
                        while not (await next_batch(watch)).events:
                            pass
                await self._timer.until(self._timer.now_unix_ms() + SWEEP_MS)


async def retry_early(tenure: Tenure, job_ids: Sequence[JobId], waiting_since_unix_ms: int) -> None:
    """Retry the first of some jobs soon, unless they have failed since work began to wait for them.

    Raises:
        NotLeader: the term is over.
    """

    def plan(job: Job, _: KeyValue) -> Job | None:
        if is_aside(job) and not job.is_staged:  # nothing that calls this waits for such a job
            return None
        return plan_early_retry(job, waiting_since_unix_ms, tenure.job_space.timer.now_unix_ms())

    with if_permitted():
        txns = await build_early_retry_txns(tenure.job_space, job_ids[:JOBS_AT_ONCE], plan)
        await commit_txns(tenure, txns[:EARLY_RETRIES_MAX])


async def retry_queue_early(tenure: Tenure, queue: str, waiting_since_unix_ms: int) -> None:
    """Like `retry_early`, for the jobs of a queue that wait for a retry."""
    job_ids = []
    with if_permitted():
        async with aclosing(list_retrying_jobs(tenure.job_space, queue)) as retrying_jobs:
            async for job_id, _, _ in retrying_jobs:
                job_ids.append(job_id)
                if len(job_ids) == JOBS_AT_ONCE:
                    break
    await retry_early(tenure, job_ids, waiting_since_unix_ms)


class _OutageEnds:
    """Compares the marks of outages with the last successes of their functions."""

    def __init__(self, tenure: Tenure) -> None:
        self._tenure = tenure
        self._changed = asyncio.Event()
        self._handled_unix_ms: dict[bytes, int] = {}
        """By mark, the last success that was acted on. It only saves reading jobs twice."""

    async def run(self) -> None:
        client = self._tenure.client
        places = self._tenure.places
        async with (
            Mirror(client, places.last_outages) as marks,
            Mirror(client, places.last_done) as successes,
        ):
            await first_of(
                self._follow(marks), self._follow(successes), self._compare(marks, successes)
            )

    async def _follow(self, mirror: Mirror) -> None:
        while True:
            await mirror.change()
            self._changed.set()

    async def _compare(self, marks: Mirror, successes: Mirror) -> None:
        places = self._tenure.places
        while True:
            self._changed.clear()
            for mark in list(marks.keys.values()):
                queue, _, function = mark.key.removeprefix(places.last_outages).partition(b"/")
                kv = successes.keys.get(places.last_done + function)
                success = decode_as(kv.value, _Success) if kv else None
                if success and mark.value.isdigit() and success.unix_ms > int(mark.value):
                    await self._wake(mark, queue.decode(), function.decode(), success.unix_ms)
            await self._changed.wait()

    async def _wake(self, mark: KeyValue, queue: str, function: str, success_unix_ms: int) -> None:
        tenure = self._tenure
        job_space = tenure.job_space
        handled_unix_ms = self._handled_unix_ms.get(mark.key, 0)
        job_ids = [
            job_id
            async for job_id, name, failed_unix_ms in list_retrying_jobs(job_space, queue)
            if name == function and handled_unix_ms <= failed_unix_ms < success_unix_ms
        ]

        def plan(job: Job, _: KeyValue) -> Job | None:
            return plan_wakeup(job, success_unix_ms, job_space.timer.now_unix_ms())

        for batch in batched(sorted(job_ids), JOBS_AT_ONCE, strict=False):
            await commit_txns(tenure, await build_early_retry_txns(job_space, batch, plan))
        self._handled_unix_ms[mark.key] = success_unix_ms
        await commit_txns(tenure, [_build_delete_txn(mark)])


async def _delete_stale_entries(tenure: Tenure, revision: int) -> None:
    client = tenure.client
    places = tenure.places
    async for page in Pages(client, places.aside(), limit=PAGE_KEYS, revision=revision):
        for queue, entries in groupby(page.kvs, lambda kv: job_of_entry(places, kv.key).queue):
            stale_entries = await find_stale_entries(client, places, queue, list(entries), revision)
            await commit_txns(tenure, list(map(_build_delete_txn, stale_entries)))


def _build_delete_txn(kv: KeyValue) -> PendingTxn:
    return PendingTxn((ops.modified(kv.key, "==", kv.mod_revision),), (ops.delete(kv.key),))
