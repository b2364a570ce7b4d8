"""Reads the runs that many schedules have had in a period, for the list of a day.

Runs are stored by schedule and number, and any of them may be for a past day. So the last runs of
each schedule are read, back to the first that was started before the period.
"""

from bisect import bisect_left
from collections.abc import Sequence

from coord.protocol.model import KeyValue
from coord.protocol.requests import Range
from coord.recipes.parts.paging import READS_MAX, read_each, read_page
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.fields.unknown_fields import Decoder
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.schedules.queries.due_times import Period, ScheduleHistory, Started
from coord.workers.schedules.scheduler.plan import AHEAD_MS_MAX
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.ledger import read_uncovering

# For a period this recent, all later runs are cached too, so that later days need no read.
RECENT_MS = 2 * DAY_MS
_KEYS_FOR_A_RANGE = 8  # reading this many extra keys costs as much as reading another range

_interval_decoder = Decoder(Interval)


async def read_runs(job_space: JobSpace, pasts: Sequence[ScheduleHistory], period: Period) -> None:
    """Load the runs of a period into each `ScheduleHistory` that has not cached them yet."""
    now_unix_ms = job_space.timer.now_unix_ms()
    after_unix_ms = period.after_unix_ms
    is_future = after_unix_ms >= now_unix_ms + AHEAD_MS_MAX
    unread = [
        past
        for past in pasts
        if past.state.firings
        and not (past.read and past.read.covers(period))
        and not (is_future and after_unix_ms >= past.state.settled_unix_ms)
    ]
    if after_unix_ms >= now_unix_ms - RECENT_MS:
        period = Period(after_unix_ms, UNIX_MS_MAX)
    count = max(now_unix_ms - after_unix_ms, 0) // DAY_MS + 2  # enough for a daily schedule
    # Read four times as many runs in each round, until they reach back to before the period.
    while unread:
        incomplete = []
        for offset in range(0, len(unread), READS_MAX):
            batch = unread[offset : offset + READS_MAX]
            for past, kvs in zip(
                batch, await _read_last_runs(job_space, batch, count), strict=True
            ):
                if not _try_store_runs(past, kvs, count, period):
                    incomplete.append(past)
        unread = incomplete
        count = count * 4


async def refresh_late_runs(job_space: JobSpace, pasts: Sequence[ScheduleHistory]) -> None:
    """Read which of the cached runs have not covered the days that they merged."""
    ledgers = ((past.name, past.ledger) for past in pasts if past.has_merged_runs)
    await read_uncovering(job_space.client, job_space.places, ledgers)


async def _read_last_runs(
    job_space: JobSpace, pasts: Sequence[ScheduleHistory], count: int
) -> list[Sequence[KeyValue]]:
    """Return each schedule's last `count` run records, with one range read if there are few."""
    run_key = job_space.places.fired_run
    starts = [run_key(past.name, max(past.state.firings - count + 1, 1)) for past in pasts]
    ends = [start.rsplit(b"/", 2)[0] + b"/\xff" for start in starts]
    keys_max = _KEYS_FOR_A_RANGE * len(pasts)
    if sum(past.state.firings for past in pasts) < keys_max:
        page, _ = await read_page(job_space.client, min(starts), max(ends), keys_max)
        if not page.more:
            keys = [kv.key for kv in page.kvs]
            return [
                page.kvs[bisect_left(keys, start) : bisect_left(keys, end)]
                for start, end in zip(starts, ends, strict=True)
            ]
    return [
        reply.kvs
        for reply in await read_each(job_space.client, [*map(Range, starts, ends, strict=False)])
    ]


def _try_store_runs(
    past: ScheduleHistory, kvs: Sequence[KeyValue], count: int, period: Period
) -> bool:
    """Store in `past` the runs of a period, given its last `count` run records.

    Return False, and change nothing, if older records must be read too.
    """
    after_unix_ms, until_unix_ms = period
    runs_in_period = list[Started]()
    oldest_kv = None
    oldest_unix_ms = past.state.settled_unix_ms
    for kv in reversed(kvs):
        if (interval := _interval_decoder.decode(kv.value)) is None:
            continue
        oldest_kv = kv
        oldest_unix_ms = interval.fired_unix_ms
        if (
            after_unix_ms < oldest_unix_ms <= until_unix_ms
            or after_unix_ms
            < (interval.stands_for_unix_ms or interval.due_unix_ms)
            <= until_unix_ms
            or (oldest_unix_ms > after_unix_ms and (interval._rows or interval.merged_from_unix_ms))
        ):
            _, number, run_id = kv.key.rsplit(b"/", 2)
            runs_in_period.append(
                Started(int(number, 16), run_id.decode(), kv.create_revision, interval)
            )
        elif oldest_unix_ms <= after_unix_ms - AHEAD_MS_MAX:
            break
    # If the records do not reach the start of the period, older ones are unread or were deleted.
    is_history_trimmed = False
    if oldest_kv is None or oldest_unix_ms > after_unix_ms:
        first_number = max(past.state.firings - count + 1, 1)
        is_history_trimmed = (
            oldest_kv is None or int(oldest_kv.key.rsplit(b"/", 2)[1], 16) > first_number
        )
        if first_number > 1 and not is_history_trimmed:
            return False
    past.store_runs(period, runs_in_period, oldest_unix_ms if is_history_trimmed else 0)
    return True
