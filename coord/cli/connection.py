"""Connects client commands to the cluster, with shared options.

A command decorated with `with_client` takes the client as its first argument. Tests can replace the
connection through click's context object.
"""

import functools
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

import attrs
import click

import coord
from coord.cli.access import access, access_options, endpoints_option
from coord.cli.arguments import SECONDS
from coord.cli.embedded_warning import warn_own_store
from coord.process.exit_codes import ExitCode

Command = Callable[..., int | None]


def _connect(endpoints: str | None, timeout_ms: int) -> coord.Client:
    warn_own_store(endpoints)
    return coord.connect(endpoints, timeout=timeout_ms / 1000, **access())


@attrs.frozen
class Connector:
    """Creates clients."""

    connect: Callable[[str | None, int], coord.Client] = _connect


def with_client(command: Command) -> Command:
    """Pass a connected client to a command, and add the options that select the cluster."""

    @cluster_options
    @functools.wraps(command)
    def run(*args: Any, endpoints: str | None, timeout_ms: int, **kwargs: Any) -> int | None:
        connector = click.get_current_context().find_object(Connector) or Connector()
        with _ended_by_term(), connector.connect(endpoints, timeout_ms) as client:
            return command(client, *args, **kwargs)

    return run


def cluster_options[R](command: Callable[..., R]) -> Callable[..., R]:
    """Add the options that select a cluster, passed as `endpoints` and `timeout_ms`."""
    timeout = click.option(
        "--timeout",
        "timeout_ms",
        type=SECONDS,
        default="10",
        show_default=True,
        help="Timeout of a request in seconds, including retries.",
    )
    return access_options(endpoints_option()(timeout(command)))


@contextmanager
def _ended_by_term() -> Iterator[None]:
    """Handle TERM like Ctrl-C, so that the client is closed properly."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def end(number: int, frame: FrameType | None) -> None:
        sys.exit(ExitCode.TERMINATED)

    before = signal.signal(signal.SIGTERM, end)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
