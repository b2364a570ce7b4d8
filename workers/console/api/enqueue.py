"""Enqueue jobs, or a copy of one with changed arguments."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any

import msgspec
from attrs import evolve
from starlette.requests import Request

from coord.errors import Misuse, Refused
from coord.workers.actions.jobs import count_text, describe_arguments
from coord.workers.actions.plan import Change, Plan
from coord.workers.codecs.chain import run_without_blocking
from coord.workers.codecs.type_notes import read_argument_notes
from coord.workers.console.console import console_of
from coord.workers.console.idempotency import IdempotencyKey, receipts_of
from coord.workers.console.job_options import Options
from coord.workers.console.operation import (
    Body,
    JsonObject,
    operation,
)
from coord.workers.console.registry_cache import Registry
from coord.workers.console.responses import body_text
from coord.workers.formatting.redaction import redacted, restored
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.activity import is_person
from coord.workers.jobs.calls import new_job
from coord.workers.jobs.calls.options import options_from_data
from coord.workers.jobs.calls.order import split_order
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.encoded import split_encoded
from coord.workers.jobs.fields.type_notes import with_argument_notes
from coord.workers.jobs.fleet.functions import KnownFunctions
from coord.workers.jobs.job import NOT_KEPT, JobId, plain_value
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.enqueue import enqueuing
from coord.workers.jobs.operations.receipts import created_id
from coord.workers.jobs.queries.lookup import find_surely
from coord.workers.jobs.queries.queue_patterns import best_match
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.reconcile.merge import same

BATCH_JOBS_MAX = 1_000


class NewJob(Body, frozen=True):
    """A call of the job function `name`, with its arguments by name.

    `like` is the ID of a job from which to copy the tags, limits, priority and hidden arguments.
    """

    name: Annotated[str, msgspec.Meta(examples=["total"])]
    args: JsonObject = msgspec.field(default_factory=dict)
    options: Options = msgspec.field(default_factory=Options)
    like: str = ""


class NewJobs(Body, frozen=True):
    """Jobs to enqueue in order."""

    jobs: Annotated[list[NewJob], msgspec.Meta(max_length=BATCH_JOBS_MAX)]


class EnqueuedJob(msgspec.Struct):
    """The id of the job. `warnings` are messages to display, such as a queue having no workers."""

    id: str
    warnings: list[str]


class EnqueuedJobs(msgspec.Struct):
    """The ids of the jobs, in the order of the request."""

    ids: list[str]
    warnings: list[str]


class StartBody(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A job to enqueue, in the form whose hash is stored with an idempotency key.

    Attributes:
        name: the name of its function.
        args: its arguments by name.
        like: the ID of a job from which to copy the tags, limits, priority and hidden arguments.
        options: any options of a job; they replace those of `like` and of the application.
    """

    name: str
    args: dict[str, Any] = {}
    like: str = ""
    options: dict[str, Any] = {}


async def _plan_job(request: Request, body: NewJob) -> Plan:
    return await _plan_calls(request, [body])


async def _plan_batch(request: Request, body: NewJobs) -> Plan:
    return await _plan_calls(request, body.jobs)


@operation("POST /jobs", plan=_plan_job)
async def enqueue_job(
    request: Request, body: NewJob, idempotency_key: IdempotencyKey = ""
) -> EnqueuedJob:
    """Enqueue a job.

    The arguments are checked against the function's signature, and its declared options apply.
    """
    enqueued = await _enqueue(request, [body], idempotency_key)
    return EnqueuedJob(enqueued.ids[0], enqueued.warnings)


@operation("POST /batches", plan=_plan_batch)
async def enqueue_batch(
    request: Request, body: NewJobs, idempotency_key: IdempotencyKey = ""
) -> EnqueuedJobs:
    """Enqueue many jobs.

    If any job is invalid, no job is enqueued. After any other error, repeat the request with the
    same Idempotency-Key to enqueue only the missing jobs.
    """
    return await _enqueue(request, body.jobs, idempotency_key)


