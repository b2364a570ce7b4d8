"""Finds the jobs that wait in the table of an outbox, for a cancellation. It locks nothing."""

from collections.abc import Iterator
from contextlib import closing

from msgspec.structs import replace

from coord.workers.app.app import App
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.operations.ids import is_row_id
from coord.workers.jobs.waiting_rows import RowFilter
from coord.workers.outbox.connection import TimedConnection
from coord.workers.outbox.restrictions import refusal
from coord.workers.outbox.rows import (
    BATCH_ROWS,
    AnyRow,
    OperationRow,
    Table,
    decode_any_row,
    decode_selected_rows,
    short_hash,
)
lazy from coord.workers.app.operations import CancelJob


def read_waiting_jobs(
    app: App, table: Table, connection: TimedConnection, wanted: RowFilter
) -> dict[str, NewJob]:
    """Return the jobs of the selected rows by row ID, and close the connection.

    Raises:
        Exception: whatever the database raises.
    """
    with closing(connection):
        return {
            row.id: _without_forbidden_parts(app, row.id, new)
            for row in _iter_rows(app, table, connection, wanted.row_id)
            if (new := row.new) and is_row_id(row.id) and wanted.matches(row.id, new)
        }


def with_cancelled_jobs(
    table: Table, connection: TimedConnection, rows: list[AnyRow]
) -> list[AnyRow]:
    """Give each cancellation its job, if that still waits, even outside this batch of rows."""
    targets = {
        row.id: row.operation.job
        for row in rows
        if isinstance(row, OperationRow) and isinstance(row.operation, CancelJob)
    }
    if not (row_ids := sorted(filter(is_row_id, {*targets.values()}))):
        return rows
    waiting = decode_selected_rows(connection.execute(table.read(len(row_ids)), row_ids))
    return [
        replace(row, cancelled_job=target.new)
        if isinstance(row, OperationRow) and (target := waiting.get(targets.get(row.id, "")))
        else row
        for row in rows
    ]


def _iter_rows(
    app: App, table: Table, connection: TimedConnection, row_id: str
) -> Iterator[AnyRow]:
    """Yield the valid rows of the application's space: the one with `row_id`, or all for ""."""
    space = short_hash(app.places.space)
    query = table.read_one if row_id else table.read_after(BATCH_ROWS)
    last_id = row_id
    while True:
        connection.begin()
        page = connection.execute(query, [last_id, space])
        connection.commit()
        yield from filter(None, (decode_any_row(*selected) for selected in page))
        if len(page) < BATCH_ROWS:
            return
        last_id = page[-1][0]


def _without_forbidden_parts(app: App, row_id: str, new: NewJob) -> NewJob:
    """Reduce a job that a restricted outbox refuses, so that its cancellation stores nothing of it.

    The row still needs a receipt, because another release may accept it.
    """
    if not refusal(app, row_id, new):
        return new
    return NewJob(new.queue, Job(new.job.name, result_ttl_ms=0))
