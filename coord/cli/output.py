"""Output of commands: etcdctl's simple lines, its JSON structure, or a table.

Simple output is bytes, exactly as stored. In JSON, keys and values are base64 and numbers are
numbers, so scripts written for etcdctl can read it. Unlike in etcdctl, empty fields are included.

A command passes its result to `print_result`, which chooses the format.
"""

import base64
import json
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from enum import StrEnum
from typing import Any

import click
from attrs import frozen
lazy import rich.table
lazy import rich.text
lazy from rich.cells import cell_len

from coord.process.terminal import escaped, escaped_for
from coord.protocol.model import KeyValue
lazy from coord.process.rich_console import EscapingConsole

PIPED_WIDTH = 200  # width of a table if the output is not a terminal
WRAPPED_WIDTH_MIN = 12  # of a column whose text is wrapped


class Format(StrEnum):
    """Output formats."""

    SIMPLE = "simple"
    JSON = "json"
    TABLE = "table"


@frozen
class Table:
    """The column headings and rows of a table."""

    columns: Iterable[str]
    rows: Iterable[Iterable[object]]


type Text = str | Table | Iterable[Text] | Callable[[], Text] | None
"""Output for people: a line, a table, several of them, or a function that returns or prints it."""
type Reader = Text | Callable[[], Awaitable[Text]]


def print_result(form: Format, data: object, text: Text, table: Text = None) -> None:
    """Print the result of a command in the chosen format.

    Generators and functions are evaluated only for their own format, so use them for costly parts.

    Args:
        form: the value of `--write-out`.
        data: the JSON document, an iterator over the items of a list, or a function returning one.
        text: the simple output.
        table: the output for `-w table`, if it is not `text`.
    """
    if form is Format.JSON:
        document = data() if callable(data) else data
        print_json(list(document) if isinstance(document, Iterator) else document)
    else:
        print_note(form, text, table)


async def read_and_print(form: Format, data: object, text: Reader, table: Reader = None) -> None:
    """Like `print_result`, but a function may be async, to read what only its format needs."""
    chosen = data if form is Format.JSON else _choose_text(form, text, table)
    result: Any = chosen() if callable(chosen) else chosen
    if isinstance(result, Awaitable):
        result = await result
    print_result(form, result, result)


def print_note(form: Format, text: Text, table: Text = None) -> None:
    """Like `print_result`, for output that is only for people. With JSON, nothing is printed."""
    if form is not Format.JSON:
        _print_text(_choose_text(form, text, table))


def _choose_text[T](form: Format, text: T, table: T | None) -> T:
    return table if table is not None and form is Format.TABLE else text


def _print_text(text: Text) -> None:
    if isinstance(text, str):
        click.echo(text)
    elif isinstance(text, Table):
        print_table(text.columns, text.rows)
    elif callable(text):
        _print_text(text())
    else:
        for part in text or ():
            _print_text(part)


def write_out(
    default: Format = Format.SIMPLE,
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add `-w/--write-out`, passed as `form`."""
    return click.option(
        "-w",
        "--write-out",
        "form",
        type=click.Choice([form.value for form in Format]),
        default=default.value,
        show_default=True,
        callback=lambda context, parameter, value: Format(value),
        help="Output format.",
    )


def print_bytes(*lines: bytes) -> None:
    """Write each line with a newline after it; only on a terminal, control codes are escaped."""
    click.echo(escaped_for(sys.stdout, b"".join(line + b"\n" for line in lines)), nl=False)


def print_json(value: object) -> None:
    """Print a JSON document on one line."""
    click.echo(json.dumps(value, separators=(",", ":")))


def warn_cut(is_cut: bool, limit: int, what: str, advice: str = "raise --limit") -> None:
    """Say on stderr that a list has left something out, if it has."""
    if is_cut:
        click.echo(f"coord: showing only {limit} {what}, but there are more; {advice}", err=True)


def print_table(columns: Iterable[str], rows: Iterable[Iterable[object]]) -> None:
    """Write a table; in colour only on a terminal.

    Nothing is cut off, and a value without spaces, such as an ID, stays on one line so that it can
    be copied. If the table then does not fit, each row is written as a line for each column.
    """
    headings = list(columns)
    cells = [[_cell(value) for value in row] for row in rows]
    table = rich.table.Table(header_style="bold")
    needed_width = 3 * len(headings) + 1  # borders and padding
    for heading, *values in zip(headings, *cells, strict=True):
        may_wrap = any(" " in value for value in values)
        table.add_column(heading, no_wrap=not may_wrap, overflow="fold")
        width = max(map(cell_len, (heading, *values)))
        needed_width += min(width, WRAPPED_WIDTH_MIN) if may_wrap else width
    console = EscapingConsole(width=None if sys.stdout.isatty() else PIPED_WIDTH)
    if cells and needed_width > console.width:
        _print_rows_as_lines(headings, cells)
        return
    for row in cells:
        table.add_row(*map(rich.text.Text, row))
    console.print(table)


def _print_rows_as_lines(headings: list[str], rows: list[list[str]]) -> None:
    width = max(map(len, headings))
    for number, row in enumerate(rows):
        if number:
            click.echo()
        for heading, value in zip(headings, row, strict=True):
            click.echo(f"{heading:{width}}  {value}".rstrip())


def print_kvs_table(kvs: Iterable[KeyValue]) -> None:
    """Write keys with all their fields."""
    columns = ("key", "value", "create revision", "mod revision", "version", "lease")
    print_table(
        columns,
        (
            (kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, _lease(kv.lease))
            for kv in kvs
        ),
    )


def header_json(revision: int) -> dict[str, int]:
    """Return the header of a JSON answer."""
    return {"revision": revision}


def kv_json(kv: KeyValue) -> dict[str, Any]:
    """Return a key in etcdctl's JSON structure, with the additional field `claims`."""
    return {
        "key": bytes_json(kv.key),
        "create_revision": kv.create_revision,
        "mod_revision": kv.mod_revision,
        "version": kv.version,
        "value": bytes_json(kv.value),
        "lease": kv.lease,
        "claims": kv.claims,
    }


def bytes_json(value: bytes) -> str:
    """Return bytes for JSON, in base64."""
    return base64.b64encode(value).decode()


def readable(value: bytes) -> str:
    """Return bytes as text; bytes that are not UTF-8 are escaped."""
    return value.decode(errors="backslashreplace")


def _lease(lease: int) -> str:
    return f"{lease:016x}" if lease else ""


def _cell(value: object) -> str:
    text = readable(value) if isinstance(value, bytes) else str(value)
    return escaped(text)
