"""Lists the scheduled times of all schedules on some days, with what was or will be sent.

The list has no keys of its own. It follows from the edits, the state and the recorded runs of each
schedule, so it also has the days before an upgrade, and costs the steward nothing.

When you resend a failed occurrence, the new run replaces its line. A run that started on another
day than it was due is listed on both. A schedule with more than 96 scheduled times in a day is only
named below the list; choose it there to see up to 10,000. A schedule that `forget_after` has
deleted is no longer listed, even on past days.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from datetime import date
from functools import lru_cache
from heapq import nsmallest
from itertools import pairwise
from operator import attrgetter
from typing import get_args

from attrs import Factory, evolve, frozen

from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.paging import Pages
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.counts import RunProgress, read_progress
from coord.workers.jobs.families.membership import run_key
from coord.workers.jobs.job_space import JobSpace
from coord.workers.schedules.checks import REMEMBERED
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.message import details_of, text_of
from coord.workers.schedules.occurrences.identities import Identities, id_text
from coord.workers.schedules.pauses.gaps import is_skipped, moves_of
from coord.workers.schedules.queries.day_runs import read_runs, refresh_late_runs
from coord.workers.schedules.queries.day_texts import choose_samples, count_texts
from coord.workers.schedules.queries.due_times import (
    DueTimeCache,
    Entry,
    Outcome,
    Period,
    ScheduleHistory,
    Settings,
    due_times,
    entries,
)
from coord.workers.schedules.queries.listing import IN_A_TURN
from coord.workers.schedules.schedule import NO_JOB, Edit, Once, Schedule, decode
from coord.workers.schedules.scheduler.runs import read_outcomes
from coord.workers.schedules.scheduler.stored_form import decode_state
from coord.workers.timetable.days import Day, date_of, days_from
from coord.workers.timetable.intervals import NO_PIPELINE, Cause
from coord.workers.timetable.zones import zone_name

PAGE_DUE_TIMES = 50
DAYS_MAX = 31
# The fewest lines with the same time that are folded. Fewer take little more room than a summary.
FOLDED_MIN = 4
# A schedule with more times in a day is omitted, because it would crowd out all others.
OFTEN = 96
OFTEN_ALONE = 10_000  # the same limit, for a schedule that is requested by name
OUTCOMES: tuple[Outcome, ...] = tuple(*get_args(literal) for literal in get_args(Outcome))
# The line of such a run is hidden if its scheduled time has a later run.
_UNSUCCESSFUL = ("failed", "cancelled", "expired")
_OVERDUE = "overdue; it can still run unless you skip it"
_HISTORIES_SINGLY_MAX = 200
_UNREADABLE = Schedule("", NO_JOB, Once(0), title="(unreadable)")

# Cached, so that all users of a console share the decoded edits.
_decode_settings = lru_cache(maxsize=REMEMBERED)(Settings.of)
_sort_key = attrgetter("at_unix_ms", "name", "number")  # the order of the list


@frozen
class DueTime:
    """One line in the list of a day.

    Attributes:
        name: the name of its schedule.
        title, text, details: as they were sent, or would be: the title, the message, and the other
            arguments that are texts. Secret and encoded arguments are omitted.
        at_unix_ms: its place in the day: the scheduled time, or the start if it was due on another
            day.
        due_unix_ms: the scheduled time.
        started_unix_ms: when its job was enqueued; 0 if it has none.
        outcome: the state of its run. Without one, "planned", "paused", "skipped", "moved",
            "missed", "waiting" for its turn, or "unknown" if the history no longer tells.
        note: the error of its run, or why it has none.
        id: its job or pipeline; None if there is none.
        cause: why its run was started; None without one.
        is_removed: whether its schedule has been removed since.
        ended_unix_ms: when its run ended, after all retries; 0 if it has not, or has no run.
        tags: those of its job.
        occurrence: the ID for `act_on_occurrences`; "" for an additional run.
        original_unix_ms: when it was first scheduled, if that was another time; otherwise 0.
        moved_to_unix_ms: its new time, if this line shows where it was before; otherwise 0.
        by, why: who skipped, paused, moved or dropped it, and the reason that they gave.
        is_overdue: whether it is still "planned" although its time has passed, as after a restore.
        runs: what it starts: the name of the function, or "pipeline NAME".
        is_dropped: whether it is "missed" because an edit removed its time. Filters and totals
            count such a line as "skipped".
        progress: of the jobs that its run has spawned; None if there are none.
        is_single: whether its schedule is a job with a one-time rule.
        is_moved: whether a move, which "restore" can undo, has given it its present time.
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
    ended_unix_ms: int = 0
    tags: tuple[str, ...] = ()
    occurrence: str = ""
    original_unix_ms: int = 0
    moved_to_unix_ms: int = 0
    by: str = ""
    why: str = ""
    is_overdue: bool = False
    runs: str = ""
    is_dropped: bool = False
    progress: RunProgress | None = None
    is_single: bool = False
    is_moved: bool = False


