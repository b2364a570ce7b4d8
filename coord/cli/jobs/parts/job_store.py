"""Connects job commands to the cluster and to their job space."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any, cast

import click

from coord.cli.jobs.parts.application import job_space_options, named_app
from coord.cli.recipes.connection import with_aio_client
from coord.recipes.parts.interfaces import SessionStore
from coord.recipes.parts.timer import WallTimer
from coord.workers.codecs.sealing import make_sealer
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations.ids import is_row_id, parse_job_id, resolved
from coord.workers.jobs.store import JobStore
lazy from coord.workers.app.app import App

Command = Callable[..., Coroutine[Any, Any, None]]


def with_job_store(command: Command) -> Callable[..., int]:
    """Run a coroutine with a JobStore, and add the options that select cluster and space."""

    @job_space_options
    @with_aio_client
    @functools.wraps(command)
    async def run(client: SessionStore, *args: Any, places: Places, **kwargs: Any) -> None:
        # Clients of commands can also create leases, which the recipes' port does not declare.
        loaded = named_app()
        store = open_job_store(cast("JobClient", client), places, loaded.app if loaded else None)
        kwargs = {name: await _with_job_ids(store, argument) for name, argument in kwargs.items()}
        async with store.activity.acting("command"):
            await command(store, *args, **kwargs)

    return run


def open_job_store(client: JobClient, places: Places, app: App | None) -> JobStore:
    """Return a job store that uses the codecs and the outboxes of an application, if given."""
    if app is None:
        return JobStore(client, places)
    # The rows of an outbox are read for the application's space, which --space may override.
    read_outboxes = app._read_outboxes if app.places == places else None
    job_space = JobSpace(client, places, WallTimer(), read_outboxes=read_outboxes)
    return JobStore(job_space, seal=make_sealer(app.codecs))


class _RowId(str):
    """The id of a row in an outbox, which only the cluster can turn into that of its job."""

    __slots__ = ()


async def _with_job_ids(store: JobStore, given: object) -> object:
    if isinstance(given, tuple) and any(isinstance(argument, _RowId) for argument in given):
        return tuple([await resolved(store.job_space, argument) for argument in given])
    return await resolved(store.job_space, given) if isinstance(given, _RowId) else given


class JobIdType(click.ParamType[str]):
    """Any id of a job, for a command under `with_job_store`, which gets a JobId."""

    name = "job id"

    def __init__(self, *, keeps_rows: bool = False) -> None:
        self._keeps_rows = keeps_rows

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the id; raise UnknownJob if it is none."""
        if not is_row_id(value):
            return parse_job_id(value)
        return str(value) if self._keeps_rows else _RowId(value)


JOB_ID = JobIdType()
JOB_OR_ROW_ID = JobIdType(keeps_rows=True)
"""For a command that also acts on a row that has no job yet, and so gets the row's ID."""
