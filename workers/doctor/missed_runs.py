"""Finds the scheduled runs that did not take place, because they were missed or expired.

A run that fails needs no such search, because its dead job or failed pipeline stays.

Missed and expired runs may be forgotten after a year. With `catch_up="latest"`, any later run
replaces a missed one. Other expired jobs are reported for two weeks. Once their function has
succeeded again, a single expiry is only a note, and several are a warning for three days.
"""

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from typing import Literal

from attrs import evolve, frozen

from coord.client import ops
from coord.protocol.requests import SortOrder
from coord.recipes.mirror import read_all
from coord.recipes.parts.key_counts import count_by_folder
from coord.recipes.parts.paging import read_each, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import RunOutcome, local_time
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import BACKFILL_MAX, CatchUp, decode
from coord.workers.schedules.scheduler.misses import Missed, decode_missed
from coord.workers.schedules.store import Listed
from coord.workers.timetable.intervals import Fired, decode_fired, read_fired
from coord.workers.timetable.ledger import Fate
from coord.workers.timetable.times import next_due


@frozen
class LostDue:
    """The latest scheduled time of a schedule for which nothing has run.

    Attributes:
        number: the number of the expired run; 0 if there was no run, or other runs have followed.
        is_for_now: whether the run was started manually, so that its time is not from the rule.
        count: how many scheduled times were lost in this way, including earlier ones.
        first_unix_ms: the first of those if a late run has left them out; otherwise 0.
        may_be_covered: whether that late run has read its interval, and may have processed them.
    """

    listed: Listed
    due_unix_ms: int
    how: Literal["missed", "expired"]
    number: int = 0
    is_for_now: bool = False
    count: int = 1
    first_unix_ms: int = 0
    may_be_covered: bool = False

    @property
    def due(self) -> datetime:
        """The scheduled time, in the time zone of the schedule."""
        return local_time(self.due_unix_ms, self.listed.schedule.rule.zone)


async def read_lost_due_times(
    job_space: JobSpace, schedules: Sequence[Listed]
) -> tuple[LostDue, ...]:
    """Return the latest missed and the latest expired run of each schedule that has one.

    A "mark" is a key that records a missed or expired scheduled time. Runs are read only for the
    schedules that have a mark, or whose runs can expire.
    """
    places = SchedulePlaces(job_space.places)
    marks = [
        *(await read_all(job_space.client, prefix, prefix=True))[0].values()
        for prefix in (places.all_misses, places.missed_due_times)
    ]
    misses = decode_missed(places, marks)
    expired = await _read_expired_times(job_space)
    lost: dict[tuple[str, str], LostDue] = {}
    expirable = list[tuple[Listed, Fired]]()
    marked = misses.keys() | expired.keys()
    candidates = [
        listed for listed in schedules if listed.schedule.name in marked or _may_expire(listed)
    ]
    for listed, run in zip(candidates, await _read_latest_runs(job_space, candidates), strict=True):
        name = listed.schedule.name
        latest_unix_ms = run.firing.due_unix_ms if run else 0
        if run and _may_expire(listed):
            expirable.append((listed, run))
        # Version 0.6.0 leaves no mark when it catches up on a scheduled time.
        count, due = (
            misses[name].left(latest_unix_ms) if name in misses and listed.state.missed else (0, 0)
        )
        if listed.schedule.catch_up is CatchUp.LATEST:  # any later run replaces all missed ones
            if due > latest_unix_ms:
                lost[name, "missed"] = LostDue(listed, due, "missed")
            continue
        if count:
            lost[name, "missed"] = LostDue(listed, due, "missed", count=count)
        count, last_expired_times = expired.get(name, (0, []))
        # The latest run is checked below, by its stored outcome.
        if earlier_times := [
            unix_ms for unix_ms in last_expired_times if unix_ms != latest_unix_ms
        ]:
            count -= latest_unix_ms in last_expired_times
            lost[name, "expired"] = LostDue(listed, earlier_times[0], "expired", count=count)
    late = [
        listed
        for listed in candidates
        if listed.schedule.name in misses and misses[listed.schedule.name].readers
    ]
    for listed, times in zip(
        late,
        await with_each(
            late,
            lambda each: _read_uncovered(job_space, each, misses[each.schedule.name]),
        ),
        strict=True,
    ):
        if times:
            other = lost.get((listed.schedule.name, "missed")) or LostDue(
                listed, 0, "missed", count=0
            )
            lost[listed.schedule.name, "missed"] = evolve(
                other,
                due_unix_ms=max(*times, other.due_unix_ms),
                count=other.count + len(times),
                first_unix_ms=min(times),
                # The advice to mark a period as done must not include times that were missed.
                may_be_covered=all(times.values()) and not other.count,
            )
    # Check whether each schedule's latest run has expired.
    keys = [
        job_space.places.run_outcome(listed.schedule.name, run.number) for listed, run in expirable
    ]
    for (listed, run), kv in zip(expirable, await read_keys(job_space.client, keys), strict=True):
        if kv and (outcome := decode(kv.value, RunOutcome)) and outcome.state == "expired":
            due_unix_ms = run.firing.due_unix_ms
            is_for_now = run.firing.is_for_now
            # Moving an occurrence deletes its mark.
            _, marked_due_times = expired.get(listed.schedule.name, (0, []))
            if due_unix_ms not in marked_due_times and await _has_moved(job_space, listed, run):
                continue
            earlier_loss = lost.get((listed.schedule.name, "expired"))
            count = earlier_loss.count + 1 if earlier_loss else 1
            lost_run = LostDue(
                listed=listed,
                due_unix_ms=due_unix_ms,
                how="expired",
                number=run.number,
                is_for_now=is_for_now,
                count=count,
            )
            lost[listed.schedule.name, "expired"] = lost_run
    return tuple(lost.values())


