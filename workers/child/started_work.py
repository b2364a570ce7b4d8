"""The work that an attempt has started, and the wait for that work when the attempt ends.

An attempt of a job or step that does not succeed keeps its claim until its work has ended.
`work_tracking` records the work. This module reports what is left to the worker, whose
`leftover_policy` decides how long the wait may take.

Calls and tasks are never cancelled, because other jobs may depend on them.

- Each attempt of a durable step owns its work in the same way. If that work survives
  `--cancel-grace`, the whole function waits for it.
- A call of a batch function has succeeded only if all its jobs have.
- In the shared child, a program gets TERM only when no other job is running, because other jobs may
  be using it.

What happens to each kind of work:

- A call in a thread pool or process pool, or `asyncio.to_thread`, gets a limited wait after an
  error. It finishes after `Retry` or `Snooze`.
- Such a call that the job has cancelled, and a part of `asyncio.gather`, always get a limited wait.
- A thread or task of the application gets a limited wait. After `Snooze`, it continues after a wait
  of `--cancel-grace`.
- A program, its descendants and a fork get TERM and a limited wait. They continue after `Snooze`.
- A detached program finishes after `Retry` instead, unless the child holds its input pipe open.
- A daemon thread, and a library's own thread or task, always continue.

Where work finishes, the attempt waits for as long as it takes, because the job may be polling it. A
time limit, `progress_timeout`, a cancellation or the worker's stop ends that wait, and
`coord doctor` reports it after `--leftover-wait`. If the job's own wait for the work has timed out,
as in `future.result(timeout=5)`, the work is killed after `--leftover-wait`, unless a global
variable keeps it for polling.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple
from weakref import ref

from attrs import frozen

from coord.workers.child.given_up_work import has_timed_out, is_kept_for_polling, was_cancelled
from coord.workers.child.pool_backlog import is_delaying_calls, is_queued
from coord.workers.child.started_programs import StartedPrograms
from coord.workers.child_protocol import (
    TERM_CHECK_S,
    Failed,
    Finished,
    FromChild,
    Leftover,
    Lingering,
    Outcome,
    Snoozed,
    sendable,
)
from coord.workers.functions.context import Retry, Snooze

_PAUSE_S_MAX = 1.0
_PAUSE_SHARE = 0.02  # of the time waited so far, so that long waits cost little CPU time
_NAMES_MAX = 3

IsRunning = Callable[[Any], bool]


class Activity(Enum):
    """Work that is not a program."""

    POOL_CALL = auto()
    GATHERED = auto()  #: a part of a `gather`
    BACKGROUND = auto()  #: a thread, or any other task


class _EndReason(Enum):
    ERROR = auto()  #: also a cancellation or an interruption
    RETRY = auto()
    SNOOZE = auto()


class _RunningWork(NamedTuple):
    kind: Leftover
    name: str
    is_delaying_calls: bool = False
    is_abandoned: bool = False
    has_timed_out: bool = False
    is_kept: bool = False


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
    """The work of one attempt; any thread may add to it. See `child_protocol.OwnedWork`.

    Work is a thread, a task, a call in a pool, or a "program", which means a subprocess. Work is
    "polled" if the job may check on it again after `Retry` or `Snooze`.
    """

    def __init__(self, host: Host, job: StartedWork | None = None) -> None:
        """Create an empty record; for the attempt of a step, `job` is the record of its job."""
        self.programs = StartedPrograms(host.send)
        self._host = host
        self._job = job
        self._unfinished_steps: set[StartedWork] = set()
        # The references are weak, so that results are not kept. Python refers to running work.
        self._activities: dict[ref[Any], tuple[IsRunning, Activity]] = {}
        self._additions = 0
        self._end_reason = _EndReason.ERROR
        self._ended_s = 0.0
        self._step_error = ""
        self._is_released = False
        if job is not None:
            job._unfinished_steps.add(self)

    def add(self, work: object, is_running: IsRunning, activity: Activity) -> None:
        """Record a call, a thread or a task."""
        self._activities[ref(work, self._activities.pop)] = (is_running, activity)
        self._additions += 1

    def release(self) -> None:
        """Stop owning the work of this attempt and its unfinished steps; it keeps running."""
        for step in self._unfinished_steps.copy():
            step.release()
        if self._job is not None:
            self._job._unfinished_steps.discard(self)
        self.programs.release()
        self._is_released = True

    def kill_programs(self) -> None:
        """Kill the programs of this attempt and of its unfinished steps."""
        for work in self._with_steps():
            work.programs.kill()

    def wait_after_job(self, outcome: Outcome, members: Sequence[Outcome]) -> Iterator[float]:
        """Yield seconds to sleep until the attempt's work has ended, reporting it to the worker.

        Yields nothing if the job and all members of its batch have succeeded.
        """
        reasons = {
            _end_reason_of(job_outcome)
            for job_outcome in (outcome, *members)
            if type(job_outcome) is not Finished
        }
        if not reasons:
            return
        self._record_end(next(reason for reason in _EndReason if reason in reasons))
        step_error = max(work._step_error for work in self._with_steps())
        last_report = None
        no_backlog_s = time.monotonic()
        for running, pause_s in self._poll():
            now_s = time.monotonic()
            if not any(leftover.is_delaying_calls for leftover in running):
                no_backlog_s = now_s
            blocks_pool = now_s - no_backlog_s > self._host.grace_ms / 1000
            report = Lingering(
                outcome,
                max(running).kind,
                _describe(running),
                step_error,
                blocks_pool,
                is_abandoned=any(leftover.is_abandoned for leftover in running),
                has_timed_out=any(leftover.has_timed_out for leftover in running),
                is_kept=any(leftover.is_kept for leftover in running),
            )
            if report != last_report:
                self._host.send(report)
                last_report = report
            yield pause_s

    def wait_for_grace(self, error: Exception | None) -> Iterator[float]:
        """Yield seconds to sleep until a step's work or the grace period has ended."""
        if isinstance(error, Snooze):
            self._record_end(_EndReason.SNOOZE)
        else:
            self._record_end(_EndReason.RETRY if isinstance(error, Retry) else _EndReason.ERROR)
            self._step_error = "" if error is None else type(error).__name__
        for _, pause_s in self._poll():
            if self._is_grace_over():
                break
            yield pause_s

    def is_running(self) -> bool:
        """Return whether any work that must be waited for is still running."""
        return bool(self._list_running())

    def _record_end(self, reason: _EndReason) -> None:
        """Record why and when the attempt ended. A snooze releases its programs."""
        self._end_reason = reason
        self._ended_s = time.monotonic()
        if reason is _EndReason.SNOOZE:
            self.programs.release()

    def _is_grace_over(self) -> bool:
        return time.monotonic() - self._ended_s >= self._host.grace_ms / 1000

    def _with_steps(self) -> tuple[StartedWork, ...]:
        """Return this record and the records of its unfinished steps."""
        return (self, *self._unfinished_steps.copy())

    def _poll(self) -> Iterator[tuple[list[_RunningWork], float]]:
        """Yield the running work and the seconds to sleep, until no work is left."""
        # There is no way to wait for a process that is not our own child.
        if not (running := self._list_running()):
            return
        yield running, TERM_CHECK_S
        self.programs.search()  # a program that had just started has detached itself by now
        while running := self._list_running():
            # Other jobs may be using a program, such as a browser, and so may polled work.
            if self._host.has_one_job() and max(running).kind is not Leftover.POLLED:
                for work in self._with_steps():
                    work.programs.terminate()
            waited_s = time.monotonic() - self._ended_s
            yield running, min(max(TERM_CHECK_S, waited_s * _PAUSE_SHARE), _PAUSE_S_MAX)

    def _list_running(self) -> list[_RunningWork]:
        """Return the unreleased work of this attempt and its steps that still runs."""
        if self._is_released:
            return []
        records = self._with_steps()
        running = [*work._running_activities() for work in records]
        if not running:
            for work in records:
                if not work.programs.list_running():  # there may be one whose ID is not known
                    work.programs.search()
        return running + [*work._running_programs() for work in records]

    def _running_activities(self) -> list[_RunningWork]:
        """Return the running threads, tasks and pool calls that must be waited for."""
        running: list[_RunningWork] = []
        additions = None
        # A thread may start more work just before it ends.
        while not running and additions != self._additions:
            additions = self._additions
            for reference, (is_running, activity) in self._activities.copy().items():
                work = reference()
                if (
                    work is not None
                    and is_running(work)
                    and (kind := self._kind_of(work, activity))
                ):
                    is_kept = kind is Leftover.POLLED and is_kept_for_polling(work)
                    running.append(
                        _RunningWork(
                            kind,
                            _name_of(work),
                            # The call in front of a kept one may have been released, and hang.
                            is_delaying_calls(work) or (is_kept and is_queued(work)),
                            was_cancelled(work),
                            has_timed_out(work),
                            is_kept,
                        )
                    )
        return running

    def _kind_of(self, work: object, activity: Activity) -> Leftover | None:
        """Classify a running activity; return None if it is no longer waited for."""
        if activity is Activity.BACKGROUND:
            if self._end_reason is not _EndReason.SNOOZE:
                return Leftover.OTHER
            return None if self._is_grace_over() else Leftover.SURVIVOR
        is_polled = activity is Activity.POOL_CALL and self._may_poll() and not was_cancelled(work)
        return Leftover.POLLED if is_polled else Leftover.CALL

    def _running_programs(self) -> Iterator[_RunningWork]:
        """Yield the attempt's running programs, each with its kind of leftover work."""
        programs = self.programs.list_running()
        piped = self.programs.find_piped()
        for program in programs:
            kind = Leftover.OTHER
            if program.pid in piped:
                kind = Leftover.SERVER if piped[program.pid] else Leftover.OTHER
            elif self._may_poll() and program.group != os.getpgrp():
                kind = Leftover.POLLED
            handle = self.programs.find_handle(program.pid)
            yield _RunningWork(
                kind,
                f"process {program.pid}",
                is_abandoned=kind is Leftover.OTHER,
                has_timed_out=has_timed_out(handle),
                is_kept=kind is Leftover.POLLED and is_kept_for_polling(handle),
            )

    def _may_poll(self) -> bool:
        """Return whether the job may come back for its work after a retry request or snooze."""
        return self._end_reason is not _EndReason.ERROR


def _end_reason_of(outcome: Outcome) -> _EndReason:
    if isinstance(outcome, Snoozed):
        return _EndReason.SNOOZE
    return (
        _EndReason.RETRY
        if isinstance(outcome, Failed) and outcome.is_requested
        else _EndReason.ERROR
    )


def _name_of(work: object) -> str:
    if isinstance(work, threading.Thread):
        return f"thread {work.name}"
    if isinstance(work, asyncio.Task):
        return f"task {getattr(work.get_coro(), '__name__', work.get_name())}"
    return "a call in a thread pool or process pool"


def _describe(running: Sequence[_RunningWork]) -> str:
    """Return the first few names of the running work, for use in messages."""
    names = list(dict.fromkeys(leftover.name for leftover in running))
    more = " and more" if len(names) > _NAMES_MAX else ""
    return sendable(", ".join(f"{name:.100}" for name in names[:_NAMES_MAX]) + more)
