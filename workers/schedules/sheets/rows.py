"""Converts a schedule to a row of cells, and applies a row to a schedule. Pure functions.

A cell that equals the exported cell changes nothing. Values that a cell cannot hold, such as a
secret or a pipeline, therefore survive. A missing column changes nothing either, while an empty
cell stands for the default.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime, time
from typing import Any, get_origin

import msgspec
from attrs import Factory, frozen

from coord.aliases import alias_of, unit_of
from coord.durations import exact_text
from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog, guess
from coord.workers.functions.shapes import ANY, shape_of
from coord.workers.jobs.fields.bad_arguments import BadArguments
from coord.workers.jobs.fields.encoded import SEAL, split_encoded
from coord.workers.jobs.fields.secret_patterns import HIDDEN
from coord.workers.json_form import as_json
from coord.workers.reconcile.merge import ABSENT, same
from coord.workers.schedules.job_settings import readable_args
from coord.workers.schedules.message import has_secret
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.settings import (
    RETRY_FOR,
    SETTING_TYPES,
    checked_settings,
    settings_of,
    stated_settings,
    with_retry_for,
    with_settings,
)
from coord.workers.schedules.sheets.cells import (
    DateOrder,
    NumberCell,
    check_unit,
    date_order,
    is_weekday,
    read_date,
    read_date_time,
    read_days,
    read_number,
    read_text,
    read_time,
    read_truth,
)
from coord.workers.schedules.sheets.csv_file import (
    cell_text,
    escape_inner_formulas,
    is_marked,
    text_cell,
)
from coord.workers.schedules.sheets.expected_values import (
    check_cell,
    check_setting_cell,
    spell_as_declared,
)
from coord.workers.schedules.sheets.times import WHEN_COLUMNS, when_cells, when_settings

ARGS = "args."
REVISION = "revision"  # the column that tells which version a row was exported from
NO_FUNCTION = "a new schedule needs a function; choose one, or name it in the column job"
DATE_COLUMNS = ("date", "first_day", "last_day")
_DATE_TIME_COLUMNS = ("at", "anchor")
FIRST_COLUMNS = ("name", "title", "job", "date", "days", "time", "zone", "paused")
_NO_CELLS = ("args", "pipeline", "days_off", "gaps", "repeat", "start")
_SETTINGS = {alias_of(name) or name: name for name in SETTING_TYPES if name not in _NO_CELLS}
COLUMNS = (
    *FIRST_COLUMNS,
    *(column for column in _SETTINGS if column not in FIRST_COLUMNS),
    RETRY_FOR,
    REVISION,
)
_DURATION_COLUMNS = (
    *(column for column, setting in _SETTINGS.items() if unit_of(setting) == "ms"),
    *(RETRY_FOR, "start_by", "finish_by"),
)
_OVERLAP_LABELS = {  # as in the console's form
    "skip the new run": "skip",
    "run afterwards": "queue",
    "run once afterwards, however late": "merge",
    "run every occurrence, in order": "queue_all",
    "cancel the previous run": "cancel_old",
    "run both": "allow",
}
_FAILED_FORMULA = re.compile(r"#(NAME\?|(VALUE|WERT|REF|BEZUG|NUM|ZAHL|DIV/0)!|N/A|NV)|Err:\d{3}")
_ROUNDED = re.compile(r"\d([.,]\d+)?E\+\d\d")


@frozen
class Style:
    """The conventions by which the cells of a file are interpreted.

    Attributes:
        zone: for new schedules that name none.
        dates: the order in dates such as 01/02/2027.
        decimal_mark: the decimal mark that the file normally uses; "" if unknown.
        headings: what the file calls a column, for messages.
    """

    zone: str = "UTC"
    dates: DateOrder = ""
    decimal_mark: str = "."
    headings: Mapping[str, str] = Factory(dict)


def date_order_of(rows: Iterable[Mapping[str, str]]) -> DateOrder:
    """Return the order of day and month that the date columns of some rows reveal, if any."""
    columns = (*DATE_COLUMNS, *_DATE_TIME_COLUMNS, "exclude")
    cells = (cell_text(row[column]) for row in rows for column in columns if row.get(column))
    return date_order(*_split_dates(cell) for cell in cells)


def read_dates(text: str, order: DateOrder) -> list[str]:
    """Return the dates of a list in ISO 8601, or raise Misuse."""
    return [read_date(day, order) for day in _split_dates(text)]


def _split_dates(text: str) -> list[str]:
    """Split a list of dates, but not at the commas of "Friday, Mar 5, 2027"."""
    dates: list[str] = []
    for part in re.split(r"[,;]?\s*\n|;|,(?! ?(?:\d\d){1,2} *(?:[,;\n]|$))", text):
        if dates and is_weekday(dates[-1]):
            dates[-1] += f",{part}"
        else:
            dates.append(part)
    return dates


def in_order(columns: set[str]) -> list[str]:
    """Return columns as an export has them: the usual ones, the arguments, and then the others."""
    ranked = (
        *FIRST_COLUMNS,
        *sorted(column for column in columns if column.startswith(ARGS)),
        *COLUMNS,
    )
    return [column for column in dict.fromkeys(ranked) if column in columns]


def cells_of(schedule: Schedule, catalog: Catalog, decimal_mark: str = ".") -> dict[str, str]:
    """Return the cells of a schedule that are not empty."""
    cells = {"name": text_cell(schedule.name), "zone": schedule.rule.zone}
    for column, cell in when_cells(schedule.rule).items():
        cells[column] = text_cell(cell) if column == "cron" else cell
    for name, value in stated_settings(schedule, catalog).items():
        column = alias_of(name) or name
        if column in COLUMNS and column not in (*WHEN_COLUMNS, "zone"):
            if unit_of(name) == "ms" and value is not None:
                cells[column] = exact_text(value)
            elif column in DATE_COLUMNS:
                cells[column] = str(value)
            else:
                cells[column] = _format_cell(name, as_json(value), decimal_mark)
    plain, encoded = split_encoded(schedule.job.args)
    cells |= {
        ARGS + name: _format_cell(name, as_json(argument), decimal_mark)
        for name, argument in plain.items()
    }
    return cells | {ARGS + name: HIDDEN for name in encoded if name != SEAL}


def with_cells(
    name: str, old: Schedule | None, row: Mapping[str, str], catalog: Catalog, style: Style
) -> Schedule:
    """Return `old`, or a new schedule, with a row's cells applied. `row` is keyed by column.

    Raises:
        Misuse: a cell is invalid, or they do not fit together; the message names the column.
    """
    # Find the cells that differ from an export of the stored schedule.
    stored_cells = cells_of(old, catalog, style.decimal_mark or ".") if old else {}
    stored_cells = {column: _normalize_whitespace(cell) for column, cell in stored_cells.items()}
    given_cells = {}
    for column, cell in _with_parameter_names(row, old, catalog).items():
        with _in_column(column, style):
            is_same = _normalize_whitespace(cell) == stored_cells.get(column, "")
            given_cells[column] = (
                stored_cells.get(column, "") if is_same else canonical_cell(column, cell, style)
            )
    changed_cells = {
        column: cell
        for column, cell in given_cells.items()
        if cell != stored_cells.get(column, "") and column != "name"
    }
    if old and not changed_cells:
        return old
    # Convert those cells to settings and apply them. Emptied cells are reset afterwards.
    settings = _parse_settings(changed_cells, style)
    if (
        old is None
        or changed_cells.keys() & WHEN_COLUMNS
        or ("zone" in changed_cells and "date" in stored_cells)
    ):
        when = when_settings(stored_cells, given_cells)
        settings |= checked_settings({column: cell_text(cell) for column, cell in when.items()})
    if old is None:
        settings.setdefault("zone", style.zone)
    function = settings.get("job", old.job.name if old else "")
    if not function and not (old and old.pipeline):
        raise Misuse(NO_FUNCTION)
    if "job" in settings:
        _check_function_case(function, catalog)
    if any(column.startswith(ARGS) for column in changed_cells):
        settings["args"] = _parse_arguments(function, old, changed_cells, catalog, style)
    try:
        new = with_settings(name, old, settings, catalog)
    except BadArguments:
        _check_required(function, settings.get("args", old.job.args if old else {}), catalog)
        raise
    emptied_columns = [column for column in changed_cells if not changed_cells[column]]
    if RETRY_FOR in emptied_columns and not changed_cells.get("max_attempts"):
        emptied_columns.append("max_attempts")
    new = _with_defaults(new, emptied_columns, catalog)
    # `retry_for` comes last, because its number of attempts depends on the final backoff.
    if not given_cells.get(RETRY_FOR):
        return new
    with _in_column(RETRY_FOR, style):
        if given_cells.get("max_attempts"):
            raise Misuse("retry_for and max_attempts cannot both be set; clear one of them")
        return with_retry_for(new, guess(cell_text(given_cells[RETRY_FOR])), catalog)


def declared_functions(catalog: Catalog) -> set[str]:
    """Return the names of the functions that workers have published."""
    return {*release.functions for release in catalog.published}


def _check_required(function: str, args: Mapping[str, object], catalog: Catalog) -> None:
    """Raise Misuse if an argument without a default is missing."""
    signature = catalog.signature(function)
    for parameter in signature.parameters if signature else ():
        is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        if parameter.default is parameter.empty and not is_variadic and parameter.name not in args:
            raise Misuse(
                f"{function} needs a value for {parameter.name}; fill in that cell, or match one "
                f"of the file's columns to {parameter.name}"
            )


def _check_function_case(function: str, catalog: Catalog) -> None:
    """Raise Misuse for an unknown function that differs from a declared one only in case.

    Other unknown functions get a warning, because their release may not be deployed yet.
    """
    declared = declared_functions(catalog)
    if not catalog.checks or function in declared or catalog.options(function) is not None:
        return
    if similar := [name for name in declared if name.casefold() == function.casefold()]:
        raise Misuse(
            f"no worker has the function {function!r:.100}; write {min(similar)!r} instead"
        )


def _with_parameter_names(
    row: Mapping[str, str], old: Schedule | None, catalog: Catalog
) -> dict[str, str]:
    """Return a row whose argument columns have the same case as the function's parameters."""
    function = cell_text(row.get("job", "").strip()) or (old.job.name if old else "")
    signature = catalog.signature(function)
    exact = [ARGS + parameter.name for parameter in signature.parameters] if signature else []
    by_lower_case = {column.lower(): column for column in exact}
    renamed: dict[str, str] = {}
    for heading, cell in row.items():
        column = heading if heading in exact else by_lower_case.get(heading.lower(), heading)
        if cell and renamed.get(column):
            raise Misuse(f"two columns set the same argument, {column}; delete one of them")
        renamed[column] = cell or renamed.get(column, "")
    return renamed


