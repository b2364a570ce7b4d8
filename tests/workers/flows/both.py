"""Lets one test body run as a durable `def` and as a durable `async def`."""

import inspect
from collections.abc import Callable, Coroutine
from typing import Any

from coord.workers import App, AsyncFlow, Backoff, Flow

Body = Callable[[Any], Coroutine[Any, Any, Any]]
SECOND = Backoff(base_ms=1_000, factor=1.0, jitter=0.0)


async def do(call: Any) -> Any:
    """Return the result of a call of either kind of flow."""
    return await call if inspect.isawaitable(call) else call


async def repeat(flow: Any, round_: Any, state: Any) -> Any:
    """Call `repeat` of either kind of flow, with a round that awaits nothing but `do`."""
    if isinstance(flow, AsyncFlow):
        return await flow.repeat(round_, state)
    return flow.repeat(lambda flow, state: _run(round_(flow, state)), state)


def _run(coroutine: Coroutine[Any, Any, Any]) -> Any:
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a plain function cannot await")


class Shop:
    """An application whose durable functions are of one kind, and the effects of its steps."""

    def __init__(self, *, is_async: bool, effects: list[Any] | None = None) -> None:
        self.app = App()
        self.is_async = is_async
        self.effects: list[Any] = [] if effects is None else effects

    def note(self, what: Any) -> Any:
        """A step with an effect."""
        self.effects.append(what)
        return what

    def durable(self, body: Body, name: str = "", **options: Any) -> Any:
        """Declare a job that runs `body`, which must await nothing but `do`."""

        async def awaited(flow: AsyncFlow) -> Any:
            return await body(flow)

        def plain(flow: Flow) -> Any:
            return _run(body(flow))

        declare = self.app.job(name=name or body.__name__, **{"backoff": SECOND, **options})
        return declare(awaited) if self.is_async else declare(plain)

    async def enqueue(self, job: Any, *args: Any) -> Any:
        return await job.enqueue_async(*args) if self.is_async else job.enqueue(*args)

    async def enqueue_many(self, calls: Any) -> Any:
        app = self.app
        return await app.enqueue_many_async(calls) if self.is_async else app.enqueue_many(calls)

    async def results(self, handles: Any, **options: Any) -> list[Any]:
        if self.is_async:
            return [each async for each in self.app.results_async(handles, **options)]
        return list(self.app.results(handles, **options))
