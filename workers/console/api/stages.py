"""The jobs of a stage, with their attempts, results and logs.

A pipeline keeps the outcomes of its jobs longer than their queues do, but not their arguments.
"""

from typing import Any, TypedDict

import msgspec
from starlette.requests import Request

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import only
from coord.workers.console.api.jobs import ShownAttempt, read_start_time, show_attempts
from coord.workers.console.api.live import LogText
from coord.workers.console.console import Console, console_of
from coord.workers.console.operation import After, operation
from coord.workers.errors import UnknownJob
from coord.workers.formatting.job_rows import JobRow, job_row
from coord.workers.formatting.job_text import attempts_of
from coord.workers.formatting.redaction import redacted
from coord.workers.functions.job_log import LogReader
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.encoded import describe_encoded_args
from coord.workers.jobs.job import JobId, plain_result
from coord.workers.jobs.queries.lookup import ended, find, range_replies
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.states import State
from coord.workers.pipelines.keys import group_of

PAGE_JOBS = 20
AttemptSpan = TypedDict("AttemptSpan", {"from": int, "to": int, "failed": bool})


class StageJob(JobRow):
    """A job of a stage, with the times of its finished attempts and of the running one."""

    started_unix_ms: int
    spans: list[AttemptSpan]


class StageJobDetails(StageJob):
    """A job of a stage, with its data and logs."""

    arguments: Any
    result: Any
    attempts: list[ShownAttempt]


class StageJobPage(msgspec.Struct):
    """A page of the jobs of a stage."""

    jobs: list[StageJob]
    after: str


@operation("GET /pipelines/{id}/stages/{stage}", name="list_stage_jobs")
async def list_jobs(request: Request, id: str, stage: str, after: After = "") -> StageJobPage:
    """Return a page of the jobs of a stage, with the times of their attempts."""
    console = console_of(request)
    group = group_of(id, stage)
    prefixes = (console.jobs.places.group_open(group), console.jobs.places.group_ended(group))
    start = ops.key_after(after.encode())
    reads = [
        ops.get(
            prefix + start, range_end=ops.prefix_end(prefix), limit=PAGE_JOBS + 1, keys_only=True
        )
        for prefix in prefixes
    ]
    replies = range_replies(await console.jobs.client.txn(success=reads))
    ids = sorted(_parse_job_id(kv) for reply in replies for kv in reply.kvs)

    async def read_summary(job_id: JobId) -> StageJob | None:
        status = await _find_stage_job(console, group, job_id)
        return await _summarize_job(console, status) if status else None

    return StageJobPage(
        jobs=[row for row in await with_each(ids[:PAGE_JOBS], read_summary) if row],
        after=str(ids[PAGE_JOBS - 1]) if ids[PAGE_JOBS:] else "",
    )


@operation(
    "GET /pipelines/{id}/stages/{stage}/jobs/{job}",
    name="show_stage_job",
)
async def show_job(request: Request, id: str, stage: str, job: str) -> StageJobDetails:
    """Return one job of a stage with its arguments, result and logs."""
    console = console_of(request)
    job_id = JobId.parse(job)
    status = await _find_stage_job(console, group_of(id, stage), job_id)
    if status is None:
        raise UnknownJob(job_id)
    return {
        **await _summarize_job(console, status),
        "arguments": status.args and redacted(describe_encoded_args(status.args)),
        "result": status.ending and redacted(plain_result(status.ending)),
        "attempts": show_attempts(status),
    }


@operation("GET /pipelines/{id}/stages/{stage}/jobs/{job}/log/full")
async def full_stage_log(request: Request, id: str, stage: str, job: str, index: int) -> LogText:
    """Return the same as `/jobs/{id}/log/full`, for as long as the pipeline is kept."""
    console = console_of(request)
    job_id = JobId.parse(job)
    status = await _find_stage_job(console, group_of(id, stage), job_id)
    if status is None:
        raise UnknownJob(job_id)
    reader = LogReader(console.jobs, status)
    is_known = 0 <= index < len(reader.attempts)
    return LogText((await reader.read_finished(index)).text if is_known else None)


def _parse_job_id(kv: KeyValue) -> JobId:
    return JobId.parse(kv.key.rpartition(b"/")[2].decode())


async def _find_stage_job(console: Console, group: str, job_id: JobId) -> JobStatus | None:
    """Find a job in its queue, or else the outcome that the stage's group has kept."""
    if status := await find(console.jobs.job_space, job_id):
        return status
    key = console.jobs.places.group_ended(group) + job_id.encode()
    kv = only(await console.jobs.client.get(key))
    return ended(job_id, kv) if kv else None


async def _summarize_job(console: Console, status: JobStatus) -> StageJob:
    """Return a job's list row, with the start and end times of its attempts."""
    return {
        **job_row(status),
        "started_unix_ms": await read_start_time(console, status)
        if status.state is State.RUNNING
        else 0,
        "spans": [
            {
                "from": attempt.started_unix_ms,
                "to": attempt.ended_unix_ms,
                "failed": bool(attempt.cause),
            }
            for attempt in attempts_of(status)
            if attempt.started_unix_ms and attempt.ended_unix_ms
        ],
    }
