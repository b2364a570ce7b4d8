"""A task of an async durable function, which can postpone its cancellation.

A cancellation that would lose a result or interrupt a cleanup is postponed until the task's next
safe `await`. This depends only on the records, so each replay cancels at the same place.

Before the job ends, its remaining tasks run their `finally` and `except` blocks. Only a timeout
interrupts those blocks.
"""

import asyncio
import sys
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import AbstractContextManager
from contextvars import ContextVar
from enum import Enum, auto
from types import FrameType
from typing import Any, Protocol

from coord.process.private_apis import foreign
from coord.workers.flows.base import current_task_calls
from coord.workers.flows.errors import Cancelled
from coord.workers.flows.replay.calls import TaskCalls
from coord.workers.flows.replay.handlers import Handlers, running_places
from coord.workers.flows.source import LIBRARIES, line_text
from coord.workers.functions.context import body_here

_WAITS_FOR_TASKS = ("asyncio.tasks", "asyncio.taskgroups", "asyncio.locks", "asyncio.queues")

task_here: ContextVar[FlowTask[Any] | None] = ContextVar("task of a flow", default=None)


class Supervisor(Protocol):
    """What a task needs of its scheduler; see Scheduler."""

    around: Callable[[], AbstractContextManager[object]]
    on_pause: Callable[[], None]
    is_timing_out: bool
    cancelled: Cancelled | None

    @property
    def finishes_steps(self) -> bool:
        """Whether running steps are completed."""
        ...

    def stir(self, *, is_body: bool = False) -> None:
        """Note that a task has run."""
        ...

    def ended(self, task: FlowTask[Any], error: BaseException) -> None:
        """Note that a task has ended."""
        ...


class Activity(Enum):
    """What a task does, as far as its cancellation is concerned."""

    BODY = auto()  #: it is outside any call of the flow
    WAIT = auto()  #: it is in a durable wait
    CALL = auto()  #: it is on its way to new work
    STEP = auto()  #: it awaits a coroutine, which can be stopped
    THREAD = auto()  #: it awaits a step in a thread, which cannot be stopped
    RESULT = auto()  #: its call has had its effect, and must return


