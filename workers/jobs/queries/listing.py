"""Lists the jobs of a queue, in pages of bounded size."""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Set
from heapq import nlargest
from itertools import groupby

from attrs import frozen

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.paging import Pages, read_page
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job import JobId, is_done, outcome_prefix
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import ended, holder_of, status_from_key
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State

PAGE_JOBS = 500  # per read; jobs can be large
PAGE_JOBS_MAX = 4_000  # per read, if earlier pages had no matching job
_OUTCOME_STATES = frozenset({State.DONE, State.CANCELLED, State.EXPIRED})


@frozen
class Page:
    """One page of jobs. Pass `after` to get the next page; it is "" on the last page."""

    jobs: tuple[JobStatus, ...]
    after: str


async def list_jobs(job_space: JobSpace, queue: str, state: State, limit: int, after: str) -> Page:
    """Return a page of a queue's jobs of one state; see `JobStore.list`."""
    jobs: list[JobStatus] = []
    async for status, cursor in _scan(job_space, queue, {state}, after):
        if len(jobs) == limit:
            return Page(tuple(jobs), after)
        jobs.append(status)
        after = cursor
    return Page(tuple(jobs), "")


async def every_job(job_space: JobSpace, queue: str, state: State) -> AsyncIterator[JobStatus]:
    """Yield a queue's jobs of one state; each page is as of the time when it is read."""
    async for status, _ in _scan(job_space, queue, {state}, ""):
        yield status


async def first_jobs(
    job_space: JobSpace,
    queue: str,
    states: Iterable[State],
    limit: int,
    wanted: Callable[[JobStatus], bool],
) -> list[JobStatus]:
    """Return the first matching jobs of a queue: all of one state, then those of the next.

    The states of ended jobs share one place, which is read only once for all of them.
    """
    jobs: list[JobStatus] = []
    for _, group in groupby(states, key=lambda state: place_of(job_space, queue, state)):
        jobs_by_state: dict[State, list[JobStatus]] = {state: [] for state in group}
        first_state = next(iter(jobs_by_state))
        searched_states = set(jobs_by_state)
        remaining_count = limit - len(jobs)
        if not remaining_count:
            break
        listed_ids = {status.id for status in jobs}  # these may have changed state since
        async for status, _ in _scan(job_space, queue, searched_states, "", remaining_count):
            if status.id not in listed_ids and wanted(status):
                jobs_by_state[status.state].append(status)
                if len(jobs_by_state[status.state]) == remaining_count:
                    searched_states.discard(status.state)
                if first_state not in searched_states:
                    break
        jobs += [*state_jobs for state_jobs in jobs_by_state.values()][:remaining_count]
    return jobs


async def newest_jobs(
    job_space: JobSpace,
    queues: Iterable[str],
    states: Set[State],
    limit: int,
    wanted: Callable[[JobStatus], bool],
) -> list[JobStatus]:
    """Return the matching jobs that were enqueued last, newest first; the states share a place."""
    jobs: list[JobStatus] = []
    for queue in queues:
        prefix = place_of(job_space, queue, next(iter(states)))
        end: bytes | None = ops.prefix_end(prefix)
        while end is not None:  # once for each priority with that many jobs
            # Keys sort by priority, then by age. Once a priority has yielded `limit` jobs, the scan
            # restarts below that priority's keys.
            pages = Pages(
                job_space.client,
                prefix,
                end,
                limit=min(limit, PAGE_JOBS),
                most=PAGE_JOBS_MAX,
                sort_order=SortOrder.DESCEND,
                value_prefix=outcome_prefix(states),
            )
            end = None
            by_rank = Counter[bytes]()
            async for page in pages:
                for kv in page.kvs:
                    if (status := found_at(queue, states, prefix, kv)) and wanted(status):
                        jobs.append(status)
                        by_rank[kv.key[: len(prefix) + 1]] += 1
                if not page.more:
                    continue
                rank = page.kvs[-1].key[: len(prefix) + 1]
                if by_rank[rank] >= limit:  # skip the older jobs of this priority
                    end = rank
                    break
            jobs = nlargest(limit, jobs, key=lambda status: status.id.item[1:])
    return jobs


async def _scan(
    job_space: JobSpace, queue: str, states: Set[State], after: str, page_jobs: int = PAGE_JOBS
) -> AsyncIterator[tuple[JobStatus, str]]:
    """Yield (job, cursor) for the jobs in states that share one key prefix.

    The caller may remove states from `states` during the iteration, except the last one.
    """
    prefix = place_of(job_space, queue, next(iter(states)))
    end = ops.prefix_end(prefix)
    start = prefix + after.encode() + b"\0" if after else prefix
    has_more = True
    limit = min(page_jobs, PAGE_JOBS)
    while has_more:
        reply, limit = await read_page(
            job_space.client, start, end, limit, value_prefix=outcome_prefix(states)
        )
        has_no_match = True
        for kv in reply.kvs:
            status = found_at(queue, states, prefix, kv)
            if status is not None:
                has_no_match = False
                yield status, kv.key.removeprefix(prefix).decode()
        has_more = reply.more
        if has_more:
            start = reply.kvs[-1].key + b"\0"
            limit = min(2 * limit, PAGE_JOBS_MAX) if has_no_match else limit


def place_of(job_space: JobSpace, queue: str, state: State) -> bytes:
    """Return the key prefix for a queue's jobs of one state.

    Raises:
        Misuse: the name of the queue or the state is invalid.
    """
    queue_keys = job_space.places.queue(check_name("queue", queue))
    places = {
        State.READY: queue_keys.ready,
        State.RUNNING: queue_keys.held,
        State.LATER: queue_keys.later,
        State.PARKED: queue_keys.parked,
        State.DEAD: queue_keys.dead,
        State.DONE: queue_keys.done,
        State.CANCELLED: queue_keys.done,
        State.EXPIRED: queue_keys.done,
    }
    # A label would find its state in `places`, but bypass the callers' checks with `is`.
    if type(state) is not State:
        allowed = ", ".join(map(str, places))
        raise error_from(ErrorCode.INVALID_OPTION, f"state {state!r:.100}: {allowed}")
    return places[state]


def found_at(queue: str, states: Set[State], prefix: bytes, kv: KeyValue) -> JobStatus | None:
    """Return the job in a key under `prefix`; None if it is in none of these states."""
    if states <= _OUTCOME_STATES:
        if State.DONE not in states and is_done(kv.value):
            return None
        status = ended(JobId(queue, kv.key.removeprefix(prefix).decode()), kv)
        return status if status.state in states else None
    (state,) = states
    worker = holder_of(prefix, kv.key) if state is State.RUNNING else ""
    return status_from_key(JobId(queue, kv.key.rpartition(b"/")[2].decode()), state, kv, worker)
