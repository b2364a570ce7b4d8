"""`coord outbox`: enqueue the jobs that a database has committed."""

import functools
import logging
import os
import signal
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

import attrs
import click

from coord.cli.access import access
from coord.cli.connection import cluster_options
from coord.cli.jobs.parts.application import app_option
from coord.cli.output import Format, Table, print_result, write_out
from coord.errors import CoordError
from coord.process.exit_codes import ExitCode
from coord.process.one_release import has_refused_import, refuse_other_releases
from coord.process.parent_death import die_with_parent
from coord.workers.app.app import App
from coord.workers.app.load import load_app
from coord.workers.outbox.connection import TIMEOUT_S
from coord.workers.outbox.outbox import Outbox
from coord.workers.outbox.relay import Relay
from coord.workers.outbox.rows import TABLE


@click.group(name="outbox")
def outbox() -> None:
    """Manage an outbox and enqueue its jobs.

    An outbox is a table in which your application saves jobs as part of its database transactions.

    DATABASE is a URL such as postgresql://host/shop, mysql://user@host/shop or sqlite:///shop.db, a
    SQLAlchemy URL, or django:ALIAS. The default is COORD_OUTBOX_DATABASE, or else the `database` of
    each outbox in the application. Workers relay those outboxes automatically.

    \b
    Example:
        coord outbox create -A shop.jobs postgresql://db/shop
        coord outbox relay -A shop.jobs postgresql://db/shop
    """


def _with_relay(command: Callable[..., int]) -> Callable[..., int]:
    """Pass a command the relays that its options name; report errors of the database in a line."""

    @click.argument("database", envvar="COORD_OUTBOX_DATABASE", required=False)
    @click.option(
        "--table",
        help=f"The outbox table. Default: {TABLE}, or all outbox tables if you omit DATABASE.",
    )
    @click.option(
        "--database-timeout",
        type=click.FloatRange(0.1, 3600),
        default=TIMEOUT_S,
        envvar="COORD_OUTBOX_TIMEOUT",
        show_default=True,
        show_envvar=True,
        help="Timeout in seconds for connecting and for each statement.",
    )
    @click.option("--space", help="Job space. Default: the application's.")
    @click.option(
        "--include",
        multiple=True,
        metavar="MODULE",
        help="Also import this module. May be repeated.",
    )
    @app_option(required=True)
    @cluster_options
    @functools.wraps(command)
    def run(app: str, endpoints: str | None, **given: Any) -> int:
        del given["timeout_ms"]
        with load_app(app, given.pop("include")) as loaded:
            loaded.configure(endpoints or None, space=given.pop("space"), **access())
            every_s = given.pop("every_s", 1.0)
            timeout = given.pop("database_timeout")
            database = given.pop("database")
            relays = [
                Relay(outbox, database, every=every_s, timeout=timeout)
                for outbox in _outboxes(loaded, database, given.pop("table"))
            ]
            try:
                return command(relays, **given)
            except CoordError:
                raise
            except Exception as error:  # each driver has errors of its own
                raise click.ClickException(f"database error: {error}") from error

    return run


def _outboxes(app: App, database: str | None, table: str | None) -> list[Outbox]:
    if database is not None:
        return [Outbox(app, TABLE if table is None else table)]
    if named := [outbox for outbox in app._outboxes if table in (None, outbox.table.name)]:
        return named
    raise click.UsageError("pass DATABASE, or set it in your code: Outbox(app, database=...)")


@outbox.command(name="create")
@_with_relay
def create(relays: list[Relay]) -> int:
    """Create or update the outbox table in DATABASE.

    \b
    Example:
        coord outbox create -A shop.jobs sqlite:///shop.db
    """
    for relay in relays:
        relay.create_table()
    return ExitCode.OK


@outbox.command(name="relay")
@click.option(
    "--once",
    is_flag=True,
    help="Try all current rows, including those set aside after an error, and exit.",
)
@click.option(
    "--every",
    "every_s",
    type=click.FloatRange(0.01, 3600),
    default=1.0,
    show_default=True,
    help="Seconds between checks while the table is empty.",
)
@click.option("--parent-pid", type=int, hidden=True)
@_with_relay
def relay_(relays: list[Relay], once: bool, parent_pid: int | None) -> int:
    """Enqueue the jobs in a database's outbox.

    Enqueues and deletes the rows in DATABASE. Runs until SIGTERM or Ctrl-C.

    The relay keeps retrying while the database or the cluster is down. You can run several relays
    at the same time.

    \b
    Example:
        coord outbox relay -A shop.jobs postgresql://db/shop
    """
    if parent_pid is not None:
        die_with_parent(parent_pid, signal.SIGKILL)
    logging.basicConfig(handlers=[_log_handler()])
    # The application's `dictConfig` disables all existing loggers, unless it says otherwise.
    logging.getLogger("coord.workers").disabled = False
    if once:
        for relay in relays:
            relay._retry_postponed()
            relay.run_once()
            relay._report(is_single=True)
    else:
        ending = {signal.SIGINT, signal.SIGTERM}
        signal.pthread_sigmask(signal.SIG_BLOCK, ending)  # also for the threads that start now
        refuse_other_releases(partial(os.kill, os.getpid(), signal.SIGTERM))
        with ExitStack() as running:
            for relay in relays:
                running.enter_context(relay)
            signal.sigwait(ending)
        if has_refused_import():
            raise click.ClickException("coord was upgraded while the relay was running; restart it")
    click.echo(f"{sum(relay.relayed for relay in relays)} rows enqueued")
    return ExitCode.OK


def _log_handler() -> logging.Handler:
    """Return a handler that writes times in UTC, like the worker whose log the relay shares."""
    line = "%(asctime)s.%(msecs)03dZ [%(levelname)s] %(message)s"
    formatter = logging.Formatter(line, "%Y-%m-%dT%H:%M:%S")
    handler = logging.StreamHandler()
    formatter.converter = time.gmtime
    handler.setFormatter(formatter)
    return handler


@outbox.command(name="status")
@write_out(Format.TABLE)
@_with_relay
def status(relays: list[Relay], form: Format) -> int:
    """Count the waiting rows in DATABASE.

    The exit code is 1 if some rows were set aside because they could not be enqueued.

    \b
    Example:
        coord outbox status -A shop.jobs postgresql://db/shop -w json
    """
    backlogs = [*relay.waiting() for relay in relays]
    rows = ((backlog.rows, round(backlog.oldest_s), backlog.reason) for backlog in backlogs)
    print_result(
        form,
        (attrs.asdict(backlog) for backlog in backlogs),
        Table(("rows", "oldest s", "set aside because"), rows),
    )
    return 1 if any(backlog.reason for backlog in backlogs) else ExitCode.OK
