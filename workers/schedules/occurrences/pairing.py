"""Pairs the occurrences of a schedule with the slots of a new rule.

A slot is a time that a rule names. When a daily rule changes from 09:00 to 11:00, today's
occurrence is paired with the slot at 11:00. The pair tells `carried_gaps` that 11:00 must not run
if 09:00 has already run or was skipped.

An occurrence stays in its calendar period, in which the nearest pairs are made first. Only a small
shift crosses into another period: up to three hours, or one day for every slot of a weekly or rarer
rule. Rules with different periods are paired by distance alone. So is an upcoming occurrence whose
period has no free slot, as when a fortnightly rule changes to the other week. With `covers`, an
occurrence first takes the slot that covers the same dates, at any distance. `_Matcher._rank_pair`
has the exact order.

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
from coord.workers.schedules.pauses.gaps import gaps_of, is_skipped, moves_of, skipped_due_times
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

# This many upcoming slots count as near the present, as do all slots in the next 24 hours.
UPCOMING_SLOTS = 3
_CLOSE_MS = 3 * HOUR_MS  # a shift up to this long keeps the occurrence, even across midnight


class Pair(NamedTuple):
    """An occurrence and its slot under the new rule; None for a side without a partner."""

    old: Occurrence | None
    slot: int | None


def pair_occurrences(series: Series, schedule: Schedule) -> list[Pair]:
    """Pair the occurrences of a series with the slots of the schedule that replaces it."""
    new_rule = schedule.rule
    old_pattern = pattern_of(series.schedule.rule)
    new_pattern = pattern_of(new_rule)
    if (
        isinstance(old_pattern, Once)
        and isinstance(new_pattern, Once)
        and old_pattern != new_pattern
    ):
        only_occurrence = series.of_slot(old_pattern.at_unix_ms)
        leftovers = {*_find_marked_occurrences(series, new_rule, series.now_unix_ms)} - {
            only_occurrence
        }  # of earlier rules
        return [
            Pair(only_occurrence, new_pattern.at_unix_ms),
            *(Pair(occurrence, None) for occurrence in leftovers),
        ]
    now = series.now_unix_ms
    # An occurrence may shift by less than one step of the more frequent rule. The reach is 0 for
    # rules that run more than hourly, whose occurrences are not paired by distance.
    reach_ms = min(step_ms(old_pattern, now), step_ms(new_pattern, now))
    since = now - reach_ms
    until = _pairing_horizon(old_pattern, new_pattern, now) if reach_ms else now
    marked_by_id = {
        occurrence.id: occurrence
        for occurrence in _find_marked_occurrences(series, new_rule, since)
    }
    # Collect the candidates: the occurrences near the present, and around each marked one.
    spans = [(since, until)]
    for occurrence in marked_by_id.values():
        spans += [(time, time) for time in {occurrence.slot_unix_ms, occurrence.due_unix_ms}]
    # Include the neighbouring occurrences, because they compete for the same slots.
    margin_ms = 2 * reach_ms + (DAY_MS if reach_ms and old_pattern.zone != new_pattern.zone else 0)
    old_slots = slots_around(old_pattern, spans, margin_ms)
    candidates = {
        occurrence.id: occurrence for occurrence in map(series.of_slot, old_slots)
    } | marked_by_id
    if old_pattern == new_pattern:
        matched_pairs = [
            Pair(
                occurrence,
                occurrence.slot_unix_ms if occurrence.slot_unix_ms in old_slots else None,
            )
            for occurrence in candidates.values()
        ]
    else:
        if last_run := _find_run_before_start(series, new_pattern):
            candidates.setdefault(last_run.id, last_run)
        matcher = _Matcher(series, new_pattern, old_slots, reach_ms, now)
        new_slots = slots_around(new_pattern, spans, margin_ms)
        same_data = slots_with_same_data(series.schedule, old_slots, schedule, new_slots)
        matched_pairs = matcher.match(candidates, new_slots, same_data)

    def is_near_or_marked(pair: Pair) -> bool:
        times = [time for time in (pair.old and pair.old.slot_unix_ms, pair.slot) if time]
        is_near = max(times, default=0) > since and min(times, default=0) <= until
        return is_near or (pair.old is not None and pair.old.id in marked_by_id)

    return list(filter(is_near_or_marked, matched_pairs))


def scheduled_time(series: Series, due: int) -> int:
    """Return the scheduled time of the occurrence that a run for a past time would send.

    The two differ if the occurrence has moved, or if a backfill applies a rule to a day on which
    the schedule had another rule.
    """
    if moved_to := series.moved_to(due):
        return moved_to
    versions = [edit.schedule for edit in series.edits if edit.schedule]
    if not versions or series.exists(due):
        return series.original_time(due)
    if record := series.identities.of_former_time(due):
        return record.due_unix_ms
    # No edit has recorded this time. Pair the rule that applied then with the newest rule that
    # names the time, as an edit would have done.
    version_at_due = series.version_at(due) or versions[0]
    old_pattern = pattern_of(version_at_due.rule)
    patterns = (pattern_of(version.rule) for version in reversed(versions))
    new_pattern = next((pattern for pattern in patterns if is_due(pattern, due)), old_pattern)
    reach_ms = (
        0
        if old_pattern == new_pattern
        else min(step_ms(old_pattern, due), step_ms(new_pattern, due))
    )
    if not reach_ms:
        return due
    series_without_history = Series(
        replace(version_at_due, rule=old_pattern), ScheduleState(0), (), (), 0
    )
    old_slots = slots_around(old_pattern, [(due, due)], 2 * reach_ms)
    candidates = {slot: series_without_history.at(slot) for slot in old_slots}
    matcher = _Matcher(series_without_history, new_pattern, old_slots, reach_ms, due)
    for occurrence, slot in matcher.match(
        candidates, slots_around(new_pattern, [(due, due)], 2 * reach_ms)
    ):
        if occurrence and slot == due:
            current_occurrence = (
                series.identities.of_former_time(occurrence.due_unix_ms) or occurrence
            )
            if series.exists(current_occurrence.due_unix_ms):
                return current_occurrence.due_unix_ms
    return due


class _Matcher:
    """Assigns the occurrences of a series to the slots of a new rule, best pair first.

    `reach_ms` is the exclusive limit for a shift. The rules are sampled from `at_unix_ms` on to
    determine their calendar period.
    """

    def __init__(
        self, series: Series, rule: Rule, old_slots: Set[int], reach_ms: int, at_unix_ms: int
    ) -> None:
        self._series = series
        self._rule = rule
        self._zone = rule.zone
        self._old_slots = old_slots
        self._reach_ms = reach_ms
        old_rule = series.schedule.rule
        self._period = common_period(old_rule, rule, at_unix_ms)
        is_weekly_or_rarer = self._period not in (None, CalendarPeriod.DAY)
        self._is_day_shift = is_weekly_or_rarer and shifts_by_one_day(old_rule, rule, at_unix_ms)
        self._is_several_times_a_month = self._period is CalendarPeriod.WEEK and all(
            follows_days_of_month(version, at_unix_ms) for version in (old_rule, rule)
        )

    def match(
        self,
        candidates: dict[int, Occurrence],
        slots: Set[int],
        preferred: Set[tuple[int, int]] = frozenset(),
    ) -> list[Pair]:
        """Pair occurrences with slots greedily, and list those left over with None.

        Args:
            candidates: the occurrences, by identity.
            slots: the slots of the new rule.
            preferred: pairs of an old and a new slot that take precedence over nearer pairs.
        """
        ranked_pairs = sorted(
            (rank, occurrence.id, slot)
            for occurrence in candidates.values()
            for slot in slots
            if (rank := self._rank_pair(occurrence, slot, preferred))
        )
        slot_by_identity: dict[int, int] = {}
        free_slots = set(slots)
        for _, identity, slot in ranked_pairs:
            if identity not in slot_by_identity and slot in free_slots:
                slot_by_identity[identity] = slot
                free_slots.remove(slot)
        paired = [
            Pair(occurrence, slot_by_identity.get(occurrence.id))
            for occurrence in candidates.values()
        ]
        return paired + [Pair(None, slot) for slot in free_slots]

    def _rank_pair(
        self, occurrence: Occurrence, slot: int, preferred: Set[tuple[int, int]]
    ) -> tuple[int, ...]:
        """Return the sort key of a possible pair, lowest first; () if the pair is not allowed.

        From best to worst, an occurrence takes:

        1. a new slot at exactly the time to which the occurrence was moved;
        2. the slot that it already has;
        3. its `preferred` slot;
        4. any other slot within reach. A pair is better if, in this order, it stays in the calendar
           period, its occurrence has a slot in the old rule, it is fewer days apart, it suppresses
           no run of a more frequent rule, and it is closer in time.
        """
        old_rule = self._series.schedule.rule
        old_slot = occurrence.slot_unix_ms
        is_moved = old_slot in self._series.moves or Gap.skip(old_slot) in self._series.spent_gaps
        is_leftover = old_slot not in self._old_slots  # an earlier edit gave it no slot
        if is_moved and slot == occurrence.due_unix_ms and slot not in self._old_slots:
            return (0,)
        if slot == old_slot and (not is_leftover or is_moved or is_skipped(old_rule, old_slot)):
            return 1, 0
        if (old_slot, slot) in preferred:
            return 1, 1
        distance_ms = abs(slot - old_slot)
        old_day = local_day(old_slot, old_rule.zone)
        new_day = local_day(slot, self._zone)
        days_apart = 0
        leaves_period = False
        if distance_ms > _CLOSE_MS:
            days_apart = abs(new_day - old_day)
            distance_ms = abs(local_ms(slot, self._zone) - local_ms(old_slot, old_rule.zone))
            leaves_period = not self._is_same_period(old_day, new_day)
        if leaves_period and not self._may_leave_period(occurrence, slot):
            return ()
        if slot != old_slot and distance_ms >= self._reach_ms:
            return ()
        loses_run = False
        if slot > self._series.now_unix_ms and self._series.has_started(occurrence.due_unix_ms):
            # This pair would prevent a run. A more frequent rule must still get all runs of each
            # day, and a daily load must not miss a date.
            loses_run = self._is_more_frequent
            is_daily_load = self._series.is_load and self._reach_ms <= DAY_MS
            if new_day != old_day and (loses_run or is_daily_load):
                return ()
        # Of two equally near slots, prefer the occurrence's original time, and then the later slot.
        tie_breakers = slot != occurrence.id, slot < old_slot
        return 2, leaves_period, is_leftover, days_apart, loses_run, distance_ms, *tie_breakers

    @cached_property
    def _is_more_frequent(self) -> bool:
        """Whether the new rule runs clearly more often than the old rule."""
        return is_more_frequent(self._rule, self._series.schedule.rule, self._series.now_unix_ms)

    def _may_leave_period(self, occurrence: Occurrence, slot: int) -> bool:
        """Tell whether an occurrence may take a spare slot in another calendar period."""
        now = self._series.now_unix_ms
        is_upcoming = max(occurrence.slot_unix_ms, occurrence.due_unix_ms) > now
        return is_upcoming and slot > now and self._reach_ms > DAY_MS

    def _is_same_period(self, old_day: int, new_day: int) -> bool:
        """Tell whether a shift between two local days counts as staying in one period."""
        if self._period is None:
            return True
        if self._is_day_shift:
            return abs(new_day - old_day) <= 1
        if self._is_several_times_a_month:  # the start of a week means nothing to such rules
            month = CalendarPeriod.MONTH
            is_near = abs(new_day - old_day) < CalendarPeriod.WEEK
            return is_near and month.first_day(old_day) == month.first_day(new_day)
        return self._period.first_day(old_day) == self._period.first_day(new_day)


def _find_marked_occurrences(
    series: Series, new_rule: Rule, since_unix_ms: int
) -> Iterator[Occurrence]:
    """Yield the "marked" occurrences: those with a skip, a move or a record, however far ahead."""
    old_rule = series.schedule.rule
    for record in series.identities.by_due.values():
        is_current = max(record.slot_unix_ms, record.due_unix_ms) > since_unix_ms
        if is_current and series.exists(record.due_unix_ms):
            yield series.at(record.due_unix_ms)
    for due in skipped_due_times(old_rule, series.now_unix_ms):
        yield series.at(series.spent_gaps.get(Gap.skip(due), due))
    slots = {slot for slot, _ in moves_of(new_rule).items() - series.moves.items()}
    for gap in gaps_of(old_rule):
        if gap.kind == "move" and gap.end_unix_ms > since_unix_ms:
            slots.add(gap.first_unix_ms)
    if pattern_of(old_rule) != pattern_of(new_rule):
        slots &= series.moves.keys()  # the others are slots of the new rule
    yield from map(series.of_slot, slots)


def _find_run_before_start(series: Series, new_rule: Rule) -> Occurrence | None:
    """Return the last occurrence if it ran before the first date of the current rule.

    That rule has no slot for it, but a new rule with an earlier first date may have one.
    """
    old_pattern = pattern_of(series.schedule.rule)
    now = series.now_unix_ms
    if not isinstance(old_pattern, Recurring) or any(dues(old_pattern, 0, now)):
        return None
    due = series.latest_due() if common_period(old_pattern, new_rule, now) else None
    return series.at(due) if due and series.has_started(due) else None


def _pairing_horizon(old: Rule, new: Rule, now_unix_ms: int) -> int:
    """Return the latest time that counts as near the present; see `UPCOMING_SLOTS`."""
    upcoming = (upcoming_slots(rule, now_unix_ms, UPCOMING_SLOTS) for rule in (old, new))
    return max(now_unix_ms + DAY_MS, min((slots[-1] for slots in upcoming if slots), default=0))
