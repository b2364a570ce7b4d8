"""Reports the partitions that a stage waits for, and finds those that arrived after it opened.

`coord pipeline show` and the console list the partitions in each state, and the missing sources.
The text shows 10 names of each kind. The console and `-w json` show 100.

Once a stage's gate has opened, the input for that scheduled time is accepted. If the scheduled time
runs again, the stage does not wait for the count of successes again, even if newly deployed code
has increased the required count. It waits only for partitions that have started or failed since
then. A renamed stage keeps its accepted input if its gate is unchanged. A skipped stage has not
accepted anything.

When you continue a whole run with `schedule run --due`, `backfill --failed` or `pipeline retry`, a
stage with late partitions runs again, and so do all stages after it. `coord job retry` and
`pipeline retry --stage` repeat less, and leave the run outdated.
"""

from collections.abc import Iterator

import msgspec

from coord.workers.gates.partition_reads import (
    find_partitioned_queues,
    find_success_after,
    has_expired,
    read_tally,
)
from coord.workers.gates.partitions import Window, partition_leaves
from coord.workers.gates.run_reads import read_schedule_as
from coord.workers.gates.windows import read_opening
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys, PartitionState
from coord.workers.pipelines.gating.expected_sources import count_all_sources, read_expected_sources
from coord.workers.pipelines.gating.missing_sources import Names
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Pipeline, Stage


class PartitionReport(msgspec.Struct, frozen=True):
    """The partitions of one queue that belong to a run.

    Attributes:
        queue: the name of the queue.
        succeeded, failed, running: the partitions in each state.
        not_arrived: the sources that earlier runs had and this one lacks; see `expected_sources`.
        late: one partition that succeeded after the stage opened; "" if there is none.
        has_expired: whether old records were deleted, so that the lists may be incomplete.
        was_missing_before: whether the previous run also lacked one of `not_arrived`.
    """

    queue: str
    succeeded: Names
    failed: Names
    running: Names
    not_arrived: Names
    late: str
    has_expired: bool
    was_missing_before: bool = False

    def lines(self) -> Iterator[str]:
        """Yield the report as text."""
        yield f"partitions of queue {self.queue}"
        yield f"  succeeded: {self.succeeded if self.succeeded.count else 'none'}"
        compared_runs = "earlier runs" if self.was_missing_before else "the previous run"
        names_by_label = {
            "failed": self.failed,
            "running": self.running,
            f"not arrived ({compared_runs} had them)": self.not_arrived,
        }
        yield from (f"  {label}: {names}" for label, names in names_by_label.items() if names.count)
        if self.late:
            yield f"  this run is outdated: {self.late} succeeded after the stage started"
        if self.has_expired:
            yield "  the records of this run have expired, so these lists may be incomplete"


async def read_partition_reports(
    job_space: JobSpace, pipeline: str, run: Run, stage: Stage
) -> tuple[PartitionReport, ...]:
    """Return a report for each partitioned queue in the gate of a stage."""
    if run.info is None:
        return ()
    reports = []
    for queue in await _read_partitioned_queues(job_space, stage):
        keys = PartitionKeys.of(job_space.places, queue)
        days_ago = await _read_days_ago(job_space, run, stage, queue)
        window = Window.of(run.info, days_ago)
        tally = await read_tally(job_space.client, keys, window)
        expected = await read_expected_sources(job_space, run, stage, queue, window)
        not_arrived = expected.counts.keys() - count_all_sources(tally)
        report = PartitionReport(
            queue,
            succeeded=Names.of(tally.by_state[PartitionState.SUCCEEDED]),
            failed=Names.of(tally.by_state[PartitionState.FAILED]),
            running=Names.of(tally.by_state[PartitionState.RUNNING]),
            not_arrived=Names.of(not_arrived),
            late=await _find_late_partition(job_space, pipeline, run, stage, queue),
            has_expired=await has_expired(job_space.client, keys, window),
            was_missing_before=not expected.previous.issuperset(not_arrived),
        )
        reports.append(report)
    return tuple(reports)


async def find_late_partitions(
    job_space: JobSpace, pipeline: str, spec: Pipeline, run: Run
) -> dict[str, str]:
    """Describe, by stage, a partition that succeeded after that stage had opened."""
    return {
        stage.name: f"partition {partition} of queue {queue} succeeded"
        for stage in spec.stages
        for queue in await _read_partitioned_queues(job_space, stage)
        if (partition := await _find_late_partition(job_space, pipeline, run, stage, queue))
    }


async def _read_partitioned_queues(job_space: JobSpace, stage: Stage) -> list[str]:
    queues = (leaf.queue for leaf in partition_leaves(stage.gate))
    return sorted(await find_partitioned_queues(job_space.client, job_space.places, queues))


class _Scheduled(msgspec.Struct, frozen=True):
    pipeline: Pipeline


async def _read_days_ago(job_space: JobSpace, run: Run, stage: Stage, queue: str) -> int:
    """Return the `partition_days_ago` that applies to a stage.

    Once the stage has opened, that is the schedule's current value, as in `outdated`: a repair
    would use it, and a run from before the move to partitions has no value of its own.
    """
    if run.schedule and run.stages[stage.name].opened_unix_ms and not run.has_own_definition:
        schedule = await read_schedule_as(
            job_space.client, job_space.places, run.schedule, _Scheduled
        )
        if schedule is not None:
            return _find_current_stage(schedule.pipeline, run, stage, queue).partition_days_ago
    return stage.partition_days_ago


def _find_current_stage(current: Pipeline, run: Run, stage: Stage, queue: str) -> Stage:
    """Return the current form of a stage that waited for a queue; the stage itself if it has none.

    After a rename, that is a new stage that waits for the same queue, preferably in the same way.
    """
    names = (
        {stage.name} if stage.name in current.positions else {*current.positions} - {*run.stages}
    )
    candidates = (
        candidate
        for candidate in current.stages
        if candidate.name in names
        and any(leaf.queue == queue for leaf in partition_leaves(candidate.gate))
    )

    def similarity(candidate: Stage) -> tuple[bool, bool]:
        has_same_days = candidate.partition_days_ago == stage.partition_days_ago
        return candidate.gate == stage.gate, has_same_days

    return max(candidates, key=similarity, default=stage)


async def _find_late_partition(
    job_space: JobSpace, pipeline: str, run: Run, stage: Stage, queue: str
) -> str:
    """Return a partition of `queue` that succeeded after the stage opened; "" if none."""
    if run.info is None or not run.stages[stage.name].opened_unix_ms:
        return ""
    opening = await read_opening(job_space.client, job_space.places, run.info, pipeline, stage.name)
    if opening is None:
        return ""
    window = Window.of(run.info, await _read_days_ago(job_space, run, stage, queue))
    keys = PartitionKeys.of(job_space.places, queue)
    return await find_success_after(job_space.client, keys, window, opening.opened_revision)
