"""`coord job show`: the state, attempts and result of one job."""

from collections.abc import AsyncIterator

import click

from coord.cli.jobs.job_flows import flows_of
from coord.cli.jobs.parts.application import named_codecs
from coord.cli.jobs.parts.decoding import decode_with_codecs
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.output import Format, Table, read_and_print, write_out
from coord.durations import span_text
from coord.workers.formatting.flow_text import journal_json, journal_lines
from coord.workers.formatting.job_text import (
    JOB_COLUMNS,
    job_json,
    job_lines,
    job_row,
)
from coord.workers.formatting.run_text import progress_text
from coord.workers.functions.handle import AsyncJobHandle
from coord.workers.functions.job_progress import describe_counts, read_shown_progress
from coord.workers.job_reasons import reasons_of
from coord.workers.jobs.fields.secret_patterns import hide_url_secrets
from coord.workers.jobs.job import JobId
from coord.workers.jobs.operations.cancellation import WAITING
from coord.workers.jobs.queries.descendants import as_report
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.queries.status import JobStatus
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.overview.blocked_work import BlockedWorkReader
from coord.workers.worker_registry import current_job


@click.command(name="show")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@write_out()
@with_job_store
async def show(store: JobStore, form: Format, job_id: JobId, app: str | None) -> None:
    """Show a job's details.

    Prints its state, arguments, attempts, progress and result.

    For a durable function, also prints its journal and what it is waiting for. Pass -A to decode
    encrypted or compressed arguments, results and errors.

    Passwords of URLs are hidden in errors. Use -w json to read an error as it is stored.

    \b
    Example:
        coord job show mail:5000000000000012a0000
    """
    view = await flows_of(store).view((await find_moved(store.job_space, job_id)).id)
    status = decode_with_codecs(view.found, app)
    progressed_unix_ms = await _last_progress_unix_ms(store, status)
    blocked = await BlockedWorkReader(store.job_space).read_one(status)

    async def read_json() -> object:
        progress, counts = await read_shown_progress(
            AsyncJobHandle[object](store, status.id, codecs=named_codecs()), status
        )
        details = {
            "progress": progress and dict(progress),
            "descendants": counts and describe_counts(counts),
            "progressed_unix_ms": progressed_unix_ms,
            "journal": journal_json(view),
            "blocks": blocked and blocked.waiting,
            "declaration": blocked and blocked.declaration,
        }
        return job_json(status) | {name: value for name, value in details.items() if value}

    async def print_text() -> None:
        for line in (*job_lines(status), *map(hide_url_secrets, journal_lines(view))):
            click.echo(line)
        async for line in reasons(store, status):
            click.echo(hide_url_secrets(line))
        if blocked:
            for waiting in blocked.waiting:
                click.echo(f"holds up  {waiting}")
            click.echo(f"{blocked.advice}\n{blocked.remedy}")
        if progressed_unix_ms:
            age_ms = store.job_space.timer.now_unix_ms() - progressed_unix_ms
            click.echo(f"reported  {span_text(age_ms)} ago")

    await read_and_print(form, read_json, print_text, Table(JOB_COLUMNS, map(job_row, [status])))


async def _last_progress_unix_ms(store: JobStore, status: JobStatus) -> int:
    """Return when a running job last reported progress or a checkpoint; 0 if that is unknown."""
    if status.state is State.RUNNING:
        with if_permitted():
            if listed := await current_job(store.client, store.places, status.worker, status.id):
                return listed.progressed_unix_ms
    return 0


async def reasons(store: JobStore, found: JobStatus) -> AsyncIterator[str]:
    """Yield a line for each reason why a job waits, or its progress."""
    progress, counts = await read_shown_progress(
        AsyncJobHandle[object](store, found.id, codecs=named_codecs()), found
    )
    if progress and progress != as_report(counts):
        of = f" of {progress.total}" if progress.total else ""
        is_only_message = progress.message and not (progress.done or progress.total)
        count = "" if is_only_message else f"{progress.done}{of} "
        yield f"progress  {count}{progress.message}".rstrip()
    if counts:
        yield f"jobs      {progress_text(counts)}"
    if found.state not in WAITING:
        return
    async for reason in reasons_of(store.job_space, found):
        if reason.what == "fix":
            continue  # the lines of its journal have it, with the commands that help
        words = reason.words
        yield words.removeprefix("it ") if words.startswith("it waits") else f"waits: {words}"
        for line in reason.details:
            yield f"  {line}"
