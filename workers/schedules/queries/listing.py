"""Finds and sorts schedules, for a page of them or for an action on all that match."""

import asyncio
from collections.abc import Sequence
from functools import lru_cache
from typing import Literal, get_args

from attrs import frozen

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.key_counts import count_by_folder
from coord.recipes.parts.paging import Pages, read_keys, read_page
from coord.workers.jobs.calls.checks import UNIX_MS_MAX
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import INCOMPLETE, RunOutcome
from coord.workers.schedules.checks import REMEMBERED
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.message import searched_text
from coord.workers.schedules.pauses.gaps import paused_until
from coord.workers.schedules.schedule import Schedule, ScheduleState, decode
from coord.workers.schedules.scheduler.misses import Missed, decode_missed
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs
from coord.workers.schedules.scheduler.spawned_jobs import with_progress
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.times import next_due

PAGE_MISSES = 100
PAGE_SCHEDULES = 50
IN_A_TURN = 1_000  # schedules handled before other tasks get a turn
SortBy = Literal["name", "title", "next", "edited"]


@frozen
class Search:
    """The filters of a search for schedules; see `ScheduleStore.search`."""

    text: str = ""
    paused: bool | None = None
    failed: bool = False


@frozen
class Matches:
    """The stored schedules of one page, the number of all that match, and the next `after`."""

    specs: Sequence[KeyValue]
    count: int
    after: str


async def find_matches(
    job_space: JobSpace, search: Search, sort: SortBy, after: str, limit: int
) -> Matches:
    """Return a page of the schedules that match; raise Misuse for an unknown order."""
    if sort not in get_args(SortBy):
        detail = f"sort {sort!r:.100}: choose from {', '.join(get_args(SortBy))}"
        raise Misuse(detail)
    client = job_space.client
    places = SchedulePlaces(job_space.places)
    if search == Search() and sort == "name":
        start = ops.key_after(places.spec(after))
        page, _ = await read_page(client, start, ops.prefix_end(places.specs), limit)
        count_reply = await client.get(places.specs, prefix=True, count_only=True)
        next_after = page.kvs[-1].key.removeprefix(places.specs).decode() if page.more else ""
        return Matches(page.kvs, count_reply.count, next_after)
    matches = await find_all(job_space, search)
    now_unix_ms = job_space.timer.now_unix_ms()
    ranked = sorted(
        (rank_of(schedule, sort, now_unix_ms), schedule.name, kv) for schedule, kv in matches
    )
    rank, _, name = after.rpartition("/")
    remaining = [row for row in ranked if row[:2] > (rank, name)]
    next_after = "/".join(filter(None, remaining[limit - 1][:2])) if len(remaining) > limit else ""
    return Matches([kv for _, _, kv in remaining[:limit]], len(matches), next_after)


async def find_all(job_space: JobSpace, search: Search) -> list[tuple[Schedule, KeyValue]]:
    """Return all schedules that match, by name, each with its key."""
    specs, _ = await read_all(job_space.client, SchedulePlaces(job_space.places).specs, prefix=True)
    words = search.text.casefold().split()
    now_unix_ms = job_space.timer.now_unix_ms()
    matches = []
    for number, kv in enumerate(specs.values(), 1):
        schedule, text = _decode_with_search_text(kv.value)
        if schedule and all(word in text for word in words):
            is_paused = schedule.paused or bool(paused_until(schedule.rule, now_unix_ms))
            matches += [(schedule, kv)] if search.paused in (None, is_paused) else []
        if not number % IN_A_TURN:
            await asyncio.sleep(0)
    if search.failed:
        failing = await _find_failing(job_space, [schedule for schedule, _ in matches])
        return [match for match in matches if match[0].name in failing]
    return matches


async def read_last_run(
    job_space: JobSpace, schedule: Schedule, state: ScheduleState
) -> RunRecord | None:
    """Return the run that a schedule has started last; None if it has never started one."""
    if not state.firings:
        return None
    places = SchedulePlaces(job_space.places)
    fired_runs = await read_fired(job_space.client, places.space, schedule.name, state.firings - 1)
    runs = await read_runs(job_space, schedule, fired_runs[-1:])
    return next(iter(await with_progress(job_space, schedule.name, runs)), None)


async def read_missed_since(job_space: JobSpace, name: str, run: RunRecord | None) -> int | None:
    """Return the latest time that a schedule missed after starting `run`; None if none."""
    places = SchedulePlaces(job_space.places)
    fired_unix_ms = run.fired_unix_ms if run else 0
    later_pages = Pages(
        job_space.client,
        places.miss(name, fired_unix_ms),
        ops.prefix_end(places.misses(name)),
        limit=PAGE_MISSES,
    )
    kvs = [*page.kvs async for page in later_pages]
    kvs += (await job_space.client.get(places.missed_due(name))).kvs
    _, due = decode_missed(places, kvs).get(name, Missed()).left()
    return due if due > fired_unix_ms else None


async def _find_failing(job_space: JobSpace, schedules: Sequence[Schedule]) -> set[str]:
    """Return the schedules whose last run failed, was stopped or expired, or that missed one."""
    client = job_space.client
    places = SchedulePlaces(job_space.places)
    state_kvs, _ = await read_all(client, places.states, prefix=True)
    legacy_misses, _ = await read_all(client, places.missed_due_times, prefix=True)
    misses = await count_by_folder(client, places.all_misses)
    states = {
        schedule.name: state
        for schedule in schedules
        if (kv := state_kvs.get(places.state(schedule.name)))
        and (state := decode(kv.value, ScheduleState))
    }
    keys = {name: places.space.run_outcome(name, state.firings) for name, state in states.items()}
    failing = {
        name
        for name, kv in zip(keys, await read_keys(client, [*keys.values()]), strict=True)
        if kv and (outcome := decode(kv.value, RunOutcome))
        if outcome.state in ("failed", "expired", *INCOMPLETE)
    }

    async def check_miss(schedule: Schedule) -> None:
        run = await read_last_run(job_space, schedule, states[schedule.name])
        if await read_missed_since(job_space, schedule.name, run):
            failing.add(schedule.name)

    with_misses = (
        schedule
        for schedule in schedules
        if places.misses(schedule.name) in misses
        or places.missed_due(schedule.name) in legacy_misses
    )
    candidates = [schedule for schedule in with_misses if schedule.name in states]
    await with_each(candidates, check_miss)
    return failing


@lru_cache(maxsize=REMEMBERED)
def _decode_with_search_text(value: bytes) -> tuple[Schedule | None, str]:
    schedule = decode(value, Schedule)
    return schedule, searched_text(schedule) if schedule else ""


def rank_of(schedule: Schedule, sort: SortBy, now_unix_ms: int) -> str:
    """Return a schedule's sort key as text, which also serves in the cursor of a page."""
    match sort:
        case "name":
            return ""
        case "title":
            return (schedule.title or schedule.name).casefold()
        case "next":
            due = None if schedule.paused else next_due(schedule.rule, now_unix_ms)
            return f"{due or UNIX_MS_MAX:020}"
        case "edited":
            return f"{UNIX_MS_MAX - schedule.edited_unix_ms:020}"
