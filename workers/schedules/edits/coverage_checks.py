"""Checks the `covers` setting of a schedule against its rule and its upstream schedules.

These definitions are rejected when you set the waiting schedule:

- Only one side of a `RunDone` has `covers`: set it on both. Declare them together, or the upstream
  schedule first.
- A run needs an upstream run that is scheduled after its own next run: cover an earlier period, or
  change the upstream schedule.
- A stage has `same_day=False`, or a `partition_days_ago` that contradicts `covers`: remove that
  older option.

If you later remove `covers` from the upstream schedule, the waiting stage fails and names the
cause.
"""

from collections.abc import Iterator, Mapping
from itertools import chain, islice, pairwise

from coord.errors import Misuse
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.gates.upstream_times import find_overlapping_periods, find_redundant_times
from coord.workers.jobs.calls.checks import YEAR_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import Period
from coord.workers.pipelines.dependents import upstream_schedules
from coord.workers.schedules.pauses.gaps import without_stops
from coord.workers.schedules.schedule import Rule, Schedule
from coord.workers.timetable.coverage import CoverageHistory, parse_covers
from coord.workers.timetable.ledger import Ledger
from coord.workers.timetable.rule_versions import RuleVersion
from coord.workers.timetable.times import dues, iso, previous_due, with_gaps
from coord.workers.timetable.zones import find_zone, first_set, offset_at

_RUNS_CHECKED = 32  # enough to include a weekend, a night, or the end of a month
_RUNS_AT_CHANGE = 4  # the last run before the clocks change, and the next ones
_RUNS_MATCHED = 4  # compared with their upstream runs, of which each may have thousands


async def check_upstream_coverage(
    job_space: JobSpace, old: Schedule | None, new: Schedule, declared: Mapping[str, Schedule]
) -> None:
    """Check each `RunDone` of a new or edited schedule. `declared` are stored together with it.

    Raises:
        Misuse: only one of two schedules has `covers`, or their periods contradict each other.
    """
    if new.pipeline is None or (old and _dependencies(old) == _dependencies(new)):
        return
    for name in sorted(upstream_schedules(new.pipeline) - {new.name}):
        upstream = declared.get(name)
        with if_permitted():
            upstream = upstream or await read_schedule_as(
                job_space.client, job_space.places, name, Schedule
            )
        if upstream and (problem := _find_problem(new, upstream, job_space.timer.now_unix_ms())):
            raise Misuse(f"schedule {new.name} waits for {name}, but {problem}")


def check_item_periods(old: Schedule | None, new: Schedule, now_unix_ms: int) -> None:
    """Raise Misuse if a stage has `item_key`, but several scheduled times cover one period.

    Items belong to a scheduled time, so each of those runs would process them again.
    """
    if not (new.covers and new.pipeline and (stages := new.pipeline.item_stages)):
        return
    if old and old.pipeline == new.pipeline and _dependencies(old) == _dependencies(new):
        return
    rule = with_gaps(new.rule, ())
    periods = _upcoming_periods(rule, new.covers, now_unix_ms)
    for due, next_due in pairwise(periods):
        if periods[due] == periods[next_due]:
            raise Misuse(
                f"stage {stages[0]} has item_key, but the runs of {iso(due, rule.zone)} and "
                f"{iso(next_due, rule.zone)} both cover {periods[due]}, and would each process its "
                "items. Schedule one run for each period, and use recompute for late input"
            )


def coverage_warnings(old: Schedule | None, new: Schedule, now_unix_ms: int) -> list[str]:
    """Return a warning if an edit removes `covers`, or leaves dates that no run covers."""
    if old and (old.covers, old.rule) == (new.covers, new.rule):
        return []
    if not new.covers:
        removal = "without covers, ctx.run.period fails, and so does a RunDone that matches by it"
        return [removal] if old and old.covers else []
    rule = without_stops(new.rule)
    upcoming = _upcoming_periods(rule, new.covers, now_unix_ms)
    periods = sorted(upcoming.values(), key=lambda period: period.start_unix_ms)
    if old and old.covers and (last_due := previous_due(without_stops(old.rule), now_unix_ms + 1)):
        periods.insert(0, parse_covers(old.covers).period_of(old.rule, last_due))
    around_changes = _iter_periods_at_clock_changes(rule, new.covers, now_unix_ms)
    for earlier, later in chain.from_iterable(map(pairwise, (periods, *around_changes))):
        if earlier.end_unix_ms < later.start_unix_ms:
            gap = Period(earlier.end_unix_ms, later.start_unix_ms, later.zone)
            return [
                f'with covers="{new.covers}", no run covers {gap}. If that period has data, '
                "schedule more runs or cover a longer period"
            ]
    return []


def _dependencies(schedule: Schedule) -> object:
    """Return the settings whose change requires a new check."""
    upstream = upstream_schedules(schedule.pipeline) if schedule.pipeline else None
    return upstream, schedule.covers, with_gaps(schedule.rule, ()) if schedule.covers else None


def _upcoming_periods(rule: Rule, covers: str, now_unix_ms: int) -> dict[int, Period]:
    """Return the data period of each of the next runs, by scheduled time."""
    upcoming = islice(dues(rule, now_unix_ms, now_unix_ms + 2 * YEAR_MS), _RUNS_CHECKED)
    return {due: parse_covers(covers).period_of(rule, due) for due in upcoming}


def _iter_periods_at_clock_changes(
    rule: Rule, covers: str, now_unix_ms: int
) -> Iterator[list[Period]]:
    """Yield the periods of the runs around each change of the clocks in the next year."""
    zone = find_zone(rule.zone)
    unix_s = now_unix_ms // 1000
    last_unix_s = (now_unix_ms + YEAR_MS) // 1000
    while change_unix_s := first_set(zone, unix_s + 1, last_unix_s, offset_at(zone, unix_s)):
        unix_s = change_unix_s
        after_unix_ms = max(now_unix_ms, (previous_due(rule, unix_s * 1000) or 0) - 1)
        due_times = islice(dues(rule, after_unix_ms, after_unix_ms + 2 * YEAR_MS), _RUNS_AT_CHANGE)
        periods = (parse_covers(covers).period_of(rule, due) for due in due_times)
        yield sorted(periods, key=lambda period: period.start_unix_ms)


def _find_problem(schedule: Schedule, upstream: Schedule, now_unix_ms: int) -> str:
    """Return why a schedule's `covers` does not fit its upstream schedule; "" if it does."""
    if bool(schedule.covers) != bool(upstream.covers):
        undeclared = upstream if schedule.covers else schedule
        return (
            f"{undeclared.name} does not declare which dates its runs cover. Set covers on both "
            f'schedules, starting with {upstream.name}, such as covers="previous day"'
        )
    if not schedule.covers:
        return ""
    rule = with_gaps(upstream.rule, ())
    coverage = CoverageHistory([RuleVersion(rule, covers=upstream.covers)])
    periods = _upcoming_periods(with_gaps(schedule.rule, ()), schedule.covers, now_unix_ms)
    for due, next_due in islice(pairwise(periods), _RUNS_MATCHED):
        inputs = find_overlapping_periods(periods[due], Ledger([RuleVersion(rule)]), coverage, {})
        last_input = max(inputs.keys() - find_redundant_times(periods[due], due, inputs), default=0)
        if last_input > next_due:
            zone = schedule.rule.zone
            return (
                f"its run at {iso(due, zone)} covers {periods[due]}, which {upstream.name} does "
                f"not process until {iso(last_input, zone)}. By then the next run is due. Cover an "
                f"earlier period, or change covers or the times of {upstream.name}"
            )
    return ""
