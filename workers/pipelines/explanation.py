"""Explains what a pipeline waits for, and counts its jobs: as text and as values for JSON.

An enqueued job waits for its time, its limits, a gate of its queue, or a worker. Jobs not enqueued
yet wait for their stage, which waits for other stages and for its gate. All data is read when it
is asked for. Jobs that wait or have succeeded are counted by the store, without reading them.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence

import msgspec
from attrs import field, frozen

from coord.client import ops
from coord.recipes.mirror import read_all
from coord.recipes.parts.paging import read_keys
from coord.workers.gates.conditions import (
    Evaluation,
    Signal,
    Size,
    approval_names_of,
    decode_given,
    signal_names_of,
    time_text,
)
from coord.workers.jobs.calls.order import dead_heads, order_limit
from coord.workers.jobs.fields import cause_codes
from coord.workers.jobs.fields.encoded import describe_encoded_args, describe_encoded_values
from coord.workers.jobs.fields.names import ORDER_LIMITS, SPAWNING_QUEUE
from coord.workers.jobs.job import JobId, decode_job, decode_outcome, own_args, plain_value
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.queries.lookup import range_replies
from coord.workers.jobs.states import State
from coord.workers.pipelines.data_versions import find_unchanged_stage
from coord.workers.pipelines.earlier_failures import read_earlier_failures
from coord.workers.pipelines.gating.approvals import unfinished_stages
from coord.workers.pipelines.gating.incomplete_upstream import describe_upstream_gaps
from coord.workers.pipelines.gating.missing_sources import read_missing_at
from coord.workers.pipelines.gating.run_gates import RunGates, needs_reading
from coord.workers.pipelines.gating.stage_partitions import PartitionReport, read_partition_reports
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.plan import Facts, evaluate_stage
from coord.workers.pipelines.replacement import describe_replacement, read_replacement
from coord.workers.pipelines.results import PAGE_FAILURES, Failure, endings, read_failure
from coord.workers.pipelines.run import (
    RUN_ENDED,
    STAGE_ENDED,
    STAGE_ENDED_WELL,
    Run,
    StageRun,
    StageState,
)
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.pipelines.tally import EMPTY
from coord.workers.worker_registry import (
    WorkerFunctions,
    read_unrunnable,
    read_worker_functions,
    unrunnable_text,
)

FAILED_LISTED = 10  # failed jobs listed
ARGS_CHARS_MAX = 500
_WHEN = {
    "failure": "only after a failure",
    "ended": "also after a failure",
    "always": "also after a failure or a cancel",
}


# --- counting -------------------------------------------------------------------------------------


@frozen
class Counts:
    """The jobs of one stage.

    Attributes:
        open, ended: numbers of jobs that have not ended, and that have.
        failures: number of the ended ones that did not succeed.
        failed: their states by id; see `count_stage` for which are named.
    """

    open: int = 0
    ended: int = 0
    failures: int = 0
    failed: dict[str, State] = field(factory=dict)

    @property
    def done(self) -> int:
        """Number of successful jobs."""
        return max(0, self.ended - self.failures)  # failures are read a moment later


async def count_stage(job_space: JobSpace, pipeline: str, stage: str, *, brief: bool) -> Counts:
    """Count a stage's jobs and list the failed ones.

    With `brief`, all dead jobs are listed, but only about a page of expired and cancelled ones.
    """
    places = job_space.places
    group = group_of(pipeline, stage)
    prefixes = (places.group_open(group), places.group_ended(group), places.group_kept(group))
    reads = [ops.get(prefix, prefix=True, count_only=True) for prefix in prefixes]
    open_count, ended_count, kept_count = (
        reply.count for reply in range_replies(await job_space.client.txn(success=reads))
    )
    if not ended_count:
        return Counts(open_count)
    dead_jobs = {
        job: State.DEAD
        async for job, _ in endings(job_space.client, places, pipeline, stage, state=State.DEAD)
    }
    other_failures: dict[str, State] = {}  # the group keeps these jobs, so their number is known
    for state in (State.EXPIRED, State.CANCELLED) if kept_count else (State.CANCELLED,):
        async for job, _ in endings(job_space.client, places, pipeline, stage, state=state):
            other_failures[job] = state
            if brief and len(other_failures) >= PAGE_FAILURES:
                break
    return Counts(
        open_count,
        ended_count,
        len(dead_jobs) + max(kept_count, len(other_failures)),
        dead_jobs | other_failures,
    )


async def count_open_by_queue(job_space: JobSpace, pipeline: str, stage: str) -> dict[str, int]:
    """Return the number of a stage's open jobs in each queue, with two small reads per queue."""
    prefix = job_space.places.group_open(group_of(pipeline, stage))
    start = prefix
    end = ops.prefix_end(prefix)
    counts: dict[str, int] = {}
    while kvs := (await job_space.client.get(start, range_end=end, limit=1)).kvs:
        queue, colon, _ = kvs[0].key.removeprefix(prefix).partition(b":")
        queue_prefix = prefix + queue + colon
        reply = await job_space.client.get(queue_prefix, prefix=True, count_only=True)
        counts[queue.decode(errors="replace")] = reply.count
        start = ops.prefix_end(queue_prefix)
    counts.pop(SPAWNING_QUEUE, None)
    return counts


