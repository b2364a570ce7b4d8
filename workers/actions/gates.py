"""The plans for defining, approving, opening, closing and removing gates."""

from collections.abc import Callable
from contextlib import suppress

from attrs import frozen

from coord.protocol.requests import Compare
from coord.workers.actions.plan import Change, Plan, read_conditions
from coord.workers.errors import UnknownGate
from coord.workers.gates.conditions import condition_text, signal_names_of
from coord.workers.gates.explanation import STILL_FILLING, GateExplanation
from coord.workers.gates.gate import Gate, GatePlaces, check_gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.filling import read_filling

_REARMS = {
    "never": "stays open",
    "empty": "closes after each batch",
    "unmet": "closes when the conditions are no longer met",
}
_SETTINGS: dict[str, Callable[[Gate], str]] = {
    "Opens when": lambda gate: condition_text(gate.condition),
    "Queue": lambda gate: gate.queue or "none",
    "Once open, the gate": lambda gate: _REARMS[gate.rearm],
    "Retries wait for the next batch": lambda gate: "yes" if gate.hold_returned else "no",
    "Late jobs join a batch": lambda gate: "yes" if gate.admit_late else "no",
    "Fails after": lambda gate: f"{gate.timeout} s" if gate.timeout else "no limit",
    "Note": lambda gate: gate.note,
}


@frozen
class _SeenGate:
    """A gate, the revisions of its given signals by name, and the conditions that both stay."""

    explanation: GateExplanation
    given: dict[str, int]
    conditions: list[Compare]

    @property
    def round(self) -> object:
        """Identifies this definition and this opening or closing, and so the batch that waits."""
        state = self.explanation.state
        return self.explanation.gate, state.since_unix_ms, state.openings, state.is_open

    @property
    def notes(self) -> list[str]:
        """What an opening would release now."""
        explanation = self.explanation
        if not explanation.gate.queue:
            return []
        count = explanation.ready
        others = (f"The queue is also blocked by {other}." for other in explanation.others)
        return [f"Opening it now would release {count:,} job{'s' * (count != 1)}.", *others]


async def plan_set(job_space: JobSpace, gate: Gate, *, keep: bool) -> Plan:
    """Plan to create or replace a gate; `keep` is as for `GateStore.set`."""
    check_gate(gate)
    spec_key = GatePlaces(job_space.places).spec(gate.name)
    conditions = await read_conditions(job_space.client, spec_key)
    opening = "If its conditions are met, the gate opens immediately and the waiting jobs start."
    with suppress(UnknownGate):
        seen = await _read_gate(job_space, gate.name)
        old = seen.explanation.gate
        rows = [
            Change(label, describe(old), describe(gate))
            for label, describe in _SETTINGS.items()
            if describe(old) != describe(gate)
        ]
        effects = ["The conditions are unchanged, so the gate keeps its state and its approvals."]
        if not keep or old.condition != gate.condition:
            kept = signal_names_of(gate.condition) if keep else []
            effects = [
                "The gate is closed until the new conditions are met.",
                *(
                    f"The approval of {name} is {'kept' if name in kept else 'deleted'}."
                    for name in seen.given
                ),
            ]
        return Plan(
            question=f"Save gate {gate.name}?",
            rows=rows,
            effects=[*effects, opening],
            refusal="Nothing would change." if keep and old == gate else "",
            targets=old,
            conditions=seen.conditions,
        )
    blocking = f"No job of queue {gate.queue} starts while the gate is closed."
    return Plan(
        question=f"Create gate {gate.name}?",
        rows=[
            Change(label, None, text)
            for label, describe in _SETTINGS.items()
            if (text := describe(gate)) not in ("", "no", "no limit")
        ],
        effects=[blocking, opening] if gate.queue else [],
        conditions=conditions,
    )


async def plan_signal(job_space: JobSpace, name: str, signal: str) -> Plan:
    """Plan to send a signal for the present round of a gate."""
    seen = await _read_gate(job_space, name)
    refusal = f"{signal} has already been approved." if signal in seen.given else ""
    if signal not in signal_names_of(seen.explanation.gate.condition):
        refusal = f"Gate {name} does not wait for {signal}."
    return Plan(
        question=f"Approve {signal} for gate {name}?",
        rows=[Change(signal, "missing", "approved")],
        effects=["The gate opens when its other conditions are also met."],
        notes=seen.notes,
        refusal=refusal,
        targets=seen.round,
        conditions=seen.conditions,
    )


