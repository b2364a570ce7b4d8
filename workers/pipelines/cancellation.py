"""Decides how a pipeline is cancelled: softly, so that it still cleans up, or hard.

A soft cancel spares the stages with when="always".
"""

from coord.client import ops
from coord.errors import Misuse
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.lifecycle.transitions import Move
from coord.workers.pipelines.keys import PipelinePlaces
from coord.workers.pipelines.plan import at_their_gates
from coord.workers.pipelines.run import StageState, decode_pipeline, decode_run
from coord.workers.pipelines.stops import cancel_steps


async def replacing(
    client: KeyStore, places: PipelinePlaces, pipeline: str, reason: str, *, hard: bool
) -> Move:
    """Return the step that cancels a pipeline for the next one of its schedule.

    If it was cancelled before, and its clean-up only waits for a gate, the cancel is hard: a signal
    that nobody gives must not stop the schedule for good.
    """
    keys = (places.run(pipeline), places.soft_cancel(pipeline), places.spec(pipeline))
    live, soft, spec = map(only, (await client.txn(success=map(ops.get, keys))).replies)
    if live and soft and spec and not hard and _is_stalled(spec.value, live.value):
        reason += ", and its cleanup was still waiting at the next due time"
        unchanged = ops.modified(live.key, "==", live.mod_revision)
        return Move((unchanged,), cancel_steps(places, pipeline, reason, hard=True))
    steps = cancel_steps(places, pipeline, reason, hard=hard)
    return Move((ops.exists(places.run(pipeline)),), steps)


def _is_stalled(spec: bytes, live: bytes) -> bool:
    run = decode_run(live)
    if run is None or not run.cause:
        return False  # the steward has not yet acted on the cancel
    if any(at.state in (StageState.OPEN, StageState.RUNNING) for at in run.stages.values()):
        return False
    try:
        return bool(at_their_gates(decode_pipeline(spec), run))
    except Misuse:
        return False  # the steward gives it up
