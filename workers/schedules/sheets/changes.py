"""Plans an import or a bulk edit, so that users can preview it before it is applied."""

import hashlib
import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Literal, get_args

import msgspec
from attrs import Factory, evolve, field, frozen

from coord.errors import ERROR_TEXT, CoordError, ErrorCode, Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.concurrently import AT_ONCE
from coord.workers.jobs.fields.encoded import split_encoded
from coord.workers.jobs.fields.secret_patterns import HIDDEN
from coord.workers.jobs.interfaces import cluster_of, permissions_of
from coord.workers.schedules.bulk_actions.action_plans import Decision, Planned
from coord.workers.schedules.bulk_actions.action_work import Progress
from coord.workers.schedules.bulk_actions.actions import Actions
from coord.workers.schedules.edits.editable import find_editable_names
from coord.workers.schedules.edits.edits import Change, EditContext, NeverDue, there
from coord.workers.schedules.edits.repeated_sends import UnknownRecipients
from coord.workers.schedules.message import has_secret, text_of
from coord.workers.schedules.occurrences.pairing import UPCOMING_SLOTS
from coord.workers.schedules.occurrences.rescheduling import OccurrenceChange
from coord.workers.schedules.pauses.gaps import paused_until, skipped_due_times
from coord.workers.schedules.pauses.stops import has_same_settings, is_paused
from coord.workers.schedules.schedule import Once, Schedule, SheetLayout
from coord.workers.schedules.sheets.cells import DateOrder, may_need_date_order
from coord.workers.schedules.sheets.csv_file import (
    Table,
    cell_text,
    decimal_mark_of,
    read_table,
    text_cell,
)
from coord.workers.schedules.sheets.excluded_days import EXCLUDE, exclude_cell, shared_days
from coord.workers.schedules.sheets.exported_rows import Origin
from coord.workers.schedules.sheets.form_columns import resolve_form_columns
from coord.workers.schedules.sheets.heading_zones import choose_zone
from coord.workers.schedules.sheets.headings import (
    column_of,
    find_parameters,
    setting_of,
)
from coord.workers.schedules.sheets.imported_rows import Choice
from coord.workers.schedules.sheets.matching import LayoutChoice, MatchedTable
from coord.workers.schedules.sheets.overwritten_edits import Importer
from coord.workers.schedules.sheets.ownership import (
    NO_SHEET,
    AbsentRow,
    SheetRecords,
    find_absent_rows,
    read_sheet_records,
    rename_warnings,
)
from coord.workers.schedules.sheets.pending_pushes import OVERDUE, read_overdue_times
from coord.workers.schedules.sheets.repeated_messages import find_repeated_messages
from coord.workers.schedules.sheets.row_import import RowImporter, RowResult
from coord.workers.schedules.sheets.row_names import FileRow, RowNamer, RowNames, RowPair
from coord.workers.schedules.sheets.rows import (
    ARGS,
    REVISION,
    Style,
    cells_of,
    declared_functions,
    in_order,
    with_cells,
)
from coord.workers.schedules.sheets.rule_warnings import rule_warnings
from coord.workers.schedules.sheets.schedule_labels import schedule_label
from coord.workers.schedules.sheets.workbook import WorkbookReader, is_workbook
from coord.workers.timetable.times import next_due, with_gaps
from coord.workers.timetable.zones import find_zone, zone_name

FILE_BYTES_MAX = 32 * 1024 * 1024
NAMES_LISTED = 5  # how many schedules a warning names
SOURCE_CHARS_MAX = 300
_EMPTY_REVISION = (
    "an empty revision does not replace edits and removals; to replace them, choose the file's "
    "side, or overwrite all edits"
)
_LOST_CHARACTERS = (
    "?? may stand for characters that were lost in saving; save the file as CSV UTF-8"
)
_SKIP_ENDS = "it was skipped, but is sent on its new date unless you skip it again"
_NO_NEW_TIME = (
    "an import sends a half-sent push to everybody only if it gives it a new time; to change an "
    "earlier choice, use `coord schedule set {} --send-again`"
)
_DATE_ORDERS = {"dmy": "day/month/year", "mdy": "month/day/year"}


@frozen
class CellChange:
    """One cell before and after; "" is an empty one."""

    column: str
    before: str
    after: str


