"""Carries the runs, skips and moves of occurrences over to the rule that an edit stores.

An occurrence that was moved individually stays on that day, and takes the new time of day unless it
was given its own. A one-time schedule always takes the new time. If the edit excludes that day, the
occurrence is skipped until it is restored.

An occurrence that has no time under the new rule is listed as `missed`, or as `skipped` if its day
is excluded. No data interval is lost when an occurrence does not run again, because the next
interval begins at its original time.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec.structs import replace

from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.occurrences.calendar_periods import is_much_later
from coord.workers.schedules.occurrences.covered_periods import slots_with_same_data
from coord.workers.schedules.occurrences.pairing import Pair
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.occurrences.slots import local_day
from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.schedule import Occurrence, Once, Rule, Schedule
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import is_due, with_gaps
from coord.workers.timetable.zones import find_zone, first_shown


def carry_gaps(
    series: Series, new: Schedule, paired: Sequence[Pair], *, next_period: bool | None
) -> Schedule:
    """Return `new` with skips and moves transferred to the new slots of their occurrences.

    A slot is a time that a rule names. A gap is a skip, move or pause that is stored in a rule.

    An occurrence that has already started gets a move from its new slot back to the time of its
    run, which prevents a second run. See `reschedule` for the exceptions and for `next_period`.
    """
    old_rule = series.schedule.rule
    now = series.now_unix_ms
    rule_with_shared_gaps = with_gaps(
        old_rule, (gap for gap in gaps.gaps_of(old_rule) if gap in gaps.gaps_of(new.rule))
    )
    move_targets = set(gaps.moves_of(new.rule).values())
    obsolete_gaps: set[Gap] = set()
    added_gaps: list[Gap] = []
    # For each occurrence whose slot changes, collect the gaps to remove and the gaps to add.
    for occurrence, slot in paired:
        if occurrence is None or slot is None or slot == occurrence.slot_unix_ms:
            continue
        due = occurrence.due_unix_ms
        old_slot = occurrence.slot_unix_ms
        has_started = series.has_started(due)
        is_skipped = gaps.is_skipped(rule_with_shared_gaps, due) and not has_started
        obsolete_gaps.add(Gap.move(old_slot, due))
        obsolete_gaps.update(gap for gap, run_time in series.spent_gaps.items() if run_time == due)
        if is_skipped and due > now:
            obsolete_gaps.add(Gap.skip(due))
        if gets_new_date(series, occurrence, new.rule) or max(slot, due) <= now:
            continue
        new_due = slot
        if has_started:
            runs_again = _should_run_again(series, occurrence, new, slot, next_period=next_period)
            new_due = slot if runs_again else due
        elif old_slot in series.moves and due in move_targets and max(old_slot, due) > now:
            new_due = _retime_move(series, occurrence, new.rule, slot)
            if new_due in move_targets:
                new_due = due
            move_targets.add(new_due)
        if new.covers and new_due <= now < due:
            new_due = due  # no later run would process the period of a missed one
        if new_due != slot:
            added_gaps.append(Gap.move(slot, new_due))
        if is_skipped:
            added_gaps.append(Gap.skip(new_due))
    # Rebuild the gaps: the old ones that still apply, those of the edit, and the transferred ones.
    shared_gaps = gaps.gaps_of(gaps.with_exact_skips(rule_with_shared_gaps, now))
    gaps_from_edit = [
        gap for gap in gaps.gaps_of(new.rule) if gap not in gaps.gaps_of(rule_with_shared_gaps)
    ]
    kept_gaps = [gap for gap in shared_gaps if gap not in obsolete_gaps]
    new = replace(new, rule=with_gaps(new.rule, dict.fromkeys([*kept_gaps, *gaps_from_edit])))
    for gap in sorted(
        {*added_gaps} - {*kept_gaps, *gaps_from_edit}, key=lambda gap: gap.first_unix_ms
    ):
        new = gaps.with_added_gap(new, gap, now)
    return new


def skip_excluded_moves(series: Series, new: Schedule) -> Schedule:
    """Return a schedule that skips the occurrences moved to days which this edit excludes."""
    old_rule = series.schedule.rule
    for due in gaps.moves_of(new.rule).values():
        is_newly_excluded = _includes_day(old_rule, due) and not _includes_day(new.rule, due)
        if due > series.now_unix_ms and is_newly_excluded and not gaps.is_skipped(new.rule, due):
            new = gaps.with_added_gap(new, Gap.skip(due), series.now_unix_ms)
    return new


def gets_new_date(series: Series, occurrence: Occurrence, new_rule: Rule) -> bool:
    """Tell whether a one-time schedule gets a new date, which is a request to run on that date.

    The day on which it has run is not new, even if it was sent early or moved there.
    """
    old_rule = series.schedule.rule
    if not (isinstance(old_rule, Once) and isinstance(new_rule, Once)):
        return False
    known_days = {local_day(old_rule.at_unix_ms, old_rule.zone)}
    if series.has_started(occurrence.due_unix_ms):
        known_days.add(local_day(occurrence.due_unix_ms, new_rule.zone))
    return (
        local_day(new_rule.at_unix_ms, new_rule.zone) not in known_days
        and new_rule.at_unix_ms not in series.identities.former_times[occurrence.id]
    )


def _should_run_again(
    series: Series, occurrence: Occurrence, new: Schedule, slot: int, *, next_period: bool | None
) -> bool:
    """Tell whether an occurrence that has started also runs at its new slot."""
    old_slot = occurrence.slot_unix_ms
    # A slot in the future is already suppressed, and stays so by default.
    if next_period is not None or old_slot > series.now_unix_ms:
        return next_period is False
    if slots_with_same_data(series.schedule, [old_slot], new, [slot]):
        return False
    # An earlier edit may have put its slot before the day on which it ran.
    latest = max(old_slot, occurrence.due_unix_ms)
    return is_much_later(series.schedule.rule, latest, new.rule, slot)


def _retime_move(series: Series, occurrence: Occurrence, new_rule: Rule, slot: int) -> int:
    """Return the time of a moved occurrence: on its own day, at the time of day of its new slot.

    An occurrence of a recurring rule that was given its own time of day keeps that time.
    """
    zone = series.schedule.rule.zone
    due = occurrence.due_unix_ms
    moved_to = local_time(due, zone)
    has_own_time = moved_to.time() != local_time(occurrence.slot_unix_ms, zone).time()
    if due <= series.now_unix_ms or (has_own_time and not isinstance(new_rule, Once)):
        return due
    new_local_time = datetime.combine(moved_to.date(), local_time(slot, new_rule.zone).time())
    new_due = 1000 * first_shown(find_zone(new_rule.zone), new_local_time)
    is_taken = new_due != slot and is_due(with_gaps(new_rule, ()), new_due)
    return due if is_taken else new_due


def _includes_day(rule: Rule, unix_ms: int) -> bool:
    """Tell whether the rule's calendar, if any, includes the local date of a time."""
    return rule.calendar is None or rule.calendar.includes(local_time(unix_ms, rule.zone).date())
