"""Selects the scheduled times that a backfill runs, and the runs that it repairs.

This module only reads. `backfills` stores the result.

Failures:

- If one scheduled time is rejected when you start a backfill, the whole backfill is rejected.
- If a run can no longer be continued when its turn comes, it is skipped, and coord emits the event
  `schedule.skipped`. A failed job is also skipped if it was retried or deleted meanwhile, and its
  run is no longer in the history.
- A failed run does not stop the backfill. When you repair a failed or outdated run, it keeps the
  parameters that it was started with.
- `--failed` also repairs an unfinished pipeline that has a failed job. That repair starts
  immediately, regardless of `--max-running`. So do the stopped and failed jobs that a run has
  spawned.
- `--failed` and `--missing` are rejected for scheduled times that are older than the history.
- One backfill can repair about 3,000 failed pipeline runs. If there are more, choose a shorter
  period.

With `--stage`:

- If the day has succeeded and its pipeline is still stored, the stage runs in that pipeline, with
  the stored results and parameters. `Run.lacks` then lists the stages that used the stage's old
  results, until you rerun them too. If the default of a parameter has changed since, the request is
  rejected unless you pass the old value with `--param`.
- Otherwise, or if you pass different parameters, the stage runs in a separate pipeline, which does
  not change the state of the day. This is rejected if the stage needs the results of other stages.
"""

from collections.abc import Collection, Mapping, Sized
from contextlib import suppress
from itertools import islice

from attrs import evolve, field, frozen

from coord.errors import Misuse, Refused
from coord.workers.jobs.calls.checks import UNIX_MS_MAX, check_whole
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.run_info import INCOMPLETE
from coord.workers.pipelines.gating.outdated import OutdatedSearch
from coord.workers.pipelines.retries import prepare_retry
from coord.workers.pipelines.retry_plan import RetryRequest
from coord.workers.pipelines.store import PipelineStore, stage_names
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.edits.occurrence_status import (
    read_series,
)
from coord.workers.schedules.manual_runs.continuations import find_missing_kinds
from coord.workers.schedules.manual_runs.covered_holes import CoveredHoles
from coord.workers.schedules.manual_runs.run_arguments import validate_params
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.schedule import (
    BACKFILL_MAX,
    Cause,
    Rule,
    Schedule,
)
from coord.workers.schedules.scheduler.approval_waits import overtaking_warnings
from coord.workers.schedules.scheduler.intervals import (
    IntervalRecord,
    read_intervals,
)
from coord.workers.schedules.scheduler.outdated import with_outdated
from coord.workers.schedules.scheduler.repairs import (
    UNDER_WAY,
    Repairs,
    under_way_text,
)
from coord.workers.schedules.scheduler.rerun_decision import (
    UNFINISHED,
    Facts,
    Rerun,
    RerunDecision,
    Selection,
    decide,
)
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs
from coord.workers.schedules.scheduler.starting import (
    ScheduleSnapshot,
)
from coord.workers.timetable.intervals import Interval, last_runs, read_fired
from coord.workers.timetable.times import (
    dues,
    interval_start,
    iso,
    unpaused,
)


@frozen
class BackfillRequest:
    """A request to run the scheduled times of a period; see `ScheduleStore.start_backfill`.

    With `only`, which has the times that a person has confirmed, no other time is selected.
    """

    after_unix_ms: int
    until_unix_ms: int
    failed: bool = False
    missing: bool = False
    max_running: int | None = None
    params: Mapping[str, object] = field(factory=dict)
    by: str = ""
    revision: int | None = None
    again: bool = False
    removed: Collection[str] | None = None
    stage: str = ""
    outdated: bool = False
    skip_replaced: bool = False
    only: Collection[int] | None = None

    def allows(self, due_unix_ms: int) -> bool:
        """Tell whether `only` permits a scheduled time."""
        return self.only is None or due_unix_ms in self.only

    @property
    def rerun(self) -> Rerun:
        """The request as `decide` takes it, with its parameters as they were given."""
        flags: dict[Selection, bool] = {
            "failed": self.failed,
            "missing": self.missing,
            "outdated": self.outdated,
        }
        selects = [selection for selection, is_set in flags.items() if is_set]
        return Rerun(
            self.params,
            self.again,
            stage_names(self.removed),
            self.stage,
            kind="backfill",
            selects=tuple(selects),
            skip_replaced=self.skip_replaced,
        )


