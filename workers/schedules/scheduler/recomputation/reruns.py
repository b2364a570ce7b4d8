"""Checks whether a run needs to be recomputed, and starts the recomputation.

A recomputation does not take the overlap lock, so regular runs and backfills never wait for it.

These runs are left to a person too: one that is outdated because of a count without partitions, or
because one stage was run alone, and the runs of two schedules with `recompute` that wait for each
other. Their recomputation might never end.
"""

from collections.abc import Mapping, Sequence

from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.requests import Compare
from coord.workers.gates.conditions import (
    Ended,
    Leaf,
    RunDone,
    RunTime,
    holds_if,
)
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.partition_records import PartitionState
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines import cause_codes
from coord.workers.pipelines.gating.outdated import OutdatedSearch, describe_run
from coord.workers.pipelines.gating.run_gates import RunGates, can_be_outdated
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.items.history import find_newly_declared_stages
from coord.workers.pipelines.lookup import read_pipeline
from coord.workers.pipelines.repair import try_commit_retry
from coord.workers.pipelines.retries import prepare_retry
from coord.workers.pipelines.retry_plan import RetryRequest
from coord.workers.pipelines.run import RUN_ENDED, Run
from coord.workers.pipelines.spec import Stage
from coord.workers.pipelines.start import build_initial_run
from coord.workers.pipelines.unchanged_runs import read_baseline
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.scheduler.approval_waits import is_idle
from coord.workers.schedules.scheduler.intervals import IntervalRecord
from coord.workers.schedules.scheduler.repairs import Repairs
from coord.workers.schedules.scheduler.rerun_decision import Facts, Rerun, RerunDecision, decide
from coord.workers.schedules.scheduler.runs import read_runs
from coord.workers.schedules.scheduler.starting import (
    ScheduleSnapshot,
    no_new_backfill,
    run_now,
    unchanged,
)
from coord.workers.steward.chore import Tenure, commit_txns
from coord.workers.timetable.intervals import NO_PIPELINE, Cause, Fired, last_runs

_AUTOMATIC = Rerun(kind="backfill", selects=("new input",))
_BETWEEN_STAGES_MS = 10_000  # a run that has been idle for less may be about to open a stage
# Reruns of one run per day before the backoff begins. A run may be changing its own input.
_PROMPT_RERUNS = 10
_BACKOFF_MS_MIN = 120_000
_BACKOFF_MS_MAX = 6 * 3_600_000


@frozen
class NeededRerun:
    """A run that needs to be recomputed.

    Attributes:
        record: its interval; `outdated_by` has the reason.
        decision: how it would run again.
        outdated_stages: the stages that have used input which has changed since.
        is_blocked: whether it would wait at a gate, or a backfill is going to rerun it.
        is_input_running: whether one of its partitions has an unfinished job.
        not_before_unix_ms: the end of its backoff if it was recomputed often; otherwise 0.
        guard: the condition that it has neither ended nor been retried since it was checked.
    """

    record: IntervalRecord
    decision: RerunDecision
    outdated_stages: Sequence[str]
    is_blocked: bool
    is_input_running: bool
    not_before_unix_ms: int
    guard: Compare


