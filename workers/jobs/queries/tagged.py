"""Lists the jobs that have a tag.

The time for a lookup grows with the matches and the number of queues. The tags `schedule:...` and
`due:...` are not indexed, and every lookup reads the jobs that have more than eight tags.
"""

from collections.abc import AsyncGenerator, Iterable, Set

from coord.errors import ErrorCode, error_from
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries import queues as all_queues
from coord.workers.jobs.queries.listing import PAGE_JOBS
from coord.workers.jobs.queries.newest import search_newest
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State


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
