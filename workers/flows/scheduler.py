"""Chooses which call of an async durable function resumes next, and detects when all tasks wait.

Calls return one at a time, in the order of their records, and each only when the tasks have reacted
to the one before. A replay thus sees the same winner of every race. New work begins after the
replay, and waits that could complete do so in the order of their events.

- Each task numbers its calls separately, under the name of its coroutine: `fetch_all#2/fetch#1`.
- A wait that does not return consumes no signal.
- The function releases its worker slot when all its tasks are waiting. It keeps the slot during
  `asyncio.to_thread`. During its first two seconds, it also keeps the slot for an `asyncio.sleep`
  of up to two seconds.
- If a task awaits something else, such as a socket, the slot is released after two seconds and the
  source line is logged. In the test kit, the test fails.
"""

import asyncio
import heapq
import itertools
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext, suppress
from types import CodeType, FrameType
from typing import Any

from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waits import until_set
from coord.workers.flows.errors import Cancelled, Suspended
from coord.workers.flows.replay.calls import TaskCalls
from coord.workers.flows.replay.effects import Race, Wait
from coord.workers.flows.replay.handlers import Handlers, mentions, specific_classes
from coord.workers.flows.replay.lifecycle import Replay
from coord.workers.flows.replay.run import TaskQueries
from coord.workers.flows.tasks import FlowTask, task_here

QUIET_TURNS = 4  # of the event loop; a result passes one `gather` or callback per turn
TURNS_MAX = 100  # for tasks that never rest
GRACE_S = 2.0  # for tasks that await something else, before the function is suspended anyway
POLL_MS = 1_000  # while steps run, other tasks poll for their signals and jobs so often at most


