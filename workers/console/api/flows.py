"""Signal, wake, redo, answer and resolve a durable function."""

from typing import Any, Literal

import msgspec
from starlette.requests import Request

from coord.errors import Refused
from coord.workers.actions.flows import (
    plan_answer,
    plan_redo,
    plan_resolution,
    plan_resolution_of_all,
    plan_signal,
)
from coord.workers.actions.jobs import JobAction, plan_for_ids
from coord.workers.actions.plan import Plan, apply_confirmed
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import make_sealer
from coord.workers.console.api.job_results import Id
from coord.workers.console.console import Console, console_of
from coord.workers.console.idempotency import IdempotencyKey, receipts_of
from coord.workers.console.operation import Body, Done, JsonObject, operation
from coord.workers.console.responses import rounding_warnings
from coord.workers.console.step_attempts import read_attempts
from coord.workers.flows.plaintext import find_if_allowed, refuse_plaintext
from coord.workers.flows.records import Kind, awaited_signal
from coord.workers.flows.store import FlowStore, FlowView
from coord.workers.formatting.flow_text import journal_json, wait_lines
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.signals import is_awaited, signal_warning
from coord.workers.jobs.store import JobStore


class JobSignal(Body, frozen=True):
    """A signal. `plaintext` allows an unencrypted value for an encrypted function.

    With `wait`, a `name` from the `signal_waits` of the job's journal, the signal is only sent if
    it answers that wait.
    """

    name: str
    value: Any = None
    plaintext: bool = False
    wait: str = ""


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
        "diverged_step": view.diverged_step,
        "signal_waits": _list_signal_waits(view),
    }


def _list_signal_waits(view: FlowView) -> list[JsonObject]:
    """Return the calls that wait for a signal, with the type that each needs, if that is known."""
    answered = view.answered_waits()
    return [
        {
            "name": name,
            "signal": awaited_signal(name),
            "type": record.awaited_type,
            "is_answered": name in answered,
        }
        for name, record in view.waiting()
        if record.kind is Kind.SIGNAL and view.found.ending is None
    ]


def _find_last_change(view: FlowView) -> int:
    """Return the `order` of the newest journal record, or 0 if the journal is empty."""
    return max((record.order for record in view.records.values()), default=0)


async def _check_unchanged(request: Request, job: str, last_change: int | None) -> None:
    """Raise Refused if the journal has changed since the user saw `last_change`."""
    flows = _make_flow_store(console_of(request))
    if last_change is not None and last_change != _find_last_change(await flows.view(job)):
        raise Refused(f"job {job} has continued meanwhile; check its journal again")


async def _plan_signal(request: Request, id: Id, body: JobSignal) -> Plan:
    await _choose_codecs(request, body)
    job_space = console_of(request).jobs.job_space
    return await plan_signal(job_space, JobId.parse(id), body.name, body.value, body.wait)


async def _plan_wake(request: Request, id: Id, revision: int) -> Plan:
    job_space = console_of(request).jobs.job_space
    return await plan_for_ids(job_space, JobAction("wake"), [JobId.parse(id)], revision)


async def _plan_redo(request: Request, id: Id, body: StepBody) -> Plan:
    return await plan_redo(console_of(request).jobs.job_space, JobId.parse(id), body.step)


async def _plan_answer(request: Request, id: Id, body: StepBody) -> Plan:
    await _choose_codecs(request, body)
    job_space = console_of(request).jobs.job_space
    return await plan_answer(job_space, JobId.parse(id), body.step, body.value)


async def _plan_resolve(request: Request, id: Id, body: ChoiceBody) -> Plan:
    return await plan_resolution(console_of(request).jobs.job_space, JobId.parse(id), body.choice)


async def _plan_resolve_all(request: Request, id: Id, body: ChoiceBody, revision: int) -> Plan:
    job_space = console_of(request).jobs.job_space
    return await plan_resolution_of_all(job_space, JobId.parse(id), body.choice, revision)


