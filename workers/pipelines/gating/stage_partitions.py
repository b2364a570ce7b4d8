"""Reports the partitions that a stage waits for, and finds those that arrived after it opened."""

from collections.abc import Collection, Iterator

import msgspec

from coord.workers.gates.partition_reads import (
    has_expired,
    partitioned_queues,
    read_tally,
    succeeded_after,
)
from coord.workers.gates.partitions import PartitionTally, Window, partition_leaves
from coord.workers.gates.run_reads import RuleVersions, read_schedule_as
from coord.workers.gates.windows import read_opening
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys, PartitionState
from coord.workers.jobs.run_info import RunInfo
from coord.workers.jobs.site import Site
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Pipeline, Stage
from coord.workers.timetable.times import interval_start, unpaused

NAMES_LISTED = 100
NAMES_PRINTED = 10


class Names(msgspec.Struct, frozen=True):
    """How many names there are, and the first 100 of them in alphabetical order."""

    count: int
    names: tuple[str, ...]

    @classmethod
    def of(cls, names: Collection[str]) -> "Names":
        """Count and sort some names."""
        return cls(len(names), tuple(sorted(names)[:NAMES_LISTED]))

    def __str__(self) -> str:
        more = f" and {self.count - NAMES_PRINTED} more" if self.count > NAMES_PRINTED else ""
        return ", ".join(self.names[:NAMES_PRINTED]) + more


class PartitionReport(msgspec.Struct, frozen=True):
    """The partitions of one queue that belong to a run.

    Attributes:
        queue: the name of the queue.
        succeeded, failed, running: the partitions in each state.
        not_arrived: the sources that the previous run had and this one lacks. A source is the name
            of a partition without its date or time.
        late: one partition that succeeded after the stage opened; "" if there is none.
        has_expired: whether old records were deleted, so that the lists may be incomplete.
    """

    queue: str
    succeeded: Names
    failed: Names
    running: Names
    not_arrived: Names
    late: str
    has_expired: bool

    def lines(self) -> Iterator[str]:
        """Yield the report as text."""
        yield f"partitions of queue {self.queue}"
        yield f"  succeeded: {self.succeeded if self.succeeded.count else 'none'}"
        others = {
            "failed": self.failed,
            "running": self.running,
            "not arrived (the previous run had them)": self.not_arrived,
        }
        yield from (f"  {label}: {names}" for label, names in others.items() if names.count)
        if self.late:
            yield f"  this run is outdated: {self.late} succeeded after the stage started"
        if self.has_expired:
            yield "  the records of this run have expired, so these lists may be incomplete"


async def partition_reports(site: Site, run: Run, stage: Stage) -> tuple[PartitionReport, ...]:
    """Return a report for each partitioned queue in the gate of a stage."""
    if run.info is None:
        return ()
    reports = []
    for queue in await _queues(site, stage):
        keys = PartitionKeys.of(site.places, queue)
        days_ago = await _days_ago(site, run, stage, queue)
        window = Window.of(run.info, days_ago)
        tally = await read_tally(site.client, keys, window)
        expected = await _previous_sources(site, run.info, days_ago, keys)
        report = PartitionReport(
            queue,
            succeeded=Names.of(tally.by_state[PartitionState.SUCCEEDED]),
            failed=Names.of(tally.by_state[PartitionState.FAILED]),
            running=Names.of(tally.by_state[PartitionState.RUNNING]),
            not_arrived=Names.of(expected - _sources(tally)),
            late=await _late_partition(site, run, stage, queue),
            has_expired=await has_expired(site.client, keys, window),
        )
        reports.append(report)
    return tuple(reports)


async def stages_with_late_partitions(site: Site, spec: Pipeline, run: Run) -> list[str]:
    """Return the stages of a scheduled run for which a job succeeded after they had opened."""
    return [
        stage.name
        for stage in spec.stages
        for queue in await _queues(site, stage)
        if await _late_partition(site, run, stage, queue)
    ]


async def _queues(site: Site, stage: Stage) -> list[str]:
    queues = (leaf.queue for leaf in partition_leaves(stage.gate))
    return sorted(await partitioned_queues(site.client, site.places, queues))


class _Scheduled(msgspec.Struct, frozen=True):
    pipeline: Pipeline


async def _days_ago(site: Site, run: Run, stage: Stage, queue: str) -> int:
    """Return the `partition_days_ago` that applies to a stage.

    Once the stage has opened, that is the schedule's current value, as in `outdated`: a repair
    would use it, and a run from before the move to partitions has no value of its own.
    """
    if run.schedule and run.stages[stage.name].opened_unix_ms and not run.has_own_definition:
        schedule = await read_schedule_as(site.client, site.places, run.schedule, _Scheduled)
        if schedule is not None:
            return _successor(schedule.pipeline, run, stage, queue).partition_days_ago
    return stage.partition_days_ago


def _successor(current: Pipeline, run: Run, stage: Stage, queue: str) -> Stage:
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


async def _late_partition(site: Site, run: Run, stage: Stage, queue: str) -> str:
    if run.info is None or not run.stages[stage.name].opened_unix_ms:
        return ""
    opening = await read_opening(site.client, site.places, run.info, stage.name)
    if opening is None:
        return ""
    window = Window.of(run.info, await _days_ago(site, run, stage, queue))
    keys = PartitionKeys.of(site.places, queue)
    return await succeeded_after(site.client, keys, window, opening.opened_revision)


async def _previous_sources(
    site: Site, run: RunInfo, days_ago: int, keys: PartitionKeys
) -> set[str]:
    versions = await RuleVersions(site.client, site.places).of(run.schedule)
    if not versions:
        return set()
    start_unix_ms = interval_start(unpaused(versions[-1].rule), run.previous_unix_ms)
    previous = RunInfo(run.previous_unix_ms, start_unix_ms, run.zone)
    window = Window.of(previous, days_ago)
    return _sources(await read_tally(site.client, keys, window))


def _sources(tally: PartitionTally) -> set[str]:
    return {name.partition("/")[2] for names in tally.by_state.values() for name in names} - {""}
