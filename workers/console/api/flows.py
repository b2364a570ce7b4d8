"""`/api/jobs/{id}/...`: signal, wake, redo, answer and resolve a durable function."""

from typing import Any, Literal

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from coord.errors import Refused
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import sealer
from coord.workers.console.console import Console, console_of
from coord.workers.console.responses import post, read_body, rounding_warnings
from coord.workers.console.step_attempts import read_attempts
from coord.workers.flows.plaintext import find_if_allowed, refuse_plaintext
from coord.workers.flows.store import FlowStore, FlowView
from coord.workers.interfaces import JobClient
from coord.workers.jobs.job import JobId
from coord.workers.jobs.signals import is_awaited, signal_warning
from coord.workers.jobs.store import JobStore
from coord.workers.views.flow_text import journal_json
from coord.workers.views.redaction import redacted


class SignalBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A signal: its name and value."""

    signal: str
    value: Any = None
    idempotency_key: str | None = None
    plaintext: bool = False


class StoredSignal(msgspec.Struct):
    """The signal is stored. `awaited` tells whether the function was waiting for this name.

    It is null if that is not known: the function runs or is about to, the user may not read the
    job, or the request was a repetition. `warnings` are for people.
    """

    awaited: bool | None
    warnings: list[str]


class ChoiceBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Whether a call in doubt is the recorded one."""

    choice: Literal["same", "new"]
    last_change: int | None = None


class StepBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A step as the journal names it, and for an answer its result."""

    step: str
    value: Any = None
    plaintext: bool = False
    last_change: int | None = None


async def journal_of(console: Console, job_id: JobId, *, full: bool) -> dict[str, Any] | None:
    """Return the journal of a job, without secrets; None if it has none."""
    view = await _flows(console).view(job_id)
    journal, attempts = journal_json(view, full=full), await read_attempts(console.jobs.site, view)
    for row in journal["rows"] if journal else ():
        row["spans"] = attempts.get((row["name"], row["started_unix_ms"]), [])
        row["value"] = redacted({row["name"]: row["value"]}, full=full)[row["name"]]
        row["arguments"] = redacted(row["arguments"], full=full)
    return journal and journal | {
        "state": redacted(journal["state"], full=full),
        "last_change": _last_change(view),
    }


def _last_change(view: FlowView) -> int:
    return max((each.order for each in view.records.values()), default=0)


async def _check_unchanged(request: Request, last_change: int | None) -> None:
    """Refuse to mend a journal that is no longer the one that the person saw."""
    flows, job = _flows(console_of(request)), request.path_params["id"]
    if last_change is not None and last_change != _last_change(await flows.view(job)):
        raise Refused(f"job {job} has continued meanwhile; check its journal again")


async def signal(request: Request) -> StoredSignal:
    """Send a signal."""
    console, body = console_of(request), await read_body(request, SignalBody)
    return await send_signal(request, body, console.jobs.client, console.user)


async def send_signal(
    request: Request, body: SignalBody, client: JobClient, by: str = ""
) -> StoredSignal:
    """Encode a signal for the job in the path of a request, and send it through a client."""
    console = console_of(request)
    site, seal = console.jobs.site, sealer(await _codecs_for(request, body))
    found = await find_if_allowed(site, JobId.parse(request.path_params["id"]))
    await JobStore(client, site.places, site.timer, seal=seal).signal(
        request.path_params["id"],
        body.signal,
        body.value,
        by=by,
        idempotency_key=body.idempotency_key,
    )
    warnings = (signal_warning(found, body.signal), *rounding_warnings(request))
    return StoredSignal(is_awaited(found, body.signal), list(filter(None, warnings)))


async def wake(request: Request) -> dict[str, Any]:
    """Run a job now that waits for a time."""
    console, job_id = console_of(request), JobId.parse(request.path_params["id"])
    return {"state": (await console.jobs.wake(job_id, by=console.user)).value}


async def redo(request: Request) -> dict[str, Any]:
    """Forget the records from a step on."""
    console, body = console_of(request), await read_body(request, StepBody)
    await _check_unchanged(request, body.last_change)
    job = request.path_params["id"]
    return {"forgotten": await _flows(console).redo(job, body.step, by=console.user)}


async def answer(request: Request) -> dict[str, Any]:
    """Set the result of a step."""
    console, body = console_of(request), await read_body(request, StepBody)
    job, flows = request.path_params["id"], _flows(console, await _codecs_for(request, body))
    await _check_unchanged(request, body.last_change)
    step = await flows.answer(job, body.step, body.value, by=console.user)
    warnings = rounding_warnings(request)
    return {"step": step} | ({"warnings": warnings} if warnings else {})


async def resolve(request: Request) -> dict[str, Any]:
    """Decide about the call at which a job is suspended."""
    console, body = console_of(request), await read_body(request, ChoiceBody)
    await _check_unchanged(request, body.last_change)
    await _flows(console).resolve(request.path_params["id"], body.choice, by=console.user)
    return {}


async def resolve_all(request: Request) -> dict[str, Any]:
    """Decide about all jobs that are suspended for the same cause as this one."""
    console, body = console_of(request), await read_body(request, ChoiceBody)
    job = request.path_params["id"]
    await _check_unchanged(request, body.last_change)
    return {"done": await _flows(console).resolve_all(job, body.choice, by=console.user)}


async def _codecs_for(request: Request, body: SignalBody | StepBody) -> Codecs | None:
    """Return the codecs for a value; raise Misuse if it should be encrypted, and would not be."""
    app, site = request.app.state.application, console_of(request).jobs.site
    job_id = JobId.parse(request.path_params["id"])
    codecs: Codecs | None = app.codecs if app else None
    if codecs and (found := await find_if_allowed(site, job_id)) and app.find(found.name) is None:
        codecs = None  # the workers of another application could not decode it
    if not body.plaintext:
        await refuse_plaintext(site, job_id, body.value, codecs, '"plaintext": true')
    return codecs


def _flows(console: Console, codecs: Codecs | None = None) -> FlowStore:
    jobs = console.jobs
    return FlowStore(jobs.client, jobs.places, jobs.site.timer, codecs)


ROUTES: list[Route] = [
    post("/api/jobs/{id}/signal", signal),
    post("/api/jobs/{id}/wake", wake),
    post("/api/jobs/{id}/redo", redo),
    post("/api/jobs/{id}/answer", answer),
    post("/api/jobs/{id}/resolve", resolve),
    post("/api/jobs/{id}/resolve/all", resolve_all),
]