@frozen
class RowChange:
    """A schedule that would be created or changed.

    Attributes:
        row: its row in the spreadsheet, from 1; 0 without a file.
        name, title: the name of the schedule, and what people call it.
        is_new: whether the schedule would be created.
        cells: the cells that would change.
        next_unix_ms: its next run after the change, which may be overdue; None if it has none.
        warnings: effects that are probably unintended, such as a repeated or dropped run.
        repeats: whether an occurrence that has run would run again; see `next_period`.
        occurrences: the first few occurrences that its new times would affect.
        text: its message after the change.
        stays_paused: whether it is paused both before and after; see `resume` of `plan_import`.
        sends_to: who gets a half-sent push at its new time; "" for any other change.
    """

    row: int
    name: str
    title: str
    is_new: bool
    cells: tuple[CellChange, ...]
    next_unix_ms: int | None
    warnings: tuple[str, ...]
    repeats: bool
    occurrences: tuple[OccurrenceChange, ...] = ()
    text: str = ""
    stays_paused: bool = False
    sends_to: Literal["", "rest", "everybody"] = ""


@frozen
class BadRow:
    """A row that prevents the whole change; `row` is as in a `RowChange`.

    `label` has the cells that identify the row, or else its name. `option` is the argument of
    `plan_import` to which you can add its name instead of changing the row, if there is one.
    """

    row: int
    name: str
    error: str
    label: str
    option: Literal["", "resume", "everybody"] = ""

    def __str__(self) -> str:
        return f"{_row_label(self.row, self.label)}: {self.error}"


@frozen
class RowConflict:
    """A row that disagrees with an edit; `plan_import(choices=...)` decides which side wins.

    Attributes:
        row, name: as in a `RowChange`.
        title: what people call the schedule.
        reason: who edited the schedule, and what the file also changes; "" for a kept edit.
        cells: the current values as `before`, and the file's values as `after`.
        is_removed: whether the edit removed the schedule.
        choice: the side that wins in this plan, "current" or "file".
    """

    row: int
    name: str
    title: str
    reason: str
    cells: tuple[CellChange, ...]
    is_removed: bool
    choice: Choice

    def __str__(self) -> str:
        kept = "it stays removed" if self.is_removed else "the current value stays"
        outcome = "the file overwrites it" if self.choice == "file" else kept
        return f"{_row_label(self.row, self.name)}: {self.reason}; {outcome}"


@frozen
class ImportOptions:
    """The arguments of `ScheduleStore.plan_import` that say how to read and merge a file."""

    zone: str
    encoding: str
    dates: DateOrder
    sheet: str
    layout: LayoutChoice
    choices: Mapping[str, Choice]
    overwrite: bool
    source: str
    remove: Collection[str]
    moves: bool | None
    pairs: Mapping[int, str]
    resume: Collection[str]
    everybody: Collection[str]
    partial: bool
    importer: Importer
    read_workbook: WorkbookReader


@frozen
class ChangePlan:
    """The preview of an import or a bulk edit; pass it to `ScheduleStore.apply_plan`.

    Attributes:
        what: "import" or "edit".
        changes: the schedules that it creates or changes.
        bad_rows: if there are any, it cannot be applied.
        unchanged: the number of schedules that already have the requested values.
        warnings: general warnings, beginning with conflicts. Each change also has its own.
        next_period: whether a new time skips an occurrence that has already run.
        planned: the complete schedules before and after the change.
        conflicts: the rows that change something that was also edited elsewhere.
        kept_edits: the other rows that differ from an edit, in cells that the file has not changed.
        recorded: unchanged schedules whose rows it records, as the base for the next import.
        absent: the schedules of this sheet that have no row in the file, and can still run.
        starting: the names of the schedules that get an upcoming run, and had none.
        stopping: the names of those that have an upcoming run, and will have none.
        continuing: how many schedules have an upcoming run both before and after, including those
            in `absent` that stay.
        other_sources: the sheets from which this one takes rows. If the file is a renamed copy of
            one of them, plan again with that `source`.
        is_export: whether the file has exported rows. A search may then have omitted `absent`.
        encoding: the encoding in which a CSV file was read; otherwise "".
        layout: what the source will remember about the function and the columns, if anything.
        pairs: the changed rows without names that are, or may be, an existing push.
        skipped: the number of rows that are ignored because they have no future runs.
    """

    what: Literal["import", "edit"]
    changes: tuple[RowChange, ...]
    bad_rows: tuple[BadRow, ...]
    unchanged: int
    warnings: tuple[str, ...]
    next_period: bool | None
    planned: tuple[Planned, ...] = field(repr=False)
    conflicts: tuple[RowConflict, ...] = ()
    kept_edits: tuple[RowConflict, ...] = ()
    recorded: tuple[Planned, ...] = field(default=(), repr=False)
    absent: tuple[AbsentRow, ...] = ()
    starting: tuple[str, ...] = ()
    stopping: tuple[str, ...] = ()
    continuing: int = 0
    other_sources: tuple[str, ...] = ()
    is_export: bool = False
    encoding: str = ""
    layout: SheetLayout | None = None
    pairs: tuple[RowPair, ...] = ()
    skipped: int = 0

    @property
    def moved(self) -> tuple[str, ...]:
        """The names of the schedules that the rows in `pairs` take over."""
        return tuple(pair.name for pair in self.pairs if pair.name)

    @property
    def removed(self) -> tuple[str, ...]:
        """The names of the schedules that the plan removes."""
        return tuple(planned.name for planned in self.planned if planned.after is None)

    @property
    def fingerprint(self) -> str:
        """A hash of the previewed changes and of the revisions that they apply to."""
        previewed = [
            (change.name, change.cells, change.warnings, change.stays_paused)
            for change in self.changes
        ]
        return hashlib.sha256(
            repr((previewed, self.removed, [plan.revision for plan in self.planned])).encode()
        ).hexdigest()

    def check(self) -> None:
        """Raise Misuse if there is a bad row."""
        if self.bad_rows:
            more = f" (and {len(self.bad_rows) - 1} more)" if self.bad_rows[1:] else ""
            raise Misuse(f"{self.bad_rows[0]}{more}; nothing was changed")


