"""`coord dev`: everything that an application needs during development, in one terminal."""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator
from typing import Any

import click

from coord.cli.jobs.workers.worker_options import run_worker
from coord.cli.jobs.workers.worker_start import start
from coord.cli.nodes.console_process import ConsoleProcess, check_installed
from coord.client.config.connection import Connection
from coord.client.config.embedded import place_of
from coord.client.config.embedded_stop import end_store, running_pid
from coord.client.config.settings import ENDPOINTS_VARIABLE, NO_CREATE_VARIABLE
from coord.errors import Misuse, Unavailable
from coord.workers.console import address
from coord.workers.jobs.keys import Places
from coord.workers.service.worker_process import cancel_task
from coord.workers.worker.shutdown import Shutdown, Urgency

CONSOLE = ("127.0.0.1", 7480)
CONSOLE_DELAY_S = 3.0  # its imports take as much CPU time as the worker and the store together
_OF_WORKER = ("app", "include", "slots", "log_level")


@click.command(
    name="dev", params=[parameter for parameter in start.params if parameter.name in _OF_WORKER]
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    help=f"Address of the console. Default: {CONSOLE[0]}:{CONSOLE[1]}, or a free port if that is "
    "taken.",
)
@click.option("--no-console", is_flag=True, help="Run only the worker.")
def dev(listen: str | None, no_console: bool, **given: Any) -> int:
    """Run a worker and the console for development.

    The worker serves all queues and uses the embedded store. Press Ctrl-C to stop.

    The worker reloads the application about a second after you save a Python file. It watches this
    folder, PYTHONPATH and the application's package, but not installed packages.

    On exit, the embedded store is stopped too, unless it was already running. Its data is kept.

    \b
    Example:
        coord dev -A shop
    """
    context = click.get_current_context()
    if given["app"] is None:
        raise click.MissingParameter(ctx=context, param=context.command.params[0])
    has_started_store = False

    @contextlib.asynccontextmanager
    async def beside(
        connection: Connection, places: Places, shutdown: Shutdown
    ) -> AsyncIterator[None]:
        nonlocal has_started_store
        _refuse_cluster(connection.endpoints, given["app"])
        has_started_store = running_pid(place_of(os.environ)) is None
        async with contextlib.AsyncExitStack() as stack:
            if not no_console and _has_console():
                listening = address.listen(listen or _free_address(), allow_remote=False)
                stack.enter_context(listening)
                # Without the application, it checks calls against the reloaded worker's functions.
                space = f"--space={os.fsdecode(places.space)}"
                console = ConsoleProcess(None, listening, options=(space,))
                stack.push_async_callback(console.stop)
                starting = asyncio.create_task(_start_console(console, listening, shutdown))
                stack.push_async_callback(cancel_task, starting)
                click.echo(f"console at {address.url_of(listening)}", err=True)
            yield

    _refuse_cluster(Connection.of(None, {}, os.environ).endpoints, given["app"])
    # This command chooses the embedded store. COORD_HOME stays unset, for the application's .env.
    os.environ[NO_CREATE_VARIABLE] = "0"
    # A short lease, so that the jobs of a killed worker soon run again.
    fixed = ["--isolated", "--queues=*", "--fair", "--reload", "--ttl=3"]
    defaults = start.make_context("dev", fixed, parent=context).params
    try:
        return run_worker(defaults | given, beside)
    finally:
        if has_started_store and (pid := running_pid(place_of(os.environ))):
            end_store(pid)


async def _start_console(
    console: ConsoleProcess, listening: socket.socket, shutdown: Shutdown
) -> None:
    """Start the console after the first jobs, or for its first visitor; stop all if that fails."""
    loop = asyncio.get_running_loop()
    has_visitor = asyncio.Event()
    loop.add_reader(listening.fileno(), has_visitor.set)
    try:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(has_visitor.wait(), CONSOLE_DELAY_S)
    finally:
        loop.remove_reader(listening.fileno())
    try:
        with listening:  # if it stayed open here, visitors of a crashed console would wait forever
            await console.start()
    except Unavailable, OSError:
        shutdown.request(Urgency.STOP)
        raise


def _refuse_cluster(endpoints: str | None, app: str) -> None:
    if endpoints is not None:
        raise click.UsageError(
            f"coord dev only works with the embedded store, but {app} or {ENDPOINTS_VARIABLE} "
            f"specifies {endpoints}; to use that cluster, run: coord worker start -A {app} -Q '*' "
            "--reload"
        )


def _has_console() -> bool:
    try:
        check_installed()
    except Misuse as error:
        click.echo(f"coord: {error}; continuing without the console", err=True)
        return False
    return True


def _free_address() -> str:
    host, port = CONSOLE
    try:
        socket.create_server(CONSOLE).close()
    except OSError:
        port = 0
    return f"{host}:{port}"
