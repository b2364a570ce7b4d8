"""Estimates which sources a run should have, so that a report can name the absent ones.

A gate asks for a number of partitions, such as 40 uploads, and nobody declares the 40 shops. So the
names come from earlier runs. The estimate appears only in reports: it never opens or closes a gate.

A run expects the sources that the previous run had, and those that were recorded as missing from
it. Every run thus reports a source until it returns, or until a run is complete without it.

That fails if the previous run has neither opened nor left a record, as after a pause. The search
then goes further back, by one *window* (the dates of one run) at a time. It collects all sources,
until it finds a window with as many partitions as the gate requires.
"""

import sys
from collections import Counter
from collections.abc import Iterable
from datetime import timedelta

import msgspec
from attrs import frozen

from coord.client import ops
from coord.recipes.parts.paging import read_each
from coord.workers.gates.conditions import QueueSize
from coord.workers.gates.partition_reads import read_tally
from coord.workers.gates.partitions import PartitionTally, Window, partition_leaves
from coord.workers.gates.windows import read_openings
from coord.workers.jobs.fields.partition_names import time_name
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.lifecycle.partition_records import PartitionKeys
from coord.workers.jobs.run_info import RunInfo
from coord.workers.pipelines.gating.missing_sources import (
    NAMES_LISTED,
    read_missing_at,
    select_queue_shortfalls,
    select_stage_records,
)
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Stage

WINDOWS_SEARCHED = 35  # five weeks of daily runs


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
    previous_run = msgspec.structs.replace(run.info, due_unix_ms=run.info.previous_unix_ms)
    recorded_sources, is_previous_known = await _read_recorded_sources(
        job_space, run, previous_run, stage, queue
    )
    # A record has no count for each source. Expect the maximum, which `source_check` lowers to the
    # most partitions that any source has now.
    counts = Counter(dict.fromkeys(recorded_sources, sys.maxsize))
    keys = PartitionKeys.of(job_space.places, queue)
    previous_sources: frozenset[str] = frozenset()
    for distance in range(WINDOWS_SEARCHED):
        window = _get_preceding_window(window)
        sources = count_all_sources(await read_tally(job_space.client, keys, window))
        counts |= sources  # keeps the larger count of each source
        if distance == 0:
            previous_sources = frozenset(sources)
        is_complete = sources.total() >= required_successes(stage, queue)
        if is_complete or (is_previous_known and counts):
            break
        if not sources and not await has_earlier_partitions(job_space, keys, window):
            break
    del counts[""]  # the partitions without a source
    return ExpectedSources(counts, previous_sources)


def count_sources(partitions: Iterable[str]) -> Counter[str]:
    """Count partitions by their source; those without one count under ""."""
    return Counter(name.partition("/")[2] for name in partitions)


def count_all_sources(tally: PartitionTally) -> Counter[str]:
    """Count the partitions of all states by their source."""
    return count_sources(*names for names in tally.by_state.values())


def required_successes(stage: Stage, queue: str) -> int:
    """Return the most successes in `queue` that a stage's gate asks for; 0 for none."""
    counts = (
        leaf.at_least
        for leaf in partition_leaves(stage.gate)
        if isinstance(leaf, QueueSize) and (leaf.queue, leaf.place) == (queue, "done")
    )
    return max(counts, default=0)


async def has_earlier_partitions(job_space: JobSpace, keys: PartitionKeys, window: Window) -> bool:
    """Tell whether a queue has any partition from before a window."""
    starts = {keys.dates: str(window.first_day), keys.times: time_name(window.start)}
    reads = [ops.get(low, range_end=low + start.encode(), limit=1) for low, start in starts.items()]
    return any(reply.kvs for reply in await read_each(job_space.client, reads))


async def _read_recorded_sources(
    job_space: JobSpace, run: Run, previous_run: RunInfo, stage: Stage, queue: str
) -> tuple[list[str], bool]:
    """Return the sources that the previous run lacked, and whether that list is complete."""
    records = await read_missing_at(job_space, run.schedule, previous_run.due_unix_ms)
    shortfalls = select_queue_shortfalls(select_stage_records(records, run, stage), queue)
    if shortfalls:
        names = [*shortfall.sources.names for shortfall in shortfalls]
        return names, all(shortfall.sources.count <= NAMES_LISTED for shortfall in shortfalls)
    # A stage that has opened without a record was complete, even if the count has changed since.
    return [], stage.name in await read_openings(job_space.client, job_space.places, previous_run)


def _get_preceding_window(window: Window) -> Window:
    """Return the window of the same length that ends where this one starts."""
    days = window.last_day - window.first_day + timedelta(days=1)
    start = window.start - (window.end - window.start)
    return Window(window.first_day - days, window.last_day - days, start, window.start)
