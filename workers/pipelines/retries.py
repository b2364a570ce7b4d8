"""Reads what a repair of a pipeline needs, and returns the transaction that carries it out."""

import msgspec
from attrs import evolve, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import only
from coord.workers.codecs.chain import Codecs
from coord.workers.errors import PipelineRuns, UnknownPipeline
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.fleet.functions import last_functions_key
from coord.workers.jobs.lifecycle.transitions import Move
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.site import Site
from coord.workers.pipelines import start
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.corrections import corrected_stages, with_new_jobs, with_stage_of
from coord.workers.pipelines.explanation import count_stage
from coord.workers.pipelines.journals import has_journals, lost_journals
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.option_changes import (
    changes_between,
    declared_changes,
    declared_options,
)
from coord.workers.pipelines.retry_plan import (
    Leftovers,
    RetryRequest,
    StageRetry,
    plan_retry,
    retried,
)
from coord.workers.pipelines.run import (
    RUN_ENDED,
    Run,
    StageRun,
    StageState,
    decode_pipeline,
    decode_run,
    encode,
    encode_run,
)
from coord.workers.pipelines.spec import Pipeline


@frozen
class PreparedRetry:
    """A run with its key, the run after a retry, and its definition, which may be corrected."""

    pipeline: str
    kv: KeyValue
    run: Run
    after: Run
    plan: tuple[StageRetry, ...]
    spec: Pipeline
    is_corrected: bool = False

    @property
    def is_live(self) -> bool:
        """Whether the pipeline has not ended."""
        return self.run.state not in RUN_ENDED

    def with_stage(self, name: str, at: StageRun) -> "PreparedRetry":
        """Return it with another state of one stage afterwards."""
        return evolve(self, after=self.after.with_stage(name, at))

    def reopening(self, places: PipelinePlaces) -> Move:
        """Return the move that lets it go on; the key of the first step ends with its id."""
        run, pipeline = self.run, self.pipeline
        steps: list[TxnOp] = [
            ops.put(places.run(pipeline), encode_run(self.after)),
            ops.delete(places.failed_of(run.info) + pipeline.encode()),
        ]
        guards = [ops.modified(self.kv.key, "==", self.kv.mod_revision)]
        if self.is_live:
            guards += map(ops.missing, (places.cancel(pipeline), places.soft_cancel(pipeline)))
            # The worker of a dead job has left a notice, which would stop that job again.
            steps.append(ops.delete(places.stops_of(pipeline), prefix=True))
            steps += [
                ops.delete(places.filling(pipeline, name), prefix=True)
                for name, at in run.stages.items()
                if at.state is StageState.OPEN and self.after.stages[name].state is not at.state
            ]
        else:
            # In the same transaction, or the steward would delete it while it runs.
            forgetting = places.forget_at(run.ended_unix_ms + run.keep_ms, pipeline)
            steps += [ops.delete(self.kv.key), ops.delete(forgetting)]
        if self.is_corrected:
            steps.append(ops.put(places.spec(pipeline), encode(self.spec)))
        return Move(tuple(guards), tuple(steps))


async def prepare_retry(
    site: Site,
    pipeline: str,
    request: RetryRequest,
    definition: Pipeline | None,
    codecs: Codecs | None = None,
    *,
    hooked: bool = False,
) -> PreparedRetry:
    """Plan a retry, or refuse it as `PipelineStore.retry` describes; nothing changes.

    `hooked` says whether `before_enqueue` has seen the jobs of `definition`.
    """
    kv, run, old, revision = await _read(site, pipeline)
    spec = old
    if definition is not None:
        spec = await _as_started(site, definition, run)
        if request.scope == "alone":
            check(spec := with_stage_of(old, spec, request.stage))
        request = evolve(request, corrected=corrected_stages(old, spec, run, codecs))
    left = await _leftovers(site, pipeline, run)
    redone = (it.stage for it in plan_retry(spec, run, request, left) if it.action == "redo")
    durable = [name for name in redone if await has_journals(site, pipeline, name)]
    plan = plan_retry(spec, run, request, evolve(left, durable=durable))
    now_unix_ms = site.timer.now_unix_ms()
    after = retried(spec, run, plan, now_unix_ms, revision)
    if request.scope == "done":
        done = replace(after.stages[request.stage], state=StageState.DONE, cause=request.reason)
        after = after.with_stage(request.stage, replace(done, since_unix_ms=now_unix_ms))
    if definition is not None:
        after = with_new_jobs(after, spec, hooked=hooked)
    after = await _with_current_options(site, after, old, None if definition is None else spec)
    return PreparedRetry(pipeline, kv, run, after, plan, spec, definition is not None)


