"""Deletes entries from the lines of order keys whose jobs have ended.

Programs of older versions leave them behind when they cancel or delete a job. The key would then
be blocked for ever.
"""

from collections.abc import Sequence
from contextlib import suppress

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.calls.order import job_in_line
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore
from coord.workers.steward.chore import Tenure, commit_txns

LINES_MAX = 200  # per call


async def remove_orphans(tenure: Tenure, limits: Sequence[str]) -> list[str]:
    """Delete the first entry of each of these lines if it stands for no job; return those lines.

    Raises:
        NotLeader: the term is over.
    """
    if not limits:
        return []
    reads = [ops.get(tenure.places.line(limit), prefix=True, limit=1) for limit in limits]
    head_entries = zip(
        limits, map(only, (await tenure.client.txn(success=reads)).replies), strict=True
    )
    heads = {limit: kv for limit, kv in head_entries if kv is not None}
    jobs: dict[str, JobId] = {}
    for limit, kv in heads.items():
        with suppress(Misuse):  # a malformed entry is deleted too
            jobs[limit] = job_in_line(kv)
    store = JobStore(tenure.job_space)
    existing_ids = await _find_waiting_or_dead(tenure, list(jobs.values()))
    orphans = {
        limit: kv
        for limit, kv in heads.items()
        if limit not in jobs
        or not (jobs[limit] in existing_ids or await _is_unfinished_or_dead(store, jobs[limit]))
    }
    await commit_txns(tenure, list(map(_build_delete_txn, orphans.values())))
    return list(orphans)


async def _find_waiting_or_dead(tenure: Tenure, jobs: Sequence[JobId]) -> set[JobId]:
    """Return the jobs that are parked, delayed or dead. This one read finds almost all."""
    keys = [
        (job, place + job.item.encode())
        for job in jobs
        for queue_keys in [tenure.places.queue(job.queue)]
        for place in (queue_keys.parked, queue_keys.later, queue_keys.dead)
    ]
    reply = await tenure.client.txn(success=[ops.get(key, count_only=True) for _, key in keys])
    return {
        job
        for (job, _), count_reply in zip(keys, range_replies(reply), strict=True)
        if count_reply.count
    }


async def _is_unfinished_or_dead(store: JobStore, job: JobId) -> bool:
    """Tell whether a job is unfinished or dead, so that it may keep its place in a line."""
    status = await store.find(job)
    return status is not None and (status.state is State.DEAD or status.state not in ENDED)


def _build_delete_txn(entry: KeyValue) -> PendingTxn:
    """Build the transaction that deletes a line's entry, unless a retry has rewritten it."""
    return PendingTxn(
        (ops.modified(entry.key, "==", entry.mod_revision),), (ops.delete(entry.key),)
    )