async def _plan_calls(request: Request, calls: Sequence[NewJob]) -> Plan:
    """Check jobs as an enqueue does, and describe them."""
    new_jobs, warnings = await _build_jobs(request, _make_start_bodies(calls))
    if not calls:
        return Plan(question="Enqueue jobs?", refusal="the request has no jobs")
    counts = Counter((job.job.name, job.queue) for job in new_jobs)
    console = console_of(request)
    for queue in {job.queue for job in new_jobs}:
        with if_permitted():
            if (await console.jobs.view(queue)).shut:
                warnings.add(f"queue {queue} is paused or closed, so its jobs do not start now")
    if calls[1:]:
        return Plan(
            question=f"Enqueue {count_text(len(calls), 'job')}?",
            rows=[
                Change(count_text(count, f"{name} job"), None, f"queue {queue}")
                for (name, queue), count in counts.items()
            ],
            warnings=sorted(warnings),
        )
    (call,) = calls
    catalog = (await console.registry.read()).catalog(request.app.state.application)
    omitted = {
        name: value for name, value in catalog.defaults(call.name).items() if name not in call.args
    }
    defaults = [
        Change(row.label, None, f"{row.after} (the default)") for row in describe_arguments(omitted)
    ]
    return Plan(
        question=f"Enqueue {call.name} with these arguments?",
        rows=[*describe_arguments(call.args), *defaults, Change("Queue", None, new_jobs[0].queue)],
        effects=["The copy runs in addition to the original job."] if call.like else [],
        warnings=sorted(warnings),
    )


def _make_start_bodies(calls: Sequence[NewJob]) -> list[StartBody]:
    return [
        StartBody(job.name, job.args, like=job.like, options=msgspec.to_builtins(job.options))
        for job in calls
    ]


async def _build_jobs(
    request: Request, bodies: Sequence[StartBody]
) -> tuple[list[new_job.NewJob], set[str]]:
    """Check all jobs, and return them with their declared options, and the warnings."""
    cache = console_of(request).registry
    try:
        return await _build_jobs_for(request, await cache.read(), bodies)
    except Misuse, Refused:  # the event of a new worker may still be on its way
        cache.forget()
        return await _build_jobs_for(request, await cache.read(), bodies)


async def _build_jobs_for(
    request: Request, registry: Registry, bodies: Sequence[StartBody]
) -> tuple[list[new_job.NewJob], set[str]]:
    job_space = console_of(request).jobs.job_space
    catalog = registry.catalog(request.app.state.application)
    catalog.add_source(body_text(request))
    known_functions = [live.known for live in registry.workers if live.worker.given_queues]
    new_jobs = []
    for index, body in enumerate(bodies):
        try:
            new_jobs.append(await _build_new_job(job_space, catalog, known_functions, body))
        except Misuse as error:
            if len(bodies) > 1:
                error.args = (f"{error} - at `$.jobs[{index}]`",)
            raise
        await asyncio.sleep(0)  # a batch must not hold up other requests
    served_queues = {*live.worker.given_queues for live in registry.workers}
    return new_jobs, catalog.warnings | {
        f"no known worker serves queue {queue}"
        for queue in {job.queue for job in new_jobs}
        if not best_match(served_queues, queue)
    }


async def _enqueue(request: Request, calls: Sequence[NewJob], idempotency_key: str) -> EnqueuedJobs:
    """Check all jobs, and enqueue them with their declared options."""
    bodies = _make_start_bodies(calls)
    jobs = console_of(request).jobs
    warnings = set[str]()

    async def build_jobs() -> list[new_job.NewJob]:
        new_jobs, new_warnings = await _build_jobs(request, bodies)
        warnings.update(new_warnings)
        return new_jobs

    async def enqueue_missing(missing_indexes: list[int], lease: int) -> None:
        new_jobs = await build_jobs()
        await jobs.enqueue_many(
            receipts.attach_to_job(new_jobs[index], index, lease) for index in missing_indexes
        )

    if idempotency_key:
        receipts = receipts_of(request, idempotency_key, bodies, jobs.places.outbox)
        stored_receipts = await receipts.complete(len(bodies), enqueue_missing)
        ids = [JobId.parse(created_id(receipt)) for receipt in stored_receipts]
    else:
        ids = await jobs.enqueue_many(await build_jobs())
    if is_person(""):
        for job_id, body in zip(ids, bodies, strict=True):
            await jobs.activity.record("start", "job", job_id, body.name)
    return EnqueuedJobs(list(map(str, ids)), sorted(warnings))


