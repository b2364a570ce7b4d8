"""Reads the backlogs of schedules, pipelines and the steward."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec
from attrs import evolve

from coord.client import ops
from coord.doctor.finding import Remedy, Subject, fix, see
from coord.errors import Misuse
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.paging import read_each
from coord.workers.doctor.approvals import read_pipeline_approvals
from coord.workers.doctor.backlog import HOUR_MS, PATIENCE_MS, Backlog, waiting_text
from coord.workers.doctor.incomplete_runs import awaited_sources_text
from coord.workers.doctor.run_health import RunHealth
from coord.workers.doctor.waiting_runs import describe_lock_holder, describe_lost_upstream
from coord.workers.errors import UnknownPipeline
from coord.workers.gates.conditions import RunDone, leaves
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.events import LifecycleEvent
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.keys import group_of
from coord.workers.pipelines.plan import find_stages_at_gates, next_check_unix_ms
from coord.workers.pipelines.replacement import is_replaced
from coord.workers.pipelines.run import STAGE_ENDED, Run
from coord.workers.pipelines.spec import Pipeline
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.keys import KEPT_RUNS_MIN
from coord.workers.schedules.schedule import Schedule
from coord.workers.schedules.scheduler.beat_queues import NEEDS_BEAT, is_beat_queue
from coord.workers.schedules.store import Listed
from coord.workers.timetable.intervals import read_fired
from coord.workers.timetable.times import count_due_times, interval_start

DESCRIBED_MAX = 10  # for so many stalled pipelines of a schedule, the upstream history is read
_FAIL_WITH_UPSTREAM = (
    'to keep runs from piling up behind a failed one, give RunDone if_failed="fail"'
)
_OVERLAP_APPROVALS = (
    'if a waiting approval holds them up, and runs share no staging area, set overlap="allow"'
)
_BOUND_RETRIES = (
    "if a failing job holds them up, bound its retries with no_retry_for or retry_for, or set"
    ' overlap="allow"'
)


async def read_steward_backlogs(job_space: JobSpace, due_unix_ms: int | None) -> list[Backlog]:
    """Return the steward's backlogs of timers and of undelivered events.

    `due_unix_ms` is the time of the earliest timer, or None if there is no timer.
    """
    backlogs = []
    if due_unix_ms is not None:
        what = "timers have been overdue"
        why = "they are not being processed, or the machines' clocks differ by that much"
        backlogs.append(Backlog(Subject("steward"), "", what, due_unix_ms, why=why))
    for kv in (await job_space.client.get(job_space.places.events, prefix=True, limit=1)).kvs:
        with suppress(*UNREADABLE):  # the steward deletes it
            since = msgspec.json.decode(kv.value, type=LifecycleEvent).unix_ms
            backlogs.append(
                Backlog(Subject("steward"), "", "events have waited for their handlers", since)
            )
    return [backlog for backlog in backlogs if backlog.since_unix_ms]


async def read_schedule_backlogs(
    job_space: JobSpace, schedules: Sequence[Listed], now: int
) -> list[Backlog]:
    """Return backlogs for scheduled runs that are late, skipped, or waiting for another run."""
    backlogs = list[Backlog]()
    with_pending_runs = list[Listed]()
    for listed in schedules:
        state = listed.state
        if listed.next_unix_ms is not None and listed.next_unix_ms < now:
            about = Subject("schedule", listed.schedule.name)
            what = "has been overdue"
            why = NEEDS_BEAT if is_beat_queue(listed.schedule.queue) else ""
            backlogs.append(
                Backlog(about, "late", what, listed.next_unix_ms, why=why, awaits=("steward",))
            )
        elif state.owed or state.buffered_unix_ms:
            with_pending_runs.append(listed)
        if state.skipped_in_a_row and not listed.schedule.paused:
            backlogs.append(_build_skipped_backlog(listed))
    return backlogs + await with_each(
        with_pending_runs, lambda listed: _read_pending_backlog(job_space, listed, now)
    )


def _build_overlap_backlog(
    listed: Listed, problem: str, what: str, due_unix_ms: int, count: int
) -> Backlog:
    """Build a backlog of scheduled runs that an unfinished run has blocked.

    The next run may catch up, so the allowed wait grows by one interval, up to an hour.
    """
    schedule = listed.schedule
    interval_ms = due_unix_ms - interval_start(schedule.rule, due_unix_ms)
    return Backlog(
        subject=Subject("schedule", schedule.name),
        problem=problem,
        what=what,
        since_unix_ms=due_unix_ms,
        patience_ms=PATIENCE_MS + min(interval_ms, HOUR_MS),
        count=count,
        why="the previous run had not ended",
        remedy=see(f"schedule runs {schedule.name}"),
        is_held=True,
    )


def _build_skipped_backlog(listed: Listed) -> Backlog:
    """Build the backlog of the runs that a schedule has skipped in a row."""
    count = listed.state.skipped_in_a_row
    last_unix_ms = listed.state.last_skipped_unix_ms
    first_unix_ms = last_unix_ms - (count - 1) * (
        last_unix_ms - interval_start(listed.schedule.rule, last_unix_ms)
    )
    what = f"has skipped {count} run{'s' * (count > 1)} in a row, and has not run"
    return _build_overlap_backlog(listed, "skipping", what, first_unix_ms, count)


async def _read_pending_backlog(job_space: JobSpace, listed: Listed, now: int) -> Backlog:
    """Return the backlog of a schedule's pending runs, with its catch-up rate if overdue.

    A pending run is due but has not started; it is in the state's `owed`.
    """
    schedule = listed.schedule
    state = listed.state
    first_unix_ms = state.owed[0].first.due_unix_ms if state.owed else state.buffered_unix_ms
    count = sum(
        1
        + (
            count_due_times(pending.rule, pending.first.due_unix_ms, pending.last_unix_ms)
            if pending.rule
            else 0
        )
        for pending in state.owed
    )
    backlog = _build_overlap_backlog(
        listed, "late", waiting_text(count or 1, "scheduled run"), first_unix_ms, count or 1
    )
    if schedule.paused:
        return evolve(backlog, why="it is paused", remedy=fix(f"schedule resume {schedule.name}"))
    if not backlog.is_overdue(now):
        return backlog
    if schedule.pipeline and schedule.pipeline.approvals and not schedule.recompute_ms:
        backlog = evolve(backlog, remedy=(*backlog.remedy, _OVERLAP_APPROVALS))
    if count > 1:
        backlog = evolve(backlog, remedy=backlog.remedy + _name_bounding_option(schedule))
    history = await read_fired(
        job_space.client, job_space.places, schedule.name, state.firings - KEPT_RUNS_MIN
    )
    runs = (record.firing for record in history)
    late_start_times = [
        run.fired_unix_ms for run in runs if run.fired_unix_ms - run.due_unix_ms > PATIENCE_MS
    ]
    if not late_start_times:
        return backlog
    window_ms = max(1, now - late_start_times[0])
    added = count_due_times(schedule.rule, late_start_times[0], now)
    return evolve(backlog, done=len(late_start_times) / window_ms, added=added / window_ms)


def _name_bounding_option(schedule: Schedule) -> Remedy:
    """Name the option without which the pending runs of a schedule can pile up, if there is one."""
    pipeline = schedule.pipeline
    if pipeline is None:
        return (_BOUND_RETRIES,) if schedule.job.backoff.patient else ()
    if any(
        isinstance(leaf, RunDone) and leaf.if_failed == "wait" for leaf in pipeline.store_leaves
    ):
        return (_FAIL_WITH_UPSTREAM,)
    is_patient = any(call.backoff.patient for stage in pipeline.stages for call in stage.calls)
    return (_BOUND_RETRIES,) if is_patient else ()


def advanced_unix_ms(run: Run) -> int:
    """Return when a stage of a pipeline last changed its state."""
    return max([run.started_unix_ms, *(stage.since_unix_ms for stage in run.stages.values())])


async def read_stage_backlogs(
    job_space: JobSpace, runs: RunHealth, stalled: set[str], now: int
) -> list[Backlog]:
    """Return a backlog for each pipeline in which no stage has changed for a day.

    A run that has given up its overlap lock for an upstream run is reported after ten minutes.
    Pipelines that wait for a known time or were replaced are omitted. So are those with unfinished
    jobs, unless a queue of these jobs is among the subjects in `stalled`.
    """
    pipelines = PipelineStore(job_space)
    runs_by_id = dict(runs.living)
    live_runs = {(run.schedule, run.info.due_unix_ms) for _, run in runs.living if run.info}

    async def read_backlog(id_and_run: tuple[str, Run]) -> Backlog | None:
        pipeline, run = id_and_run
        try:
            spec = await pipelines.spec(pipeline)
            if next_check_unix_ms(spec, run, now) is not None:
                return None
            if await is_replaced(job_space, pipeline, run):
                return None
        except UnknownPipeline, Misuse:
            return None  # deleted meanwhile, or unreadable, in which case the steward fails it
        reads = [
            ops.get(prefix, prefix=True, limit=1)
            for prefix in _iter_open_group_prefixes(job_space, pipeline, run)
        ]
        first_keys = (
            kv.key for reply in await read_each(job_space.client, reads) for kv in reply.kvs
        )
        # The queue of the first unfinished job of each stage in progress.
        queues = {
            f"queue {key.rpartition(b'/')[2].decode().partition(':')[0]}" for key in first_keys
        }
        if queues and not queues & stalled:
            return None
        awaited = _find_awaited_schedules(spec, run)
        info = run.info
        is_in_line = run.schedule in awaited and info and info.cause == "backfill" and not queues
        if info and is_in_line and (run.schedule, info.previous_unix_ms) in live_runs:
            return None  # only the first run of a chain is reported
        failed = (
            f"pipeline {failed_id}"
            for failed_id, other in runs.failed
            if other.schedule in awaited and _may_depend_on(run, other)
        )
        # In alerts, this finding takes the place of the reminders about the approvals.
        remedy = await _describe_approvals(pipelines, pipeline, run)
        siblings = idle_by_schedule[run.schedule]
        is_described = pipeline in siblings[:DESCRIBED_MAX]
        upstream, repair = (
            await describe_lost_upstream(job_space, spec, run) if is_described else ("", ())
        )
        patience_ms = PATIENCE_MS if upstream and run._lacks_turn else DAY_MS
        if now - advanced_unix_ms(run) < patience_ms:
            return None
        missing = await awaited_sources_text(job_space, pipeline, spec, run)
        why = upstream
        if not (upstream or missing):
            why, repair = await describe_lock_holder(job_space, run, runs_by_id)
        remedy += repair + see(f"pipeline show {pipeline}")
        if upstream and len(siblings) > 1:
            remedy += (_FAIL_WITH_UPSTREAM,)
        if run.schedule and is_described and not repair:
            remedy += (f"after a deployment, coord pipeline retry {pipeline} updates its stages",)
        return Backlog(
            Subject("pipeline", pipeline), "stalled",
            f"no stage of {run.title} has started or finished",
            advanced_unix_ms(run), patience_ms, remedy=remedy, extent=(advanced_unix_ms(run),),
            is_held=True, awaits=(*sorted(queues), *sorted(failed), "steward"),
            why=why or missing, safe_why=why or (missing and "sources are missing"),
        )  # fmt: skip

    idle_runs = [
        (pipeline, run)
        for pipeline, run in runs.living
        if now - advanced_unix_ms(run) >= (PATIENCE_MS if run._lacks_turn else DAY_MS)
    ]
    idle_by_schedule = defaultdict[str, list[str]](list)
    for pipeline, run in idle_runs:
        idle_by_schedule[run.schedule].append(pipeline)
    return list(filter(None, await with_each(idle_runs, read_backlog)))


async def _describe_approvals(pipelines: PipelineStore, pipeline: str, run: Run) -> Remedy:
    """Name the approvals that a pipeline is waiting for, each with its command."""
    with if_permitted():
        approvals = await read_pipeline_approvals(pipelines, pipeline, run)
        return tuple(
            *(f"it is waiting for {approval.signal}", *approval.remedy) for approval in approvals
        )
    return ()


def _find_awaited_schedules(spec: Pipeline, run: Run) -> set[str]:
    """Return the schedules whose runs the gates of a pipeline's waiting stages refer to."""
    conditions = (*leaves(stage.gate) for stage in find_stages_at_gates(spec, run))
    return {leaf.schedule for leaf in conditions if isinstance(leaf, RunDone)}


def _may_depend_on(run: Run, other: Run) -> bool:
    """Tell whether `other` directly precedes `run`, or is another schedule's in its interval."""
    if run.info is None or other.info is None:
        return False
    if run.schedule == other.schedule:
        return run.info.previous_unix_ms == other.info.due_unix_ms
    return run.info.previous_unix_ms < other.info.due_unix_ms <= run.info.due_unix_ms


def _iter_open_group_prefixes(job_space: JobSpace, pipeline: str, run: Run) -> Iterator[bytes]:
    """Yield the key prefix of the unfinished jobs of each stage that is in progress."""
    for name, stage in run.stages.items():
        if stage.opened_unix_ms and stage.state not in STAGE_ENDED:
            yield job_space.places.group_open(group_of(pipeline, name))
