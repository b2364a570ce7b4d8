"""Calendars: the days on which a rule may be due.

Public holidays come from the package `holidays`. They are looked up when a schedule is saved, and
stored with it. All stewards therefore agree on them, and none needs that package.
"""

import base64
import warnings
import zlib
from datetime import date, timedelta
from functools import lru_cache
from typing import Literal, Self

import msgspec

from coord.errors import Misuse
from coord.workers.jobs.fields.unknown_fields import Rewritten

EXCLUDED_MAX = 1_000
GAPS_MAX = 100
HOLIDAY_YEARS = range(2000, 2100)
_FIRST_DAY = date(HOLIDAY_YEARS.start, 1, 1)
_DAYS = (date(HOLIDAY_YEARS.stop, 1, 1) - _FIRST_DAY).days
_SATURDAY = 5


class Gap(Rewritten, msgspec.Struct, frozen=True, omit_defaults=True):
    """A period in which the times of a rule start nothing, including both its ends.

    It is a skip, a pause until a time, or a move of one occurrence to `to_unix_ms`. Skips and
    pauses also apply to the occurrences that were moved into them.
    """

    kind: Literal["skip", "pause", "move"]
    first_unix_ms: int
    last_unix_ms: int
    to_unix_ms: int = 0

    @classmethod
    def skip(cls, due_unix_ms: int) -> Self:
        """Create a gap that skips one scheduled time."""
        return cls("skip", due_unix_ms, due_unix_ms)

    @classmethod
    def move(cls, from_unix_ms: int, to_unix_ms: int) -> Self:
        """Create a gap that moves one occurrence to another time."""
        return cls("move", from_unix_ms, from_unix_ms, to_unix_ms)

    @property
    def end_unix_ms(self) -> int:
        """The latest time that the gap affects, including the target of a move."""
        return max(self.last_unix_ms, self.to_unix_ms)

    def covers(self, unix_ms: int) -> bool:
        """Tell whether a time is within the gap."""
        return self.first_unix_ms <= unix_ms <= self.last_unix_ms

    def stops(self, unix_ms: int) -> bool:
        """Tell whether the gap is a skip or pause that covers a time."""
        return self.kind != "move" and self.covers(unix_ms)


