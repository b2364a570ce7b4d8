"""Says what will run again before a restore changes anything, and offers to hold the jobs."""

import sys
from collections.abc import Iterable

import attrs
import click

_QUEUES_SHOWN = 20


@attrs.define
class RestorePreview:
    """The preview of a cluster's restore; `hold` is also set by the operator's answer."""

    hold: bool
    dry_run: bool
    may_ask: bool
    """False if several members are restored, because all of them need the same options."""

    def show(self, snapshot: Iterable[bytes]) -> None:
        """Print the preview, and end the command if it is a dry run."""
        has_work = print_preview(snapshot, is_held=self.hold)
        if self.dry_run:
            click.echo("nothing was changed, because of --dry-run")
            click.get_current_context().exit()
        self.hold = self.hold or (has_work and self.may_ask and offer_hold())

    def refuse_dry_run(self) -> None:
        """Refuse a dry run for a data folder, which can be read only after stopping its member."""
        if self.dry_run:
            raise click.UsageError("--dry-run needs a backup, not the data folder of a member")


def print_preview(snapshot: Iterable[bytes], *, is_held: bool, prefix: bytes = b"") -> bool:
    """Print the unfinished work under a prefix of a snapshot; return whether there is any."""
    from coord.backup.job_spaces import pending_work  # slow to import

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
            "again if their schedule catches up on them (by default, for one hour). During a hold, "
            "list them with `coord schedule day DAY --overdue`, and skip them with "
            "`coord schedule occurrences skip DAY --overdue`"
        )
    when = (
        "after `coord backup release`" if is_held else "immediately, unless you restore with --hold"
    )
    lines.append(f"jobs and steps that have run since this backup run again {when}")
    lines.append(
        "jobs that are created again, for example by a schedule or a pipeline, get a new ID and "
        "`flow.key`, so a service that uses these as idempotency keys will repeat their work"
    )
    for line in lines:
        click.echo(f"note: {line}", err=True)
    return bool(jobs or schedules)


def offer_hold() -> bool:
    """On a terminal, ask whether to hold the jobs. Scripts are never asked."""
    if not _is_interactive():
        return False
    question = "Hold all jobs until `coord backup release`, as with --hold? Ctrl-C cancels"
    return click.confirm(question, default=True, err=True)


def _is_interactive() -> bool:
    return sys.stdin.isatty() and sys.stderr.isatty()
