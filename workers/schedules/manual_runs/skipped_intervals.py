"""Finds the scheduled times of a pipeline that somebody has skipped. Pure functions.

The interval of the next run includes a skipped time, so no gate waits for it and no backfill fills
it. But a pipeline that processes `ctx.run.day` has lost that day, so lists show it as missing.
It can be run or marked as done by naming it.
"""

from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.gaps import gaps_of, without_stops
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.timetable.ledger import Fate
from coord.workers.timetable.times import dues, interval_start

_SKIPPED = "it was skipped, so backfills ignore it; run it with `coord schedule run --due`"


def find_skipped_intervals(
    series: Series, after_unix_ms: int, until_unix_ms: int
) -> list[IntervalRecord]:
    """Return the skipped times in a past period that have had no run; none for a single job."""
    schedule = series.schedule
    if schedule.pipeline is None:
        return []
    after_unix_ms = max(after_unix_ms, series.ledger.complete_unix_ms)
    gaps = {*gaps_of(edit.schedule.rule) for edit in series.edits if edit.schedule}
    starts: dict[int, int] = {}
    for gap in (gap for gap in gaps if gap.kind == "skip"):
        rule = without_stops((series.version_at(gap.first_unix_ms) or schedule).rule)
        after = max(after_unix_ms, gap.first_unix_ms - 1)
        for due in dues(rule, after, min(until_unix_ms, gap.last_unix_ms)):
            starts[due] = interval_start(rule, due)
    return [
        IntervalRecord(start, due, schedule.rule.zone, "missing", {}, error=_SKIPPED)
        for due, start in sorted(starts.items())
        if series.ledger.fate_of(due)[0] is Fate.SKIPPED
        and not (series.runs_of(due) or series.ledger.interval_starts(due - 1, due, 1))
    ]
