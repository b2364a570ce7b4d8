"""Finds dead jobs whose retry would overwrite the data of a newer job of their partition."""

from collections.abc import Sequence

from coord.workers.gates.partition_reads import find_partitioned_queues
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.partition_records import mark_key, record_key
from coord.workers.jobs.queries.newer_jobs import read_position
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

CHECKED_MAX = 500  # for each queue; the console repeats the check every few seconds


async def superseded_among(job_space: JobSpace, dead: Sequence[JobStatus]) -> list[JobStatus]:
    """Return the jobs for whose partition a newer job has succeeded."""

    async def has_newer_success(status: JobStatus) -> bool:
        assert status.job is not None
        with if_permitted():
            mark = mark_key(record_key(job_space.places, status.id, status.job))
            if not status.job.latest_wins and (await job_space.client.get(mark)).kvs:
                return False  # it adds to its partition
            position = await read_position(
                job_space.client, job_space.places, status.id, status.job
            )
            return position.has_newer_success
        return False

    candidates = [status for status in dead if status.job and status.job.partition]
    answers = await with_each(candidates, has_newer_success)
    return [status for status, answer in zip(candidates, answers, strict=True) if answer]


async def replay_risk(store: JobStore, queue: str) -> str:
    """Return why replaying all dead jobs of a queue could restore old data; "" if it cannot."""
    with if_permitted():
        if not await find_partitioned_queues(store.client, store.places, [queue]):
            return ""
        page = await store.list(queue, State.DEAD, CHECKED_MAX)
        unprotected = [status for status in page.jobs if status.job and not status.job.latest_wins]
        if superseded := await superseded_among(store.job_space, unprotected):
            return f"{superseded[0].id} is superseded by a newer job of its partition"
        if page.after and unprotected:
            return "some may be superseded by newer jobs of their partitions"
    return ""
