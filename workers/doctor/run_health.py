"""Reads what has gone wrong with schedules and pipelines, for doctor, console and metrics."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import filterfalse, islice

from attrs import evolve, field, frozen

from coord.client import ops
from coord.doctor.finding import Finding
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import Pages, read_each, read_keys
from coord.workers.declarations.store import ManifestStore
from coord.workers.doctor.earlier_work import OutdatedWork
from coord.workers.doctor.incomplete_runs import (
    IncompleteRuns,
    read_incomplete,
    read_missing_of_failed,
)
from coord.workers.doctor.isolation import Isolation
from coord.workers.doctor.missed_corrections import MissedCorrections, read_missed_corrections
from coord.workers.doctor.missed_runs import LostDue, read_lost_due_times
from coord.workers.doctor.outdated_runs import OutdatedRuns, RunProblem, read_outdated
from coord.workers.doctor.replaced_pipelines import ReplacedPipeline, read_replaced_pipelines
from coord.workers.doctor.stopped_runs import StoppedRun
from coord.workers.doctor.superseded_jobs import superseded_among
from coord.workers.errors import UnknownGate
from coord.workers.functions.catalog import Catalog
from coord.workers.gates.explanation import STILL_FILLING, GateExplanation
from coord.workers.gates.gate import Gate, GateState
from coord.workers.gates.store import GateStore
from coord.workers.gates.windows import Mark, counted_leaves, mark_key
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.restarts import are_replaced
from coord.workers.jobs.queries.status import JobStatus, is_stopped
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.store import JobStore
from coord.workers.overview.values import SCHEDULES_MAX
from coord.workers.pipelines import cleanup
from coord.workers.pipelines.keys import PipelinePlaces, stage_of
from coord.workers.pipelines.run import Run, RunState, decode_run
from coord.workers.pipelines.store import PipelineStore
from coord.workers.reconcile.plan import Change
from coord.workers.schedules.checks import decode_schedule
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import (
    Backfill,
    MissedDeadline,
    Schedule,
    ScheduleState,
    decode,
)
from coord.workers.schedules.scheduler.approval_waits import is_idle
from coord.workers.schedules.scheduler.runs import has_reached, read_runs
from coord.workers.schedules.scheduler.stored_form import decode_backfill
from coord.workers.schedules.store import Listed, ScheduleStore
from coord.workers.timetable.intervals import read_fired

PIPELINES_MAX = 200  # per read
KEYS_MAX = 10_000  # per read


@frozen
class ScheduleHealth:
    """The state, backfill and missed deadline of one schedule.

    Attributes:
        schedule, state, backfill: as stored.
        missed_deadline: the last deadline that it has missed, if any.
        is_overdue: whether neither the run of that deadline nor a later one has caught up.
        revision: the revision of the stored schedule.
    """

    schedule: Schedule
    state: ScheduleState
    backfill: Backfill | None
    missed_deadline: MissedDeadline | None
    is_overdue: bool
    revision: int | None = None

    @property
    def skipping(self) -> int:
        """The number of runs skipped since the last one started; 0 while paused."""
        return 0 if self.schedule.paused else self.state.skipped_in_a_row


@frozen
class RunHealth:
    """The schedules and pipelines of a space.

    Attributes:
        schedules: all schedules with problems, and others up to SCHEDULES_MAX.
        failed: failed pipelines by ID, newest first, unless another run for the same scheduled
            time has succeeded.
        stalled: live pipelines that are stalled; only `quick_facts` finds them.
        conflicts: schedules, gates and limits whose changed source conflicts with a manual edit.
        gates: the names of gates that have failed or may never open, each with a reason.
        unreadable: the names of schedules that cannot be read, and so never run.
        living: all live pipelines by ID, oldest first.
        shut: the explanation of each closed gate.
        open: the gates that are open.
        lost: the missed and the expired runs of each schedule.
        carried: the stages without a `gate_timeout` whose gate may have counted jobs of another
            run, each as (schedule, stage, when that last happened in Unix ms).
        outdated: the schedules with runs whose input has changed since.
        incomplete: the schedules with runs that have continued without some of their sources.
        missing: by pipeline, the sources that were missing when its gate timed out.
        missed_corrections: the schedules that have no run for a day whose input has changed.
        stopped: the rejected runs, and the cancelled runs whose input was corrected.
        outdated_work: the outdated runs that a run with other parameters has followed.
        replaced: by ID, the waiting or failed pipelines that a newer run has replaced.
        failed_checks: a finding for each of these facts that could not be read.
    """

    schedules: tuple[ScheduleHealth, ...] = ()
    failed: tuple[tuple[str, Run], ...] = ()
    stalled: tuple[tuple[str, Run], ...] = ()
    conflicts: tuple[Change, ...] = ()
    gates: tuple[tuple[str, str], ...] = ()
    unreadable: tuple[str, ...] = ()
    living: tuple[tuple[str, Run], ...] = ()
    shut: tuple[GateExplanation, ...] = ()
    open: tuple[tuple[Gate, GateState], ...] = ()
    lost: tuple[LostDue, ...] = ()
    carried: tuple[tuple[str, str, int], ...] = ()
    outdated: tuple[OutdatedRuns, ...] = ()
    incomplete: tuple[IncompleteRuns, ...] = ()
    missing: Mapping[str, str] = field(factory=dict)
    missed_corrections: tuple[MissedCorrections, ...] = ()
    stopped: tuple[StoppedRun, ...] = ()
    outdated_work: tuple[OutdatedWork, ...] = ()
    replaced: Mapping[str, ReplacedPipeline] = field(factory=dict)
    failed_checks: tuple[Finding, ...] = ()


async def read_run_health(
    job_space: JobSpace, schedules: Sequence[Listed] | None = None, *, all_runs: bool = False
) -> RunHealth:
    """Return the health of schedules, pipelines and gates.

    A caller that has already listed all schedules can pass them as `schedules`. For `all_runs`, see
    `read_outdated`.
    """
    jobs = JobStore(job_space)
    pipelines = PipelineStore(job_space)
    if schedules is None:
        schedules = await ScheduleStore(job_space).list()
    isolation = Isolation(job_space)
    read = isolation.read
    live_runs = await read("pipelines", _read_live_pipelines(pipelines), ())
    open_gates, closed_gates = await read("gates", _read_gates(job_space), ((), ()))
    failed = await read("failed_pipelines", _read_failed_pipelines(job_space), ())
    checked_runs = await read(
        "outdated_runs", _read_outdated_if_permitted(job_space, schedules, all_runs=all_runs), ()
    )
    idle_runs = [*failed, *(id_and_run for id_and_run in live_runs if is_idle(id_and_run[1]))]
    health = RunHealth(
        schedules=await read("deadlines", _read_schedule_health(job_space, schedules), ()),
        failed=failed,
        stalled=(),
        conflicts=await read("conflicts", ManifestStore(jobs, Catalog()).conflicts(), ()),
        gates=tuple(
            (explanation.gate.name, why)
            for explanation in closed_gates
            for why in _explain_stuck_gate(explanation)
        ),
        unreadable=await read("schedules", _find_unreadable_schedules(job_space, schedules), ()),
        living=live_runs,
        shut=closed_gates,
        open=open_gates,
        lost=await read("missed_runs", read_lost_due_times(job_space, schedules), ()),
        carried=await read("counts", _read_carried_counts(job_space, schedules), ()),
        outdated=tuple(entry for entry in checked_runs if isinstance(entry, OutdatedRuns)),
        stopped=tuple(entry for entry in checked_runs if isinstance(entry, StoppedRun)),
        outdated_work=tuple(entry for entry in checked_runs if isinstance(entry, OutdatedWork)),
        incomplete=await read("incomplete_runs", read_incomplete(job_space, schedules), ()),
        missing=await read("missing_sources", read_missing_of_failed(job_space, failed), {}),
        missed_corrections=await read(
            "corrections", read_missed_corrections(job_space, schedules, all_runs=all_runs), ()
        ),
        replaced=await read("replaced_runs", read_replaced_pipelines(job_space, idle_runs), {}),
    )
    return evolve(health, failed_checks=tuple(isolation.failures))


async def _read_outdated_if_permitted(
    job_space: JobSpace, schedules: Sequence[Listed], *, all_runs: bool
) -> tuple[RunProblem, ...]:
    with if_permitted():
        return await read_outdated(job_space, schedules, all_runs=all_runs)
    return ()


async def _read_carried_counts(
    job_space: JobSpace, schedules: Sequence[Listed]
) -> tuple[tuple[str, str, int], ...]:
    """Return the stages that may have counted jobs of another run; see `RunHealth.carried`."""
    stages_with_timeout = {
        listed.schedule.name: {stage.name for stage in pipeline.stages if stage.gate_timeout}
        for listed in schedules
        if (pipeline := listed.schedule.pipeline)
        and any(not stage.gate_timeout and counted_leaves(stage.gate) for stage in pipeline.stages)
    }
    # All marks, because a renamed stage has none of its own before its next run.
    reads = [
        ops.get(mark_key(job_space.places, name, ""), prefix=True) for name in stages_with_timeout
    ]
    with if_permitted():
        return tuple(
            (name, stage, mark.carried_unix_ms)
            for name, reply in zip(
                stages_with_timeout, await read_each(job_space.client, reads), strict=True
            )
            for kv in reply.kvs
            if (stage := kv.key.rpartition(b"/")[2].decode(errors="replace"))
            not in stages_with_timeout[name]
            if (mark := decode_as(kv.value, Mark)) and mark.carried_unix_ms
        )
    return ()


async def _read_gates(
    job_space: JobSpace,
) -> tuple[tuple[tuple[Gate, GateState], ...], tuple[GateExplanation, ...]]:
    """Return the gates that are open, and the explanations of the others."""
    gates = GateStore(job_space)

    async def explain(name: str) -> GateExplanation | None:
        with suppress(UnknownGate):  # deleted meanwhile
            return await gates.explain(name)
        return None

    with if_permitted():
        listed = await gates.list()
        names = [gate.name for gate, state in listed if not state.is_open]
        open_gates = tuple((gate, state) for gate, state in listed if state.is_open)
        return open_gates, tuple(filter(None, await with_each(names, explain)))
    return (), ()


def _explain_stuck_gate(gate: GateExplanation) -> Iterable[str]:
    """Return the reasons why a gate has failed or may never open; none if it is healthy."""
    failed = (f"it has failed: {why}" for why in gate.state.by)
    return (
        failed
        if gate.state.has_failed
        else (warning for warning in gate.warnings if warning != STILL_FILLING)
    )


async def _read_values_by_name(job_space: JobSpace, prefix: bytes) -> dict[str, bytes]:
    """Return the values under a prefix, by the rest of their keys."""
    kvs, _ = await read_all(job_space.client, prefix, prefix=True)
    return {key.removeprefix(prefix).decode(errors="replace"): kv.value for key, kv in kvs.items()}


async def _read_schedule_health(
    job_space: JobSpace, schedules: Sequence[Listed]
) -> tuple[ScheduleHealth, ...]:
    """Return the health of all schedules with problems, and of others up to `SCHEDULES_MAX`."""
    places = SchedulePlaces(job_space.places)
    missed_deadlines = await _read_values_by_name(job_space, places.missed_deadlines)
    backfills = await _read_values_by_name(job_space, places.backfills)

    def is_healthy(listed: Listed) -> bool:
        name = listed.schedule.name
        state = listed.state
        return not (state.skipped or state.missed or name in missed_deadlines or name in backfills)

    async def read_health(listed: Listed) -> ScheduleHealth:
        schedule = listed.schedule
        name = listed.schedule.name
        backfill = decode_backfill(backfills[name]) if name in backfills else None
        missed = (
            decode(missed_deadlines[name], MissedDeadline) if name in missed_deadlines else None
        )
        is_overdue = missed is not None and await _is_overdue(job_space, schedule, missed)
        return ScheduleHealth(
            schedule=schedule,
            state=listed.state,
            backfill=backfill,
            missed_deadline=missed,
            is_overdue=is_overdue,
            revision=listed.revision,
        )

    unhealthy = list(filterfalse(is_healthy, schedules))
    others = islice(filter(is_healthy, schedules), max(0, SCHEDULES_MAX - len(unhealthy)))
    return tuple(await with_each([*unhealthy, *others], read_health))


async def _find_unreadable_schedules(
    job_space: JobSpace, schedules: Sequence[Listed]
) -> tuple[str, ...]:
    """Return the names of the stored schedules that this version cannot decode."""
    specs = SchedulePlaces(job_space.places).specs
    if (await job_space.client.get(specs, prefix=True, count_only=True)).count == len(schedules):
        return ()
    known = {specs + listed.schedule.name.encode() for listed in schedules}
    pages = Pages(job_space.client, specs, limit=KEYS_MAX, keys_only=True)
    keys = [kv.key async for page in pages for kv in page.kvs if kv.key not in known]
    return tuple(
        kv.key.removeprefix(specs).decode(errors="replace")
        for kv in await read_keys(job_space.client, keys)
        if kv and decode_schedule(kv.value) is None
    )


async def _is_overdue(job_space: JobSpace, schedule: Schedule, missed: MissedDeadline) -> bool:
    """Tell whether a missed deadline still applies, and no run has caught up with it."""
    deadline = missed.deadline
    places = SchedulePlaces(job_space.places)
    if deadline.kind not in schedule.deadlines:
        return False
    history = await read_fired(job_space.client, places.space, schedule.name, deadline.runs_before)
    later_runs = [record for record in history if record.firing.due_unix_ms >= deadline.due_unix_ms]
    for run in await read_runs(job_space, schedule, later_runs):
        if run.state == "done" or await has_reached(job_space, run, deadline.kind):
            return False
    return True


async def _read_failed_pipelines(job_space: JobSpace) -> tuple[tuple[str, Run], ...]:
    """Return the failed pipelines with their IDs, newest first."""
    places = PipelinePlaces(job_space.places)
    entries = await _read_values_by_name(job_space, places.failed)
    ids = sorted((entry.rpartition("/")[2] for entry in entries), reverse=True)
    ended_kvs = await read_keys(job_space.client, [places.end(pipeline_id) for pipeline_id in ids])
    live_kvs = await read_keys(job_space.client, [places.run(pipeline_id) for pipeline_id in ids])
    kvs = [ended_kv or live_kv for ended_kv, live_kv in zip(ended_kvs, live_kvs, strict=True)]
    # An older version leaves the entry behind when it retries or deletes a pipeline.
    return tuple(
        (pipeline, run)
        for pipeline, kv in zip(ids, kvs, strict=True)
        if kv and (run := decode_run(kv.value)) and (run.state is RunState.FAILED or run.causes)
    )


async def are_repaired(job_space: JobSpace, dead: Sequence[JobStatus]) -> bool:
    """Tell whether all the dead jobs were stopped, superseded, replaced, abandoned or redone."""
    dead = [status for status in dead if not is_stopped(status)]
    protected = [status for status in dead if status.job and status.job.latest_wins]
    superseded = {status.id for status in await superseded_among(job_space, protected)}
    dead = [status for status in dead if status.id not in superseded]
    stages = [stage_of(status.job.group) if status.job else None for status in dead]
    standalone_jobs = (status for status, stage in zip(dead, stages, strict=True) if not stage)
    if not await are_replaced(job_space, standalone_jobs):
        return False
    places = PipelinePlaces(job_space.places)
    ids = sorted({stage[0] for stage in stages if stage})
    ends = zip(
        ids,
        await read_keys(job_space.client, [places.end(pipeline_id) for pipeline_id in ids]),
        strict=True,
    )
    runs = {pipeline: run for pipeline, kv in ends if kv and (run := decode_run(kv.value))}
    return len(runs) == len(ids) and await cleanup.are_failures_resolved(
        job_space.client, places, runs
    )


async def _read_live_pipelines(pipelines: PipelineStore) -> tuple[tuple[str, Run], ...]:
    runs = list[tuple[str, Run]]()
    while page := await pipelines.list(limit=PIPELINES_MAX, after=runs[-1][0] if runs else ""):
        runs += page
    return tuple(runs)