@frozen
class TimeGroup:
    """The lines of a list that have the same time, folded into one.

    Attributes:
        at_unix_ms: their time; pass it to `day` to list them.
        count: their number.
        runs: their number for each value of `DueTime.runs`.
        outcomes: their number for each outcome; None unless totals were requested.
        note: the most frequent of their notes, such as an error; "" without totals.
        texts: the 20 most frequent messages of the first 200 lines, each with its count.
            Paused, skipped and moved lines are omitted, unless there are no others.
        overdue: how many of them are overdue; see `DueTime.is_overdue`.
    """

    at_unix_ms: int
    count: int
    runs: Mapping[str, int]
    outcomes: Mapping[Outcome, int] | None
    note: str
    texts: Mapping[str, int] = Factory(dict)
    overdue: int = 0


@frozen
class DayPage:
    """A page of the list of a day.

    Attributes:
        day, zone: the first day, and the time zone in which days begin and end.
        due_times: those of this page, earliest first.
        count: the number of all that match.
        after: for the next page; "" if there is none.
        frequent: the schedules that are omitted because they are due too often; see `OFTEN`.
        forgotten: the schedules whose runs of this day may have left their history.
        totals: the number of scheduled times with each outcome that occurs, on all pages and
            whatever `outcomes` were asked for; None unless they were requested.
        day_totals: the same for each day, by its date in ISO 8601.
        groups: with `fold`, the times on this page that have many lines. These lines are not in
            `due_times`.
        day_samples: with `fold` and totals, up to three lines of each day that were or will be
            sent, with different messages. Schedules that run least often are preferred.
    """

    day: date
    zone: str
    due_times: tuple[DueTime, ...]
    count: int
    after: str
    frequent: tuple[str, ...]
    forgotten: tuple[str, ...]
    totals: Mapping[Outcome, int] | None = None
    day_totals: Mapping[str, Mapping[Outcome, int]] | None = None
    groups: tuple[TimeGroup, ...] = ()
    day_samples: Mapping[str, tuple[DueTime, ...]] | None = None


