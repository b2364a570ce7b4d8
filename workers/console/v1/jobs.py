"""Operations that enqueue, signal and cancel jobs."""

from collections.abc import Sequence
from typing import Annotated, Any

import msgspec
from starlette.requests import Request

from coord.workers.console.api.enqueue import StartBody, enqueue_jobs
from coord.workers.console.api.flows import SignalBody, StoredSignal, send_signal
from coord.workers.console.console import console_of
from coord.workers.console.idempotency import IdempotencyKey, Receipts, write_once
from coord.workers.console.v1.job_results import Id, JobState
from coord.workers.console.v1.operation import Body, JsonObject, Operation
from coord.workers.console.v1.options import Options
from coord.workers.interfaces import JobClient
from coord.workers.jobs.job import JobId

BATCH_JOBS_MAX = 1_000


class NewJob(Body, frozen=True):
    """A call of the job function `name`, with its arguments by name."""

    name: Annotated[str, msgspec.Meta(examples=["total"])]
    args: JsonObject = msgspec.field(default_factory=dict)
    options: Options = msgspec.field(default_factory=Options)


class NewJobs(Body, frozen=True):
    """Jobs to enqueue in order."""

    jobs: Annotated[list[NewJob], msgspec.Meta(max_length=BATCH_JOBS_MAX)]


class EnqueuedJob(msgspec.Struct):
    """The id of the job. `warnings` are for people, such as about a queue without workers."""

    id: str
    warnings: list[str]


class EnqueuedJobs(msgspec.Struct):
    """The ids of the jobs, in the order of the request."""

    ids: list[str]
    warnings: list[str]


class JobSignal(Body, frozen=True):
    """A signal. `plaintext` allows an unencrypted value for an encrypted function."""

    name: str
    value: Any = None
    plaintext: bool = False


class CancelJob(Body, frozen=True):
    """Why a job is cancelled."""

    reason: str = ""


class CancelledJob(msgspec.Struct):
    """The state after the request. A running job was asked to stop; an ended one is unchanged."""

    state: JobState


async def enqueue_job(
    request: Request, body: NewJob, idempotency_key: IdempotencyKey = ""
) -> EnqueuedJob:
    """Enqueue a job.

    Its arguments are checked against its function, whose declared options apply.
    """
    found = await _enqueue(request, [body], idempotency_key)
    return EnqueuedJob(found.ids[0], found.warnings)


async def enqueue_batch(
    request: Request, body: NewJobs, idempotency_key: IdempotencyKey = ""
) -> EnqueuedJobs:
    """Enqueue many jobs.

    If one is invalid, none is enqueued. After any other error, a repetition with the same
    Idempotency-Key enqueues only those that are missing.
    """
    return await _enqueue(request, body.jobs, idempotency_key)


async def _enqueue(request: Request, jobs: Sequence[NewJob], key: str) -> EnqueuedJobs:
    bodies = [
        StartBody(job.name, job.args, options=msgspec.to_builtins(job.options)) for job in jobs
    ]
    ids, warnings = await enqueue_jobs(request, bodies, key)
    return EnqueuedJobs(list(map(str, ids)), warnings)


async def signal_job(
    request: Request, id: Id, body: JobSignal, idempotency_key: IdempotencyKey = ""
) -> StoredSignal:
    """Send a signal to a durable function, which need not wait for it yet."""
    jobs, queue = console_of(request).jobs, JobId.parse(id).queue
    signal, sent = SignalBody(body.name, body.value, None, body.plaintext), StoredSignal(None, [])

    async def send(client: JobClient) -> None:
        nonlocal sent
        sent = await send_signal(request, signal, client)

    if idempotency_key:
        place = jobs.places.receipts + f"{queue}:/".encode()
        receipts = Receipts.of(request, idempotency_key, body, place)
        await write_once(receipts, jobs.places.signals, send)
    else:
        await send(jobs.client)
    return sent


async def cancel_job(request: Request, id: Id, body: CancelJob) -> CancelledJob:
    """Cancel a job."""
    console = console_of(request)
    state = await console.jobs.cancel(id, body.reason or f"by {console.user}")
    return CancelledJob(state.label)


OPERATIONS = [
    Operation("POST", "/jobs", enqueue_job),
    Operation("POST", "/batches", enqueue_batch),
    Operation("POST", "/jobs/{id}/signals", signal_job),
    Operation("POST", "/jobs/{id}/cancel", cancel_job),
]
