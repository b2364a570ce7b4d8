"""The steps shared by the commands that bring jobs back: preview, confirm, hold and apply."""

import functools
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import click
from attrs import frozen

from coord.cli.jobs.parts.confirmation import YES, confirm
from coord.cli.output import Format, print_result, write_out
from coord.errors import Refused
from coord.workers.jobs.calls.order import order_limit_in
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.purge import newest_first
from coord.workers.jobs.store import JobStore


@frozen
class Preview:
    """What will happen to one job, and the names of that job's limits."""

    text: str
    limits: tuple[str, ...]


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
        describe: Callable[[JobId], Awaitable[Preview | None]],
        bring_back: Callable[[JobId], Awaitable[bool]],
    ) -> None:
        """Bring jobs back. `describe` says what will happen to one, or returns None to skip it.

        Raises:
            Refused: some jobs cannot be brought back; the others were. Or a job has an order key
                and `hold` is not set; then nothing was changed.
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
        for text, count in Counter(effect.text for effect in effects if effect).most_common():
            click.echo(f"{count} x {text}", err=True)
        if any(order_limit_in(effect.limits) for effect in effects if effect):
            self._require_hold()
        if wanted and not self.dry_run:
            await self._begin(store, queue, len(wanted))
            # Oldest first, so that the oldest job gets a unique key that several jobs had.
            wanted = [job_id for job_id in wanted if await attempt(bring_back, job_id)]
            await store.activity.record("uncancel", "queue", queue, _jobs(len(wanted)))
        verb = "would bring" if self.dry_run else "brought"
        print_result(
            self.form,
            {"ids": list(map(str, wanted)), "refused": refused, "dryRun": self.dry_run},
            f"{verb} back {_jobs(len(wanted))} of {queue}",
        )
        if refused:
            raise Refused(f"{_jobs(len(refused))} cannot be brought back; see above")

    def _require_hold(self) -> None:
        """Keep ordered jobs from starting until a person confirms that no older job is missing.

        coord cannot check that, because an older job may be in another queue or have no record.
        """
        advice = (
            "Jobs with order keys need --hold, so that they cannot overtake older jobs that are "
            "still missing. Resume the queue only after you have brought back all jobs of these "
            "keys, in all queues"
        )
        if not (self.hold or self.dry_run):
            raise Refused(f"nothing was changed. {advice}")
        click.echo(f"note: {advice}", err=True)

    async def _begin(self, store: JobStore, queue: str, count: int) -> None:
        when = "and pause it" if self.hold else "where workers can start them (--hold pauses it)"
        confirm(f"put {_jobs(count)} back into the queue {queue}, {when}", self.yes)
        if self.hold:
            await store.pause(queue, "jobs were brought back, and wait for a check")
            click.echo(f"{queue} is paused until `coord queue resume {queue}`", err=True)


def recovery_options(command: Callable[..., Any], *, holds: bool = False) -> Callable[..., Any]:
    """Add the options that are passed as `recovery`; `holds` is the default of --hold."""

    @click.option("--dry-run", is_flag=True, help="Only show what would be brought back.")
    @click.option(
        "--hold/--no-hold",
        default=holds,
        show_default=True,
        help="Pause the queue first, so that no job starts yet. Required for jobs with order keys.",
    )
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
