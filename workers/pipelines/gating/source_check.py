"""Finds the sources that a stage lacks when it stops waiting for partitions, and records them.

The number of partitions decides whether a run is complete: it is if as many have succeeded as its
gate requires. For an incomplete run, `expected_sources` supplies the names of the absent sources.
`missing_sources` describes the record.
"""

from collections.abc import Iterable, Mapping

import msgspec
from attrs import evolve, frozen

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.paging import read_each
from coord.workers.gates.partition_reads import read_tally
from coord.workers.gates.partitions import PartitionTally, Window
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys, PartitionState
from coord.workers.pipelines.gating.expected_sources import (
    count_all_sources,
    count_sources,
    has_earlier_partitions,
    read_expected_sources,
    required_successes,
)
from coord.workers.pipelines.gating.missing_sources import (
    MissingInput,
    Names,
    Shortfall,
    missing_key,
    read_missing_at,
    select_queue_shortfalls,
    select_stage_records,
)
from coord.workers.pipelines.gating.run_gates import oldest_kept_unix_ms
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Stage


@frozen
class SourceCheck:
    """What a stage lacks when it stops waiting.

    Attributes:
        text: the text to add to the error of a gate timeout.
        steps: the operations to store with the step.
        has_record: whether those store a `MissingInput`.
    """

    text: str
    steps: tuple[TxnOp, ...]
    has_record: bool


async def check_sources(
    job_space: JobSpace, run: Run, stage: Stage, observed: StageObservation
) -> SourceCheck:
    """Find the sources that a stage lacks, and build the operations that record them.

    `run` is the new state of the run, in which the stage has just stopped waiting.
    """
    assert run.info is not None, "only such runs have partitions"
    records = await read_missing_at(job_space, run.schedule, run.info.due_unix_ms)
    earlier_records = select_stage_records(records, run, stage)
    shortfalls = []
    for queue, tally in observed.tallies.items():
        required = tally.required(required_successes(stage, queue))
        if observed.was_accepted:  # the stage has opened before, so a raised count does not apply
            required = min(required, _estimate_former_count(earlier_records, queue, tally))
        if len(tally.by_state[PartitionState.SUCCEEDED]) < required:
            shortfalls.append(await _read_shortfall(job_space, run, stage, queue, tally, required))
    progress = run.stages[stage.name]
    record = MissingInput(
        tuple(shortfall for shortfall in shortfalls if not shortfall.is_before_first),
        has_continued=bool(progress.opened_unix_ms) or progress.is_skipped_at_timeout,
        was_opened_by_hand=bool(progress.gate_override),
    )
    has_record = bool(record.shortfalls and run.schedule)
    # The error of a timeout already has the numbers, so the text only adds names.
    text = "; ".join(
        str(shortfall)
        for shortfall in shortfalls
        if shortfall.sources.count or shortfall.is_before_first
    )
    record_ops = _build_record_ops(
        job_space.places, run, stage, record if has_record else None, earlier_records
    )
    return SourceCheck(text, record_ops, has_record)


async def update_record(
    job_space: JobSpace, run: Run, stage: Stage, observed: StageObservation, revision: int
) -> None:
    """Make the record that a step has stored at `revision` describe the input at that revision.

    A partition may have succeeded since the step read its gate. The run then uses it and does not
    become outdated, so no recomputation would correct the record. Making the step conditional on
    the partitions instead would keep a deadline from opening the gate while uploads keep arriving.
    """
    assert run.info is not None, "only such runs have partitions"
    client, places = job_space.client, job_space.places
    tallies = {
        queue: await read_tally(client, PartitionKeys.of(places, queue), tally.window, revision)
        for queue, tally in observed.tallies.items()
    }
    check = await check_sources(job_space, run, stage, evolve(observed, tallies=tallies))
    key = missing_key(places, run.schedule, run.info.due_unix_ms, stage.name)
    await client.txn([ops.modified(key, "==", revision)], check.steps)


def _estimate_former_count(
    earlier_records: Mapping[str, MissingInput], queue: str, tally: PartitionTally
) -> int:
    """Return how many partitions the gate required when the stage opened for this time before.

    That count is stored only with a shortfall. Otherwise the run was complete, so the number of its
    partitions, in any state, stands in for it.
    """
    shortfalls = select_queue_shortfalls(earlier_records, queue)
    partition_count = sum(map(len, tally.by_state.values()))
    return max([partition_count, *(shortfall.required for shortfall in shortfalls)])


def _build_record_ops(
    places: Places, run: Run, stage: Stage, record: MissingInput | None, replaced: Iterable[str]
) -> tuple[TxnOp, ...]:
    """Delete the records of the `replaced` stages. If there is a new one, store it and trim."""
    assert run.info is not None
    prefix = missing_key(places, run.schedule, run.info.due_unix_ms)
    ops_by_stage: dict[str, TxnOp] = {name: ops.delete(prefix + name.encode()) for name in replaced}
    if record is None:
        return tuple(ops_by_stage.values())
    ops_by_stage[stage.name] = ops.put(prefix + stage.name.encode(), msgspec.json.encode(record))
    oldest_key = missing_key(places, run.schedule, oldest_kept_unix_ms(run.info))
    if prefix < oldest_key:  # trimming would delete the new record
        return tuple(ops_by_stage.values())
    trim = ops.delete(missing_key(places, run.schedule, 0), range_end=oldest_key)
    return (*ops_by_stage.values(), trim)


async def _read_shortfall(
    job_space: JobSpace, run: Run, stage: Stage, queue: str, tally: PartitionTally, required: int
) -> Shortfall:
    """Compare a queue's partitions with earlier runs to name the sources that are missing."""
    # Copied before the first read, because the steward's watch keeps updating the tally.
    succeeded_counts = count_sources(tally.by_state[PartitionState.SUCCEEDED])
    arrived_counts = count_all_sources(tally)
    expected = await read_expected_sources(job_space, run, stage, queue, tally.window)
    # A source is absent if it has fewer partitions than in earlier runs. Those runs may have had
    # more dates, so expect no more from it than the most that any source has in this run.
    max_per_source = max(arrived_counts.values(), default=1)
    absent_sources = {
        source
        for source, count in expected.counts.items()
        if arrived_counts[source] < min(count, max_per_source)
    }
    # The subtraction leaves the sources with a failed or unfinished partition. "" is no source.
    sources = Names.of(absent_sources.union(arrived_counts - succeeded_counts) - {""})
    keys = PartitionKeys.of(job_space.places, queue)
    is_before_first = not arrived_counts and await _is_before_first_partition(
        job_space, keys, tally.window
    )
    return Shortfall(queue, succeeded_counts.total(), required, sources, is_before_first)


async def _is_before_first_partition(
    job_space: JobSpace, keys: PartitionKeys, window: Window
) -> bool:
    if await has_earlier_partitions(job_space, keys, window):
        return False
    reads = [ops.get(prefix, prefix=True, limit=1) for prefix in (keys.dates, keys.times)]
    return any(reply.kvs for reply in await read_each(job_space.client, reads))
