"""Pairs the occurrences of a schedule with the times of a new rule, nearest pairs first.

A "slot" is a time that a rule names, before its calendar, skips and moves apply. Only occurrences
near the present, and those with a skip, a move or a record, are paired. All others have nothing to
carry over.
"""

from collections.abc import Iterable, Iterator, Set
from functools import cached_property, lru_cache
from itertools import islice, pairwise
from typing import NamedTuple

from msgspec.structs import replace

from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.job import DAY_MS
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.gaps import gaps_of, is_skipped, moves_of, skipped_dues
from coord.workers.schedules.schedule import Occurrence, Once, Rule, ScheduleState
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import dues, find_zone, is_due, offset_at

HOUR_MS = 3_600_000
UPCOMING_SLOTS = 3  # are near the present, as are all in the next 24 hours
_CLOSE_MS = 3 * HOUR_MS  # such a shift is the same occurrence even across midnight
_STEPS_SAMPLED = 8
_FREQUENCY_STEPS = 30
_FREQUENCY_TOLERANCE = 0.9  # months and weekends make equally frequent rules differ slightly
_SLOTS_MAX = 200  # around one time


class Pair(NamedTuple):
    """An occurrence and its slot under the new rule; None for a side without a partner."""

    old: Occurrence | None
    slot: int | None


def pattern_of(rule: Rule) -> Rule:
    """Return the rule whose due times are the slots of another."""
    return replace(rule, calendar=None)


def step_ms(rule: Rule, now_unix_ms: int) -> int:
    """Return the longest local time between the next slots; 0 if they come more than hourly."""
    slots = _upcoming(pattern_of(rule), now_unix_ms, _STEPS_SAMPLED + 1)
    if len(slots) < 2:
        return DAY_MS
    if slots[-1] - slots[0] < (len(slots) - 1) * HOUR_MS:
        return 0
    return max(last - first for first, last in pairwise(_wall(slot, rule.zone) for slot in slots))


def local_day(unix_ms: int, zone: str) -> int:
    """Return the number of the day that a time has in a zone."""
    return _wall(unix_ms, zone) // DAY_MS


def pairs(series: Series, rule: Rule) -> list[Pair]:
    """Return what becomes of the occurrences of a series under another rule."""
    old = pattern_of(series.schedule.rule)
    new = pattern_of(rule)
    if isinstance(old, Once) and isinstance(new, Once) and old != new:
        only = series.of_slot(old.at_unix_ms)
        leftovers = {*_marked(series, rule, series.now_unix_ms)} - {only}  # of earlier rules
        return [Pair(only, new.at_unix_ms), *(Pair(found, None) for found in leftovers)]
    now = series.now_unix_ms
    reach_ms = min(step_ms(old, now), step_ms(new, now))
    since = now - reach_ms
    until = _horizon(old, new, now) if reach_ms else now
    marked = {found.id: found for found in _marked(series, rule, since)}
    spans = [(since, until)]
    for found in marked.values():
        spans += [(time, time) for time in {found.slot_unix_ms, found.due_unix_ms}]
    # With the neighbours, which compete for the same slots.
    margin_ms = 2 * reach_ms + (DAY_MS if reach_ms and old.zone != new.zone else 0)
    old_slots = _slots(old, spans, margin_ms)
    candidates = {found.id: found for found in map(series.of_slot, old_slots)} | marked
    if old == new:
        matched = [
            Pair(found, found.slot_unix_ms if found.slot_unix_ms in old_slots else None)
            for found in candidates.values()
        ]
    else:
        matcher = _Matcher(series, new, old_slots, reach_ms)
        matched = matcher.match(candidates, _slots(new, spans, margin_ms))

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
    old_slots = _slots(old, [(due, due)], 2 * reach_ms)
    candidates = {slot: plain.at(slot) for slot in old_slots}
    matcher = _Matcher(plain, new, old_slots, reach_ms)
    for found, slot in matcher.match(candidates, _slots(new, [(due, due)], 2 * reach_ms)):
        if found and slot == due:
            current = series.ledger.of_former_time(found.due_unix_ms) or found
            if series.exists(current.due_unix_ms):
                return current.due_unix_ms
    return due


