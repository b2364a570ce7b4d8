"""Lists the jobs that have a tag.

The time for a lookup grows with the matches and the number of queues. The tags `schedule:...` and
`due:...` are not indexed, and every lookup reads the jobs that have more than eight tags.
"""

from collections.abc import AsyncGenerator, Iterable, Set
from itertools import batched, compress, groupby
from operator import not_

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.jobs.families.index import job_id_in
from coord.workers.jobs.job import JobOutcome
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.tag_index import buckets_to_read
from coord.workers.jobs.lifecycle.tagged_parents import decode_tagged_parent, tagged_parents_prefix
from coord.workers.jobs.queries import queues as all_queues
from coord.workers.jobs.queries.listing import PAGE_JOBS
from coord.workers.jobs.queries.lookup import find_all
from coord.workers.jobs.queries.newest import search_newest
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

_FOUND_AT_ONCE = 64


def check_tag(tag: str) -> None:
    """Raise Misuse if a tag is empty or not a string, because it must not stand for all jobs."""
    if not (tag and isinstance(tag, str)):
        raise error_from(ErrorCode.INVALID_OPTION, f"tag {tag!r:.100}: must be a non-empty string")


async def every_tagged(
    job_space: JobSpace, tag: str, queues: Iterable[str] = (), states: Set[State] = frozenset(State)
) -> AsyncGenerator[JobStatus]:
    """Yield each job with a tag once, newest first; without `queues`, those of all queues.

    Raises:
        Misuse: the tag is empty, or not a string.
    """
    check_tag(tag)
    names = list(queues) or await all_queues.queues(job_space)
    after = ""
    while True:
        page = await search_newest(
            job_space, names, states, lambda _: True, PAGE_JOBS, after, tag=tag
        )
        for status in page.jobs:
            yield status
        if not (after := page.after):
            return


async def is_in_use(job_space: JobSpace, tag: str, queues: Iterable[str]) -> bool:
    """Tell whether the indexes list a job with exactly this tag, and at most eight tags."""
    places = job_space.places
    for bucket in buckets_to_read(tag)[:1]:
        for prefixes in (
            [places.queue(queue).tags + bucket for queue in queues],
            [tagged_parents_prefix(places, bucket)],
        ):
            reads = [ops.get(prefix, prefix=True, limit=1, keys_only=True) for prefix in prefixes]
            with if_permitted():
                if any(reply.kvs for reply in await read_each(job_space.client, reads)):
                    return True
    return False


async def read_forgotten_parents(job_space: JobSpace, tag: str) -> list[JobStatus]:
    """Return the tagged jobs that have started others, and have since expired or were deleted.

    Each has the state DONE, and an outcome with only the fields of its `TaggedParent`. A role for
    some queues gets none.
    """
    forgotten: list[JobStatus] = []
    with if_permitted():
        for bucket in buckets_to_read(tag):
            prefix = tagged_parents_prefix(job_space.places, bucket)
            async for page in Pages(job_space.client, prefix, limit=PAGE_JOBS):
                parents = [status for status in map(_as_status, page.kvs) if tag in status.tags]
                for _, group in groupby(parents, lambda status: status.id.queue):
                    for some in batched(group, _FOUND_AT_ONCE, strict=False):
                        stored = await find_all(job_space, [status.id for status in some])
                        forgotten += compress(some, map(not_, stored))
    return forgotten


def _as_status(record: KeyValue) -> JobStatus:
    parent = decode_tagged_parent(record.value)
    outcome = JobOutcome(
        State.DONE,
        parent.name,
        created_unix_ms=parent.created_unix_ms,
        tags=parent.tags,
        _branch=parent.branch,
    )
    return JobStatus(job_id_in(record), State.DONE, record, ending=outcome)
