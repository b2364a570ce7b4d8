"""Shortens the wait of a failing job when other work has to wait for it.

`lone_failures.plan_early_retry` decides. The job only gets an earlier due time, so the steward
moves it into its queue as usual.

A job is retried early at most once a minute: when a new job of its order key, a `keep` call, a
scheduled run or a stage has to wait for it. A job that a scheduled job has spawned is also retried
just before each later run, if runs are at least 15 minutes apart.
"""

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.paging import Pages, read_keys
from coord.workers.jobs.job import Job, JobId, decode_job, encode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.error_kinds import ErrorKind
from coord.workers.jobs.lifecycle.transitions import DueKind, PendingTxn, due_delete, due_put
from coord.workers.jobs.states import State

PAGE_ENTRIES = 1_000

type Planner = Callable[[Job, KeyValue], Job | None]
"""Returns a delayed job, given with its key, with an earlier due time; None to leave it."""


def build_early_retry_txn(
    places: Places, job_id: JobId, kv: KeyValue, plan: Planner
) -> PendingTxn | None:
    """Build the transaction that gives a delayed job (`kv`) its planned due time, if it has one."""
    job = decode_job(kv.value)
    if job is None or (planned := plan(job, kv)) is None:
        return None
    with suppress(Misuse):  # a job of the maximum size keeps its time
        return PendingTxn(
            (ops.modified(kv.key, "==", kv.mod_revision),),
            (
                ops.put(kv.key, encode_job(planned)),
                due_delete(places, job.due_unix_ms, job_id, DueKind.RUN),
                due_put(places, planned.due_unix_ms, job_id, DueKind.RUN),
            ),
        )
    return None


async def build_early_retry_txns(
    job_space: JobSpace, job_ids: Sequence[JobId], plan: Planner
) -> list[PendingTxn]:
    """Read jobs, and build the transactions for those that are delayed and have a new due time."""
    places = job_space.places
    keys = [places.queue(job_id.queue).later + job_id.item.encode() for job_id in job_ids]
    found = zip(job_ids, await read_keys(job_space.client, keys), strict=True)
    txns = (build_early_retry_txn(places, job_id, kv, plan) for job_id, kv in found if kv)
    return [txn for txn in txns if txn]


async def list_retrying_jobs(
    job_space: JobSpace, queue: str
) -> AsyncGenerator[tuple[JobId, str, int]]:
    """Yield the ID, function and time of the last failure of each job that waits for a retry."""
    prefix = job_space.places.errors + f"{queue}/".encode()
    async for page in Pages(job_space.client, prefix, limit=PAGE_ENTRIES):
        for kv in page.kvs:
            with suppress(*UNREADABLE, ValueError):  # the doctor repairs the index
                _, state, time, item = kv.key.removeprefix(prefix).decode().split("/")
                if state == State.LATER.value:
                    kind = msgspec.json.decode(kv.value, type=ErrorKind)
                    yield JobId(queue, item), kind.name, int(time, 16)
