"""Reads schedules, their edits and their scheduled times."""

import asyncio
from collections.abc import AsyncGenerator, Collection
from datetime import date
from functools import cached_property
from itertools import islice

from attrs import frozen

from coord.protocol.model import EventKind
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer
from coord.workers.errors import UnknownSchedule
from coord.workers.functions.catalog import Application, Catalog, read_catalog
from coord.workers.jobs.activity import ActivityLog
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.reconcile.plan import Drift
from coord.workers.reconcile.reconciler import Reconciler, drift
from coord.workers.schedules.bulk_actions.action_plans import Planner
from coord.workers.schedules.bulk_actions.actions import Actions
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.edits.edits import EditAuthor, EditContext
from coord.workers.schedules.edits.history import Version, read_history
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.edits.removed import RemovedPage, read_removed
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.manual_runs.lookup import known_schedule
from coord.workers.schedules.pauses import gaps
from coord.workers.schedules.queries.day_list import PAGE_DUE_TIMES, DayList, DayPage
from coord.workers.schedules.queries.listing import (
    PAGE_SCHEDULES,
    Search,
    SortBy,
    find_all,
    find_matches,
    read_last_run,
    read_missed_since,
)
from coord.workers.schedules.schedule import (
    Schedule,
    ScheduleState,
)
from coord.workers.schedules.scheduler.older_states import with_old_fields
from coord.workers.schedules.scheduler.plan import wake_unix_ms
from coord.workers.schedules.scheduler.runs import RunRecord
from coord.workers.schedules.scheduler.starting import read_schedule
from coord.workers.schedules.scheduler.stored_form import decode_state
from coord.workers.timetable.times import dues

LISTED_IN_A_TURN = 200


@frozen
class Listed:
    """A schedule with its current state.

    Attributes:
        schedule: the schedule.
        revision: the revision of its last change; pass it to `set` to detect concurrent edits.
        state: the state of its scheduled times.
        next_unix_ms: when its next run starts, including jitter; None for never, for example while
            it is paused.
        paused_until_unix_ms: the end of its pause, if it is paused until a time; else None.
        skips_unix_ms: the upcoming scheduled times that are skipped.
    """

    schedule: Schedule
    revision: int
    state: ScheduleState
    next_unix_ms: int | None
    paused_until_unix_ms: int | None = None
    skips_unix_ms: tuple[int, ...] = ()


@frozen
class Summary:
    """A schedule in a list, with its last run and how it differs from its declaration, if any.

    `missed_unix_ms` is the scheduled time that it has missed since that run; None if it has not.
    """

    listed: Listed
    last_run: RunRecord | None
    drift: Drift | None
    missed_unix_ms: int | None = None


@frozen
class SchedulePage:
    """A page of schedules, the total number of matches, and the next page's `after` or ""."""

    schedules: tuple[Summary, ...]
    count: int
    after: str


