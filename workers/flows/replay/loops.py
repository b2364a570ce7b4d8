"""Loops, which replace the records of each finished round by a position."""

from typing import Any

from coord.workers.flows.errors import misuse
from coord.workers.flows.records import (
    POSITIONS,
    Kind,
    Record,
    Status,
)
from coord.workers.flows.replay.calls import Call, Strand
from coord.workers.flows.replay.children import Children
from coord.workers.flows.replay.compensation import Compensation
from coord.workers.flows.replay.effects import (
    BEGIN,
    FLUSH,
    Effects,
    Wait,
)
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import (
    BadValue,
    calling_line,
    decode_value,
    encode_value,
)


class Loops:
    """The loops of one run."""

    def __init__(self, run: Run, children: Children, compensation: Compensation) -> None:
        self._run = run
        self._children = children
        self._compensation = compensation
        self._loop, self._round, self._position_kind = 0, 0, Any
        self._undos_before_loop = 0

    def saved(self, strand: Strand, start: object, kind: Any) -> Any:
        """Begin a loop; return its last saved position, or `start`."""
        self._check_alone(strand, "saved")
        self._loop, self._position_kind = self._loop + 1, kind
        self._undos_before_loop = len(self._compensation.undos)
        call = Call(f"{POSITIONS}{self._loop}", Kind.POSITION, calling_line())
        self._run.called.add(call.name)
        record = self._run.journal.records.get(call.name)
        self._round = record.attempts if record else 0
        strand.restart(f"{self._loop}.{self._round}/")
        return start if record is None else self._run.value(call, record, kind)

    def save(self, strand: Strand, position: object) -> Effects[Any]:
        """Replace the records since the last position by a new one, and return that."""
        call = Call(f"{POSITIONS}{self._loop}", Kind.POSITION, calling_line())
        try:
            value = encode_value(position)
            position = decode_value(value, self._position_kind)
        except BadValue as error:
            raise misuse(f"flow.save: the position cannot be kept: {error}") from None
        if not self._loop:
            raise misuse("flow.save needs flow.saved before it, which tells where to continue")
        if len(self._compensation.undos) > self._undos_before_loop:
            raise misuse("flow.save would forget the undos since flow.saved; plan them before it")
        yield BEGIN
        yield FLUSH
        self._check_alone(strand, "save")
        if self._run.is_frozen:
            self._run.unrecorded = self._run.unrecorded or call
            yield Wait()
        prefix, self._round = strand.prefix, self._round + 1
        beside = [self._run.journal.forget_all(prefix), *self._children.forget(prefix)]
        self._run.called = {name for name in self._run.called if not name.startswith(prefix)}
        self._run.errors.clear()
        now_unix_ms = self._run.now_unix_ms()
        record = Record(
            call.kind, Status.DONE, 0, now_unix_ms, 0, call.line, b"", self._round, value
        )
        self._run.journal.keep(call.name, record, *beside)
        strand.restart(f"{self._loop}.{self._round}/")
        return position

    def _check_alone(self, strand: Strand, word: str) -> None:
        self._run.check()
        if strand.is_subtask or self._run.open_calls:
            raise misuse(f"flow.{word} belongs in the function's own task, after its other tasks")
