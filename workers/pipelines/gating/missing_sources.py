"""The record of the sources that a run lacked when a stage stopped waiting for its partitions.

    group/@opening/SCHEDULE/missing/MS/STAGE                          value: MissingInput

A *source* is the name of a partition without its date or time: the source of `2026-03-01/north` is
`north`. A run is complete if it has as many successful partitions as the gate requires. Complete
runs have no record. `source_check` writes the records.

`coord doctor` names the sources of a run that has waited a day without a timeout, and lists
incomplete runs for seven days: as a warning while the latest run is incomplete and nobody has
opened its gate, and otherwise as a note. A downstream run shows its first five incomplete days in
`coord pipeline show`, on its page and in its approval dialog.
"""

from collections.abc import Collection, Mapping

import msgspec

from coord.recipes.parts.paging import Pages
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.keys import Places
from coord.workers.pipelines.run import Run
from coord.workers.pipelines.spec import Stage

NAMES_LISTED = 100
NAMES_PRINTED = 10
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


def select_stage_records(
    records: Mapping[str, MissingInput], run: Run, stage: Stage
) -> dict[str, MissingInput]:
    """Select the record of a stage, and those of removed stages, which may be its former names."""
    return {
        name: record
        for name, record in records.items()
        if name == stage.name or not (name in run.stages or run.is_partial)
    }


def select_queue_shortfalls(records: Mapping[str, MissingInput], queue: str) -> list[Shortfall]:
    """Return what these records say about one queue."""
    shortfalls = (*record.shortfalls for record in records.values())
    return [shortfall for shortfall in shortfalls if shortfall.queue == queue]
