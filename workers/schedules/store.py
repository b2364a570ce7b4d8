"""ScheduleStore: the operations on schedules for programs and consoles.

Every change is one transaction, which writes the schedule, its state and the edit in its history.
Stewards follow changes with a watch, so they take effect at once. If the answer to a change is
lost, the call raises MaybeDone. Repeating `set`, `pause`, `resume` and `remove` then does no harm.
`undo` may go back one more version, and `run` without an idempotency key may start a second run.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime
from functools import cached_property, partial
from itertools import islice
from typing import Any

from attrs import evolve, frozen

from coord.client import ops
from coord.protocol.model import EventKind
from coord.protocol.requests import RangeReply
from coord.recipes.errors import Contended
from coord.recipes.mirror import Mirror, read_all
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import Timer, WallTimer
from coord.workers.app.catalog import Application, Catalog, read_catalog
from coord.workers.errors import ScheduleChanged, UnknownSchedule
from coord.workers.interfaces import user_of
from coord.workers.jobs.activity import ActivityLog, recorded
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.keys import Places
from coord.workers.jobs.operations.receipts import Receipts, check_key, created_id
from coord.workers.jobs.run_info import local_time, plain_params
from coord.workers.jobs.site import TRIES_MAX
from coord.workers.pipelines.store import stage_names
from coord.workers.reconcile.plan import Drift
from coord.workers.reconcile.reconciler import Reconciler, drift
from coord.workers.schedules.changes import days, manual_runs, switches, under_way
from coord.workers.schedules.changes.edits import Change, EditAuthor, EditContext, tell, there
from coord.workers.schedules.changes.history import Version, last_schedule, read_history
from coord.workers.schedules.changes.kind import ScheduleKind
from coord.workers.schedules.changes.manual_runs import BackfillRequest, Day, known_schedule
from coord.workers.schedules.changes.removed import RemovedPage, read_removed
from coord.workers.schedules.checks import as_meant, check_schedule, decode_schedule
from coord.workers.schedules.job_settings import as_declared
from coord.workers.schedules.keys import FIRINGS_KEPT, SchedulePlaces
from coord.workers.schedules.lists.day_list import PAGE_DUE_TIMES, DayList, DayPage
from coord.workers.schedules.lists.listing import (
    PAGE_SCHEDULES,
    Search,
    SortBy,
    find_all,
    find_matches,
    last_run,
)
from coord.workers.schedules.many.action_plans import ManyAction, Planned, Planner, planned
from coord.workers.schedules.many.action_records import ScheduleAction, newest_actions
from coord.workers.schedules.many.action_work import Progress
from coord.workers.schedules.many.actions import ActionResult, Actions
from coord.workers.schedules.pauses import gaps, stops
from coord.workers.schedules.schedule import (
    KEEP_RUNS,
    Backfill,
    Schedule,
    ScheduleState,
    StartedId,
    decode,
)
from coord.workers.schedules.settings import checked_settings, with_entries, with_settings
from coord.workers.schedules.sheets.cells import DateOrder
from coord.workers.schedules.sheets.changes import ChangePlan, SheetPlanner
from coord.workers.schedules.sheets.csv_file import Separator
from coord.workers.schedules.sheets.export import exported
from coord.workers.schedules.starting.expiry import deleting, expiring, expiry_unix_ms
from coord.workers.schedules.starting.firing import active_job, read_schedule
from coord.workers.schedules.starting.intervals import IntervalRecord
from coord.workers.schedules.starting.outdated import with_outdated
from coord.workers.schedules.starting.plan import wake_unix_ms
from coord.workers.schedules.starting.runs import RunRecord, read_firings, read_runs
from coord.workers.schedules.starting.stored_form import decode_state, with_old_fields
from coord.workers.schedules.starting.unended import ALL_RUNS, StoppedRuns, unended_runs
from coord.workers.timetable.intervals import Fired as Fired
from coord.workers.timetable.intervals import decode_fired, started_id
from coord.workers.timetable.times import dues

LISTED_IN_A_TURN = 200


@frozen
class Listed:
    """A schedule with its current state.

    Attributes:
        schedule: the schedule.
        revision: the revision of its last change; pass it to `set` to detect concurrent edits.
        state: the state of its due times.
        next_unix_ms: when it fires next, including jitter; None for never, for example while it is
            paused.
        paused_until_unix_ms: the end of its pause, if it is paused until a time; else None.
        skips_unix_ms: the coming due times that are skipped.
    """

    schedule: Schedule
    revision: int
    state: ScheduleState
    next_unix_ms: int | None
    paused_until_unix_ms: int | None = None
    skips_unix_ms: tuple[int, ...] = ()


@frozen
class Preview:
    """What an edit would store.

    Attributes:
        schedule: the schedule afterwards.
        warnings: what it would send against the likely intention.
        repeats_in: the period in which it would run again, such as "day"; "" for none.
    """

    schedule: Schedule
    warnings: tuple[str, ...]
    repeats_in: str


@frozen
class Summary:
    """A schedule in a list, with its last run and how it differs from its declaration, if any."""

    listed: Listed
    last_run: RunRecord | None
    drift: Drift | None


@frozen
class SchedulePage:
    """Some schedules, the number of all that match, and `after` for the next page; "" if none."""

    schedules: tuple[Summary, ...]
    count: int
    after: str


class ScheduleStore:
    """The schedules of one space, accessed through one client."""

    def __init__(
        self,
        client: KeyStore,
        places: Places | None = None,
        timer: Timer | None = None,
        app: Application | None = None,
    ) -> None:
        """Prepare; `app` checks and encodes edited arguments, instead of what workers publish."""
        self._app = app
        self._context = EditContext(
            client,
            SchedulePlaces(places or Places()),
            timer or WallTimer(),
            app.codecs if app else None,
        )
        self.activity: ActivityLog = ActivityLog(client, places or Places(), self._context.timer)
        self._reconciler = Reconciler(client, self.places.space, self.activity)

    @property
    def client(self) -> KeyStore:
        """The client it uses."""
        return self._context.client

    @property
    def places(self) -> SchedulePlaces:
        """The keys of schedules."""
        return self._context.places

    @property
    def timer(self) -> Timer:
        """The clock for the times of edits."""
        return self._context.timer

    @recorded("schedule")
    async def set(
        self, schedule: Schedule, *, by: str = "", why: str = "", revision: int | None = None
    ) -> int:
        """Create a schedule, or replace the one with the same name.

        An identical schedule is left unchanged. A job that has only a name and arguments gets the
        declared options. The pause and the skips are replaced too, with a warning if that ends one.
        To keep them and the edits of people, use `App.schedule` or `edit` instead.
        The zone "localtime" is stored under its real name. A step longer than its field, as in
        `*/90 * * * *`, is logged.

        Args:
            schedule: the new schedule.
            by: who changes it, for the history; by default, the user of the cluster or of this
                process.
            why: the reason, for the history.
            revision: the expected revision of the current schedule (0: there is none); None for
                any.

        Returns:
            The current revision of the schedule.

        Raises:
            Misuse: the schedule is invalid or would never be due; the message names the field.
            ScheduleChanged: the current schedule has another revision.
        """
        check_schedule(schedule)
        schedule = as_meant(schedule)
        old, _ = await self._context.read(schedule.name)
        if not (schedule.pipeline or schedule.job.checked or (old and old.job == schedule.job)):
            schedule = as_declared(schedule, await self._catalog())
        await self._context.check_storable(old, schedule)
        if old and stops.ends_a_stop(old, schedule, self.timer.now_unix_ms()):
            tell(schedule.name, ["`set` ends its pause or its skips; `edit` would keep them"], None)
        return await self._context.put(
            schedule.name, EditAuthor("set", by, why), schedule, revision
        )

    async def edit(
        self,
        name: str,
        *,
        unset: Collection[str] = (),
        by: str = "",
        why: str = "",
        revision: int | None = None,
        next_period: bool = False,
        **settings: Any,
    ) -> int:
        """Change some settings of a schedule, and keep all others: `edit("a", cron="0 9 * * *")`.

        Args:
            name: the name of the schedule.
            unset: the names of arguments to delete, or entries such as "params.region".
            by, why, revision: as for `set`.
            next_period: if new times would repeat a run of today, or of this week or month, leave
                that one out. Otherwise it is logged as a warning.
            settings: those of a file for `coord apply`. The entries of `args`, `params` and
                `headers` are added to the stored ones.

        Returns:
            The current revision of the schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Misuse: a setting is unknown or invalid, or the function does not take the arguments.
            ScheduleChanged: the current schedule has another revision.
        """
        checked, catalog = checked_settings(settings), await self._catalog()
        names = [unset] if isinstance(unset, str) else unset

        def change(old: Schedule | None) -> Schedule:
            return with_settings(name, old, with_entries(there(old, name), checked, names), catalog)

        return await self.update(
            name, change, by=by, why=why, revision=revision, next_period=next_period
        )

    @recorded("schedule", "set")
    async def update(
        self,
        name: str,
        change: Callable[[Schedule | None], Schedule],
        *,
        by: str = "",
        why: str = "",
        revision: int | None = None,
        next_period: bool = False,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """Store what `change` makes of the current schedule, or of None; otherwise like `edit`.

        Without `revision`, it is called again after a concurrent edit, so that both take effect.
        `warn` gets the warnings of `preview`, which are otherwise logged.
        """
        for _ in range(TRIES_MAX):
            old, read_at = await self._context.read(name)
            if revision not in (None, read_at):
                raise ScheduleChanged(name, read_at)
            check_schedule(new := change(old))
            new = await self._context.as_stored(old, new, next_period=next_period)
            await self._context.check_storable(old, new, warn)
            with suppress(ScheduleChanged):
                return await self._context.put(name, EditAuthor("set", by, why), new, read_at)
        raise Contended

    async def duplicate(
        self, name: str, new_name: str, *, by: str = "", why: str = "", **settings: Any
    ) -> int:
        """Create a copy of a schedule, without its skips and runs; return its revision.

        `settings` are changes to the copy, as for `edit`. It is paused if the original is.

        Raises:
            UnknownSchedule: there is no schedule `name`.
            ScheduleChanged: there already is a schedule `new_name`.
        """
        like = gaps.copy_of((await self.find(name)).schedule, self.timer.now_unix_ms())
        changes = with_entries(like, checked_settings(settings), ())
        new = with_settings(new_name, like, changes, await self._catalog())
        return await self.update(new_name, lambda _: new, by=by, why=why, revision=0)

    async def preview(
        self, old: Schedule | None, new: Schedule, *, next_period: bool = False
    ) -> Preview:
        """Return what `update` would make of a change to a valid schedule; nothing is changed."""
        new = await self._context.as_stored(old, new, next_period=next_period)
        repeat, warnings = (
            await self._context.repeat(old, new),
            await self._context.warnings(old, new),
        )
        return Preview(new, tuple(warnings), repeat.unit if repeat else "")

    async def drift(self, name: str = "") -> dict[str, Drift]:
        """Return how the schedules that code or files declare differ from these, by name.

        Args:
            name: only this schedule; "" for all.
        """
        records = await self._reconciler.records(
            kind := ScheduleKind(self._context, Catalog(self._app)), name
        )
        if not records:
            return {}
        specs, _ = await read_all(self.client, self.places.spec(name), prefix=not name)
        stored = {key: decode_schedule(kv.value) for key, kv in specs.items()}
        return {each: drift(kind, stored.get(kind.key(each)), records[each]) for each in records}

    @recorded("schedule", is_rare=True)
    async def pause(
        self,
        name: str,
        *,
        until: Day | None = None,
        by: str = "",
        why: str = "",
        stop_runs: bool = False,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """Let a schedule start no further run until it is resumed.

        Args:
            name: the name of the schedule.
            until: a time or the beginning of a day at which it resumes by itself. It then has no
                due times before that, even with queue_all, and its field `paused` is False. A
                longer pause stays as it is; see `resume`.
            by, why: as for `set`.
            stop_runs: also do what `stop_runs` does. Otherwise its runs continue, with a warning.
            warn: gets the warnings, which are otherwise logged.

        Returns:
            The current revision of the schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Misuse: `until` has passed.
            MaybeDone: it is paused, but its runs could not be stopped; the message says why.
        """
        signed = EditAuthor("pause", by, why)
        revision = await self._switch(name, signed, partial(switches.pausing, until=until))
        if until is not None and (paused := (await self._context.read(name))[0]):
            tell(name, switches.longer_pause(paused, until, self.timer.now_unix_ms()), warn)
        await self._after_stopping(name, by, warn, stop=stop_runs)
        return revision

    async def unended(self, name: str) -> tuple[RunRecord, ...]:
        """Return the runs in the history of a schedule that wait or run, even if it was removed."""
        schedule = (await self._context.read(name))[0] or last_schedule(await self.history(name))
        zone = schedule.rule.zone if schedule else "UTC"
        return tuple(await unended_runs(manual_runs.site_of(self._context), name, zone))

    @recorded("schedule", "stop runs", is_rare=True)
    async def stop_runs(self, name: str, *, by: str = "") -> StoppedRuns:
        """Cancel a schedule's unended runs and the jobs that they spawned; pause its backfill.

        The schedule may have been removed. Whoever may edit it may do this; for a role that may not
        write to queues, the steward does. It reads all unended jobs. Repeating it does no harm.

        Raises:
            UnknownSchedule: there never was a schedule of this name.
            Unavailable: no steward has answered; some runs may go on.
        """
        if not ((await self._context.read(name))[0] or await self.history(name)):
            raise UnknownSchedule(name)
        stopped = await under_way.stop_runs(self._context, {name: ALL_RUNS}, by)
        return stopped.get(name, StoppedRuns())

    @recorded("schedule", is_rare=True)
    async def skip(self, name: str, *, due: Day | None = None, by: str = "", why: str = "") -> int:
        """Leave out the next due time, or the one given as a time or as the day that has only it.

        Without `due`, each call leaves out one more. With it, repeating the call does no harm.

        Returns:
            The current revision of the schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Refused: there is no such due time to come.
        """
        schedule = (await self.find(name)).schedule
        wanted = switches.due_to_skip(schedule, due, self.timer.now_unix_ms())  # or it moves on
        signed = EditAuthor("skip", by, why)
        return await self._switch(name, signed, partial(gaps.skipping, due=wanted))

    @recorded("schedule", is_rare=True)
    async def unskip(self, name: str, *, by: str = "", why: str = "") -> int:
        """Take back the skips of all due times to come; return the current revision.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """

        def change(old: Schedule | None) -> Schedule:
            return gaps.ending(there(old, name), "skip", self.timer.now_unix_ms())

        return await self._context.edit(name, EditAuthor("unskip", by, why), change)

    async def expire(self) -> tuple[str, ...]:
        """Delete the schedules whose `forget_after` has passed, and return their names.

        The steward does this by itself, unless its role may not edit schedules.
        """
        site, names = manual_runs.site_of(self._context), []
        for each in await self.list():
            name = each.schedule.name
            if not each.schedule.forget_after_ms or each.next_unix_ms is not None:
                continue
            known = await read_schedule(self.client, self.places, name)
            at_unix_ms = await expiry_unix_ms(site, known) if known else None
            if known and at_unix_ms and at_unix_ms <= self.timer.now_unix_ms():
                move = expiring(self.places, known)
                if (await self.client.txn(move.compare, move.ops)).succeeded:
                    names.append(name)
        return tuple(names)

    @recorded("schedule", is_rare=True)
    async def resume(
        self,
        name: str,
        *,
        by: str = "",
        why: str = "",
        revision: int | None = None,
        at: Day | None = None,
    ) -> int:
        """Resume a schedule. Due times during the pause are skipped, except with queue_all.

        With `at`, a time or the beginning of a day, its pause ends then instead of now.

        Returns:
            The current revision of the schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            ScheduleChanged: `revision` is given, and the schedule has another.
            Misuse: `at` has passed.
        """
        signed = EditAuthor("resume", by, why)
        return await self._switch(name, signed, partial(switches.resuming, at=at), revision)

    @recorded("schedule")
    async def remove(
        self,
        name: str,
        *,
        by: str = "",
        why: str = "",
        revision: int | None = None,
        stop_runs: bool = False,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """Remove a schedule; its history remains, and `undo` restores it.

        With `by`, it is a person's edit, and stays removed although a program declares it.
        `stop_runs` and `warn` are as for `pause`.

        Returns:
            The revision that removed it.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            ScheduleChanged: `revision` is given, and the schedule has another.
            MaybeDone: it is removed, but its runs could not be stopped; the message says why.
        """

        def change(old: Schedule | None) -> None:
            there(old, name)

        revision = await self._context.edit(name, EditAuthor("remove", by, why), change, revision)
        await self._reconciler.replaced("schedule", name, by)
        await self._after_stopping(name, by, warn, stop=stop_runs)
        return revision

    async def removed(self, *, after: int = 0, limit: int = PAGE_SCHEDULES) -> RemovedPage:
        """Return a page of removed schedules, newest first; `after` is that of the last page."""
        check_whole("limit", limit, 1, 1_000)
        return await read_removed(self.client, self.places, after, limit)

    @recorded("schedule", is_rare=True)
    async def undo(
        self,
        name: str,
        *,
        to: int | None = None,
        by: str = "",
        why: str = "",
        revision: int | None = None,
        next_period: bool = False,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """Restore the previous settings, or those of version `to`, as a new edit from now on.

        Its pause and its skips stay as they are, or as they were when it was removed. An undo
        directly after an undo goes one version further back, and one directly after `resume` or
        `unskip` takes that back. `next_period` and `warn` are as for `update`.

        Returns:
            The current revision of the schedule.

        Raises:
            NothingToUndo: there is no such version.
            ScheduleChanged: there was a concurrent edit, or one since `revision`.
        """
        return await self._context.undo(
            name, to, by, why, revision, warn=warn, next_period=next_period
        )

    async def plan_restore(
        self, name: str, *, to: int | None = None, next_period: bool = False
    ) -> Planned:
        """Return what `undo` would do; nothing is changed."""
        decide = partial(self._planner().restore, to=to, next_period=next_period)
        return await planned(self._context, name, decide)

    async def act_on_many(
        self,
        action: ManyAction,
        names: Iterable[str],
        *,
        until: Day | None = None,
        stop_runs: bool = False,
        by: str = "",
        why: str = "",
        idempotency_key: str | None = None,
    ) -> ActionResult:
        """Pause, resume, skip, remove or run many schedules, as one action with one undo.

        One that fails does not stop the others. Resuming leaves alone a schedule that two different
        pauses hold, such as its own and that of its campaign.

        Args:
            action: "pause", "resume", "skip", "remove" or "run".
            names: up to 50,000 schedules.
            until, stop_runs, by, why: as for `pause`.
            idempotency_key: for 24 hours, a repetition acts only on those that were not changed.

        Raises:
            Misuse: the action is unknown, there are too many names, or `until` is not for a pause.
        """
        actions, given = self._actions(action, by, why), _names(names)
        key = None if idempotency_key is None else check_key(idempotency_key)
        decide, request = actions.acting(action, given, until), (str(until), why)
        return await actions.act(given, decide, stop=stop_runs, key=key, request=request)

    async def plan_action(
        self, action: ManyAction, names: Iterable[str], *, until: Day | None = None
    ) -> tuple[Planned, ...]:
        """Return what `act_on_many` would do to each schedule; nothing is changed."""
        actions, given = self._actions(action), _names(names)
        return tuple(await actions.plan(given, actions.acting(action, given, until)))

    async def update_many(
        self,
        changes: Mapping[str, Change],
        *,
        what: str = "edit",
        by: str = "",
        why: str = "",
        revisions: Mapping[str, int] | None = None,
        next_period: bool = False,
        stop_runs: bool = False,
        progress: Progress | None = None,
    ) -> ActionResult:
        """Create, change and remove many schedules, all or none, as one action with one undo.

        It may pause a schedule, but ends no pause or skip. All changes are checked first, and then
        take effect one by one. After a failure or a crash, those that were made are set back.

        Args:
            changes: for up to 50,000 names, a function from the current schedule to the wanted
                one; None stands for none. It is called again after a concurrent edit.
            what: the name of the action in its record, such as "import".
            by, why, next_period: as for `edit`.
            revisions: the expected revisions of some schedules, as from `plan_many`.
            stop_runs: stop the runs of those that it pauses or removes.
            progress: gets the number of schedules that are changed, and that of all.

        Raises:
            Misuse, Refused, ScheduleChanged: for the first schedule that cannot be changed.
                Nothing is changed.
            MaybeDone: the cluster was lost on the way; `actions` tells what has become of it.
        """
        actions = self._actions(what, by, why)
        decide = actions.updating(changes, revisions or {}, next_period=next_period)
        return await actions.update([*changes], decide, progress, stop=stop_runs)

    async def plan_many(
        self, changes: Mapping[str, Change], *, next_period: bool = False
    ) -> tuple[Planned, ...]:
        """Return what `update_many` would do to each schedule, or why it would fail."""
        actions = self._actions("edit")
        decide = actions.updating(changes, {}, next_period=next_period)
        return tuple(await actions.plan([*changes], decide))

    async def actions(self) -> AsyncGenerator[ScheduleAction, None]:
        """Yield the actions on many schedules of the last 30 days, newest first."""
        async for each in newest_actions(self.client, self.places):
            yield each

    async def undo_action(
        self,
        action: str,
        *,
        by: str = "",
        why: str = "",
        next_period: bool = False,
        stop_runs: bool = False,
    ) -> ActionResult:
        """Take back the action on many schedules that has this id, but nothing that was done since.

        A schedule is left alone if somebody has since changed the same setting, or has paused it
        too. Only the undo of a pause or skip ends one. The undo of "run" stops the runs that have
        not ended; any other undo is itself an action. If it fails for some schedules, repeat it.
        The arguments are as for `update_many`; `stop_runs` is also for those that it sets back.

        Raises:
            NothingToUndo: there is no such action, or it was taken back already.
            Refused: it has not ended.
        """
        actions = self._actions("undo", by, why, await self._catalog())
        return await actions.undo(action, next_period=next_period, stop=stop_runs)

    async def plan_undo(self, action: str, *, next_period: bool = False) -> tuple[Planned, ...]:
        """Return what `undo_action` would change or leave alone; nothing is changed."""
        actions = self._actions("undo", catalog=await self._catalog())
        return tuple(await actions.plan_undo(action, next_period=next_period))

    @recorded("schedule")
    async def forget(self, name: str) -> int:
        """Remove a schedule with its state and history; only its jobs remain.

        Returns:
            The number of deleted edits.
        """
        at = self._context.places
        check_name("schedule", name)
        reply = await self._context.client.txn(
            success=[
                ops.get(at.history(name), prefix=True, count_only=True),
                *deleting(at, name),
            ]
        )
        await self._reconciler.forget("schedule", name)
        edits = reply.replies[0]
        assert isinstance(edits, RangeReply)
        return edits.count

    async def run(
        self,
        name: str,
        *,
        overlap: bool = False,
        due: Day | None = None,
        params: Mapping[str, object] | None = None,
        revision: int | None = None,
        again: bool = False,
        removed: Collection[str] | None = None,
        idempotency_key: str | None = None,
        stage: str = "",
    ) -> StartedId:
        """Enqueue the job of a schedule now, even if it is paused; its due times do not change.

        Args:
            name: the name of the schedule.
            overlap: enqueue the job even if the previous one has not ended, whatever the overlap
                policy is.
            due: the past due time to run for, or its day if that has only one; None for now.
            params: values for some of the schedule's parameters. A due time whose last run did
                not succeed also gets those that were given for that run.
            again: start anew, even if that repeats steps that durable functions have recorded for
                `due`. Otherwise a failed pipeline is continued, as by a retry, and any other run
                with such steps refuses the call.
            removed: for a pipeline that is continued; see `PipelineStore.retry`.
            idempotency_key: for 24 hours, this user's calls with this key start only one run, and
                all return its id.
            stage: run only this stage for `due`, by the current definition.

        Returns:
            The id of the job, or of the pipeline if the schedule starts one.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            ScheduleChanged: `revision` is given, and the schedule has another.
            NotEnded: its previous job, `job_id`, has not ended.
            Misuse: `due` is not one past due time, or a parameter is unknown or of another type; or
                the key was used with other arguments.
            Refused: recorded steps might be repeated; the message names the way out.
        """
        given = {
            "overlap": overlap,
            "due": due,
            "params": params,
            "revision": revision,
            "again": again,
            "removed": stage_names(removed),
            **({"stage": stage} if stage else {}),
        }
        if idempotency_key is None:
            return await self._run(name, self._context, given)
        site, codecs = manual_runs.site_of(self._context), self._context.codecs
        receipts = Receipts.of(
            site,
            self.places.receipts_of(name),
            (await user_of(self.client), "run", check_key(idempotency_key)),
            given | {"params": plain_params(params or {})},
            codecs.fingerprint if codecs else None,
        )
        receipt = await receipts.once(
            self.places.firings(name),
            lambda client: self._run(name, evolve(self._context, client=client), given),
        )
        assert receipt is not None
        return started_id(created_id(receipt))

    @recorded("schedule", "run")
    async def _run(self, name: str, context: EditContext, given: dict[str, Any]) -> StartedId:
        return await manual_runs.run(context, name, **given)

    async def plan_backfill(
        self,
        name: str,
        first: Day,
        last: Day | None = None,
        *,
        failed: bool = False,
        missing: bool = False,
        params: Mapping[str, object] | None = None,
        again: bool = False,
        removed: Collection[str] | None = None,
        stage: str = "",
        outdated: bool = False,
    ) -> tuple[datetime, ...]:
        """Return the due times that `start_backfill` would run, or refuse as it would."""
        known = await known_schedule(self._context, name)
        zone = known.schedule.rule.zone
        period = manual_runs.period(first, last, zone, self.timer.now_unix_ms())
        request = BackfillRequest(
            *period,
            failed,
            missing,
            params=params or {},
            again=again,
            removed=removed,
            stage=stage,
            outdated=outdated,
        )
        times = await manual_runs.plan_backfill(self._context, known, request)
        return tuple(local_time(due, zone) for due in times)

    @recorded("schedule", "backfill", is_rare=True)
    async def start_backfill(
        self,
        name: str,
        first: Day,
        last: Day | None = None,
        *,
        failed: bool = False,
        missing: bool = False,
        max_running: int | None = None,
        params: Mapping[str, object] | None = None,
        by: str = "",
        revision: int | None = None,
        again: bool = False,
        removed: Collection[str] | None = None,
        warn: Callable[[str], object] | None = None,
        stage: str = "",
        outdated: bool = False,
    ) -> tuple[datetime, ...]:
        """Run the due times of a past period, oldest first, even if the schedule is paused.

        The steward starts each exactly once, also if processes crash. A failed run does not stop
        the others.

        Args:
            name: the name of the schedule.
            first: the first day or time, in the schedule's zone unless it has its own.
            last: the last one, which is included; None for now.
            failed: only due times whose last run has failed, was cancelled or has expired. Each
                gets the parameters that were given for that run, and then `params`. A pipeline
                is continued, also while its other branches run; one that has ended and cannot
                be starts anew, which causes a warning.
            missing: only those that never had a run; together with `failed`, both kinds.
            max_running: how many runs at once; 0 for all. By default 1, or all if the schedule
                allows overlap.
            params: values for some of the schedule's parameters.
            by: who requests it.
            outdated: only those that `intervals` lists as outdated, or these as well.
            again, removed, stage: as for `run`. One refused due time refuses the whole backfill.
            warn: gets the warnings, which are otherwise logged.

        Returns:
            The due times, in the schedule's zone. If there is none, no backfill is started.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            ScheduleChanged: `revision` is given, and the schedule has another.
            StillFilling: the previous backfill has not ended.
            Misuse: the period is empty, has more than 10,000 due times, or ends in the future.
            Refused: the history is too short for `failed` or `missing`, recorded steps might be
                repeated.
        """
        zone = (await self.find(name)).schedule.rule.zone
        period = manual_runs.period(first, last, zone, self.timer.now_unix_ms())
        request = BackfillRequest(
            *period,
            failed,
            missing,
            max_running,
            params or {},
            by,
            revision,
            again,
            removed,
            stage,
            outdated,
        )
        times = await manual_runs.start_backfill(self._context, name, request, warn)
        return tuple(local_time(due, zone) for due in times)

    @recorded("schedule", is_rare=True)
    async def backfill(
        self,
        name: str,
        after_unix_ms: int,
        until_unix_ms: int,
        *,
        by: str = "",
        max_running: int | None = None,
        again: bool = False,
    ) -> int:
        """Like `start_backfill`, for the due times after one Unix time and up to another.

        Returns:
            The number of runs.
        """
        context = self._context
        return await manual_runs.backfill(
            context, name, after_unix_ms, until_unix_ms, by, max_running, again=again
        )

    async def get_backfill(self, name: str) -> Backfill | None:
        """Return the backfill of a schedule with its progress; None if none is in progress.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        return (await known_schedule(self._context, name)).backfill

    @recorded("schedule", "pause backfill", is_rare=True)
    async def pause_backfill(self, name: str) -> None:
        """Let the backfill of a schedule start no further run; those that have started continue.

        Raises:
            NoBackfill: none is in progress.
        """
        await manual_runs.set_backfill_paused(self._context, name, paused=True)

    @recorded("schedule", "resume backfill", is_rare=True)
    async def resume_backfill(self, name: str) -> None:
        """Continue the backfill of a schedule where it was paused.

        Raises:
            NoBackfill: none is in progress.
        """
        await manual_runs.set_backfill_paused(self._context, name, paused=False)

    @recorded("schedule", "cancel backfill", is_rare=True)
    async def cancel_backfill(self, name: str) -> int:
        """Drop the rest of a schedule's backfill, and cancel its unfinished runs.

        A call that fails may leave the backfill paused; repeat it.

        Returns:
            The number of cancelled runs.

        Raises:
            NoBackfill: none is in progress.
        """
        return await manual_runs.cancel_backfill(self._context, name)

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
        known = await read_schedule(self._context.client, self._context.places, name)
        return None if known is None else self._listed(known.schedule, known.revision, known.state)

    async def list(self) -> tuple[Listed, ...]:
        """Return all schedules, by name."""
        at = self._context.places
        specs, _ = await read_all(self._context.client, at.specs, prefix=True)
        states, _ = await read_all(self._context.client, at.states, prefix=True)
        listed = []
        for number, key in enumerate(sorted(specs), 1):
            if not number % LISTED_IN_A_TURN:
                await asyncio.sleep(0)  # a worker that is scraped must go on with its jobs
            schedule = decode_schedule(specs[key].value)
            if schedule is not None:
                kept = states.get(at.state(schedule.name))
                state = None if kept is None else decode_state(kept.value, schedule.rule)
                listed.append(self._listed(schedule, specs[key].mod_revision, state))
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
            failed: only those whose last run has failed or expired, or that have missed a due time
                and not run since.
            sort: by "name", "title", the "next" due time, or with the last "edited" one first.
            after: the `after` of the previous page.
            limit: how many a page has at most.
        """
        check_whole("limit", limit, 1, 1_000)
        site = manual_runs.site_of(self._context)
        found = await find_matches(site, Search(text, paused, failed), sort, after, limit)
        names = [kv.key.removeprefix(self.places.specs).decode() for kv in found.specs]
        states = await read_keys(self.client, [self.places.state(name) for name in names])

        async def summary(at: int) -> Summary | None:
            spec, kept = found.specs[at], states[at]
            if (schedule := decode_schedule(spec.value)) is None:
                return None
            state = decode_state(kept.value, schedule.rule) if kept else None
            listed = self._listed(schedule, spec.mod_revision, state)
            drift = (await self.drift(names[at])).get(names[at])
            return Summary(listed, await last_run(site, schedule, listed.state), drift)

        summaries = tuple(filter(None, await with_each(range(len(names)), summary)))
        return SchedulePage(summaries, found.count, found.after)

    async def names(
        self, text: str = "", *, paused: bool | None = None, failed: bool = False
    ) -> tuple[str, ...]:
        """Return the names of all schedules that `search` finds, for an action on many."""
        found = await find_all(manual_runs.site_of(self._context), Search(text, paused, failed))
        return tuple(schedule.name for schedule, _ in found)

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
    ) -> DayPage:
        """Return a page of the due times of all schedules on a day, with what was or will be sent.

        A run that has started on another day than it was due is listed on both. Removed schedules
        are included, but not those that `forget` or `forget_after` has deleted. The first call
        reads the edits of all schedules, and keeps them in memory for later ones.

        Args:
            day: a date, a text such as "2027-03-01", or "yesterday", "today" or "tomorrow".
            zone: the time zone in which the day begins and ends.
            text: as for `search`; it looks at the settings that applied at each due time.
            outcomes: only due times with one of these; see `DueTime`.
            name: only this schedule, even if it is due too often for the list of all.
            after, limit: as for `search`.

        Raises:
            Misuse: the day, the zone or an outcome is invalid.
        """
        return await self._days.page(
            day, zone, text=text, outcomes=outcomes, name=name, after=after, limit=limit
        )

    async def export_csv(
        self,
        text: str = "",
        *,
        paused: bool | None = None,
        failed: bool = False,
        separator: Separator = ",",
    ) -> bytes:
        """Return the schedules that `search` finds as a CSV file, whose import changes nothing.

        Pipelines are left out, and secret and encoded values are "(hidden)". With the separator
        ";", numbers have a decimal comma.
        """
        found = await find_all(manual_runs.site_of(self._context), Search(text, paused, failed))
        return await exported([each for each, _ in found], await self._catalog(), separator)

    async def plan_import(
        self,
        data: bytes,
        *,
        zone: str = "UTC",
        encoding: str = "",
        dates: DateOrder = "",
        next_period: bool = False,
        progress: Progress | None = None,
    ) -> ChangePlan:
        """Return what a CSV file would create and change, and its bad rows; nothing is changed.

        Args:
            data: the file, with up to 50,000 rows.
            zone: for new schedules whose rows name none.
            encoding: needed unless it is UTF-8, UTF-16, or clearly Windows-1252 or GB 18030.
            dates: "dmy" or "mdy"; needed if dates such as 01/02/2027 do not show their order.
            next_period: as for `edit`.
            progress: gets the number of checked rows, and that of all.

        Raises:
            Misuse: the file as a whole cannot be read; the message names the cause.
        """
        planner = await self._sheet_planner(next_period, progress)
        return await planner.of_file(data, zone, encoding, dates)

    async def plan_edit(
        self,
        names: Collection[str],
        cells: Mapping[str, str] | None = None,
        *,
        replace: tuple[str, str] | None = None,
        next_period: bool = False,
        progress: Progress | None = None,
    ) -> ChangePlan:
        """Return what one edit would change in many schedules; nothing is changed.

        Args:
            names: the schedules.
            cells: new values by column, as in a file: `{"time": "10:00", "args.to": "ann"}`.
            replace: a text, and what replaces it in titles, descriptions and plain arguments.
            next_period, progress: as for `plan_import`.

        Raises:
            Misuse: a column is unknown, or nothing is asked for.
        """
        planner = await self._sheet_planner(next_period, progress)
        return await planner.of_edit(
            [names] if isinstance(names, str) else names, cells or {}, replace
        )

    async def apply_plan(
        self, plan: ChangePlan, *, by: str = "", why: str = "", progress: Progress | None = None
    ) -> ActionResult:
        """Make all changes of a plan or none, as one action with an undo; see `update_many`.

        Raises:
            Misuse: it has a bad row.
            ScheduleChanged: one of its schedules has changed since it was made.
        """
        plan.check()
        return await self.update_many(
            {each.name: _giving(each.after) for each in plan.planned},
            what=plan.what,
            by=by,
            why=why,
            revisions={each.name: each.revision for each in plan.planned},
            next_period=plan.next_period,
            progress=progress,
        )

    async def _sheet_planner(self, next_period: bool, progress: Progress | None) -> SheetPlanner:
        async def stored() -> Sequence[Schedule]:
            return [each.schedule for each in await self.list()]

        catalog, now_unix_ms = await self._catalog(), self.timer.now_unix_ms()
        return SheetPlanner(self.plan_many, stored, catalog, now_unix_ms, next_period, progress)

    @cached_property
    def _days(self) -> DayList:
        return DayList(manual_runs.site_of(self._context))

    async def history(self, name: str) -> tuple[Version, ...]:
        """Return the edits of a schedule, oldest first, even if it was removed."""
        check_name("schedule", name)
        return await read_history(self._context.client, self._context.places, name)

    async def firings(self, name: str) -> tuple[Fired, ...]:
        """Return the last ten jobs a schedule enqueued, oldest first; see also `runs`."""
        return await self._last_firings(check_name("schedule", name), FIRINGS_KEPT)

    async def runs(self, name: str, limit: int = KEEP_RUNS) -> tuple[RunRecord, ...]:
        """Return the last `limit` runs of a schedule with their states, in the order of starting.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        check_whole("limit", limit, 1, 2**31)
        schedule, firings = (await self.find(name)).schedule, await self._last_firings(name, limit)
        return tuple(await read_runs(manual_runs.site_of(self._context), schedule, firings))

    async def intervals(
        self,
        name: str,
        first: Day | None = None,
        last: Day | None = None,
        *,
        holes: bool = False,
        outdated: bool = False,
    ) -> tuple[IntervalRecord, ...]:
        """Return a record for each interval of a schedule, whether it has had a run or not.

        Args:
            name: the name of the schedule.
            first: the first day or due time; None for the beginning of its history.
            last: the last one, which is included; None for now.
            holes: only those that have no successful last run, and will not get one by themselves.
            outdated: only those that have waited for a run which was repaired or redone after
                that; with `holes`, both kinds.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Misuse: the period has more than 10,000 due times.
        """
        known = await known_schedule(self._context, name)
        found = await manual_runs.intervals(self._context, known, first, last)
        if outdated:
            found = await with_outdated(manual_runs.site_of(self._context), known.schedule, found)
        is_all = not (holes or outdated)
        return tuple(it for it in found if is_all or it.outdated_by or (holes and it.is_hole))

    @recorded("schedule")
    async def signal(
        self, name: str, signal: str, due: Day, message: str = "", by: str = ""
    ) -> None:
        """Give a signal to the runs of one day, whether they have started or not.

        It stays for 400 days, so it also counts for a retry or a new run of that day. Repeating the
        call does no harm.

        Args:
            name: the name of the schedule.
            signal: the name of a `Signal` in its pipeline.
            due: the day, which is `ctx.run.day` of its runs; or one due time.
            message: a message for people.
            by: who gives it.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Misuse: no stage waits for this signal, or the schedule is not due then.
        """
        await days.signal(self._context, name, due, signal, message, by)

    @recorded("schedule", "mark done", is_rare=True)
    async def mark_done(
        self, name: str, first: Day, last: Day | None = None, *, reason: str, by: str = ""
    ) -> tuple[datetime, ...]:
        """Let failed and missing due times count as done; what waits for them goes on.

        Args:
            name: the name of the schedule.
            first: the first day or due time.
            last: the last one, which is included; by default, the same.
            reason: why, for people; it is stored in the history of runs.
            by: who decides it; by default, the user of the cluster.

        Returns:
            The due times that it has marked. A call that fails may have marked some; repeat it.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Refused: no due time of that period has failed or is missing.
            Misuse: there is no reason, or the period has more than 10,000 due times.
        """
        marked = await days.mark_done(self._context, name, first, last or first, reason, by)
        return tuple(each.due for each in marked)

    async def new_firings(self, name: str) -> AsyncGenerator[Fired, None]:
        """Yield each job that a schedule enqueues from now on."""
        check_name("schedule", name)
        prefix = self._context.places.firings(name)
        async with Mirror(self._context.client, prefix) as mirror:
            while True:
                for event in await mirror.change():
                    fired = decode_fired(prefix, event.kv) if event.kind is EventKind.PUT else None
                    if fired is not None:
                        yield fired

    async def standing(self, name: str) -> StartedId | None:
        """Return its unfinished job or pipeline; None if there is none or overlap is allowed."""
        at = self._context.places
        kv = only(await self._context.client.get(at.standing(name), prefix=True, limit=1))
        return None if kv is None else active_job(at, name, kv)

    async def next(self, name: str, count: int = 5) -> tuple[int, ...]:
        """Return the next due times of a schedule in Unix milliseconds, as if it were not paused.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        known = await known_schedule(self._context, name)
        assert known.state is not None
        after = max(known.state.settled_unix_ms, self._context.timer.now_unix_ms())
        return tuple(islice(dues(known.schedule.rule, after, 2**63), count))

    async def changes(self) -> AsyncGenerator[tuple[str, Schedule | None], None]:
        """Yield all schedules by name, then each edited one; None for a removed schedule."""
        prefix = self._context.places.specs
        async with Mirror(self._context.client, prefix) as mirror:
            for key, kv in sorted(mirror.keys.items()):
                yield key.removeprefix(prefix).decode(), decode_schedule(kv.value)
            while True:
                for event in await mirror.change():
                    gone = event.kind is EventKind.DELETE
                    schedule = None if gone else decode_schedule(event.kv.value)
                    yield event.kv.key.removeprefix(prefix).decode(), schedule

    async def _catalog(self) -> Catalog:
        return await read_catalog(self.client, self.places.space, self._app)

    async def _switch(
        self,
        name: str,
        signed: EditAuthor,
        change: Callable[..., Schedule],
        revision: int | None = None,
    ) -> int:
        now = self.timer.now_unix_ms
        return await self._context.edit(
            name, signed, lambda old: change(there(old, name), now_unix_ms=now()), revision
        )

    async def _after_stopping(
        self, name: str, by: str, warn: Callable[[str], object] | None, *, stop: bool
    ) -> None:
        told = await under_way.after_stopping(self._context, [name], by, stop=stop)
        tell(name, told.get(name, ()), warn)

    def _planner(self, catalog: Catalog | None = None) -> Planner:
        return Planner(self._context, ScheduleKind(self._context, catalog or Catalog(self._app)))

    def _actions(
        self, what: str, by: str = "", why: str = "", catalog: Catalog | None = None
    ) -> Actions:
        return Actions(
            self._context, self._planner(catalog), self.activity, EditAuthor(what, by, why)
        )

    async def _last_firings(self, name: str, limit: int) -> tuple[Fired, ...]:
        kv = only(await self.client.get(self.places.state(name)))
        state = None if kv is None else decode(kv.value, ScheduleState)
        after = 0 if state is None else state.firings - limit
        return tuple(await read_firings(self.client, self.places, name, after))[-limit:]

    def _listed(self, schedule: Schedule, revision: int, state: ScheduleState | None) -> Listed:
        state = state or ScheduleState(settled_unix_ms=self._context.timer.now_unix_ms())
        now, rule = self.timer.now_unix_ms(), schedule.rule
        held: tuple[int | None, tuple[int, ...]] = None, ()
        if rule.calendar is not None:
            held = gaps.paused_until(rule, now), tuple(gaps.skipped_dues(rule, now))
        return Listed(
            schedule, revision, with_old_fields(state), wake_unix_ms(schedule, state), *held
        )


def _names(given: Iterable[str]) -> Sequence[str]:
    return [given] if isinstance(given, str) else [*dict.fromkeys(given)]


def _giving(schedule: Schedule | None) -> Change:
    return lambda _: schedule
