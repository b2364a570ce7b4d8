"""Searches the jobs of several queues, with a bounded amount of work per call.

After SCANNED_MAX jobs, the search returns with the position to continue from. A page without
results may therefore be followed by others. One call reads at one revision, so a job that changes
its state meanwhile is found exactly once.
"""

from collections.abc import AsyncIterator, Callable, Iterable, Sequence, Set
from itertools import product

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.interfaces import UntilCompacted
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.job import outcome_prefix
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.listing import Page, found_at, place_of
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import ENDED, State

SCANNED_MAX = 2_000  # jobs read per search
READ_AT_ONCE = 200
PLACES: tuple[frozenset[State], ...] = (
    frozenset({State.RUNNING}),
    frozenset({State.READY}),
    frozenset({State.PARKED}),
    frozenset({State.LATER}),
    frozenset({State.DEAD}),
    frozenset({State.DONE, State.CANCELLED, State.EXPIRED}),
)
"""States that share one place, in the order in which they are searched."""


async def search(
    job_space: JobSpace,
    queues: Iterable[str],
    states: Set[State],
    wanted: Callable[[JobStatus], bool],
    limit: int,
    after: str = "",
    may_match: Callable[[KeyValue], bool] = lambda kv: True,
) -> Page:
    """Return a page of matching jobs: queue by queue, running jobs first, ended ones last.

    Waiting jobs are in the order in which they will run, ended ones newest first.

    Args:
        job_space: the space to search.
        queues: the names of the queues, in ascending order.
        states: the states to search.
        wanted: returns whether a job matches.
        limit: maximum number of jobs per page.
        after: `after` of the previous page. A page with a non-empty `after` is not the last, even
            if it has no jobs.
        may_match: a quick test of a stored job, which saves decoding it.

    Raises:
        Misuse: `after` is not from a page, or the name of a queue is invalid.
    """
    cursor = _parse_cursor(after)
    queues = list(queues)
    while True:
        with UntilCompacted():
            revision = (await job_space.client.txn()).revision
            return await _search_at(
                job_space=job_space,
                revision=revision,
                queues=queues,
                states=states,
                wanted=wanted,
                may_match=may_match,
                limit=limit,
                cursor=cursor,
            )


async def find_all(
    job_space: JobSpace,
    queues: Sequence[str],
    states: Set[State],
    wanted: Callable[[JobStatus], bool],
) -> list[JobStatus]:
    """Return all matching jobs at one revision, however many have to be read."""
    while True:
        with UntilCompacted():
            revision = (await job_space.client.txn()).revision
            return [
                status
                for queue, place in product(queues, (place for place in PLACES if place & states))
                async for status, _ in _scan_place(
                    job_space=job_space,
                    queue=queue,
                    states=place,
                    after="",
                    value_prefix=b"",
                    revision=revision,
                )
                if status and status.state in states and wanted(status)
            ]


async def _search_at(
    job_space: JobSpace,
    revision: int,
    queues: Iterable[str],
    states: Set[State],
    wanted: Callable[[JobStatus], bool],
    may_match: Callable[[KeyValue], bool],
    limit: int,
    cursor: tuple[str, int, str],
) -> Page:
    """Do `search` at one revision, continuing after a parsed cursor."""
    jobs: list[JobStatus] = []
    scanned = 0
    for queue in queues:
        for number, place in enumerate(PLACES):
            if (queue, number) < cursor[:2] or not states & place:
                continue
            start = cursor[2] if (queue, number) == cursor[:2] else ""
            value_prefix = outcome_prefix(states & place)
            async for status, position in _scan_place(
                job_space=job_space,
                queue=queue,
                states=place,
                after=start,
                value_prefix=value_prefix,
                revision=revision,
                may_match=may_match,
            ):
                scanned += 1
                if status and status.state in states and wanted(status):
                    jobs.append(status)
                if len(jobs) == limit or scanned == SCANNED_MAX:
                    return Page(tuple(jobs), f"{queue}/{number}/{position}")
    return Page(tuple(jobs), "")


async def _scan_place(
    job_space: JobSpace,
    queue: str,
    states: frozenset[State],
    after: str,
    value_prefix: bytes,
    revision: int,
    may_match: Callable[[KeyValue], bool] = lambda kv: True,
) -> AsyncIterator[tuple[JobStatus | None, str]]:
    """Yield the jobs of one place, or None if one cannot match, each with its position."""
    prefix = place_of(job_space, queue, next(iter(states)))
    start = prefix
    end = ops.prefix_end(prefix)
    order = SortOrder.NONE
    if states <= ENDED:
        end = prefix + after.encode() if after else end
        order = SortOrder.DESCEND
    elif after:
        start = ops.key_after(prefix + after.encode())
    async for page in Pages(
        job_space.client,
        start,
        end,
        limit=READ_AT_ONCE,
        sort_order=order,
        value_prefix=value_prefix,
        revision=revision,
    ):
        for kv in page.kvs:
            status = found_at(queue, states, prefix, kv) if may_match(kv) else None
            yield status, kv.key.removeprefix(prefix).decode()


def _parse_cursor(after: str) -> tuple[str, int, str]:
    """Split `after` into a queue, an index into PLACES, and a position in that place."""
    if not after:
        return "", 0, ""
    queue, _, rest = after.partition("/")
    number, _, place = rest.partition("/")
    if not number.isdecimal() or not place:
        raise error_from(
            ErrorCode.INVALID_OPTION,
            f"after {after!r:.200}: must be the `after` value of the previous page",
        )
    return queue, int(number), place
