"""Hooks run code around every job: subclass `Hooks`, and pass an instance to `App(hooks=...)`.

The first hook is the outermost. Exceptions in hooks are never ignored; each method says where they
go.
"""

import asyncio
import inspect
import os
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

from attrs import frozen

from coord.errors import ErrorCode, Misuse
from coord.workers.app.call import Call, Sending
from coord.workers.app.context import Context
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.states import State


@frozen
class Loss:
    """An attempt that ended with its process, so that no hook saw its end.

    Attributes:
        id: the id of the job.
        job: the job as stored.
        attempt: the number of the attempt, from 1.
        cause: what happened, for people: a hard limit, a crash, or the loss of its worker.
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
        reported_by: the names that hooks have added to `Context.reported_by` in that attempt, if it
            failed.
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
        name: that of its record, such as "charge#2".
        label: that of its function, or its `key`: "charge".
    """

    name: str
    label: str


class Hooks:
    """A hook that does nothing; override the methods you need."""

    def around_enqueue(self, sending: Sending) -> AbstractContextManager[object]:
        """Return a context manager around `before_enqueue` and the enqueuing of some calls.

        An exception is raised to the caller: on entering, nothing is enqueued.
        """
        return nullcontext()

    def before_enqueue(self, call: Call[object]) -> Call[object]:
        """Return the call to enqueue: this one, or a changed copy (`attrs.evolve`).

        Runs in the program that enqueues the job, after its arguments were checked. An exception is
        raised there, and nothing is enqueued. That is also the job that spawns it, and the program
        that starts its pipeline or sets its schedule.

        Jobs that are made outside the application, as from a template or by a schedule, come here
        on their worker before each attempt. Then only changed tags apply, and an exception makes
        the job dead.
        """
        return call

    def around_process(
        self,
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Return a context manager for the life of each process that runs jobs: pools, models.

        It is entered before the first job. An async one runs in the event loop of the async jobs.
        If entering raises, the worker does not start; a later process is tried again. It is left
        when the process is replaced or the worker stops, but not if the process is killed. An
        exception then goes to the worker's log. `process_index()` tells the processes apart.
        """
        return nullcontext()

    def around_run(
        self, context: Context
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Return a context manager to run the function in, such as a trace or a log context.

        Both kinds work for both kinds of function. An async one runs in the task of an async
        function, and for any other in the application's own thread. An exception counts as one of
        the job.
        """
        return nullcontext()

    def around_step(
        self, context: Context, step: RunningStep
    ) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Return a context manager for one attempt of a step, within `around_run`.

        Meanwhile `attempt`, `max_attempts`, `is_failure`, `is_fatal` and `is_expected` of the
        context tell about the step. An exception counts as one of the step. A replay skips
        recorded steps without calling this.
        """
        return nullcontext()

    def after_end(self, context: Context, error: BaseException | None) -> Awaitable[None] | None:
        """Called when the function has ended; `error` is the exception it raised, if any.

        Runs where the job ran, before its verdict is stored: the attempt may still prove to be
        stale. It may be `async`. An exception is logged with the attempt and has no other effect.
        """
        return None

    def after_loss(self, loss: Loss) -> Awaitable[None] | None:
        """Called for an attempt that was killed, has crashed, or was lost with its worker.

        Runs in another process of the worker that has noticed it, unless that stops first. It may
        be `async`. An exception goes to the worker's log.
        """
        return None

    def after_outcome(self, ended: EndedJob) -> None:
        """Called once a worker has stored the outcome of a job, whatever has led to it.

        Runs in any process and thread of that worker, unless the worker is killed first; handlers
        of `App.on_event` have no such gap. It must not block or be `async`. An exception goes to
        the worker's log.
        """


def process_index() -> int:
    """Return the number of this process among the children of its worker, from 0.

    A replacement gets the number of the process that it replaces, but no two processes are within
    `around_process` with the same number. Outside of workers it is 0.
    """
    return int(os.environ.get("COORD_PROCESS_INDEX", "0"))


def enter_process(
    hooks: Iterable[Hooks], run: Callable[[Coroutine[Any, Any, Any]], Any]
) -> ExitStack:
    """Enter `around_process` of all hooks, and return the stack that leaves them.

    Args:
        hooks: the hooks, outermost first.
        run: runs a coroutine in the event loop of the jobs.
    """
    with ExitStack() as stack:
        for each in hooks:
            stack.enter_context(as_blocking(each.around_process(), run))
        return stack.pop_all()


def as_blocking(
    around: AbstractContextManager[object] | AbstractAsyncContextManager[object],
    run: Callable[[Coroutine[Any, Any, Any]], Any],
) -> AbstractContextManager[object]:
    """Return a context manager for `with`; an async one stays in the event loop of `run`."""
    return around if isinstance(around, AbstractContextManager) else _blocking(around, run)


@contextmanager
def _blocking(
    around: AbstractAsyncContextManager[object], run: Callable[[Coroutine[Any, Any, Any]], Any]
) -> Iterator[None]:
    """Stay in an async context manager; one task enters and leaves it, as task groups require."""
    entered, over = asyncio.Event(), asyncio.Event()
    error: BaseException | None = None

    async def stay() -> BaseException | None:
        """Return the exception of the block, unless the context manager suppresses it."""
        try:
            async with around:
                entered.set()
                await over.wait()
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
        staying = asyncio.create_task(stay(), name="async hook")
        await entered.wait()
        if staying.done():
            staying.result()
        return staying

    async def leave(staying: asyncio.Task[BaseException | None]) -> BaseException | None:
        over.set()
        return await staying

    staying = run(enter())
    try:
        yield
    except BaseException as raised:
        error = raised
        if run(leave(staying)) is not None:
            raise
    else:
        run(leave(staying))


def seeing_calls(hooks: Iterable[Hooks]) -> list[Hooks]:
    """Return the hooks that override `before_enqueue`."""
    return [each for each in hooks if type(each).before_enqueue is not Hooks.before_enqueue]


def seeing_steps(hooks: Iterable[Any]) -> list[Hooks]:
    """Return the hooks that override `around_step`."""
    unchanged = Hooks.around_step
    return [e for e in hooks if getattr(type(e), "around_step", unchanged) is not unchanged]


def handles_losses(hooks: Iterable[Hooks]) -> bool:
    """Tell whether any hook overrides `after_loss`."""
    return any(type(each).after_loss is not Hooks.after_loss for each in hooks)


def has_process_hook(hooks: Iterable[Hooks]) -> bool:
    """Tell whether any hook overrides `around_process`."""
    unchanged = Hooks.around_process
    return any(getattr(type(each), "around_process", unchanged) is not unchanged for each in hooks)


def handles_outcomes(hooks: Iterable[Hooks]) -> bool:
    """Tell whether any hook overrides `after_outcome`."""
    unchanged = Hooks.after_outcome
    return any(getattr(type(each), "after_outcome", unchanged) is not unchanged for each in hooks)


def checked_hooks(hooks: Iterable[Hooks]) -> tuple[Hooks, ...]:
    """Return hooks as a tuple.

    Raises:
        Misuse: `before_enqueue` or `after_outcome` of one is async; nothing would await it.
    """
    given = tuple(hooks)
    for each in given:
        for method in ("before_enqueue", "after_outcome"):
            if inspect.iscoroutinefunction(getattr(each, method, None)):
                detail = f"{type(each).__name__}.{method} cannot be async"
                raise Misuse(detail, ErrorCode.INVALID_OPTION)
    return given
