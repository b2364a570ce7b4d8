"""Keeps each `Approval` tied to the results that were approved.

An approval is stored like a signal to one pipeline, so a new run never inherits it. It can be given
only once all earlier stages have ended, and the transaction that reruns one of them deletes it.
That transaction also increments `Run.retries`, so this number identifies the results that a person
has seen.
"""

from collections.abc import Collection

from coord.client import ops
from coord.client.reserve import using_reserve
from coord.errors import Refused
from coord.protocol.requests import TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import only
from coord.workers.errors import PipelineEnded
from coord.workers.gates.conditions import SignalRecord, approval_names_of, encode_given
from coord.workers.jobs.site import TRIES_MAX, Site
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.run import STAGE_ENDED, Run, decode_pipeline, decode_run
from coord.workers.pipelines.spec import Pipeline


def approved_stages(spec: Pipeline, stage: str) -> set[str]:
    """Return the stages whose results the approvals of a stage cover; none if it has none."""
    if not approval_names_of(spec.stage(stage).gate):
        return set()
    return spec.earlier_than(stage) - {stage}


def unfinished_stages(spec: Pipeline, run: Run, stage: str) -> list[str]:
    """Return the stages that must still end before a stage can be approved."""
    covered = approved_stages(spec, stage)
    return sorted(name for name in covered if run.stages[name].state not in STAGE_ENDED)


async def approve(
    site: Site, pipeline: str, name: str, given: SignalRecord, if_retries: int | None = None
) -> None:
    """Store an approval, or a signal that serves as one, for the current results of a pipeline.

    Raises:
        Refused: the results are not ready, or `if_retries` does not match; nothing was stored.
        PipelineEnded: the pipeline is not running; nothing was stored.
    """
    places = PipelinePlaces(site.places)
    reads = [ops.get(places.run(pipeline)), ops.get(places.spec(pipeline))]
    for _ in range(TRIES_MAX):
        live, stored = map(only, (await site.client.txn(success=reads)).replies)
        run = decode_run(live.value) if live else None
        if live is None or stored is None or run is None:
            raise PipelineEnded
        if if_retries not in (None, run.retries):
            raise Refused(
                f"{name} was not approved, because {run.title} has been retried since you looked "
                "at it. Check its current results, and approve again"
            )
        spec = decode_pipeline(stored.value)
        stage = spec.approvals.get(name)
        unfinished = unfinished_stages(spec, run, stage) if stage else []
        if unfinished:
            raise Refused(
                f"{name} was not approved, because the results of {run.title} are not ready. Try "
                f"again when these stages have finished: {', '.join(unfinished)}"
            )
        unchanged = ops.modified(live.key, "==", live.mod_revision)
        put = ops.put(places.signal(pipeline, name), encode_given(given))
        with using_reserve():
            if (await site.client.txn([unchanged], [put])).succeeded:
                return
    raise Contended


def revoke_lapsed(
    places: PipelinePlaces, pipeline: str, spec: Pipeline, repaired: Run, redone: Collection[str]
) -> list[TxnOp]:
    """Return the operations that delete the approvals whose results a repair recomputes."""
    return [
        ops.delete(places.signal(pipeline, name))
        for name, stage in spec.approvals.items()
        if stage in redone or unfinished_stages(spec, repaired, stage)
    ]
