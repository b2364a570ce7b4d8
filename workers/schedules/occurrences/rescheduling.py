"""Works out what an edit does to occurrences. The preview and the edit both call `reschedule`."""

from collections.abc import Iterator, Sequence
from typing import Literal

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.workers.jobs.job import DAY_MS
from coord.workers.schedules.occurrences.calendar_periods import common_period, is_much_later
from coord.workers.schedules.occurrences.carried_gaps import (
    carry_gaps,
    gets_new_date,
    skip_excluded_moves,
)
from coord.workers.schedules.occurrences.identities import Identities, id_text
from coord.workers.schedules.occurrences.pairing import Pair, pair_occurrences
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.occurrences.slots import HOUR_MS, local_day, pattern_of, step_ms
from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.schedule import Edit, NextSend, Occurrence, Rule, Schedule
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import is_due, is_in_pause, iso, with_gaps

Effect = Literal[
    "unchanged", "moved", "added", "repeated", "not_repeated", "skipped", "paused", "passed",
    "dropped",
]  # fmt: skip
_EFFECT_TEXTS: dict[Effect, str] = {
    "unchanged": "{before} stays as it is",
    "moved": "{before} moves to {after}",
    "added": "{after} is added",
    "repeated": "the occurrence of {before} has already run, and runs again at {after}",
    "not_repeated": "the occurrence of {before} has already run, and does not run again at {slot}",
    "skipped": "{after} stays skipped",
    "paused": "{after} falls into a pause",
    "passed": (
        "the new time {after} has passed, so the run of {before} is missed "
        "unless you send it from the list of that day"
    ),
    "dropped": "{before} is dropped",
}
_OVERDUE_TEXT = "the occurrence of {before} is overdue; it runs as soon as it can, not at {slot}"
_PAUSED_REPEAT_TEXT = _EFFECT_TEXTS["repeated"] + " if the pause has ended by then"
_MIN_STEP_MS_BY_PERIOD = {
    "year": 365 * DAY_MS,
    "month": 28 * DAY_MS,
    "week": 7 * DAY_MS,
    "day": 2 * HOUR_MS + 1,
}


@frozen
class OccurrenceChange:
    """What an edit does to one occurrence.

    Attributes:
        occurrence: its ID.
        before_unix_ms: its scheduled time before the edit; 0 if it is added.
        after_unix_ms: its scheduled time after the edit.
        effect: it runs at that time if this is "unchanged", "moved", "added" or "repeated". It does
            not with "not_repeated", "skipped", "paused", "passed" or "dropped".
        text: the same as a sentence.
    """

    occurrence: str
    before_unix_ms: int
    after_unix_ms: int
    effect: Effect
    text: str


@frozen
class Rescheduled:
    """The result of `reschedule`.

    Attributes:
        schedule: the schedule to store, whose skips and moves have followed their occurrences.
        records: the changed occurrences, to be stored in the history.
        changes: the nearby occurrences, earliest first.
        warnings: the changes that the editor probably did not intend.
        repeats_in: if an occurrence runs again, the period of the rule, such as "day".
        spent_gaps: the old gaps that prevent second runs. They apply even if the edit omits them.
        next_send: who gets a partly sent push at its new time; None for any other edit.
    """

    schedule: Schedule
    records: tuple[Occurrence, ...] = ()
    changes: tuple[OccurrenceChange, ...] = ()
    warnings: tuple[str, ...] = ()
    repeats_in: str = ""
    spent_gaps: tuple[Gap, ...] = ()
    next_send: NextSend | None = None


def changes_times(old: Rule, new: Rule) -> bool:
    """Tell whether two rules differ in more than their skips and pauses."""
    return old != new and gaps.without_stops(old) != gaps.without_stops(new)


def reschedule(series: Series, new: Schedule, *, next_period: bool | None) -> Rescheduled:
    """Return the effect of replacing a schedule. Rescheduling the result changes nothing.

    Args:
        series: the schedule before the edit.
        new: the schedule that was asked for.
        next_period: whether an occurrence that has run is kept from running at its new time.
            None does so unless that time is more than half a week, month or year later.
    """
    spent_gaps = () if next_period is False else tuple(series.spent_gaps)
    for gap in spent_gaps:
        if gap not in gaps.gaps_of(new.rule) and gap.first_unix_ms not in gaps.moves_of(new.rule):
            new = gaps.with_added_gap(new, gap, series.now_unix_ms)
    paired = pair_occurrences(series, new)
    if pattern_of(series.schedule.rule) != pattern_of(new.rule):
        new = carry_gaps(series, new, paired, next_period=next_period)
    new = skip_excluded_moves(series, new)
    return evolve(_Comparison(series, new).result(paired), spent_gaps=spent_gaps)


