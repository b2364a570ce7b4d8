"""The published names of each `Fate`, in the calendar and in the list of intervals.

A time with a run shows the state of that run instead. So does a merged time in the intervals.
"""

from typing import Literal, NamedTuple

from coord.workers.timetable.ledger import Fate


class FateNames(NamedTuple):
    """`DueTime.outcome`, `IntervalRecord.state` and `DueTime.note` for one fate."""

    outcome: Literal["planned", "waiting", "paused", "skipped", "missed", "unknown"]
    state: Literal["owed", "missing", "unknown"]
    note: str = ""


_MISSED = "no run could be started in time"
_OVERLAPPED = "the previous run had not ended"
FATE_NAMES = frozendict({
    Fate.PLANNED: FateNames("planned", "owed"),
    Fate.POSTPONED: FateNames("paused", "owed", "it will run when the schedule is resumed"),
    Fate.WAITING: FateNames("waiting", "owed", "for the previous run, or for the end of a pause"),
    Fate.STARTED: FateNames("unknown", "unknown"),
    Fate.MERGED: FateNames("skipped", "missing", "it was merged into a later run"),
    Fate.UNCOVERED: FateNames("missed", "missing", "a late run counts only for its own day"),
    Fate.SKIPPED: FateNames("skipped", "missing"),
    Fate.PAUSED: FateNames("paused", "missing"),
    Fate.OVERLAPPED: FateNames("missed", "missing", _OVERLAPPED),
    Fate.MISSED: FateNames("missed", "missing", _MISSED),
    Fate.DROPPED: FateNames("missed", "missing", "an edit has dropped its waiting run"),
    Fate.UNRECORDED: FateNames("missed", "missing", f"{_MISSED}, or {_OVERLAPPED}"),
    Fate.EARLY: FateNames("missed", "missing", "the schedule did not exist yet"),
    Fate.UNKNOWN: FateNames("unknown", "unknown", "it is older than the run history"),
})  # fmt: skip
