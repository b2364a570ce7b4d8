"""The steps shared by the commands that bring jobs back: preview, confirm, hold and apply."""

import functools
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import click
from attrs import frozen

from coord.cli.jobs.parts.confirmation import YES, confirm
from coord.cli.output import Format, print_json, write_out
from coord.errors import Refused
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.store import JobStore


@frozen
class Recovery:
    """The values of `recovery_options`."""

    force: bool
    hold: bool
    dry_run: bool
    yes: bool
    form: Format

    async def run(
        self,
        store: JobStore,
        queue: str,
        job_ids: Iterable[JobId],
        describe: Callable[[JobId], Awaitable[str]],
        bring_back: Callable[[JobId], Awaitable[bool]],
    ) -> None:
        """Bring jobs back. `describe` says what will happen to one, or returns "" to skip it.

        Raises:
            Refused: some jobs cannot be brought back; the others were.
        """
        refused: dict[str, str] = {}

        async def attempt(step: Callable[[JobId], Awaitable[Any]], job_id: JobId) -> Any:
            try:
                return await step(job_id)
            except NotReplayable as error:
                refused[str(job_id)] = str(error)
                click.echo(str(error), err=True)
                return None

        oldest_first = newest_first(set(job_ids))[::-1]
        effects = await with_each(oldest_first, functools.partial(attempt, describe))
        wanted = [job_id for job_id, effect in zip(oldest_first, effects, strict=True) if effect]
        for effect, count in Counter(filter(None, effects)).most_common():
            click.echo(f"{count} x {effect}", err=True)
        if wanted and not self.dry_run:
            await self._begin(store, queue, len(wanted))
            # One at a time, or a job could overtake an older one with the same order key.
            wanted = [job_id for job_id in wanted if await attempt(bring_back, job_id)]
            await store.activity.record("uncancel", "queue", queue, _jobs(len(wanted)))
        if self.form is Format.JSON:
            print_json({"ids": list(map(str, wanted)), "refused": refused, "dryRun": self.dry_run})
        else:
            verb = "would bring" if self.dry_run else "brought"
            click.echo(f"{verb} back {_jobs(len(wanted))} of {queue}")
        if refused:
            raise Refused(f"{_jobs(len(refused))} cannot be brought back; see above")

    async def _begin(self, store: JobStore, queue: str, count: int) -> None:
        when = "and pause it" if self.hold else "where workers can start them (--hold pauses it)"
        confirm(f"put {_jobs(count)} back into the queue {queue}, {when}", self.yes)
        if self.hold:
            await store.pause(queue, "jobs were brought back with --hold")
            click.echo(f"{queue} is paused until `coord queue resume {queue}`", err=True)


def recovery_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that are passed as `recovery`."""

    @click.option("--dry-run", is_flag=True, help="Only show what would be brought back.")
    @click.option("--hold", is_flag=True, help="Pause the queue first, so that no job starts yet.")
    @click.option(
        "--force",
        is_flag=True,
        help="Include jobs that were running, have expired or were cancelled again, "
        "and runs of changed schedules.",
    )
    @YES
    @write_out()
    @functools.wraps(command)
    def run(force: bool, hold: bool, dry_run: bool, yes: bool, form: Format, **others: Any) -> Any:
        return command(recovery=Recovery(force, hold, dry_run, yes, form), **others)

    return run


def _jobs(count: int) -> str:
    return "1 job" if count == 1 else f"{count} jobs"
