"""The work that an attempt has started, and the wait for that work when the attempt ends.

An attempt of a job or step that does not succeed keeps its claim until its work has ended. The
worker kills this process if that takes longer than the grace period. `work_tracking` records the
work, which is of three kinds:

    calls        calls in pools, and the parts of a `gather`. They are expected to end.
    background   threads and other tasks. They may be servers, so they can survive a snooze.
    programs     other processes. They get TERM after a failure, and survive a snooze.

Calls and tasks are never cancelled, because other jobs may depend on them.
"""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any
from weakref import ref

from attrs import frozen

from coord.process.process_table import Process, find_marked, kill_marked, read_process
from coord.workers.child_protocol import (
    TERM_CHECK_S,
    Finished,
    FromChild,
    Lingering,
    Outcome,
    ProgramMark,
    Snoozed,
    Spoiled,
)

_PROGRAMS_PRUNED_FROM = 64

IsRunning = Callable[[Any], bool]


@frozen
class Host:
    """The child process in which attempts run.

    Attributes:
        send: sends a message to the worker, from any thread.
        grace_ms: how long work may continue after its attempt.
        has_one_job: returns whether only one job is running.
    """

    send: Callable[[FromChild], None]
    grace_ms: int
    has_one_job: Callable[[], bool]


class StartedWork:
    """The work of one attempt; any thread may add to it. See `child_protocol.OwnedWork`."""

    def __init__(self, host: Host, job: "StartedWork | None" = None) -> None:
        """Create an empty record; for the attempt of a step, `job` is the record of its job."""
        self._host = host
        self._job = job
        self._unfinished_steps: set[StartedWork] = set()
        # The references are weak, so that results are not kept. Python refers to running work.
        self._calls: dict[ref[Any], IsRunning] = {}
        self._background: dict[ref[Any], IsRunning] = {}
        self._additions = 0
        self._mark = ""
        self._programs: list[Process] = []
        self._programs_max = _PROGRAMS_PRUNED_FROM
        self._programs_lock = threading.RLock()
        self._has_sent_term = False
        if job is not None:
            job._unfinished_steps.add(self)

    def add(self, work: object, is_running: IsRunning, *, is_call: bool) -> None:
        """Record a call, a thread or a task."""
        records = self._calls if is_call else self._background
        records[ref(work, records.pop)] = is_running
        self._additions += 1

    def mark(self) -> str:
        """Return the mark for a new program. The worker learns it before the program starts."""
        with self._programs_lock:
            if not self._mark:
                self._mark = os.urandom(12).hex()
                self._host.send(ProgramMark(self._mark, is_owned=True))
            return self._mark

    def add_program(self, pid: int) -> None:
        """Record a process by its ID too, because its environment may not show the mark."""
        with self._programs_lock:
            if len(self._programs) >= self._programs_max:
                self._programs = list(filter(Process.is_running, self._programs))
                self._programs_max = _PROGRAMS_PRUNED_FROM + 2 * len(self._programs)
            if (process := read_process(pid)) is not None:
                self._programs.append(process)

    def release(self) -> None:
        """See OwnedWork."""
        for step in self._unfinished_steps.copy():
            step.release()
        if self._job is not None:
            self._job._unfinished_steps.discard(self)
        self._release_programs()

    def kill_programs(self) -> None:
        """See OwnedWork."""
        for work in (self, *self._unfinished_steps.copy()):
            if work._mark:
                kill_marked({work._mark}, work._programs)

    def wait_after_job(self, outcome: Outcome, members: Sequence[Outcome]) -> Iterator[float]:
        """See OwnedWork."""
        kinds = set(map(type, (outcome, *members))) - {Finished}
        if not kinds:
            return
        grace_ms = self._host.grace_ms
        if kinds == {Snoozed}:
            self._release_programs()
            if self.is_running():
                self._host.send(Lingering(outcome, kill_after_ms=None))
                yield from self.wait_for_grace(is_snooze=True)
                grace_ms = 0
        if self.is_running():
            self._host.send(Lingering(outcome, grace_ms))
            yield from self._wait()

    def wait_for_grace(self, *, is_snooze: bool) -> Iterator[float]:
        """See OwnedWork."""
        if is_snooze:
            self._release_programs()
        deadline_s = time.monotonic() + self._host.grace_ms / 1000
        for pause_s in self._wait():
            if time.monotonic() >= deadline_s:
                break
            yield pause_s
        if is_snooze:
            self._background = {}

    def is_running(self) -> bool:
        """See OwnedWork."""
        additions = self._additions
        for reference, is_running in (self._calls.copy() | self._background.copy()).items():
            work = reference()
            if work is not None and is_running(work):
                return True
        if additions != self._additions:  # a thread has started more work just before it ended
            return True
        if any(step.is_running() for step in self._unfinished_steps.copy()):
            return True
        return any(map(Process.is_running, self._programs)) or bool(self._find_programs())

    def _wait(self) -> Iterator[float]:
        # This polls, because there is no way to wait for a process that is not our own child.
        while self.is_running():
            yield TERM_CHECK_S
            if self._host.has_one_job():  # other jobs may be using a program, such as a browser
                for work in (self, *self._unfinished_steps.copy()):
                    work._terminate_programs()

    def _terminate_programs(self) -> None:
        if self._has_sent_term:  # only once, so that their cleanup is not disturbed
            return
        self._has_sent_term = True
        if programs := self._find_programs():
            self._host.send(Spoiled())  # a module may have kept one of them for later jobs
            for program in programs:
                program.send_signal(signal.SIGTERM)

    def _find_programs(self) -> list[Process]:
        with self._programs_lock:
            self._programs = find_marked({self._mark}, self._programs) if self._mark else []
            return list(self._programs)

    def _release_programs(self) -> None:
        with self._programs_lock:
            if self._mark:
                self._host.send(ProgramMark(self._mark, is_owned=False))
            self._mark = ""
            self._programs = []
