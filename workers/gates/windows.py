"""Counts ended jobs since the last opening, for a gate that rearms and a stage of a schedule.

Each such gate or stage has a mark, which says how far it has counted. The transaction that opens it
moves the mark, so every ended job counts for one opening.

    gate/now/NAME/mark                        of a gate                       value: Mark
    group/@opening/SCHEDULE/mark/STAGE        of a stage, for all its runs    value: Mark
    group/@opening/SCHEDULE/due/MS/STAGE      one scheduled time's counts     value: Opening
    group/@opening/SCHEDULE/run/MS/ID/STAGE   when one of its runs opened     value: Opening

The runs of a scheduled time share what they have counted and accepted. Each run also records its
own opening, which tells what input that run has used.

A straggler is a job that succeeds soon after a stage has opened, and so may belong to that run or
to the next one. `pipelines.gating.older_counts` decides which. This module only stores the fields
that it needs for that.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

import msgspec
from attrs import field, frozen
from msgspec.structs import replace

from coord.client import ops
from coord.protocol.limits import RANGE_LIMIT_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, TxnOp
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.paging import ask, read_keys
from coord.workers.gates.conditions import Condition, Leaf, LeafState, NoneDead, QueueSize, leaves
from coord.workers.gates.counts import build_start_counting_ops, count_ended_since, read_totals
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import unchanged_since
from coord.workers.jobs.run_info import RunInfo

DEAD_COUNTED = 100  # for a NoneDead, whose explanation names their number

CountedLeaf = QueueSize | NoneDead


class Mark(msgspec.Struct, frozen=True, omit_defaults=True):
    """The position from which a gate or stage counts finished jobs.

    Attributes:
        revision: jobs that died or arrived up to this revision do not count.
        done: for each queue, the number of successes that have already been consumed.
        number: how far the mark has advanced. For a gate, this is its number of openings. For a
            stage, it is a time in Unix milliseconds: scheduled times up to it have been counted.
        before: the mark that the gate's last opening replaced.

    Only stages without a `gate_timeout` set the other fields:
        lasted_ms: the longest time past a scheduled time for which the stage has accepted
            stragglers after waiting for jobs; 0 if it never had to wait.
        carried_unix_ms: when the stage last counted jobs that may belong to another run.
            `coord doctor` warns about that.
        guessed: for each queue, how many of `done` are stragglers that were assigned to the last
            run by a guess. The next run counts them after all if it waits for a whole interval.
    """

    revision: int
    done: dict[str, int] = {}
    number: int = 0
    before: Mark | None = None
    lasted_ms: int = 0
    carried_unix_ms: int = 0
    guessed: dict[str, int] = {}


class Opening(msgspec.Struct, frozen=True, omit_defaults=True):
    """The outcome of a stage's wait for one scheduled time.

    A repair, which runs stages of the same run again, continues from this record.

    Attributes:
        unix_ms: when the wait ended.
        is_open: whether the stage opened.
        done: for each queue, the number of successes that the stage counted.
        revisions: the stage counts jobs that died after the first revision, up to the second.
        closes_unix_ms: stragglers up to this time belong to this run; 0 if none do, or if the mark
            already includes them.
        is_overtaken: whether the run has had stragglers.
        opened_revision: the revision of the opening, if this record has been rewritten since.
        used: by signal, the revision at which a repair last reran all work that depends on it.
        unsure_unix_ms: stragglers after `closes_unix_ms` and up to this time may belong to either
            run; 0 if there is no such period, or if they have been assigned.
        was_skipped: whether the run only continued without the stage, and accepted no input.
        has_signals: whether all signals were sent for the run's day, or a user opened the gate.
        gate_digest: identifies the gate, so that the stage finds this record after a rename.
    """

    unix_ms: int
    is_open: bool = False
    done: dict[str, int] = {}
    revisions: tuple[int, int] = (0, 0)
    closes_unix_ms: int = 0
    opened_revision: int = 0
    is_overtaken: bool = False
    used: dict[str, int] = {}
    unsure_unix_ms: int = 0
    was_skipped: bool = False
    has_signals: bool = False
    gate_digest: str = ""

    def put(self, key: bytes) -> TxnOp:
        """Build the operation that stores this record under `key`."""
        return ops.put(key, msgspec.json.encode(self))

    @property
    def ends_unix_ms(self) -> int:
        """The end of the period for stragglers; 0 if there is none, or they have been assigned."""
        return max(self.closes_unix_ms, self.unsure_unix_ms)

    def has_missed(self, name: str, signal: KeyValue, opened_revision: int) -> bool:
        """Tell whether some work of the stage may have been done before a signal was given."""
        return signal.mod_revision > max(opened_revision, self.used.get(name, 0))


def opening_key(places: Places, schedule: str, due_unix_ms: int, stage: str = "") -> bytes:
    """Return the key of an `Opening`, or without a stage the prefix of a scheduled time."""
    return places.openings(schedule) + b"due/%016x/" % max(due_unix_ms, 0) + stage.encode()


def own_openings_prefix(places: Places, schedule: str, due_unix_ms: int) -> bytes:
    """Return the prefix of the openings of each run for a scheduled time."""
    return places.openings(schedule) + b"run/%016x/" % max(due_unix_ms, 0)


def own_opening_key(places: Places, run: RunInfo, pipeline: str, stage: str) -> bytes:
    """Return the key that records when a stage of one pipeline opened."""
    return (
        own_openings_prefix(places, run.schedule, run.due_unix_ms) + f"{pipeline}/{stage}".encode()
    )


def as_opened_at(shared: Opening, own_kv: KeyValue | None) -> Opening:
    """Return a shared opening with the time of a run's own one, which 0.11.0 did not record."""
    own = decode_opening(own_kv)
    if own is None:
        return shared
    return replace(shared, unix_ms=own.unix_ms, opened_revision=own.opened_revision)


