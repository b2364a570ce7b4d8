"""Finds out whether a job cannot continue before a claimed job frees its order key.

A job is blocked if it has that order key, if the first job of its own order key is blocked, or if
it is a durable function that waits for a blocked job without a timeout.

A scheduled job runs without its unique key if the key's holder is blocked in this way. The two can
then overlap if something else ends the holder's wait, such as a signal or a cancellation. A job
with a debounce key never runs concurrently with another job of that key.
"""

from collections.abc import Iterable
from itertools import groupby

from coord.recipes.parts.interfaces import only
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.calls.order import first_in_line, order_limit, width_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.durable import FlowKeys, decode_awaited
from coord.workers.jobs.queries.lookup import find_all
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import ENDED, State


class BlockedJobs:
    """One search for jobs that wait for the order key with the given limit."""

    def __init__(self, job_space: JobSpace, limit: str) -> None:
        self._job_space = job_space
        self._limit = limit
        self._known: dict[JobId, bool] = {}

    async def includes(self, status: JobStatus) -> bool:
        """Tell whether a job is blocked."""
        if status.id not in self._known:
            self._known[status.id] = False  # ends the search in a cycle of other jobs
            self._known[status.id] = await self._is_blocked(status)
        return self._known[status.id]

    async def _is_blocked(self, status: JobStatus) -> bool:
        job = status.job
        if job is None or status.state in ENDED:
            return False
        limit = order_limit(job)
        if limit == self._limit:
            return True
        client, places = self._job_space.client, self._job_space.places
        if job.is_durable and status.state is State.LATER and job.due_unix_ms == UNIX_MS_MAX:
            awaited = only(await client.get(FlowKeys(places, status.id).awaited))
            # The function continues when all jobs of any one list have ended.
            lists = decode_awaited(awaited.value) if awaited else []
            return bool(lists) and all([await self._includes_any(job_ids) for job_ids in lists])
        if limit and width_of(limit) == 1 and status.state is State.PARKED:
            first = await first_in_line(client, places, limit)
            return first is not None and await self._includes_any([first])
        return False

    async def _includes_any(self, job_ids: Iterable[JobId]) -> bool:
        for _, in_queue in groupby(sorted(job_ids), key=lambda job_id: job_id.queue):
            for status in await find_all(self._job_space, list(in_queue)):
                if status and await self.includes(status):
                    return True
        return False