@frozen
class _Request:
    """What is collected while planning: row numbers by name, bad rows and warnings.

    `is_lossy` means that the file was in a legacy encoding, which may have lost characters.
    `labels` has the identifying cells of rows without names, by row number.
    """

    what: Literal["import", "edit"]
    rows: dict[str, int] = Factory(dict)
    bad_rows: list[BadRow] = Factory(list)
    warnings: list[str] = Factory(list)
    is_lossy: bool = False
    labels: dict[int, str] = Factory(dict)

    def label_of(self, name: str) -> str:
        """Return what the file calls a schedule."""
        return self.labels.get(self.rows.get(name, 0), name)


async def origin_of(context: EditContext) -> Origin:
    """Return the origin of the rows that are exported from a space."""
    return Origin(await cluster_of(context.client), context.places.specs)


@frozen
class SheetPlanner:
    """Plans one import or edit; see the methods of `ScheduleStore` for the contracts."""

    actions: Actions
    stored: Callable[[], Awaitable[Sequence[Schedule]]]
    unsettled: Mapping[str, str]
    catalog: Catalog
    now_unix_ms: int
    next_period: bool | None
    progress: Progress | None
    _overdue: dict[str, int] = Factory(dict)  # the times of overdue single pushes, by name

    async def plan_file_import(self, data: bytes, options: ImportOptions) -> ChangePlan:
        """Return the plan for a CSV file or a workbook."""
        find_zone(zone := zone_name(options.zone))
        table, request = await _read_file(data, options)
        stored_schedules = {schedule.name: schedule for schedule in await self.stored()}
        records = await read_sheet_records(self.actions.context)
        remembered = None if options.partial else records.layouts.get(options.source)
        matched = MatchedTable.of(table, options.layout, remembered, stored_schedules, self.catalog)
        request.warnings.extend(matched.check())
        if matched.identifying and not (remembered and remembered.name_from):
            matched = await self._with_name_prefix(matched)
        dates = _choose_date_order(matched, options.dates, request)
        layout = None if options.partial else _layout_to_remember(matched, dates, request)
        is_new_layout = layout not in (None, remembered)
        file_rows = _parse_rows(matched, options.source, dates, request)
        style = Style(zone, dates, decimal_mark_of(table.separator), matched.own_headings())
        if options.partial:
            names = RowNames(_name_partial_rows(file_rows, options, request))
        else:
            namer = RowNamer(
                context=self.actions.context,
                catalog=self.catalog,
                stored=stored_schedules,
                records=records,
                matched=matched,
                style=style,
                source=options.source,
                remove={*options.remove},
                chosen=options.pairs,
                proposes=options.moves is not False,
            )
            names = await namer.find_names(file_rows)
        _reject_unsettled_pairs(names.pairs, options, request)
        rows = {
            name: {**file_rows[number].cells, "name": text_cell(name)}
            for number, name in names.by_row.items()
        }
        request.rows.update({name: number for number, name in names.by_row.items()})
        _add_zone_of_heading(matched.zone_label(), rows, stored_schedules, zone, request)
        _reject_other_case(rows, stored_schedules.keys() - {*options.remove}, request)
        for name in rows.keys() - stored_schedules.keys() if matched.layout.job else ():
            rows[name]["job"] = rows[name].get("job") or text_cell(matched.layout.job)
        absent = await self._absent_rows(stored_schedules, records, rows, options)
        _check_choices(options, rows)
        resumed = {*options.resume}
        for_everybody = {*options.everybody}
        # Merge each row with its stored schedule. A planned name without a row is a removal.
        author = await self.actions.context.with_user(self.actions.author)
        importer = RowImporter(
            kind=self.actions.planner.kind,
            rows=rows,
            style=style,
            origin=await origin_of(self.actions.context),
            author=(author.by, author.user),
            choices=options.choices,
            overwrite=options.overwrite,
            source=NO_SHEET if options.partial else options.source,
            importer=options.importer,
        )
        results: dict[str, RowResult] = {}

        async def decide(plan: Planned) -> Planned:
            plan = evolve(plan, source=importer.source, row_key=names.new_keys.get(plan.name, ""))
            if plan.name not in rows:
                return await self._build_decision({plan.name: lambda _: None})(plan)
            result = results[plan.name] = await importer.result(plan.name, plan.before)
            plan = evolve(plan, resumes=plan.name in resumed)
            if options.partial and result.is_exported:
                plan = evolve(plan, source=result.owner)
                result = evolve(result, is_new_to_sheet=False)
            next_period = False if plan.name in for_everybody else self.next_period
            plan = await self.actions.planner.update(
                plan, lambda _: result.schedule, next_period=next_period
            )
            if plan.name in for_everybody and not plan.sends_to:
                plan = evolve(plan, warnings=(*plan.warnings, _NO_NEW_TIME.format(plan.name)))
            if plan.is_change or plan.withdraws or result.base or result.is_new_to_sheet:
                return evolve(plan, imported=result.base)
            # The layout and the key are part of an edit, so an unchanged row must record new ones.
            is_recorded = (is_new_layout or plan.row_key) and plan.after
            return plan if is_recorded else evolve(plan, source=None)

        removed = [row.name for row in absent if row.is_removed]
        plan = await self._plan(request, [*rows, *removed], decide)
        plan = self._with_conflicts(plan, results, request)
        plan = await self._with_repeated_messages(plan, stored_schedules, records, rows, options)
        # Add the warnings and counts that concern the file as a whole.
        plan = self._with_unknown_functions(plan, matched.parameters.unknown_functions)
        kept_rows = (row for row in (*plan.conflicts, *plan.kept_edits) if row.choice == "current")
        if any(rows[row.name].get(REVISION) == "" for row in kept_rows):
            plan = evolve(plan, warnings=(*plan.warnings, _EMPTY_REVISION))
        if any(name not in stored_schedules for name in plan.starting):
            deleted = (
                stored_schedules[row.name] for row in absent if options.source in row.sources
            )
            warnings = rename_warnings(deleted, self.now_unix_ms)
            plan = evolve(plan, warnings=(*plan.warnings, *warnings))
        staying_count = sum(row.next_unix_ms is not None and not row.is_removed for row in absent)
        other_sources = sorted({result.other_source for result in results.values()} - {""})
        return evolve(
            plan,
            absent=tuple(absent),
            other_sources=tuple(other_sources),
            is_export=any(row.get(REVISION) for row in rows.values()),
            continuing=plan.continuing + staying_count,
            encoding=table.encoding,
            layout=layout,
            pairs=names.pairs,
        )

    async def _with_repeated_messages(
        self,
        plan: ChangePlan,
        stored: Mapping[str, Schedule],
        records: SheetRecords,
        in_file: Collection[str],
        options: ImportOptions,
    ) -> ChangePlan:
        """Add a warning to each new row whose message a schedule outside the file sends too."""
        created = [row.after for row in plan.planned if row.after and not row.before]
        if not created:
            return plan
        others = [stored[name] for name in stored.keys() - in_file - {*plan.removed}]
        others.sort(key=lambda schedule: schedule.name)
        deleted = [
            schedule
            for schedule in others
            if options.source in records.owners.get(schedule.name, ()) and not options.partial
        ]
        self._overdue.update(await read_overdue_times(self.actions.context, deleted))
        warnings = find_repeated_messages(
            ((schedule, self._next_run(schedule)) for schedule in created),
            ((schedule, self._next_run(schedule)) for schedule in others),
            {schedule.name for schedule in deleted},
            self.catalog,
        )
        changes = (
            evolve(change, warnings=(*change.warnings, warnings[change.name]))
            if change.name in warnings
            else change
            for change in plan.changes
        )
        return evolve(plan, changes=tuple(changes))

    async def _with_name_prefix(self, matched: MatchedTable) -> MatchedTable:
        """Derive names that the user may edit. The sheet keeps the prefix for all importers."""
        context = self.actions.context
        names = find_editable_names(await permissions_of(context.client), context.places)
        prefix = next((name.removesuffix("*") for name in names if name.endswith("*")), "")
        return evolve(matched, layout=msgspec.structs.replace(matched.layout, name_prefix=prefix))

    async def _absent_rows(
        self,
        stored: Mapping[str, Schedule],
        records: SheetRecords,
        in_file: Collection[str],
        options: ImportOptions,
    ) -> list[AbsentRow]:
        """Return the sheet's schedules that the file lacks; raise Misuse for a bad `remove`."""
        if options.partial:
            if options.source or options.remove:
                raise Misuse("a partial import takes neither `source` nor `remove`")
            return []
        if len(options.source) > SOURCE_CHARS_MAX:
            raise Misuse(f"the source has more than {SOURCE_CHARS_MAX} characters; shorten it")
        # A repeated request finds its schedules removed already.
        remove = {name for name in options.remove if name in stored or name in in_file}
        context = self.actions.context
        absent = await find_absent_rows(
            context, stored, records.owners, options.source, in_file, remove
        )
        if not_absent := remove - {row.name for row in absent}:
            raise Misuse(
                f"cannot remove {min(not_absent)}: an import removes only schedules whose rows "
                "have been deleted from the sheet"
            )
        return absent

    async def plan_bulk_edit(
        self, names: Collection[str], cells: Mapping[str, str], replace: tuple[str, str] | None
    ) -> ChangePlan:
        """Return the plan for setting some cells, and replacing a text, in each schedule."""
        selected = set(names)
        needs_stored = any(setting_of(heading) in ("", EXCLUDE) for heading in cells)
        stored = await self.stored() if needs_stored else ()
        schedules = [schedule for schedule in stored if schedule.name in selected]
        parameters = find_parameters((schedule.job.name for schedule in schedules), self.catalog)
        new_cells = {column_of(heading, parameters): cell for heading, cell in cells.items()}
        if "name" in new_cells:
            raise Misuse("a schedule cannot be renamed; duplicate it instead")
        if REVISION in new_cells:
            raise Misuse("the column revision cannot be edited")
        if not (replace[0] if replace else new_cells):
            raise Misuse("give a column with its new value, or a text to replace")
        shared_excluded_days = shared_days(schedules)

        def change(name: str, old: Schedule | None) -> Schedule:
            schedule = there(old, name)
            row = (
                _replace_text(schedule, *replace, request.warnings) if replace else {}
            ) | new_cells
            if EXCLUDE in row:
                row[EXCLUDE] = exclude_cell(
                    schedule, row[EXCLUDE], shared_excluded_days, self.now_unix_ms
                )
            return with_cells(name, schedule, row, self.catalog, Style())

        request = _Request("edit")
        changes = {name: partial(change, name) for name in names}
        return await self._plan(request, [*changes], self._build_decision(changes))

    def _build_decision(self, changes: Mapping[str, Change]) -> Decision:
        return self.actions.build_update_decision(changes, next_period=self.next_period)

    async def _plan(self, request: _Request, names: Sequence[str], decide: Decision) -> ChangePlan:
        """Plan each named schedule, and sort the results into changed, unchanged and bad."""
        changed_plans: list[Planned] = []
        record_only_plans: list[Planned] = []
        row_changes: list[RowChange] = []
        # Keyed by whether the schedule has an upcoming run before and after the change.
        by_activity = defaultdict[tuple[bool, bool], list[str]](list)
        bad_rows = request.bad_rows
        warnings = request.warnings
        unchanged_count = 0
        skipped_count = 0
        for offset in range(0, len(names), AT_ONCE):
            batch = names[offset : offset + AT_ONCE]
            plans = await self.actions.plan(batch, decide)
            stored = [plan.before for plan in plans if plan.before]
            self._overdue.update(await read_overdue_times(self.actions.context, stored))
            for plan in plans:
                row = request.rows.get(plan.name, 0)
                label = request.label_of(plan.name)
                old = plan.before
                activity = (self._next_run(old) is not None, self._next_run(plan.after) is not None)
                by_activity[activity].append(plan.name)
                if action := self.unsettled.get(plan.name):
                    cause = (
                        f"action {action} is changing it, and may be rolled back; try again later"
                    )
                    bad_rows.append(BadRow(row, plan.name, cause, label))
                elif isinstance(plan.error, NeverDue) and not (
                    old and next_due(with_gaps(old.rule, ()), self.now_unix_ms)
                ):
                    skipped_count += 1
                    warnings.append(
                        f"{_row_label(row, label)}: it has no future runs, and is skipped"
                    )
                elif plan.error is not None:
                    bad_rows.append(self._describe_error(row, label, plan))
                elif plan.is_change:
                    changed_plans.append(plan)
                    if plan.after is not None:
                        row_changes.append(
                            self._describe_change(row, plan, is_lossy=request.is_lossy)
                        )
                else:
                    unchanged_count += 1
                    record_only_plans += [plan] if plan.source is not None else []
                    warnings += (
                        f"{_row_label(row, label)}: {warning}" for warning in plan.warnings
                    )
            if self.progress:
                self.progress(offset + len(batch), len(names))
        denied = await self.actions.context.denied([plan.name for plan in record_only_plans])
        return ChangePlan(
            what=request.what,
            changes=tuple(row_changes),
            bad_rows=tuple(sorted(bad_rows, key=lambda bad_row: bad_row.row)),
            unchanged=unchanged_count,
            skipped=skipped_count,
            warnings=(*sorted(self.catalog.warnings), *warnings),
            next_period=self.next_period,
            planned=tuple(changed_plans),
            recorded=tuple(plan for plan in record_only_plans if plan.name not in denied),
            starting=tuple(by_activity[False, True]),
            stopping=tuple(by_activity[True, False]),
            continuing=len(by_activity[True, True]),
        )

    def _next_run(self, schedule: Schedule | None) -> int | None:
        if schedule is None or schedule.paused:
            return None
        due = self._overdue.get(schedule.name)
        if due is not None and next_due(schedule.rule, due - 1) == due:
            return due
        return next_due(schedule.rule, self.now_unix_ms)

    def _with_unknown_functions(self, plan: ChangePlan, unknown: Sequence[str]) -> ChangePlan:
        """Replace the catalog's warnings about unknown functions, which advise programmers."""
        if not (declared := sorted(declared_functions(self.catalog))):
            return plan
        prefixes = tuple(f"job {function}: " for function in unknown)
        warnings = (
            f"no worker has the function {function!r:.100}, so nothing is sent for its rows until "
            f"one does; the known functions are {', '.join(declared):.500}"
            for function in unknown
        )
        kept = (warning for warning in plan.warnings if not warning.startswith(prefixes))
        return evolve(plan, warnings=(*kept, *warnings))

    def _with_conflicts(
        self, plan: ChangePlan, results: Mapping[str, RowResult], request: _Request
    ) -> ChangePlan:
        """Add the rows that disagree with edits, and begin the warnings with them."""
        rows = request.rows
        conflicts = []
        kept_edits = []
        for name in sorted(results, key=rows.__getitem__):
            merged = results[name].merged
            if not merged.conflict and has_same_settings(merged.current, merged.file):
                continue
            cells = self._cell_changes(merged.current, merged.file) if merged.file else ()
            is_removed = merged.current is None
            schedule = merged.current or merged.file
            conflict = RowConflict(
                row=rows[name],
                name=name,
                title=schedule_label(schedule) if schedule else name,
                reason=merged.conflict,
                cells=cells,
                is_removed=is_removed,
                choice=results[name].choice,
            )
            if merged.conflict:
                conflicts.append(conflict)
            elif cells:
                kept_edits.append(conflict)
        warnings = [*map(str, conflicts)]
        if kept_names := sorted(edit.name for edit in kept_edits if edit.choice == "current"):
            since = (
                "export" if all(results[name].is_exported for name in kept_names) else "last import"
            )
            more = (
                f" and {len(kept_names) - NAMES_LISTED} more" if kept_names[NAMES_LISTED:] else ""
            )
            names = ", ".join(map(request.label_of, kept_names[:NAMES_LISTED]))
            warnings.append(f"edits made since the {since} stay: {names}{more}")
        return evolve(
            plan,
            conflicts=tuple(conflicts),
            kept_edits=tuple(kept_edits),
            warnings=(*warnings, *plan.warnings),
        )

    def _describe_error(self, row: int, label: str, plan: Planned) -> BadRow:
        assert plan.error is not None
        # The label identifies the row, and people have never seen a derived name.
        text = _error_text(plan.error).removeprefix(f"schedule {plan.name!r}: ")
        bad_row = BadRow(row, plan.name, text, label)
        if isinstance(plan.error, UnknownRecipients):
            # An import has its own option, so the remedy of a single edit does not apply.
            error = plan.error.reason if row else bad_row.error
            return evolve(bad_row, error=error, option="everybody")
        old = plan.before
        if isinstance(plan.error, NeverDue) and old and paused_until(old.rule, self.now_unix_ms):
            return evolve(bad_row, error="it has no future runs after its pause", option="resume")
        return bad_row

    def _describe_change(self, row: int, plan: Planned, *, is_lossy: bool) -> RowChange:
        """Return the preview of a schedule that a plan creates or changes."""
        old = plan.before
        new = plan.after
        assert new is not None
        cells = self._cell_changes(old, new)
        has_lost_characters = is_lossy and any(
            "??" in cell.after and "??" not in cell.before for cell in cells
        )
        due = self._next_run(new)
        warnings = (*plan.warnings, _LOST_CHARACTERS) if has_lost_characters else plan.warnings
        if due is not None and due == self._overdue.get(plan.name):
            warnings = (*warnings, OVERDUE)
        was_skipped = old and skipped_due_times(old.rule, self.now_unix_ms)
        if was_skipped and isinstance(new.rule, Once) and due is not None:
            warnings = (*warnings, _SKIP_ENDS)
        elif was_skipped and isinstance(new.rule, Once) and old and old.rule == new.rule:
            warnings = (*warnings, "it stays skipped")
        if old is None or old.rule != new.rule:
            warnings = (*warnings, *rule_warnings(new.rule, self.now_unix_ms))
        affected = tuple(change for change in plan.occurrences if change.effect != "unchanged")
        return RowChange(
            row=row,
            name=plan.name,
            title=schedule_label(new),
            is_new=old is None,
            cells=cells,
            next_unix_ms=due,
            warnings=warnings,
            repeats=plan.repeats,
            occurrences=affected[:UPCOMING_SLOTS],
            text=text_of(new),
            sends_to=plan.sends_to,
            stays_paused=all(side and is_paused(side, self.now_unix_ms) for side in (old, new)),
        )

    def _cell_changes(self, old: Schedule | None, new: Schedule) -> tuple[CellChange, ...]:
        """Return the cells that differ between two versions, without revealing secrets."""
        before = cells_of(old, self.catalog) if old else {}
        after = cells_of(new, self.catalog)
        for name, value in new.job.args.items() if old else ():
            if before.get(ARGS + name) == HIDDEN and old and old.job.args.get(name) != value:
                before[ARGS + name] = f"another {HIDDEN} value"
        return tuple(
            CellChange(column, *(cell_text(side.get(column, "")) for side in (before, after)))
            for column in in_order({*before, *after} - {"name"})
            if before.get(column) != after.get(column)
        )


