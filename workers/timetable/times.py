"""Computes a rule's scheduled times in its zone. Pure functions: no clock, no random numbers.

At changes to and from daylight saving time, cron lines behave as with Debian's cron:

- A line with a fixed minute and hour names times of the day. If the clock is set forward past such
  a time, it is due once, at the moment of the change. If the clock is set back and shows the time
  twice, it is due the first time.
- A line whose second, minute or hour begins with * names steps. These follow the clock as it is:
  skipped times are not due, and times shown twice are due twice.

`cronsim` parses the line and finds local times, which are naive datetimes. This module converts
them to moments, which are Unix seconds.

Several skipped times of a fixed line, as with `0,30 2 * * *`, are due once together.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import MINYEAR, UTC, datetime, time, timedelta
from functools import lru_cache
from hashlib import blake2b
from itertools import islice
from typing import Protocol
from zoneinfo import ZoneInfo

from msgspec.structs import replace
lazy from cronsim import CronSim

from coord.errors import ErrorCode, error_from
from coord.workers.timetable.calendar import Calendar, Gap
from coord.workers.timetable.cron_syntax import NAMED_LINES, debian_line
from coord.workers.timetable.recurrence import local_times
from coord.workers.timetable.rules import Cron, Every, Once, Recurring, Rule
from coord.workers.timetable.zones import (
    find_zone,
    first_set,
    first_shown,
    instant_of,
    offset_at,
    wall_at,
)

# The scheduled times of a cron line are counted one by one, up to this number.
COUNT_MAX = 100
REMEMBERED = 32_768
_YEAR_10000_UNIX_MS = 253_402_300_800_000
_DAYS_OFF_MAX = 3_000  # after so many in a row, rule and calendar have no day in common


# --- scheduled times ------------------------------------------------------------------------------


def next_due(rule: Rule, after_unix_ms: int) -> int | None:
    """Return the next scheduled time, in Unix milliseconds; None if there is none.

    Args:
        rule: a checked rule.
        after_unix_ms: the scheduled time is later than this.
    """
    if rule.calendar is None:
        return _next_on_any_day(rule, after_unix_ms)
    due = _next_unmoved(rule, after_unix_ms)
    gaps = rule.calendar.gaps
    for gap in gaps:
        moved_unix_ms = gap.to_unix_ms
        is_earlier = (
            gap.kind == "move"
            and moved_unix_ms > after_unix_ms
            and (due is None or moved_unix_ms < due)
        )
        if is_earlier and not any(other.stops(moved_unix_ms) for other in gaps):
            due = moved_unix_ms
    return due


def is_due(rule: Rule, unix_ms: int) -> bool:
    """Tell whether a time is a scheduled time of a rule."""
    return next_due(rule, unix_ms - 1) == unix_ms


def _next_unmoved(rule: Rule, after_unix_ms: int) -> int | None:
    """Return the next scheduled time that the calendar allows, ignoring move targets."""
    assert rule.calendar is not None
    due = _next_on_any_day(rule, after_unix_ms)
    zone = find_zone(rule.zone)
    (first_day, last_day) = rule.calendar.bounds
    for _ in range(_DAYS_OFF_MAX):
        if due is None:
            break
        if gap := next(
            (candidate for candidate in rule.calendar.gaps if candidate.covers(due)), None
        ):
            due = _next_on_any_day(rule, gap.last_unix_ms)
            continue
        try:
            day = datetime.fromtimestamp(due // 1000, zone).date()
            if rule.calendar.includes(day):
                return due
            midnight = first_shown(
                zone, datetime.combine(max(first_day, day + timedelta(1)), time())
            )
        except OverflowError, ValueError:  # beyond the year 9999
            break
        due = _next_on_any_day(rule, max(due, midnight * 1000 - 1)) if day < last_day else None
    return None


def previous_due(rule: Rule, before_unix_ms: int) -> int | None:
    """Return the last scheduled time before a given time; None if there is none since 1970.

    It searches with `next_due`, so both agree on calendars and daylight saving time.
    """

    def find_first_after(unix_ms: int) -> int | None:
        due = next_due(rule, unix_ms)
        return due if due is not None and due < before_unix_ms else None

    span_ms = 1_000
    while (candidate := find_first_after(max(-1, before_unix_ms - span_ms))) is None:
        if span_ms > before_unix_ms:
            return None
        span_ms *= 8
    upper_bound = before_unix_ms
    while find_first_after(candidate) is not None:
        middle = (candidate + upper_bound) // 2
        if (later_time := find_first_after(middle)) is None:
            upper_bound = middle
        else:
            candidate = later_time
    return candidate


def unpaused(rule: Rule) -> Rule:
    """Return a copy of a rule without its pauses, so that paused times count as scheduled."""
    if rule.calendar is None or all(gap.kind != "pause" for gap in rule.calendar.gaps):
        return rule
    return with_gaps(rule, (gap for gap in rule.calendar.gaps if gap.kind != "pause"))


def with_gaps(rule: Rule, gaps: Iterable[Gap]) -> Rule:
    """Return the rule with its gaps replaced by `gaps`."""
    calendar = replace(rule.calendar or Calendar(), gaps=tuple(gaps))
    return replace(rule, calendar=None if calendar == Calendar() else calendar)


def late_skips(old: Rule, new: Rule, edited_unix_ms: int) -> tuple[Gap, ...]:
    """Return the skips that an edit added for overdue times; they also apply before the edit."""
    if new.calendar is None or replace(old, calendar=new.calendar) != new:
        return ()
    old_gaps = old.calendar.gaps if old.calendar else ()
    return tuple(
        gap
        for gap in new.calendar.gaps
        if gap.kind == "skip" and gap.last_unix_ms <= edited_unix_ms
        if not any(other.kind == "skip" and other.covers(gap.first_unix_ms) for other in old_gaps)
    )


def is_in_pause(rule: Rule, unix_ms: int) -> bool:
    """Tell whether a time falls within one of the rule's timed pauses."""
    gaps = rule.calendar.gaps if rule.calendar else ()
    return any(gap.kind == "pause" and gap.covers(unix_ms) for gap in gaps)


