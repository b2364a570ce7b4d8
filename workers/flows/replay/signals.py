"""Waits for signals."""

from typing import Any

from msgspec.structs import replace

from coord.workers.flows.messages import (
    Change,
    Edit,
    Peek,
)
from coord.workers.flows.records import (
    Record,
    Status,
)
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.replay.effects import (
    Effects,
    Wait,
)
from coord.workers.flows.replay.run import Run
from coord.workers.flows.steps import (
    BadValue,
    decode_value,
)
from coord.workers.jobs.durable import (
    decode_signal,
)

NO_DEFAULT: Any = object()


class Signals:
    """The waits for signals of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._taken: dict[str, str] = {}
        """For each name, the last signal that was taken."""

    def receive(
        self, call: Call, name: str, kind: Any, due_unix_ms: int, default: object
    ) -> Effects[Any]:
        """Return the value of the next signal of a name; `due_unix_ms` is 0 for no time limit."""

        def work(record: Record) -> Effects[Record]:
            while not record.is_final:
                yield from self._run.begin(call, is_lazy=True)
                record = self._run.pending(call, record, due_unix_ms)
                is_due, after = self._run.is_due(record), self._taken.get(name, "")
                found = (yield Peek(name, after)).found
                if after != self._taken.get(name, ""):
                    continue  # another task was faster
                if found:
                    record = self._take(call, record, name, kind, *found[0])
                elif is_due:
                    record = self._run.finish(
                        call, record, Status.FAILED, error="no signal in time"
                    )
                else:
                    yield from self._run.wait(Wait(record.due_unix_ms, name))
            return record

        record = yield from self._run.perform(call, work)
        if record.status is Status.DONE:
            return self._run.value(call, record, kind)
        if default is not NO_DEFAULT:
            return default
        late = TimeoutError(f"no signal {name!r} came in time, at {record.line}")
        raise self._run.recorded(late, call.name)

    def _take(
        self, call: Call, record: Record, name: str, kind: Any, key: str, stored: bytes
    ) -> Record:
        self._taken[name] = key
        taking, signal = Change(Edit.TAKE_SIGNAL, key), decode_signal(stored)
        try:
            if signal is None:
                raise BadValue("it is unreadable")
            decode_value(signal.value, kind)
        except BadValue as error:
            # A mistyped answer must not end the function, which may then undo its work.
            note = f"refused a signal of {signal.by if signal else 'somebody'}: {error!s:.200}"
            return self._run.journal.keep(call.name, replace(record, note=note), taking)
        return self._run.finish(call, record, Status.DONE, taking, value=signal.value, by=signal.by)
