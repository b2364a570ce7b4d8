"""Retries the failing jobs of a run early when a later scheduled time has to wait for that run."""

from coord.client import ops
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.workers.jobs.job import JobId
from coord.workers.pipelines.keys import PipelinePlaces, group_of
from coord.workers.pipelines.run import StageState, decode_run, stages_in
from coord.workers.schedules.schedule import Overlap
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot
from coord.workers.steward.chore import Tenure
from coord.workers.steward.failing_jobs import JOBS_AT_ONCE, retry_early


def find_blocking_run(before: ScheduleSnapshot, after: ScheduleSnapshot) -> str | None:
    """Return the run for which a step delays or skips a new scheduled time; None if it does not."""
    if before.state is None or after.state is None:
        return None
    if after.schedule.overlap in (Overlap.ALLOW, Overlap.CANCEL_OLD):
        return None
    return after.active_run if after.state.settled_unix_ms > before.state.settled_unix_ms else None


async def retry_run_early(tenure: Tenure, run_id: str) -> None:
    """Retry a run's job soon, or some jobs of its pipeline, if they wait for default retries.

    Raises:
        NotLeader: the term is over.
    """
    job_ids = [run_id] if isinstance(run_id, JobId) else await _read_open_jobs(tenure, run_id)
    await retry_early(tenure, job_ids, tenure.job_space.timer.now_unix_ms())


async def _read_open_jobs(tenure: Tenure, pipeline: str) -> list[JobId]:
    kv = only(await tenure.client.get(PipelinePlaces(tenure.places).run(pipeline)))
    run = decode_run(kv.value) if kv else None
    stages = stages_in(run, StageState.OPEN, StageState.RUNNING) if run else ()
    prefixes = [tenure.places.group_open(group_of(pipeline, stage)) for stage in stages]
    reads = [ops.get(prefix, prefix=True, limit=JOBS_AT_ONCE) for prefix in prefixes]
    entries = (*reply.kvs for reply in await read_each(tenure.client, reads))
    return [JobId.parse(entry.key.rpartition(b"/")[2].decode()) for entry in entries]
