"""Signal, wake, redo, answer and resolve a durable function."""

from collections import defaultdict
from typing import Any, Literal

import msgspec
from starlette.requests import Request

from coord.errors import Refused
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import make_sealer
from coord.workers.console.api.job_results import Id
from coord.workers.console.console import Console, console_of
from coord.workers.console.idempotency import IdempotencyKey, receipts_of
from coord.workers.console.operation import Body, Done, operation
from coord.workers.console.responses import rounding_warnings
from coord.workers.console.step_attempts import read_attempts
from coord.workers.flows.foreseen_waits import foreseen_waits
from coord.workers.flows.plaintext import find_if_allowed, refuse_plaintext
from coord.workers.flows.records import short_name
from coord.workers.flows.store import FlowStore, FlowView
from coord.workers.formatting.flow_text import journal_json, wait_lines
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.signals import is_awaited, signal_warning
from coord.workers.jobs.store import JobStore


class JobSignal(Body, frozen=True):
    """A signal. `plaintext` allows an unencrypted value for an encrypted function."""

    name: str
    value: Any = None
    plaintext: bool = False


class StoredSignal(msgspec.Struct):
    """The signal is stored. `awaited` tells whether the function was waiting for this name.

    `awaited` is null if that is unknown: the function is running or about to run, the user may not
    read the job, or the request was repeated. `warnings` are messages to display.
    """

    awaited: bool | None
    warnings: list[str]


class ChoiceBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How to continue a suspended function: one of the `choices` listed in its journal."""

    choice: Literal["same", "new", "again", "drop"]
    last_change: int | None = None


class StepBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of a step in the journal. For `answer`, also the result to set."""

    step: str
    value: Any = None
    plaintext: bool = False
    last_change: int | None = None


class WokenJob(msgspec.Struct):
    """The state of the job after the request."""

    state: str


class RedoneSteps(msgspec.Struct):
    """The number of deleted records."""

    forgotten: int


class AnsweredStep(msgspec.Struct, omit_defaults=True):
    """The name of the step, with its count. `warnings` are messages to display."""

    step: str
    warnings: list[str] = []


class ResolvedJobs(msgspec.Struct):
    """The number of jobs that continue."""

    done: int


async def read_journal_json(
    console: Console, job_id: JobId, *, full: bool
) -> dict[str, Any] | None:
    """Return the journal of a job, without secrets; None if it has none."""
    view = await _make_flow_store(console).view(job_id)
    journal = journal_json(view, full=full)
    attempts = await read_attempts(console.jobs.job_space, view)
    for row in journal["rows"] if journal else ():
        row["spans"] = attempts.get((row["name"], row["started_unix_ms"]), [])
        row["value"] = redacted({row["name"]: row["value"]}, full=full)[row["name"]]
        row["arguments"] = redacted(row["arguments"], full=full)
    return journal and journal | {
        "state": redacted(journal["state"], full=full),
        "last_change": _find_last_change(view),
        "wait_lines": msgspec.to_builtins(wait_lines(view)),
        "diverged_step": _find_diverged_step(view),
    }


def find_signal_types(request: Request, function: str) -> dict[str, str]:
    """Return "boolean" or "text" for the signals that a function awaits with only that type.

    The result is empty unless the console has the application.
    """
    app = request.app.state.application
    runnable = app._find(function) if app else None
    if runnable is None or not runnable.version:
        return {}
    body = app.job_type(function).function
    types = defaultdict[str, set[str]](set)
    for name, kind, _ in foreseen_waits(body, body.__module__):
        types[name].add("boolean" if kind is bool else "text" if kind is str else "")
    return {name: min(kinds) for name, kinds in types.items() if len(kinds) == 1 and all(kinds)}


def _find_diverged_step(view: FlowView) -> str:
    """Return the name of the row that a suspended job's code contradicts; "" if there is none."""
    suspension = view.suspension
    if suspension is None:
        return ""
    # Records below format level 6 have the name only in their note.
    names = map(short_name, view.records)
    noted_names = (name for name in names if f"see {name}, recorded at" in suspension.note)
    return suspension.diverged_step or next(noted_names, "")


def _find_last_change(view: FlowView) -> int:
    """Return the `order` of the newest journal record, or 0 if the journal is empty."""
    return max((record.order for record in view.records.values()), default=0)


async def _check_unchanged(request: Request, job: str, last_change: int | None) -> None:
    """Raise Refused if the journal has changed since the user saw `last_change`."""
    flows = _make_flow_store(console_of(request))
    if last_change is not None and last_change != _find_last_change(await flows.view(job)):
        raise Refused(f"job {job} has continued meanwhile; check its journal again")


