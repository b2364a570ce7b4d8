"""Reads what a retry of an ended pipeline needs, and returns the transaction that reopens it."""

from attrs import evolve, frozen

from coord.client import ops
from coord.errors import Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.parts.paging import read_keys
from coord.workers.codecs.chain import Codecs
from coord.workers.errors import PipelineRuns, UnknownPipeline
from coord.workers.jobs.site import Site
from coord.workers.jobs.transitions import Move
from coord.workers.pipelines import start
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.corrections import corrected_stages, with_new_jobs
from coord.workers.pipelines.explanation import count_stage
from coord.workers.pipelines.journals import has_journals, lost_journals
from coord.workers.pipelines.keys import PipelineKeys
from coord.workers.pipelines.retry_plan import (
    Leftovers,
    RetryRequest,
    StageRetry,
    plan_retry,
    retried,
)
from coord.workers.pipelines.run import Run, decode_pipeline, decode_run, encode, encode_run
from coord.workers.pipelines.spec import Pipeline


@frozen
class PreparedRetry:
    """An ended run with its key, the run after a retry, and the definition if that is new."""

    pipeline: str
    ended: KeyValue
    run: Run
    after: Run
    plan: tuple[StageRetry, ...]
    spec: Pipeline | None = None

    def reopening(self, places: PipelineKeys) -> Move:
        """Return the move that makes it live again; the key of the first step ends with its id."""
        run, pipeline = self.run, self.pipeline
        steps: list[TxnOp] = [
            ops.put(places.run(pipeline), encode_run(self.after)),
            ops.delete(self.ended.key),
            # In the same transaction, or the steward would delete it while it runs.
            ops.delete(places.forget_at(run.ended_unix_ms + run.keep_ms, pipeline)),
            ops.delete(places.failed_of(run.info) + pipeline.encode()),
        ]
        if self.spec is not None:
            steps.append(ops.put(places.spec(pipeline), encode(self.spec)))
        return Move((ops.modified(self.ended.key, "==", self.ended.mod_revision),), tuple(steps))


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
    places = PipelineKeys(site.places)
    keys = [places.run(pipeline), places.end(pipeline), places.spec(pipeline)]
    live, ended, stored = await read_keys(site.client, keys)
    if live is not None:
        raise PipelineRuns
    run = None if ended is None else decode_run(ended.value)
    if ended is None or run is None or stored is None:
        raise UnknownPipeline(f"no pipeline {pipeline!r}")
    spec, new = decode_pipeline(stored.value), None
    if definition is not None:
        new = await _as_started(site, definition, run)
        request = evolve(request, corrected=corrected_stages(spec, new, run, codecs))
    spec = new or spec
    counts = {name: await count_stage(site, pipeline, name, brief=True) for name in run.stages}
    failed = (name for name, each in counts.items() if each.failures)
    left = Leftovers(
        {name: each.done for name, each in counts.items()},
        {name: each.failures for name, each in counts.items()},
        lost={name: jobs for name in failed if (jobs := await lost_journals(site, pipeline, name))},
    )
    redone = (it.stage for it in plan_retry(spec, run, request, left) if it.action == "redo")
    durable = [name for name in redone if await has_journals(site, pipeline, name)]
    plan = plan_retry(spec, run, request, evolve(left, durable=durable))
    after = retried(spec, run, plan, site.timer.now_unix_ms())
    if new is not None:
        after = with_new_jobs(after, new, hooked=hooked)
    return PreparedRetry(pipeline, ended, run, after, plan, new)


async def _as_started(site: Site, definition: Pipeline, run: Run) -> Pipeline:
    """Return a definition as it would have been stored for a run."""
    check(definition)
    await start.check_gates(site.client, site.places, definition)
    if run.info is not None:
        return start.fix_times(definition, run.info.due_unix_ms, run.info.zone)
    if definition.has_run_times:
        raise Refused("the definition waits for a RunTime or RunDone, and this run has no due time")
    return definition
