"""Reads cells as spreadsheets write them in English, German and Chinese. Pure functions.

Each function returns the one spelling that an export has, or raises Misuse. None guesses between
two meanings.
"""

import re
import unicodedata
from collections.abc import Iterable
from contextlib import suppress
from datetime import date, datetime, time
from typing import Literal

from coord.durations import looks_like_months
from coord.errors import Misuse

DateOrder = Literal["", "dmy", "mdy"]
DAILY = "daily"
WEEKDAYS = ("Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat")
_OTHER_WEEKDAYS = (
    "sunday monday tuesday wednesday thursday friday saturday",
    "sonntag montag dienstag mittwoch donnerstag freitag samstag",
    "sundays mondays tuesdays wednesdays thursdays fridays saturdays",
    "sonntags montags dienstags mittwochs donnerstags freitags samstags",
    "so mo di mi do fr sa",
    "周日 周一 周二 周三 周四 周五 周六",
    "星期日 星期一 星期二 星期三 星期四 星期五 星期六",
    " ".join(WEEKDAYS).lower(),
)
_WEEKDAY_OF = {
    word: name
    for line in _OTHER_WEEKDAYS
    for word, name in zip(line.split(), WEEKDAYS, strict=True)
} | {"tues": "Tue", "weds": "Wed", "thur": "Thu", "thurs": "Thu"}
_WEEKDAY = "|".join(sorted(_WEEKDAY_OF, key=len, reverse=True))
_LEADING_WEEKDAY = re.compile(rf"({_WEEKDAY})\.?(?:, ?| )(?:the |de[nr] )?")
_ORDINAL_SUFFIX = re.compile(r"(?<=\d)(?:st|nd|rd|th)\b(?: of\b)?")
_DAY_SETS = {
    **dict.fromkeys((DAILY, "every day", "everyday", "all days", "täglich", "每天"), DAILY),
    **dict.fromkeys(("weekdays", "weekday", "every weekday", "wochentags"), "Mon-Fri"),
    **dict.fromkeys(("weekends", "weekend", "every weekend", "wochenende", "周末"), "Sat Sun"),
}
_MONTHS = "jan feb m(?:ar|är|rz) apr ma[yi] jun jul aug sep o[ck]t nov de[cz]".split()  # noqa: SIM905
_TRUTH = {
    **dict.fromkeys(("true", "yes", "y", "1", "wahr", "ja", "是"), "true"),
    **dict.fromkeys(("false", "no", "n", "0", "falsch", "nein", "否"), "false"),
}
_YEAR_FIRST = re.compile(r"(\d{4})[-/.年](\d\d?)[-/.月](\d\d?)日?")
_YEAR_LAST = re.compile(r"(\d\d?)([-/.]) ?(\d\d?)\2 ?(\d{4}|\d\d)")
_YEAR_LAST_IN_TEXT = re.compile(rf"(?<!\d){_YEAR_LAST.pattern}")
_NAMED_MONTH = re.compile(r"(\d\d?)?[-. ]*([^\W\d]{3,})[-. ]*(?(1)|(\d\d?),? )(\d{4}|\d\d)")
_MIDNIGHT = re.compile(r"[ t](00?:00(:00)?|12:00(:00)? am)\Z")
_CLOCK = re.compile(
    r"(上午|下午)? ?(\d\d?)(?:[:时点](\d\d)分?(?::?(\d\d)秒?)?)? ?(am|pm|上午|下午|uhr)?"
)
_DOTTED_CLOCK = re.compile(r"(?<![\d.:])(\d\d?)\.(\d\d)( ?(?:[ap]m|uhr))?\Z")
_DECIMAL = re.compile(r"\d\d?[.,]\d+")
_DATE_AND_TIME = re.compile(
    r"(.+?[\d日])(?:,? (?:at |um )?|t|(?<=日))"
    r"((?:[上下]午 ?)?\d\d?(?:[:时点]\d\d.*|\.\d\d(?![.\d]).*| ?(?:am|pm|uhr)))"
)
_GROUPED = r"[-+]?[1-9]\d{0,2}(?:%s\d{3})+"


class NumberCell(str):
    """A numeric cell of a workbook, written with a decimal point.

    `shown` is the text that the spreadsheet displays; None if it cannot be reproduced.
    """

    shown: str | None