# --- explaining -----------------------------------------------------------------------------------


class StageExplanation(msgspec.Struct, frozen=True, omit_defaults=True):
    """One stage at one moment.

    Attributes:
        name: its name.
        run: its progress.
        open: number of jobs that have not ended.
        done: number of jobs that succeeded.
        failed: the jobs that did not succeed, with the state of each; dead ones first.
        waits_for: what it waits for; None once it has opened.
        signals: the missing signals, and the approvals that are ready; () once it has opened.
        unrun: why no live worker runs some of its jobs, as text.
        failures: number of jobs that did not succeed; a brief explanation may name fewer.
        errors: the first of them with function, arguments and error.
        partitions: for each partitioned queue in its gate, the partitions of this run.
        is_at_gate: whether it is waiting although the stages before it have ended.
        missing: the input that the run or its upstream runs have lacked; "" if it was complete.
        earlier_failures: by job ID, the last errors from before a repair restarted the stage.
        approvals: those of `signals` that are approvals.
    """

    name: str
    run: StageRun
    open: int
    done: int
    failed: dict[str, str]
    waits_for: Evaluation | None = None
    signals: tuple[str, ...] = ()
    unrun: tuple[str, ...] = ()
    failures: int = 0
    errors: tuple[Failure, ...] = ()
    partitions: tuple[PartitionReport, ...] = ()
    is_at_gate: bool = False
    missing: str = ""
    earlier_failures: dict[str, str] = {}
    approvals: tuple[str, ...] = ()

    def lines(self) -> Iterator[str]:
        """Yield the explanation as text."""
        stage_run = self.run
        since = time_text(stage_run.since_unix_ms)
        total = max(stage_run.listed, self.open + self.done + self.failures)
        counts = f": {self.done} of {total} jobs done" if stage_run.opened_unix_ms else ""
        counts += f", {self.open} open" if self.open else ""
        counts += f", {self.failures} failed" if self.failures else ""
        yield f"stage {self.name} is {stage_run.state.value} since {since}{counts}"
        errors = {failure.job: failure for failure in self.errors}
        if stage_run.cause and not any(job in stage_run.cause for job in errors):
            yield f"  because {stage_run.cause}"
        for text in stage_run.opened_by if stage_run.state is not StageState.WAITING else ():
            yield f"  it opened because {text}"
        yield from (f"  {text}" for text in stage_run.lacks if text != stage_run.cause)
        if stage_run._version_warning:
            yield f"  ctx.data_version has no effect, because {stage_run._version_warning}"
        if stage_run.when != "success":
            yield f"  it runs {_WHEN[stage_run.when]}"
        for job, state in list(self.failed.items())[:FAILED_LISTED]:
            yield f"  job {job} is {state}"
            if job in errors:
                yield f"    call  {_format_call(errors[job])}"
                yield f"    error {errors[job].cause}"
        for job, error in self.earlier_failures.items():
            yield f"  job {job} had failed before the repair: {error}"
        if self.missing:
            yield f"  its input was incomplete; {self.missing}"
        for text in self.unrun:
            yield f"  {text}"
        for report in self.partitions:
            yield from (f"  {line}" for line in report.lines())
        if self.waits_for is not None:
            yield "  it opens when"
            yield from self.waits_for.lines(2)


