"""Connects the commands of recipes to the cluster, with an asyncio client.

Signals cancel the command, so that it releases what it holds before it exits. Tests can replace the
connection through click's context object.
"""

import asyncio
import functools
import signal
import sys
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, ExitStack
from typing import Any

import attrs
import click

from coord import aio
from coord.cli.access import access
from coord.cli.connection import cluster_options as cluster_options
from coord.cli.embedded_warning import warn_own_store
from coord.process.exit_codes import ExitCode
from coord.recipes.parts.interfaces import SessionStore

Command = Callable[..., Coroutine[Any, Any, None]]
_SIGNAL_POLL_S = 0.2 if sys.platform == "win32" else None  # there, no signal wakes the loop
# All other commands may use the reserve of memory: an operator needs them to drain a backlog.
_ADDS_WORK = frozenset({"put", "start", "submit"})
_ENDED_BY = {signal.SIGINT: ExitCode.INTERRUPTED, signal.SIGTERM: ExitCode.TERMINATED}


def _connect(endpoints: str | None, timeout_ms: int) -> AbstractAsyncContextManager[SessionStore]:
    warn_own_store(endpoints)
    use_reserve = click.get_current_context().command.name not in _ADDS_WORK
    return aio.connect(endpoints, timeout=timeout_ms / 1000, use_reserve=use_reserve, **access())


@attrs.frozen
class AioConnector:
    """Creates clients."""

    connect: Callable[[str | None, int], AbstractAsyncContextManager[SessionStore]] = _connect


def with_aio_client(command: Command) -> Callable[..., int]:
    """Run a coroutine with a connected client, and add the options that select the cluster."""

    @cluster_options
    @functools.wraps(command)
    def run(*args: Any, endpoints: str | None, timeout_ms: int, **kwargs: Any) -> int:
        async def connected() -> None:
            async with connecting(endpoints, timeout_ms) as client:
                await command(client, *args, **kwargs)

        return run_until_signalled(connected())

    return run


def run_until_signalled(work: Coroutine[Any, Any, None]) -> int:
    """Run `work` on a new event loop, and return the exit code."""
    # The default loop of Unix; that of Windows cannot wait for the sockets of a client.
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        return runner.run(until_signalled(work))


def connecting(endpoints: str | None, timeout_ms: int) -> AbstractAsyncContextManager[SessionStore]:
    """Return a client as a context manager, created as the command's context specifies."""
    connector = click.get_current_context().find_object(AioConnector) or AioConnector()
    return connector.connect(endpoints, timeout_ms)


async def until_signalled(work: Coroutine[Any, Any, None]) -> int:
    """Run `work`; a signal cancels it and determines the exit code."""
    loop = asyncio.get_running_loop()
    running = asyncio.ensure_future(work)
    received: list[signal.Signals] = []

    def end(number: signal.Signals) -> None:
        received.append(number)
        running.cancel()

    def from_handler(number: int, _frame: object) -> None:
        loop.call_soon_threadsafe(end, signal.Signals(number))

    with ExitStack() as handlers:
        for number in _ENDED_BY:
            if sys.platform == "win32":
                handlers.callback(signal.signal, number, signal.signal(number, from_handler))
            else:
                loop.add_signal_handler(number, end, number)
                handlers.callback(loop.remove_signal_handler, number)
        while not running.done():
            await asyncio.wait((running,), timeout=_SIGNAL_POLL_S)
    if received and running.cancelled():
        return _ENDED_BY[received[0]]
    running.result()
    return ExitCode.OK
