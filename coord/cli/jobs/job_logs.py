"""`coord job logs`: print the logs of a job's attempts, including the running one."""

from contextlib import aclosing

import click

from coord.cli.jobs.job_codecs import decoded
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.output import Format, print_json, write_out
from coord.workers.errors import UnknownJob
from coord.workers.jobs.job import Attempt, JobId
from coord.workers.jobs.logs import LogPiece, follow_log, log_so_far
from coord.workers.jobs.queries.lookup import JobStatus, find_moved, find_surely
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.views.job_text import attempts_of, when


@click.command(name="logs")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.option("--attempt", type=click.IntRange(1), help="Only the log of this attempt.")
@click.option("--follow", "-f", is_flag=True, help="Continue until the job has ended.")
@write_out()
@with_job_store
async def logs(
    store: JobStore, form: Format, job_id: JobId, attempt: int | None, follow: bool, app: str | None
) -> None:
    """Print a job's logs.

    Shows every attempt, oldest first, including one that is still running.

    For each attempt, coord stores the last part of the log and the cause of failure. Pass -A to
    decrypt them for finished attempts.

    \b
    Example:
        coord job logs mail:5000000000000012a0000 --follow
    """
    if follow and attempt is not None:
        raise click.UsageError("--follow and --attempt are mutually exclusive")
    found = decoded(await find_moved(store.site, job_id), app)
    ended = [each for each in attempts_of(found) if attempt in (None, each.number)]
    if follow:
        await _follow(store, found, ended, form)
        return
    running = None
    if found.state is State.HELD and attempt in (None, found.attempt):
        running = await log_so_far(store, found.id)
    if form is Format.JSON:
        entries = [_as_json(each) for each in ended]
        if running is not None:
            entries.append({"attempt": running.attempt, "log": _text(running), "cause": ""})
        print_json(entries)
        return
    for each in ended:
        _print_ended(each)
    if running is not None:
        _print_piece(running, None)


async def _follow(store: JobStore, found: JobStatus, ended: list[Attempt], form: Format) -> None:
    """Print the existing log, then new output as it arrives, then how the last attempt ended."""
    for each in ended:
        if form is Format.JSON:
            print_json(_as_json(each))
        else:
            _print_ended(each)
    if found.state in (State.DONE, State.DEAD, State.CANCELLED, State.EXPIRED):
        return
    last: LogPiece | None = None
    async with aclosing(follow_log(store, found.id)) as pieces:
        async for piece in pieces:
            if last is not None and last.attempt != piece.attempt:
                await _print_cause(store, found.id, last.attempt, form)
            if form is Format.JSON:
                print_json({"attempt": piece.attempt, "log": _text(piece)})
            else:
                _print_piece(piece, last)
            last = piece
    if last is not None:
        await _print_cause(store, found.id, last.attempt, form)


async def _print_cause(store: JobStore, job_id: JobId, attempt: int, form: Format) -> None:
    try:
        found = await find_surely(store.site, job_id)
    except UnknownJob:
        return  # its result was not kept
    runs = [each for each in attempts_of(found) if each.number == attempt]
    for each in runs[-1:]:
        if each.cause:
            if form is Format.JSON:
                print_json({"attempt": attempt, "cause": each.cause})
            else:
                click.echo(each.cause.rstrip("\n"))


def _print_ended(attempt: Attempt) -> None:
    started = when(attempt.started_unix_ms)
    click.echo(f"--- attempt {attempt.number} on {attempt.worker or '?'}, {started}")
    for text in (attempt.log, attempt.cause):
        if text:
            click.echo(text.rstrip("\n"))


def _print_piece(piece: LogPiece, before: LogPiece | None) -> None:
    """Print a piece of output; `before` is the previous one."""
    is_first = before is None or before.attempt != piece.attempt
    if is_first:
        click.echo(f"--- attempt {piece.attempt} on {piece.worker}, running")
    expected = 0 if before is None or is_first else before.start + len(before.data)
    click.echo(("…" if piece.start > expected else "") + _text(piece), nl=False)


def _text(piece: LogPiece) -> str:
    return piece.data.decode(errors="backslashreplace")


def _as_json(attempt: Attempt) -> dict[str, object]:
    return {"attempt": attempt.number, "log": attempt.log, "cause": attempt.cause}
