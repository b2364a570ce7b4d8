"""Show gates with the value and target of each condition; set, open, close and signal them."""

from typing import Any, Literal

import msgspec
from msgspec.structs import replace
from starlette.requests import Request

from coord.errors import Refused
from coord.workers.console.console import console_of
from coord.workers.console.operation import JsonObject, operation
from coord.workers.formatting.gate_text import explanation_json, gate_json
from coord.workers.formatting.redaction import restored
from coord.workers.functions.json_form import as_json
from coord.workers.gates.conditions import Condition
from coord.workers.gates.explanation import GateExplanation
from coord.workers.gates.gate import Gate
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets

# A listing explains the conditions of this many gates. The rest show only their state.
EXPLAINED_MAX = 100
_GATE = {"name": str, "signals?": list[str]}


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
        before: the definition that was edited. The request fails if the gate has changed since.
            None skips this check.
        keep: keep the gate's signals and its open or closed state, where possible.
        is_new: refuse to replace a gate of this name.
    """

    condition: Condition
    queue: str = ""
    rearm: Literal["never", "empty", "unmet"] = "never"
    note: str = ""
    before: Gate | None = None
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


@operation("GET /gates", answer=[_GATE])
async def list_gates(request: Request) -> list[dict[str, Any]]:
    """Return all gates sorted by name. The first 100 include the status of their conditions."""
    gates = console_of(request).gates
    rows = []
    for number, (gate, state) in enumerate(await gates.list()):
        row = gate_json(gate, state)
        if number < EXPLAINED_MAX:
            try:
                row = _explanation_to_json(await gates.explain(gate.name))
            except Refused:
                continue  # it was removed meanwhile
        rows.append(row)
    return rows


@operation("GET /gates/{name}", answer=_GATE | {"history": list[JsonObject]})
async def show_gate(request: Request, name: str) -> dict[str, Any]:
    """Return one gate with the status of its conditions and its history."""
    gates = console_of(request).gates
    explanation = _explanation_to_json(await gates.explain(name))
    return {**explanation, "history": as_json(await gates.history(name))}


@operation("POST /gates/{name}/set", answer=_GATE)
async def set_gate(request: Request, name: str, body: Declared) -> dict[str, Any]:
    """Create or replace a gate. Without `keep`, the gate closes and its signals are deleted."""
    console = console_of(request)
    note = body.note
    if body.is_new and any(existing.name == name for existing, _ in await console.gates.list()):
        raise Refused(f"there is already a gate {name}")
    if body.before is not None:
        stored = (await console.gates.explain(name)).gate
        if body.before not in (stored, replace(stored, note=hide_url_secrets(stored.note))):
            raise Refused(f"gate {name} was changed meanwhile; load it again")
        note = str(restored({"note": note}, {"note": stored.note})["note"])
    gate = Gate(
        name=name,
        condition=body.condition,
        queue=body.queue,
        rearm=body.rearm,
        note=note,
        hold_returned=body.hold_returned,
        admit_late=body.admit_late,
    )
    await console.gates.set(gate, console.user, keep=body.keep)
    return _explanation_to_json(await console.gates.explain(name))


@operation("POST /gates/{name}/signal", name="signal_gate", answer=_GATE)
async def signal(request: Request, name: str, body: Signalled) -> dict[str, Any]:
    """Send a signal to a gate, or withdraw a signal."""
    console = console_of(request)
    await _check_unchanged(request, name, body.since_unix_ms)
    if body.withdraw:
        await console.gates.withdraw(name, body.signal)
    else:
        await console.gates.signal(name, body.signal, body.message, console.user)
    return _explanation_to_json(await console.gates.explain(name))


@operation("POST /gates/{name}/open", answer=_GATE)
async def open_gate(request: Request, name: str, body: ShownGate) -> dict[str, Any]:
    """Open a gate manually."""
    console = console_of(request)
    await _check_unchanged(request, name, body.since_unix_ms)
    await console.gates.open(name, console.user, one_batch=body.one_batch)
    return _explanation_to_json(await console.gates.explain(name))


@operation("POST /gates/{name}/shut", answer=_GATE)
async def shut_gate(request: Request, name: str, body: Nothing) -> dict[str, Any]:
    """Close a gate manually. It may reopen immediately if its conditions are met."""
    console = console_of(request)
    await console.gates.shut(name, console.user)
    return _explanation_to_json(await console.gates.explain(name))


async def _check_unchanged(request: Request, name: str, since_unix_ms: int | None) -> None:
    """Raise Refused if the gate's state has changed since the user saw it."""
    # Without this check, a click on an outdated page could release the next batch.
    gates = console_of(request).gates
    if (
        since_unix_ms is not None
        and since_unix_ms != (await gates.explain(name)).state.since_unix_ms
    ):
        raise Refused(f"gate {name} has opened or was changed meanwhile; check it again")


def _explanation_to_json(explanation: GateExplanation) -> dict[str, Any]:
    return {**explanation_json(explanation), "signals": list(explanation.signals)}
