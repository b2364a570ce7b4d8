"""Refuses a new gate of a schedule if it could open on the input of another run.

A condition that the stored schedule already has is not checked, so that schedule keeps running.
"""

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.gates.conditions import Drained, Leaf, NoneDead, PipelineDone, QueueSize
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import is_pipeline_id
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.pipelines.spec import Pipeline
from coord.workers.schedules.schedule import Schedule


async def check_own_input(
    job_space: JobSpace, old: Schedule | None, new: Schedule, catalog: Catalog
) -> None:
    """Raise Misuse if a new condition cannot tell which run its input belongs to."""
    if new.pipeline is None:
        return
    stored_leaves = old.pipeline.store_leaves if old and old.pipeline else ()
    stored_subjects = {_subject(leaf) for leaf in stored_leaves}
    for leaf in new.pipeline.store_leaves:
        if _subject(leaf) not in stored_subjects and (
            problem := await _find_problem(job_space, leaf, new.pipeline, catalog)
        ):
            raise Misuse(f"schedule {new.name} {problem}")


def _subject(leaf: Leaf) -> object:
    """Return a condition without its number, which can be edited without a new check."""
    return (leaf.queue, leaf.place) if isinstance(leaf, QueueSize) else leaf


async def _find_problem(
    job_space: JobSpace, leaf: Leaf, pipeline: Pipeline, catalog: Catalog
) -> str:
    match leaf:
        case PipelineDone(name, well=True, within_ms=0) if not is_pipeline_id(name):
            return (
                f"waits for PipelineDone({name!r}), which the pipeline of an earlier day also "
                f"fulfils. If that pipeline has a schedule, write RunDone(schedule). Otherwise, "
                f'write PipelineDone({name!r}, within="12h")'
            )
        case QueueSize(queue, place="done") if await _lacks_partitions(job_space, queue, catalog):
            return (
                f"counts the jobs of the queue {queue}, which have no partition, so an early, late "
                "or duplicate job would count for the wrong run. Declare them with "
                'partition="{day}/{source}" and latest_wins'
            )
        case Drained(queue) | NoneDead(queue) if _ignores_jobs(pipeline, queue, catalog):
            return (
                f"waits for the queue {queue}, but would ignore its jobs without a partition. Put "
                "the functions with a partition in their own queue"
            )
    return ""


def _ignores_jobs(pipeline: Pipeline, queue: str, catalog: Catalog) -> bool:
    """Tell whether only some of a queue's functions have partitions, and no gate counts those."""
    kinds = {bool(options.partition) for options in catalog.all_options() if options.queue == queue}
    return kinds == {True, False} and (queue, "done") not in map(_subject, pipeline.store_leaves)


async def _lacks_partitions(job_space: JobSpace, queue: str, catalog: Catalog) -> bool:
    """Tell whether a queue has known functions, but neither they nor its jobs have partitions."""
    declared = [options for options in catalog.all_options() if options.queue == queue]
    if not declared or any(options.partition for options in declared):
        return False
    with if_permitted():
        records = PartitionKeys.of(job_space.places, queue).prefix
        return not (await job_space.client.get(records, prefix=True, limit=1)).kvs
    return False
