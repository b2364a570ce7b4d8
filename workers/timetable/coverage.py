"""Calculates the period that a run covers from the `covers` setting of its schedule. No I/O."""

import re
from collections.abc import Sequence
from datetime import date, datetime, time, timedelta
from functools import lru_cache

from attrs import frozen
from msgspec.structs import replace

from coord.errors import Misuse
from coord.workers.jobs.run_info import Period, local_time
from coord.workers.timetable.rule_versions import RuleVersion
from coord.workers.timetable.rules import Rule
from coord.workers.timetable.times import is_due
from coord.workers.timetable.zones import find_zone, first_shown

_HOUR_MS = 3_600_000
_LONGEST_HOURS = {"hour": 1, "day": 26, "week": 7 * 24 + 2, "month": 31 * 24 + 2}
_COUNTS_MAX = {"hour": 366 * 24, "day": 366, "week": 53, "month": 12}
_SYNTAX = re.compile(r"(same|previous(?: ([0-9]{1,9}))?) (hour|day|week|month)s?")


@frozen
class Coverage:
    """A parsed `covers` setting, in calendar units from the unit in which a run is scheduled.

    Attributes:
        unit: "hour", "day", "week" or "month".
        start, end: the offsets of the period. For "previous 7 days" they are -7 and 0.
    """

    unit: str
    start: int
    end: int

    @property
    def reach_ms(self) -> int:
        """An upper bound for the distance between a scheduled time and any time that it covers."""
        return (1 - self.start) * _LONGEST_HOURS[self.unit] * _HOUR_MS

    def period_of(self, rule: Rule, due_unix_ms: int) -> Period:
        """Return the period of a scheduled time. Moving an occurrence does not change it."""
        due = local_time(_map_moved_times(rule).get(due_unix_ms, due_unix_ms), rule.zone)
        return Period(
            self._compute_boundary(due, self.start, rule.zone),
            self._compute_boundary(due, self.end, rule.zone),
            rule.zone,
        )

    def _compute_boundary(self, due: datetime, offset: int, zone: str) -> int:
        """Return the start of the calendar unit `offset` units from `due`, in Unix milliseconds."""
        if self.unit == "hour":
            # Elapsed time, so that an hour which the clocks repeat is covered twice.
            hour_unix_s = int(due.timestamp()) - due.minute * 60 - due.second
            return hour_unix_s * 1000 + offset * _HOUR_MS
        if self.unit == "day":
            day = due.date() + timedelta(days=offset)
        elif self.unit == "week":
            day = due.date() + timedelta(weeks=offset, days=-due.weekday())
        else:
            years, month_index = divmod(due.month - 1 + offset, 12)
            day = date(due.year + years, month_index + 1, 1)
        return first_shown(find_zone(zone), datetime.combine(day, time())) * 1000


@lru_cache(maxsize=256)
def parse_covers(text: str) -> Coverage:
    """Parse a setting such as "previous 7 days".

    Raises:
        Misuse: the text is invalid, or describes more than a year.
    """
    match = _SYNTAX.fullmatch(" ".join(text.lower().replace("_", " ").split()))
    if match is None:
        raise Misuse(
            f'invalid covers {text!r:.100}: write "same day", "previous day" or "previous 7 days". '
            "The units are hour, day, week and month"
        )
    direction, digits, unit = match.groups()
    count = int(digits or 1)
    if not 1 <= count <= _COUNTS_MAX[unit]:
        raise Misuse(
            f"invalid covers {text!r}: the number of {unit}s must be from 1 to {_COUNTS_MAX[unit]}"
        )
    return Coverage(unit, 0, 1) if direction == "same" else Coverage(unit, -count, 0)


class CoverageHistory:
    """The periods of scheduled times that have no recorded period, across edits of a schedule."""

    def __init__(self, versions: Sequence[RuleVersion]) -> None:
        """Take the versions of a schedule, oldest first. At least one must have `covers`."""
        distinct = dict.fromkeys((version.rule, version.covers) for version in reversed(versions))
        self._newest_first = [(rule, parse_covers(covers)) for rule, covers in distinct if covers]

    @property
    def reach_ms(self) -> int:
        """Like `Coverage.reach_ms`, for all versions and their moved occurrences."""
        moves_ms = (
            abs(moved - original)
            for rule, _ in self._newest_first
            for moved, original in _map_moved_times(rule).items()
        )
        reach_ms = max(coverage.reach_ms for _, coverage in self._newest_first)
        return reach_ms + max(moves_ms, default=0)

    def period_of(self, due_unix_ms: int) -> Period:
        """Return the period by the newest version that has this time, or else the current one."""
        for rule, coverage in self._newest_first:
            was_moved = due_unix_ms in _map_moved_times(rule)
            if was_moved or is_due(replace(rule, calendar=None), due_unix_ms):
                return coverage.period_of(rule, due_unix_ms)
        rule, coverage = self._newest_first[0]
        return coverage.period_of(rule, due_unix_ms)


def _map_moved_times(rule: Rule) -> dict[int, int]:
    """Return the original time of each moved occurrence, by its new time."""
    gaps = rule.calendar.gaps if rule.calendar else ()
    return {gap.to_unix_ms: gap.first_unix_ms for gap in gaps if gap.kind == "move"}
