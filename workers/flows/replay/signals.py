"""Reads and consumes signals. The time of sending counts, not when a worker sees one."""

from contextlib import suppress
from functools import partial
from typing import Any

from attrs import frozen

from coord.errors import CoordError
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import lacks_seal
from coord.workers.codecs.type_notes import UNREADABLE_NOTE
from coord.workers.flows.messages import Change, Edit, Peek
from coord.workers.flows.plain_values import BadValue
from coord.workers.flows.records import Record, Status
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.replay.divergence import OperatorQuestion, resolution_name
from coord.workers.flows.replay.effects import Effects, Race
from coord.workers.flows.replay.run import Run
from coord.workers.flows.values import UNREADABLE_VALUE, Values
from coord.workers.functions.arguments import runs_code
from coord.workers.jobs.fields.type_notes import warn_of_lost_types
from coord.workers.jobs.lifecycle.durable import SentSignal, decode_signal
from coord.workers.values.note_reader import UNREAD, read_with_note
from coord.workers.values.older_notes import has_private_state


@frozen
class Head:
    """The oldest signal of a name that is not consumed; `key` is NAME/SEQUENCE."""

    name: str
    key: str
    signal: SentSignal

    @property
    def race(self) -> Race:
        """The signal's position among the events that end waits: its time and sequence."""
        return Race(self.signal.unix_ms, int(self.key.rpartition("/")[2], 16))


class Signals:
    """The signals of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._consumed: dict[str, str] = {}
        """For each name, the last signal that was consumed; the store may still have it."""
        self._cancel_unix_ms = 0
        """The time up to which a cancelled function still gets its signals."""

    def peek(self, name: str) -> Effects[Head | None]:
        """Return the next signal of a name, without consuming it; None if there is none."""
        for key, stored in (yield Peek(name, self._consumed.get(name, ""))).found:
            return head_of(key, stored)
        return None

    def can_precede_cancellation(self, head: Head, kind: Any) -> bool:
        """Tell whether a cancelled function gets a signal first.

        Neither an unreadable signal nor an endless series of them may keep it from ending.
        """
        run = self._run
        sent_unix_ms = head.signal.unix_ms
        self._cancel_unix_ms = self._cancel_unix_ms or max(run.now_unix_ms(), sent_unix_ms)
        if sent_unix_ms > self._cancel_unix_ms:
            return False
        return not explain_unreadable_signal(run.values, run.declared.codecs, head, kind)

    def consume(self, call: Call, record: Record, head: Head, kind: Any, **fields: Any) -> Record:
        """End a wait with a signal, and return its record with `fields`.

        The record still waits if another task has consumed the signal, or a person has dropped it.
        A signal that cannot be read suspends the function until a release can, or it is dropped.
        """
        if head.key <= self._consumed.get(head.name, ""):
            return record
        run = self._run
        signal = head.signal
        delete_signal = Change(Edit.TAKE_SIGNAL, head.key)
        problem = explain_unreadable_signal(run.values, run.declared.codecs, head, kind)
        decision = None
        if problem:
            decision = run.decision(build_drop_question(run.link.id, head, call.line, problem))
        self._consumed[head.name] = head.key
        if decision:
            note = f"{decision.by} dropped a signal from {signal.by}: {problem}"
            return run.journal.keep(call.name, record.with_note(note), delete_signal)
        fields.update(value=signal.value, by=signal.by)
        # Store the validated value with its classes. A validator may reject it in a later replay,
        # and the record does not keep the signal's type note.
        has_note = bool(signal.type_note) and kind is not Any
        if (has_note or runs_code(kind)) and not record.is_legacy:
            encode = partial(self._encode_with_classes, head, kind)
            if has_note:  # a worker that cannot decode the note leaves the signal to another
                fields.update(run.read(call, record, encode))
            else:
                with suppress(*UNREADABLE_VALUE):
                    fields.update(encode())
        return run.finish(call, record, Status.DONE, delete_signal, **fields)

    def _encode_with_classes(self, head: Head, kind: Any) -> dict[str, bytes]:
        """Return the fields of a record for a validated signal; none if they cannot hold it."""
        values = self._run.values
        codecs = self._run.declared.codecs
        try:
            read = _read_signal(values, codecs, head, kind)
            with_private = has_private_state(_read_note(values, codecs, head.signal), read)
            value, shape = values.encode_as(read, kind, with_private=with_private)
        except BadValue:
            if head.signal.type_note:
                warn_of_lost_types(_describe(head), "it cannot be recorded with its classes")
            return {}
        return {"value": value, "types": shape}


def head_of(key: str, stored: bytes) -> Head:
    """Decode a stored signal; a damaged one gets an empty value."""
    return Head(key.rpartition("/")[0], key, decode_signal(stored) or SentSignal(b"", "somebody"))


def _read_signal(values: Values, codecs: Codecs | None, head: Head, kind: Any) -> Any:
    """Return the value of a signal, with the classes that its type note records.

    Raises:
        BadValue, Undecodable, StorageUnavailable: see `Values.decode`.
    """
    signal = head.signal
    if signal.type_note and kind is not Any:
        note = _read_note(values, codecs, signal)
        value = read_with_note(note, values.decode(signal.value), kind, _describe(head))
        if value is not UNREAD:
            return value
    return values.decode(signal.value, kind)


def _read_note(values: Values, codecs: Codecs | None, signal: SentSignal) -> str:
    if not signal.type_note:
        return ""
    is_trusted = not lacks_seal(codecs, signal.type_note)
    return str(values.decode(signal.type_note, str)) if is_trusted else UNREADABLE_NOTE


def _describe(head: Head) -> str:
    return f"the signal {head.name!r}"


def explain_unreadable_signal(values: Values, codecs: Codecs | None, head: Head, kind: Any) -> str:
    """Return why a signal is not of a type; "" if it is, or if this worker cannot tell."""
    signal = head.signal
    if not signal.value:
        return "it is damaged"
    if lacks_seal(codecs, signal.value):
        return "the application requires encryption"
    try:
        _read_signal(values, codecs, head, kind)
    except BadValue as error:
        return values.reason(error)
    except CoordError:  # it is recorded, and waits there for a worker that has its key
        return ""
    return ""


def build_drop_question(job: str, head: Head, line: str, problem: str) -> OperatorQuestion:
    """Return the question whether to drop a signal that cannot be read."""
    cause = f"the signal {head.name!r} cannot be read at {line}"
    note = (
        f"{cause}: {problem}. It was sent by {head.signal.by or 'somebody'}. Deploy code that "
        f"reads it, or use `coord job resolve {job} drop` to wait for the next signal"
    )
    return OperatorQuestion(resolution_name("signal", "", head.key), "drop", line, cause, note)
