"""Show gates with the value and target of each condition; set, open, close and signal them."""

from contextlib import suppress
from typing import Literal

import msgspec
from msgspec.structs import replace
from starlette.requests import Request

from coord.errors import Refused
from coord.workers.actions import gates as plans
from coord.workers.actions.plan import Plan
from coord.workers.console.console import console_of
from coord.workers.console.operation import JsonObject, operation
from coord.workers.formatting.gate_text import explanation_json, gate_json
from coord.workers.formatting.redaction import restored
from coord.workers.gates.conditions import Condition
from coord.workers.gates.gate import Gate
from coord.workers.json_form import as_json

# A listing explains the conditions of this many gates. The rest show only their state.
EXPLAINED_MAX = 100


class GateRow(msgspec.Struct, kw_only=True):
    """A gate with its state. The optional fields explain what it waits for."""

    name: str
    condition: JsonObject
    queue: str
    rearm: Literal["never", "empty", "unmet"]
    note: str
    hold_returned: bool
    admit_late: bool
    timeout: int | float
    state: JsonObject
    verdict: JsonObject | msgspec.UnsetType = msgspec.UNSET
    ready: int | msgspec.UnsetType = msgspec.UNSET
    parked: int | msgspec.UnsetType = msgspec.UNSET
    shut_by_others: list[str] | msgspec.UnsetType = msgspec.UNSET
    warnings: list[str] | msgspec.UnsetType = msgspec.UNSET
    signals: list[str] | msgspec.UnsetType = msgspec.UNSET


class GateDetails(GateRow, kw_only=True):
    """A gate with its history, oldest event first."""

    history: list[JsonObject]


class Signalled(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A signal to send or withdraw."""

    signal: str
    message: str = ""
    withdraw: bool = False
    since_unix_ms: int | None = None


class Declared(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The definition of a gate.

    Attributes:
        condition, queue, rearm, note, hold_returned, admit_late: see `Gate`.
        keep: keep the gate's timeout, its signals and its open or closed state, where possible.
        is_new: refuse to replace a gate of this name.
    """

    condition: Condition
    queue: str = ""
    rearm: Literal["never", "empty", "unmet"] = "never"
    note: str = ""
    keep: bool = False
    hold_returned: bool = False
    admit_late: bool = False
    is_new: bool = False


class ShownGate(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Options for opening a gate.

    If `since_unix_ms` is given, it must still match that field of the gate's state.

    With `one_batch`, only the waiting jobs are released. Otherwise the gate stays open.
    """

    since_unix_ms: int | None = None
    one_batch: bool = False


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An empty request body."""


@operation("GET /gates")
async def list_gates(request: Request) -> list[GateRow]:
    """Return all gates sorted by name. The first 100 include the status of their conditions."""
    rows = []
    for number, (gate, state) in enumerate(await console_of(request).gates.list()):
        if number >= EXPLAINED_MAX:
            rows.append(msgspec.convert(gate_json(gate, state), GateRow))
            continue
        with suppress(Refused):  # it was removed meanwhile
            rows.append(await _explain(request, gate.name))
    return rows


@operation("GET /gates/{name}")
async def show_gate(request: Request, name: str) -> GateDetails:
    """Return one gate with the status of its conditions and its history."""
    fields = msgspec.structs.asdict(await _explain(request, name))
    return GateDetails(**fields, history=as_json(await console_of(request).gates.history(name)))


async def _build_gate(request: Request, name: str, body: Declared) -> Gate:
    """Return the gate that a request defines, with the hidden parts of the stored one."""
    gate = Gate(
        name=name,
        condition=body.condition,
        queue=body.queue,
        rearm=body.rearm,
        note=body.note,
        hold_returned=body.hold_returned,
        admit_late=body.admit_late,
    )
    for stored, _ in await console_of(request).gates.list():
        if stored.name == name:
            if body.is_new:
                raise Refused(f"there is already a gate {name}")
            note = str(restored({"note": gate.note}, {"note": stored.note})["note"])
            keeps_timeout = body.keep and gate.rearm == "never"
            return replace(gate, note=note, timeout=stored.timeout if keeps_timeout else 0)
    return gate


async def _plan_set(request: Request, name: str, body: Declared) -> Plan:
    gate = await _build_gate(request, name, body)
    return await plans.plan_set(console_of(request).jobs.job_space, gate, keep=body.keep)


@operation("POST /gates/{name}/set", plan=_plan_set)
async def set_gate(request: Request, name: str, body: Declared) -> GateRow:
    """Create or replace a gate. Without `keep`, the gate closes and its signals are deleted."""
    console = console_of(request)
    await console.gates.set(await _build_gate(request, name, body), console.user, keep=body.keep)
    return await _explain(request, name)


async def _plan_signal(request: Request, name: str, body: Signalled) -> Plan:
    planner = plans.plan_withdraw if body.withdraw else plans.plan_signal
    return await planner(console_of(request).jobs.job_space, name, body.signal)


@operation("POST /gates/{name}/signal", name="signal_gate", plan=_plan_signal)
async def signal(request: Request, name: str, body: Signalled) -> GateRow:
    """Send a signal to a gate, or withdraw a signal."""
    console = console_of(request)
    await _check_unchanged(request, name, body.since_unix_ms)
    if body.withdraw:
        await console.gates.withdraw(name, body.signal)
    else:
        await console.gates.signal(name, body.signal, body.message, console.user)
    return await _explain(request, name)


async def _plan_open(request: Request, name: str, body: ShownGate, revision: int) -> Plan:
    job_space = console_of(request).jobs.job_space
    return await plans.plan_open(job_space, name, revision, one_batch=body.one_batch)


@operation("POST /gates/{name}/open", plan=_plan_open)
async def open_gate(
    request: Request, name: str, body: ShownGate, plan: Plan | None = None
) -> GateRow:
    """Open a gate manually."""
    console = console_of(request)
    await _check_unchanged(request, name, body.since_unix_ms)
    revision = plan.revision if plan else 0
    await console.gates.open(name, console.user, one_batch=body.one_batch, _revision=revision)
    return await _explain(request, name)


async def _plan_shut(request: Request, name: str) -> Plan:
    return await plans.plan_shut(console_of(request).jobs.job_space, name)


@operation("POST /gates/{name}/shut", plan=_plan_shut)
async def shut_gate(request: Request, name: str, body: Nothing) -> GateRow:
    """Close a gate manually. It may reopen immediately if its conditions are met."""
    console = console_of(request)
    await console.gates.shut(name, console.user)
    return await _explain(request, name)


async def _check_unchanged(request: Request, name: str, since_unix_ms: int | None) -> None:
    """Raise Refused if the gate's state has changed since the user saw it."""
    gates = console_of(request).gates
    if (
        since_unix_ms is not None
        and since_unix_ms != (await gates.explain(name)).state.since_unix_ms
    ):
        raise Refused(f"gate {name} has opened or was changed meanwhile; check it again")


async def _explain(request: Request, name: str) -> GateRow:
    explanation = await console_of(request).gates.explain(name)
    fields = explanation_json(explanation) | {"signals": explanation.signals}
    return msgspec.convert(fields, GateRow)
