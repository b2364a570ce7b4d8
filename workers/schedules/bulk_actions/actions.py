"""Carries out actions on one or many schedules. A bulk action has a record and one undo.

Thousands of schedules do not fit into one transaction, so each has its own. An all-or-nothing
action is validated first. If it still fails, its process rolls it back, or the steward does if that
process has died.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from sys import maxsize
from typing import get_args

from attrs import Factory, evolve, frozen
from msgspec.structs import replace

from coord.errors import CoordError, MaybeDone, Misuse, NotDone, Refused
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.errors import NothingToUndo
from coord.workers.jobs.activity import NAMES_MAX, ActivityLog, AffectedRuns
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.operations.receipts import Receipts
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.reconcile.reconciler import Reconciler
from coord.workers.schedules.bulk_actions.abandoned_actions import settle, settle_abandoned
from coord.workers.schedules.bulk_actions.action_plans import (
    LOG_IN_ERRORS,
    Decision,
    ManyAction,
    Planned,
    Planner,
    plan_schedule,
    require_revisions,
)
from coord.workers.schedules.bulk_actions.action_records import (
    OpenAction,
    ScheduleAction,
    build_store_record_op,
    read_action,
    read_names,
    selection_of,
)
from coord.workers.schedules.bulk_actions.action_work import ActionWork, Confirmed, Progress
from coord.workers.schedules.checks import as_editor, not_permitted
from coord.workers.schedules.edits.edits import (
    OLD_RUNS,
    Change,
    EditAuthor,
    EditContext,
    report_warnings,
)
from coord.workers.schedules.edits.repeated_sends import due_of_single_push
from coord.workers.schedules.manual_runs.run_arguments import Day
from coord.workers.schedules.stop_runs import stop_or_report_runs, stop_runs
from coord.workers.timetable.intervals import read_fired

SCHEDULES_MAX = 50_000
NO_RECORD = "the action was not recorded, so it has no bulk undo: run `coord role renew`"


@frozen
class ActionResult:
    """The result of a bulk action.

    Attributes:
        id: the ID for `undo_action`; "" if there is no record, as when nothing has changed.
        done: the schedules that are now as requested.
        left: the schedules that were left unchanged, each with the reason.
        failed: the schedules for which the action failed, each with the error.
        warnings: messages for the user, for example about runs that are still unfinished.
    """

    id: str = ""
    done: tuple[str, ...] = ()
    left: Mapping[str, str] = Factory(dict)
    failed: Mapping[str, CoordError] = Factory(dict)
    warnings: tuple[str, ...] = ()


@frozen
class Actions:
    """Carries out actions for one author; `ScheduleStore` documents their guarantees.

    For an action on occurrences, `affected_runs` tells the activity log what it has done to the
    schedules that have changed. `confirmed` is as in `ActionWork`.
    With `stops_corrected_runs` off, `stop` concerns only paused and
    removed schedules.
    """

    context: EditContext
    planner: Planner
    activity: ActivityLog
    author: EditAuthor
    affected_runs: Callable[[Sequence[str]], AffectedRuns | None] | None = None
    confirmed: Confirmed | None = None
    stops_corrected_runs: bool = True

    async def plan(self, names: Sequence[str], decide: Decision) -> list[Planned]:
        """Return what would happen to each schedule."""
        _check_count(names)
        plans = await with_each(names, lambda name: plan_schedule(self.context, name, decide))
        denied = await self.context.denied(
            [plan.name for plan in plans if plan.is_change or plan.what != "set"]
        )
        return [
            evolve(plan, error=not_permitted(plan.name)) if plan.name in denied else plan
            for plan in plans
        ]

    def build_update_decision(
        self, changes: Mapping[str, Change], *, next_period: bool | None
    ) -> Decision:
        """Return the function that plans each schedule's change for `update_many`."""
        return lambda plan: self.planner.update(plan, changes[plan.name], next_period=next_period)

    async def acting(
        self, action: ManyAction, names: Sequence[str], until: Day | None, key: str | None = None
    ) -> Decision:
        """Return the function that plans each schedule's change for `act_on_many`.

        A resume that is repeated with the same idempotency `key` ends the same pause as the first
        call.
        """
        if action not in get_args(ManyAction):
            detail = f"action {action!r:.100}: choose from {', '.join(get_args(ManyAction))}"
            raise Misuse(detail)
        if until is not None and action != "pause":
            raise Misuse("until needs the action pause")
        if action != "resume":
            return partial(self.planner.act, action=action, time=until)
        if len(names) == 1:
            return self.planner.resume
        _check_count(names)

        async def read_receipt_revision(name: str) -> int:
            with suppress(Misuse):  # the plan reports an invalid name
                scope = (await self._receipts(name, key or "", None)).scope
                if receipt := only(await self.context.client.get(scope, prefix=True, limit=1)):
                    return receipt.create_revision
            return maxsize

        first_call_revision = min(
            await with_each(names if key else (), read_receipt_revision), default=maxsize
        )
        return partial(
            self.planner.resume, actions=await self.planner.pause_of(names, first_call_revision)
        )

    async def apply_to_one(
        self,
        name: str,
        decide: Decision,
        revision: int | None = None,
        warn: Callable[[str], object] | None = None,
        *,
        stop: bool = False,
    ) -> int:
        """Change one schedule, and return its revision."""
        work = self._create_work(None)
        revision = await work.carry_out(
            self.context, name, require_revisions({name: revision}, decide)
        )
        report_warnings(name, work.plans[name].warnings, warn)
        await self._record_removals(work)
        stopped = self._select_runs_to_stop(work, [name], stop=stop)
        run_warnings = await self._stop_or_report_runs(work, stopped, stop=stop)
        report_warnings(name, run_warnings.get(name, ()), warn)
        return revision

    async def update(
        self, names: Sequence[str], decide: Decision, progress: Progress | None, *, stop: bool
    ) -> ActionResult:
        """Change all the named schedules, or none: a failure rolls back the earlier edits."""
        await settle_abandoned(self.context, self.planner)
        plans = {plan.name: plan for plan in await self.plan(names, decide)}
        for name, plan in plans.items():
            if plan.error is not None:
                plan.error.args = (f"{name}: {plan.error}; no schedule was changed",)
                raise plan.error
        names_to_edit = [
            name for name in names if plans[name].is_change or plans[name].source is not None
        ]
        if not names_to_edit:
            return ActionResult(done=tuple(names), warnings=_collect_warnings(plans))
        opened = await self._begin(names_to_edit, is_whole=True)
        work = self._create_work(opened, plans)
        try:
            await work.each(
                names_to_edit,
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
        work = await self._begin_work(names)
        return await self._try_each(work, names, decide, stop=stop, key=key, request=request)

    async def unsettled(self) -> dict[str, str]:
        """Clean up abandoned actions; map schedules that may still roll back to their action."""
        await settle_abandoned(self.context, self.planner)
        client = self.context.client
        places = self.context.places
        marks, _ = await read_all(client, places.action_marks, prefix=True)
        # Each unsettled action has a mark, whose value is non-empty if it is all-or-nothing.
        atomic_actions = [
            key.removeprefix(places.action_marks).decode() for key in marks if marks[key].value
        ]
        return {
            name: action
            for action in atomic_actions
            for name in await read_names(client, places, action)
        }

    async def plan_undo(self, action: str, *, next_period: bool | None) -> list[Planned]:
        """Return what an undo would do to each schedule that it changes or leaves alone."""
        record, names = await self._read_undoable(action)
        if record.what == "run":
            return await self.plan([name for name in names if names[name]], _plan_stop_runs)
        decide = partial(self.planner.undo, action=action, next_period=next_period)
        return [
            plan
            for plan in await self.plan([*names], decide)
            if plan.is_change or plan.left or plan.until_unix_ms
        ]

    async def undo(self, action: str, *, next_period: bool | None, stop: bool) -> ActionResult:
        """Revert a bulk action, or stop its runs if it started runs."""
        record, names = await self._read_undoable(action)
        if (await self.context.client.get(self.context.places.action_mark(action))).kvs:
            await settle_abandoned(self.context, self.planner)
            if (
                await read_action(self.context.client, self.context.places, action)
            ).state == "rolled back":
                return ActionResult(done=(*names,))
        if record.what == "run":
            return await self._undo_runs(
                record, {name: run_id for name, run_id in names.items() if run_id}
            )
        opened = await self._begin([*names], undoes=action)
        work = self._create_work(opened)
        decide = partial(self.planner.undo, action=action, next_period=next_period)
        result = await self._try_each(work, [*names], decide, stop=stop)
        if not result.failed:
            await self._record_undo(record, opened.record.id)
        return evolve(result, done=tuple(name for name in result.done if name in work.changed))

    @property
    def _job_space(self) -> JobSpace:
        return self.context.job_space

    def _create_work(
        self, opened: OpenAction | None, plans: Mapping[str, Planned] | None = None
    ) -> ActionWork:
        context = evolve(self.context, action=opened.record.id if opened else "")
        return ActionWork(context, self.author, opened, dict(plans or {}), self.confirmed)

    async def _begin(
        self, names: Sequence[str], *, is_whole: bool = False, undoes: str = ""
    ) -> OpenAction:
        """Store the record of a new action; `is_whole` makes it all-or-nothing.

        A role that is limited to some schedules stores the record under one of their names.
        """
        author = await self.context.with_user(self.author)
        record = ScheduleAction(
            what=author.what,
            state="running",
            names=tuple(names[:NAMES_MAX]),
            count=len(names),
            selection=selection_of(names),
            by=author.by,
            user=author.user,
            why=author.why,
            at_unix_ms=self.context.timer.now_unix_ms(),
            undoes=undoes,
        )
        with if_permitted():
            return await OpenAction.begin(self._job_space, record, names, "", is_whole=is_whole)
        denied = await self.context.denied(names)
        permitted_name = next((name for name in names if name not in denied), "".join(names[:1]))
        with as_editor(permitted_name):
            return await OpenAction.begin(
                self._job_space, record, names, f"@{permitted_name}:", is_whole=is_whole
            )

    async def _begin_work(self, names: Sequence[str]) -> ActionWork:
        """Begin an action, without a record if the role forbids one, so that pausing works."""
        _check_count(names)
        with if_permitted():
            return self._create_work(await self._begin(names))
        return self._create_work(None)

    async def _receipts(self, name: str, key: str, request: object) -> Receipts:
        """Return the receipts that make this action idempotent for one schedule."""
        owner = await user_of(self.context.client), f"{self.author.what} many", key
        return Receipts.of(self._job_space, self.context.places.receipts_of(name), owner, request)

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
        """Apply `decide` to each schedule, collect the failures, and finish the action.

        With an idempotency `key`, schedules that an earlier call has changed are skipped.
        """
        places = self.context.places
        action_kind = self.author.what
        failed: dict[str, CoordError] = {}

        async def step(name: str) -> None:
            try:
                if key is None:
                    await work.carry_out(work.context, name, decide)
                    return
                await (await self._receipts(name, key, request)).once(
                    places.fired_runs(name) if action_kind == "run" else places.history(name),
                    lambda client: work.carry_out(work.context.through(client), name, decide),
                )
            except CoordError as error:
                if error.code in LOG_IN_ERRORS:
                    raise
                failed[name] = error
                if isinstance(error, MaybeDone):
                    work.changed.add(name)

        with _raise_maybe_done_if_changed(work):
            await work.each(names, step)
            if work.opened and work.started:
                await work.opened.put_names({name: work.started.get(name, "") for name in names})
        return await self._end(
            work, names, {name: failed[name] for name in names if name in failed}, stop=stop
        )

    async def _end(
        self, work: ActionWork, names: Sequence[str], failed: dict[str, CoordError], *, stop: bool
    ) -> ActionResult:
        """Close the record, log the action, and stop or report the runs that are unwanted."""
        author = self.author
        plans = work.plans
        changed = [name for name in names if name in work.changed]
        if author.what == "import":  # it also records rows whose schedules stay as they are
            changed = [name for name in changed if plans[name].is_change] or changed
        if work.opened:
            with _raise_maybe_done_if_changed(work):
                await work.opened.end(changed)
        action = work.context.action if changed else ""
        if changed:
            runs = self.affected_runs(changed) if self.affected_runs else None
            await self.activity.record_many(
                author.what, "schedule", changed, author.why, author.by, action, runs
            )
        await self._record_removals(work)
        reasons_unchanged = {
            name: plans[name].left for name in names if name in plans and plans[name].left
        }
        done_names = tuple(
            name for name in names if name not in failed and name not in reasons_unchanged
        )
        stopped = self._select_runs_to_stop(work, done_names, stop=stop)
        warnings = [
            warning
            for warning in _collect_warnings(plans)
            if not (stop and self.stops_corrected_runs and warning.endswith(OLD_RUNS))
        ]
        try:
            run_warnings = await self._stop_or_report_runs(work, stopped, stop=stop)
            warnings += [f"{name}: {text}" for name in run_warnings for text in run_warnings[name]]
        except MaybeDone as error:
            failed |= dict.fromkeys(stopped, error)
        if changed and not action:
            warnings.append(NO_RECORD)
        return ActionResult(action, done_names, reasons_unchanged, failed, tuple(warnings))

    async def _record_removals(self, work: ActionWork) -> None:
        """Record the removal of schedules in their declarations, if they have any."""
        removed_names = [
            name for name, plan in work.plans.items() if name in work.changed and not plan.after
        ]
        reconciler = Reconciler(self.context.client, self.context.places.space, self.activity)
        await with_each(
            removed_names, lambda name: reconciler.replaced("schedule", name, self.author.by)
        )

    async def _stop_or_report_runs(
        self, work: ActionWork, stopped: Mapping[str, int], *, stop: bool
    ) -> dict[str, list[str]]:
        removed_pushes = [
            name
            for name, plan in work.plans.items()
            if name in stopped
            and plan.before
            and not plan.after
            and due_of_single_push(plan.before)
        ]
        return await stop_or_report_runs(
            self.context, stopped, self.author.by, stop=stop, removed_pushes=removed_pushes
        )

    def _select_runs_to_stop(
        self, work: ActionWork, done: Sequence[str], *, stop: bool
    ) -> dict[str, int]:
        """Return the schedules whose unfinished runs are no longer wanted.

        A paused or removed schedule maps to 0. With `stop`, a corrected schedule maps to the
        revision of its edit. Without `stop`, the plan of a correction has its own warning.
        """
        if self.author.what in ("pause", "remove"):
            return dict.fromkeys(done, 0)
        now_unix_ms = self.context.timer.now_unix_ms()
        revisions: dict[str, int] = {}
        for plan in (work.plans[name] for name in done if name in work.changed):
            if plan.stops_it(now_unix_ms):
                revisions[plan.name] = 0
            elif stop and self.stops_corrected_runs and plan.before and plan.after:
                is_correction = plan.what == "undo" or not plan.before.starts_the_same(plan.after)
                if is_correction:
                    revisions[plan.name] = work.revisions.get(plan.name, 0)
        return revisions

    async def _roll_back(self, opened: OpenAction, cause: Exception) -> None:
        """Revert the edits of a failed action; raise MaybeDone if some may remain."""
        failure_text = f"{cause}; some schedules were changed"
        try:
            # This comes first, so that an edit still in flight cannot commit after the rollback.
            await opened.give_up()
            is_done = await settle(self.context, self.planner, opened.record.id, opened.revision)
        except CoordError as error:
            raise MaybeDone(f"{failure_text}, and the steward will roll them back") from error
        if not is_done:
            raise MaybeDone(f"{failure_text}; undo the action {opened.record.id}") from cause

    async def _read_undoable(self, action: str) -> tuple[ScheduleAction, dict[str, str]]:
        """Return an action's record and schedules; raise if it is running or already undone."""
        client = self.context.client
        places = self.context.places
        record = await read_action(client, places, action)
        if record.undone_by or record.state == "rolled back":
            raise NothingToUndo(f"action {action} has already been undone")
        if (await client.get(places.live_action(action))).kvs:
            raise Refused(
                f"action {action} has not ended; nothing was undone. Try again when the action "
                "has finished"
            )
        return record, await read_names(client, places, action)

    async def _undo_runs(self, record: ScheduleAction, run_ids: Mapping[str, str]) -> ActionResult:
        """Stop the runs that a bulk "run" has started, given their IDs by schedule."""
        job_space = self._job_space
        numbers = dict[str, int]()

        async def find_run_number(name: str) -> None:
            runs = await read_fired(job_space.client, job_space.places, name)
            numbers.update((name, run.number) for run in runs if run.job_id == run_ids[name])

        await with_each([*run_ids], find_run_number)
        stopped = await stop_runs(self.context, numbers, self.author.by)
        stopped_names = tuple(name for name in run_ids if name in stopped)
        if stopped_names:
            await self.activity.record_many(
                "stop runs", "schedule", stopped_names, by=self.author.by
            )
        await self._record_undo(record, record.id)
        reasons_unchanged = {name: "its run has ended" for name in run_ids if name not in stopped}
        warnings = (f"{name}: {text}" for name in stopped_names if (text := stopped[name].warning))
        return ActionResult(done=stopped_names, left=reasons_unchanged, warnings=tuple(warnings))

    async def _record_undo(self, record: ScheduleAction, by_action: str) -> None:
        async def write() -> None:
            put = await build_store_record_op(self._job_space, replace(record, undone_by=by_action))
            with if_permitted():  # a role for some schedules leaves the records of others alone
                await self.context.client.txn(success=[put])

        await self._job_space.leases.retrying(write)


@contextmanager
def _raise_maybe_done_if_changed(work: ActionWork) -> Iterator[None]:
    """Turn NotDone into MaybeDone once the action has changed a schedule."""
    try:
        yield
    except NotDone as error:
        if work.changed:
            raise MaybeDone(f"{error}; `coord schedule actions` shows how far it got") from error
        raise


async def _plan_stop_runs(plan: Planned) -> Planned:
    return evolve(plan, what="stop runs")


def _collect_warnings(plans: Mapping[str, Planned]) -> tuple[str, ...]:
    return tuple(f"{name}: {text}" for name in sorted(plans) for text in plans[name].warnings)


def _check_count(names: Sequence[str]) -> None:
    if len(names) > SCHEDULES_MAX:
        detail = f"{len(names)} schedules; one action takes at most {SCHEDULES_MAX}"
        raise Misuse(detail)
