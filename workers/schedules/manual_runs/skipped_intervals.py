"""Finds the days that a person's skip or edit has left without a run. Pure functions.

These are the skipped times of a pipeline, and the date that is lost if an edit moves a time past
midnight. The interval of the next run includes them, so no gate waits for them and no backfill
fills them. But work that processes `ctx.run.day` has lost that day, so lists show it as missing.
It can be run or marked as done by naming it.
"""

from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.manual_runs.run_arguments import span
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.pauses.gaps import gaps_of, with_gaps, without_stops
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
    schedule = series.schedule
    if schedule.covers or schedule.covers_interval:
        return []
    zone = schedule.rule.zone
    after_unix_ms = max(after_unix_ms, series.ledger.complete_unix_ms)
    records = {}
    for edit in series.edits:
        old = series.version_at(edit.at_unix_ms)
        if edit.schedule is None or old is None or edit.what == "move":
            continue
        for occurrence in edit.occurrences:
            was = occurrence.was_unix_ms
            if not max(after_unix_ms, edit.at_unix_ms) < was <= until_unix_ms:
                continue
            day = local_time(was, zone).date()
            first, last = span(day, zone)
            if (
                occurrence.due_unix_ms > last
                and any(dues(with_gaps(edit.schedule.rule, ()), first - 1, last))
                and any(run.firing.due_unix_ms < first for run in series.fired_runs)
                and not series.ledger.interval_starts(first - 1, last, 1)
            ):
                start = interval_start(without_stops(old.rule), was)
                records[day] = IntervalRecord(start, was, zone, "missing", {}, error=_LOST)
    return list(records.values())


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
