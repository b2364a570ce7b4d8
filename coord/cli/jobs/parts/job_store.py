"""Connects job commands to the cluster and to their job space."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any, cast

import click

from coord.cli.jobs.parts.application import job_space, named_codecs
from coord.cli.recipes.connection import with_aio_client
from coord.recipes.parts.interfaces import SessionStore
from coord.workers.codecs.sealing import sealer
from coord.workers.interfaces import JobClient
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore

Command = Callable[..., Coroutine[Any, Any, None]]


def with_job_store(command: Command) -> Callable[..., int]:
    """Run a coroutine with a JobStore, and add the options that select cluster and space."""

    @job_space
    @with_aio_client
    @functools.wraps(command)
    async def run(client: SessionStore, *args: Any, places: Places, **kwargs: Any) -> None:
        # Clients of commands can also create leases, which the recipes' port does not declare.
        store = JobStore(cast("JobClient", client), places, seal=sealer(named_codecs()))
        async with store.activity.acting("command"):
            await command(store, *args, **kwargs)

    return run


class JobIdType(click.ParamType):  # type: ignore[type-arg]  # generic only in newer clicks
    """A job id, as printed by all commands."""

    name = "job id"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> JobId:
        """Return the id; raise Misuse if it is invalid."""
        return value if isinstance(value, JobId) else JobId.parse(value)


JOB_ID = JobIdType()
