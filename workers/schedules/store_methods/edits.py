"""Creating, changing, pausing and removing one schedule."""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import RangeReply
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.activity import recorded
from coord.workers.jobs.fields.names import check_name
from coord.workers.pipelines.items.encoded_constants import keep_constants
from coord.workers.schedules.argument_types import (
    list_type_warnings,
    with_given_types,
    with_noted_objects,
)
from coord.workers.schedules.bulk_actions.action_plans import Planned
from coord.workers.schedules.checks import as_meant, check_schedule, not_permitted
from coord.workers.schedules.edits.edits import EditAuthor, report_warnings, there
from coord.workers.schedules.edits.input_checks import check_own_input
from coord.workers.schedules.job_settings import with_declared_options, without_declared_retry
from coord.workers.schedules.manual_runs.run_arguments import Day
from coord.workers.schedules.occurrences.rescheduling import OccurrenceChange
from coord.workers.schedules.pauses import gaps, stops
from coord.workers.schedules.schedule import (
    Schedule,
)
from coord.workers.schedules.scheduler.expiry import (
    build_delete_ops,
    build_expiry_txn,
    read_expiry_unix_ms,
)
from coord.workers.schedules.scheduler.starting import read_schedule
from coord.workers.schedules.settings import checked_settings, with_entries, with_settings
from coord.workers.schedules.store_methods.reads import ScheduleReads


@frozen
class Preview:
    """What an edit would store.

    Attributes:
        schedule: the schedule afterwards.
        warnings: effects that the editor probably did not intend.
        repeats_in: the period in which it would run again, such as "day"; "" for none.
        occurrences: if its times change, what happens to each occurrence near the present.
    """

    schedule: Schedule
    warnings: tuple[str, ...]
    repeats_in: str
    occurrences: tuple[OccurrenceChange, ...] = ()


