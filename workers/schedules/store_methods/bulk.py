"""Bulk actions on schedules, including spreadsheet imports and exports."""

from collections.abc import AsyncGenerator, Collection, Iterable, Mapping, Sequence

from attrs import evolve

from coord.workers.jobs.operations.receipts import check_key
from coord.workers.schedules.bulk_actions.action_plans import ManyAction, Planned, require_revisions
from coord.workers.schedules.bulk_actions.action_records import ScheduleAction, newest_actions
from coord.workers.schedules.bulk_actions.action_work import Confirmed, Progress
from coord.workers.schedules.bulk_actions.actions import ActionResult
from coord.workers.schedules.edits.edits import Change
from coord.workers.schedules.manual_runs.run_arguments import Day
from coord.workers.schedules.queries.listing import (
    Search,
    find_all,
)
from coord.workers.schedules.schedule import (
    Schedule,
)
from coord.workers.schedules.sheets.cells import DateOrder
from coord.workers.schedules.sheets.changes import (
    ChangePlan,
    ImportOptions,
    SheetPlanner,
    origin_of,
)
from coord.workers.schedules.sheets.csv_file import Separator
from coord.workers.schedules.sheets.export import export_schedules
from coord.workers.schedules.sheets.imported_rows import Choice
from coord.workers.schedules.sheets.matching import LayoutChoice
from coord.workers.schedules.sheets.overwritten_edits import PROGRAM, Importer
from coord.workers.schedules.sheets.workbook import WorkbookReader, read_workbook
from coord.workers.schedules.store_methods.reads import ScheduleReads