async def select_due_times(
    context: EditContext, snapshot: ScheduleSnapshot, request: BackfillRequest
) -> tuple[dict[int, Interval], list[str]]:
    """Return the intervals that a backfill would run by time, oldest first, and warnings."""
    after = request.after_unix_ms
    until = request.until_unix_ms
    check_whole("the start of a backfill, unix ms", after, 0, UNIX_MS_MAX)
    check_whole("the end of a backfill, unix ms", until, 0, UNIX_MS_MAX)
    if not after < until <= context.timer.now_unix_ms():
        raise Misuse("a backfill needs a start before its end, and an end in the past")
    job_space = context.job_space
    series = await read_series(job_space, snapshot.schedule, snapshot.state, all_runs=True)
    rerun = evolve(
        request.rerun, params=await validate_params(context, snapshot.schedule, request.params)
    )
    covered_holes = CoveredHoles(job_space, series, rerun)
    repairs = Repairs(job_space, snapshot, series.fired_runs, context.codecs, rerun)
    times, rule_warnings = _backfill_times(series, request)
    warnings: list[str] = []
    if request.again and not (request.stage or rerun.selects):  # earlier runs do not matter
        records = [Interval(due, Cause.BACKFILL, 0, start) for due, start in times.items()]
        for due in times:
            await repairs.check_old_children(due)
    else:
        selected = await _select_intervals(job_space, snapshot, series, times, rerun)
        if not request.again:
            if rerun.only_repairs:  # see `find_incomplete_runs`
                selected = [record for record in selected if record.state not in INCOMPLETE]
            selected, warnings = await covered_holes.for_backfill(selected)
        if in_progress := [record for record in selected if record.state in UNDER_WAY]:
            count = (
                "1 due time is" if len(in_progress) == 1 else f"{len(in_progress)} due times are"
            )
            warnings.append(f"{count} skipped: {under_way_text(in_progress[0])}")
        startable = [record for record in selected if record.state not in UNDER_WAY]
        if not (request.stage or rerun.selects):
            if succeeded := sum(record.state == "done" for record in startable):
                warnings.append(
                    f"{succeeded} of {len(selected)} due times have succeeded, and are skipped; to "
                    "repeat them, pass --again (again=True)"
                )
            startable = [record for record in startable if record.state != "done"]
        records = await repairs.next_runs(startable, Cause.BACKFILL)
    records = [record for record in records if request.allows(record.due_unix_ms)]
    warnings += await repairs.warnings(records) + rule_warnings
    if request.outdated:
        warnings += overtaking_warnings(snapshot, len(records))
    return {
        record.due_unix_ms: covered_holes.with_occurrence(record) for record in records
    }, warnings


def _backfill_times(series: Series, request: BackfillRequest) -> tuple[dict[int, int], list[str]]:
    """Return the times that applied in a period, with their interval starts, and warnings."""
    after = request.after_unix_ms
    until = request.until_unix_ms
    times = series.ledger.interval_starts(after, until, BACKFILL_MAX + 1)
    _check_count(times)
    rule = unpaused(series.schedule.rule)
    if request.rerun.selects:
        return times, []
    for due, last_run in series.ledger.last_runs.items():
        if due in times:  # an occurrence that has run at two times is repeated only once
            times.pop(last_run.firing.stands_for_unix_ms, None)
    if follows_rule(times, rule, request):
        return times, []
    if not times:  # days may have been added to the rule afterwards, in order to run them
        return {due: interval_start(rule, due) for due in _all_due_times(rule, after, until)}, []
    warning = (
        "the timing rule has changed, and this backfill uses the scheduled times that applied on "
        "those days. For a time of the current rule, use `coord schedule run --due TIME --again`"
    )
    return times, [warning]


def follows_rule(times: Collection[int], rule: Rule, request: BackfillRequest) -> bool:
    """Tell whether some times are exactly those that a rule has in the period of a request."""
    by_rule = dues(rule, request.after_unix_ms, request.until_unix_ms)
    return list(times) == list(islice(by_rule, len(times) + 1))


async def _select_intervals(
    job_space: JobSpace,
    snapshot: ScheduleSnapshot,
    series: Series,
    times: Mapping[int, int],
    rerun: Rerun,
) -> list[IntervalRecord]:
    """Return the intervals that a backfill selects, except those of `find_live_repairs`."""
    if not rerun.selects:
        return await read_intervals(
            job_space, evolve(snapshot, backfill=None), series.ledger, times
        )
    records = await read_intervals(job_space, snapshot, series.ledger, times)
    if unknown := [record for record in records if record.state == "unknown"]:
        raise Refused(
            f"the history of schedule {snapshot.schedule.name!r} no longer shows the result of "
            f"{iso(unknown[-1].due_unix_ms, unknown[-1].zone)}; start after that, or run all due "
            "times with --again (again=True)"
        )
    records = [record for record in records if record.state not in UNFINISHED]
    if "outdated" in rerun.selects:
        records = await with_outdated(job_space, snapshot.schedule, records)

    def is_selected(record: IntervalRecord) -> bool:
        facts = Facts(
            record.state, is_outdated=bool(record.outdated_by), is_rejected=record.is_rejected
        )
        return decide(rerun, facts) is not RerunDecision.NOT_SELECTED

    return list(filter(is_selected, records))


