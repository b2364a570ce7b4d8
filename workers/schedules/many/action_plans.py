"""What an action on many, or its undo, would do to each schedule. Nothing here writes."""

from collections.abc import Awaitable, Callable, Sequence
from itertools import pairwise
from typing import Literal, TypeAlias

from attrs import Factory, evolve, frozen
from msgspec.structs import replace

from coord.errors import CoordError, ErrorCode, Misuse, Refused
from coord.recipes.parts.interfaces import only
from coord.workers.errors import NothingToUndo, ScheduleChanged
from coord.workers.reconcile.merge import merge
from coord.workers.schedules.changes import switches
from coord.workers.schedules.changes.edits import Change, EditContext, there
from coord.workers.schedules.changes.history import (
    Version,
    is_repetition,
    last_schedule,
    pauses_in_force,
    read_history,
    restored,
)
from coord.workers.schedules.changes.kind import ScheduleKind
from coord.workers.schedules.changes.manual_runs import Day
from coord.workers.schedules.checks import check_schedule
from coord.workers.schedules.many.action_records import ScheduleAction, find_action
from coord.workers.schedules.pauses import gaps, stops
from coord.workers.schedules.schedule import Overlap, Schedule
from coord.workers.schedules.starting.owed import count_owed
from coord.workers.schedules.starting.stored_form import decode_state
from coord.workers.timetable.times import count_dues

ManyAction: TypeAlias = Literal["pause", "resume", "remove", "run", "skip"]
LOG_IN_ERRORS = (ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED)