async def _read_file(data: bytes, options: ImportOptions) -> tuple[Table, _Request]:
    """Parse a workbook or CSV file; return its table and a request with any warnings."""
    if len(data) > FILE_BYTES_MAX:
        raise Misuse(f"the file has more than {FILE_BYTES_MAX} bytes; split it")
    if is_workbook(data):
        table, warnings = await options.read_workbook(data, options.sheet)
        return table, _Request("import", warnings=warnings)
    table = read_table(data, options.encoding)
    return table, _Request("import", is_lossy=not table.encoding.startswith("utf"))


def _choose_date_order(matched: MatchedTable, chosen: DateOrder, request: _Request) -> DateOrder:
    """Return the order that is chosen, that the file shows, or that its sheet had last time."""
    if order := chosen or matched.date_order():
        return order
    cells = (cell for row in matched.table.rows.values() for cell in matched.row_of(row).values())
    if (order := matched.layout.dates) and any(map(may_need_date_order, cells)):
        request.warnings.append(f"dates are read as {_DATE_ORDERS[order]}, as before in this sheet")
    return order


def _layout_to_remember(
    matched: MatchedTable, dates: DateOrder, request: _Request
) -> SheetLayout | None:
    layout = matched.layout
    # The layout of an export is not that of its sheet, and must not replace it.
    if REVISION not in matched.columns:
        layout = msgspec.structs.replace(layout, dates=dates)
    if request.is_lossy:
        layout = msgspec.structs.replace(layout, encoding=matched.table.encoding)
    return None if layout == SheetLayout() else layout


