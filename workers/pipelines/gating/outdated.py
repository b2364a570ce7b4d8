"""Finds outdated runs.

The rule: a run is outdated if something that one of its stages waited for changed after that stage
opened, or is itself outdated. Nothing is stored for this; it follows from the revisions of the
openings and of the inputs.

A run is also outdated if it has passed an earlier run that has succeeded since; see `passed_runs`.

A late signal does not outdate a run if the stage was repaired afterwards and had not finished any
job. If each listed job has the name of its signal as an argument, only the jobs for that signal
matter. After running one stage alone, a run is outdated while other stages still have that stage's
earlier results, or if the stage has a gate and has failed.

A count without partitions outdates a run when a further job is counted for it. A gate that was
added after a run outdates it when that gate's input changes after the run has ended.
"""

import logging
from collections.abc import Mapping, Sequence

import msgspec
from attrs import define, field, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.workers.gates.conditions import Leaf, QueueSize, RunDone, Signal, leaves
from coord.workers.gates.partition_reads import find_partitioned_queues, find_success_after
from coord.workers.gates.partitions import Window, partition_leaves
from coord.workers.gates.run_reads import AwaitedRun, RuleVersions, RunHistory, read_schedule_as
from coord.workers.gates.run_states import format_scheduled_time
from coord.workers.gates.windows import (
    Opening,
    as_opened_at,
    decode_opening,
    opening_key,
    own_openings_prefix,
)
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import is_pipeline_id
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.run_info import RunInfo, RunOutcome
from coord.workers.pipelines.data_flow import find_consumers
from coord.workers.pipelines.gating.earlier_runs import describe_overwrite, find_last_success
from coord.workers.pipelines.gating.gate_history import GateHistory
from coord.workers.pipelines.gating.older_counts import has_further_success
from coord.workers.pipelines.gating.passed_runs import PassedRun, read_passed_runs
from coord.workers.pipelines.gating.run_gates import gate_digest, signal_prefixes
from coord.workers.pipelines.keys import PipelinePlaces, start_revision
from coord.workers.pipelines.lookup import read_pipeline
from coord.workers.pipelines.replacement import describe_replacement, read_replacement
from coord.workers.pipelines.run import STAGE_ENDED_WELL, STALE, Run, decode_run
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.timetable.coverage import parse_covers
from coord.workers.timetable.intervals import NO_PIPELINE, Fired, last_runs, read_fired
from coord.workers.timetable.rules import Rule
from coord.workers.timetable.times import interval_start

log = logging.getLogger("coord.workers")

WHOLE_RUN = ""  # in place of a stage's name

type RunKey = tuple[str, int]
"""The name of a schedule, and a scheduled time in Unix milliseconds."""


@frozen
class Staleness:
    """Why a stage is outdated.

    Attributes:
        reason: a text for people.
        origin: the run in which a repair has to start. It may be an upstream run.
    """

    reason: str
    origin: RunInfo


class _Scheduled(msgspec.Struct, frozen=True):
    name: str
    rule: Rule
    pipeline: Pipeline
    covers: str = ""


@frozen
class _Dependency:
    """An upstream run that a stage has waited for, and the revision at which the stage opened."""

    stage: str
    opened_revision: int
    leaf: RunDone
    awaited: AwaitedRun

    @property
    def key(self) -> RunKey:
        return self.leaf.schedule, self.awaited.due_unix_ms


@frozen
class _Records:
    """What is stored about a run, and about the gates and signals of its scheduled time."""

    info: RunInfo
    outcome_kv: KeyValue | None
    openings: Mapping[str, Opening]
    first_opened_revisions: Mapping[str, int]
    signals: Sequence[KeyValue]


