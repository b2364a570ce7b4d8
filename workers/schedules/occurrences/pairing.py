"""Pairs the occurrences of a schedule with the slots of a new rule.

An occurrence stays in its calendar period, in which the nearest pairs are made first. Only a small
shift crosses into another period: up to three hours, or one day for every slot of a weekly or
rarer rule. Rules with different periods are paired by nearness alone. So is an upcoming occurrence
whose period has no free slot, as when a fortnightly rule changes to the other week.

With `covers`, an occurrence first takes the slot that covers the same dates, wherever that is.

Only occurrences near the present, and those with a skip, a move or a record, are paired. All others
have nothing to carry over.
"""

from collections.abc import Iterator, Set
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from coord.workers.jobs.job import DAY_MS
from coord.workers.schedules.occurrences.calendar_periods import (
    CalendarPeriod,
    common_period,
    follows_days_of_month,
    shifts_by_one_day,
)
from coord.workers.schedules.occurrences.covered_periods import slots_with_same_data
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.occurrences.slots import (
    HOUR_MS,
    is_more_frequent,
    local_day,
    local_ms,
    pattern_of,
    slots_around,
    step_ms,
    upcoming_slots,
)
from coord.workers.schedules.pauses.gaps import gaps_of, is_skipped, moves_of, skipped_dues
from coord.workers.schedules.schedule import (
    Occurrence,
    Once,
    Recurring,
    Rule,
    Schedule,
    ScheduleState,
)
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import dues, is_due

UPCOMING_SLOTS = 3  # are near the present, as are all in the next 24 hours
_CLOSE_MS = 3 * HOUR_MS  # such a shift is the same occurrence even across midnight


class Pair(NamedTuple):
    """An occurrence and its slot under the new rule; None for a side without a partner."""

    old: Occurrence | None
    slot: int | None


def pairs(series: Series, schedule: Schedule) -> list[Pair]:
    """Return what becomes of the occurrences of a series when its schedule is replaced."""
    rule = schedule.rule
    old = pattern_of(series.schedule.rule)
    new = pattern_of(rule)
    if isinstance(old, Once) and isinstance(new, Once) and old != new:
        only = series.of_slot(old.at_unix_ms)
        leftovers = {*_marked(series, rule, series.now_unix_ms)} - {only}  # of earlier rules
        return [Pair(only, new.at_unix_ms), *(Pair(occurrence, None) for occurrence in leftovers)]
    now = series.now_unix_ms
    reach_ms = min(step_ms(old, now), step_ms(new, now))
    since = now - reach_ms
    until = _horizon(old, new, now) if reach_ms else now
    marked = {occurrence.id: occurrence for occurrence in _marked(series, rule, since)}
    spans = [(since, until)]
    for occurrence in marked.values():
        spans += [(time, time) for time in {occurrence.slot_unix_ms, occurrence.due_unix_ms}]
    # With the neighbours, which compete for the same slots.
    margin_ms = 2 * reach_ms + (DAY_MS if reach_ms and old.zone != new.zone else 0)
    old_slots = slots_around(old, spans, margin_ms)
    candidates = {
        occurrence.id: occurrence for occurrence in map(series.of_slot, old_slots)
    } | marked
    if old == new:
        matched = [
            Pair(
                occurrence,
                occurrence.slot_unix_ms if occurrence.slot_unix_ms in old_slots else None,
            )
            for occurrence in candidates.values()
        ]
    else:
        if last_run := _run_before_start(series, new):
            candidates.setdefault(last_run.id, last_run)
        matcher = _Matcher(series, new, old_slots, reach_ms, now)
        new_slots = slots_around(new, spans, margin_ms)
        same_data = slots_with_same_data(series.schedule, old_slots, schedule, new_slots)
        matched = matcher.match(candidates, new_slots, same_data)

    def is_wanted(pair: Pair) -> bool:
        times = [time for time in (pair.old and pair.old.slot_unix_ms, pair.slot) if time]
        is_near = max(times, default=0) > since and min(times, default=0) <= until
        return is_near or (pair.old is not None and pair.old.id in marked)

    return list(filter(is_wanted, matched))


