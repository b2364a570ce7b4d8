"""Sends a signal to the runs of one day, and marks failed or missing runs as done."""

from collections.abc import Collection
from itertools import islice

import msgspec

from coord.client import ops
from coord.errors import Misuse, Refused
from coord.protocol.requests import TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.conditions import SignalRecord, encode_given
from coord.workers.jobs.interfaces import user_of
from coord.workers.jobs.job_space import TRIES_MAX
from coord.workers.jobs.run_info import RunInfo, RunOutcome, local_time
from coord.workers.pipelines.gating.approve import approve, without_replaced
from coord.workers.pipelines.gating.run_gates import signal_prefixes
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.repair import format_decision
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.edits.occurrence_status import read_series
from coord.workers.schedules.manual_runs.lookup import intervals, known_schedule
from coord.workers.schedules.manual_runs.run_arguments import Day, not_due_error, span
from coord.workers.schedules.manual_runs.skipped_intervals import find_skipped_intervals
from coord.workers.schedules.schedule import encode
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.schedules.scheduler.misses import build_catch_up_ops
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot, unchanged
from coord.workers.schedules.scheduler.stored_form import encode_state
from coord.workers.timetable.coverage import parse_covers
from coord.workers.timetable.intervals import (
    KEPT_MS,
    KEPT_RUNS_MAX,
    NO_PIPELINE,
    Cause,
    Interval,
    last_runs,
    read_fired,
)
from coord.workers.timetable.times import dues, iso, unpaused

MARKED_AT_ONCE = 128  # holes per transaction; each takes seven operations


async def signal(
    context: EditContext,
    name: str,
    due: Day,
    signal_name: str,
    message: str,
    by: str,
    *,
    if_retries: int | None = None,
    allow_outdated: bool = False,
) -> None:
    """Send a signal to the runs of a day or scheduled time; see `ScheduleStore.signal`."""
    snapshot = await known_schedule(context, name)
    now_unix_ms = context.timer.now_unix_ms()
    space = context.places.space
    rule = snapshot.schedule.rule
    pipeline = await check_signal(context, snapshot, due, signal_name)
    first, last = span(due, rule.zone)
    day_prefix, time_prefix = signal_prefixes(
        space, RunInfo(first, first, rule.zone, schedule=name)
    )
    record = SignalRecord(now_unix_ms, by, message, await user_of(context.client))
    if pipeline:
        await approve(
            context.job_space,
            pipeline,
            signal_name,
            record,
            if_retries,
            allow_outdated=allow_outdated,
        )
        return
    if if_retries is not None:
        raise Misuse(
            f"if_retries needs an Approval, but {signal_name!r} is a Signal. Nothing was sent"
        )
    oldest_kept_day = local_time(max(min(now_unix_ms, first) - KEPT_MS, 0), "UTC").date()
    signals = space.day_signals(name)
    steps: list[TxnOp] = [
        ops.put(
            (time_prefix if first == last else day_prefix) + signal_name.encode(),
            encode_given(record),
        ),
        ops.delete(signals, range_end=signals + str(oldest_kept_day).encode()),
    ]
    await context.client.txn(success=steps)


async def check_signal(
    context: EditContext, snapshot: ScheduleSnapshot, due: Day, signal_name: str
) -> str:
    """Check a signal for a day; return the pipeline that it approves, or "" if none."""
    now_unix_ms = context.timer.now_unix_ms()
    schedule = snapshot.schedule
    name = schedule.name
    names = schedule.pipeline.signal_names if schedule.pipeline else []
    rule = unpaused(schedule.rule)
    if signal_name not in names:
        available = ", ".join(names) or "none"
        raise Misuse(
            f"no stage of {name} waits for the signal {signal_name!r}; there are: {available}. A "
            "run that uses an earlier definition switches to the current one with `coord "
            f"schedule run {name} --due`"
        )
    first, last = span(due, rule.zone)
    is_due = any(islice(dues(rule, max(first - 1, 0), last), 1))
    if not is_due and (first > now_unix_ms or not await intervals(context, snapshot, due, due)):
        raise not_due_error(schedule, due)
    is_approval = schedule.pipeline and signal_name in schedule.pipeline.approvals
    return await find_run_to_review(context, name, due) if is_approval else ""


async def find_due_for_period(context: EditContext, name: str, day: Day) -> str:
    """Return the scheduled time whose run processes the data of a day or time.

    Of overlapping periods, such as "previous 7 days", this takes the one that ends first.

    Raises:
        Misuse: the schedule has no `covers`, or no single run has that data.
    """
    schedule = (await known_schedule(context, name)).schedule
    if not schedule.covers:
        raise Misuse(f"schedule {name!r} has no covers, so use --due")
    rule = unpaused(schedule.rule)
    first, last = span(day, rule.zone)
    coverage = parse_covers(schedule.covers)
    reach_ms = coverage.reach_ms
    nearby = islice(dues(rule, max(first - reach_ms, 0), last + reach_ms), KEPT_RUNS_MAX)
    # A run keeps its period when the schedule is edited, so recorded runs come first.
    recorded = last_runs(await read_fired(context.client, context.places.space, name))
    for periods in (
        {due: run.firing.covered for due, run in recorded.items()},
        {due: coverage.period_of(rule, due) for due in nearby},
    ):
        matches = sorted(
            (period.end_unix_ms, due)
            for due, period in periods.items()
            if period and period.start_unix_ms <= first and last < period.end_unix_ms
        )
        if matches and (len(matches) == 1 or matches[0][0] < matches[1][0]):
            return iso(matches[0][1], rule.zone)
    raise Misuse(
        f"schedule {name!r} has no single run for the data of {day}. Use --due with one of the "
        f"times from `coord schedule runs {name}`"
    )


