"""The steps that a durable function is running, as its worker knows them.

A record before each step would double the writes. So the worker keeps it in memory, and writes it
only if the step takes a while, is interrupted, or its process dies. A checkpoint is a newer such
record.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from msgspec.structs import replace

from coord.workers.flows import note_codes
from coord.workers.flows.journal import putting
from coord.workers.flows.messages import StepStarted, Write
from coord.workers.flows.records import Status
from coord.workers.jobs.lifecycle.durable import RECORDS

SHOW_AFTER_S = 0.5
STEPS_MAX = 100  # in one write
CAUSE_CHARS_MAX = 500


class Clocks(Protocol):
    """The timers that end with a job's run; see HeldJob."""

    def add_clock(self, clock: asyncio.TimerHandle) -> None:
        """Keep a timer, so that it is cancelled when the attempt ends."""
        ...

    def remove_clock(self, clock: asyncio.TimerHandle) -> None:
        """Forget a timer that has fired or was cancelled."""
        ...


class RunningSteps:
    """The steps of one run that have started, and have no record of their end."""

    def __init__(self, write: Callable[[Write], None], clocks: Clocks) -> None:
        """Use `write` to store records; add timers to `clocks`, which end with the job's run."""
        self._write = write
        self._clocks = clocks
        self._steps: dict[str, StepStarted] = {}
        self._unwritten: dict[str, StepStarted] = {}
        self._timer: asyncio.TimerHandle | None = None

    def start(self, step: StepStarted) -> None:
        """Track a step that has started; it is recorded if it is still running shortly after."""
        self._steps[RECORDS + step.name] = self._unwritten[RECORDS + step.name] = step
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(
                SHOW_AFTER_S, self._record_slow_steps
            )
            self._clocks.add_clock(self._timer)

    def on_write(self, write: Write) -> None:
        """Forget the steps whose records the function writes."""
        for change in write.changes:
            if self._steps.pop(change.name, None):
                self._unwritten.pop(change.name, None)

    def interrupt(self) -> None:
        """Record the steps that were cut short, so that the next run can count their attempts."""
        self._write_records(list(self._unwritten.values()), Status.RUNNING)
        self._unwritten.clear()

    def close(self, crash: str = "", *, is_shared: bool = False) -> bool:
        """Record the running steps at the end of a run; return whether any was marked crashed."""
        if self._timer is not None:
            self._timer.cancel()
        if not crash:
            self._write_records(
                [step for step in self._unwritten.values() if step.record.checkpoint],
                Status.RUNNING,
            )
            return False
        steps = list(self._steps.values())
        code = note_codes.SHARED_CRASH if is_shared else ""
        note = note_codes.NOTES.get(code, "")
        self._write_records(
            steps, Status.CRASHED, error=crash[-CAUSE_CHARS_MAX:], note=note, note_code=code
        )
        return bool(steps)

    def _record_slow_steps(self) -> None:
        """Record as running the steps that are still unfinished when the timer fires."""
        assert self._timer is not None
        self._clocks.remove_clock(self._timer)
        steps = list(self._unwritten.values())
        self._unwritten = {}
        self._timer = None
        self._write_records(steps, Status.RUNNING)

    def _write_records(self, steps: list[StepStarted], status: Status, **fields: str) -> None:
        changes = [
            putting(step.name, replace(step.record, status=status, due_unix_ms=0, **fields))
            for step in steps
        ]
        for start in range(0, len(changes), STEPS_MAX):
            self._write(Write(tuple(changes[start : start + STEPS_MAX])))