def scheduled_time(series: Series, due: int) -> int:
    """Return the scheduled time of the occurrence that a run for a past time would send.

    The two differ if the occurrence has moved, or if a backfill applies a rule to a day on which
    the schedule had another rule.
    """
    if moved := series.moved_to(due):
        return moved
    versions = [edit.schedule for edit in series.edits if edit.schedule]
    if not versions or series.exists(due):
        return series.original_time(due)
    if recorded := series.ledger.of_former_time(due):
        return recorded.due_unix_ms
    then = series.version_at(due) or versions[0]
    old = pattern_of(then.rule)
    patterns = (pattern_of(version.rule) for version in reversed(versions))
    new = next((pattern for pattern in patterns if is_due(pattern, due)), old)
    reach_ms = 0 if old == new else min(step_ms(old, due), step_ms(new, due))
    if not reach_ms:
        return due
    plain = Series(replace(then, rule=old), ScheduleState(0), (), (), 0)
    old_slots = slots_around(old, [(due, due)], 2 * reach_ms)
    candidates = {slot: plain.at(slot) for slot in old_slots}
    matcher = _Matcher(plain, new, old_slots, reach_ms, due)
    for occurrence, slot in matcher.match(
        candidates, slots_around(new, [(due, due)], 2 * reach_ms)
    ):
        if occurrence and slot == due:
            current = series.ledger.of_former_time(occurrence.due_unix_ms) or occurrence
            if series.exists(current.due_unix_ms):
                return current.due_unix_ms
    return due


class _Matcher:
    def __init__(
        self, series: Series, rule: Rule, old_slots: Set[int], reach_ms: int, at_unix_ms: int
    ) -> None:
        self._series = series
        self._rule = rule
        self._zone = rule.zone
        self._old_slots = old_slots
        self._reach_ms = reach_ms
        old = series.schedule.rule
        self._period = common_period(old, rule, at_unix_ms)
        is_weekly_or_rarer = self._period not in (None, CalendarPeriod.DAY)
        self._is_day_shift = is_weekly_or_rarer and shifts_by_one_day(old, rule, at_unix_ms)
        self._is_several_times_a_month = self._period is CalendarPeriod.WEEK and all(
            follows_days_of_month(version, at_unix_ms) for version in (old, rule)
        )

    def match(
        self,
        candidates: dict[int, Occurrence],
        slots: Set[int],
        preferred: Set[tuple[int, int]] = frozenset(),
    ) -> list[Pair]:
        """Pair occurrences with slots. The `preferred` pairs of old and new slots come first."""
        ranked = sorted(
            (rank, occurrence.id, slot)
            for occurrence in candidates.values()
            for slot in slots
            if (rank := self._rank(occurrence, slot, preferred))
        )
        partners: dict[int, int] = {}
        free = set(slots)
        for _, identity, slot in ranked:
            if identity not in partners and slot in free:
                partners[identity] = slot
                free.remove(slot)
        paired = [
            Pair(occurrence, partners.get(occurrence.id)) for occurrence in candidates.values()
        ]
        return paired + [Pair(None, slot) for slot in free]

    def _rank(
        self, occurrence: Occurrence, slot: int, preferred: Set[tuple[int, int]]
    ) -> tuple[int, ...]:
        """Return how well a slot fits an occurrence, lowest first; () if it is too far away."""
        rule = self._series.schedule.rule
        was = occurrence.slot_unix_ms
        is_moved = was in self._series.moves or Gap.skip(was) in self._series.spent_gaps
        is_leftover = was not in self._old_slots  # an earlier edit gave it no slot
        if is_moved and slot == occurrence.due_unix_ms and slot not in self._old_slots:
            return (0,)
        if slot == was and (not is_leftover or is_moved or is_skipped(rule, was)):
            return 1, 0
        if (was, slot) in preferred:
            return 1, 1
        distance_ms = abs(slot - was)
        old_day = local_day(was, rule.zone)
        new_day = local_day(slot, self._zone)
        days = 0
        leaves_period = False
        if distance_ms > _CLOSE_MS:
            days = abs(new_day - old_day)
            distance_ms = abs(local_ms(slot, self._zone) - local_ms(was, rule.zone))
            leaves_period = not self._is_same_period(old_day, new_day)
        if leaves_period and not self._may_leave_period(occurrence, slot):
            return ()
        if slot != was and distance_ms >= self._reach_ms:
            return ()
        loses_run = False
        if slot > self._series.now_unix_ms and self._series.has_started(occurrence.due_unix_ms):
            # This pair would prevent a run. A more frequent rule must still get all runs of each
            # day, and a daily load must not miss a date.
            loses_run = self._is_more_frequent
            is_daily_load = self._series.is_load and self._reach_ms <= DAY_MS
            if new_day != old_day and (loses_run or is_daily_load):
                return ()
        # Of two equally near slots, it returns to its original one, or else takes the later.
        tie_breakers = slot != occurrence.id, slot < was
        return 2, leaves_period, is_leftover, days, loses_run, distance_ms, *tie_breakers

    @cached_property
    def _is_more_frequent(self) -> bool:
        return is_more_frequent(self._rule, self._series.schedule.rule, self._series.now_unix_ms)

    def _may_leave_period(self, occurrence: Occurrence, slot: int) -> bool:
        """Tell whether an occurrence may take a slot that no occurrence of that period needs."""
        now = self._series.now_unix_ms
        is_upcoming = max(occurrence.slot_unix_ms, occurrence.due_unix_ms) > now
        return is_upcoming and slot > now and self._reach_ms > DAY_MS

    def _is_same_period(self, old_day: int, new_day: int) -> bool:
        if self._period is None:
            return True
        if self._is_day_shift:
            return abs(new_day - old_day) <= 1
        if self._is_several_times_a_month:  # the start of a week means nothing to such rules
            month = CalendarPeriod.MONTH
            is_near = abs(new_day - old_day) < CalendarPeriod.WEEK
            return is_near and month.first_day(old_day) == month.first_day(new_day)
        return self._period.first_day(old_day) == self._period.first_day(new_day)