def _format_call(failure: Failure) -> str:
    args = msgspec.json.encode(plain_value(describe_encoded_args(own_args(failure.args)))).decode()
    return f"{failure.name} {args[:ARGS_CHARS_MAX]}{'…' if args[ARGS_CHARS_MAX:] else ''}"


class PipelineExplanation(msgspec.Struct, frozen=True):
    """A pipeline at one moment. `replaced_by` is the ID of a later run that has replaced it."""

    id: str
    run: Run
    stages: tuple[StageExplanation, ...]
    replaced_by: str = ""

    def lines(self) -> Iterator[str]:
        """Yield the explanation as text."""
        succeeded_count = sum(stage.run.state in STAGE_ENDED_WELL for stage in self.stages)
        state = "rejected" if self.run.is_rejected else self.run.state.value
        yield f"pipeline {self.id} ({self.run.name}) is {state}: " + (
            f"{succeeded_count} of {len(self.stages)} stages have succeeded"
        )
        if self.run.user:
            yield f"started by user {self.run.user}"
        if self.run.schedule:
            yield f"started by schedule {self.run.schedule}"
        if self.run.info is not None:
            yield f"due {self.run.info}"
            if self.run.info.covered:
                yield f"for the data of {self.run.info.covered}"
            if self.run.info.params:
                params_json = msgspec.json.encode(self.run.info.params).decode()
                yield f"params {describe_encoded_values(params_json)}"
        if name := find_unchanged_stage(self.run):
            yield (
                f"checked and found unchanged at stage {name}; the results of pipeline "
                f"{self.run._versions.results_in} still apply"
            )
        if self.run.cause:
            yield f"because {'it was ' * self.run.is_rejected}{self.run.cause}"
        if self.replaced_by:
            yield describe_replacement(self.replaced_by)
        for stage in self.stages:
            yield from stage.lines()
            for signal in () if self.replaced_by else stage.signals:
                if signal in stage.approvals:
                    yield f"  to approve it: coord pipeline approve {self.id} {signal}"
                else:
                    yield f"  to send it: coord pipeline signal {self.id} {signal}"

    @property
    def waits_for(self) -> str:
        """What the stage that is closest to opening waits for, as text; "" if none waits."""
        if self.replaced_by:
            return describe_replacement(self.replaced_by)
        stages = [stage for stage in self.stages if stage.is_at_gate] or self.stages
        waiting_stages = [
            (stage.name, stage.waits_for) for stage in stages if stage.waits_for is not None
        ]
        if not waiting_stages:
            return ""
        name, evaluation = min(waiting_stages, key=lambda pair: len(pair[1].missing()))
        return f"{name} opens when {evaluation.missing_text()}"

    def stage(self, name: str) -> StageExplanation:
        """Return the stage with this name, which must exist."""
        return next(stage for stage in self.stages if stage.name == name)


@frozen
class _CountedFacts(Facts):
    """Facts for gates, which need only the numbers of jobs."""

    counts: Mapping[str, Counts]

    def size(self, leaf: Size) -> int:
        """Return the number of succeeded or finished jobs that a `Size` leaf counts."""
        counts = self.counts[leaf.stage]
        return counts.done if leaf.well else counts.ended


