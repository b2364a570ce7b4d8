"""Actions on many schedules: each has one record, and one undo.

No transaction holds thousands of schedules, so each is edited by its own. An action that must take
place as a whole is checked first, and rolled back if it fails all the same: by its process, or by
the steward if that has died.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import get_args

from attrs import Factory, evolve, frozen
from msgspec.structs import replace

from coord.errors import CoordError, ErrorCode, MaybeDone, Misuse, NotDone, Refused
from coord.workers.errors import NothingToUndo
from coord.workers.interfaces import user_of
from coord.workers.jobs.activity import NAMES_MAX, ActivityLog
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.operations.receipts import Receipts
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site
from coord.workers.reconcile.reconciler import Reconciler
from coord.workers.schedules.changes.edits import Change, EditAuthor, EditContext
from coord.workers.schedules.changes.manual_runs import Day, site_of
from coord.workers.schedules.changes.under_way import after_stopping, stop_runs
from coord.workers.schedules.many.abandoned_actions import settle
from coord.workers.schedules.many.action_plans import (
    LOG_IN_ERRORS,
    Decision,
    ManyAction,
    Planned,
    Planner,
    planned,
)
from coord.workers.schedules.many.action_records import (
    OpenAction,
    ScheduleAction,
    read_action,
    read_names,
    selection_of,
    storing,
)
from coord.workers.schedules.many.action_work import ActionWork, Progress
from coord.workers.timetable.intervals import read_fired

SCHEDULES_MAX = 50_000
NO_RECORD = "it has no record, and so no undo as a whole: run `coord role renew`"


@frozen
class ActionResult:
    """What an action on many has done.

    Attributes:
        id: the id for `undo_action`; "" if there is no record, as when nothing has changed.
        done: the schedules that are now as it has asked.
        left: those that it has left alone, each with the reason.
        failed: those for which it has failed, each with the error.
        warnings: for people, such as the runs that are still under way.
    """

    id: str = ""
    done: tuple[str, ...] = ()
    left: Mapping[str, str] = Factory(dict)
    failed: Mapping[str, CoordError] = Factory(dict)
    warnings: tuple[str, ...] = ()


@frozen
class Actions:
    """Carries out actions on many; see the methods of `ScheduleStore` for the contracts."""

    context: EditContext
    planner: Planner
    activity: ActivityLog
    signed: EditAuthor

    async def plan(self, names: Sequence[str], decide: Decision) -> list[Planned]:
        """Return what would happen to each schedule."""
        _check_count(names)
        return await with_each(names, lambda name: planned(self.context, name, decide))

    def updating(
        self, changes: Mapping[str, Change], revisions: Mapping[str, int], *, next_period: bool
    ) -> Decision:
        """Return the decision of `update_many`."""
        return lambda it: self.planner.update(
            it, changes[it.name], revisions.get(it.name), next_period=next_period
        )

    def acting(self, action: ManyAction, names: Sequence[str], until: Day | None) -> Decision:
        """Return the decision of `act_on_many`."""
        if action not in get_args(ManyAction):
            detail = f"action {action!r:.100}: one of {', '.join(get_args(ManyAction))}"
            raise Misuse(detail, ErrorCode.INVALID_OPTION)
        if until is not None and action != "pause":
            raise Misuse("until needs the action pause", ErrorCode.INVALID_OPTION)
        return partial(self.planner.act, action=action, until=until, is_alone=len(names) == 1)

    async def update(
        self, names: Sequence[str], decide: Decision, progress: Progress | None, *, stop: bool
    ) -> ActionResult:
        """Change all of some schedules, or none."""
        plans = {each.name: each for each in await self.plan(names, decide)}
        for name, plan in plans.items():
            if plan.error is not None:
                plan.error.args = (f"{name}: {plan.error}; no schedule was changed",)
                raise plan.error
        if not (wanted := [name for name in names if plans[name].is_change]):
            return ActionResult(done=tuple(names), warnings=_warnings(plans))
        work = self._work(opened := await self._begin(wanted, is_whole=True), plans)
        try:
            await work.each(
                wanted,
                lambda name: work.carry_out(work.context, name, decide, plans[name]),
                progress,
            )
        except Exception as error:
            await self._roll_back(opened, error)
            raise
        return await self._end(work, names, {}, stop=stop)

    async def act(
        self,
        names: Sequence[str],
        decide: Decision,
        *,
        stop: bool,
        key: str | None,
        request: object,
    ) -> ActionResult:
        """Change each of some schedules; a failure for one does not stop the others."""
        work = await self._work_if_possible(names)
        return await self._try_each(work, names, decide, stop=stop, key=key, request=request)

    async def plan_undo(self, action: str, *, next_period: bool) -> list[Planned]:
        """Return what an undo would do to each schedule that it changes or leaves alone."""
        record, names = await self._undoable(action)
        if record.what == "run":
            return await self.plan([name for name in names if names[name]], _stopping)
        decide = partial(self.planner.undo, action=action, next_period=next_period)
        return [it for it in await self.plan([*names], decide) if it.is_change or it.left]

    async def undo(self, action: str, *, next_period: bool, stop: bool) -> ActionResult:
        """Take an action back."""
        record, names = await self._undoable(action)
        if record.what == "run":
            return await self._undo_runs(record, {name: it for name, it in names.items() if it})
        work = self._work(opened := await self._begin([*names], undoes=action))
        decide = partial(self.planner.undo, action=action, next_period=next_period)
        result = await self._try_each(work, [*names], decide, stop=stop)
        if not result.failed:
            await self._note_undone(record, opened.record.id)
        return evolve(result, done=tuple(name for name in result.done if name in work.changed))

    @property
    def _site(self) -> Site:
        return site_of(self.context)

    def _work(
        self, opened: OpenAction | None, plans: Mapping[str, Planned] | None = None
    ) -> ActionWork:
        context = evolve(self.context, action=opened.record.id if opened else "")
        return ActionWork(context, self.signed, opened, dict(plans or {}))

    async def _begin(
        self, names: Sequence[str], *, is_whole: bool = False, undoes: str = ""
    ) -> OpenAction:
        signed = await self.context.with_user(self.signed)
        record = ScheduleAction(
            signed.what, "running", tuple(names[:NAMES_MAX]), len(names), selection_of(names),
            signed.by, signed.user, signed.why, self.context.timer.now_unix_ms(), undoes=undoes,
        )  # fmt: skip
        return await OpenAction.begin(self._site, record, names, is_whole=is_whole)

    async def _work_if_possible(self, names: Sequence[str]) -> ActionWork:
        """Begin with a record; an older role must not prevent a pause."""
        _check_count(names)
        with if_permitted():
            return self._work(await self._begin(names))
        return self._work(None)

    async def _try_each(
        self,
        work: ActionWork,
        names: Sequence[str],
        decide: Decision,
        *,
        stop: bool,
        key: str | None = None,
        request: object = None,
    ) -> ActionResult:
        at, site, what = self.context.places, self._site, self.signed.what
        owner = None if key is None else (await user_of(site.client), f"{what} many", key)
        failed: dict[str, CoordError] = {}

        async def step(name: str) -> None:
            try:
                if not owner:
                    await work.carry_out(work.context, name, decide)
                    return
                await Receipts.of(site, at.receipts_of(name), owner, request).once(
                    at.firings(name) if what == "run" else at.history(name),
                    lambda client: work.carry_out(
                        evolve(work.context, client=client), name, decide
                    ),
                )
            except CoordError as error:
                if error.code in LOG_IN_ERRORS:
                    raise
                failed[name] = error
                if isinstance(error, MaybeDone):
                    work.changed.add(name)

        with _maybe_done(work):
            await work.each(names, step)
            if work.opened and work.started:
                await work.opened.put_names({name: work.started.get(name, "") for name in names})
        return await self._end(
            work, names, {it: failed[it] for it in names if it in failed}, stop=stop
        )

    async def _end(
        self, work: ActionWork, names: Sequence[str], failed: dict[str, CoordError], *, stop: bool
    ) -> ActionResult:
        """Close the record, log the action, and see to the runs of what it has stopped."""
        signed, plans = self.signed, work.plans
        changed = [name for name in names if name in work.changed]
        if work.opened:
            with _maybe_done(work):
                await work.opened.end(changed)
        action = work.context.action if changed else ""
        if changed:
            await self.activity.record_many(
                signed.what, "schedule", changed, signed.why, signed.by, action
            )
        gone = [name for name in changed if name in plans and plans[name].after is None]
        reconciler = Reconciler(self.context.client, self.context.places.space, self.activity)
        await with_each(gone, lambda name: reconciler.replaced("schedule", name, signed.by))
        left = {name: plans[name].left for name in names if name in plans and plans[name].left}
        done = tuple(name for name in names if name not in failed and name not in left)
        now_unix_ms, warnings = self.context.timer.now_unix_ms(), [*_warnings(plans)]
        stopped = [
            name
            for name in done
            if signed.what in ("pause", "remove")
            or (name in work.changed and plans[name].stops_it(now_unix_ms))
            or (name in work.changed and plans[name].what == "undo" and plans[name].before)
        ]
        try:
            told = await after_stopping(self.context, stopped, signed.by, stop=stop)
            warnings += [f"{name}: {text}" for name in told for text in told[name]]
        except MaybeDone as error:
            failed |= dict.fromkeys(stopped, error)
        if changed and not action:
            warnings.append(NO_RECORD)
        return ActionResult(action, done, left, failed, tuple(warnings))

    async def _roll_back(self, opened: OpenAction, cause: Exception) -> None:
        partly = f"{cause}; some schedules were changed"
        try:
            await opened.give_up()
            is_done = await settle(self.context, self.planner, opened.record.id, opened.revision)
        except CoordError as error:
            raise MaybeDone(f"{partly}, and the steward will set them back") from error
        if not is_done:
            raise MaybeDone(f"{partly}; undo the action {opened.record.id}") from cause

    async def _undoable(self, action: str) -> tuple[ScheduleAction, dict[str, str]]:
        client, at = self.context.client, self.context.places
        record = await read_action(client, at, action)
        if record.undone_by or record.state == "rolled back":
            raise NothingToUndo(f"action {action} has been taken back already")
        if (await client.get(at.living_action(action))).kvs:
            raise Refused(f"action {action} has not ended; nothing was undone")
        return record, await read_names(client, at, action)

    async def _undo_runs(self, record: ScheduleAction, started: Mapping[str, str]) -> ActionResult:
        site, numbers = self._site, dict[str, int]()

        async def find(name: str) -> None:
            fired = await read_fired(site.client, site.places, name)
            numbers.update((name, it.number) for it in fired if it.job_id == started[name])

        await with_each([*started], find)
        stopped = await stop_runs(self.context, numbers, self.signed.by)
        done = tuple(name for name in started if name in stopped)
        if done:
            await self.activity.record_many("stop runs", "schedule", done, by=self.signed.by)
        await self._note_undone(record, record.id)
        left = {name: "its run has ended" for name in started if name not in stopped}
        warnings = (f"{name}: {text}" for name in done if (text := stopped[name].warning))
        return ActionResult(done=done, left=left, warnings=tuple(warnings))

    async def _note_undone(self, record: ScheduleAction, by_action: str) -> None:
        put = await storing(self._site, replace(record, undone_by=by_action))
        await self.context.client.txn(success=[put])


@contextmanager
def _maybe_done(work: ActionWork) -> Iterator[None]:
    """Keep an error from saying that an action had no effect, once it has had one."""
    try:
        yield
    except NotDone as error:
        if work.changed:
            raise MaybeDone(f"{error}; `coord schedule actions` shows how far it got") from error
        raise


async def _stopping(plan: Planned) -> Planned:
    return evolve(plan, what="stop runs")


def _warnings(plans: Mapping[str, Planned]) -> tuple[str, ...]:
    return tuple(f"{name}: {text}" for name in sorted(plans) for text in plans[name].warnings)


def _check_count(names: Sequence[str]) -> None:
    if len(names) > SCHEDULES_MAX:
        detail = f"{len(names)} schedules; one action takes at most {SCHEDULES_MAX}"
        raise Misuse(detail, ErrorCode.INVALID_OPTION)