class Scheduler:
    """Decides which call of an async durable function continues next.

    A call can wait here in five ways. `_release` serves them in this order:

    - `turn`: it has a final record, and returns in the order of the records.
    - `begin`: it wants to start new work, after the pending turns.
    - `settled`: it needs to know whether other tasks will reach the remaining records.
    - `wait`: it waits for a time, a signal or a job.
    - `race`: its event has happened, but another call may have an earlier one.

    Attributes:
        working: how many calls are running a step, or waiting for the worker.
        reading: how many of these await an answer that may report an event; races wait for them.
        is_timing_out: whether a timer has just fired, and cancellations are its consequence.
        cancelled: what a call has raised, once the job is cancelled.
        around: returns a context for all code of the tasks.
    """

    def __init__(self, replay: Replay, timer: Timer, on_pause: Callable[[], None]) -> None:
        """Create a scheduler that calls `on_pause` whenever a task awaits something, or ends."""
        self.on_pause = on_pause
        self.working = 0
        self.reading = 0
        self.around: Callable[[], AbstractContextManager[object]] = nullcontext
        self.is_timing_out = False
        self.cancelled: Cancelled | None = None
        self.replay = replay
        self._run = replay.run
        self._is_unwinding = self._has_failed = False
        self._has_subtasks = False
        self._has_polled_for_cancel = False
        self._threads: set[asyncio.Future[Any]] = set()
        self._hashes = itertools.count(int(replay.run.key("")[:12], 16))
        self._timer = timer
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[FlowTask[Any], None] = {}
        self._turns: list[tuple[int, int, asyncio.Future[None]]] = []
        self._racing: list[tuple[tuple[int, int], int, asyncio.Future[None]]] = []
        self._racing_calls = 0  # those that are not timeouts
        self._numbers = itertools.count()
        self._beginning: list[asyncio.Future[None]] = []
        self._settling: list[asyncio.Future[None]] = []
        self._grace_timer: asyncio.TimerHandle | None = None
        self._waits: dict[asyncio.Future[bool], Wait] = {}
        self._activity_count = 0
        self._stirred = asyncio.Event()
        self._polled_unix_ms = timer.now_unix_ms()
        self._idle_since_s: float | None = None
        self._resident_until_s = self._loop.time() + GRACE_S

    # --- tasks ---

    def start[R](
        self,
        work: Coroutine[Any, Any, R],
        task_calls: TaskCalls,
        body: object,
        creator: FrameType | None = None,
        **options: Any,
    ) -> FlowTask[R]:
        """Start a task; see FlowTask."""
        task = FlowTask(
            work=work,
            supervisor=self,
            task_calls=task_calls,
            body=body,
            creator=creator,
            stable_hash=next(self._hashes),
            **options,
        )
        self._tasks[task] = None
        self._has_subtasks |= task_calls.is_subtask
        return task

    def ended(self, task: FlowTask[Any], error: BaseException) -> None:
        """Remove an ended task. If its error halts the run, do so before other tasks clean up."""
        self._tasks.pop(task, None)
        self._activity_count += 1
        self._stirred.set()
        if isinstance(error, Suspended):  # or asyncio logs it as an error that nobody has seen
            task.add_done_callback(asyncio.Task.exception)
        if task.creator is None or isinstance(error, StopIteration) or self._run.is_frozen:
            return
        if self._run.resume_retries(error, task.find_handlers):
            return
        suspending_error = self._run.find_suspending_error(error)
        if suspending_error is None or self._run.gives_up:
            return
        handlers = task.find_handlers()
        classes = specific_classes(suspending_error)
        is_caught = (
            (
                self._run.find_mistake(error) is None
                and self._run.is_answered(suspending_error, handlers)
            )
            or mentions(((frame.f_code, None) for frame in handlers.outer_frames), classes)
            or handlers.catch(classes, also_later=True)
        )
        if not is_caught:
            self._run.suspend_for_error(suspending_error, handlers=handlers)

    def track(self, thread: asyncio.Future[Any]) -> None:
        """Track the thread of a timed-out step, so that no undo starts before it ends."""

        def forget(_: object) -> None:
            self._threads.discard(thread)
            self.stir()

        self._threads.add(thread)
        thread.add_done_callback(forget)

    @property
    def finishes_steps(self) -> bool:
        """Whether running steps are completed, so that their results and undos are known."""
        return self._has_failed or self._run.outcome.finishes_steps

    def stir(self, *, is_body: bool = False) -> None:
        """Wake the scheduler's loop; set `is_body` if other tasks may react to the event."""
        self._activity_count += is_body
        if (
            self.working
            and self._run.outcome.halt is None
            and self.is_alone
            and not self._is_unwinding
        ):
            self._idle_since_s = None  # nothing is to be decided until the only task stirs again
        else:
            self._stirred.set()

    # --- calls ---

    @property
    def is_alone(self) -> bool:
        """Whether there is no other task that a call would have to wait for."""
        for task in self._tasks:
            return len(self._tasks) == 1 and not task.has_pending_cancel
        return True

    async def settled(self) -> None:
        """Wait until the journal is replayed, or no task can come to any more of its records."""
        if not self._settling:
            self._grace_timer = self._loop.call_later(GRACE_S, self._end_grace_period)
        settled = self._loop.create_future()
        self._settling.append(settled)
        await settled

    def _end_grace_period(self) -> None:
        self._grace_timer = None
        self._stirred.set()

    def _is_settled(self) -> bool:
        """Return whether the journal is replayed, or no task can reach more of its records."""
        if not self._run.matcher.due:
            return True
        busy_tasks = [
            task for task in self._tasks if (task.is_own or task.creator) and task.is_busy
        ]
        is_working = (
            self.working
            or self._run.open_calls.early_count
            or any(task.awaits_thread for task in busy_tasks)
        )
        return not (is_working or (busy_tasks and self._grace_timer))

    async def turn(self, order: int) -> None:
        """Wait until the call with the record of this order may return."""
        turn = self._loop.create_future()
        heapq.heappush(self._turns, (order, next(self._numbers), turn))
        await turn
        self._activity_count += 1

    async def race(self, race: Race) -> None:
        """Wait until no other call could complete with an earlier event."""
        won = self._loop.create_future()
        heapq.heappush(self._racing, ((race.unix_ms, race.sequence), next(self._numbers), won))
        self._racing_calls += not race.is_timeout
        try:
            await won
        finally:
            self._racing_calls -= not race.is_timeout

    async def begin(self) -> None:
        """Wait until all records that the tasks ask for are replayed."""
        begun = self._loop.create_future()
        self._beginning.append(begun)
        await begun

    async def wait(self, wait: Wait) -> bool:
        """Wait until a `Wait` should be checked again; return whether to raise Cancelled."""
        waiter: asyncio.Future[bool] = self._loop.create_future()
        self._waits[waiter] = wait
        try:
            return await waiter
        finally:
            del self._waits[waiter]

    # --- the loop ---

    async def run(self, main: FlowTask[Any]) -> None:
        """Schedule calls until the function and its tasks have ended, or the run halts."""
        run = self._run
        has_exited = False
        while run.outcome.halt is None:
            self._stirred.clear()
            # A task that has just ended, such as a timeout, may have cancelled the last one's wait.
            is_resuming = self.is_alone and any(waiter.done() for waiter in self._waits)
            if is_resuming or not self.is_alone or (main.done() and self._tasks):
                await self._wait_until_quiet()
            if run.outcome.halt is not None:
                break  # type: ignore[unreachable]
            if main.done() and not has_exited:
                has_exited = True
                self._has_failed = main.error is not None or run.cancellation.ends_job
                self._is_unwinding = self.replay.on_exit(main.error)
            if has_exited and self._is_finished():
                return
            self.is_timing_out = False
            if self._cancel_orphans() or self._release() or self._deliver_job_cancellation():
                self._idle_since_s = None
                await asyncio.sleep(0)
            elif self._stirred.is_set():
                await asyncio.sleep(0)
            elif self.working or self._threads:
                self._idle_since_s = None
                await self._wait_for_activity()
            elif has_exited and run.is_frozen:
                return
            else:
                await self._wait_or_suspend()
        while run.outcome.finishes_steps and self.working:
            self._stirred.clear()
            await self._stirred.wait()

    def _is_finished(self) -> bool:
        """Return whether all own tasks have ended, and after a failure also all step threads."""
        return not (
            any(task.is_own for task in self._tasks) or (self._has_failed and self._threads)
        )

    def _cancel_orphans(self) -> bool:
        """Cancel the tasks that outlive the function; one that cleans up keeps its own tasks."""
        if not self._is_unwinding:
            return False
        orphans = [
            task
            for task in self._tasks
            if task.is_own and not (task.cancelling() or task.has_pending_cancel or task.is_orphan)
            if not any(ancestor in self._tasks for ancestor in task.ancestors())
        ]
        for task in orphans:
            task.is_orphan = True
            task.cancel()
        return bool(orphans)

    async def _wait_or_suspend(self) -> None:
        """Suspend the function, unless something that is not durable may let it go on soon."""
        now_s = self._loop.time()
        waits = self._waits.values()
        busy_tasks = [task for task in self._tasks if task.is_busy]
        # "Busy" tasks await something that is not durable, such as a socket or a thread.
        if not (waits or busy_tasks):
            for task in list(self._tasks):
                task.deliver_cancel()  # nothing else will end its cleanup
        application_tasks = [task for task in busy_tasks if task.is_own or task.creator]
        are_timeouts = all(wait.alarm and not wait.alarm.is_sleep for wait in waits)
        if (
            not waits
            or (application_tasks and are_timeouts)
            or any(task.awaits_thread for task in application_tasks)
        ):
            await self._wait_for_activity()
            return
        if self._idle_since_s is None:
            self._idle_since_s = now_s
        end_s = self._idle_since_s + GRACE_S
        # A short sleep costs less than a replay, but a loop of them must not hold the slot.
        if now_s < self._resident_until_s and any(map(_is_short_sleep, waits)):
            await self._wait_for_activity()
        elif busy_tasks and now_s < end_s:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(end_s):
                    await self._wait_for_activity()
        else:
            for task in application_tasks:
                self._run.warn(f"the await at {task.line} cannot wake the function; make it a step")
            self._run.suspend(waits)
            # A task that has ended has no later record to show which patches it has passed.
            if (
                self._has_subtasks
                and self._run.outcome.wake_on is not None
                and not application_tasks
            ):
                self._run.journal.note_idle()

    async def _wait_for_activity(self) -> None:
        """Wait until `stir` wakes the scheduler, or a wait must be checked again."""
        await until_set(self._stirred, self._timer, self._find_next_check_unix_ms())

    async def _wait_until_quiet(self) -> None:
        """Yield to the event loop until no task has run body code for several turns."""
        quiet_turns = 0
        for _ in range(TURNS_MAX):
            previous_count = self._activity_count
            self._stirred.clear()
            await asyncio.sleep(0)
            quiet_turns = quiet_turns + 1 if previous_count == self._activity_count else 0
            if quiet_turns == QUIET_TURNS:
                return

    def _release(self) -> bool:
        """Resume the next calls, with replayed ones first; return whether there were any."""
        if _release_first(self._turns):
            return True
        to_resume = self._beginning
        self._beginning = []
        if self._settling and not to_resume and self._is_settled():
            to_resume = self._settling
            self._settling = []
            if self._grace_timer is not None:
                self._grace_timer.cancel()
        for begun in to_resume:
            if not begun.done():
                begun.set_result(None)
        if to_resume or self._poll():
            return True
        # A wait that is about to raise Cancelled has not read its signals, so it must not time out.
        is_cancel_next = self._run.must_cancel and not (self.working or self._racing_calls)
        if is_cancel_next and any(map(_can_be_cancelled, self._waits.values())):
            return False
        return not self.reading and _release_first(self._racing)

    def _poll(self) -> bool:
        """End the waits that are due, or should check for their events; tell if there were any."""
        now_unix_ms = self._timer.now_unix_ms()

        def is_due(wait: Wait) -> bool:
            return 0 < wait.end_in_run_unix_ms <= now_unix_ms or bool(
                wait.alarm and wait.alarm.has_elapsed
            )

        is_poll_due = (
            bool(self.working or self._threads) and now_unix_ms >= self._polled_unix_ms + POLL_MS
        )
        if not (is_poll_due or any(map(is_due, self._waits.values()))):
            return False
        # An event that came before a timer was due must get the chance to win against it.
        self._polled_unix_ms = now_unix_ms
        return self._end_waits(lambda wait: is_due(wait) or _awaits_event(wait))

    def _deliver_job_cancellation(self) -> bool:
        """Let all calls raise Cancelled once no step runs, so that each completed one is undone."""
        is_due = self._run.must_cancel and not self.working and not self._stirred.is_set()
        if is_due and not self._has_polled_for_cancel:  # for events since the last poll
            self._has_polled_for_cancel = True
            if self._end_waits(_awaits_event):
                return True
        return is_due and self._end_waits(_can_be_cancelled, is_cancelled=True)

    def _end_waits(self, is_over: Callable[[Wait], bool], *, is_cancelled: bool = False) -> bool:
        """Wake the waits that `is_over` selects; return whether there were any."""
        waiters = [
            waiter for waiter, wait in self._waits.items() if not waiter.done() and is_over(wait)
        ]
        for waiter in waiters:
            waiter.set_result(is_cancelled)
        return bool(waiters)

    def _find_next_check_unix_ms(self) -> int | None:
        """Return when a wait must be looked at, while the function cannot be suspended."""
        waits = self._waits.values()
        times = [wait.end_in_run_unix_ms for wait in waits if wait.due_unix_ms]
        if (self.working or self._threads) and any(map(_awaits_event, waits)):
            times.append(self._polled_unix_ms + POLL_MS)
        return min(times, default=None)

    async def close(self) -> None:
        """Cancel the function's own tasks, and wait until they have ended."""
        while tasks := [task for task in self._tasks if task.is_own]:
            for task in tasks:
                task.abort()
            await asyncio.gather(*tasks, return_exceptions=True)
        self._tasks.clear()
        if self._grace_timer is not None:
            self._grace_timer.cancel()

    async def wait_for_step_threads(self) -> None:
        """Wait for the steps that still run in threads, if the worker has interrupted the run.

        Otherwise the worker would take them for stopped, and let the next attempt start beside
        them. It kills the process if they take too long.
        """
        link = self._run.link
        while self._threads and link.is_over and not link.is_cut:
            self._stirred.clear()
            with suppress(asyncio.CancelledError):  # the worker asks again before it kills
                await self._stirred.wait()


def _find_current_handlers(_body: CodeType | None) -> Handlers:
    task = task_here.get()
    return Handlers() if task is None else task.find_handlers()


def _caller_knows_cancel() -> bool:
    task = task_here.get()
    return task is None or task.knows_cancel


SCHEDULED_TASKS = TaskQueries(_caller_knows_cancel, _find_current_handlers)


def _awaits_event(wait: Wait) -> bool:
    return bool(wait.signals or wait.jobs)


def _can_be_cancelled(wait: Wait) -> bool:
    return wait.alarm is None or wait.alarm.is_sleep


def _is_short_sleep(wait: Wait) -> bool:
    return wait.alarm is not None and wait.alarm.is_sleep and wait.alarm.delay_s <= GRACE_S


def _release_first(heap: list[tuple[Any, int, asyncio.Future[None]]]) -> bool:
    """Resolve the first pending future in a heap; return False if there is none."""
    while heap:
        waiter = heapq.heappop(heap)[2]
        if not waiter.done():
            waiter.set_result(None)
            return True
    return False
