"""Hooks run code around every job: subclass `Hooks`, and pass an instance to `App(hooks=...)`.

The first hook is the outermost. Exceptions in hooks are never ignored; each method says where they
go.

Where `before_enqueue` runs:

- For `enqueue`, `enqueue_many` and `ctx.spawn`: in that call.
- For a job that is listed in a pipeline: in `app.pipelines.start`.
- For a job from `for_each`, `collect`, a schedule, or with `id_arg`: first for the template, in
  `app.pipelines.start` or `app.schedule`, and then for each complete job, on its worker. A
  `KeyError` for an argument that the template does not have yet is ignored.
- For a job that was stored without the application's hooks: on its worker.

On a worker, it runs before each attempt. Changed tags appear in `ctx.tags`, but are not stored.
`JobStore.enqueue` stores a raw `Job` and calls no hooks.
"""

import inspect
import os
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    contextmanager,
    nullcontext,
)
from datetime import timedelta
from typing import Any
lazy import asyncio

from attrs import frozen

from coord.errors import Misuse
from coord.workers.functions.context import Context
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.states import State
lazy from coord.workers.functions.call import Call, Sending


@frozen
class Loss:
    """An attempt whose process died, so that the usual hooks did not run at its end.

    Attributes:
        id: the id of the job.
        job: the job as stored.
        attempt: the number of the attempt, from 1.
        cause: a description of what happened: a hard time limit, a crash, or a lost worker.
        is_fatal: whether the job is dead now.
    """

    id: JobId
    job: Job
    attempt: int
    cause: str
    is_fatal: bool


@frozen
class EndedJob:
    """A job whose outcome a worker has stored.

    Attributes:
        id: the id of the job.
        job: the job as it was claimed.
        state: done, dead, cancelled or expired.
        attempt: the number of its last attempt.
        cause: why it did not succeed, as stored.
        took: the duration of its last attempt; zero if that is unknown.
        reported_by: the integrations that have already reported that attempt, if it failed.
        cause_code: internal; read it with `cause_codes.code_of`.
    """

    id: JobId
    job: Job
    state: State
    attempt: int
    cause: str
    took: timedelta
    reported_by: frozenset[str]
    cause_code: str = ""


@frozen
class RunningStep:
    """A step or an undo of a durable function.

    Attributes:
        name: the name in the journal, such as "charge#2".
        label: the name of the step's function, or its `key`, such as "charge".
    """

    name: str
    label: str