def decode_opening(kv: KeyValue | None) -> Opening | None:
    """Return a stored opening with its `opened_revision`; None unless the run passed the stage."""
    opening = decode_as(kv.value, Opening) if kv else None
    if kv is None or opening is None or not opening.is_open:
        return None
    return replace(opening, opened_revision=opening.opened_revision or kv.mod_revision)


async def read_opening(
    client: KeyStore, places: Places, run: RunInfo, pipeline: str, stage: str
) -> Opening | None:
    """Read the opening of a pipeline's stage; None if no run of that time has passed the stage."""
    keys = [
        opening_key(places, run.schedule, run.due_unix_ms, stage),
        own_opening_key(places, run, pipeline, stage),
    ]
    shared_kv, own_kv = await read_keys(client, keys)
    shared = decode_opening(shared_kv)
    return shared and as_opened_at(shared, own_kv)


async def read_openings(client: KeyStore, places: Places, run: RunInfo) -> dict[str, Opening]:
    """Read the last openings for a run's scheduled time, by stage name."""
    prefix = opening_key(places, run.schedule, run.due_unix_ms)
    return {
        kv.key.removeprefix(prefix).decode(): opening
        for kv in (await client.get(prefix, prefix=True)).kvs
        if (opening := decode_opening(kv))
    }


def mark_key(places: Places, schedule: str, stage: str) -> bytes:
    """Return the key of the `Mark` of a stage."""
    return places.openings(schedule) + b"mark/" + stage.encode()


def counted_leaves(condition: Condition | None) -> list[CountedLeaf]:
    """Return the leaves that are about ended jobs, without duplicates."""
    matching_leaves = (
        leaf
        for leaf in leaves(condition)
        if isinstance(leaf, NoneDead)
        or (isinstance(leaf, QueueSize) and leaf.place in ("done", "dead"))
    )
    return list(dict.fromkeys(matching_leaves))


def success_queues(count_leaves: Iterable[CountedLeaf]) -> list[str]:
    """Return the sorted names of the queues whose successes the leaves count."""
    return sorted(
        {
            leaf.queue
            for leaf in count_leaves
            if isinstance(leaf, QueueSize) and leaf.place == "done"
        }
    )


def counted_keys(places: Places, leaf: CountedLeaf) -> bytes:
    """Return the key prefix to watch for changes that may affect a counting leaf."""
    is_done = isinstance(leaf, QueueSize) and leaf.place == "done"
    return places.count_done(leaf.queue) if is_done else places.queue(leaf.queue).dead


@frozen
class StoredMark:
    """A mark with its key and the key's revision, which is 0 if it is not stored yet."""

    key: bytes
    mark: Mark
    revision: int

    @property
    def unchanged(self) -> Compare:
        """The transaction condition that the stored mark has not changed since it was read."""
        return ops.modified(self.key, "==", self.revision)

    def build_replace_op(self, mark: Mark) -> TxnOp:
        """Build the operation that replaces the stored mark with `mark`."""
        return ops.put(self.key, msgspec.json.encode(mark))


