"""Builds one schedule's lines for the list of a day, past or future. Pure functions.

`day_list` reads the data, and combines the lines of all schedules. Each line is an `Entry`. Each
edit of a schedule creates a version, which is a `Settings`. A line has one of three sources:

1. A recorded run. It is shown with the version that it was started from.
2. A scheduled time without a run. The ledger says why it has none.
3. An `Occurrence`, the *record* that an edit stores for a planned run that it moves or drops. Its
   `was_unix_ms` is the time before the edit, and `due_unix_ms` the time after it. Its *slot* is the
   time that the rule names for it, before the calendar, skips and moves apply.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Literal, NamedTuple

import msgspec

from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.fields.unknown_fields import Decoder
from coord.workers.jobs.run_info import RunStatus
from coord.workers.schedules.fate_names import FATE_NAMES
from coord.workers.schedules.message import searched_text, text_of
from coord.workers.schedules.occurrences.slots import pattern_of
from coord.workers.schedules.pauses.gaps import gaps_of, is_skipped, without_stops
from coord.workers.schedules.schedule import (
    Edit,
    Occurrence,
    Overlap,
    Schedule,
    ScheduleState,
    decode,
)
from coord.workers.schedules.scheduler.ledger_rows import progress_of
from coord.workers.timetable.days import first_due_times
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.ledger import Fate, Ledger
from coord.workers.timetable.rule_versions import RuleVersion
from coord.workers.timetable.rules import Rule
from coord.workers.timetable.times import is_due, is_in_pause

Outcome = Literal["planned", "paused", "skipped", "moved", "missed"] | RunStatus
_PASSED = "it was moved to a time that had passed"
_DROPPED = "an edit removed this time"
_UNDECIDED = (Fate.PLANNED, Fate.POSTPONED, Fate.WAITING)


class Period(NamedTuple):
    """A span of time that excludes its start and includes its end."""

    after_unix_ms: int
    until_unix_ms: int

    def has(self, unix_ms: int) -> bool:
        """Tell whether a time lies within this period."""
        return self.after_unix_ms < unix_ms <= self.until_unix_ms

    def overlaps(self, other: Period) -> bool:
        """Tell whether another period overlaps this one."""
        return self[0] < other[1] and other[0] < self[1]

    def covers(self, other: Period) -> bool:
        """Tell whether another period lies entirely within this one."""
        return self[0] <= other[0] and other[1] <= self[1]


class Named(msgspec.Struct, frozen=True, gc=False):
    """The name of a stored job or pipeline."""

    name: str = ""


# A day has several of the following records for each schedule. Structs are made fastest, and these
# have no cycles for the garbage collector to look for.
class Timing(msgspec.Struct, frozen=True, gc=False):
    """The fields of a stored `Schedule` that determine when it runs and what it starts."""

    rule: Rule
    overlap: Overlap = Overlap.SKIP
    covers: str = ""
    paused: bool = False
    job: Named = Named()
    pipeline: Named | None = None

    @property
    def runs(self) -> str:
        """See `Schedule.runs`."""
        return self.job.name if self.pipeline is None else f"pipeline {self.pipeline.name}"


class _Edited(msgspec.Struct, frozen=True, gc=False):
    """The fields of a stored `Edit` that the list of a day needs."""

    schedule: Timing | None
    at_unix_ms: int = 0
    what: str = ""
    occurrences: tuple[Occurrence, ...] = ()


_edit_decoder = Decoder(_Edited)


class Settings(msgspec.Struct, gc=False):
    """One version of a schedule. Only its timing is decoded until it is shown or searched.

    Attributes:
        timing: None while it is removed.
        since_unix_ms, revision, value, what, occurrences: those of the edit.
    """

    timing: Timing | None
    since_unix_ms: int
    revision: int
    value: bytes
    what: str = ""
    occurrences: tuple[Occurrence, ...] = ()
    _searched: str = ""
    _text: str | None = None

    @classmethod
    def of(cls, value: bytes, revision: int) -> Settings | None:
        """Decode a stored edit as a version; None if the value is not an edit."""
        edit = _edit_decoder.decode(value)
        if edit is None:
            return None
        return cls(edit.schedule, edit.at_unix_ms, revision, value, edit.what, edit.occurrences)

    def schedule(self) -> Schedule | None:
        """Return the whole schedule; None while it is removed, or if it is unreadable."""
        edit = decode(self.value, Edit)
        return edit.schedule if edit else None

    @property
    def searched(self) -> str:
        """The case-folded text that a search matches."""
        if not self._searched and (schedule := self.schedule()):
            self._searched = searched_text(schedule)
        return self._searched

    @property
    def text(self) -> str:
        """The message of its job; "" if there is none."""
        if self._text is None:
            schedule = self.schedule()
            self._text = text_of(schedule) if schedule else ""
        return self._text


class Started(msgspec.Struct, frozen=True, gc=False):
    """A recorded run: its number, the id of its job or pipeline, and when it was stored."""

    number: int
    id: str
    revision: int
    firing: Interval


class ScheduleHistory(msgspec.Struct, gc=False):
    """The cached state, edits and runs of one schedule, which may have been removed.

    Attributes:
        name, state: the name and the state of the schedule.
        revision: the revision of the state, which every edit and every run changes.
        versions: the edits, oldest first.
        runs: the runs that were due or started within `read`, and the later ones that have merged
            times or have rows of the ledger; newest first.
        has_merged_runs: whether any of `runs` has merged times.
        plain_after_unix_ms: no pause or gap stops a later time, so listing it needs no ledger.
        read: the period whose runs are cached; None if no runs were read.
        forgotten_unix_ms: runs up to this time may have been trimmed from the history.
        recorded: the period in which the records of the edits add or change lines, if any.
    """

    name: str
    state: ScheduleState
    revision: int
    versions: Sequence[Settings]
    runs: Sequence[Started] = ()
    read: Period | None = None
    forgotten_unix_ms: int = 0
    recorded: Period | None = None
    has_merged_runs: bool = False
    plain_after_unix_ms: int = UNIX_MS_MAX
    _ledger: Ledger[Started] | None = None

    def __post_init__(self) -> None:
        current = self.versions[-1]
        if (timing := current.timing) and not (timing.paused or gaps_of(timing.rule)):
            self.plain_after_unix_ms = max(self.state.settled_unix_ms, current.since_unix_ms)
        if len(self.versions) > 1 and (times := [*_exceptional_times(self.versions)]):
            self.recorded = Period(min(times) - 1, max(times))

    @property
    def ledger(self) -> Ledger[Started]:
        """The ledger for the times within `read`."""
        if self._ledger is None:
            versions = [
                RuleVersion(
                    timing.rule,
                    version.since_unix_ms,
                    timing.overlap.value,
                    timing.covers,
                    timing.paused,
                )
                for version in self.versions
                if (timing := version.timing)
            ]
            progress = progress_of(self.state)
            self._ledger = Ledger(versions, self.runs[::-1], progress, self.forgotten_unix_ms)
        return self._ledger

    def store_runs(self, read: Period, runs: Sequence[Started], forgotten_unix_ms: int) -> None:
        """Replace the cached runs, and the ledger that was built from them."""
        self.read = read
        self.runs = runs
        self.has_merged_runs = any(run.firing.merged_from_unix_ms for run in runs)
        self.forgotten_unix_ms = forgotten_unix_ms
        self._ledger = None


class Entry(msgspec.Struct, gc=False):
    """A line of the list. With a run, `outcome` is "unknown" until that is looked up.

    With `is_followed`, its scheduled time was run again afterwards, or marked as done. With
    `moved_to_unix_ms`, its occurrence is now scheduled at that time instead. With `is_dropped`, an
    edit has removed its time. The `note` is only for people.
    """

    at_unix_ms: int
    name: str
    number: int
    settings: Settings
    outcome: Outcome
    note: str = ""
    run: Started | None = None
    ended_unix_ms: int = 0
    is_followed: bool = False
    moved_to_unix_ms: int = 0
    is_dropped: bool = False

    @property
    def counted_outcome(self) -> Outcome:
        """The outcome for filters and totals, in which a time removed by an edit is "skipped".

        Programs resend all missed occurrences of a day, and must not send a removed one.
        """
        return "skipped" if self.is_dropped else self.outcome

    @property
    def due_unix_ms(self) -> int:
        """The scheduled time of its occurrence; 0 for an additional run."""
        return self.run.firing.occurrence_unix_ms if self.run else self.at_unix_ms


class DueTimeCache(dict[Rule, tuple[int, ...] | None]):
    """A cache of each rule's times in one period, including paused and skipped times.

    The value is None for a rule that has more than `most` times.
    """

    def __init__(self, period: Period, most: int) -> None:
        self.period = period
        self._most = most

    def __missing__(self, rule: Rule) -> tuple[int, ...] | None:
        unstopped_rule = without_stops(rule) if rule.calendar else rule
        times = first_due_times(unstopped_rule, *self.period, self._most + 1)
        self[rule] = times if len(times) <= self._most else None
        return self[rule]


def due_times(past: ScheduleHistory, cache: DueTimeCache) -> dict[int, Settings] | None:
    """Map a schedule's times in a period to the version that applies; None if too many.

    Each version applies from its own edit until the next one.
    """
    version_by_due: dict[int, Settings] = {}
    (after_unix_ms, end_unix_ms) = cache.period
    until_unix_ms = UNIX_MS_MAX
    for version in reversed(past.versions):
        if (since_unix_ms := version.since_unix_ms) >= until_unix_ms:
            continue
        if version.timing and since_unix_ms < end_unix_ms:
            if (rule_times := cache[version.timing.rule]) is None:
                return None
            for due in rule_times:
                if since_unix_ms < due <= until_unix_ms:
                    version_by_due[due] = version
        if since_unix_ms <= after_unix_ms:
            break
        until_unix_ms = since_unix_ms
    return version_by_due


def entries(past: ScheduleHistory, period: Period, times: dict[int, Settings]) -> list[Entry]:
    """Return an entry per run due or started in a period, and per time without a run."""
    lines = list[Entry]()
    last_number_by_due = dict[int, int]()
    after_unix_ms, until_unix_ms = period
    for run in past.runs:
        stands_for = run.firing.stands_for_unix_ms
        due = stands_for or run.firing.due_unix_ms
        listed_unix_ms = due if after_unix_ms < due <= until_unix_ms else run.firing.fired_unix_ms
        if after_unix_ms < listed_unix_ms <= until_unix_ms and (
            settings := _settings_at_start(past, run)
        ):
            lines.append(
                Entry(
                    at_unix_ms=listed_unix_ms,
                    name=past.name,
                    number=run.number,
                    settings=settings,
                    outcome="unknown",
                    note="",
                    run=run,
                )
            )
            # An additional run, or one of a single stage, does not count for a scheduled time.
            if stands_for or run.firing.is_decisive:
                last_number_by_due[due] = max(run.number, last_number_by_due.get(due, 0))
    # Mark the runs whose scheduled time has a later run. If each time has one line, there are none.
    for line in lines if len(lines) > len(last_number_by_due) else ():
        if line.due_unix_ms:
            line.is_followed = line.number < last_number_by_due[line.due_unix_ms]
    for due, settings in times.items():
        if due in last_number_by_due:
            continue
        if due > past.plain_after_unix_ms:
            lines.append(Entry(due, past.name, 0, settings, "planned"))
        else:
            lines.append(_entry_without_run(past, due, settings))
    if past.recorded and past.recorded.overlaps(period):
        return _with_records(past, period, lines)
    return lines


def _entry_without_run(past: ScheduleHistory, due: int, version_at_due: Settings) -> Entry:
    """Return the line for a time that has no run. One that is still open has the current text."""
    fate, _ = past.ledger.fate_of(due)
    outcome, _, note = FATE_NAMES[fate]
    is_open = fate in _UNDECIDED or (fate is Fate.PAUSED and due > past.state.settled_unix_ms)
    current = past.versions[-1]
    shown = current if is_open and current.timing else version_at_due
    return Entry(due, past.name, 0, shown, outcome, note)


def _shows_former_time(version: Settings, record: Occurrence) -> bool:
    """Tell whether the list shows where an occurrence was before an edit.

    It does after an explicit move, and if the former time had already passed at the edit. Other
    edits simply replace their future times.
    """
    former_due = record.was_unix_ms
    return former_due != record.due_unix_ms and (
        version.what == "move" or former_due <= version.since_unix_ms
    )


def _exceptional_times(versions: Sequence[Settings]) -> Iterator[int]:
    """Yield the times at which the occurrence records of edits add or change a line."""
    for version in versions:
        for record in version.occurrences:
            if _shows_former_time(version, record):
                yield record.was_unix_ms
            if record.status != "scheduled":
                yield record.due_unix_ms


def _with_records(past: ScheduleHistory, period: Period, lines: list[Entry]) -> list[Entry]:
    """Add the occurrences that edits have dropped, moved into the past, or moved away."""
    records = [(version, record) for version in past.versions for record in version.occurrences]
    latest_by_identity = {record.id: (version, record) for version, record in records}
    listed_times = {entry.due_unix_ms for entry in lines}
    # Add a line for each occurrence that an edit has dropped or moved into the past.
    for version, record in latest_by_identity.values():
        due = record.due_unix_ms
        if record.status == "scheduled" or not period.has(due) or due in listed_times:
            continue
        listed_times.add(due)
        lines.append(_entry_for_record(past, version, record))
    # Show each moved occurrence at its former time too.
    current_times = {record.due_unix_ms for _, record in latest_by_identity.values()}
    targets_of_moves = set[tuple[object, int]]()
    for version, record in records:
        former_due = record.was_unix_ms
        # A time that only an earlier move had chosen is abandoned, unless it had passed.
        is_abandoned = (record.id, former_due) in targets_of_moves
        if version.what == "move":
            targets_of_moves.add((record.id, record.due_unix_ms))
        if is_abandoned and former_due > version.since_unix_ms:
            continue
        if (
            not (period.has(former_due) and _shows_former_time(version, record))
            or former_due in current_times
        ):
            continue
        current_due = latest_by_identity[record.id][1].due_unix_ms
        if former_due not in listed_times:
            listed_times.add(former_due)
            lines.append(
                Entry(former_due, past.name, 0, version, "moved", moved_to_unix_ms=current_due)
            )
        elif former_due <= version.since_unix_ms:
            for entry in (entry for entry in lines if entry.due_unix_ms == former_due):
                entry.moved_to_unix_ms = current_due
                entry.outcome = "moved"
                entry.note = ""
                entry.is_dropped = False
    # After a move within the period, the new line is enough.
    return [entry for entry in lines if entry.run or not period.has(entry.moved_to_unix_ms)]


def _entry_for_record(past: ScheduleHistory, version: Settings, record: Occurrence) -> Entry:
    """Return the line for an occurrence that an edit has dropped or moved into the past."""
    due = record.due_unix_ms
    entry = partial(Entry, due, past.name, 0, version)
    if past.ledger.is_forgotten(due):
        return entry("unknown", FATE_NAMES[Fate.UNKNOWN].note)
    if record.status == "dropped":
        return entry(_dropped_outcome(version, record), _DROPPED, is_dropped=True)
    if version.timing and is_skipped(version.timing.rule, due):
        return entry("skipped")
    if version.timing and version.timing.paused:
        return entry("paused")
    return entry("missed", _PASSED)


def _dropped_outcome(version: Settings, record: Occurrence) -> Outcome:
    """Return "missed" for a dropped occurrence, unless it was excluded, skipped or paused."""
    timing = version.timing
    if timing is None or timing.paused or is_in_pause(timing.rule, record.due_unix_ms):
        return "skipped"
    # If the rule without its calendar still has the slot, the calendar has excluded the time.
    is_excluded = is_due(pattern_of(timing.rule), record.slot_unix_ms)
    return "skipped" if is_excluded or is_skipped(timing.rule, record.due_unix_ms) else "missed"


def _settings_at_start(past: ScheduleHistory, run: Started) -> Settings | None:
    """Return the version of the schedule from which a run was started.

    This compares revisions, because the clocks of an editor and of the steward may differ.
    """
    for version in reversed(past.versions):
        if version.revision < run.revision and version.timing:
            return version
    return None
