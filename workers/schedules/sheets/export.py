"""Writes schedules as a CSV file whose import changes nothing, and writes a template."""

import asyncio
from collections.abc import Sequence
from typing import get_args

from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.workers.functions.catalog import Catalog
from coord.workers.functions.shapes import ANY, shape_of
from coord.workers.jobs.concurrently import AT_ONCE
from coord.workers.schedules.pauses.gaps import LEFT_OUT, describe_upcoming_gaps
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.csv_file import (
    Separator,
    decimal_mark_of,
    text_cell,
    write_table,
)
from coord.workers.schedules.sheets.exported_rows import Origin
from coord.workers.schedules.sheets.headings import argument_heading
from coord.workers.schedules.sheets.rows import FIRST_COLUMNS, REVISION, cells_of, in_order

EXAMPLE_NAME = "example"  # of the row in a template


async def export_schedules(
    schedules: Sequence[tuple[Schedule, KeyValue]],
    catalog: Catalog,
    separator: Separator,
    now_unix_ms: int,
    origin: Origin,
) -> bytes:
    """Return the file for schedules and their keys, with the columns that any of them needs."""
    if separator not in get_args(Separator):
        raise Misuse(f"separator {separator!r:.20}: use a comma or a semicolon")
    rows = []
    for number, (schedule, kv) in enumerate(schedules, 1):
        rows.append(cells_of(schedule, catalog, decimal_mark_of(separator)))
        rows[-1][REVISION] = origin.cell(schedule.name, kv.mod_revision)
        if omitted_gaps := describe_upcoming_gaps(schedule.rule, now_unix_ms):
            rows[-1][LEFT_OUT] = omitted_gaps
        if not number % AT_ONCE:
            await asyncio.sleep(0)
    columns = {*FIRST_COLUMNS}.union(*rows)
    return write_table([*in_order(columns), *columns & {LEFT_OUT}], rows, separator)


def write_template(function: str, zone: str, catalog: Catalog, separator: Separator) -> bytes:
    """Return a file with the usual columns and a function's arguments, and a paused example row."""
    arguments = _example_arguments(function, catalog)
    row = {
        "Name": EXAMPLE_NAME,
        "Schedule title": "Example",
        "Job function": text_cell(function) if function else "",
        "Days": "Weekdays",
        "Date": "",
        "Time": "09:00",
        "Time zone": text_cell(zone),
        **{argument_heading(name): cell for name, cell in arguments.items()},
        "Paused": "yes",
        "Notes": "Fill in either Days or Date. Set Paused to no when the row is ready.",
    }
    return write_table([*row], [row], separator)


def _example_arguments(function: str, catalog: Catalog) -> dict[str, str]:
    """Return a cell for each argument. Only the message and other required texts are filled in."""
    signature = catalog.signature(function)
    cells = {}
    for parameter in signature.parameters if signature else ():
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            continue
        is_required = parameter.default is parameter.empty
        is_text = shape_of(parameter.annotation) in ("str", ANY)
        cells[parameter.name] = f"Your {parameter.name}" if is_required and is_text else ""
    if signature is None or "text" in cells:
        cells["text"] = "Your message"
    return cells