class BulkActions(ScheduleReads):
    """The part of `ScheduleStore` that acts on many schedules at once.

    Each bulk action is recorded under an ID, with which it can be undone. The methods build a
    function, `decide`, that plans the change of one schedule. The `plan_*` methods only return
    what would change.
    """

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
        _confirmed: Confirmed | None = None,
    ) -> ActionResult:
        """Pause, resume, skip, remove or run many schedules, as one action with one undo.

        A failure for one schedule does not stop the others.

        A schedule can have several pauses. Resuming several schedules ends only one pause: the one
        that best matches the names, or else the newest. A schedule that also has another pause
        stays paused, and is listed in the result's `left`.

        Args:
            action: "pause", "resume", "skip", "remove" or "run".
            names: up to 50,000 schedules.
            until, stop_runs, by, why: as for `pause`.
            idempotency_key: if you repeat the call with this key within 24 hours, it skips the
                schedules that it has already changed.

        Raises:
            Misuse: the action is unknown, there are too many names, or `until` is not for a pause.
        """
        actions = evolve(self._actions(action, by, why), confirmed=_confirmed)
        schedule_names = _unique_names(names)
        key = None if idempotency_key is None else check_key(idempotency_key)
        decide = await actions.acting(action, schedule_names, until, key)
        request = (str(until), why)
        return await actions.act(schedule_names, decide, stop=stop_runs, key=key, request=request)

    async def plan_action(
        self, action: ManyAction, names: Iterable[str], *, until: Day | None = None
    ) -> tuple[Planned, ...]:
        """Return what `act_on_many` would do to each schedule; nothing is changed."""
        actions = self._actions(action)
        schedule_names = _unique_names(names)
        return tuple(
            await actions.plan(schedule_names, await actions.acting(action, schedule_names, until))
        )

    async def update_many(
        self,
        changes: Mapping[str, Change],
        *,
        what: str = "edit",
        by: str = "",
        why: str = "",
        revisions: Mapping[str, int] | None = None,
        next_period: bool | None = None,
        stop_runs: bool = False,
        progress: Progress | None = None,
    ) -> ActionResult:
        """Create, change and remove many schedules, all or none, as one action with one undo.

        A change can pause a schedule, but cannot resume it or cancel a skip. All changes are first
        checked, and then made one by one. A changed schedule that becomes due waits until the
        action ends. After a failure or a crash, the changes that were made are rolled back.

        Args:
            changes: for up to 50,000 names, a function from the current schedule to the wanted
                one. It gets None if the schedule does not exist, and returns None to remove it. It
                is called again after a concurrent edit.
            what: the name of the action in its record, such as "import".
            by, why, next_period: as for `edit`.
            revisions: the expected revisions of some schedules, as from `plan_many`.
            stop_runs: also cancel the unfinished runs of each schedule that is paused or removed,
                or whose arguments change.
            progress: gets the number of schedules that are changed, and the total.

        Raises:
            Misuse, Refused, ScheduleChanged: for the first schedule that cannot be changed.
                Nothing is changed.
            MaybeDone: the connection was lost during the action; `actions` shows its outcome.
        """
        actions = self._actions(what, by, why)
        decide = require_revisions(
            revisions or {}, actions.build_update_decision(changes, next_period=next_period)
        )
        return await actions.update([*changes], decide, progress, stop=stop_runs)

    async def plan_many(
        self, changes: Mapping[str, Change], *, next_period: bool | None = None
    ) -> tuple[Planned, ...]:
        """Return what `update_many` would do to each schedule, or why it would fail."""
        actions = self._actions("edit")
        decide = actions.build_update_decision(changes, next_period=next_period)
        return tuple(await actions.plan([*changes], decide))

    async def actions(self) -> AsyncGenerator[ScheduleAction]:
        """Yield the bulk actions of the last 30 days, newest first."""
        for action in await newest_actions(self.client, self.places):
            yield action

    async def undo_action(
        self,
        action: str,
        *,
        by: str = "",
        why: str = "",
        next_period: bool | None = None,
        stop_runs: bool = False,
        _confirmed: Confirmed | None = None,
    ) -> ActionResult:
        """Revert the bulk action with this ID, and keep all changes that were made since.

        A schedule is left alone if somebody has since changed the same setting, or has paused it
        too. A pause or skip ends only if you undo that pause or skip. Undoing "run" stops its
        unfinished runs. Any other undo is recorded as a new action. If an undo fails for some
        schedules, repeat it.

        The arguments are as for `update_many`; `stop_runs` also applies to reverted schedules.

        Raises:
            NothingToUndo: there is no such action, or it was already undone.
            Refused: it has not ended.
        """
        actions = evolve(
            self._actions("undo", by, why, await self._catalog()), confirmed=_confirmed
        )
        return await actions.undo(action, next_period=next_period, stop=stop_runs)

    async def plan_undo(
        self, action: str, *, next_period: bool | None = None
    ) -> tuple[Planned, ...]:
        """Return what `undo_action` would change or leave alone; nothing is changed."""
        actions = self._actions("undo", catalog=await self._catalog())
        return tuple(await actions.plan_undo(action, next_period=next_period))

    async def export_csv(
        self,
        text: str = "",
        *,
        paused: bool | None = None,
        failed: bool = False,
        separator: Separator = ",",
    ) -> bytes:
        """Return the schedules that `search` finds as a CSV file, whose import changes nothing.

        Pipelines are omitted, and secret and encoded values are "(hidden)". With the separator
        ";", numbers have a decimal comma.
        """
        matches = await find_all(self.job_space, Search(text, paused, failed))
        catalog = await self._catalog()
        origin = await origin_of(self._context)
        return await export_schedules(matches, catalog, separator, self.timer.now_unix_ms(), origin)

    async def plan_import(
        self,
        data: bytes,
        *,
        zone: str = "UTC",
        encoding: str = "",
        dates: DateOrder = "",
        sheet: str = "",
        job: str = "",
        columns: Mapping[str, str] | None = None,
        name_from: Iterable[str] | None = None,
        choices: Mapping[str, Choice] | None = None,
        overwrite: bool = False,
        source: str = "",
        remove: Iterable[str] = (),
        moves: bool | None = None,
        pairs: Mapping[int, str] | None = None,
        resume: Iterable[str] = (),
        everybody: Iterable[str] = (),
        partial: bool = False,
        by: str = "",
        next_period: bool | None = None,
        progress: Progress | None = None,
        _importer: Importer = PROGRAM,
        _read_workbook: WorkbookReader = read_workbook,
    ) -> ChangePlan:
        """Return what a CSV or .xlsx file would create and change; nothing is changed.

        Each row is compared with its last import, or with the export that its `revision` names.
        Only the settings that differ are changed. If somebody has edited the same setting since,
        the edit stays, and the row is listed in the plan's `conflicts`. If the process of an
        earlier import has died, that import is rolled back first.

        Args:
            data: the file, with up to 50,000 rows.
            zone: for new schedules whose rows name none.
            encoding: of a CSV file that is not in UTF-8, UTF-16 or UTF-32, such as "windows-1252".
            dates: "dmy" or "mdy"; needed if dates such as 01/02/2027 do not show their order.
            sheet: the tab of an .xlsx workbook; needed if several have schedules.
            job: the function of new rows that name none.
            columns: the column that each of the file's own headings stands for; "" ignores it.
            name_from: the headings of the cells that identify a row, if the file has no names.
                The source remembers this, `job`, `columns` and `dates` once the plan is applied.
            choices: "file" or "current" by name, for rows in `conflicts` and `kept_edits`.
            overwrite: let every row without a choice replace all edits and removals.
            source: a name for the file, which stays the same for all its versions. Each source owns
                its rows and pauses. All imports without a name count as one source.
            remove: the schedules to remove, from `absent` of an earlier plan. No other schedule is
                ever removed.
            moves: True accepts the plan's `pairs`, in which a changed row without a name takes over
                the push that it resembles. False makes such rows new pushes. By default they are
                bad rows. An ambiguous row needs `pairs` or False.
            pairs: by row number, the name of the push that a row is; "" makes it a new push.
            resume: the names of the rows whose pauses end, whoever has made them.
            everybody: the names of the half-sent pushes that go to all recipients again at their
                new time, and not only to the rest.
            partial: the file is an export of some schedules, not a new version of a source. Its
                rows keep their sources, and `absent` is empty. Not with `source` or `remove`.
            by, next_period: as for `edit`.
            progress: gets the number of checked rows, and the total.

        Raises:
            Misuse: the file as a whole cannot be read, or `remove` names a schedule that is not
                absent from this source. The message names the cause.
        """
        planner = await self._sheet_planner(next_period, progress, by)
        options = ImportOptions(
            zone=zone,
            encoding=encoding,
            dates=dates,
            sheet=sheet,
            layout=LayoutChoice(
                job, columns or {}, None if name_from is None else _unique_names(name_from)
            ),
            choices=choices or {},
            overwrite=overwrite,
            source=source,
            remove=_unique_names(remove),
            moves=moves,
            pairs=pairs or {},
            resume=_unique_names(resume),
            everybody=_unique_names(everybody),
            partial=partial,
            importer=_importer,
            read_workbook=_read_workbook,
        )
        return await planner.plan_file_import(data, options)

    async def plan_edit(
        self,
        names: Collection[str],
        cells: Mapping[str, str] | None = None,
        *,
        replace: tuple[str, str] | None = None,
        next_period: bool | None = None,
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
        return await planner.plan_bulk_edit(
            [names] if isinstance(names, str) else names, cells or {}, replace
        )

    async def apply_plan(
        self,
        plan: ChangePlan,
        *,
        by: str = "",
        why: str = "",
        progress: Progress | None = None,
        stop_runs: bool = False,
        _stop_paused_runs: bool = False,
    ) -> ActionResult:
        """Make all changes of a plan or none, as one action with an undo; see `update_many`.

        Raises:
            Misuse: it has a bad row.
            ScheduleChanged: one of its schedules has changed since it was made.
        """
        plan.check()
        rows = {row.name: row for row in (*plan.planned, *plan.recorded)}
        actions = self._actions(plan.what, by, why)
        author = evolve(actions.author, layout=plan.layout)
        actions = evolve(actions, author=author, stops_corrected_runs=stop_runs)

        async def plan_row(stored: Planned) -> Planned:
            row = rows[stored.name]
            stored = evolve(
                stored,
                imported=row.imported,
                source=row.source,
                withdraws=row.withdraws,
                row_key=row.row_key,
                resumes=row.resumes,
            )
            return await actions.planner.update(
                stored, lambda _: row.after, next_period=row.next_period
            )

        revisions = {name: row.revision for name, row in rows.items()}
        return await actions.update(
            [*rows],
            require_revisions(revisions, plan_row),
            progress,
            stop=stop_runs or _stop_paused_runs,
        )

    async def _sheet_planner(
        self, next_period: bool | None, progress: Progress | None, by: str = ""
    ) -> SheetPlanner:
        """Return a planner for imports and bulk edits, after cleaning up abandoned actions."""

        async def read_schedules() -> Sequence[Schedule]:
            return [listed.schedule for listed in await self.list()]

        catalog = await self._catalog()
        now_unix_ms = self.timer.now_unix_ms()
        actions = self._actions("edit", by, catalog=catalog)
        unsettled = await actions.unsettled()
        return SheetPlanner(
            actions=actions,
            stored=read_schedules,
            unsettled=unsettled,
            catalog=catalog,
            now_unix_ms=now_unix_ms,
            next_period=next_period,
            progress=progress,
        )


def _unique_names(schedule_names: Iterable[str]) -> Sequence[str]:
    return [schedule_names] if isinstance(schedule_names, str) else [*dict.fromkeys(schedule_names)]
