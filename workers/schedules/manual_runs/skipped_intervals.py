"""Finds the days that a person's skip or edit has left without a run. Pure functions.

These are the skipped times of a pipeline, and the date that is lost if an edit moves a time past
midnight. The interval of the next run includes them, so no backfill fills them. But work that
processes `ctx.run.day` has lost that day, so lists show it as missing. It can be run or marked as
done by naming it. A `RunDone` waits for a lost date, but not for a time that a person has skipped.
"""

from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.gaps import gaps_of, without_stops
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.timetable.ledger import Fate
from coord.workers.timetable.times import dues, interval_start

_SKIPPED = "it was skipped, so backfills ignore it; run it with `coord schedule run --due`"
_LOST = (
    "an edit has moved its run to the next day, so backfills ignore it; run it with "
    "`coord schedule run --due --again`"
)


def find_skipped_intervals(
    series: Series, after_unix_ms: int, until_unix_ms: int
) -> list[IntervalRecord]:
    """Return the skipped times and lost dates in a past period that have had no run."""
    period = after_unix_ms, until_unix_ms
    records = [*find_skipped_times(series, *period), *find_lost_dates(series, *period)]
    return sorted(records, key=lambda record: record.due_unix_ms)


def find_lost_dates(series: Series, after_unix_ms: int, until_unix_ms: int) -> list[IntervalRecord]:
    """Return the old time of each date that has no run, although both rules of an edit have one."""
    ledger, zone = series.ledger, series.schedule.rule.zone
    starts = ledger.lost_date_starts(max(after_unix_ms, ledger.complete_unix_ms), until_unix_ms)
    return [
        IntervalRecord(start, due, zone, "missing", {}, error=_LOST)
        for due, start in starts.items()
    ]


def find_skipped_times(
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
