"""Intercepts the asyncio tasks and timers of a durable function, so that they can be replayed.

Every timeout and sleep of asyncio ends in `call_later` or `call_at` of the event loop. If the
application has asked for it, it becomes a recorded call. The timers that libraries use for their
own purposes, and all tasks and timers outside a durable function's own code, are left alone.
"""

import asyncio
import contextvars
import math
import sys
from collections.abc import Callable, Coroutine
from functools import partial
from types import FrameType
from typing import Any

from attrs import frozen

from coord.errors import Misuse
from coord.process.private_apis import foreign
from coord.workers.flows.base import current_task_calls
from coord.workers.flows.errors import Cancelled, Suspended
from coord.workers.flows.records import Kind
from coord.workers.flows.replay.effects import Alarm, Effects
from coord.workers.flows.scheduler import Scheduler
from coord.workers.flows.source import is_library
from coord.workers.flows.tasks import FlowTask, task_here
from coord.workers.functions.context import body_here
from coord.workers.jobs.calls.checks import TIME_MS_MAX

_DELEGATING_PACKAGES = frozenset(
    ("asyncio", "contextlib", "async_timeout", "backoff", "tenacity", "anyio")
)
"""Packages that start tasks and timers for their callers."""


@frozen
class Body:
    """The parts of a running async function; `drive` carries out the effects of a call."""

    scheduler: Scheduler
    drive: Callable[[Effects[Any]], Coroutine[Any, Any, Any]]


def install(loop: Any) -> None:
    """Install the hooks in an event loop, unless it has them."""
    factory = loop.get_task_factory()
    if getattr(factory, "func", None) is not _create_task:
        loop.set_task_factory(partial(_create_task, factory))
    if getattr(loop.call_at, "func", None) is not _create_timer:
        loop.call_later = partial(_create_timer, loop.call_later, None)
        loop.call_at = partial(_create_timer, loop.call_at, loop.time)


def _get_running_body() -> Body | None:
    return getattr(body_here.get(), "_body", None)


def _find_requesting_frame(body: Body, frame: FrameType) -> FrameType | None:
    """Return the application frame that requested a task or timer; None if a library did."""
    while _get_package_name(frame) in _DELEGATING_PACKAGES and frame.f_back is not None:
        if frame.f_code is asyncio.Handle._run.__code__:
            return None
        frame = frame.f_back
    if frame.f_code is FlowTask._resume.__code__:  # as in `create_task(asyncio.sleep(1))`
        task = task_here.get()
        return task.creator if task else None
    return None if is_library(frame, body.scheduler.replay.run.declared.module) else frame