async def find_run_to_review(context: EditContext, name: str, due: Day) -> str:
    """Return the one unfinished pipeline of a day. An approval is never stored for later runs."""
    places = PipelinePlaces(context.places.space)
    first, last = span(due, (await known_schedule(context, name)).schedule.rule.zone)
    fired_runs = await read_fired(context.client, places.space, name)
    run_ids = sorted({run.job_id for run in fired_runs if first <= run.firing.due_unix_ms <= last})
    kvs = await read_keys(context.client, [places.run(pipeline) for pipeline in run_ids])
    unfinished_ids = [pipeline for pipeline, kv in zip(run_ids, kvs, strict=True) if kv]
    if not unfinished_ids:
        raise Refused(f"nothing was changed, because {name} has no unfinished run for {due}")
    unfinished_ids = await without_replaced(context.job_space, unfinished_ids)
    if len(unfinished_ids) > 1:
        raise Refused(
            f"nothing was changed, because {name} has {len(unfinished_ids)} unfinished runs for "
            f"{due}. Name one of them, as in `coord pipeline approve ID NAME`"
        )
    return unfinished_ids[0]


def can_be_marked(record: IntervalRecord) -> bool:
    """Tell whether `mark_done` applies to an interval."""
    return record.is_hole or record.state == "unknown"


async def read_named_intervals(
    context: EditContext, snapshot: ScheduleSnapshot, first: Day, last: Day
) -> list[IntervalRecord]:
    """Read the intervals of a period, or the skipped times of a single day or time without any."""
    records = await intervals(context, snapshot, first, last)
    if records or first != last:
        return records
    series = await read_series(context.job_space, snapshot.schedule, snapshot.state, all_runs=True)
    first_unix_ms, last_unix_ms = span(first, snapshot.schedule.rule.zone)
    return find_skipped_intervals(series, first_unix_ms - 1, min(last_unix_ms, series.now_unix_ms))


async def mark_done(
    context: EditContext,
    name: str,
    first: Day,
    last: Day,
    reason: str,
    by: str,
    only: Collection[int] | None = None,
) -> list[IntervalRecord]:
    """Let the holes of a period count as done, or `only` those at some times; return them."""
    job_space = context.job_space
    decision_text = await format_decision(job_space, "marked as done", reason, by)
    marked = list[IntervalRecord]()
    tries = 0
    while tries < TRIES_MAX:
        snapshot = await known_schedule(context, name)
        records = await read_named_intervals(context, snapshot, first, last)
        holes = [
            record
            for record in records
            if can_be_marked(record) and (only is None or record.due_unix_ms in only)
        ]
        if not holes and not marked:
            states = ", ".join(sorted({record.state for record in records})) or "not due"
            raise Refused(f"{name} has no failed or missing run in that period; found: {states}")
        if not holes:
            return marked
        batch = holes[:MARKED_AT_ONCE]
        # Retrying a failed pipeline does not change the schedule's state, so a separate guard keeps
        # a concurrent retry from being marked as done.
        not_retried = [
            ops.missing(PipelinePlaces(job_space.places).run(hole.id)) for hole in batch if hole.id
        ]
        guards = [*unchanged(context.places, snapshot), *not_retried]
        if (
            await context.client.txn(
                guards, _build_mark_done_ops(context, snapshot, batch, decision_text)
            )
        ).succeeded:
            marked += batch
        else:
            tries += 1
    raise Contended


def _build_mark_done_ops(
    context: EditContext,
    snapshot: ScheduleSnapshot,
    holes: list[IntervalRecord],
    decision_text: str,
) -> list[TxnOp]:
    """Return the operations that add a successful run without jobs for each hole."""
    assert snapshot.state is not None
    name = snapshot.schedule.name
    space = context.places.space
    now_unix_ms = context.timer.now_unix_ms()
    outcome = msgspec.json.encode(RunOutcome("done", now_unix_ms, decision_text))
    steps: list[TxnOp] = []
    for number, hole in enumerate(holes, snapshot.state.firings + 1):
        record = Interval(hole.due_unix_ms, Cause.RUN, now_unix_ms, hole.start_unix_ms, {})
        run = RunInfo(hole.due_unix_ms, hole.start_unix_ms, schedule=name)
        steps += (
            ops.put(space.fired_run(name, number) + NO_PIPELINE.encode(), encode(record)),
            ops.put(space.run_outcome(name, number), outcome),
            ops.put(space.run_steps(name, number), "false"),
            ops.delete(PipelinePlaces(space).failed_of(run), prefix=True),
            *build_catch_up_ops(context.places, name, [record]),
        )
    count = len(holes)
    state = msgspec.structs.replace(
        snapshot.state,
        firings=snapshot.state.firings + count,
        backfilled=snapshot.state.backfilled + count,
    )
    return [*steps, ops.put(context.places.state(name), encode_state(state))]
