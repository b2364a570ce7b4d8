"""Gives the constants of a stage with `item_key` the type notes that its comparison needs.

The steward has no annotations, so only a note tells it that "10.50" is a `Decimal`. The note of an
argument usually omits the classes that its annotation implies.

In a pipeline that was not made with `PipelineBuilder`, a constant's decimals and times are compared
as text.
"""

from collections.abc import Callable, Mapping
from typing import Any

import attrs

from coord.workers.functions.call import Call
from coord.workers.jobs.fields.type_notes import (
    decode_note,
    encode_note,
    notes_of,
    with_argument_notes,
)
from coord.workers.pipelines.items.canonical_form import canonical_form
from coord.workers.values.note_writer import UNKNOWN, NoteWriter
from coord.workers.values.plain import to_plain

_NOTES_BYTES_MAX = 4096  # so that they also fit into a job when they are encrypted


def comparable_call(call: Call[Any]) -> Call[Any]:
    """Return a call with `comparable_args`, if its function is known."""
    if call._restore is None:
        return call
    return attrs.evolve(call, args=comparable_args(call.args, call._restore))


def comparable_args(
    args: dict[str, object], restore: Callable[[Mapping[str, object]], Mapping[str, object]]
) -> dict[str, object]:
    """Return plain arguments with complete notes, where those change their canonical form.

    Args:
        args: the arguments, with the notes that their annotations need.
        restore: returns them as the function gets them.
    """
    notes = dict(notes_of(args))
    for name, value in restore(args).items():
        plain = args[name]
        node = NoteWriter().describe(value, UNKNOWN)
        form = canonical_form(plain, node)
        decoded = decode_note(notes.get(name, ""))
        if form == canonical_form(plain, decoded[1] if decoded else None):
            continue
        # Input that a validator has changed must be validated on arrival too.
        if form == canonical_form(to_plain(value), node):
            notes[name] = encode_note(node, plain)
    if notes == notes_of(args) or sum(map(len, notes.values())) > _NOTES_BYTES_MAX:
        return args
    return with_argument_notes(dict(args), notes)