@frozen
class Planned:
    """What would happen to one schedule.

    Attributes:
        name: its name.
        before, after: the schedule; None for none.
        revision: that of `before`; 0 for none.
        what: the kind of edit, for the history.
        warnings: what it would send, or not send, against the likely intention.
        repeats: whether it would run again in a period that has had its run; see `next_period`.
        left: why it is left alone; "" if it is not.
        error: why it cannot be done; None if it can.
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

    @property
    def is_change(self) -> bool:
        """Whether the schedule would be another one afterwards."""
        if self.before is None or self.after is None:
            return self.before is not self.after
        return not self.after.says_the_same(self.before)

    def stops_it(self, now_unix_ms: int) -> bool:
        """Tell whether it removes the schedule, or pauses it while it is active."""
        if self.before is None or self.after is None:
            return self.before is not None
        return stops.is_paused(self.after, now_unix_ms) > stops.is_paused(self.before, now_unix_ms)


Decision: TypeAlias = Callable[[Planned], Awaitable[Planned]]
"""Returns the plan for a schedule, given the one that leaves it as it is."""


async def planned(context: EditContext, name: str, decide: Decision) -> Planned:
    """Return the plan for one schedule, with the error if this schedule is the cause of one."""
    plan = Planned(name, None, None, 0)
    try:
        old, revision = await context.read(name)
        return await decide(plan := Planned(name, old, old, revision))
    except (Misuse, Refused) as error:
        if error.code in LOG_IN_ERRORS:
            raise
        return evolve(plan, error=error)


@frozen
class Planner:
    """The decisions of one action; it remembers the records of other actions that it has read."""

    context: EditContext
    kind: ScheduleKind
    _actions: dict[str, ScheduleAction | None] = Factory(dict)

    async def update(
        self, plan: Planned, change: Change, revision: int | None, *, next_period: bool
    ) -> Planned:
        """Decide a creation, edit or removal; it may pause a schedule, but ends no stop."""
        if revision not in (None, plan.revision):
            raise ScheduleChanged(plan.name, plan.revision)
        old, warnings = plan.before, list[str]()
        if (new := change(old)) is None:
            return evolve(plan, after=None, what="remove")
        check_schedule(new)
        if new.name != plan.name:
            raise Misuse(f"schedule {plan.name!r} cannot be renamed", ErrorCode.INVALID_OPTION)
        last, history = old, () if old else await self._history(plan)
        if history and history[-1].edit.what == "remove":  # and not the undo of its creation
            warnings.append(f"{_did(history[-1], 'removed')}; this brings it back")
            last = last_schedule(history)
        if last is not None:
            if last.paused and not new.paused:
                warnings.append("it stays paused until it is resumed")
            new = replace(stops.with_stops_of(new, last), paused=last.paused or new.paused)
        new = await self.context.as_stored(old, new, next_period=next_period)
        await self.context.check_storable(old, new, warnings.append)
        repeats = bool(warnings and await self.context.repeat(old, new))
        return evolve(plan, after=new, warnings=tuple(warnings), repeats=repeats)

    async def act(
        self, plan: Planned, action: ManyAction, until: Day | None, *, is_alone: bool
    ) -> Planned:
        """Decide a pause, resumption, skip, removal or run."""
        old, now = there(plan.before, plan.name), self.context.timer.now_unix_ms()
        plan = evolve(plan, what=action)
        match action:
            case "pause":
                warnings = switches.longer_pause(old, until, now)
                return evolve(plan, after=switches.pausing(old, until, now), warnings=warnings)
            case "resume":
                pauses = [] if is_alone else await self._pauses(await self._history(plan))
                if len({await self._selection(each) for each in pauses}) > 1:
                    alone = next((each for each in pauses if not each.edit.action), pauses[0])
                    return evolve(plan, left=f"{_did(alone, 'paused')}; resume it by itself")
                return await self._waking(plan, old)
            case "skip":
                due = switches.due_to_skip(old, None, now)
                return evolve(plan, after=gaps.skipping(old, due, now))
            case "remove":
                return evolve(plan, after=None)
        return plan

    async def restore(self, plan: Planned, to: int | None, *, next_period: bool) -> Planned:
        """Decide the undo of one schedule's last edit, or its return to a version."""
        if not (history := await self._history(plan)):
            raise NothingToUndo(f"schedule {plan.name!r} was never edited")
        _, after = restored(history, to, plan.before)
        return await self._with_settings(plan, after, next_period=next_period)

    async def undo(self, plan: Planned, action: str, *, next_period: bool = False) -> Planned:
        """Decide how to take back what an action did to a schedule, but nothing done since."""
        history = await self._history(plan)
        if (at := _position(history, action)) is None:
            return plan
        made, was, present = history[at], history[at - 1].edit.schedule if at else None, plan.before
        if present is None and made.edit.schedule is not None:
            return evolve(plan, left=_did(history[-1], "removed")) if was else plan
        if made.edit.what not in ("pause", "resume", "skip", "unskip"):
            return await self._undo_edit(plan, history, at, next_period=next_period)
        if present is None or was is None:
            return plan
        if made.edit.what == "pause":
            return await self._undo_pause(plan, history, at, present, was)
        if made.edit.what == "resume":
            if later := [it for it in history[at + 1 :] if it.edit.what in ("pause", "resume")]:
                return evolve(plan, left=_did(later[-1], f"{later[-1].edit.what}d"))
            after = stops.with_pause_of(present, was, self.context.timer.now_unix_ms())
            return evolve(plan, after=after, what="pause") if after != present else plan
        return self._undo_skips(plan, history, at, present, was)

    async def roll_back(self, plan: Planned, action: str, since_revision: int) -> Planned:
        """Like `undo`, but also end the stops of an action that has not taken place as a whole."""
        history = await self._history(plan)
        at = _position(history, action)
        if at is None or history[at].revision <= since_revision:
            return plan
        if at < len(history) - 1:
            return await self.undo(plan, action)
        return evolve(plan, after=history[at - 1].edit.schedule if at else None, what="undo")

    async def _undo_edit(
        self, plan: Planned, history: Sequence[Version], at: int, *, next_period: bool
    ) -> Planned:
        was, present = history[at - 1].edit.schedule if at else None, plan.before
        made = history[at].edit.schedule
        edited = [
            each
            for before, each in pairwise(history[at:])
            if not stops.has_same_settings(before.edit.schedule, each.edit.schedule)
        ]
        if stops.has_same_settings(was, present):
            return plan
        if stops.has_same_settings(made, present) and (present or not edited):
            after = was and stops.with_stops_of(was, present or last_schedule(history) or was)
        elif not (was and made and present and (after := self._merged(made, present, was))):
            return evolve(plan, left=_did((edited or history)[-1], "edited"))
        return await self._with_settings(plan, after, next_period=next_period)

    def _merged(self, made: Schedule, present: Schedule, was: Schedule) -> Schedule | None:
        """Return a schedule without one edit; None if a later one has changed the same setting."""
        base, ours, theirs = (
            self.kind.fields(stops.with_stops_of(each, present)) for each in (made, present, was)
        )
        fields, conflicts = merge(base, ours, theirs, self.kind.groups(ours, theirs))
        try:
            return None if conflicts else self.kind.build(present.name, fields)
        except Misuse:  # each side is valid, but their changes contradict each other
            return None

    async def _with_settings(
        self, plan: Planned, after: Schedule | None, *, next_period: bool
    ) -> Planned:
        if after is None:
            return evolve(plan, after=None, what="undo")
        after = await self.context.without_repeat(plan.before, after) if next_period else after
        warnings = await self.context.warnings(plan.before, after)
        repeats = bool(warnings and await self.context.repeat(plan.before, after))
        return evolve(plan, after=after, what="undo", warnings=tuple(warnings), repeats=repeats)

    async def _waking(self, plan: Planned, old: Schedule) -> Planned:
        """Return the plan to resume a schedule, with a warning of what that starts at once."""
        now, count = self.context.timer.now_unix_ms(), 0
        kv = only(await self.context.client.get(self.context.places.state(plan.name)))
        if stops.is_paused(old, now) and kv and (state := decode_state(kv.value, old.rule)):
            count = count_owed(state)
            if old.overlap is Overlap.QUEUE_ALL:
                count += count_dues(old.rule, state.settled_unix_ms, now)
        warnings = (f"the due times that have waited run now: {count}",) if count else ()
        return evolve(plan, after=stops.resumed(old, now), what="resume", warnings=warnings)

    async def _undo_pause(
        self, plan: Planned, history: Sequence[Version], at: int, present: Schedule, was: Schedule
    ) -> Planned:
        made, now = history[at], self.context.timer.now_unix_ms()
        if made not in pauses_in_force(history, now):
            return plan
        others = [each for each in await self._pauses(history) if each != made]
        if not others:
            return await self._waking(plan, present)
        after = stops.with_pause_of(present, was, now)
        if others[-1].number > made.number or after == present:
            return evolve(plan, left=_did(others[-1], "paused"))
        return evolve(plan, after=after, what="resume")  # the earlier pause had been shorter

    def _undo_skips(
        self, plan: Planned, history: Sequence[Version], at: int, present: Schedule, was: Schedule
    ) -> Planned:
        made, now = history[at].edit, self.context.timer.now_unix_ms()
        for before, each in pairwise(history[at:]):
            what = each.edit.what
            if what == "unskip" or (what == "skip" and is_repetition(before, each)):
                return evolve(plan, left=_did(each, "changed the skips of"))
        old, new = gaps.gaps_of(was.rule), gaps.gaps_of(there(made.schedule, plan.name).rule)
        if made.what == "skip":
            after = gaps.ending(present, "skip", now, only={*new} - {*old})
        else:
            after = present
            for gap in (each for each in old if each not in new and each.last_unix_ms > now):
                coming = replace(gap, first_unix_ms=max(gap.first_unix_ms, now + 1))
                after = gaps.adding(after, coming, now)
        what = "unskip" if made.what == "skip" else "skip"
        return evolve(plan, after=after, what=what) if after != present else plan

    async def _history(self, plan: Planned) -> tuple[Version, ...]:
        return await read_history(self.context.client, self.context.places, plan.name)

    async def _pauses(self, history: Sequence[Version]) -> list[Version]:
        """Return the pauses that hold a schedule, without those of actions that were undone."""
        found = []
        for each in pauses_in_force(history, self.context.timer.now_unix_ms()):
            action = await self._action(each)
            if not (action and action.what == "pause" and action.undone_by):
                found.append(each)
        return found

    async def _selection(self, pause: Version) -> str:
        """Return what is the same for the pauses of one campaign, also if it was paused twice."""
        action = await self._action(pause)
        return action.selection if action else pause.edit.action

    async def _action(self, version: Version) -> ScheduleAction | None:
        if (wanted := version.edit.action) and wanted not in self._actions:
            self._actions[wanted] = await find_action(
                self.context.client, self.context.places, wanted
            )
        return self._actions.get(wanted)


def _position(history: Sequence[Version], action: str) -> int | None:
    return next((at for at, each in enumerate(history) if each.edit.action == action), None)


def _did(version: Version, verb: str) -> str:
    edit = version.edit
    return f"{edit.by or edit.user or 'somebody'} has {verb} it" + (edit.why and f" ({edit.why})")
