"""A page of the schedules that match a search, each with its last run."""

from collections.abc import Sequence

from attrs import frozen

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_page
from coord.workers.jobs.site import Site
from coord.workers.schedules.gaps import paused_until
from coord.workers.schedules.keys import ScheduleKeys
from coord.workers.schedules.runs import RunRecord, read_firings, read_runs
from coord.workers.schedules.schedule import Schedule, ScheduleState, decode

PAGE_SCHEDULES = 50


@frozen
class Matches:
    """The stored schedules of one page, the number of all that match, and whether more follow."""

    specs: Sequence[KeyValue]
    count: int
    has_more: bool


async def find_matches(
    site: Site, text: str, paused: bool | None, after: str, limit: int
) -> Matches:
    """Return the schedules after a name that have each word of a text, ignoring case."""
    client, at, words = site.client, ScheduleKeys(site.places), text.casefold().split()
    start = ops.key_after(at.spec(after))
    if not words and paused is None:
        page, _ = await read_page(client, start, ops.prefix_end(at.specs), limit)
        counted = await client.get(at.specs, prefix=True, count_only=True)
        return Matches(page.kvs, counted.count, page.more)
    stored, _ = await read_all(client, at.specs, prefix=True)
    now_unix_ms = site.timer.now_unix_ms()
    found = [kv for kv in stored.values() if _matches(kv, words, paused, now_unix_ms)]
    rest = [kv for kv in found if kv.key >= start]
    return Matches(rest[:limit], len(found), len(rest) > limit)


async def last_run(site: Site, schedule: Schedule, state: ScheduleState) -> RunRecord | None:
    """Return the run that a schedule has started last; None if it has never started one."""
    if not state.firings:
        return None
    at = ScheduleKeys(site.places)
    firings = await read_firings(site.client, at, schedule.name, state.firings - 1)
    return next(iter(await read_runs(site, schedule, firings[-1:])), None)


def _matches(kv: KeyValue, words: Sequence[str], paused: bool | None, now_unix_ms: int) -> bool:
    schedule = decode(kv.value, Schedule)
    if schedule is None:
        return False
    if paused not in (None, schedule.paused or bool(paused_until(schedule.rule, now_unix_ms))):
        return False
    text = _searched_text(schedule).casefold()
    return all(word in text for word in words)


def _searched_text(schedule: Schedule) -> str:
    texts = (schedule.name, schedule.title, schedule.description)
    return " ".join((*texts, schedule.runs, schedule.queue, *schedule.job.tags))