class DayList:
    """Builds day lists. It caches each schedule, and reads it again only after a change.

    A "past" is the cached `ScheduleHistory` of one schedule. Lines are collected as `Entry`
    objects, and only those that are shown are converted to `DueTime`.
    """

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._keys = SchedulePlaces(job_space.places)
        self._past_by_name: dict[bytes, ScheduleHistory] = {}
        self._read_lock = asyncio.Lock()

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
        totals: bool = False,
        last_day: date | str = "",
        at_unix_ms: int = 0,
        fold: bool = False,
        pipelines: bool = True,
    ) -> DayPage:
        """Return one page of the list of some days; see `ScheduleStore.day`."""
        check_whole("limit", limit, 1, 1_000)
        wanted_outcomes = _validate_outcomes(outcomes)
        cursor = _parse_cursor(after)
        zone = zone_name(zone)
        days = _days_between(day, last_day or day, zone, self._job_space.timer.now_unix_ms())
        whole_period = Period(days[0].after_unix_ms, days[-1].until_unix_ms)
        words = text.casefold().split()
        needs_all_outcomes = bool(wanted_outcomes) or totals
        async with self._read_lock:
            await self._refresh()
            past_by_name = self._past_by_name
        pasts = [past for past in past_by_name.values() if name in ("", past.name)]
        # Collect, filter and count the lines of each day.
        matching: list[Entry] = []
        frequent: set[str] = set()
        forgotten: set[str] = set()
        total = Counter[Outcome]()
        counts: dict[str, Counter[Outcome]] = {}
        lines_by_day: dict[str, list[Entry]] = {}
        for date_text, after_unix_ms, until_unix_ms in days:
            due_times = DueTimeCache(
                Period(after_unix_ms, until_unix_ms), OFTEN_ALONE if name else OFTEN
            )
            # Lock for one day at a time, so that a long range does not block other requests.
            async with self._read_lock:
                lines, too_frequent, too_old = await self._collect_entries(
                    pasts, due_times, words, whole_period
                )
            frequent.update(too_frequent)
            forgotten.update(too_old)
            if not pipelines:
                lines = [line for line in lines if not _starts_pipeline(line)]
            if at_unix_ms:
                lines = [line for line in lines if line.at_unix_ms == at_unix_ms]
            await self._fill_in_outcomes(
                [line for line in lines if needs_all_outcomes or line.is_followed]
            )
            lines = [
                line for line in lines if not (line.is_followed and line.outcome in _UNSUCCESSFUL)
            ]
            lines_by_day[date_text] = lines
            counts[date_text] = Counter(line.counted_outcome for line in lines)
            lines = [line for line in lines if not _is_listed_twice(line, whole_period)]
            total.update(line.counted_outcome for line in lines)
            matching += [
                line
                for line in lines
                if not wanted_outcomes or line.counted_outcome in wanted_outcomes
            ]
        # Select the page. Unless all outcomes were needed above, read only those that it shows.
        rows, groups = _fold(matching) if fold else (matching, {})
        remaining_rows = [row for row in rows if _sort_key(row) > cursor] if after else rows
        page_rows = nsmallest(limit, remaining_rows, key=_sort_key)
        single_rows = [row for row in page_rows if row.at_unix_ms not in groups]
        page_groups = [groups[row.at_unix_ms] for row in page_rows if row.at_unix_ms in groups]
        if not needs_all_outcomes:
            await self._fill_in_outcomes(single_rows)
        now_unix_ms = self._job_space.timer.now_unix_ms()

        def build_lines(chosen: Sequence[Entry]) -> tuple[DueTime, ...]:
            return tuple(
                _build_line(row, past_by_name[row.name.encode()], now_unix_ms) for row in chosen
            )

        samples = choose_samples(lines_by_day) if fold and totals else {}
        return DayPage(
            day=date.fromisoformat(days[0].date),
            zone=zone,
            due_times=await self._with_progress(single_rows, build_lines(single_rows)),
            count=len(matching),
            after="/".join(map(str, _sort_key(page_rows[-1])))
            if len(remaining_rows) > limit
            else "",
            frequent=tuple(sorted(frequent)),
            forgotten=tuple(sorted(forgotten)),
            totals=_order_by_outcome(total) if totals else None,
            day_totals={key: _order_by_outcome(day_counts) for key, day_counts in counts.items()}
            if totals
            else None,
            groups=tuple(
                _summarize(group, now_unix_ms, has_outcomes=totals) for group in page_groups
            ),
            day_samples={key: build_lines(chosen) for key, chosen in samples.items()} or None,
        )

    async def _collect_entries(
        self,
        pasts: Sequence[ScheduleHistory],
        dues: DueTimeCache,
        words: Sequence[str],
        whole_period: Period,
    ) -> tuple[list[Entry], list[str], list[str]]:
        """Collect one day's entries that contain all search words.

        Returns:
            The entries, the schedules that are omitted because they run too often, and the
            schedules whose run history may no longer cover the day.
        """

        def matches(settings: Settings) -> bool:
            return all(word in settings.searched for word in words)

        day_entries = list[Entry]()
        frequent = []
        forgotten = []
        period = dues.period
        for offset in range(0, len(pasts), IN_A_TURN):
            with_times = []
            for past in pasts[offset : offset + IN_A_TURN]:
                if words and not any(map(matches, past.versions)):
                    continue
                if (times := due_times(past, dues)) is None:
                    frequent.append(past.name)
                else:
                    with_times.append((past, times))
            listed = [past for past, _ in with_times]
            await read_runs(self._job_space, listed, whole_period)
            if period.after_unix_ms < self._job_space.timer.now_unix_ms():
                await refresh_late_runs(self._job_space, listed)
            for past, times in with_times:
                day_entries += entries(past, period, times)
                is_history_trimmed = past.forgotten_unix_ms > period.after_unix_ms
                if is_history_trimmed and past.versions[0].since_unix_ms <= period.until_unix_ms:
                    forgotten.append(past.name)
            await asyncio.sleep(0)
        if words:
            day_entries = [entry for entry in day_entries if matches(entry.settings)]
        return day_entries, frequent, forgotten

    async def _refresh(self) -> None:
        """Read the states, and then the edits of the schedules whose states have changed."""
        past_by_name = {}
        changed_states = dict[bytes, KeyValue]()
        prefix_length = len(self._keys.states)
        async for page in Pages(self._job_space.client, self._keys.states, limit=IN_A_TURN):
            for kv in page.kvs:
                past = self._past_by_name.get(name := kv.key[prefix_length:])
                if past and past.revision == kv.mod_revision:
                    past_by_name[name] = past
                else:
                    changed_states[name] = kv
        histories = await self._read_histories(changed_states)
        for number, (name, versions) in enumerate(histories.items(), 1):
            kv = changed_states[name]
            timing = versions[-1].timing
            if state := decode_state(kv.value, timing.rule if timing else None):
                past_by_name[name] = ScheduleHistory(
                    name.decode(), state, kv.mod_revision, versions
                )
            if not number % IN_A_TURN:
                await asyncio.sleep(0)
        self._past_by_name = past_by_name

    async def _read_histories(self, names: Collection[bytes]) -> dict[bytes, list[Settings]]:
        """Return all versions of each named schedule, oldest first."""
        by_name = defaultdict[bytes, list[Settings]](list)
        keys = self._keys
        prefix_length = len(keys.histories)

        async def read(prefix: bytes) -> None:
            async for page in Pages(self._job_space.client, prefix, limit=IN_A_TURN):
                for kv in page.kvs:
                    name = kv.key[prefix_length:].partition(b"/")[0]
                    if name in names and (
                        settings := _decode_settings(kv.value, kv.create_revision)
                    ):
                        by_name[name].append(settings)

        if len(names) > _HISTORIES_SINGLY_MAX:
            await read(keys.histories)
            return by_name
        await with_each([keys.history(name.decode()) for name in names], read)
        return {name: by_name[name] for name in names if name in by_name}

    async def _with_progress(
        self, rows: Sequence[Entry], lines: Sequence[DueTime]
    ) -> tuple[DueTime, ...]:
        """Return the lines of some entries with the progress of their runs."""
        runs = {
            index: run_key(row.name, row.number, row.run.firing.due_unix_ms)
            for index, row in enumerate(rows)
            if row.run
        }
        progresses = dict(
            zip(runs, await read_progress(self._job_space, [*runs.values()]), strict=True)
        )
        return tuple(
            evolve(line, progress=progresses.get(index)) for index, line in enumerate(lines)
        )

    async def _fill_in_outcomes(self, lines: Sequence[Entry]) -> None:
        """Read the outcomes of the entries that have runs, and store them in those entries."""
        lines_with_runs = [entry for entry in lines if entry.run]
        runs = [(entry.name, entry.number, entry.run.id) for entry in lines_with_runs if entry.run]
        for entry, outcome in zip(
            lines_with_runs, await read_outcomes(self._job_space, runs), strict=True
        ):
            entry.outcome = outcome.state
            entry.note = outcome.error
            entry.ended_unix_ms = outcome.ended_unix_ms
            if entry.moved_to_unix_ms and entry.outcome in _UNSUCCESSFUL and not entry.is_followed:
                entry.outcome = "moved"


