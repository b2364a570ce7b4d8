"""Formats gates: as a table row or JSON."""

from typing import Any

from coord.workers.formatting.job_text import when
from coord.workers.gates.explanation import GateExplanation
from coord.workers.gates.gate import Gate, GateState
from coord.workers.json_form import as_json

COLUMNS = ("gate", "state", "since", "because", "queue", "rearm", "openings", "note")


def gate_row(gate: Gate, state: GateState) -> tuple[object, ...]:
    """Return a table row for a gate."""
    since = when(state.since_unix_ms)
    reasons = "; ".join(state.by)
    return gate.name, state.word, since, reasons, gate.queue, gate.rearm, state.openings, gate.note


def gate_json(gate: Gate, state: GateState) -> dict[str, Any]:
    """Return a gate and its state for JSON."""
    return {**as_json(gate), "state": as_json(state)}


def explanation_json(found: GateExplanation) -> dict[str, Any]:
    """Return all details of a gate for JSON."""
    return {
        **gate_json(found.gate, found.state),
        "verdict": as_json(found.verdict),
        "ready": found.ready,
        "parked": found.parked,
        "shut_by_others": list(found.others),
        "warnings": list(found.warnings),
    }
