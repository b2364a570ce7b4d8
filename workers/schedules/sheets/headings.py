"""Finds the column that a heading stands for. Pure functions.

A heading can be the name of a setting, its label in the console's form, or the name of an argument
of the job. Case, spaces and hyphens do not matter. A usual synonym, such as "Send date" or
"Message", counts only if no other heading stands for its column.

An unknown column is ignored with a warning. It is rejected instead if its heading resembles a known
one, or if neither a running worker nor `--app` tells the function's parameters. If a function in
the file has a parameter `run` or `unit`, that heading means the argument.
"""

import re
from collections.abc import Collection, Iterable, Sequence
from difflib import get_close_matches

from attrs import frozen

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.schedules.message import MESSAGE_NAMES
from coord.workers.schedules.sheets.csv_file import cell_text
from coord.workers.schedules.sheets.form_columns import FORM_COLUMNS, WEEKDAY
from coord.workers.schedules.sheets.heading_zones import split_zone
from coord.workers.schedules.sheets.rows import ARGS, COLUMNS, FIRST_COLUMNS

_FORM_LABELS = {
    "schedule_title": "title",
    "job_function": "job",
    "function": "job",
    "time_zone": "zone",
    "timezone": "zone",
    "times": "time",
    "first_run": "date",
    "date_and_time": "at",
    "counted_from": "anchor",
    "cron_expression": "cron",
    "working_days_only": "working_days",
    "skip_the_public_holidays_of": "holidays",
    "skip_these_days": "exclude",
    "if_the_previous_run_has_not_finished": "overlap",
    "must_start_by": "start_by",
    "must_finish_by": "finish_by",
    "parameters": "params",
}
_SETTINGS = {column: column for column in COLUMNS} | _FORM_LABELS
_SYNONYMS = {
    **dict.fromkeys(("send_date", "send_on", "sending_date", "publish_date"), "date"),
    **dict.fromkeys(("datum", "sendedatum", "versanddatum", "日期", "发送日期"), "date"),
    **dict.fromkeys(("send_time", "sending_time", "publish_time", "time_of_day"), "time"),
    **dict.fromkeys(("uhrzeit", "sendezeit", "versandzeit", "时间", "发送时间"), "time"),
    **dict.fromkeys(("day", "weekday", "day_of_week", "day_of_the_week"), WEEKDAY),
    **dict.fromkeys(("wochentag", "星期"), WEEKDAY),
    **dict.fromkeys(("titel", "标题"), "title"),
}
_MESSAGE_HEADINGS = (*MESSAGE_NAMES, "message_text", "push_text", "nachricht", "消息", "内容")
_NOTES = re.compile(r"x-.*|(note|comment|remark)s?|notiz(en)?|kommentare?|bemerkung(en)?|备注")
_MISSPELLING_SIMILARITY = 0.75
ZONED_COLUMNS = ("time", "at", "date", "days", "cron")
"""The columns whose headings can name a time zone."""


class NeedsMatching(Misuse):
    """A file can be read only once its function is chosen, or its columns are matched."""


@frozen
class Parameters:
    """The parameters of the functions in a file.

    Attributes:
        names: the names of all parameters.
        is_complete: whether the file has functions, and all are known.
        unknown_functions: the functions whose parameters nobody has declared.
    """

    names: frozenset[str]
    is_complete: bool
    unknown_functions: tuple[str, ...] = ()


def find_parameters(functions: Iterable[str], catalog: Catalog) -> Parameters:
    """Return the parameters of some functions. An unknown function is assumed to have `text`."""
    signatures = {function: catalog.signature(function) for function in sorted(set(functions))}
    names = {
        parameter.name
        for signature in signatures.values()
        if signature
        for parameter in signature.parameters
    }
    unknown = tuple(function for function, signature in signatures.items() if signature is None)
    if unknown:
        names.add("text")
    return Parameters(frozenset(names), bool(signatures) and not unknown, unknown)


def is_notes(heading: str) -> bool:
    """Tell whether a heading says that its column contains notes."""
    return _NOTES.fullmatch(heading.strip().lower()) is not None


def setting_of(heading: str) -> str:
    """Return the column of the setting that a heading names; "" if it names none."""
    return _SETTINGS.get(normalize_heading(heading), "")


def find_columns(
    headings: Sequence[str], matches: Sequence[str | None], parameters: Parameters
) -> list[str]:
    """Return the column of each heading, or of the match that replaces it; "" if there is none."""
    headings = [*map(_without_zone, headings)]
    texts = [
        text if match is None else match for text, match in zip(headings, matches, strict=True)
    ]
    settings = [setting_of(text) for text in texts]
    columns = []
    for text, setting, match in zip(texts, settings, matches, strict=True):
        argument = _argument_of(text, parameters.names)
        # Next to "Schedule title", "Title" is the title of the message, as in the form.
        is_argument = argument and match is None and settings.count(setting) > 1
        column = argument if is_argument else setting or argument
        columns.append(column or FORM_COLUMNS.get(normalize_heading(text).rstrip(".…"), ""))
    synonyms = [
        "" if column or match is not None else _synonym_of(heading, parameters)
        for heading, match, column in zip(headings, matches, columns, strict=True)
    ]
    for index, synonym in enumerate(synonyms):
        # Without dates, a weekday may mean one day or every week.
        is_clear = synonym != WEEKDAY or "date" in (*columns, *synonyms)
        if synonym and is_clear and synonyms.count(synonym) == 1 and synonym not in columns:
            columns[index] = synonym
    return columns


