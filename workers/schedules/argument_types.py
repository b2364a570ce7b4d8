"""Keeps the type notes of a schedule's job in step with its arguments. No I/O.

A schedule stores a note only for the value that it describes. An argument that is edited as an
object gets a new note. One that is edited as JSON loses its note, with a warning.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from coord.workers.codecs.codec import Undecodable
from coord.workers.codecs.type_notes import seal_note, unseal_note
from coord.workers.errors import BadArguments
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.fields.encoded import is_encoded, marks_of
from coord.workers.jobs.fields.type_notes import (
    NOTE_HEADER,
    add_note_headers,
    as_input_note,
    decode_note,
    describes,
    encode_note,
    notes_in_headers,
    without_notes,
)
from coord.workers.jobs.job import Job, type_notes_of
from coord.workers.reconcile.merge import same
from coord.workers.values.note_writer import UNKNOWN, NoteWriter
from coord.workers.values.object_state import is_plain_value
from coord.workers.values.plain import to_plain

_EDITED = (
    "was edited as JSON, so its annotation alone decides its class, and all its fields count as"
    " set; to avoid this, give the object in Python"
)


class _InputNote(str):
    """A note that came as a setting, such as from a request or a sheet, and not from an object."""


def with_marked_notes(headers: Mapping[str, str]) -> dict[str, str]:
    """Return headers from input, with their notes marked for `merge_notes`."""
    return {
        name: _InputNote(text) if name.startswith(NOTE_HEADER) else text
        for name, text in headers.items()
    }


def merge_notes(old: Job, headers: Mapping[str, str]) -> dict[str, str]:
    """Return a job's notes with those in new headers. Input can keep an object, but not add one."""
    notes = notes_in_headers(old.headers)
    for name, note in notes_in_headers(headers).items():
        if not isinstance(note, _InputNote):
            notes[name] = note
        elif note != notes.get(name) and note != as_input_note(notes.get(name, "")):  # as shown
            notes[name] = as_input_note(str(note))
    return notes


def with_given_types(
    old: Job, given: Mapping[str, Any], settings: dict[str, Any], catalog: Catalog
) -> dict[str, Any]:
    """Return checked settings with note headers for the arguments that were `given` as objects.

    An object that needs no note gets an empty header, which deletes its earlier note.
    """
    function = settings.get("job", old.name)
    signature = catalog.signature(function) if catalog.app and catalog.app._find(function) else None
    headers = {}
    for name, value in (given.get("args") or {}).items():
        plain = settings["args"].get(name)
        if not is_plain_value(value, with_tuples=True):
            headers[NOTE_HEADER + name] = (
                signature.write_note(name, value, plain)
                if signature
                else _write_note_without_signature(name, value, plain)
            )
    return settings | {"headers": settings.get("headers", {}) | headers} if headers else settings


def _write_note_without_signature(name: str, value: object, plain: object) -> str:
    writer = NoteWriter()
    root = writer.describe(value, UNKNOWN)
    if refusal := writer.find_refusal():
        raise BadArguments(f"argument {name!r}: {refusal}")
    return encode_note(root, plain)


def with_noted_objects(job: Job, catalog: Catalog) -> Job:
    """Return a job that a program has built itself, with notes that fit its arguments."""
    if not type_notes_of(job) and is_plain_value(job.args, with_tuples=True):
        return job
    plain = {name: to_plain(value) for name, value in job.args.items()}
    settings = {"job": job.name, "args": plain}
    headers = with_given_types(job, {"args": job.args}, settings, catalog).get("headers", {})
    notes = notes_in_headers(job.headers | headers) | job._type_notes
    notes = select_fitting_notes(job, replace(job, args=plain), notes, catalog)
    headers = add_note_headers(job.name, without_notes(job.headers), notes)
    return replace(job, headers=headers, _type_notes={})


def select_fitting_notes(
    old: Job, new: Job, notes: Mapping[str, str], catalog: Catalog
) -> dict[str, str]:
    """Return those `notes` that describe the arguments of `new`, encoded like these arguments.

    Args:
        old: the job before the change; its function has encoded the notes.
        new: the changed job.
        notes: by argument, as they are stored.
        catalog: has the codecs, and collects a warning for each outdated note.
    """
    author = old.name or new.name
    fitting = {}
    for name, stored in notes.items():
        if not stored or name not in new.args:
            continue
        note = unseal_note(catalog.codecs(author), author, name, stored)
        decoded = decode_note(note)
        argument = _decode(new, name, catalog)
        if decoded and not is_encoded(argument):
            is_fitting = describes(decoded, argument)
        else:  # without the key, only the stored bytes show a change
            is_fitting = not old.name or same(old.args.get(name), new.args[name])
        if not is_fitting:
            catalog.warnings.add(f"job {new.name}: argument {name!r} {_EDITED}")
        elif author == new.name and is_encoded(stored):
            fitting[name] = stored  # encrypting it again would look like a change
        else:
            codecs = catalog.codecs(new.name) if is_encoded(new.args[name]) else None
            fitting[name] = seal_note(codecs, new.name, name, note)
    return fitting


def list_type_warnings(catalog: Catalog) -> list[str]:
    """Return the warnings that `select_fitting_notes` has collected."""
    return sorted(warning for warning in catalog.warnings if warning.endswith(_EDITED))


def _decode(job: Job, name: str, catalog: Catalog) -> object:
    """Return an argument in plain form; as it is stored if it cannot be decoded here."""
    stored = job.args.get(name)
    with suppress(Undecodable):
        if is_encoded(stored) and (codecs := catalog.codecs(job.name)):
            return codecs.decode_args(job.name, {name: stored} | marks_of([str(stored)]))[name]
    return stored
