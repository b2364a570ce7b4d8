"""`coord activity`: who has changed what."""

from collections.abc import Sequence

import click
import msgspec

from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, Table, print_result, warn_cut, write_out
from coord.workers.formatting.job_text import when
from coord.workers.jobs.activity import Activity
from coord.workers.jobs.store import JobStore


@click.command(name="activity")
@click.argument("words", nargs=-1)
@click.option(
    "--limit",
    type=click.IntRange(1),
    default=50,
    show_default=True,
    help="Maximum number of records.",
)
@write_out(Format.TABLE)
@with_job_store
async def activity(store: JobStore, form: Format, words: Sequence[str], limit: int) -> None:
    """List who has paused, retried, cancelled, approved or edited what, newest first.

    With WORDS, lists only the records that contain all the words. Records are kept for 30 days.

    \b
    Example:
        coord activity
        coord activity pause mail
    """
    records: list[Activity] = []
    async for _, record in store.activity.newest():
        records += [record] if record.has(" ".join(words)) else []
        if len(records) > limit:
            break
    _print(records[:limit], form)
    warn_cut(len(records) > limit, limit, "records")


def _print(records: Sequence[Activity], form: Format) -> None:
    rows = (
        (
            when(record.unix_ms),
            record.by,
            record.source,
            record.action_text,
            _what(record),
            record.detail,
        )
        for record in records
    )
    print_result(
        form,
        lambda: msgspec.to_builtins(records),
        Table(("time", "by", "from", "action", "what", "detail"), rows),
    )


def _what(record: Activity) -> str:
    others = f" and {record.count - 1} more" if record.count > 1 else ""
    label = f" ({record.pipeline})" if record.pipeline else ""
    return f"{record.kind} {record.names[0]}{label}{others}"