@operation("POST /jobs/{id}/signals")
async def signal_job(
    request: Request, id: Id, body: JobSignal, idempotency_key: IdempotencyKey = ""
) -> StoredSignal:
    """Send a signal to a durable function, even if it is not waiting for the signal yet."""
    jobs = console_of(request).jobs
    queue = JobId.parse(id).queue
    stored_signal = StoredSignal(None, [])

    async def send(client: JobClient) -> None:
        nonlocal stored_signal
        stored_signal = await _send_signal(request, id, body, client)

    if idempotency_key:
        receipt_prefix = jobs.places.receipts + f"{queue}:/".encode()
        await receipts_of(request, idempotency_key, body, receipt_prefix).once(
            jobs.places.signals, send
        )
    else:
        await send(jobs.client)
    return stored_signal


async def _send_signal(
    request: Request, job: str, body: JobSignal, client: JobClient
) -> StoredSignal:
    """Store a signal through `client`, and report whether the job was waiting for it."""
    console = console_of(request)
    job_space = console.jobs.job_space
    seal = make_sealer(await _choose_codecs(request, body))
    status = await find_if_allowed(job_space, JobId.parse(job))
    await JobStore(job_space.through(client), seal=seal).signal(
        job, body.name, body.value, by=console.person
    )
    warnings = (signal_warning(status, body.name), *rounding_warnings(request))
    return StoredSignal(is_awaited(status, body.name), list(filter(None, warnings)))


@operation("POST /jobs/{id}/wake", name="wake_job")
async def wake(request: Request, id: Id) -> WokenJob:
    """Run a delayed job now."""
    console = console_of(request)
    return WokenJob(state=(await console.jobs.wake(JobId.parse(id), by=console.user)).value)


@operation("POST /jobs/{id}/redo", name="redo_step")
async def redo(request: Request, id: Id, body: StepBody) -> RedoneSteps:
    """Delete the journal records from a step onwards, so that those steps run again."""
    console = console_of(request)
    await _check_unchanged(request, id, body.last_change)
    return RedoneSteps(
        forgotten=await _make_flow_store(console).redo(id, body.step, by=console.user)
    )


@operation("POST /jobs/{id}/answer", name="answer_step")
async def answer(request: Request, id: Id, body: StepBody) -> AnsweredStep:
    """Set the result of a step."""
    console = console_of(request)
    flows = _make_flow_store(console, await _choose_codecs(request, body))
    await _check_unchanged(request, id, body.last_change)
    step = await flows.answer(id, body.step, body.value, by=console.user)
    return AnsweredStep(step, rounding_warnings(request))


@operation("POST /jobs/{id}/resolve", name="resolve_job")
async def resolve(request: Request, id: Id, body: ChoiceBody) -> Done:
    """Resolve a suspended job by choosing how it continues."""
    console = console_of(request)
    await _check_unchanged(request, id, body.last_change)
    await _make_flow_store(console).resolve(id, body.choice, by=console.user)
    return Done()


@operation("POST /jobs/{id}/resolve/all")
async def resolve_all(request: Request, id: Id, body: ChoiceBody) -> ResolvedJobs:
    """Resolve all jobs that are suspended for the same cause as this one."""
    console = console_of(request)
    await _check_unchanged(request, id, body.last_change)
    return ResolvedJobs(
        done=await _make_flow_store(console).resolve_all(id, body.choice, by=console.user)
    )


async def _choose_codecs(request: Request, body: JobSignal | StepBody) -> Codecs | None:
    """Return the codecs with which to encode a signal or step result for the requested job.

    Raises:
        Misuse: the value should be encrypted but would not be, and `plaintext` is not set.
    """
    app = request.app.state.application
    job_space = console_of(request).jobs.job_space
    job_id = JobId.parse(request.path_params["id"])
    codecs: Codecs | None = app.codecs if app else None
    if codecs:
        status = await find_if_allowed(job_space, job_id)
        if status and app._find(status.name) is None:
            codecs = None  # the workers of another application could not decode the value
    if not body.plaintext:
        await refuse_plaintext(job_space, job_id, body.value, codecs, '"plaintext": true')
    return codecs


def _make_flow_store(console: Console, codecs: Codecs | None = None) -> FlowStore:
    jobs = console.jobs
    return FlowStore(jobs.job_space, codecs=codecs)
