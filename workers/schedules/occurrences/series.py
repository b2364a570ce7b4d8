"""The occurrences of one schedule at one moment, from its rule, its edits and its runs."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property

from msgspec.structs import replace

from coord.workers.schedules.occurrences.identities import Identities
from coord.workers.schedules.pauses.gaps import gaps_of, is_skipped, moves_of, without_stops
from coord.workers.schedules.schedule import Edit, Occurrence, Schedule, ScheduleState
from coord.workers.schedules.scheduler.ledger_rows import progress_of
from coord.workers.schedules.scheduler.pending_intervals import is_waiting
from coord.workers.schedules.scheduler.plan import is_settled_ahead
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.intervals import Fired
from coord.workers.timetable.ledger import Fate, Ledger, complete_since
from coord.workers.timetable.rule_versions import RuleVersion
from coord.workers.timetable.times import dues, is_due, previous_due


class Series:
    """A snapshot of a schedule's occurrences and runs. All times are in Unix milliseconds.

    A "slot" is a time that the rule names, and `due` is the time at which an occurrence is
    scheduled after any move. `identities` has the occurrences that edits have recorded.

    Attributes:
        now_unix_ms: the current time, or that of the steward if its clock is ahead.
        moves: the scheduled time of each moved occurrence, by its time under the rule.
    """

    def __init__(
        self,
        schedule: Schedule,
        state: ScheduleState,
        edits: Sequence[Edit],
        fired_runs: Sequence[Fired],
        now_unix_ms: int,
    ) -> None:
        self.schedule = schedule
        self.state = state
        self.edits = edits
        self.fired_runs = fired_runs
        self.now_unix_ms = now_unix_ms
        if not is_settled_ahead(state, now_unix_ms):
            self.now_unix_ms = max(now_unix_ms, state.settled_unix_ms)
        self.identities = Identities(edits)
        self.moves = moves_of(schedule.rule)
        self._slot_of = {due: slot for slot, due in self.moves.items()}
        self._past_due_of = {
            record.slot_unix_ms: record.due_unix_ms
            for record in self.identities.latest.values()
            if max(record.slot_unix_ms, record.due_unix_ms) <= self.now_unix_ms
        }
        self._runs = defaultdict[int, list[Fired]](list)
        for fired in fired_runs:
            if due := fired.firing.occurrence_unix_ms:
                self._runs[due].append(fired)

    @cached_property
    def ledger(self) -> Ledger[Fired]:
        """Its scheduled times and their fates. Listing the times needs all its edits and runs."""
        versions = [
            _version_of(edit.schedule, edit.at_unix_ms) for edit in self.edits if edit.schedule
        ]
        # A schedule that was written directly as a key differs from its last edit, or has none.
        versions[-1:] = [_version_of(self.schedule, versions[-1].at_unix_ms if versions else 0)]
        runs = self.fired_runs
        return Ledger(versions, runs, progress_of(self.state), complete_since(runs))

    @property
    def is_load(self) -> bool:
        """Whether it needs every interval: a pipeline, or see `Schedule.needs_every_run`."""
        return self.schedule.needs_every_run or self.schedule.pipeline is not None

    def at(self, due: int) -> Occurrence:
        """Return the occurrence that is scheduled at a time, assuming that there is one."""
        occurrence = self.identities.at(due)
        if due in self._slot_of:
            return replace(occurrence, slot_unix_ms=self._slot_of[due])
        return replace(occurrence, slot_unix_ms=due) if due > self.now_unix_ms else occurrence

    def of_slot(self, slot: int) -> Occurrence:
        """Return the occurrence for a time of the rule, wherever it is scheduled."""
        due = self.moves.get(slot) or self.spent_gaps.get(Gap.skip(slot))
        return self.at(due or self._past_due_of.get(slot, slot))

    @cached_property
    def spent_gaps(self) -> dict[Gap, int]:
        """The gaps that keep an upcoming slot from repeating a run, with that run's time.

        These are moves into the past. Edits below format level 4 wrote skips instead.
        """
        candidate_gaps = {Gap.move(slot, due): due for slot, due in self.moves.items()}
        for record in self.identities.latest.values():
            if record.slot_unix_ms not in self.moves:
                candidate_gaps[Gap.skip(record.slot_unix_ms)] = record.due_unix_ms
        return {
            gap: candidate_gaps[gap]
            for gap in gaps_of(self.schedule.rule)
            if gap in candidate_gaps
            and gap.first_unix_ms > self.now_unix_ms
            and self.has_started(candidate_gaps[gap])
        }

    def latest_due(self) -> int | None:
        """Return the time of the most recent occurrence that is not in the future."""
        latest_by_rule = next(filter(self.exists, self._past_due_times()), None)
        times = [latest_by_rule, *self.identities.by_due, *self._runs]
        past_times = sorted((due for due in times if due and due <= self.now_unix_ms), reverse=True)
        return next(filter(self.exists, past_times), None)

    def runs_of(self, due: int) -> Sequence[Fired]:
        """Return the recorded runs for a scheduled time, oldest first."""
        return self._runs.get(due, ())

    def exists(self, due: int) -> bool:
        """Tell whether an occurrence is scheduled at a time, even a skipped or dropped one."""
        record = self.identities.by_due.get(due)
        if record and (due <= self.now_unix_ms or record.status == "dropped"):
            return True
        if due in self._runs:
            return self.identities.of_run(due).due_unix_ms == due
        for edit in self.edits:
            if edit.at_unix_ms >= due and any(
                due == changed_occurrence.was_unix_ms for changed_occurrence in edit.occurrences
            ):
                return False  # it was missed, and has moved away since
        version = self.version_at(due)
        return version is not None and is_due(without_stops(version.rule), due)

    def moved_to(self, due: int) -> int | None:
        """Return the current time of the occurrence that was due at a past time, if it moved."""
        if due in self._runs:
            current_due = self.identities.of_run(due).due_unix_ms
            return None if current_due == due else current_due
        for record in reversed(self.identities.latest.values()):
            if due in self.identities.former_times[record.id] and not self.exists(due):
                return record.due_unix_ms
        return None

    def original_time(self, due: int) -> int:
        """Return `due`, unless an edit skipped it because its occurrence ran at another time."""
        record = self.identities.of_former_time(due)
        if record is None or record.slot_unix_ms != due or due in self.identities.by_due:
            return due
        has_run = record.ran_unix_ms == record.due_unix_ms
        rule = (self.version_at(due) or self.schedule).rule
        return record.due_unix_ms if has_run and is_skipped(rule, due) else due

    def was_stopped(self, due: int) -> bool:
        """Tell whether a skip, a pause or an edit was meant to keep an occurrence from running."""
        occurrence = self.identities.at(due)
        # If an edit has moved it into the past, its skip is not in the rule that applied then.
        if occurrence.status == "passed" and any(
            edit.schedule and is_skipped(edit.schedule.rule, due)
            for edit in self.edits
            if occurrence in edit.occurrences
        ):
            return True
        fate, _ = self.ledger.fate_of(due)
        return fate in (Fate.SKIPPED, Fate.PAUSED) or occurrence.status == "dropped"

    def is_undecided(self, due: int) -> bool:
        """Tell whether the time of an occurrence has come, but the steward has not seen it yet."""
        schedule = self.schedule
        if schedule.paused and not schedule.runs_paused_times:
            return False
        return self.state.settled_unix_ms < due <= self.now_unix_ms and is_due(schedule.rule, due)

    def has_started(self, due: int) -> bool:
        """Tell whether an occurrence has had its run, or gets one whatever an edit does."""
        if due > self.now_unix_ms:
            return False
        if (
            due in self._runs
            or self.identities.at(due).ran_unix_ms == due
            or is_waiting(self.state, due)
        ):
            return True
        return self.schedule.keeps_overdue_times and self.is_undecided(due)

    def _past_due_times(self) -> Iterator[int]:
        """Yield the past scheduled times under the rule that applied to each, latest first."""
        until = self.now_unix_ms
        for edit in reversed(self.edits):
            rule = without_stops(edit.schedule.rule) if edit.schedule else None
            while rule and any(dues(rule, edit.at_unix_ms, until)):
                due = previous_due(rule, until + 1) or 0
                yield due
                until = due - 1
            until = min(until, edit.at_unix_ms)

    def version_at(self, due: int) -> Schedule | None:
        """Return the schedule as it was at a time; None if it did not exist."""
        if due > self.now_unix_ms or not self.edits:
            return self.schedule
        return next((edit.schedule for edit in reversed(self.edits) if edit.at_unix_ms < due), None)


def _version_of(schedule: Schedule, at_unix_ms: int) -> RuleVersion:
    return RuleVersion(
        schedule.rule,
        at_unix_ms,
        schedule.overlap.value,
        schedule.covers,
        schedule.paused,
        schedule.covers_interval,
    )