@operation("POST /jobs/{id}/signals", plan=_plan_signal)
async def signal_job(
    request: Request,
    id: Id,
    body: JobSignal,
    idempotency_key: IdempotencyKey = "",
    plan: Plan | None = None,
) -> StoredSignal:
    """Send a signal to a durable function, even if it is not waiting for the signal yet."""
    jobs = console_of(request).jobs
    queue = JobId.parse(id).queue
    stored_signal = StoredSignal(None, [])

    async def send(client: JobClient) -> None:
        nonlocal stored_signal
        job_space = jobs.job_space.through(client)
        if plan or not body.wait:
            stored_signal = await _send_signal(request, id, body, job_space)
            return
        # The plan's conditions let the signal's own transaction check that the wait is open.
        stored_signal = await apply_confirmed(
            job_space,
            (await _plan_signal(request, id, body)).token,
            lambda _: _plan_signal(request, id, body),
            lambda checked_space, _: _send_signal(request, id, body, checked_space),
        )

    if idempotency_key:
        receipt_prefix = jobs.places.receipts + f"{queue}:/".encode()
        await receipts_of(request, idempotency_key, body, receipt_prefix).once(
            jobs.places.signals, send
        )
    else:
        await send(jobs.client)
    return stored_signal


async def _send_signal(
    request: Request, job: str, body: JobSignal, job_space: JobSpace
) -> StoredSignal:
    """Store a signal in `job_space`, and report whether the job was waiting for it."""
    console = console_of(request)
    seal = make_sealer(await _choose_codecs(request, body))
    status = await find_if_allowed(job_space, JobId.parse(job))
    await JobStore(job_space, seal=seal).signal(job, body.name, body.value, by=console.person)
    warnings = (signal_warning(status, body.name), *rounding_warnings(request))
    return StoredSignal(is_awaited(status, body.name), list(filter(None, warnings)))


@operation("POST /jobs/{id}/wake", name="wake_job", plan=_plan_wake)
async def wake(request: Request, id: Id) -> WokenJob:
    """Run a delayed job now."""
    console = console_of(request)
    return WokenJob(state=(await console.jobs.wake(JobId.parse(id), by=console.user)).value)


@operation("POST /jobs/{id}/redo", name="redo_step", plan=_plan_redo)
async def redo(request: Request, id: Id, body: StepBody) -> RedoneSteps:
    """Delete the journal records from a step onwards, so that those steps run again."""
    console = console_of(request)
    await _check_unchanged(request, id, body.last_change)
    return RedoneSteps(
        forgotten=await _make_flow_store(console).redo(id, body.step, by=console.user)
    )


@operation("POST /jobs/{id}/answer", name="answer_step", plan=_plan_answer)
async def answer(request: Request, id: Id, body: StepBody) -> AnsweredStep:
    """Set the result of a step."""
    console = console_of(request)
    flows = _make_flow_store(console, await _choose_codecs(request, body))
    await _check_unchanged(request, id, body.last_change)
    step = await flows.answer(id, body.step, body.value, by=console.user)
    return AnsweredStep(step, rounding_warnings(request))


@operation("POST /jobs/{id}/resolve", name="resolve_job", plan=_plan_resolve)
async def resolve(request: Request, id: Id, body: ChoiceBody) -> Done:
    """Resolve a suspended job by choosing how it continues."""
    console = console_of(request)
    await _check_unchanged(request, id, body.last_change)
    await _make_flow_store(console).resolve(id, body.choice, by=console.user)
    return Done()


@operation("POST /jobs/{id}/resolve/all", plan=_plan_resolve_all)
async def resolve_all(
    request: Request, id: Id, body: ChoiceBody, plan: Plan | None = None
) -> ResolvedJobs:
    """Resolve all jobs that are suspended for the same cause as this one."""
    console = console_of(request)
    await _check_unchanged(request, id, body.last_change)
    return ResolvedJobs(
        done=await _make_flow_store(console).resolve_all(
            id, body.choice, by=console.user, until_revision=plan.revision if plan else 0
        )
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
    return FlowStore(console.jobs.job_space, codecs=codecs)
