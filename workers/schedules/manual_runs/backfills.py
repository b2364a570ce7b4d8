"""Starts, pauses and cancels backfills, which run the scheduled times of a past period.

A backfill is one key, which the steward advances in the transaction that starts each of its runs.

- A backfill creates no new holes. It alternates with the schedule's regular runs. Until the
  schedule has caught up, a regular run waits for backfill runs and for other runs that the backfill
  has delayed. If a delayed run takes a whole interval, the schedule could never catch up, so the
  overlap policy applies again. With `cancel_old`, only the newest regular run waits.
- No run starts on a partly backfilled upstream. A run waits for the backfill of each schedule that
  its `RunDone` names, even if that backfill is paused. The exception is schedules that wait for
  each other. For backfills and `coord schedule run`, timeouts start after this wait. A regular run
  keeps its normal timeouts. If you retry a failed run before the backfill repairs it, other runs
  wait only until that retry succeeds.

Outdated runs join the schedule's current backfill, except with `--stage`. The backfill keeps its
`--max-running`, and stays paused if it is paused.

In a backfill of outdated runs, a run that waits only for an approval gives up its overlap lock. Its
approved stages may therefore run concurrently with other runs.
"""

import logging
from collections.abc import Callable, Collection, Mapping
from functools import partial

import msgspec
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse, Refused
from coord.recipes.errors import Contended
from coord.workers.errors import (
    BackfillInProgress,
    NoBackfill,
)
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job_space import TRIES_MAX
from coord.workers.pipelines.retry_plan import RetryRequest
from coord.workers.pipelines.store import PipelineStore, repair, stage_names
from coord.workers.schedules.edits.edits import EditContext, report_warnings
from coord.workers.schedules.manual_runs.backfill_plan import (
    BackfillRequest,
    find_incomplete_runs,
    find_live_repairs,
    follows_rule,
    select_due_times,
)
from coord.workers.schedules.manual_runs.continuations import continue_run, find_missing_kinds
from coord.workers.schedules.manual_runs.lookup import known_schedule, waits_for_itself
from coord.workers.schedules.manual_runs.run_arguments import validate_params
from coord.workers.schedules.schedule import (
    BACKFILL_MAX,
    Backfill,
    Cause,
    Overlap,
    Schedule,
)
from coord.workers.schedules.scheduler.pending_intervals import (
    default_backfill_interval,
    merge_backfills,
)
from coord.workers.schedules.scheduler.rerun_decision import (
    RerunDecision,
)
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.scheduler.starting import (
    ScheduleSnapshot,
    unchanged,
)
from coord.workers.schedules.scheduler.stored_form import encode_backfill
from coord.workers.schedules.scheduler.unfinished_runs import cancel_run
from coord.workers.timetable.intervals import Interval, read_fired
from coord.workers.timetable.times import (
    iso,
    unpaused,
)

_RECORDS_BYTES_MAX = 512 * 1024  # of a backfill, which is written again at each of its steps

log = logging.getLogger("coord.workers")


async def start_backfill(
    context: EditContext,
    name: str,
    request: BackfillRequest,
    warn: Callable[[str], object] | None = None,
) -> list[int]:
    """Store a backfill, repair unfinished runs, and return the scheduled times of both."""
    warn = warn or partial(log.warning, "schedule %s: %s", name)
    schedule = (await known_schedule(context, name, request.revision)).schedule
    # Find these first. Once stored, the backfill may continue a failed run, which would then be
    # mistaken for an unfinished run that needs repair.
    live_repairs = await find_live_repairs(context, schedule, request)
    times = set(await _store_backfill(context, name, request, warn))
    job_space = context.job_space
    for run in await find_incomplete_runs(context, schedule, request):
        try:
            for kind in await find_missing_kinds(job_space, name, run):
                await continue_run(job_space, name, run.id, kind)
            times.add(run.due_unix_ms)
        except Refused as error:
            warn(str(error))
    pipelines = PipelineStore(job_space)
    for due, unfinished in live_repairs.items():
        if due in times:  # it has ended meanwhile
            continue
        pipeline = unfinished.pipeline
        subject = (
            f"the run of {iso(due, schedule.rule.zone)} {unfinished.problem}, and has not ended"
        )
        if unfinished.decision is not RerunDecision.REPAIR:
            warn(f"{subject}, so it is skipped; `coord pipeline retry {pipeline}` repairs it")
            continue
        try:
            retry_request = RetryRequest(
                removed=stage_names(request.removed), outdated=unfinished.outdated_stages
            )
            await repair(pipelines, pipeline, retry_request)
            times.add(due)
        except Refused as error:
            warn(f"{subject}; {pipeline} is skipped, because its repair is refused: {error}")
    return sorted(times)


