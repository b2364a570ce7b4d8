"""Plans what an action or its undo does to each schedule. Nothing here writes.

An *action* is one request for many schedules. Each edit in a schedule's history records the ID of
its action. *Stops* are the pauses and skips of a schedule. Skips, moves and timed pauses are stored
as *gaps* in the calendar of its rule. A *sheet* is an imported table of schedules.

What an undo does to each schedule:

- pause: ends that pause. The schedule stays paused if another pause still applies.
- resume: restores the pause, unless somebody has paused or resumed the schedule since.
- skip: removes that skip, unless somebody has requested the same skip, or cleared the skips.
- remove: restores the schedule, unless another schedule has had this name since.
- import, edit: reverts the changed settings, and removes a created schedule, unless somebody has
  since changed one of those settings, or edited the created schedule.
- run: stops the run, unless it has finished.

`resume` with several names ends one pause per call. It considers the pauses that cover all the
named paused schedules, and chooses the one with the closest number of schedules. If no pause covers
them all, it chooses the newest. Pauses of individual schedules create no bulk action, count as one
pause, and are chosen last.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from itertools import islice, pairwise
from typing import Literal

from attrs import Factory, evolve, frozen
from msgspec.structs import replace

from coord.errors import CoordError, ErrorCode, Misuse, Refused
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import only
from coord.workers.errors import NothingToUndo, ScheduleChanged
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.older.edits import source_of
from coord.workers.reconcile.merge import merge
from coord.workers.schedules.bulk_actions.action_records import ScheduleAction, find_action
from coord.workers.schedules.checks import as_meant, check_schedule
from coord.workers.schedules.edits.edits import Change, EditContext, there
from coord.workers.schedules.edits.history import (
    Pause,
    Version,
    last_schedule,
    pauses_in_force,
    read_history,
    resolve_undo,
)
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.edits.occurrence_edits import OccurrenceEditor
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.edits.repeated_sends import (
    describe_next_send,
    due_of_single_push,
    find_halted_push,
    is_same_push,
)
from coord.workers.schedules.manual_runs.lookup import known_schedule
from coord.workers.schedules.manual_runs.overdue import STEWARD_DELAY_MS
from coord.workers.schedules.manual_runs.run_arguments import Day, span
from coord.workers.schedules.occurrences.rescheduling import OccurrenceChange, Rescheduled
from coord.workers.schedules.pauses import gaps, stops
from coord.workers.schedules.schedule import FOR_GOOD, Once, Schedule, ScheduleState
from coord.workers.schedules.scheduler.pending_intervals import count_waiting
from coord.workers.schedules.scheduler.starting import unchanged
from coord.workers.schedules.scheduler.stored_form import decode_state
from coord.workers.timetable.times import count_due_times, dues, iso, next_due, parse_time

ManyAction = Literal["pause", "resume", "remove", "run", "skip"]
LOG_IN_ERRORS = (ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED)


@frozen
class Planned:
    """What would happen to one schedule.

    Attributes:
        name: its name.
        before, after: the schedule; None for none.
        revision: the revision of `before`; 0 for none.
        what: the kind of edit, for the history.
        warnings: effects that the editor probably did not intend.
        repeats: whether an occurrence that has run would run again; see `next_period`.
        sends_to: who gets a partly sent push at its new time; "" for any other edit.
        changes_recipients: whether the edit changes only `sends_to`.
        left: why the schedule is left unchanged; "" if it is not.
        error: why the change cannot be made; None if it can.
        restores: for an undo, the number of the restored version; 0 if there was no schedule.
        until_unix_ms: for a pause, the requested end, or FOR_GOOD.
        withdraws: the numbers of the edits whose pauses it ends.
        imported: the schedule as an imported row defines it, for comparison with the next import.
        occurrences: if its times change, what happens to each occurrence near the present.
        next_period: what happens to an occurrence that has run, if the edit gives it a new time.
            True prevents a second run, and False allows it. None applies the defaults of
            `ScheduleStore.edit`.
        guards: the conditions under which the plan was made; the edit fails if one does not hold.
        source: for an import, the name of its sheet, if it has anything to record.
        row_key: for an import, as in `Edit`.
        resumes: for an import, whether the importer has chosen to end all pauses.
        skipped_unix_ms: for a skip, the scheduled time that it skips.
    """

    name: str
    before: Schedule | None
    after: Schedule | None
    revision: int
    what: str = "set"
    warnings: tuple[str, ...] = ()
    left: str = ""
    error: CoordError | None = None
    repeats: bool = False
    restores: int | None = None
    until_unix_ms: int = 0
    withdraws: tuple[int, ...] = ()
    imported: Schedule | None = None
    occurrences: tuple[OccurrenceChange, ...] = ()
    next_period: bool | None = False
    guards: tuple[Compare, ...] = ()
    source: str | None = None
    row_key: str = ""
    resumes: bool = False
    skipped_unix_ms: int = 0
    sends_to: Literal["", "rest", "everybody"] = ""
    changes_recipients: bool = False

    @property
    def is_change(self) -> bool:
        """Whether the plan creates, removes or changes the schedule."""
        if self.before is None or self.after is None:
            return self.before is not self.after
        return not self.after.says_the_same(self.before)

    @property
    def target(self) -> tuple[object, ...]:
        """What a person who confirms this plan agrees to; empty if it has no effect.

        A revision is not enough, because a time that passes edits nothing. The times of
        `occurrences` are left out, because those of a frequent schedule differ every moment.
        """
        has_effect = self.is_change or self.withdraws or self.changes_recipients
        if self.error or not (has_effect or self.what in ("pause", "run", "stop runs")):
            return ()
        if self.skipped_unix_ms:
            return (self.what, self.skipped_unix_ms)
        effects = {change.effect for change in self.occurrences} - {"unchanged"}
        return (self.what, self.revision, self.withdraws, *sorted(effects), self.sends_to)

    def stops_it(self, now_unix_ms: int) -> bool:
        """Tell whether the plan removes the schedule, or pauses an active schedule."""
        if self.before is None or self.after is None:
            return self.before is not None
        return stops.is_paused(self.after, now_unix_ms) > stops.is_paused(self.before, now_unix_ms)


type Decision = Callable[[Planned], Awaitable[Planned]]
"""Returns the plan for a schedule, given an initial plan that changes nothing."""


def require_revisions(revisions: Mapping[str, int | None], decide: Decision) -> Decision:
    """Wrap `decide` to raise ScheduleChanged if a schedule lacks its expected revision."""

    async def checked(plan: Planned) -> Planned:
        if revisions.get(plan.name) not in (None, plan.revision):
            raise ScheduleChanged(plan.name, plan.revision)
        return await decide(plan)

    return checked


async def plan_schedule(context: EditContext, name: str, decide: Decision) -> Planned:
    """Read a schedule and return its plan; an error that it causes is put in `error`."""
    plan = Planned(name, None, None, 0)
    try:
        old, revision = await context.read(name)
        plan = Planned(name, old, old, revision)
        return await decide(plan)
    except (Misuse, Refused) as error:
        if error.code in LOG_IN_ERRORS:
            raise
        return evolve(plan, error=error)


@frozen
class Planner:
    """Plans the edits of one action, and caches the records of other actions.

    A method that gets a `plan` starts from one that changes nothing, so it returns that plan if
    there is nothing to do. See `Planned` for `next_period`.
    """

    context: EditContext
    kind: ScheduleKind
    _actions: dict[str, ScheduleAction | None] = Factory(dict)

    async def update(
        self, plan: Planned, change: Change, *, next_period: bool | None, keeps_stops: bool = True
    ) -> Planned:
        """Plan a creation, edit or removal; with `keeps_stops`, no pause or skip ends.

        The exception is an import, which can end the pause that its own sheet has made, and any
        pause if it `resumes`.
        """
        old = plan.before
        warnings = list[str]()
        if (new := change(old)) is None:
            return evolve(plan, after=None, what="remove")
        check_schedule(new)
        if new.name != plan.name:
            raise Misuse(f"schedule {plan.name!r} cannot be renamed")
        previous = old
        history = await self._read_history(plan.name) if keeps_stops and not old else ()
        if history and history[-1].edit.what == "remove":  # and not the undo of its creation
            warnings.append(f"{describe_edit(history[-1], 'removed')}; this brings it back")
            previous = last_schedule(history)
            # By default a one-time rule starts from the beginning, but this is the same push.
            if next_period is None and previous and is_same_push(previous, new):
                series = await read_series(self.context.job_space, previous)
                if await find_halted_push(self.context.job_space, series, new):
                    next_period = True
        if previous is not None and keeps_stops:
            if plan.resumes:
                pauses = await self._read_active_pauses(await self._read_history(plan.name))
                plan = evolve(plan, withdraws=tuple(pause.number for pause in pauses))
                previous = stops.with_pause(previous, 0, self._now)
                new = replace(new, paused=False)
            elif previous.paused and not new.paused and plan.source is not None:
                previous, withdrawn = await self._end_pauses_of_sheet(previous, plan.source)
                plan = evolve(plan, withdraws=withdrawn)
            if previous.paused and not new.paused:
                warnings.append("it stays paused until it is resumed")
            new = replace(stops.with_stops_of(new, previous), paused=previous.paused or new.paused)
        plan = await self._plan_rescheduling(plan, new, next_period=next_period)
        warnings += plan.warnings
        await self.context.check_storable(old, there(plan.after, plan.name), warnings.append)
        return evolve(plan, warnings=tuple(warnings))

    async def edit(self, plan: Planned, change: Change, *, next_period: bool | None) -> Planned:
        """Plan the edit of one schedule. If it has only `next_period`, that chooses recipients."""
        plan = await self.update(plan, change, next_period=next_period, keeps_stops=False)
        if plan.is_change or plan.after is None or next_period is None:
            return plan
        effect = await self.context.choose_recipients(plan.after, again=not next_period)
        if effect.next_send is None:
            return plan
        return evolve(_with_effect(plan, effect), changes_recipients=True)

    async def _end_pauses_of_sheet(
        self, schedule: Schedule, source: str
    ) -> tuple[Schedule, tuple[int, ...]]:
        """Return a schedule without the pauses that `source` or an unnamed sheet has made.

        Also return the numbers of the edits that made those pauses.
        """
        pauses = await self._read_active_pauses(await self._read_history(schedule.name))
        sheet_pause_numbers = tuple(
            pause.number for pause in pauses if source_of(pause.edit) in (source, "")
        )
        if not sheet_pause_numbers:
            return schedule, ()
        end = max(
            (pause.end_unix_ms for pause in pauses if pause.number not in sheet_pause_numbers),
            default=0,
        )
        return stops.with_pause(schedule, end, self._now), sheet_pause_numbers

    async def act(self, plan: Planned, action: str, time: Day | None = None) -> Planned:
        """Plan a "pause", "skip", "unskip", "remove" or "run".

        `time` is the end of the pause, or the scheduled time to skip. A longer pause is kept.
        """
        old = there(plan.before, plan.name)
        now = self._now
        plan = evolve(plan, what=action)
        match action:
            case "pause":
                end = FOR_GOOD if time is None else parse_time(str(time), old.rule.zone)
                paused_schedule = stops.with_pause(old, end, now)
                current_end = stops.pause_end(old, now)
                if current_end <= end:
                    return evolve(plan, after=paused_schedule, until_unix_ms=end)
                until = "it is resumed" if old.paused else iso(current_end, old.rule.zone)
                return evolve(plan, until_unix_ms=end, warnings=(f"it stays paused until {until}",))
            case "skip":
                if time is None:
                    await self._check_next_is_upcoming(old)
                due = _due_to_skip(old, time, now)
                return evolve(plan, after=gaps.with_skip(old, due, now), skipped_unix_ms=due)
            case "unskip":
                unskipped = gaps.end_gaps(old, "skip", now)
                effect = await self.context.reschedule(old, unskipped, next_period=True)
                return evolve(plan, after=effect.schedule)
        return evolve(plan, after=None) if action == "remove" else plan

    async def resume(
        self, plan: Planned, actions: Collection[str] | None = None, at: Day | None = None
    ) -> Planned:
        """Plan to end all pauses of a schedule, or only those made by the given `actions`.

        With `at`, all pauses end at that time instead of now.
        """
        old = there(plan.before, plan.name)
        now = self._now
        if not stops.is_paused(old, now):
            return evolve(plan, what="resume")
        if at is not None:
            after = gaps.with_pause_until(old, parse_time(str(at), old.rule.zone), now)
            return evolve(plan, after=after, what="resume")
        pauses = await self._read_active_pauses(await self._read_history(plan.name))
        ended_pauses = [
            pause for pause in pauses if actions is None or pause.edit.action in actions
        ]
        remaining_pauses = [pause for pause in pauses if pause not in ended_pauses]
        after = stops.with_pause(
            old, max((pause.end_unix_ms for pause in remaining_pauses), default=0), now
        )
        plan = evolve(
            plan,
            after=after,
            what="resume",
            withdraws=tuple(pause.number for pause in ended_pauses),
        )
        if remaining_pauses:
            pause_text = describe_edit(remaining_pauses[0], "paused")
            reason = f"{pause_text}; that pause stays until it is resumed too"
            return plan if plan.is_change else evolve(plan, left=reason)
        is_shared = actions is None and len({pause.edit.action for pause in ended_pauses}) > 1
        warnings = [
            f"{describe_edit(pause, 'paused')}; that pause ends too"
            for pause in ended_pauses
            if is_shared
        ]
        if state := await self._read_state(old):
            count = count_waiting(state)
            if old.runs_paused_times:
                count += count_due_times(old.rule, state.settled_unix_ms, now)
            warnings += [f"pending runs that start now: {count}"] if count else []
            if state.firings and due_of_single_push(old):
                warnings += await describe_next_send(self.context.job_space, after)
        return evolve(plan, warnings=tuple(warnings))

    async def pause_of(self, names: Sequence[str], before_revision: int) -> set[str]:
        """Choose the one pause that a bulk resume ends, and return the IDs of its actions.

        Among the pauses that cover all paused schedules in `names`, the one with the closest number
        of schedules wins, and otherwise the newest. Pauses of single schedules count as one pause
        with the ID "", and come last. A pause that its author has repeated has several IDs. Edits
        from `before_revision` on are ignored.
        """

        async def read_pauses(name: str) -> list[Pause]:
            history = await self._read_history(name)
            return await self._read_active_pauses(
                [version for version in history if version.revision < before_revision]
            )

        names_by_action = dict[str, set[str]]()
        pause_by_action = dict[str, Pause]()
        for name, schedule_pauses in zip(names, await with_each(names, read_pauses), strict=True):
            for pause in schedule_pauses:
                names_by_action.setdefault(pause.edit.action, set()).add(name)
                pause_by_action[pause.edit.action] = pause
        paused_names = set[str]().union(*names_by_action.values())

        def rank(action: str) -> tuple[bool, int, bool]:
            record = self._actions.get(action)
            holds_all = names_by_action[action] == paused_names
            distance = abs(record.count - len(names)) if record and holds_all else 0
            return not holds_all, distance, not action

        def traits(action: str) -> object:
            return (
                rank(action),
                names_by_action[action],
                pause_by_action[action].edit.by,
                pause_by_action[action].edit.user,
            )

        best_action = min(
            names_by_action,
            key=lambda action: (rank(action), -pause_by_action[action].revision),
            default="",
        )
        return {action for action in names_by_action if traits(action) == traits(best_action)}

    async def restore(self, plan: Planned, to: int | None, *, next_period: bool | None) -> Planned:
        """Plan the undo of one schedule's last edit, or its return to the version `to`."""
        if not (history := await self._read_history(plan.name)):
            raise NothingToUndo(f"schedule {plan.name!r} was never edited")
        number, after = resolve_undo(history, to, plan.before)
        plan = await self._plan_restored_settings(plan, after, next_period=next_period)
        if to is None and (last_kind := history[-1].edit.what) in ("pause", "skip", "move"):
            warning = f"this restores the settings of version {number}; the {last_kind} stays"
            plan = evolve(plan, warnings=(*plan.warnings, warning))
        return evolve(plan, restores=number)

    async def undo(self, plan: Planned, action: str, *, next_period: bool | None = None) -> Planned:
        """Plan to revert what an action did to a schedule, while keeping all later edits."""
        history = await self._read_history(plan.name)
        if (index := _index_of_action(history, action)) is None:
            return plan
        action_version = history[index]
        before_action = history[index - 1].edit.schedule if index else None
        current = plan.before
        if current is None and action_version.edit.schedule is not None:
            # It was removed since. If the action had created it, there is nothing left to undo.
            return (
                evolve(plan, left=describe_edit(history[-1], "removed")) if before_action else plan
            )
        # Settings, pauses, resumes, and finally skips and moves are each undone in their own way.
        if action_version.edit.what not in ("pause", "resume", "skip", "unskip", "move", "restore"):
            plan = await self._undo_edit(plan, history, index, next_period=next_period)
            return self._restore_pause_of_sheet(plan, history[index:])
        if current is None or before_action is None:
            return plan
        if action_version.edit.what == "pause":
            is_in_force = action_version.number in {
                pause.number for pause in pauses_in_force(history, self._now)
            }
            return await self.resume(plan, [action]) if is_in_force else plan
        if action_version.edit.what == "resume":
            return self._undo_resume(plan, current, history, index)
        return await self._undo_gaps(plan, history, index)

    async def roll_back(self, plan: Planned, action: str, since_revision: int) -> Planned:
        """Plan to revert a failed action's edit, if it was made after `since_revision`.

        Unlike `undo`, this also reverts pauses and skips, unless the schedule was edited since.
        """
        history = await self._read_history(plan.name)
        index = _index_of_action(history, action)
        if index is None or history[index].revision <= since_revision:
            return plan
        if index < len(history) - 1:
            return await self.undo(plan, action)
        if index and (previous := history[index - 1]).edit.schedule:
            plan = evolve(plan, after=previous.edit.schedule, what="undo", restores=previous.number)
            return self._restore_pause_of_sheet(plan, history[index:])
        return evolve(plan, after=None, what=history[index - 1].edit.what if index else "undo")

    def _undo_resume(
        self, plan: Planned, current: Schedule, history: Sequence[Version], index: int
    ) -> Planned:
        """Plan to restore the pauses that `history[index]` ended, unless a later edit conflicts."""
        for later in reversed(history[index + 1 :]):
            if later.edit.what in ("pause", "resume"):
                return evolve(plan, left=describe_edit(later, f"{later.edit.what}d"))
        pauses_before = pauses_in_force(history[:index], self._now)
        pauses_after = pauses_in_force(history[: index + 1], self._now)
        ended_pauses = [pause for pause in pauses_before if pause not in pauses_after]
        end = max((pause.end_unix_ms for pause in ended_pauses), default=0)
        if not end:
            return plan
        after = stops.with_pause(current, max(end, stops.pause_end(current, self._now)), self._now)
        return evolve(plan, after=after, what="pause", until_unix_ms=end)

    def _restore_pause_of_sheet(self, plan: Planned, versions: Sequence[Version]) -> Planned:
        """Add a pause to the undo of `versions[0]`, if that was an import that ended a pause."""
        undone_edit, *later_edits = (version.edit for version in versions)
        if (
            undone_edit.source is None
            or not undone_edit.withdraws
            or plan.after is None
            or plan.left
        ):
            return plan
        if any(edit.what == "resume" for edit in later_edits):
            return plan
        paused = stops.with_pause(plan.after, FOR_GOOD, self._now)
        return evolve(plan, after=paused, what="undo", source=undone_edit.source)

    async def _undo_edit(
        self, plan: Planned, history: Sequence[Version], index: int, *, next_period: bool | None
    ) -> Planned:
        """Plan to revert the settings of `history[index]`, unless a later edit conflicts."""
        before_edit = history[index - 1].edit.schedule if index else None
        current = plan.before
        after_edit = history[index].edit.schedule
        later_edits = [
            version
            for previous, version in pairwise(history[index:])
            if not stops.has_same_settings(previous.edit.schedule, version.edit.schedule)
        ]
        if stops.has_same_settings(before_edit, current):  # it was already reverted
            return plan
        # If the settings are still those of the edit, restore the earlier ones, but keep the stops.
        # A removed schedule is restored only if no other schedule has had its name since.
        if stops.has_same_settings(after_edit, current) and (current or not later_edits):
            after = before_edit and stops.with_stops_of(
                before_edit, current or last_schedule(history) or before_edit
            )
        else:
            # Only an edit of settings can be merged with later edits, not a creation or a removal.
            after = None
            if before_edit and after_edit and current:
                after = self._revert_by_merge(after_edit, current, before_edit)
            if after is None:
                return evolve(plan, left=describe_edit((later_edits or history)[-1], "edited"))
        return await self._plan_restored_settings(plan, after, next_period=next_period)

    def _revert_by_merge(
        self, after_edit: Schedule, current: Schedule, before_edit: Schedule
    ) -> Schedule | None:
        """Return `current` without one edit; None if a later edit changed the same setting."""
        base_fields, current_fields, reverted_fields = (
            self.kind.fields(stops.with_stops_of(version, current))
            for version in (after_edit, current, before_edit)
        )
        fields, conflicts = merge(
            base_fields,
            current_fields,
            reverted_fields,
            self.kind.groups(current_fields, reverted_fields),
        )
        try:
            return None if conflicts else self.kind.build(current.name, fields)
        except Misuse:  # each side is valid, but their changes contradict each other
            return None

    async def _plan_restored_settings(
        self, plan: Planned, after: Schedule | None, *, next_period: bool | None
    ) -> Planned:
        """Plan an undo that results in the schedule `after`, or removes it if that is None."""
        if after is None:
            return evolve(plan, after=None, what="undo")
        if plan.before is None or type(plan.before.rule) is not type(after.rule):
            await FormatLevel(self.context.client, self.context.places.space).check(after.rule)
        if next_period is None and isinstance(after.rule, Once):
            next_period = True  # an undo restores a time, and does not ask for a new run
        plan = await self._plan_rescheduling(plan, after, next_period=next_period)
        warnings = await self.context.warnings(plan.before, there(plan.after, plan.name))
        return evolve(plan, what="undo", warnings=(*plan.warnings, *warnings))

    async def _plan_rescheduling(
        self, plan: Planned, new: Schedule, *, next_period: bool | None
    ) -> Planned:
        """Return the plan with `new` as it would be stored, and its effect on occurrences."""
        effect = await self.context.reschedule(plan.before, as_meant(new), next_period=next_period)
        return evolve(_with_effect(plan, effect), next_period=next_period)

    async def _undo_gaps(self, plan: Planned, history: Sequence[Version], index: int) -> Planned:
        """Plan to revert the skips and moves of the edit `history[index]`."""
        undone_edit = history[index].edit
        # Leave a plain skip alone if somebody has since cleared the skips, or requested a skip that
        # already existed. Such a request is an edit that changed nothing.
        for previous, later in pairwise(() if undone_edit.occurrences else history[index:]):
            is_repeated = later.edit.schedule == previous.edit.schedule
            if later.edit.what == "unskip" or (later.edit.what == "skip" and is_repeated):
                return evolve(plan, left=describe_edit(later, "changed the skips of"))
        snapshot = await known_schedule(self.context, plan.name)
        series = await read_series(self.context.job_space, snapshot.schedule, snapshot.state)
        editor = OccurrenceEditor(series)
        reasons = editor.undo([version.edit for version in history[: index + 1]])
        if editor.schedule == snapshot.schedule:
            return evolve(plan, left="; ".join(reasons))
        reverse_kind = "unskip" if undone_edit.what == "skip" else "skip"
        return evolve(
            plan,
            after=editor.schedule,
            what="move" if undone_edit.occurrences else reverse_kind,
            warnings=tuple(reasons),
            guards=tuple(unchanged(self.context.places, snapshot)),
        )

    @property
    def _now(self) -> int:
        return self.context.timer.now_unix_ms()

    async def _check_next_is_upcoming(self, schedule: Schedule) -> None:
        """Raise Refused if a run is overdue, because "the next run" could then mean either."""
        state = None if stops.is_paused(schedule, self._now) else await self._read_state(schedule)
        due = next_due(schedule.rule, state.settled_unix_ms) if state else None
        if due is not None and due < self._now - STEWARD_DELAY_MS:
            name, zone = schedule.name, schedule.rule.zone
            time = iso(due, zone)
            raise Refused(
                f"the run of {name} at {time} is overdue, because no worker has started it, and "
                f"nothing was skipped. To skip it, run `coord schedule occurrences skip "
                f"{time[:10]} --name {name} --zone {zone} --overdue`. To skip a later run, name "
                "it with --due (due=)"
            )

    async def _read_state(self, schedule: Schedule) -> ScheduleState | None:
        kv = only(await self.context.client.get(self.context.places.state(schedule.name)))
        return decode_state(kv.value, schedule.rule) if kv else None

    async def _read_history(self, name: str) -> tuple[Version, ...]:
        return await read_history(self.context.client, self.context.places, name)

    async def _read_active_pauses(self, history: Sequence[Version]) -> list[Pause]:
        """Return the pauses in force, except those of bulk pauses that were undone.

        0.6.0 recorded such an undo only in the record of the action, and not in the history.
        """
        pauses = []
        for pause in pauses_in_force(history, self._now):
            if (action_id := pause.edit.action) and action_id not in self._actions:
                client = self.context.client
                places = self.context.places
                self._actions[action_id] = await find_action(client, places, action_id)
            action = self._actions.get(action_id)
            was_undone = action and action.what == "pause" and action.undone_by
            if not was_undone:
                pauses.append(pause)
        return pauses