class _Matcher:
    def __init__(self, series: Series, rule: Rule, old_slots: Set[int], reach_ms: int) -> None:
        self._series = series
        self._rule = rule
        self._zone = rule.zone
        self._old_slots = old_slots
        self._reach_ms = reach_ms

    def match(self, candidates: dict[int, Occurrence], slots: Set[int]) -> list[Pair]:
        ranked = sorted(
            (rank, found.id, slot)
            for found in candidates.values()
            for slot in slots
            if (rank := self._rank(found, slot))
        )
        partners: dict[int, int] = {}
        free = set(slots)
        for _, identity, slot in ranked:
            if identity not in partners and slot in free:
                partners[identity] = slot
                free.remove(slot)
        paired = [Pair(found, partners.get(found.id)) for found in candidates.values()]
        return paired + [Pair(None, slot) for slot in free]

    def _rank(self, found: Occurrence, slot: int) -> tuple[int, ...]:
        """Return how well a slot fits an occurrence, lowest first; () if it is too far away."""
        rule = self._series.schedule.rule
        was = found.slot_unix_ms
        is_moved = was in self._series.moves or Gap.skip(was) in self._series.spent_gaps
        is_leftover = was not in self._old_slots  # an earlier edit gave it no slot
        if is_moved and slot == found.due_unix_ms and slot not in self._old_slots:
            return (0,)
        if slot == was and (not is_leftover or is_moved or is_skipped(rule, was)):
            return (1,)
        distance_ms = abs(slot - was)
        days = 0
        if distance_ms > _CLOSE_MS:
            distance_ms = abs(_wall(slot, self._zone) - _wall(was, rule.zone))
            days = abs(local_day(slot, self._zone) - local_day(was, rule.zone))
        if slot != was and distance_ms >= self._reach_ms:
            return ()
        loses_run = False
        if slot > self._series.now_unix_ms and self._series.has_started(found.due_unix_ms):
            # This pair would prevent a run. A more frequent rule must still get all runs of each
            # day, and a daily load must not miss a date.
            loses_run = self._is_more_frequent
            is_daily_load = self._series.is_load and self._reach_ms <= DAY_MS
            is_other_day = local_day(slot, self._zone) != local_day(was, rule.zone)
            if is_other_day and (loses_run or is_daily_load):
                return ()
        # Of two equally near slots, it returns to its original one, or else takes the later.
        return 2, is_leftover, days, loses_run, distance_ms, slot != found.id, slot < was

    @cached_property
    def _is_more_frequent(self) -> bool:
        now = self._series.now_unix_ms
        old_ms = _sample_ms(pattern_of(self._series.schedule.rule), now)
        return _sample_ms(self._rule, now) < old_ms * _FREQUENCY_TOLERANCE


def _sample_ms(pattern: Rule, now_unix_ms: int) -> int:
    """Return how long a rule takes for a fixed number of runs."""
    slots = _upcoming(pattern, now_unix_ms, _FREQUENCY_STEPS + 1)
    return slots[-1] - slots[0] if len(slots) > _FREQUENCY_STEPS else UNIX_MS_MAX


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


def _horizon(old: Rule, new: Rule, now_unix_ms: int) -> int:
    upcoming = (_upcoming(rule, now_unix_ms, UPCOMING_SLOTS) for rule in (old, new))
    return max(now_unix_ms + DAY_MS, min((slots[-1] for slots in upcoming if slots), default=0))


def _upcoming(pattern: Rule, now_unix_ms: int, count: int) -> list[int]:
    return list(islice(dues(pattern, now_unix_ms, UNIX_MS_MAX), count))


def _slots(pattern: Rule, spans: Iterable[tuple[int, int]], margin_ms: int) -> set[int]:
    found: set[int] = set()
    for first, last in spans:
        found.update(islice(dues(pattern, first - 1, last + margin_ms), _SLOTS_MAX))
        found.update(islice(dues(pattern, max(first - margin_ms, 0), first), _SLOTS_MAX))
    return found


@lru_cache(maxsize=4096)
def _wall(unix_ms: int, zone: str) -> int:
    """Return a local time as milliseconds, in which every day has 24 hours."""
    representable_ms = min(unix_ms, UNIX_MS_MAX - 2 * DAY_MS)
    return unix_ms + 1000 * offset_at(find_zone(zone), representable_ms // 1000)
