"""Records that a job of a late run has read the run's day or interval; see `timetable.ledger`."""

from functools import partial

from coord.client import ops
from coord.client.retrying import until_answered
from coord.errors import Refused
from coord.workers.jobs.run_info import RunPart, run_of
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.session_context import SessionContext


async def record_run_read(context: SessionContext, held: HeldJob, part: RunPart) -> None:
    """Store the read, unless another job of the run has done so. A refusal is only logged."""
    if (run := run_of(held.job)) is None:
        return
    key = context.places.run_read(run.schedule, run.due_unix_ms, part)
    # Nothing would delete the key if the schedule had already forgotten the run.
    is_forgotten = ops.missing(context.places.fired_run(run.schedule, run.number), prefix=True)
    put = ops.txn([is_forgotten], (), [ops.put(key, b"%d" % run.number)])
    try:
        await until_answered(partial(context.client.txn, [ops.missing(key)], [put]))
    except Refused as error:
        context.log.warning("cannot record what a late run has read", error=str(error))