def _days_between(
    first: date | str, last: date | str, zone: str, now_unix_ms: int
) -> Sequence[Day]:
    """Return the days from `first` to `last`; raise Misuse unless 1 to `DAYS_MAX`."""
    first_date = date_of(str(first), zone, now_unix_ms)
    count = (date_of(str(last), zone, now_unix_ms) - first_date).days + 1
    if not 1 <= count <= DAYS_MAX:
        raise Misuse(
            f"last_day {last}: choose one of the {DAYS_MAX} days that begin on {first_date}"
        )
    return days_from(first_date, count, zone)


def _starts_pipeline(line: Entry) -> bool:
    timing = line.settings.timing
    return timing is not None and timing.pipeline is not None


def _is_listed_twice(line: Entry, whole_period: Period) -> bool:
    """Tell whether a line shows the start of a run that is also listed on the day it was due."""
    return line.due_unix_ms != line.at_unix_ms and whole_period.has(line.due_unix_ms)


def _fold(lines: Sequence[Entry]) -> tuple[list[Entry], dict[int, list[Entry]]]:
    """Return one row per single line or group (its last line), and the groups by time."""
    by_time = defaultdict[int, list[Entry]](list)
    for line in lines:
        by_time[line.at_unix_ms].append(line)
    groups = {time: group for time, group in by_time.items() if len(group) >= FOLDED_MIN}
    single_lines = [line for line in lines if line.at_unix_ms not in groups]
    return single_lines + [max(group, key=_sort_key) for group in groups.values()], groups


def _summarize(group: Sequence[Entry], now_unix_ms: int, *, has_outcomes: bool) -> TimeGroup:
    """Fold the lines that have the same time into their counts."""
    timings = (line.settings.timing for line in group)
    notes = Counter(line.note for line in group if line.note and has_outcomes)
    return TimeGroup(
        at_unix_ms=group[0].at_unix_ms,
        count=len(group),
        runs=dict(Counter(timing.runs for timing in timings if timing)),
        outcomes=_order_by_outcome(Counter(line.counted_outcome for line in group))
        if has_outcomes
        else None,
        note=notes.most_common(1)[0][0] if notes else "",
        texts=count_texts(group),
        overdue=sum(_is_overdue(line, now_unix_ms) for line in group),
    )