def _add_zone_of_heading(
    label: str,
    rows: Mapping[str, dict[str, str]],
    stored: Mapping[str, Schedule],
    default: str,
    request: _Request,
) -> None:
    """Give the zone that a heading names to each row that has none."""
    zones = set()
    for name, row in rows.items() if label else ():
        if not row.get("zone"):
            own = [stored[name].rule.zone] if name in stored else []
            row["zone"] = choose_zone(label, *own, default)
            zones.add(row["zone"])
    request.warnings.extend(
        f"{label} in the heading is read as the time zone {zone}"
        for zone in sorted(zones - {default, label})
    )


def _name_partial_rows(
    rows: Mapping[int, FileRow], options: ImportOptions, request: _Request
) -> dict[int, str]:
    """Return the key of each row as its name, because no sheet has a record of these rows."""
    if options.pairs:
        raise Misuse("a partial import takes no `pairs`")
    numbers: dict[str, int] = {}
    for number, row in rows.items():
        if (first := numbers.setdefault(row.key, number)) != number:
            error = f"row {first} has the same identifying cells; choose more columns for that"
            request.bad_rows.append(BadRow(number, row.key, error, request.labels[number]))
    return {number: key for key, number in numbers.items()}


def _reject_unsettled_pairs(
    pairs: Sequence[RowPair], options: ImportOptions, request: _Request
) -> None:
    """Make it a bad row if a pair is ambiguous, or if nobody has accepted its proposal."""
    for pair in pairs:
        if pair.row not in options.pairs and (pair.name is None or not options.moves):
            pushes = " or ".join(
                f"{push.name} (“{push.title}”, {push.time})"
                for push in pair.candidates[: 1 if pair.name else NAMES_LISTED]
            )
            accept = "accept that with --move (moves=True), or " if pair.name else ""
            error = (
                f"it may be the existing push {pushes}; {accept}choose with --pair "
                f"{pair.row}=NAME (pairs=), where an empty name means a new push"
            )
            request.bad_rows.append(BadRow(pair.row, pair.name or "", error, pair.label))


