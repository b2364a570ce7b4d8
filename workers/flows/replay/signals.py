"""Reads and consumes signals. The time of sending counts, not when a worker sees one."""

from contextlib import suppress
from typing import Any

from attrs import frozen
from msgspec.structs import replace

from coord.errors import CoordError
from coord.workers.app.arguments import runs_code
from coord.workers.codecs.sealing import lacks_seal
from coord.workers.flows.messages import Change, Edit, Peek
from coord.workers.flows.records import Record, Status
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.replay.effects import Effects, Race
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import BadValue
from coord.workers.flows.values import UNREADABLE_VALUE
from coord.workers.jobs.durable import SentSignal, decode_signal


@frozen
class Head:
    """The oldest signal of a name that is not consumed; `key` is NAME/SEQUENCE."""

    name: str
    key: str
    signal: SentSignal

    @property
    def race(self) -> Race:
        """Its place among the events that end waits."""
        return Race(self.signal.unix_ms, int(self.key.rpartition("/")[2], 16))


class Signals:
    """The signals of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._consumed: dict[str, str] = {}
        """For each name, the last signal that was consumed; the store may still have it."""

    def peek(self, name: str) -> Effects[Head | None]:
        """Return the next signal of a name, without consuming it; None if there is none."""
        for key, stored in (yield Peek(name, self._consumed.get(name, ""))).found:
            return Head(name, key, decode_signal(stored) or SentSignal(b"", "somebody"))
        return None

    def consume(self, call: Call, record: Record, head: Head, kind: Any, **fields: Any) -> Record:
        """End a wait with a signal, and return its record with `fields`.

        The record still waits if another task has consumed the signal, or its type is wrong.
        """
        if head.key <= self._consumed.get(head.name, ""):
            return record
        self._consumed[head.name] = head.key
        run, signal, taking = self._run, head.signal, Change(Edit.TAKE_SIGNAL, head.key)
        if fault := self._fault(signal, kind):
            # A mistyped answer must not end the function, which may then undo its work.
            note = f"refused a signal of {signal.by}: {fault}"
            run.log.warning("%s %s", call, note)
            return run.journal.keep(call.name, replace(record, note=note), taking)
        fields.update(value=signal.value, by=signal.by)
        if runs_code(kind) and not record.is_legacy:  # it need not be valid at a later replay
            with suppress(*UNREADABLE_VALUE):
                value, shape = run.values.encode_as(run.values.decode(signal.value, kind), kind)
                fields.update(value=value, types=shape)
        return run.finish(call, record, Status.DONE, taking, **fields)

    def _fault(self, signal: SentSignal, kind: Any) -> str:
        """Return why a signal is not of a type; "" if it is, or if this worker cannot tell."""
        if lacks_seal(self._run.declared.codecs, signal.value):
            return "the application requires encryption"
        try:
            self._run.values.decode(signal.value, kind)
        except BadValue as error:
            return self._run.values.reason(error)
        except CoordError:  # it is recorded, and waits there for a worker that has its key
            return ""
        return ""