@define
class _CheckedRun:
    """A run's openings and outdated stages. Checking `unchecked` may outdate more stages."""

    info: RunInfo
    pipeline: Pipeline
    openings: Mapping[str, Opening]
    stale: dict[str, Staleness] = field(factory=dict)
    unchecked: list[_Dependency] = field(factory=list)
    opened_as: dict[str, list[str]] = field(factory=dict)
    """For each gated stage, the names of the openings that may be its own."""
    changed: dict[tuple[str, str], str] = field(factory=dict)
    """How the direct input of its last run has changed, by stage and the name of its opening."""

    def note(self, stage: str, reason: str, origin: RunInfo | None = None) -> None:
        """Mark a stage as outdated, unless `reason` is empty or the stage is already marked."""
        if reason:
            self.stale.setdefault(stage, Staleness(reason, origin or self.info))

    def inherit(self, dependency: _Dependency, upstream: _CheckedRun) -> None:
        """Mark a stage as outdated if the upstream work that it used is, or is being replaced."""
        used_stages = {*upstream.pipeline.positions}
        if dependency.leaf.stage in used_stages:
            used_stages = upstream.pipeline.earlier_than(dependency.leaf.stage)
        time_text = format_scheduled_time(self.info, upstream.info.due_unix_ms)
        name = f"{upstream.info.schedule} of {time_text}"
        if upstream.info.schedule == self.info.schedule:
            name = "the previous run"
        for stage, staleness in upstream.stale.items():
            if stage in used_stages or stage == WHOLE_RUN:
                self.note(dependency.stage, f"{name} is outdated", staleness.origin)
        has_reopened = any(
            stage in used_stages and opening.opened_revision > dependency.opened_revision
            for stage, opening in upstream.openings.items()
        )
        if has_reopened and not (dependency.awaited.is_done or dependency.awaited.is_rejected):
            self.note(dependency.stage, f"{name} is being recomputed with newer input")


def describe_run(schedule: str, rule: Rule, covers: str, fired: Fired) -> RunInfo:
    """Build the `RunInfo` of a recorded run.

    A run that predates the schedule's `covers` gets the period that a rerun would have.
    """
    due_unix_ms = fired.firing.due_unix_ms
    start_unix_ms = fired.firing.previous_unix_ms or interval_start(rule, due_unix_ms)
    period = None
    if covers:
        period = fired.firing.covered or parse_covers(covers).period_of(rule, due_unix_ms)
    return RunInfo(due_unix_ms, start_unix_ms, rule.zone, schedule=schedule, covered=period)


async def read_outdated_reason(job_space: JobSpace, pipeline: str) -> str:
    """Return why an unfinished run is outdated; "" if it is not, or the user's role cannot tell."""
    with if_permitted():
        kv = only(await job_space.client.get(PipelinePlaces(job_space.places).run(pipeline)))
        run = decode_run(kv.value) if kv else None
        if run and (replaced_by := (await read_replacement(job_space, pipeline, run)).run_id):
            return describe_replacement(replaced_by)
        if run:
            return first_reason(await OutdatedSearch(job_space).of_unfinished(pipeline, run))
    return ""


async def warn_if_outdated(job_space: JobSpace, pipeline: str) -> None:
    """Log a warning if an unfinished run's input has changed since the run used it."""
    if reason := await read_outdated_reason(job_space, pipeline):
        log.warning(
            "pipeline %s is outdated: %s. `coord doctor` shows how to recompute it",
            pipeline,
            reason,
        )


def first_reason(stale: Mapping[str, Staleness]) -> str:
    """Return the reason of the first outdated stage; "" if there is none."""
    return next((staleness.reason for staleness in stale.values()), "")


