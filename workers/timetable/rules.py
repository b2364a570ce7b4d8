"""The rules for scheduled times, as they are stored."""

from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal

import msgspec

from coord.aliases import AliasedMeta, Duration
from coord.workers.jobs.fields.unknown_fields import Rewritten
from coord.workers.timetable.calendar import Calendar
lazy from coord.workers.timetable.cron_syntax import check_line

CalendarUnit = Literal["days", "weeks", "months"]


class _ChecksLine(msgspec.StructMeta):
    """Checks the line in the constructor only. `__post_init__` would also reject stored records."""

    def __call__(cls, /, *args: Any, **kwargs: Any) -> Any:
        rule = super().__call__(*args, **kwargs)
        check_line(rule.line)
        return rule


class Cron(
    Rewritten, msgspec.Struct, frozen=True, omit_defaults=True, tag="cron", metaclass=_ChecksLine
):
    """Due when the local time in `zone` matches a cron line.

    Attributes:
        line: five fields (minute, hour, day of month, month, day of week), or six with seconds
            first, in the syntax of `cronsim`; or @hourly, @daily, @weekly, @monthly, @yearly.
        zone: a name in the IANA database, such as "Europe/Berlin".
        calendar: the days on which it may be due; None for all.

    Raises:
        Misuse: the line is invalid; the message names the field.
    """

    line: str
    zone: str = "UTC"
    calendar: Calendar | None = None

    def __repr__(self) -> str:
        calendar = "" if self.calendar is None else f", calendar={self.calendar!r}"
        return f"Cron(line={self.line!r}, zone={self.zone!r}{calendar})"


class Every(
    Rewritten, msgspec.Struct, frozen=True, omit_defaults=True, tag="every", metaclass=AliasedMeta
):
    """Due at `anchor_unix_ms` and every `interval_ms` after it, regardless of daylight saving time.

    The anchor is independent of when the schedule was created, so edits do not move its runs.
    An anchor of 0 gives round times, counted from midnight in the standard time of `zone`. The
    days of its calendar and of its runs are also those of `zone`.
    """

    interval_ms: int
    anchor_unix_ms: int = 0
    zone: str = "UTC"
    calendar: Calendar | None = None
    if TYPE_CHECKING:

        def __init__(
            self,
            interval_ms: int | timedelta | str = ...,
            anchor_unix_ms: int = ...,
            zone: str = ...,
            calendar: Calendar | None = ...,
            *,
            interval: Duration = ...,
        ) -> None: ...


class Once(Rewritten, msgspec.Struct, frozen=True, omit_defaults=True, tag="once"):
    """Due at a single time, if `calendar` includes its day in `zone`."""

    at_unix_ms: int
    zone: str = "UTC"
    calendar: Calendar | None = None


class Recurring(Rewritten, msgspec.Struct, frozen=True, omit_defaults=True, tag="recurring"):
    """Due every few days, weeks or months, always at the same local time.

    For example, ``Recurring(2, "weeks", "2027-03-02T18:00", "Europe/London")`` is due on every
    second Tuesday at 18:00, in summer and in winter. A monthly rule that starts on the 29th, 30th
    or 31st is due on the last day of shorter months. If daylight saving time skips the local time,
    the rule is due when the clock changes. If the time occurs twice, only the first one is due.

    Attributes:
        interval: the number of units between two runs; at most ten years.
        unit: "days", "weeks" or "months".
        start: the local date and time of the first run, in ISO 8601 without an offset. A naive
            datetime is also accepted. It may be in the past.
        zone: a name in the IANA database, such as "Europe/Berlin".
        calendar: the days on which it may be due; None for all.
    """

    interval: int
    unit: CalendarUnit
    start: str
    zone: str = "UTC"
    calendar: Calendar | None = None
    if TYPE_CHECKING:

        def __init__(
            self,
            interval: int,
            unit: CalendarUnit,
            start: str | datetime,
            zone: str = ...,
            calendar: Calendar | None = ...,
        ) -> None: ...

    def __post_init__(self) -> None:
        # Equal times must compare equal. `check_rule` reports an invalid one.
        with suppress(ValueError):
            start = datetime.fromisoformat(str(self.start).strip())
            msgspec.structs.force_setattr(self, "start", start.isoformat())


ScheduleRule = Cron | Every | Once | Recurring
Rule = ScheduleRule  # the same, by another name
