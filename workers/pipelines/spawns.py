"""Jobs that a running job adds to its own stage, or to a later stage that its stage feeds.

They are added in the transaction that completes the running job, so a stage never seems to have
ended while jobs are still being added. If they are too many for that, their fan-out keeps the stage
open. Jobs for a later stage are stored as a page, and wait for its gate.
"""

from collections.abc import Sequence

import msgspec

from coord.client import ops
from coord.errors import ErrorCode, error_from
from coord.protocol.requests import TxnOp
from coord.workers.jobs.calls.new_job import NewJob, WhenTaken
from coord.workers.jobs.fields.fillings import digest_in, template_hash
from coord.workers.jobs.fields.headers import (
    APPLICATION,
    LENT_KEY,
    SCHEDULE_RULE,
    STAGE_KEY,
    without_costs,
)
from coord.workers.jobs.fields.type_notes import without_notes
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import inherit_run
from coord.workers.pipelines.keys import KEYED_PAGES, PipelinePlaces, group_of, stage_of
from coord.workers.pipelines.run import encode
from coord.workers.pipelines.spec import JobTemplate


def joined(own: Job, job: Job, stage: str = "", when_taken: WhenTaken = WhenTaken.REJECT) -> Job:
    """Return a job as a member of the group it is added to, with the headers of the running job.

    Args:
        own: the running job.
        job: the job to add.
        stage: a stage of its pipeline; "" for its own group, if it has one.
        when_taken: the policy of its key. The wait for a stage is a debounced job's quiet time.

    Raises:
        Misuse: the running job is not in a pipeline, its stage does not feed the given one, or the
            new job is delayed, which is not possible for a job that waits for a stage.
    """
    if own.headers:
        # Notes and costs describe only its own arguments.
        inherited_headers = without_costs(without_notes(own.headers))
        inherited_headers.pop(SCHEDULE_RULE, None)
        inherited_headers.pop(STAGE_KEY, None)
        inherited_headers.pop(LENT_KEY, None)
        inherited_headers.pop(APPLICATION, None)
        job = inherit_run(
            own, msgspec.structs.replace(job, headers=inherited_headers | job.headers)
        )
    if not stage or group_ends_in(own.group, stage):
        group = "" if own.has_parent else own.group
        note = own._stage_note and own._stage_note.for_spawned_job()
        return msgspec.structs.replace(job, group=group, feeds=own.feeds, _stage_note=note)
    pipeline_and_stage = stage_of(own.group)
    if pipeline_and_stage is None:
        raise _build_error(
            f"job {own.name!r} is not in a pipeline, so it cannot add to stage {stage!r}"
        )
    if stage not in own.feeds:
        fed = ", ".join(own.feeds) or "none"
        own_stage = pipeline_and_stage[1]
        raise _build_error(f"stage {own_stage!r} does not feed {stage!r}; it feeds: {fed}")
    if job.due_unix_ms and when_taken is not WhenTaken.DEBOUNCE:
        raise _build_error(
            f"a job added to stage {stage!r} starts with that stage, and cannot be delayed"
        )
    return msgspec.structs.replace(job, group=group_of(pipeline_and_stage[0], stage))


def group_ends_in(group: str, stage: str) -> bool:
    """Tell whether a group belongs to a stage with this name."""
    pipeline_and_stage = stage_of(group)
    return pipeline_and_stage is not None and pipeline_and_stage[1] == stage


def fed_pages(places: Places, job: Job) -> list[bytes]:
    """Return the prefixes of the pages of the later stages that a job may add to."""
    pipeline_and_stage = stage_of(job.group)
    return (
        [PipelinePlaces(places).pages(pipeline_and_stage[0], stage) for stage in job.feeds]
        if pipeline_and_stage
        else []
    )


def add_to_later_stages(
    places: Places, own_group: str, spawned: Sequence[NewJob]
) -> tuple[list[NewJob], list[TxnOp]]:
    """Return the spawned jobs to enqueue now, and operations that add the rest to their stages."""
    immediate_jobs: list[NewJob] = []
    staged_jobs: dict[object, NewJob] = {}
    for index, new_job in enumerate(spawned):
        if new_job.job.group in ("", own_group):
            immediate_jobs.append(new_job)
            continue
        page = (new_job.job.group, new_job.job.unique or index)
        if page not in staged_jobs or new_job.when_taken.prefers_later:
            staged_jobs[page] = new_job
    return immediate_jobs, [
        adding(places, new_job.queue, new_job.priority, new_job.job, new_job.when_taken)
        for new_job in staged_jobs.values()
    ]


def adding(
    places: Places, queue: str, priority: int, job: Job, when_taken: WhenTaken = WhenTaken.REJECT
) -> TxnOp:
    """Build the operation that adds a job from `joined` to a later stage's stored pages.

    A job with a unique key is stored under that key, so that the stage gets one job per key. Its
    page only refers to it, and keeps the position of the first call. Different argument values that
    produce the same key get separate jobs.
    """
    pipeline_and_stage = stage_of(job.group)
    assert pipeline_and_stage is not None, "joined gave it a stage"
    pages_prefix = PipelinePlaces(places).pages(*pipeline_and_stage)
    call = JobTemplate.of(queue, priority, job)
    encoded_call = encode((msgspec.structs.replace(call, retry_for_ms=job.retry_for_ms),))
    if not job.unique:
        return ops.put(pages_prefix + b"s", encoded_call, sequence=True)
    name = KEYED_PAGES + job.unique.encode()

    def build_keyed_ops(name: bytes) -> list[TxnOp]:
        put = ops.put(pages_prefix + name, encoded_call)
        page = ops.put(pages_prefix + b"s", name, sequence=True)
        # Concurrent jobs may add the same key. Testing for it inside the transaction ensures that
        # only the first of them appends a page.
        if when_taken.prefers_later:
            return [ops.txn([ops.missing(put.key)], [page]), put]
        return [ops.txn([ops.missing(put.key)], [page, put])]

    if not (digest := digest_in(job.key_filling)):
        return ops.txn((), build_keyed_ops(name))
    # The first values keep the plain name, under which calls without a digest look for them.
    digest_key = pages_prefix + name + f".{template_hash(digest)}".encode()
    separate_ops = build_keyed_ops(name + f".{digest}".encode())
    return ops.txn(
        [ops.value(digest_key, "!=", digest)],
        separate_ops,
        [*build_keyed_ops(name), ops.put(digest_key, digest)],
    )


def _build_error(detail: str) -> Exception:
    return error_from(ErrorCode.INVALID_OPTION, detail)
