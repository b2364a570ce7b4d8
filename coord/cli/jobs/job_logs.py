"""`coord job logs`: print the logs of a job's attempts, including the running one."""

from contextlib import aclosing
from functools import partial

import click

from coord.cli.arguments import fill_help
from coord.cli.jobs.parts.decoding import codecs_for
from coord.cli.jobs.parts.job_store import JOB_ID, with_job_store
from coord.cli.output import Format, print_result, write_out
from coord.workers.child_protocol import LOG_BYTES_MAX, LOG_HEAD_BYTES
from coord.workers.errors import UnknownJob
from coord.workers.formatting.job_text import attempts_of, when
from coord.workers.functions.job_log import AttemptLog, LogReader, expected_start, piece_text
from coord.workers.jobs.job import JobId
from coord.workers.jobs.logs import LogPiece
from coord.workers.jobs.queries.lookup import find_moved, find_surely
from coord.workers.jobs.quota import size_text
from coord.workers.jobs.store import JobStore


@click.command(name="logs")
@click.argument("job_id", type=JOB_ID, metavar="ID")
@click.option("--attempt", type=click.IntRange(1), help="Only the log of this attempt.")
@click.option("--follow", "-f", is_flag=True, help="Continue until the job has ended.")
@write_out()
@with_job_store
@fill_help(head=size_text(LOG_HEAD_BYTES), tail=size_text(LOG_BYTES_MAX))
async def logs(
    store: JobStore, form: Format, job_id: JobId, attempt: int | None, follow: bool, app: str | None
) -> None:
    """Print a job's logs.

    Shows every attempt, oldest first, including one that is still running.

    By default, coord stores the first {head} and the last {tail} of each attempt's output, and the
    cause of failure. A line that begins with "[…" marks a gap. Pass -A to decrypt encrypted logs.

    \b
    Example:
        coord job logs mail:5000000000000012a0000 --follow
    """
    if follow and attempt is not None:
        raise click.UsageError("--follow and --attempt are mutually exclusive")
    status = await find_moved(store.job_space, job_id)
    reader = LogReader(store, status, codecs_for(status, app))
    if follow:
        await _follow(store, status.id, reader, form)
        return
    finished = [
        await reader.read_finished(index)
        for index, recorded in enumerate(reader.attempts)
        if attempt in (None, recorded.number)
    ]
    running = await reader.read_running() if attempt in (None, status.attempt) else None

    def print_text() -> None:
        for log in finished:
            _print_ended(log)
        if running is not None:
            _print_running_header(running.attempt.number, running.attempt.worker)
            click.echo(running.text, nl=False)

    print_result(
        form, (_as_json(log) for log in (*finished, running) if log is not None), print_text
    )


async def _follow(store: JobStore, job_id: JobId, reader: LogReader, form: Format) -> None:
    """Print the existing log, then new output as it arrives, then how the last attempt ended."""
    last: LogPiece | None = None
    async with aclosing(reader.follow()) as parts:
        async for part in parts:
            piece = part if isinstance(part, LogPiece) else None
            if last is not None and (piece is None or last.attempt != piece.attempt):
                await _print_cause(store, job_id, last.attempt, form)
            if isinstance(part, LogPiece):
                _print_piece(part, last, form)
            else:
                print_result(form, _as_json(part), partial(_print_ended, part))
            last = piece
    if last is not None:
        await _print_cause(store, job_id, last.attempt, form)


async def _print_cause(store: JobStore, job_id: JobId, attempt: int, form: Format) -> None:
    try:
        status = await find_surely(store.job_space, job_id)
    except UnknownJob:
        return  # its result was not kept
    runs = [run for run in attempts_of(status) if run.number == attempt]
    for run in runs[-1:]:
        if run.cause:
            print_result(form, {"attempt": attempt, "cause": run.cause}, run.cause.rstrip("\n"))


def _print_ended(log: AttemptLog) -> None:
    attempt = log.attempt
    started = when(attempt.started_unix_ms)
    click.echo(f"--- attempt {attempt.number} on {attempt.worker or '?'}, {started}")
    for text in (log.text, attempt.cause):
        if text:
            click.echo(text.rstrip("\n"))


def _print_running_header(attempt: int, worker: str) -> None:
    click.echo(f"--- attempt {attempt} on {worker}, running")


def _print_piece(piece: LogPiece, previous: LogPiece | None, form: Format) -> None:
    def to_json() -> object:
        missing_bytes = piece.start - expected_start(piece, previous)
        gap = {"missing_bytes": missing_bytes} if missing_bytes > 0 else {}
        text = piece.data.decode(errors="backslashreplace")
        return {"attempt": piece.attempt, "log": text, **gap}

    def print_text() -> None:
        if previous is None or previous.attempt != piece.attempt:
            _print_running_header(piece.attempt, piece.worker)
        click.echo(piece_text(piece, previous), nl=False)

    print_result(form, to_json, print_text)


def _as_json(log: AttemptLog) -> dict[str, object]:
    attempt = log.attempt
    whole = {} if log.text == attempt.log else {"full_log": log.text}
    return {"attempt": attempt.number, "log": attempt.log, "cause": attempt.cause, **whole}
