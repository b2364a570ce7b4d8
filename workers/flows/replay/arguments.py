"""Gives every replay of a durable function the arguments that its first run has read.

The first run of a durable function decides whether it reads type notes.
"""

import inspect
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from coord.workers.codecs.type_notes import read_argument_notes
from coord.workers.errors import BadArguments
from coord.workers.flows.ordered_sets import with_stable_sets
from coord.workers.flows.plain_values import BadValue
from coord.workers.flows.records import ARGUMENTS, SUSPENDED, Kind, Record, Status
from coord.workers.flows.replay.run import Run
from coord.workers.flows.values import UNREADABLE_VALUE
from coord.workers.functions.arguments import replace_arguments
from coord.workers.jobs.fields.type_notes import warn_of_lost_types
from coord.workers.jobs.job import type_notes_of
from coord.workers.values.older_notes import has_private_state

WITHOUT_NOTES = "a worker below format level 7 has started the durable function"
Noted = dict[str | int, object]
"""The arguments that type notes have restored, by name or else by position."""


def with_first_arguments[T](
    run: Run, body: Callable[[], T], read_notes: Callable[[], Noted] | None
) -> Callable[[], T]:
    """Return the call of the function, with its arguments as they were read at its start.

    An argument can come from three sources. In increasing precedence, they are the annotation
    alone, the type note (the classes that the sender stored next to the value), and the journal's
    ARGUMENTS record. The record keeps a replay from getting another result from a validator.

    Args:
        run: the run, whose journal is loaded.
        body: the call, with the arguments that the annotations alone have restored.
        read_notes: restores the arguments that have type notes; None if none has one.
    """
    assert isinstance(body, partial)
    flow, *args = body.args
    kwargs = dict(body.keywords)
    run.set_body(getattr(inspect.unwrap(body.func), "__code__", None))
    record = run.journal.records.get(ARGUMENTS)
    recorded = _decode_record(run, record)  # first, because it may load the modules of classes
    # Decide whether type notes apply. The first run decides, and replays follow it.
    noted: Noted = {}
    if run.journal.records.keys() <= {SUSPENDED}:
        noted = read_notes() if read_notes else {}
        _record_first_reading(run, kwargs, noted)
    elif read_notes and not (record or run.has_read_type_note):  # the first run applied none
        run.ignore_type_notes()
    elif read_notes and run.mark.reads_type_notes:
        noted = read_notes()
    if read_notes and not run.mark.reads_type_notes:
        for name in type_notes_of(run.link.job):
            warn_of_lost_types(f"job {run.link.job.name}: argument {name!r}", WITHOUT_NOTES)
    if recorded and not run.has_read_type_note:  # then the record has all noted arguments
        noted = {}
    # Prefer a recorded value, unless the parameter now has another class.
    for name, value in recorded.items():
        current = kwargs.get(name)
        has_same_class = type(value) in (type(current), type(noted.get(name, current)))
        if name in kwargs and (has_same_class or isinstance(current, BadArguments)):
            noted[name] = value
    args, kwargs = replace_arguments(args, kwargs, noted)
    if ARGUMENTS not in run.journal.records:
        _keep(run, _build_record(run, kwargs, ()))
    # An argument that failed validation is an error only if nothing has replaced it.
    for argument in kwargs.values():
        if isinstance(argument, BadArguments):
            run.journal.discard()
            raise argument
    return partial(body.func, flow, *with_stable_sets(args), **with_stable_sets(kwargs))


def _record_first_reading(run: Run, kwargs: Mapping[str, object], noted: Noted) -> None:
    """Record the rules of the first run, and the noted arguments that it has read."""
    run.mark_first_run()
    if noted:
        run.mark_type_note_read()
        _, noted_kwargs = replace_arguments((), kwargs, noted)
        _keep(run, _build_record(run, noted_kwargs, noted))


def _decode_record(run: Run, record: Record | None) -> dict[str, object]:
    """Return the recorded arguments; none if a release has changed one of their classes."""
    with suppress(BadValue):
        return dict(run.values.decode(record.value, Any, record.types)) if record else {}
    return {}


def _build_record(
    run: Run, kwargs: Mapping[str, object], noted_names: Collection[object]
) -> Record | None:
    """Return a record of the noted and the validated arguments; None if there can be none."""
    if names := kwargs.keys() & {*run.declared.validated(), *noted_names}:
        with suppress(*UNREADABLE_VALUE):
            arguments = {name: kwargs[name] for name in names}
            notes = read_argument_notes(run.declared.codecs, run.link.job)
            with_private = any(has_private_state(note, arguments) for note in notes.values())
            value, shape = run.values.encode_as(arguments, Any, with_private=with_private)
            return Record(Kind.ARGUMENTS, Status.DONE, value=value, types=shape)
    return None


def _keep(run: Run, record: Record | None) -> None:
    if record is not None:
        run.journal.amend(ARGUMENTS, record)
