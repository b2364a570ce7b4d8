"""Works out what an edit does to occurrences. The preview and the edit both call `reschedule`."""

from collections.abc import Iterator, Sequence
from typing import Literal, TypeAlias

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.workers.jobs.job import DAY_MS
from coord.workers.schedules.occurrences.calendar_periods import common_period, is_much_later
from coord.workers.schedules.occurrences.carried_gaps import (
    carry_gaps,
    gets_new_date,
    skip_excluded_moves,
)
from coord.workers.schedules.occurrences.ledger import Ledger, id_text
from coord.workers.schedules.occurrences.pairing import Pair, pairs
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.occurrences.slots import HOUR_MS, local_day, pattern_of, step_ms
from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.schedule import Edit, Occurrence, Rule, Schedule
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import is_due, is_in_pause, iso

Effect: TypeAlias = Literal[
    "unchanged", "moved", "added", "repeated", "not_repeated", "skipped", "paused", "passed",
    "dropped",
]  # fmt: skip
_TEXTS: dict[Effect, str] = {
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
_PERIODS = {"year": 365 * DAY_MS, "month": 28 * DAY_MS, "week": 7 * DAY_MS, "day": 2 * HOUR_MS + 1}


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
        records: for the history.
        changes: the nearby occurrences, earliest first.
        warnings: the changes that the editor probably did not intend.
        repeats_in: if an occurrence runs again, the period of the rule, such as "day".
        spent_gaps: the old gaps that prevent second runs. They apply even if the edit omits them.
    """

    schedule: Schedule
    records: tuple[Occurrence, ...] = ()
    changes: tuple[OccurrenceChange, ...] = ()
    warnings: tuple[str, ...] = ()
    repeats_in: str = ""
    spent_gaps: tuple[Gap, ...] = ()


def changes_times(old: Rule, new: Rule) -> bool:
    """Tell whether two rules differ in more than their skips and pauses."""
    return old != new and gaps.without_stops(old) != gaps.without_stops(new)


def reschedule(series: Series, new: Schedule, *, next_period: bool | None) -> Rescheduled:
    """Return the effect of replacing a schedule. Giving it its own result changes nothing more.

    Args:
        series: the schedule before the edit.
        new: the schedule that was asked for.
        next_period: whether an occurrence that has run is kept from running at its new time.
            None does so unless that time is more than half a week, month or year later.
    """
    spent_gaps = () if next_period is False else tuple(series.spent_gaps)
    for gap in spent_gaps:
        if gap not in gaps.gaps_of(new.rule) and gap.first_unix_ms not in gaps.moves_of(new.rule):
            new = gaps.adding(new, gap, series.now_unix_ms)
    paired = pairs(series, new)
    if pattern_of(series.schedule.rule) != pattern_of(new.rule):
        new = carry_gaps(series, new, paired, next_period=next_period)
    new = skip_excluded_moves(series, new)
    return evolve(_Comparison(series, new).result(paired), spent_gaps=spent_gaps)


class _Comparison:
    """Compares a series with the schedule that replaces it."""

    def __init__(self, series: Series, new: Schedule) -> None:
        self._series = series
        self._old = series.schedule.rule
        self._new = new
        self._now = series.now_unix_ms
        self._moves = gaps.moves_of(new.rule)
        self._unmoved = gaps.with_gaps(new.rule, ())

    def result(self, paired: Sequence[Pair]) -> Rescheduled:
        records: list[Occurrence] = []
        changes: list[OccurrenceChange] = []
        added: list[int] = []
        for occurrence, slot in paired:
            if occurrence is None or not self._series.exists(occurrence.due_unix_ms):
                if slot and slot > self._now and self._is_free(slot):
                    added.append(slot)
                continue
            record = self._record(occurrence, slot)
            if _placement(record) != _placement(occurrence):
                records.append(record)
            if effect := self._effect(occurrence, record):
                changes.append(self._change(record, effect))
        if added:
            ledger = Ledger([*self._series.edits, Edit("set", None, occurrences=(*records,))])
            for slot in added:
                record = replace(ledger.at(slot), was_unix_ms=0)
                changes.append(self._change(record, self._stop(slot) or "added"))
        changes.sort(key=lambda change: (change.after_unix_ms, change.occurrence))
        records.sort(key=lambda record: record.id)
        repeats_in = ""
        is_reused = any(
            old and gets_new_date(self._series, old, self._new.rule) for old, slot in paired if slot
        )
        if not is_reused and any(change.effect == "repeated" for change in changes):
            step = step_ms(self._new.rule, self._now)
            repeats_in = next((unit for unit, least in _PERIODS.items() if step >= least), "hour")
        warnings = (
            ()
            if is_reused
            else (*self._warnings(changes), *self._spacing_warnings(paired, changes))
        )
        return Rescheduled(self._new, tuple(records), tuple(changes), warnings, repeats_in)

    def _is_free(self, slot: int) -> bool:
        """Tell whether the calendar includes a slot, and no move leads to or away from it."""
        is_taken = slot in self._moves or slot in self._moves.values()
        return not is_taken and is_due(self._unmoved, slot)

    def _record(self, occurrence: Occurrence, slot: int | None) -> Occurrence:
        was = occurrence.due_unix_ms
        ran = was if self._series.has_started(was) else occurrence.ran_unix_ms
        record = Occurrence(
            occurrence.id, slot or occurrence.slot_unix_ms, was, was, ran, occurrence.status
        )
        due = self._moves.get(record.slot_unix_ms)
        if slot is None and due != was and pattern_of(self._old) != pattern_of(self._new.rule):
            due = None  # that move belongs to the occurrence that has taken over its slot
        if due is None and slot and self._is_free(slot):
            due = was if ran == was and gaps.is_skipped(self._new.rule, slot) else slot
        if due is not None and due > self._now:
            return replace(record, due_unix_ms=due, status="scheduled")
        if was <= self._now:
            return record
        if ran and record.slot_unix_ms not in self._moves:  # its further run is withdrawn
            due = ran
        if due is None:
            return replace(record, status="dropped")
        if due == ran:
            return replace(record, due_unix_ms=ran, status="scheduled")
        while self._series.exists(due):  # an earlier rule had another occurrence at that time
            due -= 1
        return replace(record, due_unix_ms=due, status="passed")

    def _effect(self, occurrence: Occurrence, record: Occurrence) -> Effect | None:
        """Return what the preview says about an occurrence; None if there is nothing to say."""
        was = occurrence.due_unix_ms
        due = record.due_unix_ms
        if record.status == "dropped":
            return None if occurrence.status == "dropped" else "dropped"
        if due > self._now:
            if stop := self._stop(due):
                return stop
            if occurrence.status == "dropped":
                return "added"
            if record.ran_unix_ms == was:
                return "repeated"
            return "unchanged" if due == was else "moved"
        if due == record.ran_unix_ms:
            return "not_repeated" if max(was, record.slot_unix_ms) > self._now else None
        if was > self._now:
            return self._stop(due) or "passed"
        is_given_up = self._series.is_undecided(was) and not gaps.agree_until(
            self._old, self._new.rule, self._series.state.settled_unix_ms, self._now
        )
        return "passed" if is_given_up else None

    def _stop(self, due: int) -> Effect | None:
        if gaps.is_skipped(self._new.rule, due):
            return "skipped"
        return "paused" if self._new.paused or is_in_pause(self._new.rule, due) else None

    def _change(self, record: Occurrence, effect: Effect) -> OccurrenceChange:
        before = record.ran_unix_ms if effect == "not_repeated" else record.was_unix_ms
        after = record.due_unix_ms
        text = _TEXTS[effect].format(
            before=iso(before, self._old.zone),
            after=iso(after, self._new.rule.zone),
            slot=iso(record.slot_unix_ms, self._new.rule.zone),
        )
        return OccurrenceChange(id_text(self._new.name, record.id), before, after, effect, text)

    def _warnings(self, changes: Sequence[OccurrenceChange]) -> Iterator[str]:
        old = self._old
        new = self._new.rule
        # A time before the creation of a schedule was never meant to run.
        created = self._series.edits[0].at_unix_ms if self._series.edits else 0
        for change in changes:
            if change.effect == "repeated" or (
                change.effect == "passed" and change.after_unix_ms > created
            ):
                yield change.text
            elif change.effect == "dropped" and gaps.is_skipped(old, change.before_unix_ms):
                skipped = iso(change.before_unix_ms, old.zone)
                yield f"the skipped due time {skipped} no longer exists, and no other is skipped"
            elif change.effect == "skipped" and change.before_unix_ms:
                yield from self._skip_warnings(change.before_unix_ms, change.after_unix_ms)
        until = gaps.paused_until(new, self._now)
        if until and iso(until, old.zone) != iso(until, new.zone):
            yield f"in the new zone, its pause ends at {iso(until, new.zone)}"

    def _skip_warnings(self, before: int, after: int) -> Iterator[str]:
        """Warn if the edit skips a moved occurrence, or takes a skip to a distant day."""
        old = self._old
        new = self._new.rule
        skipped = iso(after, new.zone)
        if gaps.is_skipped(old, before):
            if is_much_later(old, before, new, after) or is_much_later(new, after, old, before):
                yield f"the skip of {iso(before, old.zone)} now applies to {skipped}"
        elif after in self._moves.values():
            yield f"the occurrence that was moved to {skipped} is skipped until you restore it"

    def _spacing_warnings(
        self, paired: Sequence[Pair], changes: Sequence[OccurrenceChange]
    ) -> Iterator[str]:
        """Warn if a change of day puts the next run unusually soon or late after the last one."""
        new = self._new.rule
        step = min(step_ms(self._old, self._now), step_ms(new, self._now))
        slots_of_runs = {
            occurrence.due_unix_ms: slot
            for occurrence, slot in paired
            if occurrence and self._series.has_started(occurrence.due_unix_ms)
        }
        if step <= DAY_MS or not slots_of_runs or pattern_of(self._old) == pattern_of(new):
            return
        if common_period(self._old, new, self._now) is None:
            return
        last_run = max(slots_of_runs)
        slot = slots_of_runs[last_run]
        last_day = local_day(last_run, self._old.zone)
        for change in changes:
            days_after = local_day(change.after_unix_ms, new.zone) - last_day
            if change.effect in ("moved", "added") and 0 < days_after * DAY_MS <= step / 2:
                yield (
                    f"the run at {iso(change.after_unix_ms, new.zone)} comes soon after the run of "
                    f"{iso(last_run, self._old.zone)}; skip it if you do not want both"
                )
            is_suppressed = change.effect == "not_repeated" and change.before_unix_ms == last_run
            if is_suppressed and slot and is_much_later(self._old, last_run, new, slot):
                yield change.text


def _placement(record: Occurrence) -> tuple[int, int, str]:
    return record.slot_unix_ms, record.due_unix_ms, record.status
