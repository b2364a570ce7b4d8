"""Explains why a job does not run: its own state, and that of its stage and pipeline.

A role that is limited to some queues gets an explanation without the parts that it cannot read.
"""

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from coord.workers.errors import UnknownPipeline
from coord.workers.job_reasons import Reason, reasons_of
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.lookup import find_moved
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.jobs.states import State
from coord.workers.pipelines.explanation import PipelineExplanation
from coord.workers.pipelines.keys import stage_of
from coord.workers.pipelines.store import PipelineStore


class JobExplanation(msgspec.Struct, frozen=True):
    """One job at one moment, with its stage and pipeline if it belongs to one."""

    id: str
    state: str
    reasons: tuple[Reason, ...]
    stage: str = ""
    pipeline: PipelineExplanation | None = None

    def lines(self) -> Iterator[str]:
        """Yield the explanation as text."""
        yield f"job {self.id} is {State(self.state).label}"
        for reason in self.reasons:
            yield f"  {reason.words}"
            yield from (f"    {line}" for line in reason.details)
        if self.pipeline is not None:
            yield f"it belongs to stage {self.stage} of"
            yield from (f"  {line}" for line in self.pipeline.lines())


async def explain_job(store: PipelineStore, job_id: JobId) -> JobExplanation:
    """Return what a job waits for, and an explanation of its pipeline.

    Raises:
        UnknownJob: the job is unknown, or no longer known.
    """
    status = await find_moved(store.job_space, job_id)
    job_id = status.id
    reasons = [reason async for reason in reasons_of(store.job_space, status)]
    record = status.job or status.ending
    pipeline_and_stage = stage_of(record.group) if record is not None else None
    if pipeline_and_stage is None:
        return JobExplanation(str(job_id), status.state.value, tuple(reasons))
    pipeline = None
    with suppress(UnknownPipeline), if_permitted():
        pipeline = await store.explain(pipeline_and_stage[0])
    return JobExplanation(
        str(job_id), status.state.value, tuple(reasons), pipeline_and_stage[1], pipeline
    )
