"""`/api/jobs/start`: enqueue a job, or a copy of one with changed arguments."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec
from attrs import evolve
from starlette.requests import Request
from starlette.routing import Route

from coord.errors import Misuse, Refused
from coord.workers.app.catalog import Catalog
from coord.workers.codecs.chain import unblocking
from coord.workers.console.console import console_of
from coord.workers.console.idempotency import Receipts, enqueue_once
from coord.workers.console.responses import catalog_of, post, read_body
from coord.workers.jobs.bad_arguments import BadArguments
from coord.workers.jobs.encoded import split_encoded
from coord.workers.jobs.enqueue import enqueuing
from coord.workers.jobs.functions import KnownFunctions
from coord.workers.jobs.job import NOT_KEPT, JobId, plain_value
from coord.workers.jobs.lookup import JobStatus, find_surely
from coord.workers.jobs.new_job import NewJob
from coord.workers.jobs.options import options_from_data
from coord.workers.jobs.order import split_order
from coord.workers.jobs.queue_patterns import best_match
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site
from coord.workers.reconcile.merge import same
from coord.workers.views.redaction import redacted, restored
from coord.workers.worker_registry import WorkerFunctions, knowing_workers


class StartBody(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A job to enqueue.

    Attributes:
        name: the name of its function.
        args: its arguments by name.
        queue: "" for the one that the application declares, or else "default".
        like: the id of a job that gives its tags, limits and priority, and the values of hidden
            arguments.
        options: any options of a job; they replace those of `like` and of the application.
    """

    name: str
    args: dict[str, Any] = {}
    queue: str = ""
    like: str = ""
    options: dict[str, Any] = {}


async def start(request: Request) -> dict[str, Any]:
    """Enqueue one job."""
    body, key = await read_body(request, StartBody), request.headers.get("idempotency-key", "")
    (job_id,), warnings = await enqueue_jobs(request, [body], key)
    await console_of(request).jobs.activity.record("start", "job", job_id, body.name)
    return {"id": str(job_id), "warnings": warnings}


async def enqueue_jobs(
    request: Request, bodies: Sequence[StartBody], idempotency_key: str
) -> tuple[list[JobId], list[str]]:
    """Check all jobs, and enqueue them with their declared options; return ids and warnings."""
    jobs, warnings = console_of(request).jobs, set[str]()

    async def build() -> list[NewJob]:
        catalog, workers = await asyncio.gather(catalog_of(request), _visible_workers(jobs.site))
        known = [each.known for each in workers if each.worker.given_queues]
        news = []
        for index, body in enumerate(bodies):
            try:
                news.append(await _new_job(jobs.site, catalog, known, body))
            except Misuse as error:
                if len(bodies) > 1:
                    error.args = (f"{error} - at `$.jobs[{index}]`",)
                raise
            await asyncio.sleep(0)  # a batch must not hold up other requests
        served = {queue for each in workers for queue in each.worker.given_queues}
        unserved = (queue for queue in {new.queue for new in news} if not best_match(served, queue))
        warnings.update(
            catalog.warnings, (f"no known worker serves queue {each}" for each in unserved)
        )
        return news

    if idempotency_key:
        receipts = Receipts.of(request, idempotency_key, bodies, jobs.places.outbox)
        ids = await enqueue_once(receipts, len(bodies), build)
    else:
        ids = await jobs.enqueue_many(await build())
    return ids, sorted(warnings)


async def _visible_workers(site: Site) -> Sequence[WorkerFunctions]:
    with if_permitted():
        return await knowing_workers(site.client, site.places)
    return ()  # with the application at hand, a role can enqueue without seeing them


async def _new_job(
    site: Site, catalog: Catalog, known: Sequence[KnownFunctions | None], body: StartBody
) -> NewJob:
    args, changes = body.args, dict[str, Any]({"queue": body.queue} if body.queue else {})
    if body.like:
        like = await find_surely(site, JobId.parse(body.like))
        args, changes = _arguments(args, like), _options(like) | changes
    options = options_from_data(body.options)
    catalog.require(body.name)
    if codecs := catalog.codecs(body.name):
        args = codecs.decode_args(body.name, args)
    args = catalog.from_json(body.name, args)
    (plain, encoded), declared = split_encoded(args), catalog.options(body.name)
    if declared is None:
        _check_names(known, body.name, args)
    elif declared.order and not encoded:  # its key follows the edited arguments
        changes.pop("order", None)
    call = evolve(catalog.call(body.name, plain, changes | options, encoded), args=args)
    new = await unblocking(codecs, partial(call.new_job, site.timer.now_unix_ms()))
    enqueuing(site, new)  # raises for an invalid job before any of its batch is stored
    return msgspec.structs.replace(new, job=msgspec.structs.replace(new.job, needs_hooks=True))


def _arguments(edited: dict[str, Any], like: JobStatus) -> dict[str, Any]:
    """Return edited arguments; those that are as they were shown keep their stored values."""
    stored = like.args or {}
    shown = redacted(stored, full=True)
    found = restored(edited, plain_value(stored))
    for name in stored.keys() & edited.keys():
        if same(edited[name], shown[name]):
            if isinstance(shown[name], str) and shown[name].startswith(NOT_KEPT):
                raise BadArguments(f"argument {name!r} was not kept with the result; enter it")
            found[name] = stored[name]
    return found


def _options(like: JobStatus) -> dict[str, Any]:
    known = like.job or like.ending
    # The others are added by the framework.
    limits = [
        each for each in (known.limits if known else ()) if not each.startswith(("queue.", "@"))
    ]
    tags = [each for each in like.tags if not each.startswith("schedule:")]
    found = {"queue": like.id.queue, "priority": like.id.priority, "tags": tags, "limits": limits}
    _, order = split_order(
        known.limits if known else (), skip=bool(like.job and like.job.skip_if_dead)
    )
    return found | ({"order": order} if order else {})


def _check_names(known: Sequence[KnownFunctions | None], name: str, args: dict[str, Any]) -> None:
    if not known:
        raise Refused("no living worker can check the job; start one, or give the console --app")
    faults = [each.fault(name, args) if each else "" for each in known]
    if all(faults):
        raise BadArguments(min(faults))


ROUTES: list[Route] = [post("/api/jobs/start", start)]
