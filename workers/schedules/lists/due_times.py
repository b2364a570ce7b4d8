"""The due times that one schedule has in a period, past and future. Pure functions.

A run is listed from its record, with the version of the schedule that it was started from. Every
other due time follows from the version that applied at that time.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Literal, NamedTuple, TypeAlias

from attrs import define, frozen

from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.run_info import RunStatus
from coord.workers.schedules.message import searched_text
from coord.workers.schedules.pauses.gaps import gaps_of, with_gaps
from coord.workers.schedules.schedule import Overlap, Schedule, ScheduleState
from coord.workers.schedules.starting.owed import is_owed
from coord.workers.timetable.days import first_dues
from coord.workers.timetable.intervals import Interval

Outcome: TypeAlias = Literal["planned", "paused", "skipped", "missed"] | RunStatus
_OVERLAPPED = "the previous run had not ended"
_LATE = "no run could be started in time"


class Period(NamedTuple):
    """The times after one and up to another."""

    after_unix_ms: int
    until_unix_ms: int

    def has(self, unix_ms: int) -> bool:
        """Tell whether a time is within it."""
        return self.after_unix_ms < unix_ms <= self.until_unix_ms

    def covers(self, other: "Period") -> bool:
        """Tell whether another period is within it."""
        return self[0] <= other[0] and other[1] <= self[1]


@frozen(slots=False)
class Settings:
    """A schedule from one edit on; None while it is removed."""

    schedule: Schedule | None
    since_unix_ms: int
    revision: int

    @cached_property
    def searched(self) -> str:
        """What a search looks at."""
        return searched_text(self.schedule) if self.schedule else ""


class Started(NamedTuple):
    """A recorded run: its number, the id of its job or pipeline, and when it was stored."""

    number: int
    id: str
    revision: int
    interval: Interval


@define
class Past:
    """What the store knows of one name.

    Attributes:
        name, state: those of the schedule, which may be removed.
        revision: that of its state, which every edit and every run changes.
        versions: its edits, oldest first.
        runs: those that were due or started within `read`; None for no period.
        forgotten_unix_ms: runs up to this time may have left its history.
    """

    name: str
    state: ScheduleState
    revision: int
    versions: Sequence[Settings]
    runs: Sequence[Started] = ()
    read: Period | None = None
    forgotten_unix_ms: int = 0


class Entry(NamedTuple):
    """A line of the list, which is ordered by its first three fields.

    With a run, `outcome` is "unknown" until that is looked up.
    """

    at_unix_ms: int
    name: str
    number: int
    settings: Settings
    outcome: Outcome
    note: str = ""
    run: Started | None = None


def due_times(past: Past, period: Period, most: int) -> dict[int, Settings] | None:
    """Return the due times by its rules, also paused and skipped ones; None if above `most`."""
    found: dict[int, Settings] = {}
    until_unix_ms = UNIX_MS_MAX
    for each in reversed(past.versions):
        if each.schedule and each.since_unix_ms < min(until_unix_ms, period.until_unix_ms):
            rule = each.schedule.rule
            # Of the whole period, whose times are cached for all schedules with this rule.
            whole = first_dues(with_gaps(rule, ()) if rule.calendar else rule, *period, most + 1)
            if len(whole) > most:
                return None
            for due in whole:
                if each.since_unix_ms < due <= until_unix_ms:
                    found[due] = each
        until_unix_ms = min(until_unix_ms, each.since_unix_ms)
        if until_unix_ms <= period.after_unix_ms:
            break
    return found


def entries(past: Past, period: Period, times: dict[int, Settings]) -> Iterator[Entry]:
    """Yield the runs that were due or started in a period, and those `times` that have none."""
    served = set()
    for run in past.runs:
        due, fired = run.interval.due_unix_ms, run.interval.fired_unix_ms
        at = due if period.has(due) else fired
        if period.has(at) and (settings := _settings_of(past, run)):
            yield Entry(at, past.name, run.number, settings, "unknown", "", run)
            if run.interval.is_decisive:
                served.add(due)
    for due, settings in times.items():
        if due not in served:
            yield Entry(due, past.name, 0, *_without_run(past, due, settings))


def _settings_of(past: Past, run: Started) -> Settings | None:
    """Go by revisions, since the clocks of an editor and of the steward may differ."""
    for each in reversed(past.versions):
        if each.revision < run.revision and each.schedule:
            return each
    return None


def _without_run(past: Past, due: int, then: Settings) -> tuple[Settings, Outcome, str]:
    state, now = past.state, past.versions[-1]
    assert then.schedule is not None
    if state.owed and now.schedule and is_owed(state, due):
        return now, "waiting", "for the previous run, or for the end of a pause"
    for gap in gaps_of(then.schedule.rule):
        if gap.covers(due):
            return then, "skipped" if gap.kind == "skip" else "paused", ""
    if due > state.settled_unix_ms and now.schedule:
        if now.schedule.overlap is Overlap.QUEUE_ALL and now.schedule.paused:
            return now, "paused", "it will run when the schedule is resumed"
        return now, "paused" if now.schedule.paused else "planned", ""
    if due <= past.forgotten_unix_ms and not then.schedule.paused:
        return then, "unknown", "its history no longer reaches back so far"
    if then.schedule.paused:
        return then, "paused", ""
    causes = [_LATE] * bool(state.missed) + [_OVERLAPPED] * bool(state.skipped)
    return then, "missed", ", or ".join(causes)