class OutdatedSearch:
    """Checks runs and their upstream runs, each only once. Use a new instance for each request."""

    def __init__(
        self, job_space: JobSpace, fired_runs: Mapping[str, Sequence[Fired]] | None = None
    ) -> None:
        """Start a search. For the schedules in `firings`, only the given runs are checked."""
        self._fired_runs = fired_runs or {}
        self._job_space = job_space
        self._rules = RuleVersions(job_space.client, job_space.places)
        self._schedules: dict[str, _ScheduleInputs | None] = {}
        self._runs: dict[RunKey, _CheckedRun | None] = {}

    @property
    def checked_count(self) -> int:
        """The number of runs checked so far."""
        return len(self._runs)

    async def stale_stages(
        self, schedule: str, due_unix_ms: int, state: str, pipeline: str | None
    ) -> dict[str, Staleness]:
        """Return the outdated stages of a run.

        A failed run has none, as it needs a repair anyway. For a cancelled run that was not
        rejected, see `unprocessed_correction`.
        """
        if pipeline is None or state not in ("done", "waiting", "running", "cancelled"):
            return {}
        if state == "cancelled":
            run = await read_pipeline(self._job_space, pipeline)
            return await self.of_unfinished(pipeline, run) if run and run.is_rejected else {}
        checked_run = await self._check_with_upstream((schedule, due_unix_ms))
        stale = checked_run.stale if checked_run else {}
        if state == "done" or not stale:
            return stale
        kv = only(
            await self._job_space.client.get(PipelinePlaces(self._job_space.places).run(pipeline))
        )
        run = decode_run(kv.value) if kv else None
        return await self.of_unfinished(pipeline, run) if run else stale

    async def of_finished(
        self, schedule: str, due_unix_ms: int, pipeline: str
    ) -> dict[str, Staleness]:
        """Return the outdated stages of a successful run, even if it is not the latest."""
        checked_run = await self._check_pipeline((schedule, due_unix_ms), pipeline)
        return checked_run.stale if checked_run else {}

    async def of_unfinished(self, pipeline: str, run: Run) -> dict[str, Staleness]:
        """Return the outdated stages of an unfinished run, by the names that it uses for them."""
        if run.info is None or not run.schedule:
            return {}
        checked_run = await self._check_pipeline((run.schedule, run.info.due_unix_ms), pipeline)
        if checked_run is None:
            return {}
        stale_stages = {}
        for name, staleness in checked_run.stale.items():
            for own_name in [name] if name in run.stages else checked_run.opened_as.get(name, ()):
                stage_run = run.stages.get(own_name)
                # If this run has not passed the stage, the opening belongs to an earlier run for
                # the same scheduled time.
                if stage_run and (stage_run.opened_unix_ms or stage_run.state in STAGE_ENDED_WELL):
                    stale_stages[own_name] = staleness
        return stale_stages

    async def changed_input(
        self, schedule: str, due_unix_ms: int, run: Run | None
    ) -> dict[str, str]:
        """Return the stages that would get newer input if they ran again now, with the reasons.

        Unlike `stale_stages`, this ignores upstream runs that have yet to be recomputed, and also
        checks failed runs. Pass the `run` unless it has succeeded.
        """
        inputs = await self._load_inputs(schedule)
        checked_run = await inputs.check(due_unix_ms) if inputs else None
        if checked_run is None:
            return {}
        if run is None:
            return {stage: reason for (stage, _), reason in checked_run.changed.items()}
        return {
            name: reason
            for (_, name), reason in checked_run.changed.items()
            if (stage := run.stages.get(name))
            if stage.opened_unix_ms or stage.is_skipped_at_timeout
        }

    async def unprocessed_correction(self, schedule: str, due_unix_ms: int) -> str:
        """Describe input of a cancelled run that no successful run has used; "" for none."""
        inputs = await self._load_inputs(schedule)
        return await inputs.describe_unprocessed_correction(due_unix_ms) if inputs else ""

    async def add_removed(self, name: str, rule: Rule, pipeline: Pipeline, covers: str) -> None:
        """Let the search check the runs of a removed schedule, given its last settings."""
        self._schedules[name] = await self._read_inputs(_Scheduled(name, rule, pipeline, covers))

    def unchanged_since(self, revision: int) -> list[Compare]:
        """Return the conditions that no checked run has become outdated after a revision.

        They cover whole schedules, so that their number does not grow with a chain of runs.
        """
        places = self._job_space.places
        guards = []
        for name, inputs in self._schedules.items():
            prefixes = (places.run_outcomes(name), places.openings(name), places.day_signals(name))
            guards += [unchanged_since(prefix, revision) for prefix in prefixes]
            for low, high in inputs.read_ranges.values() if inputs else ():
                guards.append(replace(unchanged_since(low, revision), range_end=high))
        return guards

    async def _check_pipeline(self, key: RunKey, pipeline: str) -> _CheckedRun | None:
        """Check one pipeline of a scheduled time, which need not be its latest."""
        name, due_unix_ms = key
        inputs = await self._load_inputs(name)
        fired = inputs.find_older_run(due_unix_ms, pipeline) if inputs else None
        if inputs is None or fired is None:
            return await self._check_with_upstream(key)
        run = await inputs.check_run(fired)
        for dependency in reversed(run.unchecked):
            if upstream := await self._check_with_upstream(dependency.key):
                run.inherit(dependency, upstream)
        return run

    async def _check_with_upstream(self, key: RunKey) -> _CheckedRun | None:
        """Check a run and all runs that it depends on; return None if there is no such run."""
        # Not recursive, because a schedule that waits for itself has a chain of thousands of runs.
        stack = [] if key in self._runs else [await self._check_direct_inputs(key)]
        while stack:
            run = stack[-1]
            if run is None or not run.unchecked:
                stack.pop()
            elif run.unchecked[-1].key not in self._runs:
                stack.append(await self._check_direct_inputs(run.unchecked[-1].key))
            else:
                dependency = run.unchecked.pop()
                upstream = self._runs[dependency.key]
                if upstream is not None:
                    run.inherit(dependency, upstream)
        return self._runs[key]

    async def _check_direct_inputs(self, key: RunKey) -> _CheckedRun | None:
        name, due_unix_ms = key
        inputs = await self._load_inputs(name)
        self._runs[key] = await inputs.check(due_unix_ms) if inputs else None
        return self._runs[key]

    async def _load_inputs(self, name: str) -> _ScheduleInputs | None:
        if name not in self._schedules:
            self._schedules[name] = await self._read_schedule(name)
        return self._schedules[name]

    async def _read_schedule(self, name: str) -> _ScheduleInputs | None:
        job_space = self._job_space
        schedule = await read_schedule_as(job_space.client, job_space.places, name, _Scheduled)
        return await self._read_inputs(schedule) if schedule else None

    async def _read_inputs(self, schedule: _Scheduled) -> _ScheduleInputs:
        job_space = self._job_space
        name = schedule.name
        gates = (stage.gate for stage in schedule.pipeline.stages)
        queues = (leaf.queue for gate in gates for leaf in partition_leaves(gate))
        partitioned_names = await find_partitioned_queues(
            job_space.client, job_space.places, queues
        )
        runs = self._fired_runs.get(name) or await read_fired(
            job_space.client, job_space.places, name
        )
        passed_runs = await read_passed_runs(job_space, name)
        return _ScheduleInputs(
            job_space, schedule, runs, partitioned_names, self._rules, passed_runs
        )


