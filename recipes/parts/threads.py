"""Calls the blocking functions of programs from a recipe, without stopping its event loop."""

import asyncio
import contextvars
import threading
from collections.abc import Callable, Coroutine
from typing import Any
from weakref import WeakValueDictionary

from coord.client.concurrency.greenlets import compute_aside, under_gevent
from coord.client.concurrency.loop_caller import LoopCaller

# A future cannot hold the first. The others would stop the event loop, or pass for a cancellation.
_NOT_FOR_FUTURES = (StopIteration, SystemExit, KeyboardInterrupt, asyncio.CancelledError)

calling_thread = contextvars.ContextVar[threading.Thread | None]("calling_thread", default=None)
"""The thread that waits for the running call of a blocking recipe."""

is_computing = contextvars.ContextVar("is_computing", default=False)
"""Whether the caller is the computation of a build, or a process that one has forked."""

_outcomes: WeakValueDictionary[int, asyncio.Future[Any]] = WeakValueDictionary()


def running_threads() -> list[asyncio.Future[Any]]:
    """Return the unfinished calls of `in_thread` on this event loop, for the test kit."""
    loop = asyncio.get_running_loop()
    outcomes = filter(None, (reference() for reference in _outcomes.valuerefs()))
    return [outcome for outcome in outcomes if outcome.get_loop() is loop and not outcome.done()]


def calls_in_thread[F: Callable[..., Any]](method: F) -> F:
    """Mark a method that calls the plain functions it is given with `in_thread`.

    Such functions may wait, so a blocking face gives them blocking arguments.
    """
    vars(method)["calls_in_thread"] = True
    return method


def thread_safe[F: Callable[..., Any]](method: F) -> F:
    """Mark a method that any thread may call, so that a blocking face calls it directly."""
    vars(method)["thread_safe"] = True
    return method


def cleans_up[F: Callable[..., Any]](
    until_done: Callable[[Any], Coroutine[Any, Any, None]],
) -> Callable[[F], F]:
    """Mark a method whose blocking form, after Ctrl-C, waits for `until_done(self)`.

    Otherwise the program would close its client while the cancelled method still cleans up.
    """

    def mark(method: F) -> F:
        vars(method)["until_done"] = until_done
        return method

    return mark


def in_thread[T](function: Callable[[], T], *, is_real: bool = False) -> asyncio.Future[T]:
    """Call a function on a new thread, for which the program does not wait when it ends.

    A thread cannot be cancelled, so await the future with `outlasting`. Whatever the function
    raises ends only that call: `sys.exit`, for example, becomes a RuntimeError. Under gevent, it
    runs on a greenlet unless `is_real` is set.
    """

    def call() -> T:
        try:
            return function()
        except _NOT_FOR_FUTURES as error:
            raise RuntimeError(f"the function raised {error!r}") from error

    if under_gevent() and not is_real:  # the executor of a blocking client uses greenlets
        return asyncio.ensure_future(asyncio.to_thread(call))
    loop = asyncio.get_running_loop()
    outcome: asyncio.Future[T] = loop.create_future()
    caller = LoopCaller(loop)
    _outcomes[id(outcome)] = outcome

    def run() -> None:
        try:
            result = call()
        except BaseException as error:  # noqa: BLE001 - whatever it is, the caller is told
            caller.call_soon(outcome.set_exception, error)
        else:
            caller.call_soon(outcome.set_result, result)

    context = contextvars.copy_context()
    compute_aside(lambda: context.run(run), "coord-compute")
    return outcome