class ScheduleReads:
    """The part of `ScheduleStore` that finds schedules; all other parts build on it."""

    def __init__(
        self,
        client: JobClient | JobSpace,
        places: Places | None = None,
        timer: Timer | None = None,
        app: Application | None = None,
    ) -> None:
        """Create a store without contacting the cluster.

        If given, `app` validates and encodes edited arguments. Otherwise they are checked against
        the functions that workers publish.
        """
        self._app = app
        self.job_space: JobSpace = JobSpace.of(client, places, timer)
        self._context = EditContext(self.job_space, app.codecs if app else None)
        self.activity: ActivityLog = self.job_space.activity
        self._reconciler = Reconciler(self.client, self.places.space, self.activity)

    @property
    def client(self) -> KeyStore:
        """The client through which the store is accessed."""
        return self._context.client

    @property
    def places(self) -> SchedulePlaces:
        """The keys of schedules."""
        return self._context.places

    @property
    def timer(self) -> Timer:
        """The clock for the times of edits."""
        return self._context.timer

    async def find(self, name: str) -> Listed:
        """Return a schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        listed = await self.get(name)
        if listed is None:
            raise UnknownSchedule(name)
        return listed

    async def get(self, name: str) -> Listed | None:
        """Return a schedule; None if there is none of this name."""
        check_name("schedule", name)
        snapshot = await read_schedule(self._context.client, self._context.places, name)
        return (
            None
            if snapshot is None
            else self._build_listed(snapshot.schedule, snapshot.revision, snapshot.state)
        )

    async def list(self) -> tuple[Listed, ...]:
        """Return all schedules, by name."""
        places = self._context.places
        specs, _ = await read_all(self._context.client, places.specs, prefix=True)
        states, _ = await read_all(self._context.client, places.states, prefix=True)
        listed = []
        for number, key in enumerate(sorted(specs), 1):
            if not number % LISTED_IN_A_TURN:
                await asyncio.sleep(0)  # a metrics scrape must not block the worker's jobs
            schedule = decode_schedule(specs[key].value)
            if schedule is not None:
                state_kv = states.get(places.state(schedule.name))
                state = None if state_kv is None else decode_state(state_kv.value, schedule.rule)
                listed.append(self._build_listed(schedule, specs[key].mod_revision, state))
        return tuple(listed)

    async def search(
        self,
        text: str = "",
        *,
        paused: bool | None = None,
        after: str = "",
        limit: int = PAGE_SCHEDULES,
        failed: bool = False,
        sort: SortBy = "name",
    ) -> SchedulePage:
        """Return a page of schedules, each with its last run.

        Args:
            text: words that a schedule must all have in its name, title, description, function,
                queue, tags or arguments, except secret and encoded ones; case is ignored.
            paused: only those that are paused, or only the others; None for all.
            failed: only those whose last run has failed or expired, or that have missed a scheduled
                time and not run since.
            sort: by "name", "title", the "next" scheduled time, or with the last "edited" one
                first.
            after: the `after` of the previous page.
            limit: how many a page has at most.
        """
        check_whole("limit", limit, 1, 1_000)
        job_space = self.job_space
        matches = await find_matches(job_space, Search(text, paused, failed), sort, after, limit)
        names = [kv.key.removeprefix(self.places.specs).decode() for kv in matches.specs]
        states = await read_keys(self.client, [self.places.state(name) for name in names])

        async def read_summary(index: int) -> Summary | None:
            spec = matches.specs[index]
            state_kv = states[index]
            if (schedule := decode_schedule(spec.value)) is None:
                return None
            state = decode_state(state_kv.value, schedule.rule) if state_kv else None
            listed = self._build_listed(schedule, spec.mod_revision, state)
            drift = (await self.drift(names[index])).get(names[index])
            run = await read_last_run(job_space, schedule, listed.state)
            missed = (
                await read_missed_since(job_space, names[index], run)
                if listed.state.missed
                else None
            )
            return Summary(listed, run, drift, missed)

        summaries = tuple(filter(None, await with_each(range(len(names)), read_summary)))
        return SchedulePage(summaries, matches.count, matches.after)

    async def names(
        self, text: str = "", *, paused: bool | None = None, failed: bool = False
    ) -> tuple[str, ...]:
        """Return the names of all schedules that `search` finds, for a bulk action."""
        matches = await find_all(self.job_space, Search(text, paused, failed))
        return tuple(schedule.name for schedule, _ in matches)

    async def day(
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
        """Return a page of a day's scheduled times, with what was or will be sent at each.

        A run that has started on another day than it was due is listed on both. Removed schedules
        are included, but not those that `forget` or `forget_after` has deleted. The first call
        reads the edits of all schedules, and keeps them in memory for later ones.

        Args:
            day: a date, a text such as "2027-03-01", or "yesterday", "today" or "tomorrow".
            zone: the time zone in which the day begins and ends.
            text: as for `search`; it looks at the settings that applied at each scheduled time.
            outcomes: only scheduled times with one of these; see `DueTime`.
            name: only this schedule, even if it is due too often for the list of all.
            after, limit: as for `search`.
            totals: also count the day's scheduled times by outcome, which reads that of every run.
            last_day: also list the following days up to this one, at most 31 days in all. A run
                is then listed only once.
            at_unix_ms: only the lines with this time.
            fold: summarize four or more lines with the same time in `groups`, where they count as
                one line for `limit`.
            pipelines: whether to list and count the runs of pipelines.

        Raises:
            Misuse: the day, the zone or an outcome is invalid.
        """
        return await self._days.page(
            day,
            zone,
            text=text,
            outcomes=outcomes,
            name=name,
            after=after,
            limit=limit,
            totals=totals,
            last_day=last_day,
            at_unix_ms=at_unix_ms,
            fold=fold,
            pipelines=pipelines,
        )

    async def removed(self, *, after: int = 0, limit: int = PAGE_SCHEDULES) -> RemovedPage:
        """Return a page of removed schedules, newest first; `after` is that of the last page."""
        check_whole("limit", limit, 1, 1_000)
        return await read_removed(self.client, self.places, after, limit)

    async def drift(self, name: str = "") -> dict[str, Drift]:
        """Return how each schedule differs from its declaration in code or a file, by name.

        Args:
            name: only this schedule; "" for all.
        """
        kind = ScheduleKind(self._context, Catalog(self._app))
        records = await self._reconciler.records(kind, name)
        if not records:
            return {}
        specs, _ = await read_all(self.client, self.places.spec(name), prefix=not name)
        stored = {key: decode_schedule(kv.value) for key, kv in specs.items()}
        return {
            declared_name: drift(kind, stored.get(kind.key(declared_name)), records[declared_name])
            for declared_name in records
        }

    async def history(self, name: str) -> tuple[Version, ...]:
        """Return the edits of a schedule, oldest first, even if it was removed."""
        check_name("schedule", name)
        return await read_history(self._context.client, self._context.places, name)

    async def next(self, name: str, count: int = 5) -> tuple[int, ...]:
        """Return a schedule's next scheduled times in Unix milliseconds, ignoring `paused`.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        snapshot = await known_schedule(self._context, name)
        assert snapshot.state is not None
        after = max(snapshot.state.settled_unix_ms, self._context.timer.now_unix_ms())
        return tuple(islice(dues(snapshot.schedule.rule, after, 2**63), count))

    async def changes(self) -> AsyncGenerator[tuple[str, Schedule | None]]:
        """Yield all schedules by name, then each edited one; None for a removed schedule."""
        prefix = self._context.places.specs
        async with Mirror(self._context.client, prefix) as mirror:
            for key, kv in sorted(mirror.keys.items()):
                yield key.removeprefix(prefix).decode(), decode_schedule(kv.value)
            while True:
                for event in await mirror.change():
                    is_removed = event.kind is EventKind.DELETE
                    schedule = None if is_removed else decode_schedule(event.kv.value)
                    yield event.kv.key.removeprefix(prefix).decode(), schedule

    @cached_property
    def _days(self) -> DayList:
        return DayList(self.job_space)

    async def _catalog(self) -> Catalog:
        return await read_catalog(self.client, self.places.space, self._app)

    def _actions(
        self, what: str, by: str = "", why: str = "", catalog: Catalog | None = None
    ) -> Actions:
        """Return an `Actions` that records its edits as the kind `what`, with author and reason."""
        planner = Planner(self._context, ScheduleKind(self._context, catalog or Catalog(self._app)))
        return Actions(self._context, planner, self.activity, EditAuthor(what, by, why))

    def _build_listed(
        self, schedule: Schedule, revision: int, state: ScheduleState | None
    ) -> Listed:
        """Combine a schedule and its state with its next run, its pause and its skips."""
        state = state or ScheduleState(settled_unix_ms=self._context.timer.now_unix_ms())
        now = self.timer.now_unix_ms()
        rule = schedule.rule
        pause_and_skips: tuple[int | None, tuple[int, ...]] = None, ()
        if rule.calendar is not None:
            pause_and_skips = gaps.paused_until(rule, now), tuple(gaps.skipped_due_times(rule, now))
        return Listed(
            schedule,
            revision,
            with_old_fields(state),
            wake_unix_ms(schedule, state),
            *pause_and_skips,
        )