class _ScheduleInputs:
    """Compares the openings of one schedule's stages with their direct inputs.

    An opening is the stored record that a stage of a run passed its gate, with the
    revision at which it did so. Input that was written after that revision is a change.
    """

    def __init__(
        self,
        job_space: JobSpace,
        schedule: _Scheduled,
        runs: Sequence[Fired],
        partitioned: set[str],
        rules: RuleVersions,
        passed_runs: Sequence[PassedRun],
    ) -> None:
        self.read_ranges: dict[bytes, tuple[bytes, bytes]] = {}
        """By prefix, one key range that covers all records of jobs on which a check has relied."""
        self._job_space = job_space
        self._schedule = schedule.name
        self._rule = schedule.rule
        self._covers = schedule.covers
        self._pipeline = schedule.pipeline
        self._partitioned = partitioned
        self._passed_runs = passed_runs
        self._decisive_runs = last_runs(runs)
        self._last_runs_by_stage: dict[int, dict[str, Fired]] = {}
        """By scheduled time, the last single-stage run of each stage; "" has the last full run."""
        self._runs_by_due: dict[int, list[Fired]] = {}
        """By scheduled time, all of its decisive runs."""
        self._gate_history = GateHistory(job_space, schedule.name)
        for run in runs:
            if run.firing.is_decisive:
                self._runs_by_due.setdefault(run.firing.due_unix_ms, []).append(run)
            if not run.firing.is_for_now:
                self._last_runs_by_stage.setdefault(run.firing.due_unix_ms, {})[
                    run.firing.stage
                ] = run
        self._gated_stages = {stage.name: stage for stage in schedule.pipeline.stages if stage.gate}
        self._digests = {name: gate_digest(stage) for name, stage in self._gated_stages.items()}
        self._histories = {
            leaf.schedule: RunHistory(job_space.client, job_space.places, leaf.schedule, rules)
            for leaf in schedule.pipeline.store_leaves
            if isinstance(leaf, RunDone)
        }

    async def check(self, due_unix_ms: int) -> _CheckedRun | None:
        """Check a scheduled time's run for changes of its direct inputs; None without a run."""
        fired = self._decisive_runs.get(due_unix_ms)
        return await self.check_run(fired) if fired else None

    def find_older_run(self, due_unix_ms: int, pipeline: str) -> Fired | None:
        """Return the entry of a pipeline, unless that is the latest run of its scheduled time."""
        runs = self._runs_by_due.get(due_unix_ms, [])
        fired = next((run for run in reversed(runs) if run.job_id == pipeline), None)
        return None if fired is self._decisive_runs.get(due_unix_ms) else fired

    async def check_run(self, fired: Fired) -> _CheckedRun:
        """Check one run for changes of its direct inputs."""
        due_unix_ms = fired.firing.due_unix_ms
        records = await self._read_records(fired)
        openings = records.openings
        outcome_kv = records.outcome_kv
        run = _CheckedRun(records.info, self._pipeline, openings)
        outcome = decode_as(outcome_kv.value, RunOutcome) if outcome_kv else None
        if outcome and outcome.stale_stage:
            run.note(outcome.stale_stage, f"stage {outcome.stale_stage}: {STALE}")
        run.note(WHOLE_RUN, await self._describe_single_stage_effects(due_unix_ms))
        for stage in self._gated_stages.values():
            run.opened_as[stage.name] = self._find_opening_names(stage, openings, fired)
            for name in run.opened_as[stage.name]:
                if change := await self._describe_change(run, records, stage, name, openings[name]):
                    run.note(stage.name, f"{change} after stage {stage.name} began")
                    if openings[name].opened_revision >= _start_revision(fired):
                        run.changed[stage.name, name] = change
            if not run.opened_as[stage.name] and fired.job_id != NO_PIPELINE:
                change = await self._describe_change_before_gate(run, records, stage, fired)
                run.note(stage.name, change and f"{change}, and the run predates that gate")
        if outcome_kv and fired.job_id == NO_PIPELINE:
            change = await self._describe_input_after(records, outcome_kv.mod_revision)
            run.note(WHOLE_RUN, change and f"{change} after it was marked as done")
        elif outcome_kv and (runs := self._runs_by_due[due_unix_ms])[1:] and fired is runs[-1]:
            overwrite = await describe_overwrite(self._job_space, self._schedule, runs, outcome_kv)
            run.note(WHOLE_RUN, overwrite)
        run.unchecked.reverse()  # the earliest one is checked first, and becomes the origin
        return run

    async def describe_unprocessed_correction(self, due_unix_ms: int) -> str:
        """Describe input of a cancelled run that no successful run has used; "" if there is none.

        The cancelled run may have replaced the openings while it was processing a correction. So
        this goes back to the start of the last successful run, but not beyond the first opening.
        """
        if not (runs := self._runs_by_due.get(due_unix_ms)):
            return ""
        records = await self._read_records(runs[-1])
        run = _CheckedRun(records.info, self._pipeline, records.openings)
        last_success = await find_last_success(self._job_space, self._schedule, runs)
        success_revision = _start_revision(last_success) if last_success else 0
        if last_success and last_success.job_id != runs[-1].job_id:
            success_kv = await self._read_outcome_kv(last_success)
            if success_kv and success_kv.mod_revision > _start_revision(runs[-1]):
                return f"the replaced run {last_success.job_id} has succeeded in its place"
        for stage in self._gated_stages.values():
            names = self._find_opening_names(stage, records.openings, runs[-1])
            for name in names:
                opening = records.openings[name]
                revision = max(records.first_opened_revisions[name], success_revision)
                if revision < opening.opened_revision:
                    unix_ms = (last_success or runs[0]).firing.fired_unix_ms
                    opening = Opening(unix_ms, opened_revision=revision)
                if change := await self._describe_change(run, records, stage, name, opening):
                    return change
            if last_success and not names:
                records_then = await self._read_records(last_success)
                if change := await self._describe_change_before_gate(
                    run, records_then, stage, last_success
                ):
                    return change
        if records.outcome_kv is None:
            return ""
        return await self._describe_input_after(records, records.outcome_kv.mod_revision)

    async def _read_records(self, fired: Fired) -> _Records:
        info = describe_run(self._schedule, self._rule, self._covers, fired)
        places = self._job_space.places
        outcome_key = places.run_outcome(self._schedule, fired.number)
        prefixes = (
            opening_key(places, self._schedule, info.due_unix_ms),
            own_openings_prefix(places, self._schedule, info.due_unix_ms),
            *signal_prefixes(places, info),
        )
        reads = [ops.get(outcome_key), *(ops.get(prefix, prefix=True) for prefix in prefixes)]
        outcome_reply, openings_reply, own_reply, day_signals, time_signals = await read_each(
            self._job_space.client, reads
        )
        opening_kvs = {_parse_name(kv): kv for kv in openings_reply.kvs}
        # A stage that has run alone since has opened in place of the run's own.
        stage_runs = self._last_runs_by_stage.get(info.due_unix_ms, {}).values()
        pipelines = {
            fired.job_id,
            *(run.job_id for run in stage_runs if not run.firing.is_decisive),
        }
        own_kvs = {
            _parse_name(kv): kv
            for kv in sorted(own_reply.kvs, key=lambda kv: kv.mod_revision)
            if kv.key.split(b"/")[-2].decode() in pipelines
            and kv.mod_revision > _start_revision(fired)
        }
        return _Records(
            info,
            only(outcome_reply),
            {
                name: as_opened_at(opening, own_kvs.get(name))
                for name, kv in opening_kvs.items()
                if (opening := decode_opening(kv))
            },
            {name: kv.create_revision for name, kv in opening_kvs.items()},
            (*day_signals.kvs, *time_signals.kvs),
        )

    async def _describe_change_before_gate(
        self, run: _CheckedRun, records: _Records, stage: Stage, fired: Fired
    ) -> str:
        """Describe a change of the input of a gate that was added after a run had started.

        Such a run has no opening. Input counts as changed from the end of the run, or from the
        addition of the gate if the run is unfinished or lacked that stage.
        """
        outcome_kv = records.outcome_kv
        started_revision = _start_revision(fired) or (outcome_kv.mod_revision if outcome_kv else 0)
        added = await self._gate_history.find_added_gate(stage, started_revision)
        if added is None:
            return ""
        opening = Opening(added.unix_ms, opened_revision=added.revision)
        outcome = decode_as(outcome_kv.value, RunOutcome) if outcome_kv else None
        if outcome_kv and outcome and (added.had_stage or outcome_kv.mod_revision > added.revision):
            opening = Opening(outcome.ended_unix_ms, opened_revision=outcome_kv.mod_revision)
        return await self._describe_change(run, records, stage, stage.name, opening)

    def _find_opening_names(
        self, stage: Stage, openings: Mapping[str, Opening], fired: Fired
    ) -> list[str]:
        """Return the names under which a stage may have last opened for a scheduled time.

        A pipeline keeps the stage names with which it started, but earlier pipelines for the same
        time may have left openings under other names, including the current one.
        """
        digest = self._digests[stage.name]
        other_gates = set(self._digests.values()) - {digest}
        names = [
            name
            for name, opening in openings.items()
            if name == stage.name
            or (name not in self._pipeline.positions and opening.gate_digest not in other_gates)
        ]
        started_revision = _start_revision(fired)
        names = [
            name for name in names if openings[name].opened_revision >= started_revision
        ] or names
        if stage.name in names:
            return [stage.name]
        return [name for name in names if openings[name].gate_digest == digest] or names

    async def _describe_change(
        self, run: _CheckedRun, records: _Records, stage: Stage, opened_as: str, opening: Opening
    ) -> str:
        """Describe the first input that changed after a stage opened; "" if none did.

        Unchanged upstream runs are added to `run.unchecked`, because they may be outdated
        themselves.
        """
        revision = opening.opened_revision
        gate: tuple[Leaf, ...] = leaves(stage.gate)
        for kv in records.signals:
            if Signal(_parse_name(kv)) in gate and opening.has_missed(
                _parse_name(kv), kv, revision
            ):
                return f"the signal {_parse_name(kv)} was given"
        for leaf in gate:
            match leaf:
                case QueueSize(queue=queue, place="done") if queue not in self._partitioned:
                    if opening.ends_unix_ms:
                        successes = self._job_space.places.count_done(queue)
                        self._extend_read_range(successes, ops.prefix_end(successes))
                    if await has_further_success(
                        self._job_space, leaf, run.info, opened_as, opening
                    ):
                        return f"a further job of queue {queue} has succeeded"
                case RunDone():
                    history = self._histories[leaf.schedule]
                    upstream = await history.awaited(run.info, leaf.stage, same_day=leaf.same_day)
                    for awaited in upstream or ():
                        if await _has_succeeded_since(
                            history, leaf, awaited, opening.unix_ms, revision
                        ):
                            due = format_scheduled_time(run.info, awaited.due_unix_ms)
                            return f"{leaf.schedule} of {due} has succeeded"
                        run.unchecked.append(_Dependency(stage.name, revision, leaf, awaited))
        late_partition = await self._describe_late_partition(run.info, stage, revision)
        return late_partition or self._describe_passed_run(run.info, revision)

    def _describe_passed_run(self, run: RunInfo, opened_revision: int) -> str:
        """Describe an earlier run that this one has passed, and that has succeeded; "" if none."""
        for passed in self._passed_runs:
            if passed.was_passed_by(run.due_unix_ms, opened_revision):
                return f"the earlier run of {format_scheduled_time(run, passed.due_unix_ms)} ran"
        return ""

    async def _describe_late_partition(self, run: RunInfo, stage: Stage, revision: int) -> str:
        """Describe a partition of a stage's input that succeeded after `revision`; "" if none."""
        queues = {leaf.queue for leaf in partition_leaves(stage.gate)}
        for queue in sorted(queues & self._partitioned):
            keys = PartitionKeys.of(self._job_space.places, queue)
            window = Window.of(run, stage.partition_days_ago)
            for low, high in window.ranges(keys):
                self._extend_read_range(low, high)
            if partition := await find_success_after(
                self._job_space.client, keys, window, revision
            ):
                return f"partition {partition} of queue {queue} succeeded"
        return ""

    def _extend_read_range(self, low: bytes, high: bytes) -> None:
        prefix = low.rpartition(b"/")[0]
        known_low, known_high = self.read_ranges.get(prefix, (low, high))
        self.read_ranges[prefix] = min(low, known_low), max(high, known_high)

    async def _describe_input_after(self, records: _Records, revision: int) -> str:
        """Describe a signal or partition that arrived after a revision; "" if none did."""
        for kv in records.signals:
            if kv.mod_revision > revision:
                return f"the signal {_parse_name(kv)} was given"
        for stage in self._gated_stages.values():
            if change := await self._describe_late_partition(records.info, stage, revision):
                return change
        return ""

    async def _describe_single_stage_effects(self, due_unix_ms: int) -> str:
        """Describe how a separate rerun of one stage has outdated a run; "" if it has not.

        Such a rerun replaces the stage's opening, so the openings no longer show the change.
        """
        run_by_stage = self._last_runs_by_stage.get(due_unix_ms, {})
        for stage, run in run_by_stage.items():
            if run.firing.is_decisive or "" not in run_by_stage:
                continue
            full_outcome_kv = await self._read_outcome_kv(run_by_stage[""])
            stage_outcome_kv = await self._read_outcome_kv(run)
            if (
                not (full_outcome_kv and stage_outcome_kv)
                or stage_outcome_kv.mod_revision < full_outcome_kv.mod_revision
            ):
                continue
            if (
                outcome := decode_as(stage_outcome_kv.value, RunOutcome)
            ) and outcome.state == "done":
                if consumers := find_consumers(self._pipeline, {stage}):
                    return f"stage {consumers[0]}: {STALE}"
            elif stage in self._gated_stages:
                return f"stage {stage} has run again alone, and has not succeeded"
        return ""

    async def _read_outcome_kv(self, run: Fired) -> KeyValue | None:
        key = self._job_space.places.run_outcome(self._schedule, run.number)
        return only(await self._job_space.client.get(key))


