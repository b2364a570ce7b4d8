"""Refuses a new gate of a schedule if it could open on the input of another run.

A condition that the stored schedule already has is not checked, so that schedule keeps running.
Instead, a release is refused if its functions would make such a condition ignore jobs.

`Drained`, `NoneDead` and `all_done` are refused for a queue that has functions with and without
partitions. With `all_done`, the pipeline's own functions may share the queue.
"""

from coord.errors import Misuse
from coord.workers.functions.catalog import Catalog
from coord.workers.gates.conditions import Drained, Leaf, NoneDead, PipelineDone, QueueSize
from coord.workers.jobs.calls.options import JobOptions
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


def check_new_functions(schedule: Schedule, old: Catalog, new: Catalog) -> None:
    """Raise Misuse if a stored schedule would begin to ignore jobs with the `new` functions."""
    if (pipeline := schedule.pipeline) is None:
        return
    for leaf in pipeline.store_leaves:
        is_unmixed = isinstance(leaf, Drained | NoneDead) and not _find_unpartitioned(
            leaf.queue, old
        )
        if is_unmixed and (problem := _find_ignored_jobs(leaf, pipeline, new)):
            raise Misuse(f"schedule {schedule.name} {problem}, or change that schedule first")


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
    return _find_ignored_jobs(leaf, pipeline, catalog)


def _find_ignored_jobs(leaf: Leaf, pipeline: Pipeline, catalog: Catalog) -> str:
    """Describe a condition on a queue that has both partitions and other jobs."""
    if not isinstance(leaf, Drained | NoneDead):
        return ""
    ignored = _find_unpartitioned(leaf.queue, catalog)
    # A gate that counts partitions does not wait for the jobs of its own pipeline.
    if (leaf.queue, "done") in map(_subject, pipeline.store_leaves):
        ignored -= {call.name for stage in pipeline.stages for call in stage.calls}
    if not ignored:
        return ""
    return (
        f"waits for the queue {leaf.queue}, but cannot assign its jobs without a partition to a "
        f"run, such as {min(ignored)}. Put the functions with a partition in their own queue"
    )


def _find_unpartitioned(queue: str, catalog: Catalog) -> set[str]:
    """Return a queue's functions without a partition, if it also has functions with one."""
    functions = _functions_in(queue, catalog)
    names = {name for name, options in functions.items() if not options.partition}
    return names if len(names) < len(functions) else set()


def _functions_in(queue: str, catalog: Catalog) -> dict[str, JobOptions]:
    return {
        name: options for name, options in catalog.all_options().items() if options.queue == queue
    }


async def _lacks_partitions(job_space: JobSpace, queue: str, catalog: Catalog) -> bool:
    """Tell whether a queue has known functions, but neither they nor its jobs have partitions."""
    declared = _functions_in(queue, catalog).values()
    if not declared or any(options.partition for options in declared):
        return False
    with if_permitted():
        records = PartitionKeys.of(job_space.places, queue).prefix
        return not (await job_space.client.get(records, prefix=True, limit=1)).kvs
    return False
