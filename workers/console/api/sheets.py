"""Routes that export and import schedules as a spreadsheet, and edit them in bulk."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Literal

import msgspec
from attrs import evolve
from starlette.requests import Request

from coord.errors import Refused
from coord.workers.actions.plan import Plan
from coord.workers.actions.sheets import plan_changes
from coord.workers.console.api.schedules import Name
from coord.workers.console.console import console_of, schedules_with_app
from coord.workers.console.operation import Body, operation
from coord.workers.console.responses import read_request_catalog
from coord.workers.schedules.bulk_actions.action_work import Progress
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.sheets.cells import DateOrder
from coord.workers.schedules.sheets.changes import BadRow, ChangePlan, RowChange, RowConflict
from coord.workers.schedules.sheets.csv_file import ROWS_MAX, Separator
from coord.workers.schedules.sheets.export import write_template
from coord.workers.schedules.sheets.imported_rows import Choice
from coord.workers.schedules.sheets.matching import LayoutChoice
from coord.workers.schedules.sheets.overwritten_edits import Importer
from coord.workers.schedules.sheets.ownership import AbsentRow
from coord.workers.schedules.sheets.recognition import RecognizedFile, recognize_file
from coord.workers.schedules.sheets.row_names import RowPair
from coord.workers.schedules.sheets.schedule_labels import is_derived_name

Stage = Literal["checking", "saving"]


class Checked(Body, frozen=True, kw_only=True):
    """Options common to imports and bulk edits.

    With the `fingerprint` from /preview, the request fails unless it would still make exactly the
    previewed changes. `next_period` has the same meaning as in a single edit. `progress` is any
    unique string; pass it to /schedule-changes/progress to follow the request. `stop_runs` stops
    the runs of schedules that get different arguments, or are paused or removed.
    `stop_paused_runs` stops only those of paused and removed schedules.
    """

    why: str = ""
    fingerprint: str = ""
    next_period: bool | None = None
    stop_runs: bool = False
    stop_paused_runs: bool = False
    progress: Annotated[str, msgspec.Meta(max_length=100)] = ""


class Import(Checked, frozen=True):
    """A CSV or .xlsx `file` in base64. `zone` is the default time zone for new schedules.

    `encoding` is needed for a CSV file that is not in UTF, and `dates` if the file does not show
    the order in 01/02/2027. `sheet` is needed if several sheets contain schedules. `choices` says,
    by schedule name, which value to keep for the `conflicts` and `kept_edits` of a preview.
    With `overwrite`, the file's values replace edits in all other rows.

    `source` names the sheet, and stays the same for all versions of the file. `remove` lists the
    schedules to remove, from `absent` of a preview. `partial` replaces both for an export of some
    schedules: its rows stay in their sheets, and no row counts as deleted.

    A changed row without a name may be an existing push; see `pairs` of a preview. It is invalid
    until `moves` accepts the proposed pairs (true) or makes all such rows new (false), or until
    `pairs` names its push by row number, or "" for a new one. `resume` lists the schedules whose
    pauses end, and `everybody` the half-sent pushes that go to all recipients again.

    `job` is the function of new rows that name none. `columns` says which column each of the
    file's own headings stands for; "" ignores it. `name_from` lists the headings that identify a
    row, if the file has no names. The sheet remembers these three.

    The pages send `saved_unix_ms`, the time of the file. Later changes are then conflicts.
    """

    file: bytes
    zone: str = "UTC"
    encoding: str = ""
    dates: DateOrder = ""
    sheet: str = ""
    job: str = ""
    columns: dict[str, str] = {}  # noqa: RUF012  # msgspec copies it
    name_from: tuple[str, ...] | None = None
    choices: dict[str, Choice] = {}  # noqa: RUF012  # msgspec copies it
    overwrite: bool = False
    source: str = ""
    remove: tuple[Name, ...] = ()
    partial: bool = False
    saved_unix_ms: int | None = None
    moves: bool | None = None
    pairs: dict[int, str] = {}  # noqa: RUF012  # msgspec copies it
    resume: tuple[Name, ...] = ()
    everybody: tuple[Name, ...] = ()


class ChosenFile(Body, frozen=True):
    """A file as for an import. `name` is only used to suggest the name of a new sheet."""

    file: bytes
    name: Annotated[str, msgspec.Meta(max_length=290)] = "sheet"
    encoding: str = ""
    sheet: str = ""
    dates: DateOrder = ""
    job: str = ""
    columns: dict[str, str] = {}  # noqa: RUF012  # msgspec copies it
    name_from: tuple[str, ...] | None = None
    source: str | None = None


class Replacement(Body, frozen=True):
    """A search and replace in titles, descriptions and arguments."""

    old: str
    new: str


class EditOfMany(Checked, frozen=True):
    """`cells` are new values by column, as in a spreadsheet: {"time": "10:00"}."""

    names: Annotated[list[Name], msgspec.Meta(max_length=ROWS_MAX)]
    cells: dict[str, str] = {}  # noqa: RUF012  # msgspec copies it
    replace: Replacement | None = None


class ChangePreview(msgspec.Struct):
    """What would change. If any row is invalid, nothing can be applied.

    `warnings` begins with one line for each of the `conflicts`. `to_record` counts the unchanged
    rows that applying would record as the base for the next import.

    `absent` lists the schedules whose rows have been deleted from the sheet. `starting`, `stopping`
    and `continuing` tell which schedules will start, stop and keep sending. `other_sources` are
    the sheets of which the file may be a renamed copy. `encoding` is that of a CSV file.
    `pairs` has the changed rows without names that may be an existing push, and `moved` names the
    pushes that they take over. `skipped` counts the rows that have no future runs.
    """

    changes: tuple[RowChange, ...]
    bad_rows: tuple[BadRow, ...]
    unchanged: int
    warnings: tuple[str, ...]
    fingerprint: str
    conflicts: tuple[RowConflict, ...]
    kept_edits: tuple[RowConflict, ...]
    to_record: int
    absent: tuple[AbsentRow, ...]
    starting: tuple[str, ...]
    stopping: tuple[str, ...]
    continuing: int
    other_sources: tuple[str, ...]
    encoding: str
    moved: tuple[str, ...]
    pairs: tuple[RowPair, ...]
    skipped: int


class AppliedChanges(msgspec.Struct):
    """The number of changed schedules. `action` is the ID for an undo; "" if nothing changed."""

    action: str
    created: int
    changed: int
    unchanged: int
    warnings: tuple[str, ...]
    removed: int


class CsvFile(msgspec.Struct):
    """A CSV `file` in base64."""

    file: bytes


class ChangeProgress(msgspec.Struct):
    """How many schedules are done. `stage` is null unless this console is handling the request."""

    stage: Stage | None
    done: int
    total: int


async def _plan_changes(request: Request, body: Import | EditOfMany) -> Plan:
    plan = await plan_changes(
        console_of(request).jobs.job_space,
        await _read_changes(request, body),
        stop_runs=body.stop_runs,
        stop_paused_runs=body.stop_paused_runs,
    )
    return evolve(plan, details=_to_preview(plan.prepared))


@operation("GET /schedule-template")
async def show_sheet_template(
    request: Request, job: str = "", zone: str = "UTC", separator: Separator = ","
) -> CsvFile:
    """Return a CSV file in base64 with the columns for a function, and a paused example row."""
    return CsvFile(write_template(job, zone, await read_request_catalog(request), separator))


@operation("GET /schedule-export")
async def export_schedules(
    request: Request,
    search: str = "",
    paused: bool | None = None,
    failed: bool = False,
    separator: Separator = ",",
) -> CsvFile:
    """Return the schedules that match as a CSV file in base64, without secrets."""
    store = schedules_with_app(request)
    return CsvFile(
        await store.export_csv(search, paused=paused, failed=failed, separator=separator)
    )


@operation("POST /schedule-changes/import/recognize", only_reads=True)
async def recognize_sheet(request: Request, body: ChosenFile) -> RecognizedFile:
    """Return the sheet that owns the rows of a file, to pass as the `source` of its import."""
    store = console_of(request).schedules
    context = EditContext(store.job_space)
    stored = [status.schedule for status in await store.list()]
    return await recognize_file(
        context,
        stored,
        await read_request_catalog(request),
        body.file,
        body.name,
        encoding=body.encoding,
        sheet=body.sheet,
        dates=body.dates,
        choice=LayoutChoice(body.job, body.columns, body.name_from),
        source=body.source,
        read_workbook=request.app.state.workbooks.read,
    )


@operation("POST /schedule-changes/import/preview", only_reads=True)
async def preview_import(request: Request, body: Import) -> ChangePreview:
    """Return what the import of a CSV or .xlsx file would change, and its invalid rows."""
    return _to_preview(await _read_changes(request, body))


@operation("POST /schedule-changes/import", plan=_plan_changes)
async def import_schedules(
    request: Request, body: Import, plan: Plan | None = None
) -> AppliedChanges:
    """Apply a CSV or .xlsx file, all or none. Pauses that the sheet did not make are kept."""
    return await _apply(
        request, body, plan.prepared if plan else await _read_checked(request, body)
    )


@operation("POST /schedule-changes/edit/preview", only_reads=True)
async def preview_edit_of_many(request: Request, body: EditOfMany) -> ChangePreview:
    """Return what a bulk edit would change, and the schedules for which it would fail."""
    return _to_preview(await _read_changes(request, body))


@operation("POST /schedule-changes/edit", plan=_plan_changes)
async def edit_many_schedules(
    request: Request, body: EditOfMany, plan: Plan | None = None
) -> AppliedChanges:
    """Change many schedules, all or none. Pauses are kept."""
    return await _apply(
        request, body, plan.prepared if plan else await _read_checked(request, body)
    )


@operation("GET /schedule-changes/progress")
async def show_progress_of_changes(request: Request, progress: str) -> ChangeProgress:
    """Return the progress of the import or bulk edit with that `progress` value."""
    return ChangeProgress(*console_of(request).progress.get(progress, (None, 0, 0)))


async def _read_changes(request: Request, body: Import | EditOfMany) -> ChangePlan:
    store = schedules_with_app(request)
    next_period = body.next_period
    with _report_progress(request, body, "checking") as progress:
        if isinstance(body, EditOfMany):
            replace = (body.replace.old, body.replace.new) if body.replace else None
            return await store.plan_edit(
                body.names, body.cells, replace=replace, next_period=next_period, progress=progress
            )
        return await store.plan_import(
            body.file,
            zone=body.zone,
            encoding=body.encoding,
            dates=body.dates,
            sheet=body.sheet,
            job=body.job,
            columns=body.columns,
            name_from=body.name_from,
            choices=body.choices,
            overwrite=body.overwrite,
            source=body.source,
            remove=body.remove,
            moves=body.moves,
            pairs=body.pairs,
            resume=body.resume,
            everybody=body.everybody,
            partial=body.partial,
            by=console_of(request).user,
            next_period=next_period,
            progress=progress,
            _importer=Importer(bool(console_of(request).person), body.saved_unix_ms),
            _read_workbook=request.app.state.workbooks.read,
        )


def _to_preview(plan: ChangePlan) -> ChangePreview:
    return ChangePreview(
        changes=plan.changes,
        bad_rows=plan.bad_rows,
        unchanged=plan.unchanged,
        warnings=plan.warnings,
        fingerprint=plan.fingerprint,
        conflicts=plan.conflicts,
        kept_edits=plan.kept_edits,
        to_record=len(plan.recorded),
        absent=plan.absent,
        starting=plan.starting,
        stopping=plan.stopping,
        continuing=plan.continuing,
        other_sources=plan.other_sources,
        encoding=plan.encoding,
        moved=plan.moved,
        pairs=plan.pairs,
        skipped=plan.skipped,
    )


async def _read_checked(request: Request, body: Import | EditOfMany) -> ChangePlan:
    """Return the changes of a request; raise Refused if they no longer have its `fingerprint`."""
    plan = await _read_changes(request, body)
    # A repeated request may find nothing to do, but a previewed change may also be a conflict now.
    choices = body.choices if isinstance(body, Import) else {}
    has_work = plan.planned or any(conflict.name not in choices for conflict in plan.conflicts)
    if has_work and body.fingerprint not in ("", plan.fingerprint):
        raise Refused("the schedules have changed since the preview; preview the changes again")
    return plan


async def _apply(request: Request, body: Checked, plan: ChangePlan) -> AppliedChanges:
    with _report_progress(request, body, "saving") as progress:
        result = await schedules_with_app(request).apply_plan(
            plan,
            by=console_of(request).user,
            why=body.why,
            progress=progress,
            stop_runs=body.stop_runs,
            _stop_paused_runs=body.stop_paused_runs,
        )
    created = sum(change.is_new for change in plan.changes)
    # People know a push by its title, and not by a name that was derived from its row.
    rows: list[AbsentRow | RowChange] = [*plan.absent, *plan.changes]
    titles = {row.name: row.title for row in rows if is_derived_name(row.name)}
    parts = (warning.partition(": ") for warning in result.warnings)
    warnings = (
        *plan.warnings,
        *(titles.get(name, name) + colon + text for name, colon, text in parts),
    )
    return AppliedChanges(
        action=result.id,
        created=created,
        changed=len(plan.changes) - created,
        unchanged=plan.unchanged,
        warnings=warnings,
        removed=len(plan.removed),
    )


@contextmanager
def _report_progress(request: Request, body: Checked, stage: Stage) -> Iterator[Progress]:
    """Yield a callback that publishes progress under `body.progress` until the block ends."""
    reports = console_of(request).progress
    try:
        yield lambda done, total: reports.update({body.progress: (stage, done, total)})
    finally:
        reports.pop(body.progress, None)
