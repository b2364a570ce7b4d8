"""Connects schedule commands to the cluster and to their job space, and has what they share."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any, cast

import click

from coord.cli.jobs.parts.application import job_space_options, named_app
from coord.cli.output import Format, Table, print_result
from coord.cli.recipes.connection import with_aio_client
from coord.process.user import this_person as this_person
from coord.recipes.parts.interfaces import SessionStore
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.schedules.queries.listing import Search
from coord.workers.schedules.store import ScheduleStore

Command = Callable[..., Coroutine[Any, Any, None]]
STOP_RUNS = click.option(
    "--stop-runs", is_flag=True, help="Also cancel the unfinished and dead runs of these schedules."
)


def with_schedules(command: Command) -> Callable[..., int]:
    """Run a coroutine with a ScheduleStore, and add the options that select cluster and space."""

    @job_space_options
    @with_aio_client
    @functools.wraps(command)
    async def run(client: SessionStore, *args: Any, places: Places, **kwargs: Any) -> None:
        store = ScheduleStore(
            cast(JobClient, client), places, app=loaded.app if (loaded := named_app()) else None
        )
        async with store.activity.acting("command"):
            await command(store, *args, **kwargs)

    return run


def search_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that select schedules, passed as `search`."""

    @click.option(
        "--search",
        "searched",
        default="",
        help="Only schedules that contain these words. Also searches their arguments.",
    )
    @click.option(
        "--paused/--active", default=None, help="Only paused schedules, or only active ones."
    )
    @click.option("--failed", is_flag=True, help="Only schedules whose last scheduled run failed.")
    @functools.wraps(command)
    def run(*args: Any, searched: str, paused: bool | None, failed: bool, **kwargs: Any) -> Any:
        return command(*args, search=Search(searched, paused, failed), **kwargs)

    return run


def signed(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--by` and `--why`, which are recorded in the history."""
    by = click.option("--by", help="Author, for the history. Default: USER@HOST.")
    why = click.option("--why", default="", help="Reason, for the history.")

    @functools.wraps(command)
    def with_name(*args: Any, by: str | None, **kwargs: Any) -> Any:
        return command(*args, by=by or this_person(), **kwargs)

    return by(why(with_name))


def warn(text: str) -> None:
    """Print a warning on the standard error."""
    click.echo(f"warning: {text}", err=True)


def print_edit(form: Format, name: str, revision: int, what: str) -> None:
    """Print that a schedule was changed."""
    print_result(
        form,
        {"name": name, "revision": revision},
        f"{name} {what}",
        Table(("name", "what", "revision"), [(name, what, revision)]),
    )
