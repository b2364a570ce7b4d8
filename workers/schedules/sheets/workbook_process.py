"""Reads an uploaded workbook in a process of its own, with limits on time and memory.

A file of a few kilobytes can make openpyxl build millions of cells, styles or merged ranges before
any check sees them. The limits therefore apply to the whole reading, and to the size of its result.

Run as a program, this module reads a request from standard input, and prints the reply.
"""

import asyncio
import importlib
import resource
import sys
from contextlib import suppress

import msgspec
from attrs import Factory, frozen

from coord.errors import Misuse, Unavailable
from coord.process.usage import own_memory
from coord.workers.schedules.sheets.cells import NumberCell
from coord.workers.schedules.sheets.csv_file import Table
from coord.workers.schedules.sheets.workbook import read_workbook

CPU_S_MAX = 60  # the largest plain workbook that the console takes needs about a third
WAIT_S_MAX = 240  # including the wait for other uploads
MEMORY_BYTES_MAX = 192 * 1024 * 1024  # in addition to what the process needs to start
TABLE_CELLS_MAX = 1_000_000
TABLE_CHARS_MAX = 16_000_000
_TOO_LARGE = (
    "the workbook is too large or too complex to read; copy its table into a new workbook, split "
    "it, or save it as CSV UTF-8"
)

type _Cell = str | tuple[str, str | None]  # a text, or a number and how it is shown
type _Reply = str | tuple[list[str], dict[int, list[_Cell]], dict[int, str], list[str]]
"""An error, or the headings, rows and problems of a table, and warnings."""


@frozen
class WorkbookProcesses:
    """Reads one workbook at a time, so that simultaneous uploads share the limit on memory."""

    _turn: asyncio.Lock = Factory(asyncio.Lock)

    async def read(self, data: bytes, sheet: str = "") -> tuple[Table, list[str]]:
        """Like `read_workbook`.

        Raises:
            Misuse: also if the file exceeds a limit.
            Unavailable: the machine is too busy to read it in time, or the process has failed.
        """
        try:
            async with asyncio.timeout(WAIT_S_MAX), self._turn:
                output = await _run_process(msgspec.msgpack.encode((data, sheet, CPU_S_MAX)))
        except TimeoutError:
            raise Unavailable(
                f"the workbook could not be read within {WAIT_S_MAX} seconds; try again later"
            ) from None
        reply: _Reply = msgspec.msgpack.decode(output, type=_Reply)
        if isinstance(reply, str):
            raise Misuse(reply)
        headings, rows, problems, warnings = reply
        cells = {number: [*map(_decode_cell, row)] for number, row in rows.items()}
        return Table(headings, cells, problems=problems), warnings


async def _run_process(request: bytes) -> bytes:
    """Return the output of this module as a program; raise Misuse if a limit has ended it."""
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", __name__, stdin=pipe, stdout=pipe
    )
    try:
        output, _ = await process.communicate(request)
    finally:
        with suppress(ProcessLookupError):  # it has already ended
            process.kill()
        await process.wait()
    if (exit_code := await process.wait()) < 0:  # the system enforces the limits with signals
        raise Misuse(_TOO_LARGE)
    if exit_code:
        raise Unavailable(
            f"the process that reads workbooks failed with exit code {exit_code}, and nothing was "
            "imported; see the console's log, or save the table as CSV UTF-8"
        )
    return output


def _decode_cell(cell: _Cell) -> str:
    if isinstance(cell, str):
        return cell
    number = NumberCell(cell[0])
    number.shown = cell[1]
    return number


def _encode_cell(cell: str) -> _Cell:
    return (str(cell), cell.shown) if isinstance(cell, NumberCell) else cell


def _read(data: bytes, sheet: str) -> _Reply:
    table, warnings = asyncio.run(read_workbook(data, sheet))
    # Empty cells and repeated texts take no space in the file, but the console has to handle each.
    all_rows = (table.headings, *table.rows.values())
    if sum(map(len, all_rows)) > TABLE_CELLS_MAX:
        return _TOO_LARGE
    if sum(len(cell) for row in all_rows for cell in row) > TABLE_CHARS_MAX:
        return _TOO_LARGE
    rows = {number: [*map(_encode_cell, row)] for number, row in table.rows.items()}
    return [*map(str, table.headings)], rows, dict(table.problems), warnings


def _limit(kind: int, maximum: int) -> None:
    with suppress(ValueError):  # a lower limit applies already, or macOS does not support this one
        resource.setrlimit(kind, (maximum, maximum))


def _load_openpyxl() -> None:
    """Import openpyxl before the limit on memory is set, so that it does not count."""
    # openpyxl would import NumPy, whose threads reserve memory for each core, even afterwards.
    sys.modules["numpy"] = None  # type: ignore[assignment]
    with suppress(ImportError):  # `read_workbook` names the extra that is missing
        importlib.import_module("openpyxl")


def main() -> None:
    """Answer one request."""
    data, sheet, cpu_s_max = msgspec.msgpack.decode(sys.stdin.buffer.read())
    too_large = msgspec.msgpack.encode(_TOO_LARGE)  # while there is still memory
    _load_openpyxl()
    _limit(resource.RLIMIT_CPU, cpu_s_max)
    _limit(resource.RLIMIT_AS, own_memory().address_space + MEMORY_BYTES_MAX)
    try:
        reply = msgspec.msgpack.encode(_read(data, sheet))
    except Misuse as error:
        reply = msgspec.msgpack.encode(str(error))
    except MemoryError:
        reply = too_large
    sys.stdout.buffer.write(reply)


if __name__ == "__main__":
    main()