class Calendar(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The days on which a rule may be due, in the rule's zone. All other days are skipped.

    Attributes:
        first_day, last_day: the first and the last such day; None for no bound.
        exclude: single days to skip, at most 1,000.
        holidays: skip the public holidays of a country ("US"), of a part of one ("DE-BY") or
            of a market ("NYSE"). Saving needs the extra `holidays`; it covers 2000 to 2099.
        working_days: skip weekends: those of the region in `holidays`, else Saturday and
            Sunday.
        days_off: what was looked up for `holidays`, as a compressed bitmap; set when it is saved.
        gaps: the skips, the moves, and the pauses until a time.
    """

    first_day: date | None = None
    last_day: date | None = None
    exclude: tuple[date, ...] = ()
    holidays: str = ""
    working_days: bool = False
    days_off: str = ""
    gaps: tuple[Gap, ...] = ()

    def includes(self, day: date) -> bool:
        """Tell whether a rule may be due on a day."""
        first, last = self.bounds
        if not first <= day <= last or day in self.exclude:
            return False
        if self.holidays:
            days_off = self.days_off or _look_up(self.holidays, self.working_days)
            return not _decode_bitmap(days_off) >> (day - _FIRST_DAY).days & 1
        return not (self.working_days and day.weekday() >= _SATURDAY)

    @property
    def bounds(self) -> tuple[date, date]:
        """The first and last day that the calendar can include."""
        first = self.first_day or date.min
        last = self.last_day or date.max
        if self.holidays:
            return max(first, _FIRST_DAY), min(last, _FIRST_DAY + timedelta(_DAYS - 1))
        return first, last

    def __str__(self) -> str:
        excluded = ", ".join(map(str, self.exclude))
        parts = (
            self.first_day and f"from {self.first_day}",
            self.last_day and f"until {self.last_day}",
            self.working_days and "but only on working days",
            self.holidays and f"not on holidays of {self.holidays}",
            excluded and f"not on {excluded if len(self.exclude) < 4 else 'some excluded days'}",
        )
        return ", ".join(part for part in parts if part)


def check_calendar(calendar: Calendar) -> None:
    """Raise Misuse if a calendar is invalid."""
    calendar = _with_dates(calendar)
    if calendar.first_day and calendar.last_day and calendar.first_day > calendar.last_day:
        raise Misuse(f"last_day {calendar.last_day} is before first_day {calendar.first_day}")
    if len(calendar.exclude) > EXCLUDED_MAX:
        raise Misuse(f"exclude has {len(calendar.exclude)} days; {EXCLUDED_MAX} are allowed")
    if len(calendar.gaps) > GAPS_MAX:
        raise Misuse("too many due times are skipped or moved; pause or edit the schedule")
    if calendar.holidays:
        _decode_bitmap(calendar.days_off or _look_up(calendar.holidays, calendar.working_days))


def as_stored(calendar: Calendar) -> Calendar | None:
    """Normalise a calendar and look up its holidays; None if it has no restrictions.

    Raises:
        Misuse: the region is unknown, or the package `holidays` is missing.
    """
    calendar = _with_dates(calendar)
    region = calendar.holidays.strip().upper()
    days_off = calendar.days_off
    if not days_off.startswith(_format_days_off_prefix(region, calendar.working_days)):
        days_off = region and _look_up(region, calendar.working_days)
    exclude = tuple(sorted(set(calendar.exclude)))
    stored = msgspec.structs.replace(calendar, exclude=exclude, holidays=region, days_off=days_off)
    return None if stored == Calendar() else stored


def _with_dates(calendar: Calendar) -> Calendar:
    """Return a calendar whose days are dates, also if a program gave them as text."""
    return msgspec.convert(msgspec.to_builtins(calendar), Calendar)


def _format_days_off_prefix(region: str, working_days: bool) -> str:
    """Return the start of `days_off`, which tells what was looked up."""
    return f"{region}{'+weekends' if working_days else ''}:"


@lru_cache(maxsize=64)
def _look_up(region: str, working_days: bool) -> str:
    """Look up a region's holidays, and encode them as a value for `Calendar.days_off`.

    With `working_days`, the region's weekends are included.

    Raises:
        Misuse: the region is unknown, or the package `holidays` is missing.
    """
    try:
        import holidays  # noqa: PLC0415
    except ImportError:
        raise Misuse(f"holidays {region!r} needs a package: pip install holidays") from None
    country, _, part = region.strip().upper().partition("-")
    days = (_FIRST_DAY + timedelta(number) for number in range(_DAYS))
    # The package warns about each distant year whose holidays are not all fixed yet.
    with warnings.catch_warnings(action="ignore"):
        try:
            region_holidays = holidays.country_holidays(country, years=())
            subdivision = next(
                (code for code in region_holidays.subdivisions if code.upper() == part), part
            )
            region_holidays = holidays.country_holidays(country, subdivision or None, HOLIDAY_YEARS)
        except NotImplementedError, TypeError:
            detail = "use the code of a country, a part of one or a market: US, DE-BY, NYSE"
            raise Misuse(f"holidays {region!r}: unknown; {detail}") from None
        off_flags = [
            not region_holidays.is_working_day(day) if working_days else day in region_holidays
            for day in days
        ]
    bitmap = int("".join("01"[is_day_off] for is_day_off in reversed(off_flags)), 2).to_bytes(
        _DAYS // 8 + 1
    )
    return (
        _format_days_off_prefix(region, working_days)
        + base64.b64encode(zlib.compress(bitmap)).decode()
    )


@lru_cache(maxsize=256)
def _decode_bitmap(days_off: str) -> int:
    """Decode `days_off` into an integer whose bit N is set if day N since 2000 is off."""
    try:
        packed = base64.b64decode(days_off.partition(":")[2])
        return int.from_bytes(zlib.decompressobj().decompress(packed, _DAYS))
    except ValueError, zlib.error:
        raise Misuse("days_off of a calendar is unreadable; leave it empty") from None