def _without_zone(heading: str) -> str:
    """Return "Time" for "Time (EST)", and any heading that is not about times as it is."""
    plain = split_zone(heading)[0]
    column = setting_of(plain) or _SYNONYMS.get(normalize_heading(plain))
    return plain if column in ZONED_COLUMNS else heading


def _synonym_of(heading: str, parameters: Parameters) -> str:
    """Return the column for which a heading is a usual word; "" if there is none."""
    messages = parameters.names.intersection(MESSAGE_NAMES)
    if normalize_heading(heading) in _MESSAGE_HEADINGS and len(messages) == 1:
        return ARGS + min(messages) if parameters.is_complete else ""
    return _SYNONYMS.get(normalize_heading(heading), "")


def check_unknown_heading(heading: str, parameters: Parameters) -> str:
    """Return the warning that a column is ignored; raise NeedsMatching if it may be a mistake."""
    if _similar_column(heading, parameters) or not parameters.is_complete:
        raise _unknown_column_error(heading, parameters)
    return (
        f"the column {heading!r:.100} is ignored, because it is neither a setting nor an "
        "argument of the job"
    )


def usual_columns(parameters: Parameters) -> list[str]:
    """Return the columns that most sheets use."""
    return [*(ARGS + name for name in sorted(parameters.names)), *FIRST_COLUMNS]


def column_of(heading: str, parameters: Parameters) -> str:
    """Return the column of a heading that must not be ignored, or raise Misuse."""
    column = setting_of(heading) or _argument_of(heading, parameters.names)
    if not column:
        raise _unknown_column_error(heading, parameters)
    return column


def argument_heading(name: str) -> str:
    """Return the form's label for an argument, or `args.NAME` if the label would be misread."""
    label = name.replace("_", " ").capitalize()
    is_clear = normalize_heading(label) == name and not (setting_of(label) or is_notes(label))
    return label if is_clear else ARGS + name


def _argument_of(heading: str, names: Collection[str]) -> str:
    """Return the column `args.NAME` that a heading stands for; "" if it is no argument."""
    text = cell_text(heading.strip())
    if text.lower().startswith(ARGS) and (name := text[len(ARGS) :].strip()):
        return ARGS + name
    if is_notes(heading):  # private notes must never be sent because of a parameter's name
        return ""
    return next(
        (ARGS + name for name in sorted(names) if name.lower() == normalize_heading(text)), ""
    )


def _similar_column(heading: str, parameters: Parameters) -> str:
    """Return the column of which a heading may be a misspelling; "" if there is none."""
    column_by_spelling = {name.lower(): name for name in parameters.names}
    column_by_spelling |= {ARGS + name.lower(): ARGS + name for name in parameters.names}
    column_by_spelling |= _SETTINGS
    # "Time (Berlin)" and "Text:" are about a known column too.
    for spelling in (heading, re.split(r"[(\[:]", heading)[0]):
        if matches := get_close_matches(
            normalize_heading(spelling), column_by_spelling, 1, _MISSPELLING_SIMILARITY
        ):
            return column_by_spelling[matches[0]]
    return ""


def _unknown_column_error(heading: str, parameters: Parameters) -> Misuse:
    similar = _similar_column(heading, parameters)
    column = normalize_heading(heading)
    spellings = f"{ARGS}{column:.100} for an argument of the job, or x-{column:.100} for notes"
    if similar or parameters.is_complete:
        usual = ", ".join(name.removeprefix(ARGS) for name in usual_columns(parameters))
        return NeedsMatching(
            f"unknown column {heading!r:.100}; write {f'{similar}, or ' if similar else ''}"
            f"{spellings}. The usual columns are {usual}"
        )
    doubt = f"so coord cannot tell whether {heading!r:.100} is one of its arguments"
    if not parameters.unknown_functions:
        return NeedsMatching(f"no function is chosen, {doubt}; choose one")
    function = parameters.unknown_functions[0]
    return NeedsMatching(
        f"column job: no worker has declared the function {function!r:.100}, "
        f"{doubt}; correct the function's name, or start its worker. Otherwise write {spellings}"
    )


def normalize_heading(heading: str) -> str:
    """Return a heading without the differences in case, spaces and hyphens."""
    return re.sub(r"[\s-]+", "_", cell_text(heading.strip()).lower())