async def _store_backfill(
    context: EditContext, name: str, request: BackfillRequest, warn: Callable[[str], object]
) -> list[int]:
    """Store a backfill for the steward to run, and return its scheduled times.

    A request for outdated runs is merged into an unfinished backfill.

    Raises:
        BackfillInProgress: another backfill is unfinished, and this request cannot join it.
    """
    key = context.places.backfill(name)
    user = await user_of(context.client)
    for _ in range(TRIES_MAX):
        snapshot = await known_schedule(context, name, request.revision)
        if snapshot.backfill is not None and (request.stage or not request.outdated):
            raise BackfillInProgress(f"the previous backfill of schedule {name!r} has not ended")
        times, warnings = await select_due_times(context, snapshot, request)
        params = await validate_params(context, snapshot.schedule, request.params)
        new_backfill = _new_backfill(snapshot.schedule, request, times, user, params)
        if not times:
            report_warnings(name, warnings, warn)
            return []
        if snapshot.backfill is not None:
            new_backfill = merge_backfills(snapshot.backfill, new_backfill, snapshot.schedule.rule)
            if new_backfill.paused:
                warnings.append("these runs join a paused backfill, and start when it is resumed")
        if len(msgspec.json.encode(new_backfill.intervals)) > _RECORDS_BYTES_MAX:
            raise Misuse(
                f"{len(new_backfill.intervals)} due times have parameters or a run to continue, "
                "which is too much for one backfill; choose a shorter period"
            )
        await context.job_space.levels.check(new_backfill)
        # A removed schedule must not get a backfill, and the progress of a concurrent backfill must
        # not be overwritten.
        guards = [
            ops.modified(context.places.spec(name), "==", snapshot.revision),
            ops.modified(key, "==", snapshot.backfill_revision),
        ]
        if not request.again:
            # A selected time may have got a run during the selection. Guarding the original state
            # would also fail on unrelated runs. So read the state again, check the runs up to it,
            # and guard that newer state.
            latest = await known_schedule(context, name)
            if await _was_run_since(context, snapshot, times.values()):
                continue
            guards += unchanged(context.places, latest)
        if (
            await context.client.txn(guards, [ops.put(key, encode_backfill(new_backfill))])
        ).succeeded:
            report_warnings(name, warnings, warn)
            return list(times)
    raise Contended


async def _was_run_since(
    context: EditContext, snapshot: ScheduleSnapshot, intervals: Collection[Interval]
) -> bool:
    """Tell whether a run has started for any of the intervals since the snapshot was read."""
    assert snapshot.state is not None
    later_runs = await read_fired(
        context.client, context.places.space, snapshot.schedule.name, snapshot.state.firings
    )
    times = {interval.stands_for_unix_ms or interval.due_unix_ms for interval in intervals}
    return any(
        (run.firing.stands_for_unix_ms or run.firing.due_unix_ms) in times for run in later_runs
    )


def _new_backfill(
    schedule: Schedule,
    request: BackfillRequest,
    times: Mapping[int, Interval],
    user: str,
    params: dict[str, object],
) -> Backfill:
    """Build the backfill record for a request; raise Misuse if its options are invalid."""
    max_running = request.max_running
    if waits_for_itself(schedule):
        if max_running:
            raise Misuse(
                f"each run of {schedule.name} waits for the previous run; omit max_running"
            )
        max_running = 0
    if max_running is None:
        max_running = 0 if schedule.overlap is Overlap.ALLOW else 1
    check_whole("max_running of a backfill", max_running, 0, BACKFILL_MAX)
    rule = unpaused(schedule.rule)
    after = request.after_unix_ms
    until = request.until_unix_ms
    nondefault_intervals = (
        interval
        for due, interval in times.items()
        if interval != default_backfill_interval(rule, due)
    )
    is_whole = not request.rerun.selects and follows_rule(times, rule, request)
    return Backfill(
        after,
        until,
        request.by,
        user,
        rule=rule,
        only=None if is_whole else tuple(times),
        max_running=max_running,
        params=params,
        total=len(times),
        intervals=tuple(nondefault_intervals),
        has_corrections=request.outdated,
        _is_again=request.rerun.again,
    )


async def backfill(
    context: EditContext,
    name: str,
    after_unix_ms: int,
    until_unix_ms: int,
    by: str,
    max_running: int | None = None,
    *,
    again: bool = False,
) -> int:
    """Store a backfill of all scheduled times of a period, and return their number."""
    request = BackfillRequest(
        after_unix_ms, until_unix_ms, max_running=max_running, by=by, again=again
    )
    return len(await start_backfill(context, name, request))


async def set_backfill_paused(context: EditContext, name: str, *, paused: bool) -> int:
    """Pause or resume a backfill, and return the revision of that write.

    Raises:
        NoBackfill: there is none.
    """
    key = context.places.backfill(name)
    for _ in range(TRIES_MAX):
        snapshot = await known_schedule(context, name)
        if snapshot.backfill is None:
            raise NoBackfill(name)
        put = ops.put(key, encode_backfill(replace(snapshot.backfill, paused=paused)))
        reply = await context.client.txn(
            [ops.modified(key, "==", snapshot.backfill_revision)], [put]
        )
        if reply.succeeded:
            return reply.revision
    raise Contended


async def cancel_backfill(context: EditContext, name: str) -> int:
    """Delete a backfill, cancel its unfinished runs, and return the number of those runs."""
    key = context.places.backfill(name)
    job_space = context.job_space
    cancelled_ids = set[str]()
    for _ in range(TRIES_MAX):
        # Paused first and deleted last, so that an interrupted call leaves it stopped and visible.
        try:
            revision = await set_backfill_paused(context, name, paused=True)
        except NoBackfill:
            revision = 0  # an unlimited backfill is deleted as soon as all its runs have started
        schedule = (await known_schedule(context, name)).schedule
        fired_runs = await read_fired(context.client, context.places.space, name)
        backfill_runs = [fired for fired in fired_runs if fired.firing.cause is Cause.BACKFILL]
        for run_record in await read_runs(job_space, schedule, backfill_runs):
            if not run_record.has_ended:
                await cancel_run(job_space, run_record.id, "its backfill was cancelled")
                cancelled_ids.add(run_record.id)
        if not revision and not cancelled_ids:
            raise NoBackfill(name)
        # If somebody has resumed the backfill meanwhile, it may have started further runs.
        reply = await context.client.txn([ops.modified(key, "<", revision + 1)], [ops.delete(key)])
        if reply.succeeded:
            return len(cancelled_ids)
    raise Contended
