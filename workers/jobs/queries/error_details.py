"""Reads the jobs of an error group for what its index lacks: first failures, and messages."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.secret_patterns import hide_secrets
from coord.workers.jobs.fields.tracebacks import short_headline
from coord.workers.jobs.job import HISTORY_MAX, Job, JobId, decode_job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.error_kinds import (
    TEXT_CHARS_MAX,
    is_retrying,
    kind_of,
    kind_of_error,
    last_failure,
)
from coord.workers.jobs.queries.error_groups import ErrorGroup, jobs_of
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State

LISTED_MAX = 256  # jobs of a group in one state
READ_MAX = 200  # jobs of all groups together, but at least one of each


class FirstFailure(NamedTuple):
    """When the jobs of a group first had their error, and whether all their attempts were seen."""

    unix_ms: int
    is_exact: bool


async def find_first_failures(
    job_space: JobSpace, groups: Sequence[ErrorGroup]
) -> list[FirstFailure]:
    """Return the first failure of each group, from the histories of its oldest jobs."""
    read_count = max(1, READ_MAX // max(1, len(groups)))

    async def find_first(group: ErrorGroup) -> FirstFailure:
        ids: list[JobId] = []
        for state, count in ((State.DEAD, group.dead), (State.LATER, group.retrying)):
            ids += (await jobs_of(job_space, group.id, LISTED_MAX, state=state))[0] if count else []
        ids.sort(key=lambda job_id: job_id.item[1:])  # by age; the first digit is the priority
        failures = [_first_failure(job) for job in await _read_jobs(job_space, ids[:read_count])]
        has_all = len(failures) >= group.dead + group.retrying
        return FirstFailure(
            min([group.first_unix_ms, *(first.unix_ms for first in failures if first.unix_ms)]),
            has_all and all(first.is_exact for first in failures),
        )

    return await with_each(groups, find_first)


def _first_failure(job: Job) -> FirstFailure:
    """Return when a job first failed with the kind of error that it has now."""
    last = last_failure(job)
    if last is job.failed_step:  # only the journal has the earlier attempts of a step
        return FirstFailure(last.ended_unix_ms, is_exact=last.number <= 1)
    kind = kind_of(job)
    for attempt in job.history:
        earlier_kind = kind_of_error(job.name, attempt.cause)
        # An attempt whose error was repeated has only its headline, and therefore no origin.
        if earlier_kind.text == kind.text and earlier_kind.origin in ("", kind.origin):
            if attempt is job.history[0] and len(job.history) == HISTORY_MAX and attempt.number > 1:
                # The history has lost the first attempts, which probably had the same error.
                return FirstFailure(job.started_unix_ms or attempt.ended_unix_ms, is_exact=False)
            return FirstFailure(attempt.ended_unix_ms, is_exact=attempt.ended_unix_ms > 0)
    return FirstFailure(0, is_exact=False)


def is_waiting_for_retry(status: JobStatus) -> bool:
    """Tell whether a job is delayed because its last attempt, or that of a step, has failed."""
    return status.state is State.LATER and status.job is not None and is_retrying(status.job)


def message_of(job: Job) -> str:
    """Return the line of a job's last error, without secrets. It tells a kind's variants apart."""
    return hide_secrets(short_headline(last_failure(job).cause, TEXT_CHARS_MAX))


async def count_messages(
    job_space: JobSpace, group_id: str, states: Iterable[State], until_unix_ms: int
) -> dict[str, int]:
    """Count the messages of a group's first DEAD or LATER jobs; the most frequent first."""
    lines = Counter[str]()
    for state in states:
        ids, _ = await jobs_of(job_space, group_id, LISTED_MAX, "", until_unix_ms, state=state)
        lines.update(map(message_of, await _read_jobs(job_space, ids)))
    return dict(lines.most_common())


async def _read_jobs(job_space: JobSpace, ids: Sequence[JobId]) -> list[Job]:
    """Return those jobs that still exist, and that the user may read."""
    keys = [
        place + job_id.item.encode()
        for job_id in ids
        for queue_keys in [job_space.places.queue(job_id.queue)]
        for place in (queue_keys.dead, queue_keys.later)
    ]
    with if_permitted():
        kvs = filter(None, await read_keys(job_space.client, keys))
        return [job for kv in kvs if (job := decode_job(kv.value))]
    return []