async def explain(
    job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run, *, brief: bool = False
) -> PipelineExplanation:
    """Return an explanation of a pipeline from its jobs and signals; see `PipelineStore`."""
    names = [stage.name for stage in spec.stages]
    all_counts = await asyncio.gather(
        *(count_stage(job_space, pipeline, name, brief=brief) for name in names)
    )
    counts = dict(zip(names, all_counts, strict=True))
    facts = await _read_facts(
        job_space=job_space,
        places=PipelinePlaces(job_space.places),
        pipeline=pipeline,
        spec=spec,
        counts=counts,
        run=run,
    )
    has_open_jobs = any(stage_counts.open for stage_counts in all_counts)
    live_workers = (
        await read_worker_functions(job_space.client, job_space.places) if has_open_jobs else []
    )
    stages = []
    for stage in spec.stages:
        wait_reasons: tuple[str, ...] = ()
        if counts[stage.name].open:
            wait_reasons = await _describe_unserved_jobs(
                job_space, pipeline, stage.name, live_workers
            )
            wait_reasons += await _describe_blocked_jobs(job_space, pipeline, stage.name)
        failed_ids = list(counts[stage.name].failed)
        errors = (
            await _read_failures(job_space, pipeline, stage.name, failed_ids) if failed_ids else ()
        )
        partitions = await read_partition_reports(job_space, pipeline, run, stage)
        stages.append(
            _explain_stage(
                spec=spec,
                stage=stage,
                run=run,
                facts=facts,
                unrunnable=wait_reasons,
                errors=errors,
                partitions=partitions,
            )
        )
    stages = await asyncio.gather(
        *(
            _with_history(job_space, pipeline, run, definition, stage)
            for definition, stage in zip(spec.stages, stages, strict=True)
        )
    )
    replacement = await read_replacement(job_space, pipeline, run)
    return PipelineExplanation(pipeline, run, tuple(stages), replacement.run_id)


async def _with_history(
    job_space: JobSpace, pipeline: str, run: Run, definition: Stage, stage: StageExplanation
) -> StageExplanation:
    """Add a stage's missing input and its failures before a repair to its explanation."""
    if run.info and stage.run.opened_unix_ms:
        missing = await describe_upstream_gaps(job_space, run.info, definition)
        if stage.partitions:
            records = await read_missing_at(job_space, run.schedule, run.info.due_unix_ms)
            if stage.name in records:
                missing.insert(0, str(records[stage.name]))
        stage = msgspec.structs.replace(stage, missing="; ".join(missing))
    if run.retries:
        failures = await read_earlier_failures(job_space, pipeline, stage.name)
        stage = msgspec.structs.replace(stage, earlier_failures=failures)
    return stage


async def _read_failures(
    job_space: JobSpace, pipeline: str, stage: str, failed_ids: Sequence[str]
) -> tuple[Failure, ...]:
    """Read details of the first failed jobs, except jobs stopped with their pipeline."""
    prefix = job_space.places.group_ended(group_of(pipeline, stage))
    jobs = failed_ids[:FAILED_LISTED]
    kvs = await read_keys(job_space.client, [prefix + job.encode() for job in jobs])
    failures = [
        await read_failure(
            client=job_space.client,
            places=job_space.places,
            pipeline=pipeline,
            stage=stage,
            name=job,
            outcome=outcome,
        )
        for job, kv in zip(jobs, kvs, strict=True)
        if kv
        and (outcome := decode_outcome(kv.value))
        and cause_codes.code_of(outcome) != cause_codes.PIPELINE_STOPPED
    ]
    return tuple(failures)


async def _describe_unserved_jobs(
    job_space: JobSpace, pipeline: str, stage: str, live_workers: Sequence[WorkerFunctions]
) -> tuple[str, ...]:
    """Return messages about a stage's open jobs that wait for a worker that can run them."""
    messages = []
    for queue, job_count in (await count_open_by_queue(job_space, pipeline, stage)).items():
        if not any(live_worker.worker.runs(queue) for live_worker in live_workers):
            messages.append(f"no live worker runs queue {queue}; {job_count} of its jobs wait")
            continue
        kinds = await read_unrunnable(job_space.client, job_space.places, queue, live_workers)
        if not kinds:
            continue
        prefix = job_space.places.group_open(group_of(pipeline, stage)) + f"{queue}:".encode()
        open_keys, _ = await read_all(job_space.client, prefix, prefix=True)
        for requirement, unserved_jobs in kinds:
            if count := sum(
                prefix + job_suffix.encode() in open_keys for job_suffix in unserved_jobs
            ):
                text = unrunnable_text(requirement.name, requirement.why)
                messages.append(f"{text}; {count} of its jobs wait")
    return tuple(messages)


