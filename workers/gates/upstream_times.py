"""Decides which scheduled times of an upstream schedule a run waits for. No I/O and no clock.

With `covers`:

- A `RunDone` does not wait for dates that no upstream run covers, such as holidays.
- If upstream periods overlap each other, a run does not wait for future runs that only cover its
  dates again. They make it outdated later.
- A later upstream run never replaces one that has failed. To continue anyway, add a deadline:
  `AnyOf((RunDone("load"), RunTime("06:00")))`.
- Periods in different time zones are compared as moments, so one day can overlap two.
"""

from collections.abc import Mapping

from coord.workers.jobs.run_info import Period, RunInfo
from coord.workers.timetable.coverage import CoverageHistory
from coord.workers.timetable.ledger import Ledger
from coord.workers.timetable.zones import day_bounds

# A schedule's history holds at most this many runs.
DUE_TIMES_MAX = 10_000
DAY_MS_MIN = 22 * 3_600_000  # a night is shorter when the clocks go forward
DAY_MS_MAX = 26 * 3_600_000
WEEK_MS_MIN = 6 * 24 * 3_600_000


def find_overlapping_periods(
    run_period: Period,
    upstream: Ledger,
    coverage: CoverageHistory,
    recorded: Mapping[int, Period],
) -> dict[int, Period]:
    """Return the upstream periods that overlap a run's period, by scheduled time.

    `recorded` has the periods of the upstream runs that have started. The search stops once it has
    more than DUE_TIMES_MAX results.
    """
    after_unix_ms = max(run_period.start_unix_ms - coverage.reach_ms, 0)
    until_unix_ms = run_period.end_unix_ms + coverage.reach_ms
    periods: dict[int, Period] = {}
    while len(periods) <= DUE_TIMES_MAX:
        scheduled_times = upstream.interval_starts(after_unix_ms, until_unix_ms, DUE_TIMES_MAX)
        for due in scheduled_times:
            period = recorded.get(due) or coverage.period_of(due)
            if period.overlaps(run_period):
                periods[due] = period
        if len(scheduled_times) < DUE_TIMES_MAX:
            break
        after_unix_ms = max(scheduled_times)
    return periods


def find_redundant_times(
    run_period: Period, due_unix_ms: int, upstream: Mapping[int, Period]
) -> set[int]:
    """Return the times of later upstream runs that only process a run's dates again.

    If a load covers the previous three days, a daily report must not wait for all three loads.
    """
    redundant_times = set()
    covered_until = run_period.start_unix_ms
    for due, period in upstream.items():
        if due > due_unix_ms and covered_until >= run_period.end_unix_ms:
            redundant_times.add(due)
        covered_until = max(covered_until, period.end_unix_ms)
    return redundant_times


def awaited_due_times(
    own: RunInfo, other: Ledger, *, is_own: bool, same_day: bool = True
) -> list[int]:
    """Return the scheduled times of `other` that the run `own` waits for.

    This rule applies to runs without a period, and to runs that wait for their own schedule
    (`is_own`). The latter wait for the previous scheduled time. With `same_day`, a daily run waits
    for a daily schedule's run of the same day. Any other run waits for the times in its interval
    or, if there are none, for the last time before it. The search stops at DUE_TIMES_MAX + 1 times.
    """
    start = own.previous_unix_ms
    end = own.due_unix_ms
    if is_own:
        return [start] if start < end else []
    times_in_interval = list(other.interval_starts(start, end, DUE_TIMES_MAX + 1))
    length_ms = end - start
    if length_ms > DAY_MS_MAX:  # a run for several days needs each of them
        times_in_interval = sorted({*times_in_interval, *other.lost_date_starts(start, end)})
    is_daily = same_day and (length_ms == 0 or length_ms >= DAY_MS_MIN)
    # A one-day interval contains two daily scheduled times only when the clocks change.
    if (
        is_daily
        and (len(times_in_interval) <= 1 or length_ms <= DAY_MS_MAX)
        and (due := _find_same_day_time(own, other))
    ):
        return [due]
    is_after_a_break = same_day and DAY_MS_MAX < length_ms < WEEK_MS_MIN
    if is_after_a_break and (due := _find_same_day_time(own, other)) and due > end:
        # After a weekend or holiday, wait for the same day's run too, as on other days.
        return [*times_in_interval, due]
    if times_in_interval:
        return times_in_interval
    return [] if (latest_time := other.last_until(end)) is None else [latest_time]


def _find_same_day_time(run: RunInfo, upstream: Ledger) -> int | None:
    """Return the upstream time on a run's day, if it is the only one and spans a day."""
    first, last = day_bounds(run.zone, run.day)
    starts = upstream.interval_starts(first - 1, last, 3)
    # Without this, the run of the day before would open the gate for a date that was never loaded.
    starts = starts or upstream.lost_date_starts(first - 1, last)
    # An edit of the rule can give one day a second, shorter interval.
    full_day_times = [due for due, start in starts.items() if due - start >= DAY_MS_MIN]
    is_edited = len(starts) == 2 and upstream.is_edited_between(*starts)
    return full_day_times[-1] if full_day_times and (len(starts) == 1 or is_edited) else None
