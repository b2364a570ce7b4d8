"""Finds and records the sources that a run lacks when a stage stops waiting for its partitions.

    group/@opening/SCHEDULE/missing/MS/STAGE                          value: MissingInput

A source is the name of a partition without its date or time. A run expects the sources of the run
before it, and those that were recorded as missing there. So every run reports a source until it
returns, or until a run is complete without it. A run is complete if it has as many successful
partitions as the gate requires. Complete runs have no record.

`coord doctor` names the sources of a run that has waited a day without a timeout, and lists
incomplete runs for seven days: as a warning while the latest run is incomplete and nobody has
opened its gate, and otherwise as a note. A downstream run shows its first five incomplete days in
`coord pipeline show`, on its page and in its approval dialog.
"""

import sys
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from datetime import timedelta

import msgspec
from attrs import evolve, frozen

from coord.client import ops
from coord.protocol.requests import TxnOp
from coord.recipes.parts.paging import Pages, read_each
from coord.workers.gates.conditions import QueueSize
from coord.workers.gates.partition_reads import read_tally
from coord.workers.gates.partitions import PartitionTally, Window, partition_leaves
from coord.workers.gates.windows import read_openings
from coord.workers.jobs.fields.partition_names import time_name
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys, PartitionState
from coord.workers.pipelines.gating.run_gates import oldest_kept_unix_ms
from coord.workers.pipelines.gating.stage_observation import StageObservation
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Stage

NAMES_LISTED = 100
NAMES_PRINTED = 10
WINDOWS_SEARCHED = 35  # if the previous run has left no record, for example after a pause
PAGE_RECORDS = 200


class Names(msgspec.Struct, frozen=True):
    """How many names there are, and the first 100 of them in alphabetical order."""

    count: int
    names: tuple[str, ...]

    @classmethod
    def of(cls, names: Collection[str]) -> Names:
        """Count and sort some names."""
        return cls(len(names), tuple(sorted(names)[:NAMES_LISTED]))

    def __str__(self) -> str:
        more = f" and {self.count - NAMES_PRINTED} more" if self.count > NAMES_PRINTED else ""
        return ", ".join(self.names[:NAMES_PRINTED]) + more


class Shortfall(msgspec.Struct, frozen=True, omit_defaults=True):
    """A queue in which fewer partitions have succeeded than a gate asks for.

    Attributes:
        queue: the name of the queue.
        succeeded, required: the numbers of partitions.
        sources: those that were absent, failed or unfinished, as far as they are known.
        is_before_first: whether all partitions of the queue are later than the run's dates.
    """

    queue: str
    succeeded: int
    required: int
    sources: Names
    is_before_first: bool = False

    def __str__(self) -> str:
        if self.is_before_first:
            return f"this run is older than the first partition of queue {self.queue}"
        count = f"{self.required - self.succeeded} of {self.required} partitions"
        return f"missing from queue {self.queue}: {self.sources if self.sources.count else count}"