async def _read_uncovered(job_space: JobSpace, listed: Listed, missed: Missed) -> dict[int, bool]:
    """Map the holes that late runs have left to whether that run has read its interval.

    The holes of a run that has read none of its times, such as a refresh, are not reported.
    """
    places = job_space.places
    newest = places.fired_run(listed.schedule.name, max(missed.readers.values()))
    if not (await job_space.client.get(newest, prefix=True, count_only=True)).count:
        return {}  # they have all left the history
    series = await read_series(job_space, listed.schedule, listed.state, all_runs=True)
    runs = filter(None, map(series.ledger.last_runs.get, sorted(missed.readers)))
    spans = ((run.firing.merged_from_unix_ms - 1, run.firing.due_unix_ms) for run in runs)
    return {
        due: until in missed.interval_readers
        for after, until in spans
        for due in (series.ledger.interval_starts(after, until, BACKFILL_MAX) if after > 0 else ())
        if series.ledger.fate_of(due)[0] is Fate.UNCOVERED
        and not (series.runs_of(due) or series.moved_to(due))
    }


async def _has_moved(job_space: JobSpace, listed: Listed, run: Fired) -> bool:
    """Tell whether the occurrence of a run is now scheduled at another time."""
    series = await read_series(job_space, listed.schedule, listed.state)
    due = run.firing.occurrence_unix_ms
    return bool(due and series.moved_to(due))


async def _read_expired_times(job_space: JobSpace) -> dict[str, tuple[int, list[int]]]:
    """Return each schedule's number of expired runs, and its last two times, newest first."""
    prefix = job_space.places.expired_dues
    by_schedule = {}
    counts = await count_by_folder(job_space.client, prefix)
    reads = [
        ops.get(folder, prefix=True, limit=2, sort_order=SortOrder.DESCEND) for folder in counts
    ]
    for folder, reply in zip(counts, await read_each(job_space.client, reads), strict=True):
        with suppress(ValueError):  # not a key of ours
            last_times = [int(kv.key.removeprefix(folder), 16) for kv in reply.kvs]
            by_schedule[folder[len(prefix) : -1].decode()] = counts[folder], last_times
    return by_schedule


def _may_expire(listed: Listed) -> bool:
    return bool(listed.schedule.expires_ms and listed.state.firings)


async def _read_latest_runs(job_space: JobSpace, schedules: Sequence[Listed]) -> list[Fired | None]:
    """Return the run with the latest scheduled time for each schedule; None if it has none."""
    places = job_space.places
    reads = [
        ops.get(places.fired_run(listed.schedule.name, listed.state.firings), prefix=True, limit=1)
        for listed in schedules
    ]
    latest_runs = [
        decode_fired(places.fired_runs(listed.schedule.name), reply.kvs[0]) if reply.kvs else None
        for listed, reply in zip(schedules, await read_each(job_space.client, reads), strict=True)
    ]

    async def search_history(index: int) -> None:
        runs = await read_fired(job_space.client, places, schedules[index].schedule.name)
        latest_runs[index] = max(
            reversed(runs), key=lambda run: run.firing.due_unix_ms, default=None
        )

    await with_each(
        [
            index
            for index, run in enumerate(latest_runs)
            if _is_for_older_time(schedules[index], run)
        ],
        search_history,
    )
    return latest_runs


def _is_for_older_time(listed: Listed, last: Fired | None) -> bool:
    """Tell whether the last run was requested for a scheduled time before the latest one."""
    if last is None or not last.firing.is_for_the_past:
        return False
    following = next_due(listed.schedule.rule, last.firing.due_unix_ms)
    return following is not None and following <= listed.state.settled_unix_ms