def _format_cell(name: str, value: object, decimal_mark: str) -> str:
    """Return the cell for a JSON value, or HIDDEN if the value contains a secret."""
    if has_secret(name, value):
        return HIDDEN
    if isinstance(value, str):
        return text_cell(value)
    text = msgspec.json.format(msgspec.json.encode(value), indent=0).decode()
    if isinstance(value, float):
        return text.replace(".", decimal_mark)
    return (
        text_cell(text)
        if isinstance(value, int) and abs(value) >= 10**11
        else escape_inner_formulas(text)
    )


def _normalize_whitespace(cell: str) -> str:
    if isinstance(cell, NumberCell):
        return cell
    return cell.replace("\r\n", "\n").replace("\r", "\n").strip()


def canonical_cell(column: str, cell: str, style: Style) -> str:
    """Validate a cell, and spell it as an export would if its column has a known type."""
    if not (cell := _normalize_whitespace(cell)):
        return cell
    if _FAILED_FORMULA.fullmatch(cell):
        raise Misuse(f"{cell} is a failed formula; type ' before a text that begins with = + -")
    if cell == HIDDEN:
        raise Misuse(f"the cell says {HIDDEN}, but no value is stored; enter the real value")
    if column in DATE_COLUMNS:
        return read_date(cell_text(cell), style.dates)
    if column in _DATE_TIME_COLUMNS:
        return read_date_time(cell_text(cell), style.dates)
    if column in _DURATION_COLUMNS:
        # A bare 14 in `every` probably means days, and would otherwise send every 14 seconds.
        check_unit(cell_text(cell), allows_seconds=column != "every")
    if column == "overlap":
        return _OVERLAP_LABELS.get(cell.lower(), cell)
    if column in ("time", "days"):
        return (read_time if column == "time" else read_days)(cell_text(read_text(cell)))
    if SETTING_TYPES.get(column) is bool:
        return read_truth(cell_text(cell))
    return cell


