"""Skips the parked jobs whose wait is intended, to find a job that waits without reason.

A wait is declared by the pause of a limit, or by the time for which the first job of an order key
waits: a delay, a snooze or a sleep. A retry declares nothing for the jobs behind it.
"""

from collections.abc import Iterable, Mapping, Sequence

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import Pages, read_each, read_keys
from coord.workers.doctor.backlog import HORIZON_MS, HOUR_MS, PATIENCE_MS, waiting_since
from coord.workers.jobs.calls.order import job_in_line, line_limit_in
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.error_kinds import is_retrying
from coord.workers.limits.pauses import length_ms
from coord.workers.limits.store import LimitView

PILE_JOBS = 1_000  # this many jobs count as a backlog even if their waits are declared
_PAGE_JOBS = 100


async def read_pauses(job_space: JobSpace, limits: Iterable[LimitView]) -> dict[str, int]:
    """Return the pause length in ms of each paused limit with waiting jobs.

    Lengths are capped at `HORIZON_MS`.
    """
    names = [limit.name for limit in limits if limit.is_paused and limit.waiting_count]
    reads = [ops.get(job_space.places.pauses(name), prefix=True) for name in names]
    return {
        name: min(HORIZON_MS, max(map(length_ms, reply.kvs), default=0))
        for name, reply in zip(names, await read_each(job_space.client, reads), strict=True)
    }


def pause_ms(job: Job, pauses: Mapping[str, int]) -> int:
    """Return the length of the longest pause that holds a job back; 0 if none does."""
    return max((pauses.get(name, 0) for name in job.limits), default=0)


def line_of(kv: KeyValue) -> bytes:
    """Return the key prefix of a job's "line": the jobs with its queue, state and priority."""
    return kv.key[: kv.key.rindex(b"/") + 2]


class DeclaredWaits:
    """The intended waits in a job space at one time. A "head" is the first job of a line."""

    def __init__(self, job_space: JobSpace, pauses: Mapping[str, int], now_unix_ms: int) -> None:
        self._job_space = job_space
        self._pauses = pauses
        self._now_unix_ms = now_unix_ms
        self._first_job_times: dict[str, int] = {}
        """For each order key that was read, until when its first job waits, or has waited."""

    async def find_replacements(
        self, heads: Sequence[tuple[KeyValue, Job]]
    ) -> dict[bytes, KeyValue | None]:
        """Map the key of each first job with a declared wait to the job to check instead.

        The value is None if no job behind it needs to be checked.
        """
        overdue_jobs = [
            (kv, job) for kv, job in heads if job.limits and self._is_old(waiting_since(job))
        ]
        await self._read_first_job_times(job for _, job in overdue_jobs)
        declared_heads = [kv for kv, job in overdue_jobs if self._is_declared(job)]
        substitutes = await with_each(declared_heads, self._find_undeclared_behind)
        return {
            kv.key: substitute for kv, substitute in zip(declared_heads, substitutes, strict=True)
        }

    async def _find_undeclared_behind(self, head: KeyValue) -> KeyValue | None:
        """Return an overdue job behind `head` whose wait is not declared, or None.

        After `PILE_JOBS` jobs the search stops, and returns `head` itself.
        """
        scanned_count = 0
        async for page in Pages(self._job_space.client, line_of(head), limit=_PAGE_JOBS):
            jobs = [(kv, job) for kv in page.kvs if (job := decode_job(kv.value))]
            overdue_jobs = [(kv, job) for kv, job in jobs if self._is_old(waiting_since(job))]
            await self._read_first_job_times(job for _, job in overdue_jobs)
            if undeclared := [
                kv_and_job for kv_and_job in overdue_jobs if not self._is_declared(kv_and_job[1])
            ]:
                return min(undeclared, key=lambda kv_and_job: waiting_since(kv_and_job[1]))[0]
            if jobs and not self._is_old(jobs[-1][1].created_unix_ms):
                break
            scanned_count += len(page.kvs)
            if scanned_count >= PILE_JOBS:
                return head
        return None

    def _is_old(self, since_unix_ms: int) -> bool:
        """Tell whether a time is known, and at least `PATIENCE_MS` ago."""
        return 0 < since_unix_ms <= self._now_unix_ms - PATIENCE_MS

    def _is_declared(self, job: Job) -> bool:
        """Tell whether a paused limit or the first job of its order key explains a job's wait."""
        since = waiting_since(job)
        now = self._now_unix_ms
        # A pause cannot explain a wait that is longer than the pause itself.
        if now - since < pause_ms(job, self._pauses) + PATIENCE_MS:
            return True
        until = self._first_job_times.get(line_limit_in(job.limits), 0)
        return since < until <= since + HORIZON_MS and now < until + HOUR_MS

    async def _read_first_job_times(self, jobs: Iterable[Job]) -> None:
        """Cache the scheduled time of the first job of each order key that `jobs` use."""
        client = self._job_space.client
        places = self._job_space.places
        limits = sorted({line_limit_in(job.limits) for job in jobs} - {"", *self._first_job_times})
        lines = await read_each(
            client, [ops.get(places.line(limit), prefix=True, limit=1) for limit in limits]
        )
        limits_by_key = {
            place + first_job.item.encode(): limit
            for limit, line in zip(limits, lines, strict=True)
            for first_job in map(job_in_line, line.kvs)
            for queue in [places.queue(first_job.queue)]
            for place in (queue.later, queue.parked, queue.ready)
        }
        scheduled_times = dict.fromkeys(limits, 0)
        for kv in filter(None, await read_keys(client, [*limits_by_key])):
            if (job := decode_job(kv.value)) and not is_retrying(job):
                scheduled_times[limits_by_key[kv.key]] = job.due_unix_ms
        self._first_job_times |= scheduled_times