async def read_mark(
    client: KeyStore,
    places: Places,
    key: bytes,
    count_leaves: Sequence[CountedLeaf],
    get_start: Callable[[], Awaitable[tuple[int, int]]],
    *,
    is_steward: bool,
) -> StoredMark:
    """Read a mark, reconstructing any missing part of it from the stored job outcomes.

    The steward also stores the reconstructed mark, and enables success counting for its queues.

    Args:
        client, places: the store and the space.
        key: the key of the mark.
        count_leaves: the leaves that count from the mark.
        get_start: returns the time from which a new mark counts (0 for all), and `Mark.number`.
        is_steward: whether the caller may write.
    """
    queues = success_queues(count_leaves)
    while True:
        reply = await client.get(key)
        existing_mark = decode_as(kv.value, Mark) if (kv := only(reply)) else None
        stored_mark = StoredMark(key, existing_mark or Mark(0), kv.mod_revision if kv else 0)
        if existing_mark is not None and existing_mark.done.keys() >= set(queues):
            return stored_mark
        if is_steward and queues:
            revision = (await client.txn(success=build_start_counting_ops(places, queues))).revision
        else:
            revision = reply.revision
        mark = await _reconstruct_mark(
            client=client,
            places=places,
            existing_mark=existing_mark,
            count_leaves=count_leaves,
            window_start=await get_start(),
            revision=revision,
        )
        if not is_steward:
            return StoredMark(key, mark, stored_mark.revision)
        # A concurrent opening may have advanced the mark, and must not be undone. Either way, the
        # next iteration reads the mark that was stored.
        await client.txn([stored_mark.unchanged], [stored_mark.build_replace_op(mark)])


async def _reconstruct_mark(
    client: KeyStore,
    places: Places,
    existing_mark: Mark | None,
    count_leaves: Sequence[CountedLeaf],
    window_start: tuple[int, int],
    revision: int,
) -> Mark:
    """Create or extend a mark, so that it counts the jobs that ended after a start time.

    `window_start` is that time in Unix milliseconds, and the `Mark.number` of a new mark.
    """
    since_unix_ms, number = window_start
    totals = await read_totals(client, places, success_queues(count_leaves), revision)
    consumed_counts = dict(existing_mark.done if existing_mark else {})
    mark_revision = revision if since_unix_ms else 0
    for queue in sorted({leaf.queue for leaf in count_leaves} - consumed_counts.keys()):
        count, revision_before_deaths = await count_ended_since(
            client, places, queue, since_unix_ms, revision
        )
        mark_revision = min(mark_revision, revision_before_deaths)
        if queue in totals:
            consumed_counts[queue] = totals[queue] - count
    return (
        replace(existing_mark, done=consumed_counts)
        if existing_mark
        else Mark(mark_revision, consumed_counts, number)
    )


@frozen
class Counted:
    """The states of counting leaves at one revision, counted from a mark.

    Attributes:
        states: the state of each leaf.
        totals: for each queue, the number of all successes so far.
        guards: for each true `NoneDead`, the condition that no job has died since the revision.
    """

    states: Mapping[Leaf, LeafState] = field(factory=dict)
    totals: Mapping[str, int] = field(factory=dict)
    guards: tuple[Compare, ...] = ()


async def count(
    client: KeyStore,
    places: Places,
    count_leaves: Sequence[CountedLeaf],
    mark: Mark,
    revision: int,
    earlier: Opening | None = None,
) -> Counted:
    """Evaluate leaves on the jobs that ended between `mark` and `revision`.

    Jobs that were counted in an `earlier` wait for the same scheduled time are included.
    """
    totals = await read_totals(client, places, success_queues(count_leaves), revision)
    spans = [(mark.revision, revision), *([earlier.revisions] if earlier else [])]
    states: dict[Leaf, LeafState] = {}
    guards = []
    for leaf in count_leaves:
        dead_prefix = places.queue(leaf.queue).dead
        if isinstance(leaf, NoneDead):
            job_count = await _count_dead(client, dead_prefix, spans, DEAD_COUNTED, revision)
            text = (
                f"{job_count}{' or more' * (job_count >= DEAD_COUNTED)} dead since the last opening"
            )
            states[leaf] = LeafState(0, 1, by=text) if job_count else LeafState(1, 1)
            # A job may die between this read and the transaction that opens the gate.
            guards += [] if job_count else [unchanged_since(dead_prefix, revision)]
            continue
        if leaf.place == "dead":
            job_count = await _count_dead(client, dead_prefix, spans, leaf.at_least, revision)
        else:
            earlier_count = earlier.done.get(leaf.queue, 0) if earlier else 0
            job_count = earlier_count + totals[leaf.queue] - mark.done.get(leaf.queue, 0)
        states[leaf] = LeafState(job_count, leaf.at_least, by="since the last opening")
    return Counted(states, totals, tuple(guards))


async def _count_dead(
    client: KeyStore,
    dead_prefix: bytes,
    spans: Iterable[tuple[int, int]],
    limit: int,
    revision: int,
) -> int:
    """Count the jobs that died in the revision ranges, reading at most `limit` per range."""
    keys: set[bytes] = set()
    for after, until in (span for span in spans if span[0] < span[1]):
        read = ops.get(
            dead_prefix,
            prefix=True,
            keys_only=True,
            limit=min(limit, RANGE_LIMIT_MAX),
            revision=revision,
            min_mod_revision=after + 1,
            max_mod_revision=until,
        )
        keys.update(kv.key for kv in (await ask(client, read)).kvs)
    return len(keys)