def interval_start(rule: Rule, due_unix_ms: int) -> int:
    """Return the previous scheduled time, ignoring pauses.

    For a rule's first scheduled time, return the time one interval earlier.
    """
    rule = unpaused(rule)
    # Most intervals are as long as the next one, which cached times confirm without a search.
    guess = max(2 * due_unix_ms - (next_due(rule, due_unix_ms) or due_unix_ms), 0)
    if next_due(rule, guess) == due_unix_ms and next_due(rule, 2 * guess - due_unix_ms) == guess:
        return guess
    previous = previous_due(rule, due_unix_ms)
    return guess if previous is None else previous


def last_skip(rule: Rule, after_unix_ms: int, due_unix_ms: int) -> int:
    """Return the time before a scheduled time if it is skipped and after a bound; otherwise 0."""
    gaps = rule.calendar.gaps if rule.calendar else ()
    skips = [gap for gap in gaps if gap.kind == "skip" and gap.last_unix_ms > after_unix_ms]
    if rule.calendar is None or not skips:
        return 0
    moves = tuple(gap for gap in gaps if gap.kind == "move")
    unstopped_rule = replace(rule, calendar=replace(rule.calendar, gaps=moves))
    previous = previous_due(unstopped_rule, due_unix_ms) or 0
    is_skipped = previous > after_unix_ms and any(gap.covers(previous) for gap in skips)
    return previous if is_skipped else 0


def anchor_of(rule: Every) -> int:
    """Return the first scheduled time of an `Every` rule, ignoring its calendar."""
    if rule.anchor_unix_ms or rule.zone == "UTC":
        return rule.anchor_unix_ms
    return -_standard_offset_s(rule.zone) * 1000 % rule.interval_ms