def _parse_settings(changed: Mapping[str, str], style: Style) -> dict[str, Any]:
    """Return the checked settings in cells, apart from arguments and scheduled times."""
    settings: dict[str, Any] = {}
    for column, cell in changed.items():
        if cell and column in _SETTINGS and column not in WHEN_COLUMNS:
            kind = SETTING_TYPES[_SETTINGS[column]]
            text = cell_text(cell)
            with _in_column(column, style):
                value = (
                    cell_text(read_text(cell)) if kind is str else guess(_number_text(cell, style))
                )
                if get_origin(kind) is tuple and not isinstance(value, list):
                    if column == "exclude":
                        value = read_dates(text, style.dates)
                    else:
                        value = [
                            part.strip() for part in re.split("[,;]", cell_text(read_text(cell)))
                        ]
                try:
                    settings |= checked_settings({column: value})
                except Misuse:
                    if column not in _DURATION_COLUMNS and not isinstance(value, list):
                        check_setting_cell(text, kind)
                    raise
    return settings


def _with_defaults(schedule: Schedule, emptied: list[str], catalog: Catalog) -> Schedule:
    """Return the schedule with the settings of the `emptied` columns reset to defaults."""
    without_default = (*WHEN_COLUMNS, "job", "zone")
    if not (
        names := [
            _SETTINGS[column]
            for column in emptied
            if column in _SETTINGS and column not in without_default
        ]
    ):
        return schedule
    current_settings = settings_of(schedule)
    call_settings = {
        name: current_settings[name]
        for name in ("job", "args", "pipeline")
        if name in current_settings
    }
    defaults = settings_of(
        with_settings(schedule.name, None, call_settings | {"every_ms": 1}, catalog)
    )
    reset = {name: defaults[name] for name in names if name in current_settings}
    return with_settings(schedule.name, schedule, reset, catalog)


