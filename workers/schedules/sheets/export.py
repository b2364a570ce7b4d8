"""Writes schedules as a CSV file, whose import changes nothing."""

import asyncio
from collections.abc import Sequence
from typing import get_args

from coord.errors import ErrorCode, Misuse
from coord.workers.app.catalog import Catalog
from coord.workers.jobs.concurrently import AT_ONCE
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.sheets.csv_file import Separator, decimal_mark_of, write_table
from coord.workers.schedules.sheets.rows import FIRST_COLUMNS, cells_of, in_order


async def exported(schedules: Sequence[Schedule], catalog: Catalog, separator: Separator) -> bytes:
    """Return the file, with the usual columns and those that any of the schedules needs."""
    if separator not in get_args(Separator):
        raise Misuse(
            f"separator {separator!r:.20}: a comma or a semicolon", ErrorCode.INVALID_OPTION
        )
    rows = []
    for number, schedule in enumerate(schedules, 1):
        rows.append(cells_of(schedule, catalog, decimal_mark_of(separator)))
        if not number % AT_ONCE:
            await asyncio.sleep(0)
    return write_table(in_order({*FIRST_COLUMNS}.union(*rows)), rows, separator)