class _Comparison:
    """Compares a series with the schedule that replaces it.

    A "record" is an `Occurrence` as it is after the edit. The history stores the changed ones.
    """

    def __init__(self, series: Series, new: Schedule) -> None:
        self._series = series
        self._old_rule = series.schedule.rule
        self._new_schedule = new
        self._now = series.now_unix_ms
        self._moves = gaps.moves_of(new.rule)
        self._rule_without_gaps = with_gaps(new.rule, ())

    def result(self, paired: Sequence[Pair]) -> Rescheduled:
        """Build the history records, the preview and the warnings for the paired occurrences."""
        records: list[Occurrence] = []
        changes: list[OccurrenceChange] = []
        added_slots: list[int] = []
        repeats: list[OccurrenceChange] = []
        for occurrence, slot in paired:
            if occurrence is None or not self._series.exists(occurrence.due_unix_ms):
                if slot and slot > self._now and self._is_free(slot):
                    added_slots.append(slot)
                continue
            record = self._build_record(occurrence, slot)
            if _placement(record) != _placement(occurrence):
                records.append(record)
            if effect := self._classify_effect(occurrence, record):
                changes.append(self._describe_change(record, effect))
                if _is_repeat(record, effect):
                    repeats.append(changes[-1])
        if added_slots:
            identities = Identities(
                [*self._series.edits, Edit("set", None, occurrences=(*records,))]
            )
            for slot in added_slots:
                record = replace(identities.at(slot), was_unix_ms=0)
                changes.append(self._describe_change(record, self._stop_effect_at(slot) or "added"))
        changes.sort(key=lambda change: (change.after_unix_ms, change.occurrence))
        records.sort(key=lambda record: record.id)
        repeats_in = ""
        has_new_date = any(
            old_occurrence and gets_new_date(self._series, old_occurrence, self._new_schedule.rule)
            for old_occurrence, slot in paired
            if slot
        )
        if not has_new_date and repeats:
            step = step_ms(self._new_schedule.rule, self._now)
            repeats_in = next(
                (
                    unit
                    for unit, min_step_ms in _MIN_STEP_MS_BY_PERIOD.items()
                    if step >= min_step_ms
                ),
                "hour",
            )
        warnings: tuple[str, ...] = ()
        if not has_new_date:
            warnings = (
                *(change.text for change in repeats),
                *self._change_warnings(changes),
                *self._spacing_warnings(paired, changes),
            )
        return Rescheduled(self._new_schedule, tuple(records), tuple(changes), warnings, repeats_in)

    def _is_free(self, slot: int) -> bool:
        """Tell whether the calendar includes a slot, and no move leads to or away from it."""
        is_taken = slot in self._moves or slot in self._moves.values()
        return not is_taken and is_due(self._rule_without_gaps, slot)

    def _build_record(self, occurrence: Occurrence, slot: int | None) -> Occurrence:
        """Return an occurrence as it is after the edit; `slot` is None if it has no partner."""
        old_due = occurrence.due_unix_ms
        run_time = old_due if self._series.has_started(old_due) else occurrence.ran_unix_ms
        record = Occurrence(
            id=occurrence.id,
            slot_unix_ms=slot or occurrence.slot_unix_ms,
            due_unix_ms=old_due,
            was_unix_ms=old_due,
            ran_unix_ms=run_time,
            status=occurrence.status,
        )
        # Find its time under the new rule: a move's target, or else its slot. None means no time.
        due = self._moves.get(record.slot_unix_ms)
        if (
            slot is None
            and due != old_due
            and pattern_of(self._old_rule) != pattern_of(self._new_schedule.rule)
        ):
            due = None  # that move belongs to the occurrence that has taken over its slot
        if due is None and slot and self._is_free(slot):
            due = (
                old_due
                if run_time == old_due and gaps.is_skipped(self._new_schedule.rule, slot)
                else slot
            )
        if due is not None and due > self._now:
            return replace(record, due_unix_ms=due, status="scheduled")
        if old_due <= self._now:
            return record
        # It was upcoming and has no future time now. It has run, is dropped, or has passed.
        if run_time and record.slot_unix_ms not in self._moves:  # its further run is withdrawn
            due = run_time
        if due is None:
            return replace(record, status="dropped")
        if due == run_time:
            return replace(record, due_unix_ms=run_time, status="scheduled")
        while self._series.exists(due):  # an earlier rule had another occurrence at that time
            due -= 1
        return replace(record, due_unix_ms=due, status="passed")

    def _classify_effect(self, occurrence: Occurrence, record: Occurrence) -> Effect | None:
        """Return what the preview says about an occurrence; None if there is nothing to say."""
        old_due = occurrence.due_unix_ms
        due = record.due_unix_ms
        if record.status == "dropped":
            return None if occurrence.status == "dropped" else "dropped"
        if due > self._now:
            if stop := self._stop_effect_at(due):
                return stop
            if occurrence.status == "dropped":
                return "added"
            if record.ran_unix_ms == old_due:
                return "repeated"
            return "unchanged" if due == old_due else "moved"
        if due == record.ran_unix_ms:
            return "not_repeated" if max(old_due, record.slot_unix_ms) > self._now else None
        if old_due > self._now:
            return self._stop_effect_at(due) or "passed"
        is_given_up = self._series.is_undecided(old_due) and not gaps.agree_until(
            self._old_rule, self._new_schedule.rule, self._series.state.settled_unix_ms, self._now
        )
        return "passed" if is_given_up else None

    def _stop_effect_at(self, due: int) -> Effect | None:
        """Return "skipped" or "paused" if the new schedule stops a time; otherwise None."""
        if gaps.is_skipped(self._new_schedule.rule, due):
            return "skipped"
        return (
            "paused"
            if self._new_schedule.paused or is_in_pause(self._new_schedule.rule, due)
            else None
        )

    def _describe_change(self, record: Occurrence, effect: Effect) -> OccurrenceChange:
        """Return the line of the preview for one occurrence."""
        before = record.ran_unix_ms if effect == "not_repeated" else record.was_unix_ms
        after = record.due_unix_ms
        is_overdue = effect == "not_repeated" and self._series.is_undecided(before)
        template = _OVERDUE_TEXT if is_overdue else _EFFECT_TEXTS[effect]
        if effect == "paused" and _is_repeat(record, effect):
            template = _PAUSED_REPEAT_TEXT
        text = template.format(
            before=iso(before, self._old_rule.zone),
            after=iso(after, self._new_schedule.rule.zone),
            slot=iso(record.slot_unix_ms, self._new_schedule.rule.zone),
        )
        return OccurrenceChange(
            id_text(self._new_schedule.name, record.id), before, after, effect, text
        )

    def _change_warnings(self, changes: Sequence[OccurrenceChange]) -> Iterator[str]:
        """Yield warnings about missed runs, and about changed skips and pauses."""
        old_rule = self._old_rule
        new_rule = self._new_schedule.rule
        # A time before the creation of a schedule was never meant to run.
        created_unix_ms = self._series.edits[0].at_unix_ms if self._series.edits else 0
        for change in changes:
            if change.effect == "passed" and change.after_unix_ms > created_unix_ms:
                yield change.text
            elif change.effect == "dropped" and gaps.is_skipped(old_rule, change.before_unix_ms):
                skip_time = iso(change.before_unix_ms, old_rule.zone)
                yield f"the skipped due time {skip_time} no longer exists, and no other is skipped"
            elif change.effect == "skipped" and change.before_unix_ms:
                yield from self._skip_warnings(change.before_unix_ms, change.after_unix_ms)
        pause_end = gaps.paused_until(new_rule, self._now)
        if pause_end and iso(pause_end, old_rule.zone) != iso(pause_end, new_rule.zone):
            yield f"in the new zone, its pause ends at {iso(pause_end, new_rule.zone)}"

    def _skip_warnings(self, old_due: int, new_due: int) -> Iterator[str]:
        """Warn if the edit skips a moved occurrence, or takes a skip to a distant day."""
        old_rule = self._old_rule
        new_rule = self._new_schedule.rule
        skip_time = iso(new_due, new_rule.zone)
        if gaps.is_skipped(old_rule, old_due):
            if is_much_later(old_rule, old_due, new_rule, new_due) or is_much_later(
                new_rule, new_due, old_rule, old_due
            ):
                yield f"the skip of {iso(old_due, old_rule.zone)} now applies to {skip_time}"
        elif new_due in self._moves.values():
            yield f"the occurrence that was moved to {skip_time} is skipped until you restore it"

    def _spacing_warnings(
        self, paired: Sequence[Pair], changes: Sequence[OccurrenceChange]
    ) -> Iterator[str]:
        """Warn if a change of day puts the next run unusually soon or late after the last one."""
        new_rule = self._new_schedule.rule
        step = min(step_ms(self._old_rule, self._now), step_ms(new_rule, self._now))
        slots_of_runs = {
            occurrence.due_unix_ms: slot
            for occurrence, slot in paired
            if occurrence and self._series.has_started(occurrence.due_unix_ms)
        }
        if (
            step <= DAY_MS
            or not slots_of_runs
            or pattern_of(self._old_rule) == pattern_of(new_rule)
        ):
            return
        if common_period(self._old_rule, new_rule, self._now) is None:
            return
        last_run = max(slots_of_runs)
        slot = slots_of_runs[last_run]
        last_day = local_day(last_run, self._old_rule.zone)
        for change in changes:
            new_day = local_day(change.after_unix_ms, new_rule.zone)
            has_new_day = change.effect == "added" or (
                change.effect == "moved"
                and new_day != local_day(change.before_unix_ms, self._old_rule.zone)
            )
            if has_new_day and 0 < (new_day - last_day) * DAY_MS <= step / 2:
                yield (
                    f"the run at {iso(change.after_unix_ms, new_rule.zone)} comes soon after the "
                    f"run of {iso(last_run, self._old_rule.zone)}; skip it if you do not want both"
                )
            is_suppressed = change.effect == "not_repeated" and change.before_unix_ms == last_run
            if is_suppressed and slot and is_much_later(self._old_rule, last_run, new_rule, slot):
                yield change.text


def _is_repeat(record: Occurrence, effect: Effect) -> bool:
    """Tell whether an edit schedules an occurrence that has run again, even into a pause."""
    return effect in ("repeated", "paused") and 0 < record.ran_unix_ms == record.was_unix_ms


def _placement(record: Occurrence) -> tuple[int, int, str]:
    """Return the fields of an occurrence whose change must be recorded in the history."""
    return record.slot_unix_ms, record.due_unix_ms, record.status