def _check_choices(options: ImportOptions, names: Collection[str]) -> None:
    for name, choice in options.choices.items():
        if choice not in get_args(Choice):
            raise Misuse(f"choice {choice!r:.50} for {name:.100}: use 'current' or 'file'")
    for name in (*options.choices, *options.resume, *options.everybody):
        if name not in names:
            raise Misuse(f"there is a choice for {name!r:.100}, but no row has that name")


def _parse_rows(
    matched: MatchedTable, source: str, dates: DateOrder, request: _Request
) -> dict[int, FileRow]:
    """Return the valid rows by number, and add the invalid rows to `request`."""
    rows = {}
    first_numbers: dict[tuple[str, ...], int] = {}
    for number, cells in matched.table.rows.items():
        row = matched.row_of(cells)
        name = cell_text(row.get("name", ""))
        headings = [*matched.table.headings, *[""] * len(cells)]
        stray = [
            cell for cell, heading in zip(cells, headings, strict=False) if cell and not heading
        ]
        if not (stray or matched.has_content(cells)):
            continue
        if matched.identifying:
            request.labels[number] = matched.label_of(number)
        try:
            if stray:
                raise Misuse(
                    f"{stray[0]!r:.50} is in a column without a heading; add a heading, or clear "
                    "the cell"
                )
            name = matched.name_of(cells, source, dates)
            # Rows without names may share their identifying cells, if they differ in others.
            identity = (name, *row.values()) if matched.identifying else (name,)
            if (first := first_numbers.setdefault(identity, number)) != number:
                same = "cells; delete one of them" if matched.identifying else "name"
                raise Misuse(f"row {first} has the same {same}")
            row = resolve_form_columns(row, dates)
        except Misuse as error:
            label = request.labels.get(number, name[:100])
            request.bad_rows.append(BadRow(number, name[:100], _error_text(error), label))
        else:
            rows[number] = FileRow(name, row)
    return rows


