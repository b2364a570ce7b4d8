"""Finds the schedules with a due time that has come to nothing: it was missed, or has expired.

A run that fails needs no such search, because its dead job or failed pipeline stays.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import Literal

from attrs import frozen

from coord.client import ops
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_each, read_keys
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.run_info import RunOutcome, local_time
from coord.workers.jobs.site import Site
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import CatchUp, decode
from coord.workers.schedules.store import Listed
from coord.workers.timetable.intervals import Fired, Interval, decode_fired, read_fired
from coord.workers.timetable.times import next_due


@frozen
class LostDue:
    """A due time of a schedule for which nothing has run.

    Attributes:
        number: that of the run that has expired; 0 if there was none, or others have followed.
        is_for_now: whether somebody has asked for that run, whose time is thus none of the rule.
    """

    listed: Listed
    due_unix_ms: int
    how: Literal["missed", "expired"]
    number: int = 0
    is_for_now: bool = False

    @property
    def due(self) -> datetime:
        """The due time, in the zone of the schedule."""
        return local_time(self.due_unix_ms, self.listed.schedule.rule.zone)


async def read_lost_dues(site: Site, schedules: Sequence[Listed]) -> tuple[LostDue, ...]:
    """Return the lost due times of some schedules; one that cannot have any costs no read."""
    places = SchedulePlaces(site.places)
    stored, _ = await read_all(site.client, places.missed_dues, prefix=True)

    marked, _ = await read_all(site.client, site.places.expired_dues, prefix=True)

    def missed_unix_ms(listed: Listed) -> int:
        kv = stored.get(places.missed_due(listed.schedule.name)) if listed.state.missed else None
        return found.due_unix_ms if kv and (found := decode(kv.value, Interval)) else 0

    def expired_unix_ms(listed: Listed) -> int:
        kv = (
            marked.get(site.places.expired_dues + listed.schedule.name.encode()) if marked else None
        )
        return int(kv.value) if kv and kv.value.isdigit() else 0

    lost: dict[tuple[str, str], LostDue] = {}
    expirable = list[tuple[Listed, Fired]]()
    suspects = [
        it for it in schedules if missed_unix_ms(it) or expired_unix_ms(it) or _may_expire(it)
    ]
    for listed, run in zip(suspects, await _latest_runs(site, suspects), strict=True):
        name, latest = listed.schedule.name, run.firing.due_unix_ms if run else 0
        is_superseded = listed.schedule.catch_up is CatchUp.LATEST  # by any later run
        if (due := missed_unix_ms(listed)) and (due > latest if is_superseded else due != latest):
            lost[name, "missed"] = LostDue(listed, due, "missed")
        if (due := expired_unix_ms(listed)) and due != latest and not is_superseded:
            lost[name, "expired"] = LostDue(listed, due, "expired")
        if run and _may_expire(listed):
            expirable.append((listed, run))
    keys = [site.places.run_outcome(each.schedule.name, run.number) for each, run in expirable]
    for (listed, run), kv in zip(expirable, await read_keys(site.client, keys), strict=True):
        if kv and (outcome := decode(kv.value, RunOutcome)) and outcome.state == "expired":
            due_unix_ms, is_for_now = run.firing.due_unix_ms, run.firing.is_for_now
            found = LostDue(listed, due_unix_ms, "expired", run.number, is_for_now)
            lost[listed.schedule.name, "expired"] = found
    return tuple(lost.values())


def _may_expire(listed: Listed) -> bool:
    return bool(listed.schedule.expires_ms and listed.state.firings)


async def _latest_runs(site: Site, schedules: Sequence[Listed]) -> list[Fired | None]:
    """Return for each schedule the last run of the latest due time that has had one."""
    at = site.places
    reads = [
        ops.get(at.firing(each.schedule.name, each.state.firings), prefix=True, limit=1)
        for each in schedules
    ]
    lasts = [
        decode_fired(at.firings(each.schedule.name), reply.kvs[0]) if reply.kvs else None
        for each, reply in zip(schedules, await read_each(site.client, reads), strict=True)
    ]

    async def search(index: int) -> None:
        runs = await read_fired(site.client, at, schedules[index].schedule.name)
        lasts[index] = max(reversed(runs), key=lambda run: run.firing.due_unix_ms, default=None)

    await with_each([n for n, last in enumerate(lasts) if _is_older(schedules[n], last)], search)
    return lasts


def _is_older(listed: Listed, last: Fired | None) -> bool:
    """Tell whether the last run was requested for an older due time than the latest."""
    if last is None or not last.firing.is_for_the_past:
        return False
    following = next_due(listed.schedule.rule, last.firing.due_unix_ms)
    return following is not None and following <= listed.state.settled_unix_ms
