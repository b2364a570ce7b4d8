"""Derives the occurrence records that 0.7.0 did not store with an edit."""

from collections.abc import Sequence
from itertools import pairwise

from msgspec.structs import replace

from coord.workers.schedules.edits.history import Version
from coord.workers.schedules.occurrences.rescheduling import changes_times, reschedule
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.schedule import Edit, ScheduleState
from coord.workers.timetable.intervals import (
    Fired,
)


def edits_with_occurrences(history: Sequence[Version], run: Fired | None) -> list[Edit]:
    """Return a history's edits, adding the occurrence records that 0.7.0 omitted after `run`."""
    edits = [version.edit for version in history[:1]]
    for before, edit in pairwise(version.edit for version in history):
        old = before.schedule
        new = edit.schedule
        records = edit.occurrences
        is_unrecorded = run and not records and edit.at_unix_ms >= run.firing.fired_unix_ms
        if run and is_unrecorded and old and new and changes_times(old.rule, new.rule):
            series = Series(old, ScheduleState(edit.at_unix_ms), edits, [run], edit.at_unix_ms)
            records = reschedule(series, new, next_period=False).records
        edits.append(replace(edit, occurrences=records))
    return edits
