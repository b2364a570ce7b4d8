"""Hooks run code around every job: subclass `Hooks`, and pass an instance to `App(hooks=...)`.

The first hook is the outermost. Exceptions in hooks are never ignored; each method says where they
go.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    contextmanager,
    nullcontext,
)
from typing import Any

from coord.workers.app.call import Call
from coord.workers.app.context import Context


class Hooks:
    """A hook that does nothing; override the methods you need."""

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
        exception then goes to the worker's log.
        """
        return nullcontext()

    def around_run(self, context: Context) -> AbstractContextManager[object]:
        """Return a context manager to run the function in, such as a trace or a log context.

        It is also used for async functions. Runs where the job runs. An exception counts as one of
        the job.
        """
        return nullcontext()

    def after_end(self, context: Context, error: BaseException | None) -> None:
        """Called when the function has ended; `error` is the exception it raised, if any.

        Runs where the job ran, before its verdict is stored: the attempt may still prove to be
        stale. An exception is logged with the attempt and has no other effect.
        """


def enter_process(
    hooks: Iterable[Hooks], run: Callable[[Coroutine[Any, Any, Any]], Any]
) -> ExitStack:
    """Enter `around_process` of all hooks, and return the stack that leaves them.

    Args:
        hooks: the hooks, outermost first.
        run: runs a coroutine in the event loop of the jobs.
    """
    with ExitStack() as stack:
        for around in (each.around_process() for each in hooks):
            if isinstance(around, AbstractContextManager):
                stack.enter_context(around)
            else:
                stack.enter_context(_blocking(around, run))
        return stack.pop_all()


@contextmanager
def _blocking(
    around: AbstractAsyncContextManager[object], run: Callable[[Coroutine[Any, Any, Any]], Any]
) -> Iterator[None]:
    """Stay in an async context manager; one task enters and leaves it, as task groups require."""
    entered, over = asyncio.Event(), asyncio.Event()

    async def stay() -> None:
        try:
            async with around:
                entered.set()
                await over.wait()
        finally:
            entered.set()

    async def enter() -> asyncio.Task[None]:
        staying = asyncio.create_task(stay(), name="around_process")
        await entered.wait()
        if staying.done():
            staying.result()
        return staying

    async def leave(staying: asyncio.Task[None]) -> None:
        over.set()
        await staying

    staying = run(enter())
    try:
        yield
    finally:
        run(leave(staying))


def seeing_calls(hooks: Iterable[Hooks]) -> list[Hooks]:
    """Return the hooks that override `before_enqueue`."""
    return [each for each in hooks if type(each).before_enqueue is not Hooks.before_enqueue]
