"""Timers: the recorded clock, sleeps, and the timeouts of asyncio."""

from coord.workers.flows.records import Kind, Record, Status
from coord.workers.flows.replay.calls import Call
from coord.workers.flows.replay.effects import Alarm, Effects, Race, Wait
from coord.workers.flows.replay.run import Run


class Timers:
    """The timers of one run."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def now(self, call: Call) -> int:
        """Return the time of the first execution of a call, in Unix milliseconds."""
        self._run.trail.reach(call.name)
        record = self._run.journal.records.get(call.name)
        if record is None:
            # If a release has added it, the function came here before it made the next call.
            following = self._run.journal.records.get(call.following)
            unix_ms = following.started_unix_ms if following else self._run.now_unix_ms()
            record = call.new_record(Status.DONE, unix_ms)
            self._run.journal.keep(call.name, record, is_lazy=True)
        return record.started_unix_ms

    def sleep(self, call: Call, due_unix_ms: int, alarm: Alarm | None = None) -> Effects[None]:
        """Wait until `due_unix_ms`, or until the time that an earlier run recorded for the call."""

        def work(record: Record) -> Effects[Record]:
            if call.kind is Kind.SLEEP and (skipped := (yield from self._run.skip(call, record))):
                return skipped
            while True:
                yield from self._run.begin(call, is_lazy=True)
                record = self._run.pending(call, record, max(due_unix_ms, 1))
                if self._run.is_due(record) or (alarm is not None and alarm.has_elapsed):
                    yield Race(record.due_unix_ms, is_timeout=call.kind is Kind.TIMEOUT)
                    return self._run.finish(call, record, Status.DONE)
                yield from self._run.wait(Wait(record.due_unix_ms, alarm=alarm))

        yield from self._run.perform(call, work)
