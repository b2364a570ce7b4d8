"""Connects job commands to the cluster and to their job space."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any, cast

import click

from coord.cli.jobs.parts.application import job_space_options, named_codecs
from coord.cli.recipes.connection import with_aio_client
from coord.recipes.parts.interfaces import SessionStore
from coord.workers.codecs.sealing import make_sealer
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations.ids import is_row_id, parse_job_id, resolved
from coord.workers.jobs.store import JobStore

Command = Callable[..., Coroutine[Any, Any, None]]


def with_job_store(command: Command) -> Callable[..., int]:
    """Run a coroutine with a JobStore, and add the options that select cluster and space."""

    @job_space_options
    @with_aio_client
    @functools.wraps(command)
    async def run(client: SessionStore, *args: Any, places: Places, **kwargs: Any) -> None:
        # Clients of commands can also create leases, which the recipes' port does not declare.
        store = JobStore(cast("JobClient", client), places, seal=make_sealer(named_codecs()))
        kwargs = {name: await _with_job_ids(store, argument) for name, argument in kwargs.items()}
        async with store.activity.acting("command"):
            await command(store, *args, **kwargs)

    return run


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

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the id; raise UnknownJob if it is none."""
        return _RowId(value) if is_row_id(value) else parse_job_id(value)


JOB_ID = JobIdType()
