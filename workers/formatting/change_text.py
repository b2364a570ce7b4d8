"""Formats what applying a source changes, and how a definition differs from its source."""

import json
from collections.abc import Iterator
from typing import Any

from coord.aliases import unit_of
from coord.durations import exact_text
from coord.workers.formatting.redaction import redacted
from coord.workers.formatting.schedule_text import pipeline_text
from coord.workers.jobs.fields.encoded import describe_encoded_values
from coord.workers.jobs.fields.secret_patterns import HIDDEN
from coord.workers.jobs.fields.type_notes import NOTE_HEADER
from coord.workers.pipelines.spec import Pipeline
from coord.workers.reconcile.merge import ABSENT, Difference, field_label
from coord.workers.reconcile.plan import EXISTS, Change, Drift
from coord.workers.schedules.edits.kind import Encoded

_SIGNS = {"add": "+", "change": "~", "remove": "-", "keep": "="}


def change_lines(change: Change) -> Iterator[str]:
    """Yield a change as in a diff; nothing if the definition is as its source declares it."""
    details = [
        "{field}: {stored} -> {declared}".format_map(_format_difference(difference))
        for difference in change.changed
    ]
    details += drift_lines(change.drift)
    if change.taken_from:
        details.append(f"taken over from the source {change.taken_from}")
    if details or change.action != "keep":
        sign = "!" if change.drift.conflicts else _SIGNS[change.action]
        yield f"{sign} {change.kind} {change.name}"
        yield from (f"    {detail}" for detail in details)


def drift_lines(drift: Drift) -> Iterator[str]:
    """Yield a line for each edit."""
    source = f"the source {drift.source}" if drift.source else "the code"
    for edit in drift.edits:
        if edit.field != EXISTS:
            text = "{field} is {stored}; {0} has {declared}".format(
                source, **_format_difference(edit)
            )
        elif edit.stored:
            text = f"it was deleted from {source}, but is kept because it was edited"
        else:
            text = f"it stays removed, though {source} has it"
        yield f"{'conflict' if edit.field in drift.conflicts else 'edited'}: {text}"


def drift_word(drift: Drift | None) -> str:
    """Return a mark for lists; "" if a definition is as declared, or only paused."""
    if drift is None or all(edit.field == "paused" for edit in drift.edits):
        return ""
    return "(conflict)" if drift.conflicts else "(edited)"


def change_json(change: Change) -> dict[str, Any]:
    """Return a change for JSON."""
    return {
        "kind": change.kind,
        "name": change.name,
        "action": change.action,
        "changed": [_difference_to_json(difference) for difference in change.changed],
        "taken_from": change.taken_from,
        **drift_json(change.drift),
    }


def declared_json(drift: Drift | None) -> dict[str, Any]:
    """Return the field `declared` of a schedule: null if no source declares it."""
    return {"declared": None if drift is None else drift_json(drift)}


def drift_json(drift: Drift) -> dict[str, Any]:
    """Return the edits of a definition for JSON."""
    return {
        "source": drift.source,
        "edits": [_difference_to_json(edit) for edit in drift.edits],
        "conflicts": [field_label(field) for field in drift.conflicts],
        "lines": list(drift_lines(drift)),
    }


def _difference_to_json(difference: Difference) -> dict[str, Any]:
    sides = {"stored": difference.stored, "declared": difference.declared}
    displayed = {
        side: _prepare_for_display(difference.field, sides[side])
        for side in sides
        if sides[side] is not ABSENT
    }
    return {"field": field_label(difference.field), **displayed}


def _format_difference(difference: Difference) -> dict[str, str]:
    displayed = _difference_to_json(difference)
    if displayed.get("stored", ...) == displayed.get("declared") and isinstance(
        displayed["stored"], str
    ):
        return displayed | {"declared": "another value"}  # both are hidden or encoded
    return {"field": displayed["field"]} | {
        side: json.dumps(displayed[side], ensure_ascii=False) if side in displayed else ABSENT.value
        for side in ("stored", "declared")
    }


def _prepare_for_display(field: str, value: Any) -> Any:
    """Return a field's value in readable form, with secrets hidden."""
    if isinstance(value, Encoded):
        stored = value.stored
        return (
            pipeline_text(stored)
            if isinstance(stored, Pipeline)
            else describe_encoded_values(stored)
        )
    if field.startswith(f"headers.{NOTE_HEADER}"):
        return HIDDEN  # it may have the private attributes of an object
    if field == "days_off":
        return value and f"the dates for {value.partition(':')[0]}"
    if "." not in field and unit_of(field) == "ms":
        return exact_text(value)
    return redacted({field: value}, full=True)[field]
