"""A simulated process: an event loop that takes its turns in the virtual time of a schedule.

It can be paused and continued, as by a signal, and killed.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

from simulation.cluster.schedule import Alarm, Schedule
from simulation.cluster.violation import Violation
from simulation.cluster.virtual_loop import VirtualLoop

# Delay between a message and the loop iteration that handles it, so that messages collect.
_TURN_MS = 0.05
_UNWIND_TURNS_MAX = 1_000  # time for remaining tasks after a process has ended
_UNWIND_S = 30.0


class LoopProcess:
    """Create it, and give it its program with `start`.

    Args:
        name: its name in the trace.
        schedule: the virtual time.
        pace: rate of its clock; 1.0 is true time.
    """

    _main: asyncio.Task[None]

    def __init__(self, name: str, schedule: Schedule, pace: float = 1.0) -> None:
        self.name = name
        self.left: list[str] = []
        """Tasks still running half a minute after its end."""
        self._schedule = schedule
        self._pace = pace
        self._alarm: Alarm | None = None
        self._paused_ms: float | None = None
        self._resumed_ms = self._stopped_ms = -1.0
        self._ended_ms: float | None = None
        self._own_s = 0.0  # added to the clock of a killed process, which is not simulated any more
        self._loop = VirtualLoop(self._now_s, self._wake)

    def start(self, main: Coroutine[Any, Any, None]) -> None:
        """Run its program; the process ends with it."""
        self._main = self._loop.create_task(main)
        self._wake()

    def call_soon(self, callback: Callable[..., object], *args: object) -> None:
        """Have it make a call in its next turn; no effect once it has ended."""
        if not self.ended:
            self._loop.call_soon(callback, *args)
            self._wake()

    # --- life -------------------------------------------------------------------------------

    @property
    def ended(self) -> bool:
        """Whether it has ended or was killed."""
        return self._ended_ms is not None

    @property
    def paused(self) -> bool:
        """Whether it is paused."""
        return self._paused_ms is not None

    @property
    def tasks(self) -> list[str]:
        """Its unfinished tasks, oldest first: name and coroutine."""
        return [
            f"{task.get_name()} {getattr(task.get_coro(), '__qualname__', '')}"
            for task in self._loop.living
        ]

    @property
    def now_ms(self) -> float:
        """True time; for a killed process, the time of its death."""
        return self._schedule.now_ms if self._ended_ms is None else self._ended_ms

    def pause(self) -> None:
        """Pause it; incoming messages wait."""
        if not self.paused and not self.ended:
            self._schedule.note(f"{self.name} stops")
            self._paused_ms = self._schedule.now_ms

    def resume(self) -> None:
        """Continue it."""
        if self._paused_ms is not None and not self.ended:
            self._schedule.note(f"{self.name} goes on")
            self._stopped_ms = self._paused_ms
            self._paused_ms = None
            self._resumed_ms = self._schedule.now_ms
            self._turn()

    def kill(self) -> None:
        """Kill it; its connections break."""
        if self.ended:
            return
        self._schedule.note(f"{self.name} is killed")
        self._end()
        self._cancel_all()
        self._unwind()

    def believed_ms(self) -> float:
        """Return until when a state was valid whose end the process notices now.

        If it notices this just after a pause, the state may have ended when the pause began.
        """
        now_ms = self.now_ms
        if self._paused_ms is not None:
            return self._paused_ms
        return self._stopped_ms if now_ms == self._resumed_ms else now_ms

    def _end(self) -> None:
        self._ended_ms = self._schedule.now_ms
        if self._alarm is not None:
            self._alarm.cancel()

    def _unwind(self) -> None:
        """Complete the remaining tasks without any effect outside."""
        with contextlib.closing(self._loop):  # also if a turn finds a violation
            turns = 0
            while self._loop.living and turns < _UNWIND_TURNS_MAX:
                turns += 1
                wait_s = self._loop.turn()
                if wait_s is None or self._own_s + wait_s > _UNWIND_S:
                    break
                self._own_s += wait_s
            self.left = self.tasks
            self._cancel_all()
            self._loop.turn()

    def _cancel_all(self) -> None:
        for task in list(self._loop.living):
            task.cancel()

    # --- turns ------------------------------------------------------------------------------

    def _now_s(self) -> float:
        return self.now_ms * self._pace / 1_000.0 + self._own_s

    def _wake(self) -> None:
        self._turn_at(self._schedule.now_ms + _TURN_MS)

    def _turn_at(self, due_ms: float) -> None:
        if self.ended:
            return
        if self._alarm is not None and self._alarm.pending:
            if self._alarm.due_ms <= due_ms:
                return
            self._alarm.cancel()
        self._alarm = self._schedule.at(due_ms, self._turn)

    def _turn(self) -> None:
        if self.paused or self.ended:
            return
        wait_s = self._loop.turn()
        if self._main.done():
            self._finish()
        elif wait_s is not None:
            # Slightly late instead of repeatedly too early because of rounding.
            self._turn_at(self._schedule.now_ms + wait_s * 1_000.0 / self._pace + 0.001)

    def _finish(self) -> None:
        self._schedule.note(f"{self.name} ends")
        self._end()
        self._unwind()
        self._main.result()
        if self.left:
            raise Violation(f"{self.name} ended and left tasks behind: {self.left}")