def _start_revision(fired: Fired) -> int:
    return start_revision(fired.job_id) if is_pipeline_id(fired.job_id) else 0


def _parse_name(kv: KeyValue) -> str:
    return kv.key.rpartition(b"/")[2].decode(errors="replace")


def _has_started_after(run: AwaitedRun, revision: int) -> bool:
    return run.run is not None and _start_revision(run.run) > revision


async def _has_succeeded_since(
    history: RunHistory, leaf: RunDone, run: AwaitedRun, unix_ms: int, revision: int
) -> bool:
    """Tell whether an upstream run or stage produced data after the given time and revision."""
    # An unchanged recomputation does not count, unless it had already started at that revision.
    # The waiting stage may then have read half-written data, or have been skipped at its timeout.
    while run.has_same_output and run.run and _start_revision(run.run) > revision:
        previous = await history.read_run_before(run.run, leaf.stage)
        # Nor does a rejected run between the two, on the same condition.
        while previous and previous.is_rejected and _has_started_after(previous, revision):
            assert previous.run is not None
            previous = await history.read_run_before(previous.run, leaf.stage)
        if previous is None or previous.is_rejected or not previous.is_done:
            break
        run = previous
    if run.run is None:
        return False
    if await history.has_stage_run_since(run.run, leaf.stage, revision):
        return True
    if not run.is_done or run.run.job_id == NO_PIPELINE:  # marking it as done changes no data
        return False
    if not leaf.stage:
        return run.revision > revision
    if _has_started_after(run, revision):  # certain, whereas times can be equal or skewed
        return True
    # Use the stage's own time, because the rest of its run may finish later. If the pipeline was
    # deleted, only the run's start time is known.
    return (run.stage_unix_ms or run.run.firing.fired_unix_ms) > unix_ms