def _marked(series: Series, rule: Rule, since_unix_ms: int) -> Iterator[Occurrence]:
    """Yield the occurrences that have something to carry over, however far ahead they are."""
    old = series.schedule.rule
    for record in series.ledger.by_due.values():
        is_current = max(record.slot_unix_ms, record.due_unix_ms) > since_unix_ms
        if is_current and series.exists(record.due_unix_ms):
            yield series.at(record.due_unix_ms)
    for due in skipped_dues(old, series.now_unix_ms):
        yield series.at(series.spent_gaps.get(Gap.skip(due), due))
    slots = {slot for slot, _ in moves_of(rule).items() - series.moves.items()}
    for gap in gaps_of(old):
        if gap.kind == "move" and gap.end_unix_ms > since_unix_ms:
            slots.add(gap.first_unix_ms)
    if pattern_of(old) != pattern_of(rule):
        slots &= series.moves.keys()  # the others are slots of the new rule
    yield from map(series.of_slot, slots)


def _run_before_start(series: Series, new: Rule) -> Occurrence | None:
    """Return the last occurrence if it ran before the first date of the current rule.

    That rule has no slot for it, but a new rule with an earlier first date may have one.
    """
    old = pattern_of(series.schedule.rule)
    now = series.now_unix_ms
    if not isinstance(old, Recurring) or any(dues(old, 0, now)):
        return None
    due = series.latest_due() if common_period(old, new, now) else None
    return series.at(due) if due and series.has_started(due) else None


def _horizon(old: Rule, new: Rule, now_unix_ms: int) -> int:
    upcoming = (upcoming_slots(rule, now_unix_ms, UPCOMING_SLOTS) for rule in (old, new))
    return max(now_unix_ms + DAY_MS, min((slots[-1] for slots in upcoming if slots), default=0))