async def _build_new_job(
    job_space: JobSpace,
    catalog: Catalog,
    known_functions: Sequence[KnownFunctions | None],
    body: StartBody,
) -> new_job.NewJob:
    """Validate a requested call, and build its job with declared and copied options."""
    args = body.args
    changes: dict[str, Any] = {}
    like = None
    if body.like:
        original = await find_surely(job_space, JobId.parse(body.like))
        args = _restore_unedited_args(args, original)
        changes = _copy_job_options(original)
        like = original.job or original.ending
    options = options_from_data(body.options)
    catalog.require(body.name)
    if codecs := catalog.codecs(body.name):
        args = codecs.decode_args(body.name, args)
    args = catalog.from_json(body.name, args)
    plain_args, encoded_args = split_encoded(args)
    declared_options = catalog.options(body.name)
    if declared_options is None:
        _check_call_against_workers(known_functions, body.name, args)
    elif declared_options.order and not encoded_args:  # the order key follows the edited arguments
        changes.pop("order", None)
    notes = read_argument_notes(codecs, like)
    args = with_argument_notes(args, notes)
    plain_args = with_argument_notes(plain_args, notes)
    call = evolve(catalog.call(body.name, plain_args, changes | options, encoded_args), args=args)
    prepared_job = await run_without_blocking(
        codecs, partial(call.new_job, job_space.timer.now_unix_ms())
    )
    enqueuing(
        job_space, prepared_job
    )  # raises for an invalid job before any of its batch is stored
    return msgspec.structs.replace(
        prepared_job, job=msgspec.structs.replace(prepared_job.job, needs_hooks=True)
    )


def _restore_unedited_args(edited: dict[str, Any], original: JobStatus) -> dict[str, Any]:
    """Return the arguments for a copy of a job, with stored values for the unedited ones.

    The user saw redacted values, which must not replace the real values.
    """
    stored = original.args or {}
    displayed = redacted(stored, full=True)
    args = restored(edited, plain_value(stored))
    for name in stored.keys() & edited.keys():
        if same(edited[name], displayed[name]):
            if isinstance(displayed[name], str) and displayed[name].startswith(NOT_KEPT):
                raise BadArguments(f"argument {name!r} is no longer stored; enter it again")
            args[name] = stored[name]
    return args


def _copy_job_options(original: JobStatus) -> dict[str, Any]:
    """Return the queue, priority, tags, limits and order key that a copy of a job inherits."""
    record = original.job or original.ending
    # Exclude the limits and tags that the framework adds itself.
    limits = [
        limit
        for limit in (record.limits if record else ())
        if not limit.startswith(("queue.", "@"))
    ]
    tags = [tag for tag in original.tags if not tag.startswith("schedule:")]
    options = {
        "queue": original.id.queue,
        "priority": original.id.priority,
        "tags": tags,
        "limits": limits,
    }
    _, order = split_order(
        record.limits if record else (), skip=bool(original.job and original.job.skip_if_dead)
    )
    return options | ({"order": order} if order else {})


def _check_call_against_workers(
    known_functions: Sequence[KnownFunctions | None], name: str, args: dict[str, Any]
) -> None:
    """Raise unless some live worker may accept the function name and the arguments."""
    if not known_functions:
        raise Refused("no live worker can check the job; start one, or give the console --app")
    errors = [functions.fault(name, args) if functions else "" for functions in known_functions]
    if all(errors):
        raise BadArguments(min(errors))