@lru_cache(maxsize=1024)
def _standard_offset_s(zone: str) -> int:
    # In a fixed year, so that a later change of the law moves no scheduled times.
    seasons = (datetime(2025, month, 1, tzinfo=UTC) for month in (1, 7))
    return min(offset_at(find_zone(zone), int(moment.timestamp())) for moment in seasons)


def _next_on_any_day(rule: Rule, after_unix_ms: int) -> int | None:
    """Return a rule's next scheduled time, ignoring its calendar; None if there is none."""
    match rule:
        case Once():
            return rule.at_unix_ms if rule.at_unix_ms > after_unix_ms else None
        case Every():
            anchor_unix_ms = anchor_of(rule)
            steps = (after_unix_ms - anchor_unix_ms) // rule.interval_ms + 1
            return anchor_unix_ms + max(0, steps) * rule.interval_ms
        case Cron():
            due_s = _next_cron_second(rule.line, rule.zone, after_unix_ms // 1000)
            return None if due_s is None else due_s * 1000
        case Recurring():
            return _next_recurrence(rule, after_unix_ms)


def _next_recurrence(rule: Recurring, after_unix_ms: int) -> int | None:
    zone = find_zone(rule.zone)
    with suppress(OverflowError, ValueError):  # beyond the year 9999
        after_s = after_unix_ms // 1000
        for wall in local_times(rule, wall_at(after_s, offset_at(zone, after_s))):
            if (due_s := first_shown(zone, wall)) > after_s:
                return due_s * 1000
    return None


def dues(rule: Rule, after_unix_ms: int, until_unix_ms: int) -> Iterator[int]:
    """Yield the scheduled times after one time, up to and including another, in order."""
    if until_unix_ms <= after_unix_ms:
        return
    due = next_due(rule, after_unix_ms)
    while due is not None and due <= until_unix_ms:
        yield due
        due = next_due(rule, due)


def count_due_times(rule: Rule, after_unix_ms: int, until_unix_ms: int) -> int:
    """Return the number of scheduled times after one time, up to and including another.

    For a cron line or a calendar, it is at most `COUNT_MAX`, which then means "at least so many".
    """
    if isinstance(rule, Every) and rule.calendar is None:
        first = next_due(rule, after_unix_ms)
        assert first is not None
        return max(0, (until_unix_ms - first) // rule.interval_ms + 1)
    return sum(1 for _ in islice(dues(rule, after_unix_ms, until_unix_ms), COUNT_MAX))


class Jittered(Protocol):
    """What the jitter of a schedule depends on."""

    @property
    def name(self) -> str:
        """The schedule's name."""

    @property
    def rule(self) -> Rule:
        """The schedule's rule."""

    @property
    def jitter_ms(self) -> int:
        """The longest delay that jitter may add to a run."""


def jittered_unix_ms(schedule: Jittered, due_unix_ms: int) -> int:
    """Return when the run for a scheduled time starts, including its jitter.

    The result is deterministic, and always before the next scheduled time.
    """
    if not schedule.jitter_ms:
        return due_unix_ms
    next_unix_ms = next_due(schedule.rule, due_unix_ms)
    max_jitter_ms = schedule.jitter_ms
    if next_unix_ms is not None:
        max_jitter_ms = min(max_jitter_ms, next_unix_ms - due_unix_ms - 1)
    # Not `hash` or a random number: every steward must find the same time.
    digest = blake2b(f"{schedule.name}/{due_unix_ms}".encode(), digest_size=8).digest()
    return due_unix_ms + int.from_bytes(digest) % (max_jitter_ms + 1)


# --- cron lines -----------------------------------------------------------------------------------


def _next_cron_second(line: str, zone: str, after_s: int) -> int | None:
    """Return a cron line's next scheduled time in Unix seconds, reusing the last answer.

    Schedules that share a line mostly ask about times between the same two scheduled times.
    """
    range_cache = _get_range_cache(line, zone)
    cached_range = range_cache[0]
    if after_s in cached_range:
        return cached_range.stop
    if (due_s := _compute_next_cron_second(line, zone, after_s)) is not None:
        range_cache[0] = range(after_s, due_s)
    return due_s


@lru_cache(maxsize=REMEMBERED)
def _get_range_cache(line: str, zone: str) -> list[range]:
    """Return a line's one-slot cache: a range of seconds that ends at a scheduled time."""
    return [range(0)]


@lru_cache(maxsize=REMEMBERED)
def _compute_next_cron_second(line: str, zone: str, after_s: int) -> int | None:
    """Return the first due second of a cron line after a given time."""
    line = debian_line(NAMED_LINES.get(line, line))
    find = _next_wildcard_time if _has_time_wildcard(line) else _next_fixed_time
    try:
        return find(line, find_zone(zone), after_s)
    except OverflowError:  # beyond the year 9999
        return None


def _has_time_wildcard(line: str) -> bool:
    """Tell whether a line names steps rather than times of the day."""
    fields = line.split()
    return any(field.startswith("*") for field in fields[: len(fields) - 3])


def _next_wildcard_time(line: str, zone: ZoneInfo, after_s: int) -> int | None:
    """Return the next Unix second of a wildcard line, which follows clock changes."""
    offset = offset_at(zone, after_s)
    while True:
        wall = _next_local_match(line, wall_at(after_s, offset))
        if wall is None:
            return None
        due = instant_of(wall, offset)
        clock_change_s = first_set(zone, after_s + 1, due, offset)
        if clock_change_s is None:
            return due
        # The clock is set before that time: continue from there with the new local time.
        after_s = clock_change_s - 1
        offset = offset_at(zone, clock_change_s)


def _next_fixed_time(line: str, zone: ZoneInfo, after_s: int) -> int | None:
    """Return the next Unix second of a fixed-time line, due once despite clock changes."""
    wall: datetime | None = wall_at(after_s, offset_at(zone, after_s))
    while wall is not None:
        wall = _next_local_match(line, wall)
        if wall is not None and (due := first_shown(zone, wall)) > after_s:
            return due
    return None


@lru_cache(maxsize=REMEMBERED)  # all zones ask what follows the same local scheduled time
def _next_local_match(line: str, wall: datetime) -> datetime | None:
    return next(CronSim(line, wall), None)


# --- times as text --------------------------------------------------------------------------------


def iso(unix_ms: int, zone: str = "UTC") -> str:
    """Return a time in ISO 8601 format, with the offset of the zone."""
    try:
        moment = datetime.fromtimestamp(unix_ms / 1000, UTC).astimezone(find_zone(zone))
    except OverflowError, ValueError, OSError:
        return f"unix time {unix_ms} ms"  # after the year 9999, locally or in UTC
    text = moment.isoformat(timespec="milliseconds" if unix_ms % 1000 else "seconds")
    return text.replace("+00:00", "Z") if zone == "UTC" else text


def parse_time(text: str, zone: str = "UTC") -> int:
    """Return the Unix milliseconds of "2026-11-22T03:00", in `zone` unless the text has an offset.

    Raises:
        Misuse: the text is not a time, or is not in the years 2 to 9999.
    """
    try:
        moment = datetime.fromisoformat(text)
        if moment.year == MINYEAR:  # the day before it, or its time in another zone, may not exist
            raise error_from(ErrorCode.INVALID_OPTION, f"time {text!r} is too far in the past")
        if moment.tzinfo is None:
            whole_seconds = moment.replace(microsecond=0)
            ms = moment.microsecond // 1000
            unix_ms = first_shown(find_zone(zone), whole_seconds) * 1000 + ms
        else:
            unix_ms = round(moment.timestamp() * 1000)
    except ValueError, OverflowError:
        detail = f"time {text!r}: write 2026-11-22T03:00 or 2026-11-22T03:00:00+01:00"
        raise error_from(ErrorCode.INVALID_OPTION, detail) from None
    if unix_ms >= _YEAR_10000_UNIX_MS:
        raise error_from(ErrorCode.INVALID_OPTION, f"time {text!r} is after the year 9999 in UTC")
    return unix_ms