def _is_overdue(entry: Entry, now_unix_ms: int) -> bool:
    return entry.outcome == "planned" and entry.due_unix_ms <= now_unix_ms


def _order_by_outcome(counts: Counter[Outcome]) -> dict[Outcome, int]:
    return {outcome: counts[outcome] for outcome in OUTCOMES if outcome in counts}


def _build_line(entry: Entry, past: ScheduleHistory, now_unix_ms: int) -> DueTime:
    """Convert an entry to a public line, with its message, ID and deciding edit."""
    schedule = entry.settings.schedule() or _UNREADABLE
    run = entry.run
    identities = Identities(past.versions)
    due = entry.due_unix_ms
    identity = identities.at(entry.moved_to_unix_ms or due).id
    edit = (
        None
        if run
        else _find_deciding_edit(entry, past, identity, identities.former_times[identity])
    )
    is_overdue = _is_overdue(entry, now_unix_ms)
    current = past.versions[-1].timing
    moves = moves_of(current.rule) if current else {}
    return DueTime(
        name=entry.name,
        title=schedule.title,
        text=text_of(schedule),
        details=details_of(schedule),
        at_unix_ms=entry.at_unix_ms,
        due_unix_ms=run.firing.due_unix_ms if run and not due else due,
        started_unix_ms=run.firing.fired_unix_ms if run else 0,
        outcome=entry.outcome,
        note=_OVERDUE if is_overdue else entry.note,
        id=run.id if run and run.id != NO_PIPELINE else None,
        cause=run.firing.cause if run else None,
        is_removed=current is None,
        ended_unix_ms=entry.ended_unix_ms,
        tags=schedule.job.tags,
        occurrence=id_text(entry.name, identity) if due else "",
        original_unix_ms=identity if identity in identities.latest and identity != due else 0,
        moved_to_unix_ms=entry.moved_to_unix_ms,
        by=(edit.by or edit.user) if edit else "",
        why=edit.why if edit else "",
        is_overdue=is_overdue,
        runs=schedule.runs,
        is_dropped=entry.outcome == "missed" and identities.at(due).status == "dropped",
        is_single=bool(current and current.pipeline is None and isinstance(current.rule, Once)),
        # A move cannot be undone once the time of the rule has passed.
        is_moved=any(
            slot > now_unix_ms and target == (entry.moved_to_unix_ms or due)
            for slot, target in moves.items()
        ),
    )


def _find_deciding_edit(
    entry: Entry, past: ScheduleHistory, identity: int, former_times: set[int]
) -> Edit | None:
    """Return the edit because of which an occurrence does not run at the time of its line."""
    times = {entry.at_unix_ms, *former_times}

    def skips(version: Settings) -> bool:
        timing = version.timing
        return timing is not None and any(is_skipped(timing.rule, time) for time in times)

    def decides(previous: Settings, version: Settings) -> bool:
        if entry.outcome == "paused":
            return version.what == "pause" and version.since_unix_ms < entry.at_unix_ms
        if entry.outcome == "skipped" and not entry.note:
            return skips(version) and not skips(previous)
        return any(
            record.id == identity
            and (entry.outcome == "moved" or record.status != "scheduled")
            and (record.was_unix_ms != record.due_unix_ms or record.status == "dropped")
            for record in version.occurrences
        )

    if entry.outcome in ("paused", "skipped", "moved", "missed"):
        for version, previous in pairwise(reversed(past.versions)):
            if decides(previous, version):
                return decode(version.value, Edit)
    return None


def _validate_outcomes(outcomes: Collection[str]) -> set[str]:
    wanted_outcomes = {outcomes} if isinstance(outcomes, str) else set(outcomes)
    if unknown := wanted_outcomes - {*OUTCOMES}:
        detail = f"outcome {min(unknown)!r:.100}: choose from {', '.join(OUTCOMES)}"
        raise Misuse(detail)
    return wanted_outcomes


def _parse_cursor(after: str) -> tuple[int, str, int]:
    try:
        at_unix_ms, name, number = (after or "0//0").split("/")
        return int(at_unix_ms), name, int(number)
    except ValueError:
        detail = f"after {after!r:.100}: pass `after` of the previous page"
        raise Misuse(detail) from None
