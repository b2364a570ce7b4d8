"""Passes the type notes of a stage's results on to the jobs that get those results."""

from collections.abc import Mapping, Sequence

from coord.workers.jobs.fields.type_notes import (
    SETS,
    NotedValue,
    TypeNode,
    canonical_order,
    decode_root,
    encode_note,
    note_headers,
)
from coord.workers.jobs.job import JobOutcome
from coord.workers.pipelines.spec import JobTemplate


def with_notes(call: JobTemplate, notes: Mapping[str, str]) -> JobTemplate:
    """Return a job template with the type notes of some arguments; empty ones are skipped."""
    headers = note_headers(notes)
    return call._with_headers(call.headers | headers) if headers else call


def with_noted_arg(call: JobTemplate, name: str, value: NotedValue) -> JobTemplate:
    """Return a job template with one more argument, and that argument's type note."""
    call = call.with_arg(name, value.plain)
    return with_notes(call, {name: value.note}) if value.note else call


def join_results(results: Sequence[NotedValue]) -> NotedValue:
    """Return results as one list with one note."""
    plain = [result.plain for result in results]
    nodes = [decode_root(result.note) for result in results]
    return NotedValue(plain, encode_note(TypeNode("list", nodes) if any(nodes) else None, plain))


class ItemNotes:
    """The notes for the items of one result, which `ForEach` passes to separate jobs."""

    def __init__(self, outcome: JobOutcome, items: object = None) -> None:
        """Read the note of an outcome; `items` is its result, unless that is stored in pages."""
        root = decode_root(outcome._type_note)
        nodes = root.parts if root and isinstance(root.parts, list) else []
        indexes: Sequence[int] = range(len(nodes))
        if root and root.name in SETS:
            indexes = canonical_order(items) if isinstance(items, list) else ()
        self._nodes = dict(zip(indexes, nodes, strict=False))

    def attach(self, index: int, item: object) -> NotedValue:
        """Return the item at an index, with its note."""
        return NotedValue(item, encode_note(self._nodes.get(index), item))