class RecentRuns:
    """The runs of one schedule that are young enough to be recomputed, at one moment.

    Attributes:
        infos: the times and period of each, by scheduled time and oldest first.
    """

    def __init__(
        self, job_space: JobSpace, snapshot: ScheduleSnapshot, fired_runs: Sequence[Fired]
    ) -> None:
        """Index a schedule's recent runs, which must have been read after the snapshot."""
        schedule = snapshot.schedule
        assert schedule.pipeline is not None
        oldest_unix_ms = job_space.timer.now_unix_ms() - schedule.recompute_ms
        self._job_space = job_space
        self._snapshot = snapshot
        self._pipeline = schedule.pipeline
        self._fired_runs = fired_runs
        self._search = OutdatedSearch(job_space, {schedule.name: fired_runs})
        self._last_run_by_due = {
            due: fired
            for due, fired in last_runs(fired_runs).items()
            if due >= oldest_unix_ms and not isinstance(fired.job_id, JobId)
        }
        self.infos: Mapping[int, RunInfo] = {
            due: describe_run(schedule.name, schedule.rule, schedule.covers, fired)
            for due, fired in self._last_run_by_due.items()
        }

    async def read_working(self) -> dict[int, bool]:
        """Map each scheduled time with work in progress to whether its run is a rerun."""
        working = {}
        for record in await read_runs(
            self._job_space, self._snapshot.schedule, [*self._last_run_by_due.values()]
        ):
            run = None if record.has_ended else await read_pipeline(self._job_space, record.id)
            if run is None or run.state in RUN_ENDED:
                continue
            changed_unix_ms = max(stage.since_unix_ms for stage in run.stages.values())
            idle_ms = self._job_space.timer.now_unix_ms() - changed_unix_ms
            if not is_idle(run) or idle_ms < _BETWEEN_STAGES_MS:
                working[record.due_unix_ms] = record.cause is Cause.RECOMPUTE or run.retries > 0
        return working

    async def find_need(self, due: int) -> NeededRerun | None:
        """Return why and how a run must be recomputed; None if it is to be left as it is."""
        job_space = self._job_space
        schedule = self._snapshot.schedule
        fired = self._last_run_by_due[due]
        outcome_key = job_space.places.run_outcome(schedule.name, fired.number)
        # Read the revision before the run's state, so that the guard catches any later change.
        outcomes = (await job_space.client.get(outcome_key)).kvs
        (last_run,) = await read_runs(job_space, schedule, [fired])
        run = None if last_run.state == "done" else await read_pipeline(job_space, last_run.id)
        changed_input = await self._search.changed_input(schedule.name, due, run)
        timed_out = self._stages_failed_at_gate(run) if run and not changed_input else []
        is_declared = bool(run and find_newly_declared_stages(run, self._pipeline))
        facts = Facts(
            "cancelled" if run and run.cause_code == cause_codes.CANCELLED else last_run.state,
            is_pipeline=True,
            is_outdated=bool(changed_input or timed_out or is_declared),
            is_marked=last_run.id == NO_PIPELINE,
            is_rejected=last_run.is_rejected,
            is_queued=any(
                interval.due_unix_ms == due for interval in self._snapshot.backfill_intervals
            ),
        )
        decision = decide(_AUTOMATIC, facts)
        if decision is RerunDecision.NOT_SELECTED:
            return None
        # Check whether the gates of the affected stages would let a rerun through.
        stages = [
            stage for stage in self._pipeline.stages if stage.name in {*changed_input, *timed_out}
        ]
        gates = await self._read_gates(due, stages)
        would_open = _opens_after_failure if timed_out else _opens_again
        is_open = all(would_open(stage, gates[stage.name]) for stage in stages)
        # Without partitions, the jobs that a gate has counted may be those of another day.
        if any(gate.counted for gate in gates.values()):
            return None
        tallies = [*gate.tallies.values() for gate in gates.values()]
        other_reason = "the input of its gate has arrived"
        if is_declared:
            other_reason = "its stopped stage has declared item_key or repeat"
        record = IntervalRecord(
            start_unix_ms=self.infos[due].previous_unix_ms,
            due_unix_ms=due,
            zone=last_run.zone,
            state=last_run.state,
            params=fired.firing.params or {},
            id=last_run.id,
            outdated_by=next(iter(changed_input.values()), other_reason),
            is_rejected=last_run.is_rejected,
        )
        return NeededRerun(
            record,
            decision,
            list(changed_input),
            is_blocked=decision is RerunDecision.UNDER_WAY or not is_open,
            is_input_running=any(tally.by_state[PartitionState.RUNNING] for tally in tallies),
            not_before_unix_ms=self._backoff_end(due, run),
            guard=ops.modified(outcome_key, "==", outcomes[0].mod_revision if outcomes else 0),
        )

    async def start(self, tenure: Tenure, need: NeededRerun) -> bool:
        """Start a recomputation, and return False if a concurrent change has prevented it.

        Raises:
            Refused, Misuse: it needs a person's decision, such as to repeat durable steps.
        """
        job_space = self._job_space
        snapshot = self._snapshot
        places = SchedulePlaces(job_space.places)
        pipeline = str(need.record.id)
        outdated_by = need.record.outdated_by if need.outdated_stages else ""
        request = RetryRequest(
            outdated=need.outdated_stages, outdated_by=outdated_by, is_automatic=True
        )
        if need.decision is RerunDecision.REPAIR:
            repair = await prepare_retry(job_space, pipeline, request, None)
            fence = PendingTxn((tenure.guard(), need.guard, *unchanged(places, snapshot)), ())
            return await try_commit_retry(
                job_space, repair, overlap=True, beside=fence, is_quiet=True
            )
        repairs = Repairs(job_space, snapshot, self._fired_runs, None, _AUTOMATIC)
        run = await repairs.next_run(need.record, Cause.RECOMPUTE)
        run = replace(run, covered=self.infos[run.due_unix_ms].covered)
        retry = await prepare_retry(job_space, pipeline, request, None) if run.continues else None
        earlier_runs = [
            fired for fired in self._fired_runs if fired.firing.due_unix_ms == run.due_unix_ms
        ]
        baseline = await read_baseline(job_space, snapshot.schedule.name, earlier_runs)
        run_txn = run_now(
            places,
            snapshot,
            job_space.timer.now_unix_ms(),
            overlap=True,
            interval=run,
            retry=retry,
            baseline=baseline,
        )
        guards = (*run_txn.compare, need.guard, no_new_backfill(places, snapshot))
        (has_started,) = await commit_txns(tenure, [PendingTxn(guards, run_txn.ops)])
        return has_started

    def _backoff_end(self, due: int, run: Run | None) -> int:
        """Return the earliest time for the next recomputation of a run; 0 for any time."""
        since_unix_ms = self._job_space.timer.now_unix_ms() - DAY_MS
        starts = [
            interval.fired_unix_ms
            for interval in (fired.firing for fired in self._fired_runs)
            if interval.due_unix_ms == due and interval.cause is Cause.RECOMPUTE
            if interval.fired_unix_ms > since_unix_ms
        ]
        count = len(starts)
        if run is not None:  # an unfinished run is repaired in place, which records no new run
            count = max(count, run.retries)
            starts += [stage.opened_unix_ms for stage in run.stages.values()]
        if count < _PROMPT_RERUNS:
            return 0
        return max(starts) + min(_BACKOFF_MS_MIN << (count - _PROMPT_RERUNS), _BACKOFF_MS_MAX)

    def _stages_failed_at_gate(self, run: Run) -> list[str]:
        """Return the stages that have failed while they were waiting for input."""
        unopened = {name for name in run.causes if not run.stages[name].opened_unix_ms}
        stages = self._pipeline.stages
        return [stage.name for stage in stages if stage.name in unopened and can_be_outdated(stage)]

    async def _read_gates(self, due: int, stages: Sequence[Stage]) -> dict[str, StageObservation]:
        """Read some gates as a new run of a scheduled time would see them."""
        job_space = self._job_space
        now_unix_ms = job_space.timer.now_unix_ms()
        info = self.infos[due]
        run = replace(
            build_initial_run(self._pipeline, now_unix_ms), schedule=info.schedule, info=info
        )
        gates = RunGates(job_space.client, job_space.places, is_steward=False)
        return await gates.read(run, stages, now_unix_ms)


def _opens_again(stage: Stage, gate: StageObservation) -> bool:
    """Tell whether the input of a stage is ready. The rerun may wait for its other conditions."""

    def holds(leaf: Leaf) -> bool:
        is_input = isinstance(leaf, RunDone) or leaf in gate.partitioned
        return not is_input or gate.states[leaf].holds

    return stage.gate is None or holds_if(stage.gate, holds)


def _opens_after_failure(stage: Stage, gate: StageObservation) -> bool:
    """Tell whether a gate is known to open now, so that it does not time out again and again."""

    def holds(leaf: Leaf) -> bool:
        return gate.states[leaf].holds if leaf in gate.states else isinstance(leaf, Ended | RunTime)

    return stage.gate is None or holds_if(stage.gate, holds)
