"""Decides how a skip, a move or a restore of single occurrences changes the gaps of a schedule."""

from collections.abc import Sequence

from msgspec.structs import replace

from coord.errors import Refused
from coord.workers.schedules.checks import check_rule
from coord.workers.schedules.occurrences.identities import Identities
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.occurrences.slots import local_day
from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.schedule import Edit, Occurrence, Schedule
from coord.workers.schedules.scheduler.pending_intervals import is_waiting
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.times import (
    is_due,
    is_in_pause,
    iso,
    late_skips,
    previous_due,
    with_gaps,
)


class OccurrenceEditor:
    """Applies changes of occurrences to its `schedule`. A method that raises changes nothing.

    Skips and moves are stored as gaps in the schedule's rule; see `Gap`. An occurrence's slot is
    the time that the rule names for it, and `due` is its time after any move.
    """

    def __init__(self, series: Series) -> None:
        self._series = series
        self._now = series.now_unix_ms
        self.schedule = series.schedule

    def skip(self, occurrence: Occurrence) -> None:
        """Skip an occurrence that has not started. Give several in the order of their times."""
        due = occurrence.due_unix_ms
        is_skipped = gaps.is_skipped(self.schedule.rule, due)
        if due <= self._now and not self._series.runs_of(due):
            if is_skipped:
                return
            if self._series.is_undecided(due) or is_waiting(self._series.state, due):
                self._skip_overdue(due)
                return
        self._check_upcoming(occurrence)
        if not is_skipped:
            self._validate_and_set(gaps.with_added_gap(self.schedule, Gap.skip(due), self._now))

    def _skip_overdue(self, due: int) -> None:
        """Add a skip in the past. Consecutive ones share a gap, as a rule keeps few past gaps."""
        rule = self.schedule.rule
        skip = Gap.skip(due)
        other_gaps = list(gaps.gaps_of(rule))
        previous = previous_due(gaps.without_stops(rule), due)
        for gap in late_skips(self._series.schedule.rule, rule, self._now):
            if gap.last_unix_ms == previous:
                other_gaps.remove(gap)
                skip = replace(gap, last_unix_ms=due)
        settled = self._series.state.settled_unix_ms
        if sum(settled < gap.end_unix_ms <= self._now for gap in other_gaps) >= gaps.PAST_GAPS_KEPT:
            raise Refused(
                f"its schedule already has {gaps.PAST_GAPS_KEPT} separate skips of overdue times; "
                "consecutive times count as one skip if you select them together"
            )
        schedule = replace(self.schedule, rule=with_gaps(rule, other_gaps))
        self._validate_and_set(gaps.with_added_gap(schedule, skip, self._now))

    def restore(self, occurrence: Occurrence) -> int:
        """Undo the skip of an upcoming occurrence, or else its move; return its time."""
        self._check_upcoming(occurrence)
        if gaps.is_skipped(self.schedule.rule, occurrence.due_unix_ms):
            self._validate_and_set(
                gaps.without_skip(self.schedule, occurrence.due_unix_ms, self._now)
            )
            return occurrence.due_unix_ms
        if occurrence.slot_unix_ms == occurrence.due_unix_ms:
            raise Refused(
                "this occurrence is neither skipped nor moved, so there is nothing to restore"
            )
        self.move(occurrence, occurrence.slot_unix_ms)
        return occurrence.slot_unix_ms

    def move(self, occurrence: Occurrence, to_unix_ms: int, *, into_pause: bool = False) -> None:
        """Let an occurrence run at a time in the future, even if it was skipped."""
        rule = self.schedule.rule
        if to_unix_ms <= self._now:
            raise Refused(
                f"{iso(to_unix_ms, rule.zone)} has passed; "
                "an occurrence can only be moved to a time in the future"
            )
        if not into_pause and (self.schedule.paused or is_in_pause(rule, to_unix_ms)):
            raise Refused("its schedule is paused at that time; resume the schedule first")
        self.place(occurrence, to_unix_ms)

    def place(self, occurrence: Occurrence, to_unix_ms: int) -> None:
        """Move an occurrence to any time. If that is in the past, no run starts automatically."""
        rule = self.schedule.rule
        slot = occurrence.slot_unix_ms
        due = occurrence.due_unix_ms
        if self.schedule.pipeline is not None and (
            due <= self._now or local_day(due, rule.zone) != local_day(to_unix_ms, rule.zone)
        ):
            raise Refused(
                "a pipeline processes the day of its run, so it can only move within that day, "
                "and before it is due"
            )
        if to_unix_ms != due and is_due(gaps.without_stops(rule), to_unix_ms):
            raise Refused(f"its schedule has another occurrence at {iso(to_unix_ms, rule.zone)}")
        if self._series.of_slot(slot).id != occurrence.id:
            raise Refused("an edit has given its place to another occurrence")
        # Remove the skips at both times and the previous move, and then add the new move.
        schedule = gaps.without_skip(self.schedule, due, self._now)
        schedule = gaps.without_skip(schedule, to_unix_ms, self._now)
        other_gaps = (gap for gap in gaps.gaps_of(schedule.rule) if gap != Gap.move(slot, due))
        schedule = replace(schedule, rule=with_gaps(rule, other_gaps))
        if to_unix_ms != slot or not is_due(with_gaps(rule, ()), slot):
            schedule = gaps.with_added_gap(schedule, Gap.move(slot, to_unix_ms), self._now)
        self._validate_and_set(schedule)

    def undo(self, edits: Sequence[Edit]) -> list[str]:
        """Undo the skips and moves of `edits[-1]`; return a reason for each that must stay."""
        series = self._series
        last_edit = edits[-1]
        stopped_before = _stopped_identities(edits[:-1], last_edit.at_unix_ms)
        stopped_after = _stopped_identities(edits, last_edit.at_unix_ms)
        moves_by_identity = {record.id: record for record in last_edit.occurrences}
        reasons: list[str] = []
        previous_schedule = edits[-2].schedule if len(edits) > 1 else None
        if (
            previous_schedule
            and last_edit.schedule
            and late_skips(previous_schedule.rule, last_edit.schedule.rule, last_edit.at_unix_ms)
        ):
            reasons.append("overdue occurrences stay skipped; send them from the list of their day")
        # After a shift, an occurrence must leave its time before the next one can return to it.
        was_moved_earlier = any(
            record.due_unix_ms < record.was_unix_ms for record in last_edit.occurrences
        )
        identities = {*moves_by_identity, *(stopped_before ^ stopped_after)}
        for identity in sorted(identities, reverse=was_moved_earlier):
            occurrence = series.at(series.identities.due_of(identity))
            due = occurrence.due_unix_ms
            is_skipped = identity in stopped_before
            if record := moves_by_identity.get(identity):
                is_skipped = is_skipped or gaps.is_skipped(self.schedule.rule, due)
                try:
                    due = self._move_back(occurrence, record, last_edit.at_unix_ms)
                except Refused as error:
                    reasons.append(f"{iso(due, self.schedule.rule.zone)} stays: {error}")
                    continue
            self._validate_and_set(gaps.without_skip(self.schedule, due, self._now))
            if is_skipped and due > self._now:
                self._validate_and_set(gaps.with_added_gap(self.schedule, Gap.skip(due), self._now))
        return reasons

    def _move_back(self, occurrence: Occurrence, move: Occurrence, moved_unix_ms: int) -> int:
        """Move an occurrence back to its time before `move` and return it, or raise Refused."""
        self._check_upcoming(occurrence)
        if occurrence.due_unix_ms != move.due_unix_ms:
            raise Refused("a later edit moved this occurrence again")
        earlier_due = move.was_unix_ms
        if earlier_due > moved_unix_ms:
            if (
                earlier_due == move.slot_unix_ms
            ):  # it follows the rule again, which may have changed
                earlier_due = occurrence.slot_unix_ms
            if earlier_due <= self._now:
                raise Refused(
                    "its earlier time has passed, so this occurrence cannot be moved back"
                )
        self.place(occurrence, earlier_due)
        return earlier_due

    def _check_upcoming(self, occurrence: Occurrence) -> None:
        """Raise Refused if an occurrence is in the past, has already run, or was dropped."""
        if occurrence.due_unix_ms <= self._now:
            raise Refused(
                "its time has passed, so this occurrence can no longer be skipped or restored"
            )
        if run_time := self._series.spent_gaps.get(Gap.skip(occurrence.due_unix_ms)):
            raise Refused(f"it has already run at {iso(run_time, self.schedule.rule.zone)}")
        if occurrence.status == "dropped":
            raise Refused("a schedule edit dropped this occurrence; you can still send or move it")

    def _validate_and_set(self, schedule: Schedule) -> None:
        check_rule(schedule.rule)
        self.schedule = schedule


def _stopped_identities(edits: Sequence[Edit], now_unix_ms: int) -> set[int]:
    """Return the identities of the occurrences that are skipped or dropped after some edits."""
    identities = Identities(edits)
    schedule = edits[-1].schedule
    skipped = gaps.skipped_due_times(schedule.rule, now_unix_ms) if schedule else []
    dropped = {record.id for record in identities.latest.values() if record.status == "dropped"}
    return dropped | {identities.at(due).id for due in skipped}
