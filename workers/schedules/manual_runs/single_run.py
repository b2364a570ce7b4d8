"""Plans and starts a single run on request, for now or for a past scheduled time.

A request is rejected while a run for another scheduled time is unfinished, unless you pass
`--overlap` or the schedule has `overlap="allow"`. Regular runs wait for a repair as they do for a
backfill, except with `cancel_old`.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import islice
from typing import Any

from attrs import evolve, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Misuse, Refused
from coord.protocol.requests import Compare, PutReply, RangeReply, TxnOp
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.errors import (
    NotEnded,
    NothingToRetry,
    PipelineStillRunning,
)
from coord.workers.jobs.families.index import ResumeKind
from coord.workers.jobs.job import JobId
from coord.workers.jobs.job_space import TRIES_MAX, JobSpace
from coord.workers.jobs.operations.old_children import OldChild, build_stop_children_txn
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import INCOMPLETE
from coord.workers.pipelines.repair import collect_retry_warnings, try_commit_retry
from coord.workers.pipelines.retries import PreparedRetry, prepare_retry
from coord.workers.pipelines.retry_plan import RetryRequest
from coord.workers.pipelines.store import stage_names
from coord.workers.schedules.edits.edits import EditContext, report_warnings
from coord.workers.schedules.edits.occurrence_status import (
    is_in_backfill,
    read_series,
    read_status,
)
from coord.workers.schedules.edits.repeated_sends import (
    describe_repeat,
    describe_rest,
    due_of_single_push,
    find_halted_push,
)
from coord.workers.schedules.manual_runs.continuations import (
    continue_run,
    find_missing_kinds,
)
from coord.workers.schedules.manual_runs.covered_holes import CoveredHoles
from coord.workers.schedules.manual_runs.lookup import (
    known_schedule,
    waits_for_itself,
)
from coord.workers.schedules.manual_runs.overdue import find_overdue, is_overdue, take_over
from coord.workers.schedules.manual_runs.run_arguments import (
    Day,
    not_due_error,
    span,
    validate_params,
)
from coord.workers.schedules.manual_runs.skipped_intervals import (
    find_lost_dates,
    find_skipped_times,
)
from coord.workers.schedules.occurrences.series import Series
from coord.workers.schedules.queries.listing import read_last_run
from coord.workers.schedules.schedule import (
    Cause,
    Overlap,
    StartedId,
)
from coord.workers.schedules.scheduler.corrections import (
    build_correction,
    find_correction,
    with_corrected_runs,
    with_recipients,
)
from coord.workers.schedules.scheduler.intervals import (
    IntervalRecord,
    read_intervals,
)
from coord.workers.schedules.scheduler.misses import Missed, decode_missed
from coord.workers.schedules.scheduler.periods import with_period
from coord.workers.schedules.scheduler.repairs import Repairs, prepare_continuation, under_way_text
from coord.workers.schedules.scheduler.replaced_runs import (
    build_supersede_ops,
    cancel_leftover_children,
    conditions_of,
    find_leftover_children,
    with_cancellation,
)
from coord.workers.schedules.scheduler.requested_runs import request_run
from coord.workers.schedules.scheduler.rerun_decision import (
    UNFINISHED,
    Facts,
    Rerun,
    RerunDecision,
    decide,
)
from coord.workers.schedules.scheduler.runs import RunRecord, read_runs
from coord.workers.schedules.scheduler.spawned_jobs import find_resumable_run
from coord.workers.schedules.scheduler.starting import (
    ScheduleSnapshot,
    active_job,
    no_new_backfill,
    run_now,
)
from coord.workers.timetable.intervals import Fired, Interval
from coord.workers.timetable.times import (
    dues,
    interval_start,
    iso,
    unpaused,
)

_RUN_AGAIN = "choose to send it to everybody again with --again (again=True)"


@frozen
class RunOptions:
    """A request for one run; see `ScheduleStore.run`.

    `occurrence_unix_ms` is like `due`, but without `again` it never repeats a success.
    """

    overlap: bool = False
    due: Day | None = None
    params: Mapping[str, object] | None = None
    revision: int | None = None
    again: bool = False
    removed: Collection[str] | None = None
    stage: str = ""
    repair: bool = False
    occurrence_unix_ms: int = 0

    def check(self) -> None:
        """Raise Misuse if the options do not fit together."""
        if self.stage and self.due is None:
            raise Misuse("a run of one stage needs the due time; pass --due (due=)")


@frozen
class _RunDecision:
    """How to carry out the request for one run.

    Attributes:
        known: the snapshot on which the decision is based.
        interval: what to start a run for; None if an unfinished pipeline is repaired in place.
        retry: the retry of the pipeline that is continued or repaired, if any.
        overlap: whether the run may start while another run is unfinished.
        warnings: messages to show once the run has started.
        guards: further conditions for the transaction that starts the run.
        old_children: the child jobs of earlier runs that the transaction stops.
        takeover_ops: if the run is for an overdue time, the steward's records to write with it.
        cancels: the waiting job of an earlier run that the transaction cancels, if any.
        resumes: instead of starting anything, the run to continue and the kinds of its jobs.
    """

    known: ScheduleSnapshot
    interval: Interval | None
    retry: PreparedRetry | None
    overlap: bool
    warnings: Sequence[str] = ()
    guards: Sequence[Compare] = ()
    old_children: Sequence[OldChild] = ()
    takeover_ops: Sequence[TxnOp] | None = None
    cancels: str = ""
    resumes: tuple[RunRecord, Sequence[ResumeKind]] | None = None


class RepairLine(str):
    """The line of a plan that names the occurrence which a run would repair."""

    due = ""


class ResumeLine(str):
    """The line of a plan that continues the spawned jobs of a run."""


class RestLine(str):
    """The line of a plan that sends a push only to the recipients that do not have it."""


async def plan_run(context: EditContext, name: str, options: RunOptions) -> list[str]:
    """Return what `run` would do, and then its warnings; see `ScheduleStore.plan_run`."""
    decision = await _decide_with_warnings(context, name, options)
    if decision.resumes is not None:
        record, kinds = decision.resumes
        return [ResumeLine(f"the {' and '.join(kinds)} jobs of run {record.id} continue")]
    if decision.interval is not None:
        _check_no_active_run(decision.known, overlap=decision.overlap)
    if (retry := decision.retry) is not None:
        how = "continues with the current definition" if retry.is_corrected else "continues"
        return [f"run {retry.pipeline} {how}", *retry.lines, *decision.warnings]
    if decision.interval and decision.interval.continues:
        return [f"run {decision.interval.continues} continues", *decision.warnings]
    if options.due is None and decision.interval and (due := decision.interval.occurrence_unix_ms):
        when = iso(due, decision.known.schedule.rule.zone)
        why = "did not succeed" if decision.takeover_ops is None else "is overdue, and is sent once"
        line = RepairLine(f"the run is for the occurrence of {when}, which {why}")
        line.due = when if decision.interval.is_decisive else ""
        return [line, *decision.warnings]
    if options.repair and options.due is None:
        return ["this run is in addition to its due times", *decision.warnings]
    what = f"stage {options.stage}" if options.stage else "all its jobs"
    return [f"a new run starts, with {what}", *decision.warnings]


async def run(
    context: EditContext, name: str, warn: Callable[[str], object] | None = None, **given: Any
) -> StartedId:
    """Start one run of a schedule; `given` are `RunOptions`. See `ScheduleStore.run`."""
    options = RunOptions(**given)
    job_space = context.job_space
    for _ in range(TRIES_MAX):
        decision = await _decide_with_warnings(context, name, options)
        if decision.resumes is not None:
            record, kinds = decision.resumes
            for kind in kinds:
                await continue_run(job_space, name, record.id, kind)
            return record.id
        if decision.interval is not None:
            run_id = await job_space.leases.retrying(
                partial(_start, context, decision, decision.interval)
            )
        else:
            assert decision.retry is not None
            is_done = await try_commit_retry(job_space, decision.retry, overlap=True, is_quiet=True)
            run_id = decision.retry.pipeline if is_done else None
        if run_id is not None:
            report_warnings(name, decision.warnings, warn)
            return run_id
    raise Contended


async def correct_run(context: EditContext, name: str, run_id: str) -> StartedId:
    """Start the correction of a stopped or partly failed run; see `ScheduleStore.correct_run`."""
    job_space = context.job_space
    for _ in range(TRIES_MAX):
        snapshot = await known_schedule(context, name)
        old, _ = await find_resumable_run(job_space, name, run_id, "stopped", "failed")
        if snapshot.schedule.pipeline is not None:
            raise Refused(f"schedule {name} now starts a pipeline; nothing was started")
        correction = await find_correction(job_space, name, old)
        interval = replace(_repeat_interval(context, old), _corrects=correction)
        decision = _RunDecision(snapshot, interval, None, overlap=False)
        if new_id := await job_space.leases.retrying(partial(_start, context, decision, interval)):
            return new_id
    raise Contended


def _repeat_interval(context: EditContext, old: Fired) -> Interval:
    """Return the record of a requested run that takes the place of another."""
    interval = replace(
        old.firing, cause=Cause.RUN, fired_unix_ms=0, params=old.firing.params or {}, replaces=""
    )
    if old.firing.is_for_now:
        return replace(interval, due_unix_ms=context.timer.now_unix_ms())
    return interval


async def try_replace(
    context: EditContext, snapshot: ScheduleSnapshot, old: Fired
) -> StartedId | None:
    """Cancel a run's waiting job and start the run again, in one transaction.

    Returns:
        The ID of the new run; None after a concurrent change.

    Raises:
        NotWaiting: the job cannot be cancelled in that way.
    """
    interval = _repeat_interval(context, old)
    if snapshot.active_run == old.job_id:
        snapshot = evolve(snapshot, active_run=None)
    decision = _RunDecision(snapshot, interval, None, overlap=False, cancels=str(old.job_id))
    return await _start(context, decision, interval)


async def _decide_with_warnings(
    context: EditContext, name: str, options: RunOptions
) -> _RunDecision:
    """Decide a request, and warn if it starts a run although the last one has only partly sent."""
    decision = await _decide_run(context, name, options)
    snapshot = decision.known
    if decision.interval is None or snapshot.state is None or snapshot.schedule.pipeline:
        return decision
    if due_of_single_push(snapshot.schedule) and not options.again:
        decision = await _narrow_to_rest(context.job_space, decision, decision.interval)
    last = await read_last_run(context.job_space, snapshot.schedule, snapshot.state)
    if last and last.progress and last.state in ("sending", *INCOMPLETE):
        interval = decision.interval
        assert interval is not None
        if (
            interval.is_for_now or interval.due_unix_ms == last.due_unix_ms
        ) and not interval._corrects:
            progress = await with_corrected_runs(
                context.job_space, name, last.number, last.progress
            )
            return evolve(decision, warnings=[describe_repeat(last, progress), *decision.warnings])
    return decision


async def _narrow_to_rest(
    job_space: JobSpace, decision: _RunDecision, interval: Interval
) -> _RunDecision:
    """Let a requested run of a single push that was stopped halfway go only to the rest."""
    schedule = decision.known.schedule
    name = schedule.name
    series = await read_series(job_space, schedule, decision.known.state)
    pending = series.state._next_send_for(due_of_single_push(schedule))
    interval = await with_recipients(job_space, name, series.state, interval)
    is_for_everybody = interval.params or (pending and pending.to == "everybody")
    push = await find_halted_push(job_space, series, schedule)
    if push and (interval._corrects or (interval.is_for_now and not is_for_everybody)):
        warning = await describe_rest(job_space, name, push, _RUN_AGAIN)
        interval = replace(interval, _corrects=await build_correction(job_space, name, push.fired))
        decision = evolve(decision, warnings=[RestLine(warning), *decision.warnings])
    return evolve(decision, interval=interval)


async def _decide_run(  # noqa: C901 - one branch for each state of the last run
    context: EditContext, name: str, options: RunOptions
) -> _RunDecision:
    """Read a schedule and decide how to carry out a run request. Nothing is written.

    A request names its time in one of three ways:

    - Not at all: the run is for now; see `_decide_for_now`.
    - By `due`: the run is for the interval that ends at that scheduled time. An interval is the
      time from one scheduled time to the next.
    - By `occurrence_unix_ms`: the run is for an occurrence, which is one planned run that keeps its
      identity when its time is moved. An occurrence is "sent" when its run is started.

    In the last two cases, the interval's last run decides what happens. An unfinished run is
    repaired in place, or blocks the request. Otherwise a failed run continues, or a new run starts.

    Raises:
        Refused: the run is not allowed, for example because it would repeat work.
        Misuse: the options are invalid.
    """
    options.check()
    snapshot = await known_schedule(context, name, options.revision)
    job_space = context.job_space
    schedule = snapshot.schedule
    now = context.timer.now_unix_ms()
    overlap = options.overlap
    params = await validate_params(context, schedule, options.params or {})
    if options.due is None and not options.occurrence_unix_ms:
        interval = Interval(now, Cause.RUN, params=params, _is_again=options.again)
        return await _decide_for_now(context, snapshot, options, interval)
    series = await read_series(job_space, schedule, snapshot.state, all_runs=True)
    options = _bind_to_occurrence(options, series)
    if options.due is None and is_overdue(series, options.occurrence_unix_ms):
        return _decide_overdue(context, snapshot, series, options, params)
    guards: Sequence[Compare] = ()
    may_overlap = overlap or schedule.overlap is Overlap.ALLOW
    removed = stage_names(options.removed)
    rerun = Rerun(params, options.again, removed, options.stage, may_overlap=may_overlap)
    # A hole is an interval whose run failed or is missing. It is covered if its occurrence runs at
    # another time, so running the interval too would repeat the work.
    covered_holes = CoveredHoles(job_space, series, rerun)
    # Find the record of the interval's last run.
    if options.due is None:
        due = options.occurrence_unix_ms
        if due > series.now_unix_ms or not series.exists(due):
            raise Refused(f"no past occurrence is scheduled at {iso(due)}; nothing was started")
        status = await read_status(job_space, series, due)
        status.check_open(again=options.again)
        guards = status.guards
        starts = series.ledger.interval_starts(due - 1, due, 1)
        start = starts.get(due) or interval_start(schedule.rule, due)
        last_record = await _read_interval(context, snapshot, series, start, due)
        # "owed" means that the steward has yet to start the run. A skipped time stays "owed".
        if last_record.state == "owed":
            last_record = evolve(last_record, state="missing")
    else:
        start, due = await _find_only_interval(context, series, options.due, now)
        last_record = await _read_interval(context, snapshot, series, start, due)
        if last_record.state in INCOMPLETE and rerun.only_repairs:
            return await _decide_resumption(job_space, snapshot, series, due)
        if last_record.is_hole and not options.again:
            guards = await covered_holes.check(last_record)
    if last_record.state in UNFINISHED:
        retry = (
            await _prepare_live_retry(job_space, last_record.id, removed)
            if rerun.only_repairs
            else None
        )
        decision = decide(rerun, Facts(last_record.state, needs_repair=retry is not None))
        if retry and decision is RerunDecision.REPAIR:
            return _RunDecision(
                snapshot, None, retry, overlap, await collect_retry_warnings(job_space, retry)
            )
        if decision is RerunDecision.UNDER_WAY:
            raise NotEnded(name, str(last_record.id), is_same_due=True)
    # Plan the next run of the interval, which may continue a failed pipeline.
    repairs = Repairs(job_space, snapshot, series.fired_runs, context.codecs, rerun)
    interval = covered_holes.with_occurrence(await repairs.next_run(last_record, Cause.RUN))
    if interval.stands_for_unix_ms and is_in_backfill(snapshot, interval.stands_for_unix_ms):
        raise Refused(under_way_text(last_record))
    interval = replace(interval, params=(interval.params or {}) | params)
    retry = None
    if interval.continues:
        with nullcontext() if interval.stage else if_permitted():
            retry = await prepare_continuation(job_space, schedule, interval)
    # `active_run` is the schedule's unfinished run. If it waits for the run that is repaired here,
    # it must not block the repair.
    overlap = overlap or (bool(snapshot.active_run) and waits_for_itself(schedule))
    warnings = await repairs.warnings([interval])
    children = retry.old_children if retry else repairs.old_children
    return _RunDecision(
        known=snapshot,
        interval=interval,
        retry=retry,
        overlap=overlap,
        warnings=warnings,
        guards=guards,
        old_children=children,
    )


async def _decide_resumption(
    job_space: JobSpace, snapshot: ScheduleSnapshot, series: Series, due_unix_ms: int
) -> _RunDecision:
    """Decide to continue the spawned jobs of the last run for a time."""
    _, fired = series.ledger.fate_of(due_unix_ms)
    assert fired is not None
    (record,) = await read_runs(job_space, snapshot.schedule, [fired])
    kinds = await find_missing_kinds(job_space, snapshot.schedule.name, record)
    return _RunDecision(snapshot, None, None, overlap=False, resumes=(record, kinds))


def _bind_to_occurrence(options: RunOptions, series: Series) -> RunOptions:
    """Turn a request for `due` into one for its occurrence, which succeeds only once.

    That applies to a `repair`, and to a skipped time of a pipeline, which has no interval yet.
    """
    if options.due is not None and not options.stage:
        first, last = span(options.due, series.schedule.rule.zone)
        skipped = find_skipped_times(series, first - 1, min(last, series.now_unix_ms))
        if len(skipped) == 1 and not series.ledger.interval_starts(first - 1, last, 1):
            return evolve(options, due=None, occurrence_unix_ms=skipped[0].due_unix_ms)
    if options.repair and options.due is not None:
        due_unix_ms, _ = span(options.due, series.schedule.rule.zone)
        # Without a run or a recorded edit, nothing can have sent the occurrence.
        may_be_sent = series.runs_of(due_unix_ms) or series.identities.mentions(due_unix_ms)
        if may_be_sent or (is_overdue(series, due_unix_ms) and not options.stage):
            return evolve(options, due=None, occurrence_unix_ms=due_unix_ms)
    return options


def _decide_overdue(
    context: EditContext,
    snapshot: ScheduleSnapshot,
    series: Series,
    options: RunOptions,
    params: dict[str, object],
) -> _RunDecision:
    """Decide a request for an overdue occurrence, which the steward then does not start."""
    if is_in_backfill(snapshot, options.occurrence_unix_ms):
        raise Refused("a backfill will run this occurrence; wait, or cancel the backfill")
    takeover = take_over(context.places, series, options.occurrence_unix_ms)
    return _RunDecision(
        known=evolve(snapshot, state=takeover.state),
        interval=replace(takeover.interval, params=params),
        retry=None,
        overlap=options.overlap,
        warnings=takeover.warnings,
        takeover_ops=takeover.ops,
    )


async def _decide_for_now(
    context: EditContext, snapshot: ScheduleSnapshot, options: RunOptions, interval: Interval
) -> _RunDecision:
    """Decide a run request that names no scheduled time.

    The run is normally an additional one. If the latest occurrence failed or was missed, a job
    without extra parameters counts as that occurrence's run. A `repair` also replaces an overdue
    occurrence.
    """
    job_space = context.job_space
    schedule = snapshot.schedule
    additional_run = _RunDecision(snapshot, interval, None, options.overlap)
    series = await read_series(job_space, schedule, snapshot.state)
    if options.repair and not interval.params and (overdue := find_overdue(series)):
        return await _decide_run(
            context, schedule.name, evolve(options, occurrence_unix_ms=overdue)
        )
    if schedule.pipeline and (stages := schedule.pipeline.item_stages):
        raise Refused(
            f"an additional run of {schedule.name} would repeat the items of stage {stages[0]}, "
            "because items belong to a scheduled time. Name the run with --due or --period (due=)"
        )
    if (due := series.latest_due()) is None:
        return additional_run
    status = await read_status(job_space, series, due)
    is_missed = status.state == "missing" and not series.was_stopped(due)
    if status.state != "failed" and not is_missed:
        return additional_run
    when = iso(due, schedule.rule.zone)
    hint = f"to repair the failed run, pass --due {when} (due=)"
    if schedule.pipeline is not None or interval.params:  # such a run does different work
        warning = f"this run is for the time since the last due time, whose run failed; {hint}"
        return additional_run if is_missed else evolve(additional_run, warnings=[warning])
    if is_in_backfill(snapshot, due):
        warning = f"this is an additional run; a backfill will run the occurrence of {when}"
        return evolve(additional_run, warnings=[warning])
    warning = (
        f"this run replaces the unsent occurrence of {when}, but has a different interval; "
        f"to run the original interval as well, pass --due {when} --again"
    )
    if options.repair:
        try:
            return await _decide_run(
                context, schedule.name, evolve(options, occurrence_unix_ms=due)
            )
        except Refused as error:  # such as for a durable function with recorded steps
            warning = str(error)
    interval = replace(interval, stands_for_unix_ms=due)
    return evolve(additional_run, interval=interval, warnings=[warning], guards=status.guards)


async def _prepare_live_retry(
    job_space: JobSpace, run_id: StartedId, removed: tuple[str, ...] | None
) -> PreparedRetry | None:
    """Prepare to retry a live pipeline with a failed job or an old definition; else None."""
    if isinstance(run_id, JobId):
        return None
    with suppress(PipelineStillRunning, NothingToRetry):
        retry = await prepare_retry(job_space, run_id, RetryRequest(removed=removed), None)
        return retry if retry.is_live else None
    return None


async def _start(
    context: EditContext, decision: _RunDecision, interval: Interval
) -> StartedId | None:
    """Start the decided run and return its ID, or None after a concurrent change.

    If the role may not write to the queues, the steward is asked to start the run.

    Raises:
        NotEnded: another run is unfinished, and overlap is not allowed.
    """
    snapshot = decision.known
    overlap = decision.overlap
    job_space = context.job_space
    name = snapshot.schedule.name
    now = context.timer.now_unix_ms()
    now = interval.due_unix_ms if interval.is_for_now else now
    reply = None
    interval = await with_period(job_space, snapshot.schedule, interval)
    leftover_children = await find_leftover_children(job_space, name, interval)
    # `if_permitted` skips the block on a permission error, and the steward is then asked to start
    # the run. That fallback is not used for a single stage, or to continue recorded steps.
    needs_own_permissions = interval.stage or (interval.continues and not interval.without_steps)
    with nullcontext() if needs_own_permissions else if_permitted():
        if decision.retry or not interval.continues:
            start_txn = run_now(
                context.places,
                snapshot,
                now,
                overlap=overlap,
                interval=interval,
                retry=decision.retry,
            )
            if decision.cancels:
                start_txn = await with_cancellation(job_space, name, start_txn, decision.cancels)
            supersede_ops = (
                await build_supersede_ops(job_space, name, interval) if interval.replaces else []
            )
            is_additional = interval.is_for_now and not interval.stands_for_unix_ms
            backfill_guards = [] if is_additional else [no_new_backfill(context.places, snapshot)]
            read_active_run = ops.get(context.places.schedule_unique(name), prefix=True, limit=1)
            stopping = await build_stop_children_txn(job_space, decision.old_children)
            # The guards fail if the steward, another request, a new backfill or a retry of the dead
            # job gets there first. Any of those could run the same occurrence twice.
            guards = [
                *start_txn.compare,
                *backfill_guards,
                *decision.guards,
                *conditions_of(supersede_ops),
            ]
            steps = [*start_txn.ops, *stopping.ops, *supersede_ops, *(decision.takeover_ops or ())]
            reply = await context.client.txn([*guards, *stopping.compare], steps, [read_active_run])
    if reply is None:  # the role may edit the schedule, but not write to its queues
        _check_no_active_run(snapshot, overlap=overlap)
        if decision.takeover_ops is not None:  # the steward would start both runs
            raise Refused(
                "this role needs a worker to start a run, and nothing was started. The overdue "
                "run starts when a worker is back; if it is missed by then, send it again"
            )
        return await request_run(
            job_space,
            snapshot,
            interval,
            overlap=overlap,
            conditions=decision.guards,
            cancels=decision.cancels,
        )
    answer = reply.replies[0]
    if isinstance(answer, PutReply):  # the transaction succeeded
        await cancel_leftover_children(job_space, leftover_children)
        new_id = interval.continues or answer.key.rpartition(b"/")[2].decode()
        return (
            JobId(snapshot.schedule.queue, new_id) if snapshot.schedule.pipeline is None else new_id
        )
    assert isinstance(answer, RangeReply)  # a guard failed, so this answers `read_active_run`
    active_kv = only(answer)
    job_id = None if active_kv is None else active_job(context.places, name, active_kv)
    if job_id is not None and job_id != decision.cancels and not overlap:
        raise NotEnded(name, job_id)
    return None


def _check_no_active_run(snapshot: ScheduleSnapshot, *, overlap: bool) -> None:
    """Raise NotEnded if a run is unfinished and overlap is not allowed."""
    if snapshot.active_run and not overlap and snapshot.schedule.overlap is not Overlap.ALLOW:
        raise NotEnded(snapshot.schedule.name, snapshot.active_run)


async def _read_interval(
    context: EditContext,
    snapshot: ScheduleSnapshot,
    series: Series,
    start_unix_ms: int,
    due_unix_ms: int,
) -> IntervalRecord:
    """Return the record of one interval, ignoring a run that a backfill has yet to start."""
    snapshot = evolve(snapshot, backfill=None)
    return (
        await read_intervals(
            context.job_space, snapshot, series.ledger, {due_unix_ms: start_unix_ms}
        )
    )[0]


async def _find_only_interval(
    context: EditContext, series: Series, day: Day, now_unix_ms: int
) -> tuple[int, int]:
    """Return the start and the scheduled time of the single past interval of a day.

    Raises:
        Misuse: the day has no scheduled time or several, or its time is in the future.
    """
    schedule = series.schedule
    rule = unpaused(schedule.rule)
    subject = f"schedule {schedule.name!r}"
    first, last = span(day, rule.zone)
    after = max(first - 1, 0)
    starts = series.ledger.interval_starts(after, last, 2) or {
        lost.due_unix_ms: lost.start_unix_ms for lost in find_lost_dates(series, after, last)
    }
    # A day may have been added to the rule afterwards, in order to run it.
    times = list(starts or islice(dues(rule, after, last), 2))
    if not times:  # the ledger lists no times of a rule that was replaced before its first run
        starts = await _read_missed_starts(context, schedule.name, after, last)
        times = list(starts)
    if not times:
        raise not_due_error(schedule, day)
    example = iso(times[0], rule.zone)
    if len(times) > 1:
        raise Misuse(
            f"{subject} is due several times on {day}: give one, such as {example}, or use a "
            "backfill"
        )
    if times[0] > now_unix_ms:
        raise Misuse(f"{subject}: the due time {example} is in the future")
    return starts.get(times[0]) or interval_start(rule, times[0]), times[0]


async def _read_missed_starts(
    context: EditContext, name: str, after_unix_ms: int, until_unix_ms: int
) -> dict[int, int]:
    """Map the first two missed times of each outage in a period to their interval starts."""
    kvs, _ = await read_all(context.client, context.places.misses(name), prefix=True)
    starts: dict[int, int] = {}
    for outage in decode_missed(context.places, kvs.values()).get(name, Missed()).rows:
        bounds = max(after_unix_ms, outage.after_unix_ms), min(until_unix_ms, outage.last_unix_ms)
        starts |= {
            due: interval_start(outage.rule, due) for due in islice(dues(outage.rule, *bounds), 2)
        }
    return starts
