"""`/api/jobs/start`: enqueue a job, or a copy of one with changed arguments."""

from typing import Any

import msgspec
from attrs import evolve
from starlette.requests import Request
from starlette.routing import Route

from coord.errors import Refused
from coord.workers.app.catalog import read_catalog
from coord.workers.console.console import Console, console_of
from coord.workers.console.responses import post, read_body
from coord.workers.facade.app import App
from coord.workers.jobs.bad_arguments import BadArguments
from coord.workers.jobs.encoded import split_encoded
from coord.workers.jobs.job import NOT_KEPT, JobId, plain_value
from coord.workers.jobs.lookup import JobStatus, find_surely
from coord.workers.jobs.options import options_from_data
from coord.workers.jobs.order import split_order
from coord.workers.views.redaction import redacted, restored
from coord.workers.worker_registry import knowing_workers


class StartBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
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


async def start(request: Request) -> dict[str, str]:
    """Check the job against its declaration, and enqueue it with the declared options."""
    console, body = console_of(request), await read_body(request, StartBody)
    app: App | None = request.app.state.application
    args, changes = body.args, dict[str, Any]({"queue": body.queue} if body.queue else {})
    if body.like:
        like = await find_surely(console.jobs.site, JobId.parse(body.like))
        args, changes = _arguments(args, like), _options(like) | changes
    options = options_from_data(body.options)
    catalog = await read_catalog(console.jobs.client, console.jobs.places, app)
    catalog.require(body.name)
    if codecs := catalog.codecs(body.name):
        args = codecs.decode_args(body.name, args)
    (plain, encoded), declared = split_encoded(args), catalog.options(body.name)
    if declared is None:
        await _check_names(console, body.name, args)
    elif declared.order and not encoded:  # its key follows the edited arguments
        changes.pop("order", None)
    call = evolve(catalog.call(body.name, plain, changes | options, encoded), args=args)
    new = call.new_job(console.jobs.site.timer.now_unix_ms())
    job = msgspec.structs.replace(new.job, needs_hooks=True)
    job_id = await console.jobs.enqueue(
        new.queue,
        job,
        new.priority,
        new.when_taken,
        new.wait_max_ms,
        quota_wait_ms=new.quota_wait_ms,
    )
    await console.jobs.activity.record("start", "job", job_id, body.name)
    return {"id": str(job_id)}


def _arguments(edited: dict[str, Any], like: JobStatus) -> dict[str, Any]:
    """Return edited arguments; those that are as they were shown keep their stored values."""
    stored = like.args or {}
    shown = redacted(stored, full=True)
    found = restored(edited, plain_value(stored))
    for name in stored.keys() & edited.keys():
        if edited[name] == shown[name]:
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


async def _check_names(console: Console, name: str, args: dict[str, Any]) -> None:
    workers = await knowing_workers(console.jobs.client, console.jobs.places)
    known = [each.known for each in workers if each.worker.given_queues]
    if not known:
        raise Refused("no living worker can check the job; start one, or give the console --app")
    faults = [each.fault(name, args) if each else "" for each in known]
    if all(faults):
        raise BadArguments(min(faults))


ROUTES: list[Route] = [post("/api/jobs/start", start)]