async def plan_withdraw(job_space: JobSpace, name: str, signal: str) -> Plan:
    """Plan to withdraw the signal that a gate has now."""
    seen = await _read_gate(job_space, name)
    return Plan(
        question=f"Withdraw {signal} from gate {name}?",
        rows=[Change(signal, "approved", "missing")],
        effects=["Jobs that the gate has already released continue."],
        refusal="" if signal in seen.given else f"{signal} was already used or withdrawn.",
        targets=(seen.round, seen.given.get(signal)),
        conditions=seen.conditions,
    )


async def plan_open(job_space: JobSpace, name: str, revision: int, *, one_batch: bool) -> Plan:
    """Plan to open a gate by hand. One batch consists of the jobs that wait at `Plan.revision`."""
    revision = revision or (await job_space.client.txn()).revision
    seen = await _read_gate(job_space, name)
    gate = seen.explanation.gate
    state = seen.explanation.state
    after = "open permanently" if gate.rearm == "never" else "open until someone closes it"
    later_jobs = "pass regardless of the conditions"
    is_open_already = state.is_open and (state.by_hand or gate.rearm == "never")
    refusal = f"Gate {name} is already open." if is_open_already else ""
    effects = []
    if one_batch and gate.rearm == "empty":
        after = "open for one batch"
        later_jobs = "wait for the conditions again"
        if gate.admit_late:
            later_jobs = f"join this batch until the queue is empty, and then {later_jobs}"
        filling = await read_filling(job_space.client, job_space.places, gate.queue, 0)
        if filling.is_busy:
            refusal = f"Gate {name} cannot be opened yet: {STILL_FILLING}."
        elif filling.has_calls:
            effects.append("The batch includes jobs that a program is still waiting to enqueue.")
    return Plan(
        question=f"Open {name} even though its conditions are not met?",
        rows=[
            Change(f"Gate {name}", "open" if state.is_open else "closed", after),
            Change("Future jobs", "wait", later_jobs),
        ],
        effects=effects,
        notes=seen.notes,
        refusal=refusal,
        targets=(seen.round, one_batch, effects),
        conditions=seen.conditions,
        revision=revision,
    )


async def plan_shut(job_space: JobSpace, name: str) -> Plan:
    """Plan to close a gate."""
    explanation = await GateStore(job_space).explain(name)
    state = explanation.state
    is_closed = not (state.is_open or state.has_failed or state.batch_revision)
    return Plan(
        question=f"Close gate {name}?",
        rows=[Change(f"Gate {name}", state.word, "opens when its conditions are met")],
        effects=["Jobs wait for the gate's conditions again. Running jobs continue."],
        warnings=["Its conditions are met, so it may reopen immediately."]
        if explanation.verdict.holds
        else [],
        refusal=f"Gate {name} is already closed." if is_closed else "",
        only_stops=True,
    )


async def plan_remove(job_space: JobSpace, name: str) -> Plan:
    """Plan to delete a gate."""
    seen = await _read_gate(job_space, name)
    is_open = seen.explanation.state.is_open
    count = 0 if is_open else seen.explanation.ready
    return Plan(
        question=f"Remove gate {name}{f' and release {count} jobs' if count else ''}?",
        rows=[Change(f"Gate {name}", "open" if is_open else "closed", "deleted with its history")],
        targets=seen.round,
        conditions=seen.conditions,
    )


async def _read_gate(job_space: JobSpace, name: str) -> _SeenGate:
    places = GatePlaces(job_space.places)
    signals = places.signals(check_name("gate", name))
    conditions = await read_conditions(
        job_space.client, places.spec(name), places.state(name), signals
    )
    explanation = await GateStore(job_space).explain(name)
    reply = await job_space.client.get(signals, prefix=True)
    given = {kv.key.removeprefix(signals).decode(): kv.mod_revision for kv in reply.kvs}
    return _SeenGate(explanation, given, conditions)