class FlowTask[R](asyncio.Task[R]):
    """A task that was started in the body of a durable function.

    Attributes:
        parent: the task that has started it.
        creator: the application frame that started the task; None if a library did.
        is_own: whether it, or a task that it has started, has used the flow. Others may belong to a
            library, such as a pool of connections, and are left alone at the end.
        is_orphan: whether it was cancelled because the function has ended.
        is_gathered: whether `gather(..., return_exceptions=True)` waits for it.
        handled: the exception that it was handling when it last used the flow.
        knows_cancel: whether it has learnt that the job is cancelled; its calls then clean up.
        timer: what it awaits in a durable `asyncio.sleep`, and the task that ends that.
    """

    def __init__(
        self,
        work: Coroutine[Any, Any, R],
        supervisor: Supervisor,
        task_calls: TaskCalls,
        body: Any,
        creator: FrameType | None,
        stable_hash: int,
        **options: Any,
    ) -> None:
        self.parent = task_here.get()
        self.creator = creator
        self.is_own = self.is_orphan = False
        self.is_gathered = False
        self.activity = Activity.BODY
        self.handled: BaseException | None = None
        self.timer: tuple[object, FlowTask[None]] | None = None
        is_cleanup = supervisor.cancelled is not None and sys.exception() is not None
        if self.parent is not None and is_cleanup:
            self.parent.knows_cancel = True
        self.knows_cancel: bool = self.parent is not None and self.parent.knows_cancel
        self._work = work
        self._supervisor = supervisor
        self._start: tuple[TaskCalls, Any] | None = task_calls, body
        self._hash = stable_hash
        self._awaited: object = None
        self._thrown_through: list[FrameType] = []
        self._postponed: list[bool] = []
        """For each request to cancel it, whether that is still to be delivered."""
        super().__init__(_Observed(work, self._resume), **options)

    def __hash__(self) -> int:
        return self._hash  # `asyncio.wait` returns sets, which a replay must iterate alike

    def add_done_callback(self, callback: Any, /, **options: Any) -> None:
        """Add a callback, and note whether it is that of a `gather` that returns errors."""
        caller = sys._getframe(1)
        if caller.f_code is asyncio.gather.__code__:
            self.is_gathered |= bool(caller.f_locals["return_exceptions"])
        super().add_done_callback(callback, **options)

    def find_handlers(self) -> Handlers:
        """Return the code that an error would pass through if this running task raised it now."""
        places = running_places(FlowTask._resume.__code__)
        # `throw` does not link the frames that it passes through, in some versions of Python.
        linked = {frame for frame, _ in places}
        places += [
            (frame, frame.f_lasti)
            for frame in reversed(self._thrown_through)
            if frame not in linked
        ]
        ancestors = list(self.ancestors())
        return Handlers(
            places,
            [*ancestor.frames() for ancestor in ancestors],
            is_subtask=bool(ancestors),
            is_gathered=any(task.is_gathered for task in (self, *ancestors)),
        )

    def ancestors(self) -> Iterator[FlowTask[Any]]:
        """Yield the task's parent, that task's parent, and so on."""
        ancestor = self.parent
        while ancestor is not None:
            yield ancestor
            ancestor = ancestor.parent

    def uses_flow(self) -> None:
        """Note that this running task calls the flow, and mark it and its ancestors `is_own`."""
        self.handled = sys.exception()
        if self.handled is not None and self._supervisor.cancelled is not None:
            self.knows_cancel = True
        if not self.is_own:
            for task in (self, *self.ancestors()):
                task.is_own = True

    @property
    def error(self) -> BaseException | None:
        """The exception of the finished task, including CancelledError; None if it returned."""
        return asyncio.CancelledError() if self.cancelled() else self.exception()

    # --- cancellation ---

    def cancel(self, msg: Any = None) -> bool:
        """Request cancellation, but postpone it while it would lose a result or a cleanup."""
        if self.done():
            return False
        self._postponed.append(self._is_shielded())
        return self._postponed[-1] or super().cancel(msg)

    def uncancel(self) -> int:
        """Withdraw the latest cancellation request, even a postponed one."""
        was_postponed = bool(self._postponed) and self._postponed.pop()
        return self.cancelling() if was_postponed else super().uncancel()

    def abort(self) -> None:
        """Cancel the task without postponing, because the run has halted."""
        super().cancel()

    @property
    def has_pending_cancel(self) -> bool:
        """Whether a cancellation is postponed."""
        return True in self._postponed

    def deliver_cancel(self) -> None:
        """Carry out the postponed cancellations."""
        for index, is_postponed in enumerate(self._postponed):
            if is_postponed:
                self._postponed[index] = False
                super().cancel()

    def _is_shielded(self, *, is_new_request: bool = True) -> bool:
        """Return whether cancelling the task now would lose a result or interrupt a cleanup."""
        activity = self.activity
        if activity is Activity.RESULT or (
            self.timer and self.timer[1].activity is Activity.RESULT
        ):
            return True
        if is_new_request and self._supervisor.is_timing_out:
            return False
        if activity is Activity.THREAD:
            return True
        if activity is Activity.STEP and self._supervisor.finishes_steps:
            return True
        if isinstance(self.handled, Cancelled | asyncio.CancelledError):
            return True
        return self.handled is not None and activity in (Activity.CALL, Activity.STEP)

    # --- running ---

    def _resume(self, resume: Callable[..., Any], *args: object) -> Any:
        """Advance the coroutine by `send` or `throw`, and notify the scheduler.

        This also delivers a postponed cancellation, or a Cancelled that the task would miss.
        """
        if self._start is not None:
            current_task_calls.set(self._start[0])
            body_here.set(self._start[1])
            task_here.set(self)
            self._start = None
        previous_activity = self.activity
        cancelled = self._supervisor.cancelled
        if cancelled is not None and previous_activity is Activity.BODY:
            if self._would_miss_cancel(is_raising=resume == self._work.throw):
                resume = self._work.throw
                args = (Cancelled(*cancelled.args),)
            self.knows_cancel |= isinstance(args[0], Cancelled)
        if resume == self._work.throw:
            self._thrown_through = self.frames()
        try:
            with self._supervisor.around():
                self._awaited = resume(*args)
        except BaseException as error:
            self._thrown_through = []
            self._supervisor.ended(self, error)
            raise
        finally:
            self._thrown_through = []
            self._supervisor.on_pause()
        is_body = Activity.BODY in (previous_activity, self.activity) or resume == self._work.throw
        if self.has_pending_cancel and not self._is_shielded(is_new_request=False):
            self.deliver_cancel()
            is_body = True
        self._supervisor.stir(is_body=is_body)
        return self._awaited

    def _would_miss_cancel(self, *, is_raising: bool) -> bool:
        """Return whether this task awaited other tasks in a way that hides their Cancelled."""
        frames = self.frames()
        if self._awaited is None or not frames:
            return False
        if frames[-1].f_globals.get("__name__") == "asyncio.taskgroups":
            group = frames[-1].f_locals.get("self")
            is_over = not foreign(group, "_tasks")
            return is_over and isinstance(foreign(group, "_base_error"), Cancelled)
        is_gathering = type(self._awaited).__module__ == "asyncio.tasks"
        is_waiting = any(frame.f_code is asyncio.wait.__code__ for frame in frames)
        return (is_gathering or is_waiting) and not (is_raising or self.knows_cancel)

    def frames(self) -> list[FrameType]:
        """Return the frames of the task's coroutines, the innermost last."""
        frames = []
        coroutine = self._work
        while frame := getattr(coroutine, "cr_frame", None):
            frames.append(frame)
            coroutine = coroutine.cr_await  # type: ignore[attr-defined]
        return frames

    @property
    def line(self) -> str:
        """The application's source line at which the task is waiting."""
        application_frames = [
            frame for frame in self.frames() if not frame.f_code.co_filename.startswith(LIBRARIES)
        ]
        frame = application_frames[-1] if application_frames else self.creator
        return line_text(frame.f_code.co_filename, frame.f_lineno) if frame else "a task"

    @property
    def awaits_thread(self) -> bool:
        """Whether the task is waiting in `asyncio.to_thread`."""
        return any(frame.f_code is asyncio.to_thread.__code__ for frame in self.frames())

    @property
    def is_busy(self) -> bool:
        """Whether the task awaits something other than the flow or other tasks."""
        awaited = self._awaited
        if self.activity is not Activity.BODY or isinstance(awaited, asyncio.Task):
            return False
        is_gathering = type(awaited).__module__ == "asyncio.tasks"
        if is_gathering or (self.timer is not None and awaited is self.timer[0]):
            return False
        frames = self.frames()
        if not frames or frames[-1].f_code is asyncio.sleep.__code__:
            return True
        return frames[-1].f_globals.get("__name__") not in _WAITS_FOR_TASKS


class _Observed[R](Coroutine[Any, Any, R]):
    """A coroutine that is resumed through a function."""

    def __init__(self, work: Coroutine[Any, Any, R], resume: Callable[..., Any]) -> None:
        self._work = work
        self._resume = resume

    def send(self, value: object) -> Any:
        return self._resume(self._work.send, value)

    def throw(self, *error: Any) -> Any:
        return self._resume(self._work.throw, *error)

    def close(self) -> None:
        self._work.close()

    def __await__(self) -> Generator[Any, None, R]:
        return self._work.__await__()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._work, name)  # for the stacks and names that asyncio shows