class Hooks:
    """The base class for hooks. Its methods do nothing; override those that you need."""

    def around_enqueue(self, sending: Sending) -> AbstractContextManager[object]:
        """Return a context manager around `before_enqueue` and the enqueuing of some calls.

        The caller gets any exception from the hook. If it is raised on entry, nothing is enqueued.
        """
        return nullcontext()

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        """Return the call to enqueue: this one, or a changed copy (`attrs.evolve`).

        This runs after the arguments are validated, in the process that enqueues or spawns the job,
        starts its pipeline, or sets its schedule. If the hook raises an exception, the caller gets
        it, and nothing is enqueued.

        Some jobs are created outside the application, for example from a template or by a schedule.
        For these jobs, the worker calls the hook before each attempt. It can then change only tags,
        and an exception fails the job permanently.
        """
        return call

    def around_process(
        self,
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Return a context manager that is active for the lifetime of each job process.

        Use it to open connection pools or load models. It is entered before the first job. An async
        context manager runs in the same event loop as the async jobs. Use `process_index()` to
        distinguish the processes.

        An exception on entry prevents the worker from starting. If the worker is already running,
        it tries to start the process again.

        The context manager exits when the process is replaced or the worker stops, but not if the
        process is killed. An exception on exit goes to the worker's log.
        """
        return nullcontext()

    def around_run(
        self, context: Context
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Return a context manager to run the function in, such as a trace or a log context.

        You can use sync and async context managers with both sync and async job functions. An async
        context manager runs in the task of an async job. For a sync job, it runs in the
        application's background thread. An exception is treated as if the job had raised it.
        """
        return nullcontext()

    def around_step(
        self, context: Context, step: RunningStep
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Return a context manager for one attempt of a step, within `around_run`.

        During the step, the context's `attempt`, `max_attempts`, `is_failure`, `is_fatal` and
        `is_expected` describe the step instead of the job. An exception is treated as if the step
        had raised it. The hook is not called when a recorded step is replayed.
        """
        return nullcontext()

    def after_end(self, context: Context, error: BaseException | None) -> Awaitable[None] | None:
        """Called when the function has ended; `error` is the exception it raised, if any.

        This runs in the job's process, before the outcome is stored. The outcome can still be
        rejected if the worker no longer holds the job. The hook may be `async`. An exception is
        logged with the attempt and has no other effect.
        """
        return None

    def after_loss(self, loss: Loss) -> Awaitable[None] | None:
        """Called for an attempt that was killed, has crashed, or was lost with its worker.

        The worker that detects the loss calls this in one of its other processes, unless the worker
        stops first. The hook may be `async`. An exception goes to the worker's log.
        """
        return None

    def after_outcome(self, ended: EndedJob) -> None:
        """Called after a worker has stored a job's outcome, whatever that outcome is.

        This can run in any process and thread of the worker. It does not run if the worker is
        killed first; use `App.on_event` if you need a guarantee. The hook must not block or be
        `async`. An exception goes to the worker's log.
        """


process_index_was_read = threading.Event()
"""Set once the application has called `process_index`, which it may use to select a device."""


def process_index() -> int:
    """Return the number of this process among the children of its worker, from 0.

    A replacement process reuses the number of the old process. If the import or a hook calls this
    function, two processes with the same number are never inside `around_process` at the same time.
    Outside a worker, this returns 0.
    """
    process_index_was_read.set()
    return int(os.environ.get("COORD_PROCESS_INDEX", "0"))


replacement_is_requested = threading.Event()


def replace_process() -> None:
    """Ask the worker to replace this child process after the current attempt.

    Call this from a job or a hook that knows its process to be unusable, for example because a
    token has expired. It does not change the attempt's outcome. The process gets no further jobs,
    finishes those that it is running, and leaves its `around_process` hooks. Outside a worker, and
    in the test kit, this has no effect.
    """
    replacement_is_requested.set()


def enter_process(
    hooks: Iterable[Hooks], run: Callable[[Coroutine[Any, Any, Any]], Any]
) -> ExitStack:
    """Enter `around_process` of all hooks, and return the stack that leaves them.

    Args:
        hooks: the hooks, outermost first.
        run: runs a coroutine in the event loop of the jobs.
    """
    with ExitStack() as stack:
        for hook in hooks:
            stack.enter_context(as_blocking(hook.around_process(), run))
        return stack.pop_all()


def as_blocking(
    around: AbstractContextManager[object] | AbstractAsyncContextManager[object],
    run: Callable[[Coroutine[Any, Any, Any]], Any],
) -> AbstractContextManager[object]:
    """Adapt a sync or async context manager for `with`; `run` runs its coroutines."""
    return around if isinstance(around, AbstractContextManager) else _enter_blocking(around, run)


@contextmanager
def _enter_blocking(
    manager: AbstractAsyncContextManager[object], run: Callable[[Coroutine[Any, Any, Any]], Any]
) -> Iterator[None]:
    """Enter an async context manager from synchronous code.

    A single task both enters and exits the context manager, because task groups require that.
    """
    entered = asyncio.Event()
    block_finished = asyncio.Event()
    error: BaseException | None = None

    async def hold_open() -> BaseException | None:
        """Return the exception of the block, unless the context manager suppresses it."""
        try:
            async with manager:
                entered.set()
                await block_finished.wait()
                if error is not None:
                    raise error
        except BaseException as raised:
            if raised is not error:
                raise
            return raised  # a task that raised SystemExit would end its loop
        finally:
            entered.set()
        return None

    async def enter() -> asyncio.Task[BaseException | None]:
        holder_task = asyncio.create_task(hold_open(), name="async hook")
        await entered.wait()
        if holder_task.done():
            holder_task.result()
        return holder_task

    async def leave(holder_task: asyncio.Task[BaseException | None]) -> BaseException | None:
        block_finished.set()
        return await holder_task

    holder_task = run(enter())
    try:
        yield
    except BaseException as raised:
        error = raised
        if run(leave(holder_task)) is not None:
            raise
    else:
        run(leave(holder_task))


def select_enqueue_hooks(hooks: Iterable[Hooks]) -> list[Hooks]:
    """Return the hooks that override `before_enqueue`."""
    return [hook for hook in hooks if type(hook).before_enqueue is not Hooks.before_enqueue]


def select_step_hooks(hooks: Iterable[Any]) -> list[Hooks]:
    """Return the hooks that override `around_step`."""
    base_method = Hooks.around_step
    return [
        hook for hook in hooks if getattr(type(hook), "around_step", base_method) is not base_method
    ]


def handles_losses(hooks: Iterable[Hooks]) -> bool:
    """Tell whether any hook overrides `after_loss`."""
    return any(type(hook).after_loss is not Hooks.after_loss for hook in hooks)


def has_process_hook(hooks: Iterable[Hooks]) -> bool:
    """Tell whether any hook overrides `around_process`."""
    base_method = Hooks.around_process
    return any(
        getattr(type(hook), "around_process", base_method) is not base_method for hook in hooks
    )


def handles_outcomes(hooks: Iterable[Hooks]) -> bool:
    """Tell whether any hook overrides `after_outcome`."""
    base_method = Hooks.after_outcome
    return any(
        getattr(type(hook), "after_outcome", base_method) is not base_method for hook in hooks
    )


def checked_hooks(hooks: Iterable[Hooks]) -> tuple[Hooks, ...]:
    """Validate hooks, and return them as a tuple.

    Raises:
        Misuse: a hook's `before_enqueue` or `after_outcome` is async; nothing would await it.
    """
    all_hooks = tuple(hooks)
    for hook in all_hooks:
        for method in ("before_enqueue", "after_outcome"):
            if inspect.iscoroutinefunction(getattr(hook, method, None)):
                detail = f"{type(hook).__name__}.{method} cannot be async"
                raise Misuse(detail)
    return all_hooks