async def _read(site: Site, pipeline: str) -> tuple[KeyValue, Run, Pipeline, int]:
    """Return the key, run and definition of a pipeline that is not cancelled, and the revision."""
    places = PipelinePlaces(site.places)
    keys = (places.run, places.end, places.spec, places.cancel, places.soft_cancel)
    reply = await site.client.txn(success=[ops.get(key(pipeline)) for key in keys])
    live, ended, stored, *cancels = map(only, reply.replies)
    kv = live or ended
    run = None if kv is None else decode_run(kv.value)
    if kv is None or run is None or stored is None:
        raise UnknownPipeline(f"no pipeline {pipeline!r}")
    if live and any(cancels):
        raise PipelineRuns("the pipeline is being cancelled; it can be retried once it has ended")
    return kv, run, decode_pipeline(stored.value), reply.revision


async def _leftovers(site: Site, pipeline: str, run: Run) -> Leftovers:
    names = [name for name, at in run.stages.items() if at.opened_unix_ms]
    counted = await with_each(names, lambda name: count_stage(site, pipeline, name, brief=True))
    counts = dict(zip(names, counted, strict=True))
    failed = (name for name, each in counts.items() if each.failures)
    return Leftovers(
        {name: each.done for name, each in counts.items()},
        {name: each.failures for name, each in counts.items()},
        lost={name: jobs for name in failed if (jobs := await lost_journals(site, pipeline, name))},
    )


class _Scheduled(msgspec.Struct, frozen=True):
    pipeline: Pipeline | None = None


async def _with_current_options(site: Site, run: Run, old: Pipeline, new: Pipeline | None) -> Run:
    """Return a run with the changes of options in `new`, or else in its schedule and releases."""
    declared = run.declared
    with if_permitted():
        records, _ = await read_all(site.client, last_functions_key(site.places), prefix=True)
        now = declared_options(records.values())
        declared = {name: now.get(name, options) for name, options in declared.items()}
        if new is None and run.schedule:
            found = await read_schedule_as(site.client, site.places, run.schedule, _Scheduled)
            new = found.pipeline if found else None
    current = {each.name: each for each in new.stages} if new else {}
    stages = dict(run.stages)
    for stage in (each for each in old.stages if each.name in stages):
        at = stages[stage.name]
        # Only what the other definition itself has changed: it may be older than the release.
        own = [it for it in at.changes if not it.is_declared]
        changes = changes_between(stage, current.get(stage.name, stage), own if new else ())
        changes += declared_changes(stage, run.declared, declared)
        stages[stage.name] = replace(at, changes=(*at.changes, *changes))
    return replace(run, stages=stages, declared=declared)


async def _as_started(site: Site, definition: Pipeline, run: Run) -> Pipeline:
    """Return a definition as it would have been stored for a run."""
    check(definition)
    await start.check_gates(site.client, site.places, definition)
    if run.info is not None:
        return start.fix_times(definition, run.info.due_unix_ms, run.info.zone)
    if definition.has_run_times:
        raise Refused("the definition waits for a RunTime or RunDone, and this run has no due time")
    return definition
