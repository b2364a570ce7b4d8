"""The due times of all schedules on one day, with what was or will be sent.

Nothing is stored for this list. It follows from the edits, the state and the recorded runs of each
schedule, so it also has the days before an upgrade, and costs the steward nothing.
"""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from datetime import date
from functools import lru_cache
from itertools import groupby
from typing import get_args

from attrs import frozen

from coord.client import ops
from coord.errors import ErrorCode, Misuse
from coord.protocol.model import KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import READS_MAX, read_each
from coord.workers.jobs.calls.checks import UNIX_MS_MAX, check_whole
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.unknown_fields import Decoder
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.site import Site
from coord.workers.schedules.checks import REMEMBERED
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.lists.due_times import (
    Entry,
    Outcome,
    Past,
    Period,
    Settings,
    Started,
    due_times,
    entries,
)
from coord.workers.schedules.lists.listing import IN_A_TURN
from coord.workers.schedules.message import details_of, text_of
from coord.workers.schedules.schedule import Edit, decode
from coord.workers.schedules.starting.plan import AHEAD_MS_MAX
from coord.workers.schedules.starting.runs import read_outcomes
from coord.workers.schedules.starting.stored_form import decode_state
from coord.workers.timetable.days import date_of, days_from
from coord.workers.timetable.intervals import NO_PIPELINE, Cause, Interval
from coord.workers.timetable.times import zone_name

PAGE_DUE_TIMES = 50
OFTEN = 96  # due times in a day; a schedule with more would bury all others
OFTEN_ALONE = 10_000  # the same, if it is asked for by name
OUTCOMES: tuple[Outcome, ...] = tuple(each for part in get_args(Outcome) for each in get_args(part))
RECENT_MS = 2 * DAY_MS  # today and yesterday are read together
_HISTORIES_SINGLY_MAX = 200

_intervals = Decoder(Interval)


@frozen
class DueTime:
    """One line in the list of a day.

    Attributes:
        name: the name of its schedule.
        title, text, details: as they were sent, or would be: the title, the message, and the other
            arguments that are texts. Secret and encoded arguments are left out.
        at_unix_ms: its place in the day: the due time, or the start if it was due on another day.
        due_unix_ms: the due time.
        started_unix_ms: when its job was enqueued; 0 if it has none.
        outcome: the state of its run. Without one, "planned", "paused", "skipped", "missed",
            "waiting" for its turn, or "unknown" if the history no longer tells.
        note: the error of its run, or why it has none.
        id: its job or pipeline; None if there is none.
        cause: why its run was started; None without one.
        is_removed: whether its schedule has been removed since.
    """

    name: str
    title: str
    text: str
    details: Mapping[str, str]
    at_unix_ms: int
    due_unix_ms: int
    started_unix_ms: int
    outcome: Outcome
    note: str
    id: str | None
    cause: Cause | None
    is_removed: bool


@frozen
class DayPage:
    """A page of the list of a day.

    Attributes:
        day, zone: the day, and the time zone in which it is one.
        due_times: those of this page, earliest first.
        count: the number of all that match.
        after: for the next page; "" if there is none.
        frequent: the schedules that are left out, as they are due too often; see `OFTEN`.
        forgotten: the schedules whose runs of this day may have left their history.
    """

    day: date
    zone: str
    due_times: tuple[DueTime, ...]
    count: int
    after: str
    frequent: tuple[str, ...]
    forgotten: tuple[str, ...]