async def _describe_blocked_jobs(job_space: JobSpace, pipeline: str, stage: str) -> tuple[str, ...]:
    """Return messages about the dead jobs that the first open jobs of a stage wait behind."""
    prefix = job_space.places.group_open(group_of(pipeline, stage))
    first_page = await job_space.client.get(prefix, prefix=True, limit=FAILED_LISTED)
    ids = [JobId.parse(kv.key.removeprefix(prefix).decode()) for kv in first_page.kvs]
    keys = [job_space.places.queue(job_id.queue).parked + job_id.item.encode() for job_id in ids]
    jobs = (decode_job(kv.value) for kv in await read_keys(job_space.client, keys) if kv)
    limits = {limit for job in jobs if job and (limit := order_limit(job))}
    return tuple(
        f"its jobs with order key {limit.removeprefix(ORDER_LIMITS)} wait behind the dead job {job}"
        for limit, job in (await dead_heads(job_space.client, job_space.places, limits)).items()
    )


async def _read_facts(
    job_space: JobSpace,
    places: PipelinePlaces,
    pipeline: str,
    spec: Pipeline,
    counts: Mapping[str, Counts],
    run: Run,
) -> _CountedFacts:
    """Read the signals and external conditions needed to explain a run's waiting stages."""
    kvs = await read_keys(
        job_space.client, [places.signal(pipeline, name) for name in spec.signal_names]
    )
    signals = {
        name: decode_given(kv.value) for name, kv in zip(spec.signal_names, kvs, strict=True) if kv
    }
    now_unix_ms = job_space.timer.now_unix_ms()
    waiting_stages = [
        stage for stage in spec.stages if run.stages[stage.name].state is StageState.WAITING
    ]
    gates = RunGates(job_space.client, job_space.places, is_steward=False)
    observed = await gates.read(
        run, [stage for stage in waiting_stages if needs_reading(stage, run)], now_unix_ms
    )
    return _CountedFacts(lambda _: EMPTY, signals, None, now_unix_ms, counts, observed=observed)


def _explain_stage(
    spec: Pipeline,
    stage: Stage,
    run: Run,
    facts: _CountedFacts,
    unrunnable: tuple[str, ...],
    errors: tuple[Failure, ...],
    partitions: tuple[PartitionReport, ...],
) -> StageExplanation:
    counts = facts.counts[stage.name]
    stage_run = run.stages[stage.name]
    is_waiting = stage_run.state is StageState.WAITING and run.state not in RUN_ENDED
    observation = facts.observed.get(stage.name)
    observed_states = observation.states if observation else {}
    missing_signals = [
        name for name in signal_names_of(stage.gate) if Signal(name) not in observed_states
    ]
    if not unfinished_stages(spec, run, stage.name):
        missing_signals += approval_names_of(stage.gate)
    signals = tuple(name for name in missing_signals if is_waiting and name not in facts.signals)
    return StageExplanation(
        name=stage.name,
        run=stage_run,
        open=counts.open,
        done=counts.done,
        failed={job: state.value for job, state in counts.failed.items()},
        waits_for=evaluate_stage(stage, run, facts) if is_waiting else None,
        signals=signals,
        approvals=tuple(name for name in signals if name in spec.approvals),
        partitions=partitions,
        is_at_gate=is_waiting
        and all(run.stages[name].state in STAGE_ENDED for name in stage.awaits),
        unrun=unrunnable,
        failures=counts.failures,
        errors=errors,
    )