def _reject_other_case(
    rows: dict[str, dict[str, str]], stored: Collection[str], request: _Request
) -> None:
    """Make it a bad row if a new name differs only in case from a stored name or an earlier row."""
    spellings = {name.lower(): name for name in stored}
    for name in [name for name in rows if name not in stored]:
        if (other := spellings.setdefault(name.lower(), name)) != name:
            error = (
                f"{other} differs from this name only in upper and lower case, and both would be "
                f"sent; write {other} to change that schedule, or choose another name"
            )
            request.bad_rows.append(BadRow(request.rows[name], name, error, name))
            del rows[name]


def _replace_text(schedule: Schedule, old: str, new: str, warnings: list[str]) -> dict[str, str]:
    """Return the cells that change if a text is replaced in title, description and arguments.

    Numbers are replaced only as a whole, so that correcting the price 3.90 leaves 13.90 alone.
    """
    texts = {"title": schedule.title, "description": schedule.description}
    for name, value in split_encoded(schedule.job.args)[0].items():
        if isinstance(value, str) and not has_secret(name, value):
            texts[ARGS + name] = value
    lookbehind = r"(?<!\d)(?<!\d[.,])(?<!(?<![\w.])\.)" if old[0].isdecimal() else ""
    lookahead = r"(?![.,]?\d)" if old[-1].isdecimal() else ""
    pattern = re.compile(lookbehind + re.escape(old) + lookahead)
    parts = {column: pattern.split(text) for column, text in texts.items()}
    if any(old in part for pieces in parts.values() for part in pieces):
        warnings.append(f"{schedule.name}: {old!r:.50} stays where it is part of a longer number")
    return {column: text_cell(new.join(pieces)) for column, pieces in parts.items() if pieces[1:]}


def _error_text(error: CoordError) -> str:
    return str(error).replace(f"{ERROR_TEXT[ErrorCode.INVALID_OPTION]}: ", "")


def _row_label(row: int, name: str) -> str:
    if not row:
        return name
    return f"row {row} ({name})" if name else f"row {row}"
