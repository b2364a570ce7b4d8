"""What became of each scheduled time. Every view asks `Ledger.fate_of`, and infers nothing itself.

The transaction that decides a time also records its fate, in one of three ways:

- It starts a run, whose `Interval` names all the times that the run is for.
- It stores an edit, whose pause or skip stops the time.
- It drops times, and adds a `Row` for them to the schedule's state. An outage is one row. The
  record of the next run takes the rows over, so they need no key, and leave the history with it.

A steward below format level 9 writes no rows, and keeps those that it finds. The times that it
dropped are `UNRECORDED`.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum, auto
from itertools import pairwise
from typing import NamedTuple

from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.keys import Places
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.timetable.intervals import Fired, RecordedRun, Row, last_runs
from coord.workers.timetable.timeline import RuleVersion
from coord.workers.timetable.times import late_skips

ROWS_MAX = 32  # between two runs; older ones are deleted


class Fate(StrEnum):
    """What became of a scheduled time. The code and the manual use only these words for that."""

    PLANNED = auto()  #: it is not decided yet
    POSTPONED = auto()  #: its run will start when the schedule is resumed
    WAITING = auto()  #: its run waits for the previous run, or for the end of a pause
    STARTED = auto()  #: it has its own run
    MERGED = auto()  #: the run of a later time includes it
    UNCOVERED = auto()  #: it was merged across days, but that run has not read its interval
    SKIPPED = auto()  #: a person has skipped it
    PAUSED = auto()
    OVERLAPPED = auto()  #: the previous run had not ended
    MISSED = auto()  #: no run could start in time
    DROPPED = auto()  #: an edit or a removal has discarded its waiting run
    UNRECORDED = auto()  #: it has no run, and no row says why
    EARLY = auto()  #: the schedule did not exist yet
    UNKNOWN = auto()  #: it is older than the history of runs


class Progress(NamedTuple):
    """What the state of a schedule adds to its edits and runs.

    Attributes:
        settled_unix_ms: all times up to this one are decided.
        waiting: the first and the last time of each span that waits.
        rows: those that no run has taken over yet.
    """

    settled_unix_ms: int
    waiting: Sequence[tuple[int, int]] = ()
    rows: Sequence[Row] = ()


class Ledger[R: RecordedRun]:
    """The fates of one schedule's times, at one moment.

    Attributes:
        last_runs: the latest run of each time that has its own.
        complete_unix_ms: the runs of the times up to this one may have left the history.
    """

    def __init__(
        self,
        versions: Sequence[RuleVersion],
        runs: Sequence[R],
        progress: Progress,
        complete_unix_ms: int,
        uncovering: Collection[int] = (),
    ) -> None:
        """Take the versions and the runs oldest first; the last version is the current one.

        `runs` must have all runs that started after the earliest time that will be asked for.
        `uncovering` has the numbers of the runs that `read_uncovering` has selected.
        """
        self.last_runs = last_runs(runs)
        self.complete_unix_ms = complete_unix_ms
        self._versions = versions
        self._edit_times = [version.at_unix_ms for version in versions]
        self._progress = progress
        self._uncovering = uncovering
        self._merged_runs = [
            run for run in self.last_runs.values() if run.firing.merged_from_unix_ms
        ]
        self._rows = [*(*run.firing._rows for run in runs), *progress.rows]
        self._late_skips = [
            *late_skips(old.rule, new.rule, new.at_unix_ms) for old, new in pairwise(versions)
        ]

    def fate_of(self, due_unix_ms: int) -> tuple[Fate, R | None]:
        """Return the fate of a scheduled time, and the run that was started for it, if any."""
        if run := self.last_runs.get(due_unix_ms):
            return Fate.STARTED, run
        edit_count = bisect_left(self._edit_times, due_unix_ms)
        version = self._versions[max(edit_count - 1, 0)]
        if version.rule.calendar or self._late_skips:
            gaps = version.rule.calendar.gaps if version.rule.calendar else ()
            for gap in (*gaps, *self._late_skips):
                if gap.stops(due_unix_ms):
                    return Fate.SKIPPED if gap.kind == "skip" else Fate.PAUSED, None
        if self._merged_runs and (run := self._find_merged_run(due_unix_ms)):
            return Fate.UNCOVERED if run.number in self._uncovering else Fate.MERGED, run
        if not edit_count:
            return Fate.EARLY, None
        if due_unix_ms > self._progress.settled_unix_ms:
            current = self._versions[-1]
            if not current.is_paused:
                return Fate.PLANNED, None
            return Fate.POSTPONED if current.runs_paused_times else Fate.PAUSED, None
        return self._fate_without_run(due_unix_ms, version), None

    def is_forgotten(self, due_unix_ms: int) -> bool:
        """Tell whether a time may have had a run that has left the history."""
        return due_unix_ms <= self.complete_unix_ms

    def _find_merged_run(self, due_unix_ms: int) -> R | None:
        runs = self._merged_runs
        index = bisect_left(runs, due_unix_ms, key=lambda run: run.firing.due_unix_ms)
        is_included = index < len(runs) and runs[index].firing.includes(due_unix_ms)
        return runs[index] if is_included else None

    def _fate_without_run(self, due_unix_ms: int, version: RuleVersion) -> Fate:
        """Return the fate of a decided time that has neither a run nor a gap."""
        if any(first <= due_unix_ms <= last for first, last in self._progress.waiting):
            return Fate.WAITING
        if version.is_paused:
            return Fate.PAUSED
        if self.is_forgotten(due_unix_ms):
            return Fate.UNKNOWN
        for after_unix_ms, until_unix_ms, fate in reversed(self._rows):
            if after_unix_ms < due_unix_ms <= until_unix_ms and fate in Fate:
                return Fate(fate)
        return Fate.UNRECORDED


def with_row(rows: Sequence[Row], row: Row) -> tuple[Row, ...]:
    """Append a row, or extend the last one if it has the same fate and touches the new one."""
    after_unix_ms, until_unix_ms, fate = row
    if rows and rows[-1][2] == fate and rows[-1][0] <= after_unix_ms <= rows[-1][1]:
        return *rows[:-1], (rows[-1][0], max(until_unix_ms, rows[-1][1]), fate)
    return *rows[1 - ROWS_MAX :], row


def complete_since(runs: Sequence[Fired]) -> int:
    """Return the time after which a history has the runs of all scheduled times."""
    numbers = {0, *(run.number for run in runs)}
    after_gaps = (run for run in runs if run.number - 1 not in numbers)
    return max((run.firing.fired_unix_ms for run in after_gaps), default=0)


async def read_uncovering(
    client: KeyStore, places: Places, runs: Iterable[tuple[str, RecordedRun]]
) -> set[tuple[str, int]]:
    """Select the late runs that succeeded without reading their interval, by schedule and number.

    A run that an older steward started counts only if it is known to have read its day.
    """
    merged_runs = [(name, run) for name, run in runs if run.firing.merged_from_unix_ms]
    keys = [
        *(
            places.run_outcome(name, run.number),
            places.run_read(name, run.firing.due_unix_ms, "interval"),
            places.run_read(name, run.firing.due_unix_ms, "day"),
        )
        for name, run in merged_runs
    ]
    kvs = await read_keys(client, keys) if keys else []
    uncovering = set()
    for index, (name, run) in enumerate(merged_runs):
        outcome_kv, has_read_interval, has_read_day = kvs[3 * index : 3 * index + 3]
        outcome = decode_as(outcome_kv.value, RunOutcome) if outcome_kv else None
        is_known = has_read_day or run.firing._notes_reads
        if outcome and outcome.state == "done" and is_known and not has_read_interval:
            uncovering.add((name, run.number))
    return uncovering
