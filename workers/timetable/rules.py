"""The rules for due times, as they are stored."""

from datetime import timedelta
from typing import TYPE_CHECKING

import msgspec

from coord.aliases import AliasedMeta, Duration
from coord.workers.jobs.fields.unknown_fields import Rewritten
from coord.workers.timetable.calendar import Calendar


class Cron(Rewritten, msgspec.Struct, frozen=True, omit_defaults=True, tag="cron"):
    """Due when the local time in `zone` matches a cron line.

    Attributes:
        line: five fields (minute, hour, day of month, month, day of week), or six with seconds
            first, in the syntax of `cronsim`; or @hourly, @daily, @weekly, @monthly, @yearly.
        zone: a name in the IANA database, such as "Europe/Berlin".
        calendar: the days on which it may be due; None for all.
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

    The anchor is independent of when the schedule was created, so edits do not move the due times.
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
            interval_ms: int | timedelta = ...,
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


ScheduleRule = Cron | Every | Once
Rule = ScheduleRule  # the same, by another name