class ScheduleEdits(ScheduleReads):
    """The part of `ScheduleStore` that edits one schedule."""

    @recorded("schedule")
    async def set(
        self, schedule: Schedule, *, by: str = "", why: str = "", revision: int | None = None
    ) -> int:
        """Create a schedule, or replace the one with the same name.

        An identical schedule is left unchanged. A job that has only a name and arguments gets the
        declared options. The pause and the skips are replaced too, with a warning if that ends one.
        To keep them and the edits of people, use `App.schedule` or `edit` instead.
        An occurrence that has already run is treated as by the default of `edit`.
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
            schedule = with_declared_options(schedule, await self._catalog())
        app_catalog = Catalog(self._app)
        job = with_noted_objects(schedule.job, app_catalog)
        report_warnings(schedule.name, list_type_warnings(app_catalog), None)
        schedule = replace(schedule, job=job)
        if old is not None and schedule.pipeline is not None:
            pipeline = keep_constants(old.pipeline, schedule.pipeline, app_catalog.app_codecs)
            schedule = replace(schedule, pipeline=pipeline)
        declared = (await self._catalog()).options(job.name) if job.retry_for_ms else None
        schedule = without_declared_retry(schedule, declared)
        await self._context.check_storable(old, schedule)
        if schedule.pipeline is not None:
            await check_own_input(self.job_space, old, schedule, await self._catalog())
        if old is not None:
            effect = await self._context.reschedule(old, schedule)
            report_warnings(schedule.name, effect.warnings, None)
            if stops.ends_a_stop(old, schedule, self.timer.now_unix_ms(), effect.spent_gaps):
                text = "`set` ends its pause or its skips; `edit` would keep them"
                report_warnings(schedule.name, [text], None)
        author = EditAuthor("set", by, why, next_period=None)

        def change(current: Schedule | None) -> Schedule:
            # The stored schedule may differ only by a gap that prevents a second run.
            return effect.schedule if old is not None and current == old else schedule

        return await self._context.edit(schedule.name, author, change, revision)

    async def edit(
        self,
        name: str,
        *,
        unset: Collection[str] = (),
        by: str = "",
        why: str = "",
        revision: int | None = None,
        next_period: bool | None = None,
        **settings: Any,
    ) -> int:
        """Change some settings of a schedule, and keep all others: `edit("a", cron="0 9 * * *")`.

        Args:
            name: the name of the schedule.
            unset: the names of arguments to delete, or entries such as "params.region".
            by, why, revision: as for `set`.
            next_period: by default, an occurrence that has already run does not run again at its
                new time. The exceptions are one-time rules, an `every` below a day, a different
                function, a day more than half a week, month or year later, and an edit by the
                schedule's own run. Pass False to run the occurrence again. Pass True to prevent
                that in these cases too; a new date in `at` still runs. A single push that was
                stopped halfway goes only to the rest at its new time, unless you pass False.
                To change that choice later, pass this without any setting.
            settings: those of a file for `coord apply`. The entries of `args`, `params` and
                `headers` are added to the stored ones.

        Returns:
            The current revision of the schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Misuse: a setting is unknown or invalid, or the function does not take the arguments.
            Refused: such a push has no `per_run` keys to tell who has it; nothing was changed.
            ScheduleChanged: the current schedule has another revision.
        """
        valid_settings = checked_settings(settings)
        catalog = await self._catalog()
        unset_names = [unset] if isinstance(unset, str) else unset

        def change(old: Schedule | None) -> Schedule:
            old = there(old, name)
            changes = with_given_types(old.job, settings, valid_settings, catalog)
            new = with_settings(name, old, with_entries(old, changes, unset_names), catalog)
            report_warnings(name, list_type_warnings(catalog), None)
            return new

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
        next_period: bool | None = None,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """Like `edit`, but store the result of `change(current)`; `current` may be None.

        Without `revision`, it is called again after a concurrent edit, so that both take effect.
        `warn` gets the warnings of `preview`, which are otherwise logged.
        """
        actions = self._actions("set", by, why)
        decide = partial(actions.planner.edit, change=change, next_period=next_period)
        return await actions.apply_to_one(name, decide, revision, warn)

    async def plan_update(
        self,
        name: str,
        change: Callable[[Schedule | None], Schedule],
        *,
        next_period: bool | None = None,
    ) -> Planned:
        """Return what `update` would do; nothing is changed."""
        actions = self._actions("set")
        decide = partial(actions.planner.edit, change=change, next_period=next_period)
        return (await actions.plan([name], decide))[0]

    async def plan_stop(self, action: str, name: str, time: Day | None = None) -> Planned:
        """Return what "pause", "resume", "skip", "unskip" or "remove" would do to one schedule.

        `time` is that method's `until`, `at` or `due`. Nothing is changed.
        """
        actions = self._actions(action)
        decide = partial(actions.planner.act, action=action, time=time)
        if action == "resume":
            decide = partial(actions.planner.resume, at=time)
        return (await actions.plan([name], decide))[0]

    async def duplicate(
        self, name: str, new_name: str, *, by: str = "", why: str = "", **settings: Any
    ) -> int:
        """Create a copy of a schedule, without its skips and runs; return its revision.

        `settings` are changes to the copy, as for `edit`. It is paused if the original is.

        Raises:
            UnknownSchedule: there is no schedule `name`.
            ScheduleChanged: there already is a schedule `new_name`.
        """
        template = gaps.copy_of((await self.find(name)).schedule, self.timer.now_unix_ms())
        catalog = await self._catalog()
        changes = with_given_types(template.job, settings, checked_settings(settings), catalog)
        new = with_settings(new_name, template, with_entries(template, changes, ()), catalog)
        report_warnings(new_name, list_type_warnings(catalog), None)
        return await self.update(new_name, lambda _: new, by=by, why=why, revision=0)

    async def preview(
        self, old: Schedule | None, new: Schedule, *, next_period: bool | None = None
    ) -> Preview:
        """Preview an `update` of a valid schedule, without changing anything."""
        effect = await self._context.reschedule(old, as_meant(new), next_period=next_period)
        new = effect.schedule
        if old and next_period is not None and new.says_the_same(old):
            effect = await self._context.choose_recipients(new, again=not next_period)
        warnings = [str(not_permitted(name)) for name in await self._context.denied([new.name])]
        warnings += effect.warnings
        warnings += await self._context.warnings(old, new)
        return Preview(new, tuple(warnings), effect.repeats_in, effect.changes)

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
        """Pause a schedule, so that it starts no new runs until it is resumed.

        Args:
            name: the name of the schedule.
            until: a time or the beginning of a day at which it resumes by itself. The scheduled
                times before that stay holes, even with queue_all, and its field `paused` is False.
                A longer pause stays as it is; see `resume`.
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
        return await self._act("pause", name, by, why, until, warn=warn, stop=stop_runs)

    @recorded("schedule", is_rare=True)
    async def resume(
        self,
        name: str,
        *,
        by: str = "",
        why: str = "",
        revision: int | None = None,
        at: Day | None = None,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """End all pauses of a schedule. The paused runs are skipped, except with queue_all.

        With `at`, a time or the beginning of a day, they end then instead of now. It warns of
        scheduled times that run now, and if it ends more than one pause; `warn` is as for `pause`.

        Returns:
            The current revision of the schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            ScheduleChanged: `revision` is given, and the schedule has another.
            Misuse: `at` has passed.
        """
        actions = self._actions("resume", by, why)
        return await actions.apply_to_one(
            name, partial(actions.planner.resume, at=at), revision, warn
        )

    @recorded("schedule", is_rare=True)
    async def skip(self, name: str, *, due: Day | None = None, by: str = "", why: str = "") -> int:
        """Skip the next run, or `due`: a scheduled time, or a day that has exactly one.

        Without `due`, each call skips one more run. With `due`, the call is safe to repeat.

        Returns:
            The current revision of the schedule.

        Raises:
            UnknownSchedule: there is no schedule of this name.
            Refused: there is no such upcoming scheduled time, or `due` is missing while a run is
                overdue. Use `act_on_occurrences` to skip an overdue run.
        """
        return await self._act("skip", name, by, why, due)

    @recorded("schedule", is_rare=True)
    async def unskip(self, name: str, *, by: str = "", why: str = "") -> int:
        """Remove all upcoming skips, and return the current revision.

        Raises:
            UnknownSchedule: there is no schedule of this name.
        """
        return await self._act("unskip", name, by, why)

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
        return await self._act(
            "remove", name, by, why, revision=revision, warn=warn, stop=stop_runs
        )

    @recorded("schedule", is_rare=True)
    async def undo(
        self,
        name: str,
        *,
        to: int | None = None,
        by: str = "",
        why: str = "",
        revision: int | None = None,
        next_period: bool | None = None,
        warn: Callable[[str], object] | None = None,
    ) -> int:
        """Restore the previous settings, or those of version `to`, as a new edit from now on.

        Its pause and its skips stay as they are, or as they were when it was removed. An undo
        directly after an undo goes one version further back, and one directly after `resume` or
        `unskip` reverts that call. `next_period` and `warn` are as for `update`.

        Returns:
            The current revision of the schedule.

        Raises:
            NothingToUndo: there is no such version.
            ScheduleChanged: there was a concurrent edit, or one since `revision`.
        """
        actions = self._actions("undo", by, why)
        decide = partial(actions.planner.restore, to=to, next_period=next_period)
        # Fix the revision, or a retry after a concurrent edit would undo that edit instead.
        if revision is None:
            _, revision = await self._context.read(name)
        return await actions.apply_to_one(name, decide, revision, warn)

    async def plan_restore(
        self, name: str, *, to: int | None = None, next_period: bool | None = None
    ) -> Planned:
        """Return what `undo` would do; nothing is changed."""
        actions = self._actions("undo")
        decide = partial(actions.planner.restore, to=to, next_period=next_period)
        return (await actions.plan([name], decide))[0]

    @recorded("schedule")
    async def forget(self, name: str) -> int:
        """Remove a schedule with its state and history; only its jobs remain.

        Returns:
            The number of deleted edits.
        """
        places = self._context.places
        check_name("schedule", name)
        reply = await self._context.client.txn(
            success=[
                ops.get(places.history(name), prefix=True, count_only=True),
                *build_delete_ops(places, name),
            ]
        )
        await self._reconciler.forget("schedule", name)
        edits = reply.replies[0]
        assert isinstance(edits, RangeReply)
        return edits.count

    async def expire(self) -> tuple[str, ...]:
        """Delete the schedules whose `forget_after` has passed, and return their names.

        The steward does this automatically, unless its role may not edit schedules.
        """
        job_space = self.job_space
        names = []
        for listed in await self.list():
            name = listed.schedule.name
            if not listed.schedule.forget_after_ms or listed.next_unix_ms is not None:
                continue
            snapshot = await read_schedule(self.client, self.places, name)
            at_unix_ms = await read_expiry_unix_ms(job_space, snapshot) if snapshot else None
            if snapshot and at_unix_ms and at_unix_ms <= self.timer.now_unix_ms():
                move = build_expiry_txn(self.places, snapshot)
                if (await self.client.txn(move.compare, move.ops)).succeeded:
                    names.append(name)
        return tuple(names)

    async def _act(
        self, action: str, name: str, by: str, why: str, time: Day | None = None, **options: Any
    ) -> int:
        """Pause, skip, unskip or remove one schedule, and return its revision."""
        actions = self._actions(action, by, why)
        decide = partial(actions.planner.act, action=action, time=time)
        return await actions.apply_to_one(name, decide, **options)