def read_text(cell: str) -> str:
    """Return a cell that is used as text. A number keeps its format, as in 007 or 3.90."""
    if not isinstance(cell, NumberCell):
        return cell
    if cell.shown is None:
        raise Misuse(f"the number {cell} has a special format; enter it as text, with ' before it")
    return cell.shown


def read_truth(cell: str) -> str:
    """Convert a cell such as "yes" or "FALSCH" to "true" or "false"."""
    if (truth := _TRUTH.get(_normalize(cell))) is None:
        raise Misuse(f"{cell!r:.50} is neither true nor false; enter yes or no")
    return truth


def date_order(cells: Iterable[str]) -> DateOrder:
    """Return the order that dates such as 24/12/2027 show; "" if they show none, or both."""
    matches = (_YEAR_LAST.match(_split_weekday(cell)[1]) for cell in cells)
    pairs = [(int(match[1]), int(match[3])) for match in matches if match and match[2] != "."]
    is_dmy = any(first > 12 for first, _ in pairs)
    is_mdy = any(second > 12 for _, second in pairs)
    if is_dmy == is_mdy:
        return ""
    return "dmy" if is_dmy else "mdy"


def read_date(cell: str, order: DateOrder) -> str:
    """Return a date such as "2027-03-01". A weekday before the date must be the right one."""
    weekday, text = _split_weekday(cell)
    text = _ORDINAL_SUFFIX.sub("", _MIDNIGHT.sub("", text))
    year = month = day = 0
    if match := _YEAR_FIRST.fullmatch(text):
        year, month, day = map(int, match.groups())
    elif match := _YEAR_LAST.fullmatch(text):
        day, month, year = map(int, match.group(1, 3, 4))
        if match[2] != "." and not order and day != month:
            raise Misuse(
                f"{cell!r} has an ambiguous day and month; choose the date order, "
                "or write it like 2027-03-01"
            )
        if match[2] != "." and order == "mdy":
            day, month = month, day
    elif match := _NAMED_MONTH.fullmatch(text):
        month = next(
            (number for number, pattern in enumerate(_MONTHS, 1) if re.match(pattern, match[2])), 0
        )
        day = int(match[1] or match[3])
        year = int(match[4])
    try:
        found = date(year + 2000 * (year < 100), month, day)
    except ValueError:
        detail = f"{cell!r:.50} is not a date; write it like 2027-03-01"
        raise Misuse(detail) from None
    if weekday:
        check_weekday(weekday, found.isoformat(), cell)
    return found.isoformat()


def check_weekday(weekday: str, day: str, cell: str) -> None:
    """Raise Misuse unless a date in ISO 8601 falls on the weekday that a cell names."""
    real_weekday = WEEKDAYS[date.fromisoformat(day).isoweekday() % 7]
    if _WEEKDAY_OF[_normalize(weekday).removesuffix(".")] != real_weekday:
        raise Misuse(
            f"{cell!r:.50} has the wrong weekday, because {day} is a {real_weekday}; "
            "correct the weekday or the date"
        )


def is_weekday(text: str) -> bool:
    """Return whether a text is the name of a weekday."""
    return _normalize(text).removesuffix(".") in _WEEKDAY_OF


def _split_weekday(cell: str) -> tuple[str, str]:
    """Return the weekday with which a cell begins, or "", and the rest of the cell."""
    text = _normalize(cell)
    match = _LEADING_WEEKDAY.match(text)
    return (_WEEKDAY_OF[match[1]], text[match.end() :]) if match else ("", text)


def read_time(cell: str) -> str:
    """Return a time of day such as "09:00", with seconds if it has any."""
    text = re.sub(r"([ap])\.m\.?", r"\1m", _normalize(cell))
    # Spreadsheets turn 9.30 into the number 9.3, and store 6:00 as 0.25 days.
    if _DECIMAL.fullmatch(text) and (text.startswith("0.") or not _DOTTED_CLOCK.match(text)):
        raise Misuse(
            f"{cell!r:.50} is not a time of day, and may be a decimal number; write it like 09:30"
        )
    match = _CLOCK.fullmatch(_DOTTED_CLOCK.sub(r"\1:\2\3", text))
    if match and (match[3] or match[5]):
        hour = int(match[2])
        half = match[1] or match[5]
        if half in ("am", "pm", "上午", "下午") and hour <= 12:
            hour = hour % 12 + 12 * (half in ("pm", "下午"))
        with suppress(ValueError):
            return time_text(time(hour, int(match[3] or 0), int(match[4] or 0)))
    raise Misuse(f"{cell!r:.50} is not a time of day; write it like 09:00")


