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
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.calls.order import job_in_line
from coord.workers.jobs.job import JobId
from coord.workers.jobs.lifecycle.transitions import Move
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore
from coord.workers.steward.chore import Tenure, make_moves

LINES_MAX = 200  # per call


async def remove_orphans(tenure: Tenure, timer: Timer, limits: Sequence[str]) -> list[str]:
    """Delete the first entry of each of these lines if it stands for no job; return those lines.

    Raises:
        NotLeader: the term is over.
    """
    if not limits:
        return []
    reads = [ops.get(tenure.places.line(limit), prefix=True, limit=1) for limit in limits]
    found = zip(limits, map(only, (await tenure.client.txn(success=reads)).replies), strict=True)
    firsts = {limit: kv for limit, kv in found if kv is not None}
    jobs: dict[str, JobId] = {}
    for limit, kv in firsts.items():
        with suppress(Misuse):  # what is no entry is deleted too
            jobs[limit] = job_in_line(kv)
    store = JobStore(tenure.client, tenure.places, timer)
    there = await _waiting(tenure, list(jobs.values()))
    orphans = {
        limit: kv
        for limit, kv in firsts.items()
        if limit not in jobs or not (jobs[limit] in there or await _is_there(store, jobs[limit]))
    }
    await make_moves(tenure, list(map(_deleting, orphans.values())))
    return list(orphans)


async def _waiting(tenure: Tenure, jobs: Sequence[JobId]) -> set[JobId]:
    """Return those jobs that are in one of the usual places; one read finds almost all."""
    keys = [
        (job, place + job.item.encode())
        for job in jobs
        for at in [tenure.places.queue(job.queue)]
        for place in (at.parked, at.later, at.dead)
    ]
    reply = await tenure.client.txn(success=[ops.get(key, count_only=True) for _, key in keys])
    return {job for (job, _), each in zip(keys, range_replies(reply), strict=True) if each.count}


async def _is_there(store: JobStore, job: JobId) -> bool:
    found = await store.find(job)
    return found is not None and (found.state is State.DEAD or found.state not in ENDED)


def _deleting(entry: KeyValue) -> Move:
    return Move((ops.modified(entry.key, "==", entry.mod_revision),), (ops.delete(entry.key),))
