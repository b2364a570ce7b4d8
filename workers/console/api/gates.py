"""`/api/gates`: each condition with value and target; set, open, shut, signal."""

from typing import Any, Literal

import msgspec
from msgspec.structs import replace
from starlette.requests import Request
from starlette.routing import Route

from coord.errors import Refused
from coord.workers.app.json_form import as_json
from coord.workers.console.console import console_of
from coord.workers.console.responses import get, post, read_body
from coord.workers.gates.conditions import Condition
from coord.workers.gates.evaluation import GateExplanation
from coord.workers.gates.gate import Gate
from coord.workers.jobs.secret_patterns import hide_url_secrets
from coord.workers.views.gate_text import explanation_json, gate_json
from coord.workers.views.redaction import restored

EXPLAINED_MAX = 100  # gates of a listing; the others are named with their state only


class Signalled(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A signal to give, or to take back."""

    signal: str
    message: str = ""
    withdraw: bool = False
    since_unix_ms: int | None = None


class Declared(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A gate as it shall be.

    Attributes:
        condition, queue, rearm, note, hold_returned, admit_late: see `Gate`.
        before: the gate this was made from, so that nobody's edit is lost; None for any.
        keep: what it was given and whether it is open, as far as `GateStore.set` can.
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
    """Since when the gate that the person saw was shut; None for any time."""

    since_unix_ms: int | None = None


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A body without a field."""


async def list_gates(request: Request) -> list[dict[str, Any]]:
    """Return all gates by name, the first hundred with what each waits for."""
    gates, told = console_of(request).gates, []
    for number, (gate, state) in enumerate(await gates.list()):
        shown = gate_json(gate, state)
        if number < EXPLAINED_MAX:
            try:
                shown = _explained(await gates.explain(gate.name))
            except Refused:
                continue  # it was removed meanwhile
        told.append(shown)
    return told


async def show_gate(request: Request) -> dict[str, Any]:
    """Return one gate, what it waits for, and what happened to it."""
    gates, name = console_of(request).gates, request.path_params["name"]
    found = _explained(await gates.explain(name))
    return {**found, "history": as_json(await gates.history(name))}


async def set_gate(request: Request) -> dict[str, Any]:
    """Declare a gate, or set it anew; without `keep` it is shut, and its signals are gone."""
    console, name = console_of(request), request.path_params["name"]
    said = await read_body(request, Declared)
    note = said.note
    if said.is_new and any(each.name == name for each, _ in await console.gates.list()):
        raise Refused(f"there is already a gate {name}")
    if said.before is not None:
        stored = (await console.gates.explain(name)).gate
        if said.before not in (stored, replace(stored, note=hide_url_secrets(stored.note))):
            raise Refused(f"gate {name} was changed meanwhile; load it again")
        note = str(restored({"note": note}, {"note": stored.note})["note"])
    gate = Gate(
        name=name,
        condition=said.condition,
        queue=said.queue,
        rearm=said.rearm,
        note=note,
        hold_returned=said.hold_returned,
        admit_late=said.admit_late,
    )
    await console.gates.set(gate, console.user, keep=said.keep)
    return _explained(await console.gates.explain(name))


async def signal(request: Request) -> dict[str, Any]:
    """Give a signal to a gate, or take it back."""
    console, name = console_of(request), request.path_params["name"]
    said = await read_body(request, Signalled)
    await _check_unchanged(request, said.since_unix_ms)
    if said.withdraw:
        await console.gates.withdraw(name, said.signal)
    else:
        await console.gates.signal(name, said.signal, said.message, console.user)
    return _explained(await console.gates.explain(name))


async def open_gate(request: Request) -> dict[str, Any]:
    """Open a gate by hand."""
    console, name = console_of(request), request.path_params["name"]
    await _check_unchanged(request, (await read_body(request, ShownGate)).since_unix_ms)
    await console.gates.open(name, console.user)
    return _explained(await console.gates.explain(name))


async def shut_gate(request: Request) -> dict[str, Any]:
    """Shut a gate by hand; what it waits for may open it again at once."""
    console, name = console_of(request), request.path_params["name"]
    await read_body(request, Nothing)
    await console.gates.shut(name, console.user)
    return _explained(await console.gates.explain(name))


async def _check_unchanged(request: Request, since_unix_ms: int | None) -> None:
    """Refuse to release the next batch in place of the one that the person saw."""
    gates, name = console_of(request).gates, request.path_params["name"]
    if (
        since_unix_ms is not None
        and since_unix_ms != (await gates.explain(name)).state.since_unix_ms
    ):
        raise Refused(f"gate {name} has opened or was changed meanwhile; check it again")


def _explained(found: GateExplanation) -> dict[str, Any]:
    return {**explanation_json(found), "signals": list(found.signals)}


ROUTES: list[Route] = [
    get("/api/gates", list_gates),
    get("/api/gates/{name}", show_gate),
    post("/api/gates/{name}/set", set_gate),
    post("/api/gates/{name}/signal", signal),
    post("/api/gates/{name}/open", open_gate),
    post("/api/gates/{name}/shut", shut_gate),
]