def _with_effect(plan: Planned, effect: Rescheduled) -> Planned:
    to = effect.next_send.to if effect.next_send else ""
    sends_to = "" if to == "rest_if_stopped" else to
    return evolve(
        plan,
        after=effect.schedule,
        warnings=effect.warnings,
        repeats=bool(effect.repeats_in or sends_to),
        sends_to=sends_to,
        occurrences=effect.changes,
    )


def _due_to_skip(schedule: Schedule, due: Day | None, now_unix_ms: int) -> int:
    """Return the one scheduled time that `due` names, or the next one; else raise Refused."""
    if due is None:
        if (next_time := next_due(schedule.rule, now_unix_ms)) is None:
            raise Refused(f"schedule {schedule.name} has no upcoming runs")
        return next_time
    first, last = span(due, schedule.rule.zone)
    times = list(islice(dues(gaps.without_stops(schedule.rule), first - 1, last), 2))
    if len(times) != 1:
        raise Refused(
            f"{due} has {'several due times' if times else 'no due time'}; pass one of the times "
            "from `coord schedule next`"
        )
    return times[0]


def _index_of_action(history: Sequence[Version], action: str) -> int | None:
    return next(
        (index for index, version in enumerate(history) if version.edit.action == action), None
    )


def describe_edit(version: Version, verb: str) -> str:
    """Return who has made an edit, and why: "ann has paused it (sold out)"."""
    edit = version.edit
    return f"{edit.by or edit.user or 'somebody'} has {verb} it" + (edit.why and f" ({edit.why})")