def _get_package_name(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


# --- tasks ---


def unwrap_cancelled_around(frame: FrameType | None) -> None:
    """Make the TaskGroups of a frame and its callers raise Cancelled without wrapping it.

    This covers groups that have not created a task yet.
    """
    while frame is not None and frame.f_code is not FlowTask._resume.__code__:
        for local_value in list(frame.f_locals.values()):
            _unwrap_cancelled(local_value)
        frame = frame.f_back


def _unwrap_cancelled(group: Any) -> None:
    """If `group` is a TaskGroup, make it raise Cancelled instead of an exception group."""
    if issubclass(type(group), asyncio.TaskGroup):
        foreign(group, "_is_base_error")
        group._is_base_error = _is_raised_alone


def _is_raised_alone(error: BaseException) -> bool:
    return isinstance(error, Cancelled | SystemExit | KeyboardInterrupt)


def _create_task(
    previous_factory: Any, loop: asyncio.AbstractEventLoop, work: Any, **options: Any
) -> Any:
    """Create a task: through the scheduler in a durable body, and as usual elsewhere."""
    body = _get_running_body()
    if body is None:
        return (
            previous_factory(loop, work, **options)
            if previous_factory
            else asyncio.Task(work, loop=loop, **options)
        )
    task_calls = current_task_calls.get()
    frame = sys._getframe(1)
    for caller in (frame, frame.f_back):  # an event loop may be in C, or in Python
        if caller is not None and caller.f_code is asyncio.TaskGroup.create_task.__code__:
            _unwrap_cancelled(caller.f_locals["self"])
    if _needs_name(work, frame):
        task_calls = task_calls.subtask(getattr(work, "__name__", "task"))
    if (parent := task_here.get()) is not None:
        parent.handled = sys.exception()
    options.pop("eager_start", None)
    return body.scheduler.start(
        work, task_calls, body_here.get(), _find_requesting_frame(body, frame), **options
    )


def _needs_name(work: object, frame: FrameType) -> bool:
    """Return whether a new task needs its own `TaskCalls`, named after its coroutine."""
    if getattr(work, "__name__", "") == "_drive":  # a call such as `flow.step`, already named
        return False
    # Python 3.11 made a task in `wait_for`, and stored journals have no name for that task.
    for _ in range(4):
        if frame.f_code is asyncio.wait_for.__code__:
            return False
        frame = frame.f_back or frame
    return True


# --- timers ---


def _create_timer(
    original: Callable[..., asyncio.TimerHandle],
    clock: Callable[[], float] | None,
    time_s: float,
    callback: Callable[..., object],
    *args: Any,
    context: contextvars.Context | None = None,
) -> object:
    """Replace `call_later` and `call_at`: record a durable body's timers in its journal.

    With `clock`, `time_s` is a time on that clock; otherwise it is a delay. All other timers are
    passed to `original`.
    """
    body = _get_running_body()
    requester = None if body is None else _find_requesting_frame(body, sys._getframe(1))
    if body is None or requester is None:
        return original(time_s, callback, *args, context=context)
    caller = sys._getframe(1)
    run = body.scheduler.replay.run
    if _get_package_name(caller) == "anyio":  # it asks the clock again when the timer fires
        raise Misuse("the deadlines of anyio are not durable; use asyncio.timeout")
    requested_delay_s = time_s - clock() if clock else time_s
    delay_s = min(max(requested_delay_s, 0), TIME_MS_MAX / 1000)
    alarm = Alarm(delay_s, caller.f_code is asyncio.sleep.__code__)
    if alarm.is_sleep:
        call = run.identify(Kind.SLEEP, "@asyncio.sleep", float(delay_s), requester)
    else:
        call = run.identify(Kind.TIMEOUT, "@timeout", None, requester)
        call.hint = round(1000 * delay_s).to_bytes(8)
    run.match(current_task_calls.get(), call)
    sleeper = args[0] if alarm.is_sleep else None
    if (task := task_here.get()) is not None:
        task.uses_flow()
    due_unix_ms = run.now_unix_ms() + math.ceil(1000 * delay_s)
    fire = partial((context or contextvars.copy_context()).run, callback, *args)
    return _DurableTimer(
        body, body.scheduler.replay.timers.sleep(call, due_unix_ms, alarm), alarm, fire, sleeper
    )


class _DurableTimer:
    """Stands for an asyncio.TimerHandle; `sleeper` is the future of an `asyncio.sleep`."""

    def __init__(
        self,
        body: Body,
        sleep: Effects[None],
        alarm: Alarm,
        fire: Callable[[], object],
        sleeper: asyncio.Future[None] | None,
    ) -> None:
        loop = asyncio.get_running_loop()
        self._body = body
        self._is_cancelled = False
        self._when_s = loop.time() + alarm.delay_s
        self._clock = loop.call_later(alarm.delay_s, self._mark_elapsed, alarm)
        work = self._run(sleep, fire, sleeper)
        self._task = body.scheduler.start(work, current_task_calls.get(), body_here.get())
        self._task.is_own = True
        if sleeper is not None and self._task.parent is not None:
            self._task.parent.timer = sleeper, self._task
        self._task.add_done_callback(lambda _: self._clock.cancel())

    def cancel(self) -> None:
        self._is_cancelled = True
        self._task.cancel()

    def cancelled(self) -> bool:
        return self._is_cancelled

    def when(self) -> float:
        return self._when_s

    def _mark_elapsed(self, alarm: Alarm) -> None:
        alarm.has_elapsed = True
        self._body.scheduler.stir()

    async def _run(
        self, sleep: Effects[None], fire: Callable[[], object], sleeper: asyncio.Future[None] | None
    ) -> None:
        """Wait for the recorded sleep, and then call `fire` unless the timer was cancelled."""
        try:
            await self._body.drive(sleep)
        except Suspended:
            return  # the scheduler ends the other tasks
        except Cancelled as cancelled:
            if sleeper is not None and not sleeper.done():
                sleeper.set_exception(cancelled)
            return
        if not self._is_cancelled:
            self._body.scheduler.is_timing_out = sleeper is None
            fire()
