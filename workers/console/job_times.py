"""Estimates how long jobs wait and run, with a few small reads for any number of jobs."""

from collections.abc import Iterable, Sequence
from statistics import median

import msgspec

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.requests import SortOrder, SortTarget, TxnOp
from coord.workers.jobs.job import PRIORITY_MAX, decode_ending, decode_job, rank
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.queues import QueueView
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

QUEUES_MAX = 8  # only the queues with the most jobs are read
ENDED_JOBS = 4  # last ended jobs read of each queue; few, because their results may be large


class JobTimes(msgspec.Struct, frozen=True):
    """Age of the oldest ready job, and median running time of the last jobs; 0 for no jobs."""

    wait_ms: int = 0
    run_ms: int = 0


async def read_job_times(store: JobStore, queues: Iterable[QueueView]) -> JobTimes:
    """Read the oldest ready jobs and the last ended jobs of the busiest queues."""
    queues = list(queues)
    now_unix_ms = store.site.timer.now_unix_ms()
    ready = [
        # Within a priority, the oldest job comes first.
        ops.get(store.places.queue(queue).ready + rank(priority).encode(), prefix=True, limit=1)
        for queue in _busiest(queues, State.READY)
        for priority in range(PRIORITY_MAX + 1)
    ]
    ended = [
        ops.get(
            store.places.queue(queue).done,
            prefix=True,
            limit=ENDED_JOBS,
            sort_order=SortOrder.DESCEND,
            sort_target=SortTarget.MOD,
        )
        for queue in _busiest(queues, State.DONE)
    ]
    waits_ms = [
        now_unix_ms - max(job.created_unix_ms, job.due_unix_ms)
        for value in await _values(store, ready)
        if (job := decode_job(value)) is not None and job.created_unix_ms
    ]
    runs_ms = [
        ending.ended_unix_ms - ending.started_unix_ms
        for value in await _values(store, ended)
        if (ending := decode_ending(value)) is not None and ending.started_unix_ms
    ]
    return JobTimes(max(0, *waits_ms, 0), max(0, round(median(runs_ms))) if runs_ms else 0)


def _busiest(queues: Iterable[QueueView], state: State) -> list[str]:
    found = sorted(
        (queue for queue in queues if queue.counts[state]), key=lambda it: -it.counts[state]
    )
    return [queue.name for queue in found[:QUEUES_MAX]]


async def _values(store: JobStore, reads: Sequence[TxnOp]) -> list[bytes]:
    if not reads:
        return []
    try:
        replies = range_replies(await store.client.txn(success=reads))
    except Refused as error:
        if error.code is not ErrorCode.REPLY_TOO_LARGE:
            raise
        return []  # the charts are not worth a read of such large jobs
    return [kv.value for reply in replies for kv in reply.kvs]