def _parse_arguments(
    function: str, old: Schedule | None, changed: Mapping[str, str], catalog: Catalog, style: Style
) -> dict[str, object]:
    """Return the job's arguments with changed cells applied; an empty cell deletes one."""
    args = dict(old.job.args) if old else {}
    readable, _ = readable_args(old.job.name if old else function, args, catalog)
    signature = catalog.signature(function)
    shapes = (
        {parameter.name: shape_of(parameter.annotation) for parameter in signature.parameters}
        if signature
        else {}
    )
    for column, cell in changed.items():
        if (name := column.removeprefix(ARGS)) == column:
            continue
        if not cell:
            args.pop(name, None)
            continue
        old_value = readable.get(name, ABSENT)
        type_names = _type_names(shapes.get(name)) or _infer_type_names(old_value, cell)
        with _in_column(column, style):
            value = _parse_argument(
                function=function,
                name=name,
                cell=cell,
                shape=shapes.get(name) if catalog.checks else None,
                type_names=type_names,
                catalog=catalog,
                style=style,
            )
        if not same(value, as_json(old_value) if old_value is not ABSENT else old_value):
            args[name] = value  # otherwise an encrypted one would change with each import
    return args


def _parse_argument(
    function: str,
    name: str,
    cell: str,
    shape: object,
    type_names: set[str],
    catalog: Catalog,
    style: Style,
) -> object:
    """Convert a cell to the value of the parameter `name`, or raise Misuse."""
    text = cell_text(cell)
    if cell == "null" and "NoneType" in type_names:
        return None
    if _ROUNDED.fullmatch(cell) and "float" not in type_names:
        raise Misuse(f"the spreadsheet has rounded {cell}; type ' before a long number")
    if "str" in type_names:
        text = spell_as_declared(cell_text(read_text(cell)), shape)
        check_cell(text, shape)
        return text
    if type_names & {"int", "float", "Decimal"}:
        text = _number_text(cell, style)
        if text.lower().lstrip("+-") in ("nan", "inf", "infinity"):
            raise Misuse(f"{text} is not a finite number")
    elif "bool" in type_names:
        text = read_truth(text)
    elif "datetime" in type_names:
        text = datetime.fromisoformat(read_date_time(text, style.dates)).isoformat()
    elif "date" in type_names:
        text = read_date(text, style.dates)
    elif "time" in type_names:
        text = time.fromisoformat(read_time(text)).isoformat()
    elif not type_names and isinstance(cell, NumberCell):
        text = cell.shown or text  # 01067 is a postcode, as in a CSV file
    check_cell(text, shape)
    return catalog.read(function, {name: text})[name]


def _number_text(cell: str, style: Style) -> str:
    return read_number(cell_text(cell), "." if isinstance(cell, NumberCell) else style.decimal_mark)


def _type_names(shape: object) -> set[str]:
    """Return the names of the types that a parameter takes; none if it takes any."""
    match shape:
        case ["union", *members]:
            return {*_type_names(member) for member in members}
        case ["literal", *values]:
            return {type(literal).__name__ for literal in values}
        case [str(kind), *_] | str(kind) if shape != ANY:
            return {kind}
    return set()


def _infer_type_names(old_value: object, cell: str) -> set[str]:
    """Infer an untyped parameter's type from a leading apostrophe or its stored value."""
    if is_marked(cell):
        return {"str"}
    return set() if old_value is ABSENT or old_value is None else {type(old_value).__name__}


@contextmanager
def _in_column(column: str, style: Style) -> Iterator[None]:
    """Prefix the message of a Misuse raised in the block with the column's heading."""
    try:
        yield
    except Misuse as error:
        heading = style.headings.get(column, column)
        raise Misuse(f"column {heading}: {str(error).partition(' - at `$')[0]}") from None