def read_date_time(cell: str, order: DateOrder) -> str:
    """Return ISO 8601 for any date that `read_date` accepts, with an optional time after it."""
    if not re.search(r"[ tT]\d\d[.,]", cell):  # Python would read 09.30 as 09:00:00.3
        with suppress(ValueError):
            datetime.fromisoformat(cell)
            return cell  # it may have an offset or a fraction
    match = _DATE_AND_TIME.fullmatch(_normalize(cell))
    if match is None:
        return read_date(cell, order)
    return f"{read_date(match[1], order)}T{read_time(match[2])}"


def check_unit(cell: str, *, allows_seconds: bool) -> None:
    """Reject a duration with an ambiguous unit, as in "1M", or without one if it needs one."""
    text = unicodedata.normalize("NFKC", cell).strip()
    if not allows_seconds and re.fullmatch(r"[\d.,]+", text) and text.strip("0.,"):
        raise Misuse(f"{text:.50} has no unit; add one, such as seconds, minutes, hours or days")
    if looks_like_months(text):
        raise Misuse(f"{text:.50} could mean minutes or months; write the unit in full")


def may_need_date_order(cell: str) -> bool:
    """Tell whether a cell contains a date such as 3/4/2027, in which the month may come first."""
    return any(match[2] != "." for match in _YEAR_LAST_IN_TEXT.finditer(_normalize(cell)))


def time_text(time_of_day: time) -> str:
    """Return a time of day as `read_time` does."""
    return time_of_day.isoformat("seconds" if time_of_day.second else "minutes")


def read_days(cell: str) -> str:
    """Return days of the week such as "Mon-Wed Sat", or DAILY."""
    text = re.sub(r" ?(?:[-\u2013~至到]|\b(?:to|through|thru|bis)\b) ?", "-", _normalize(cell))
    text = text if text in _DAY_SETS else re.sub(r"^(?:every|each|on|jeden) ", "", text)
    if text in _DAY_SETS:
        return _DAY_SETS[text]
    parts = re.findall(r"[^ ,;/、&+]+", re.sub(r"\.|\b(?:and|und)\b", " ", text.replace(".-", "-")))
    spans = [part.split("-") for part in parts]
    if not spans or any(len(span) > 2 or {*span} - _WEEKDAY_OF.keys() for span in spans):
        raise Misuse(f"{cell!r:.50} is not a list of days; write {DAILY}, Mon-Fri or Sat Sun")
    return " ".join("-".join(_WEEKDAY_OF[day] for day in span) for span in spans)


def read_number(cell: str, decimal_mark: str) -> str:
    """Return a number with a decimal point and without groups; any other cell as it is.

    `decimal_mark` is the usual one in the file, and decides what 1.234 and 1,234 are. With "",
    both are rejected.
    """
    text = _normalize(cell).replace("\u2212", "-")
    # Try each convention: a separator of thousands, followed by its decimal mark.
    for group, mark in (",.", ".,", " .", " ,", "'."):
        whole, has_fraction, fraction = text.partition(mark)
        if re.fullmatch(_GROUPED % re.escape(group), whole) and (fraction or "0").isdecimal():
            if has_fraction or whole.count(group) > 1 or group in " '":
                return whole.replace(group, "") + ("." + fraction if has_fraction else "")
            if group != decimal_mark:
                fraction_form = whole.replace(group, decimal_mark) if decimal_mark else f"{whole}0"
                either = f"{whole.replace(group, '')} or {fraction_form}"
                raise Misuse(f"{cell!r} can be read in two ways; write {either}")
    return text.replace(",", ".") if re.fullmatch(r"[-+]?\d*[.,]?\d+(e[-+]?\d+)?", text) else cell


def _normalize(cell: str) -> str:
    """Return a cell in lower case, and without full-width forms and special spaces."""
    return " ".join(unicodedata.normalize("NFKC", cell).lower().split())
