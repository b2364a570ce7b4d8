"""Says what will run again before a restore changes anything."""

from collections.abc import Iterable

import attrs
import click

lazy from coord.backup.job_spaces import pending_work

_QUEUES_SHOWN = 20


hold_option = click.option(
    "--hold/--no-hold",
    default=True,
    help="Whether to hold all jobs until `coord backup release`. Default: hold them.",
)


@attrs.frozen
class RestorePreview:
    """The preview of a cluster's restore."""

    hold: bool
    dry_run: bool

    def show(self, snapshot: Iterable[bytes]) -> None:
        """Print the preview, and end the command if it is a dry run."""
        print_preview(snapshot, is_held=self.hold)
        if self.dry_run:
            click.echo("nothing was changed, because of --dry-run")
            click.get_current_context().exit()

    def refuse_dry_run(self) -> None:
        """Refuse a dry run for a data folder, which can be read only after stopping its member."""
        if self.dry_run:
            raise click.UsageError("--dry-run needs a backup, not the data folder of a member")


def print_preview(snapshot: Iterable[bytes], *, is_held: bool, prefix: bytes = b"") -> bool:
    """Print the unfinished work under a prefix of a snapshot; return whether there is any."""
    jobs, schedules = pending_work(snapshot, prefix)
    lines = [
        f"unfinished jobs in {queue} at that point: {count}"
        for queue, count in jobs.most_common(_QUEUES_SHOWN)
    ]
    if len(jobs) > _QUEUES_SHOWN:
        lines.append(f"unfinished jobs in all {len(jobs)} queues: {jobs.total()}")
    if schedules:
        lines.append(f"schedules at that point: {schedules}; later pauses and edits are undone")
        lines.append(
            "scheduled runs since that point, including pushes that were already sent, will run "
            "again. By default, a schedule from code, a file or a command runs however late it is, "
            "and any other for one hour. During a hold, list these runs with `coord schedule day "
            "DAY --overdue`, and skip them with `coord schedule occurrences skip DAY --overdue`, "
            "for each day since that point"
        )
    when = "after `coord backup release`" if is_held else "immediately, because of --no-hold"
    lines.append(f"jobs and steps that have run since this backup run again {when}")
    lines.append(
        "jobs that are created again, for example by a schedule or a pipeline, get a new ID and "
        "`flow.key`, so a service that uses these as idempotency keys will repeat their work"
    )
    for line in lines:
        click.echo(f"note: {line}", err=True)
    return bool(jobs or schedules)