class DayList:
    """Lists days. It keeps what it has read, and reads again only the schedules that change."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._keys = SchedulePlaces(site.places)
        self._known: dict[bytes, Past] = {}
        self._reading = asyncio.Lock()

    async def page(
        self,
        day: date | str = "today",
        zone: str = "UTC",
        *,
        text: str = "",
        outcomes: Collection[str] = (),
        name: str = "",
        after: str = "",
        limit: int = PAGE_DUE_TIMES,
    ) -> DayPage:
        """See `ScheduleStore.day`."""
        check_whole("limit", limit, 1, 1_000)
        wanted, last, zone = _checked(outcomes), _position(after), zone_name(zone)
        first = date_of(str(day), zone, self._site.timer.now_unix_ms())
        period, words = Period(*days_from(first, 1, zone)[0][1:]), text.casefold().split()
        async with self._reading:
            await self._refresh()
            pasts = [each for each in self._known.values() if name in ("", each.name)]
            found, frequent, forgotten = await self._entries(
                pasts, period, words, OFTEN_ALONE if name else OFTEN
            )
            removed = {each.name for each in pasts if each.versions[-1].schedule is None}
        if wanted:
            found = [each for each in await self._with_outcomes(found) if each.outcome in wanted]
        rest = sorted(each for each in found if each[:3] > last) if after else sorted(found)
        shown = rest[:limit] if wanted else await self._with_outcomes(rest[:limit])
        lines = tuple(_line(each, each.name in removed) for each in shown)
        following = "/".join(map(str, shown[-1][:3])) if len(rest) > limit else ""
        return DayPage(first, zone, lines, len(found), following, (*frequent,), (*forgotten,))

    async def _entries(
        self, pasts: Sequence[Past], period: Period, words: Sequence[str], most: int
    ) -> tuple[list[Entry], list[str], list[str]]:
        """Return the entries that have all words, the frequent schedules, and the forgetful."""

        def matches(settings: Settings) -> bool:
            return all(word in settings.searched for word in words)

        found, frequent, forgotten = list[Entry](), [], []
        for first in range(0, len(pasts), IN_A_TURN):
            listed = []
            for past in pasts[first : first + IN_A_TURN]:
                if words and not any(map(matches, past.versions)):
                    continue
                if (times := due_times(past, period, most)) is None:
                    frequent.append(past.name)
                else:
                    listed.append((past, times))
            await self._read_runs([past for past, _ in listed], period)
            for past, times in listed:
                found += entries(past, period, times)
                is_cut = past.forgotten_unix_ms > period.after_unix_ms
                if is_cut and past.versions[0].since_unix_ms <= period.until_unix_ms:
                    forgotten.append(past.name)
            await asyncio.sleep(0)
        if words:
            found = [each for each in found if matches(each.settings)]
        return found, frequent, forgotten

    async def _refresh(self) -> None:
        """Read the states, and then the edits of the schedules whose states have changed."""
        states, _ = await read_all(self._site.client, self._keys.states, prefix=True)
        known = {
            key: past
            for key, past in self._known.items()
            if key in states and states[key].mod_revision == past.revision
        }
        start = len(self._keys.states)
        changed = {key[start:].decode(): kv for key, kv in states.items() if key not in known}
        histories = await self._read_histories(changed)
        for number, (name, kv) in enumerate(changed.items(), 1):
            versions = [*filter(None, map(_settings, histories.get(name, ())))]
            schedule = versions[-1].schedule if versions else None
            if versions and (state := decode_state(kv.value, schedule.rule if schedule else None)):
                known[kv.key] = Past(name, state, kv.mod_revision, versions)
            if not number % IN_A_TURN:
                await asyncio.sleep(0)
        self._known = known

    async def _read_histories(self, names: Collection[str]) -> dict[str, list[KeyValue]]:
        client, keys = self._site.client, self._keys
        is_few = len(names) <= _HISTORIES_SINGLY_MAX
        prefixes = [keys.history(name) for name in names] if is_few else [keys.histories]
        read = await with_each(prefixes, lambda each: read_all(client, each, prefix=True))
        kvs, start = (kv for found, _ in read for kv in found.values()), len(keys.histories)
        by_name = groupby(kvs, lambda kv: kv.key[start:].partition(b"/")[0])
        return {name.decode(): list(edits) for name, edits in by_name}

    async def _read_runs(self, pasts: Sequence[Past], period: Period) -> None:
        """Read the last runs of each, back to the first that was started before a period."""
        now_unix_ms = self._site.timer.now_unix_ms()
        ahead_unix_ms = now_unix_ms + AHEAD_MS_MAX
        unread = [
            past
            for past in pasts
            if past.state.firings
            and not (past.read and past.read.covers(period))
            and period.after_unix_ms < max(ahead_unix_ms, past.state.settled_unix_ms)
        ]
        if period.after_unix_ms >= now_unix_ms - RECENT_MS:
            period = Period(now_unix_ms - RECENT_MS, UNIX_MS_MAX)
        count = (now_unix_ms - period.after_unix_ms) // DAY_MS + 2  # enough for a daily one
        while unread:
            rest = []
            for first in range(0, len(unread), READS_MAX):
                rest += await self._read_last(unread[first : first + READS_MAX], period, count)
            unread, count = rest, count * 4

    async def _read_last(self, pasts: Sequence[Past], period: Period, count: int) -> list[Past]:
        """Read `count` runs of each, and return the schedules for which that is too few."""
        space, rest = self._site.places, []
        starts = [max(past.state.firings - count + 1, 1) for past in pasts]
        reads = [
            ops.get(space.firing(it.name, start), range_end=ops.prefix_end(space.firings(it.name)))
            for it, start in zip(pasts, starts, strict=True)
        ]
        replies = await read_each(self._site.client, reads)
        for past, start, reply in zip(pasts, starts, replies, strict=True):
            runs = [*filter(None, map(_started, reply.kvs))]
            oldest_unix_ms = runs[0].interval.fired_unix_ms if runs else past.state.settled_unix_ms
            is_cut = not runs or runs[0].number > start
            if start > 1 and not is_cut and oldest_unix_ms > period.after_unix_ms:
                rest.append(past)
                continue
            past.read, past.forgotten_unix_ms = period, oldest_unix_ms if is_cut else 0
            past.runs = [
                run
                for run in runs
                if period.has(run.interval.fired_unix_ms) or period.has(run.interval.due_unix_ms)
            ]
        return rest

    async def _with_outcomes(self, found: Sequence[Entry]) -> list[Entry]:
        runs = [(each.name, each.run.number, each.run.id) for each in found if each.run]
        read = iter(await read_outcomes(self._site, runs))
        return [
            Entry(*each[:4], (outcome := next(read)).state, outcome.error, each.run)
            if each.run
            else each
            for each in found
        ]


def _settings(kv: KeyValue) -> Settings | None:
    return _decoded_edit(kv.value, kv.create_revision)


@lru_cache(maxsize=REMEMBERED)  # so that the users of a console share them
def _decoded_edit(value: bytes, revision: int) -> Settings | None:
    edit = decode(value, Edit)
    return None if edit is None else Settings(edit.schedule, edit.at_unix_ms, revision)


def _started(kv: KeyValue) -> Started | None:
    _, number, started = kv.key.rsplit(b"/", 2)
    if (interval := _intervals.decode(kv.value)) is None:
        return None
    return Started(int(number, 16), started.decode(), kv.create_revision, interval)


def _line(entry: Entry, is_removed: bool) -> DueTime:
    schedule, run = entry.settings.schedule, entry.run
    assert schedule is not None
    return DueTime(
        name=entry.name,
        title=schedule.title,
        text=text_of(schedule),
        details=details_of(schedule),
        at_unix_ms=entry.at_unix_ms,
        due_unix_ms=run.interval.due_unix_ms if run else entry.at_unix_ms,
        started_unix_ms=run.interval.fired_unix_ms if run else 0,
        outcome=entry.outcome,
        note=entry.note,
        id=run.id if run and run.id != NO_PIPELINE else None,
        cause=run.interval.cause if run else None,
        is_removed=is_removed,
    )


def _checked(outcomes: Collection[str]) -> set[str]:
    wanted = {outcomes} if isinstance(outcomes, str) else set(outcomes)
    if unknown := wanted - {*OUTCOMES}:
        detail = f"outcome {min(unknown)!r:.100}: there are {', '.join(OUTCOMES)}"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
    return wanted


def _position(after: str) -> tuple[int, str, int]:
    try:
        at_unix_ms, name, number = (after or "0//0").split("/")
        return int(at_unix_ms), name, int(number)
    except ValueError:
        detail = f"after {after!r:.100}: give that of the previous page"
        raise Misuse(detail, ErrorCode.INVALID_OPTION) from None