class MissingInput(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one stage lacked when it last stopped waiting for a scheduled time.

    Attributes:
        shortfalls: one for each queue.
        has_continued: whether the run continued without that input, and is thus incomplete.
        was_opened_by_hand: whether an operator decided that.
    """

    shortfalls: tuple[Shortfall, ...]
    has_continued: bool = False
    was_opened_by_hand: bool = False

    def __str__(self) -> str:
        return "; ".join(map(str, self.shortfalls))


def missing_key(places: Places, schedule: str, due_unix_ms: int, stage: str = "") -> bytes:
    """Return the key of a `MissingInput`; without a stage, the prefix for a scheduled time."""
    return places.openings(schedule) + b"missing/%016x/" % max(due_unix_ms, 0) + stage.encode()


async def read_missing(
    job_space: JobSpace, schedule: str, first_unix_ms: int, last_unix_ms: int
) -> dict[int, dict[str, MissingInput]]:
    """Return the records of a period, including both ends, by scheduled time and stage."""
    low = missing_key(job_space.places, schedule, first_unix_ms)
    high = missing_key(job_space.places, schedule, max(last_unix_ms, 0) + 1)
    records: dict[int, dict[str, MissingInput]] = {}
    async for page in Pages(job_space.client, low, high, limit=PAGE_RECORDS):
        for kv in page.kvs:
            _, due, stage = kv.key.rsplit(b"/", 2)
            if record := decode_as(kv.value, MissingInput):
                records.setdefault(int(due, 16), {})[stage.decode()] = record
    return records


async def read_missing_at(
    job_space: JobSpace, schedule: str, due_unix_ms: int
) -> dict[str, MissingInput]:
    """Return the records of one scheduled time, by stage."""
    if not schedule:
        return {}
    return (await read_missing(job_space, schedule, due_unix_ms, due_unix_ms)).get(due_unix_ms, {})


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
    info = run.info
    assert info is not None, "only such runs have partitions"
    records = await read_missing_at(job_space, run.schedule, info.due_unix_ms)
    earlier_records = _select_stage_records(records, run, stage)
    shortfalls = []
    for queue, tally in observed.tallies.items():
        required_count = tally.required(_required_count(stage, queue))
        if observed.was_accepted:
            # The stage has opened for this time before, and a count that was raised since does not
            # apply. The old count is stored only with a shortfall. Otherwise the run was complete,
            # so the number of its partitions, in any state, stands in for the old count.
            recorded_counts = (
                shortfall.required for shortfall in _select_queue_shortfalls(earlier_records, queue)
            )
            required_count = min(
                required_count, max([sum(map(len, tally.by_state.values())), *recorded_counts])
            )
        if len(tally.by_state[PartitionState.SUCCEEDED]) < required_count:
            shortfalls.append(
                await _read_shortfall(
                    job_space=job_space,
                    run=run,
                    stage=stage,
                    queue=queue,
                    tally=tally,
                    required=required_count,
                )
            )
    progress = run.stages[stage.name]
    record = MissingInput(
        tuple(shortfall for shortfall in shortfalls if not shortfall.is_before_first),
        has_continued=bool(progress.opened_unix_ms) or progress.is_skipped_at_timeout,
        was_opened_by_hand=bool(progress.gate_override),
    )
    prefix = missing_key(job_space.places, run.schedule, info.due_unix_ms)
    ops_by_stage: dict[str, TxnOp] = {
        name: ops.delete(prefix + name.encode()) for name in earlier_records
    }
    trim_ops = []
    if record.shortfalls and run.schedule:
        ops_by_stage[stage.name] = ops.put(
            prefix + stage.name.encode(), msgspec.json.encode(record)
        )
        oldest_key = missing_key(job_space.places, run.schedule, oldest_kept_unix_ms(info))
        if oldest_key <= prefix:
            trim_ops.append(
                ops.delete(missing_key(job_space.places, run.schedule, 0), range_end=oldest_key)
            )
    # The error already has the numbers.
    reportable_shortfalls = (
        shortfall
        for shortfall in shortfalls
        if shortfall.sources.count or shortfall.is_before_first
    )
    return SourceCheck(
        "; ".join(map(str, reportable_shortfalls)),
        (*ops_by_stage.values(), *trim_ops),
        has_record=bool(record.shortfalls and run.schedule),
    )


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


@frozen
class ExpectedSources:
    """How many partitions of each source a run expects, and the sources of the previous run."""

    counts: Counter[str]
    previous: frozenset[str]


async def read_expected_sources(
    job_space: JobSpace, run: Run, stage: Stage, queue: str, window: Window
) -> ExpectedSources:
    """Return the sources of the last complete run before this one, and of the runs in between."""
    if run.info is None or not run.schedule:
        return ExpectedSources(Counter(), frozenset())
    previous_unix_ms = run.info.previous_unix_ms
    records = _select_stage_records(
        await read_missing_at(job_space, run.schedule, previous_unix_ms), run, stage
    )
    recorded_sources = [shortfall.sources for shortfall in _select_queue_shortfalls(records, queue)]
    # The record names the missing sources, but has no count for each. Expect the maximum, which
    # `_read_shortfall` lowers to the most partitions that any source has now.
    counts = Counter(
        {source: sys.maxsize for sources in recorded_sources for source in sources.names}
    )
    # The previous run is "known" if its partitions and its record together name every source.
    if recorded_sources:  # a record lists at most NAMES_LISTED of them
        is_previous_known = all(sources.count <= NAMES_LISTED for sources in recorded_sources)
    else:  # it was complete if it has opened, even if the count has changed since
        previous_run = msgspec.structs.replace(run.info, due_unix_ms=previous_unix_ms)
        is_previous_known = stage.name in await read_openings(
            job_space.client, job_space.places, previous_run
        )
    keys = PartitionKeys.of(job_space.places, queue)
    previous_sources: frozenset[str] = frozenset()
    # Search backwards, one window of dates at a time, until one has enough partitions to be
    # complete. If the previous run is known, stop as soon as any source has been found.
    for distance in range(WINDOWS_SEARCHED):
        window = _get_preceding_window(window)
        sources = count_all_sources(await read_tally(job_space.client, keys, window))
        counts |= sources  # keeps the larger count of each source
        if distance == 0:
            previous_sources = frozenset(sources)
        if sources.total() >= _required_count(stage, queue) or (is_previous_known and counts):
            break
        if not sources and not await _has_earlier_partitions(job_space, keys, window):
            break
    del counts[""]
    return ExpectedSources(counts, previous_sources)


def count_sources(partitions: Iterable[str]) -> Counter[str]:
    """Count partitions by their source; those without one count under ""."""
    return Counter(name.partition("/")[2] for name in partitions)


def count_all_sources(tally: PartitionTally) -> Counter[str]:
    """Count the partitions of all states by their source."""
    return count_sources(*names for names in tally.by_state.values())


def _required_count(stage: Stage, queue: str) -> int:
    """Return the most successes in `queue` that a stage's gate asks for; 0 for none."""
    counts = (
        leaf.at_least
        for leaf in partition_leaves(stage.gate)
        if isinstance(leaf, QueueSize) and (leaf.queue, leaf.place) == (queue, "done")
    )
    return max(counts, default=0)


def _select_stage_records(
    records: Mapping[str, MissingInput], run: Run, stage: Stage
) -> dict[str, MissingInput]:
    """Select the record of a stage, and those of removed stages, which may be its former names."""
    return {
        name: record
        for name, record in records.items()
        if name == stage.name or not (name in run.stages or run.is_partial)
    }


def _select_queue_shortfalls(records: Mapping[str, MissingInput], queue: str) -> list[Shortfall]:
    shortfalls = (*record.shortfalls for record in records.values())
    return [shortfall for shortfall in shortfalls if shortfall.queue == queue]


def _get_preceding_window(window: Window) -> Window:
    """Return the window of the same length that ends where this one starts."""
    days = window.last_day - window.first_day + timedelta(days=1)
    start = window.start - (window.end - window.start)
    return Window(window.first_day - days, window.last_day - days, start, window.start)


async def _has_earlier_partitions(job_space: JobSpace, keys: PartitionKeys, window: Window) -> bool:
    starts = {keys.dates: str(window.first_day), keys.times: time_name(window.start)}
    reads = [ops.get(low, range_end=low + start.encode(), limit=1) for low, start in starts.items()]
    return any(reply.kvs for reply in await read_each(job_space.client, reads))


async def _is_before_first_partition(
    job_space: JobSpace, keys: PartitionKeys, window: Window
) -> bool:
    if await _has_earlier_partitions(job_space, keys, window):
        return False
    reads = [ops.get(prefix, prefix=True, limit=1) for prefix in (keys.dates, keys.times)]
    return any(reply.kvs for reply in await read_each(job_space.client, reads))