async def plan_backfill(
    context: EditContext, snapshot: ScheduleSnapshot, request: BackfillRequest
) -> tuple[list[int], list[str]]:
    """Return the times that `start_backfill` would run or repair, and its warnings."""
    times, warnings = await select_due_times(context, snapshot, request)
    live_repairs = await find_live_repairs(context, snapshot.schedule, request)
    repaired = (
        due
        for due, unfinished in live_repairs.items()
        if unfinished.decision is RerunDecision.REPAIR
    )
    continued = []
    for run in await find_incomplete_runs(context, snapshot.schedule, request):
        try:
            await find_missing_kinds(context.job_space, snapshot.schedule.name, run)
            continued.append(run.due_unix_ms)
        except Refused as error:
            warnings.append(str(error))
    return sorted({*times, *repaired, *continued}), warnings


@frozen
class LiveRepair:
    """An unfinished pipeline that a backfill selects."""

    pipeline: str
    decision: RerunDecision
    problem: str
    outdated_stages: Collection[str]


async def find_live_repairs(
    context: EditContext, schedule: Schedule, request: BackfillRequest
) -> dict[int, LiveRepair]:
    """Return the unfinished pipelines that `failed` or `outdated` selects, by their time."""
    if not (request.failed or request.outdated):
        return {}
    job_space = context.job_space
    search = OutdatedSearch(job_space)
    repairs = {}
    for due, pipeline in (await _read_live_runs(context, schedule, request)).items():
        has_failure = request.failed and await _has_failure(job_space, pipeline)
        stale_stages: list[str] = []
        if request.outdated:
            stale_stages += await search.stale_stages(schedule.name, due, "running", pipeline)
        facts = Facts("running", is_outdated=bool(stale_stages), needs_repair=has_failure)
        decision = decide(request.rerun, facts)
        if decision is not RerunDecision.NOT_SELECTED:
            problem = "has partly failed" if has_failure else "is outdated"
            repairs[due] = LiveRepair(pipeline, decision, problem, stale_stages)
    return repairs


async def find_incomplete_runs(
    context: EditContext, schedule: Schedule, request: BackfillRequest
) -> list[RunRecord]:
    """Return the stopped and partly failed runs whose spawned jobs a backfill continues."""
    rerun = request.rerun
    if schedule.pipeline is not None or not rerun.only_repairs:
        return []
    runs = await _read_last_runs(context, schedule, request)
    return [run for run in runs if decide(rerun, Facts(run.state)) is RerunDecision.RESUME]


async def _read_live_runs(
    context: EditContext, schedule: Schedule, request: BackfillRequest
) -> dict[int, str]:
    """Return the unfinished pipelines in the period of a request, by scheduled time."""
    if schedule.pipeline is None:
        return {}
    return {
        run.due_unix_ms: run.id
        for run in await _read_last_runs(context, schedule, request)
        if not run.has_ended and not isinstance(run.id, JobId)
    }


async def _read_last_runs(
    context: EditContext, schedule: Schedule, request: BackfillRequest
) -> list[RunRecord]:
    """Return the last run of each scheduled time in the period of a request."""
    last_run_by_due = last_runs(
        await read_fired(context.client, context.places.space, schedule.name)
    )
    runs_in_period = [
        run
        for due, run in last_run_by_due.items()
        if request.after_unix_ms < due <= request.until_unix_ms and request.allows(due)
    ]
    return await read_runs(context.job_space, schedule, runs_in_period)


async def _has_failure(job_space: JobSpace, pipeline: str) -> bool:
    """Tell whether a pipeline has a failed stage, or a failed job that will fail its stage."""
    with suppress(Refused):  # there is nothing to retry, or it was deleted
        if not (await PipelineStore(job_space).status(pipeline)).causes:
            await prepare_retry(job_space, pipeline, RetryRequest(), None)
        return True
    return False


def _all_due_times(rule: Rule, after_unix_ms: int, until_unix_ms: int) -> list[int]:
    """Return a rule's times in a period; raise Misuse if there are over `BACKFILL_MAX`."""
    times = list(islice(dues(rule, after_unix_ms, until_unix_ms), BACKFILL_MAX + 1))
    _check_count(times)
    return times


def _check_count(times: Sized) -> None:
    if len(times) > BACKFILL_MAX:
        raise Misuse(f"a backfill of more than {BACKFILL_MAX} due times; choose a shorter period")
