"""Counts the members of a family. The cluster counts the keys of the index, and reads few jobs."""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import timedelta
from operator import add
from typing import Protocol, cast, get_args

import msgspec
from attrs import frozen

from coord.client import ops
from coord.durations import span_text
from coord.protocol.requests import Range, RangeReply
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import ask, read_each
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.families.index import (
    Added,
    EntryKind,
    FamilyKeys,
    Pace,
    decode_fan_out,
)
from coord.workers.jobs.families.membership import CHILDREN
from coord.workers.jobs.families.open_members import (
    Delays,
    QueueMembers,
    read_by_queue,
    read_delays,
)
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobOutcome, encode_outcome
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import State

GROUPS_MAX = 100  # each costs a request; a function has one for its body and one for each loop
_FAILURES = [
    encode_outcome(JobOutcome(state, "")).partition(b",")[0]  # the state comes first
    for state in (State.DEAD, State.EXPIRED, State.CANCELLED)
]
_KINDS: tuple[EntryKind, ...] = get_args(EntryKind)


class Space(Protocol):
    """The parts of a `JobSpace` that families use."""

    @property
    def client(self) -> JobClient:
        """The connection to the store."""

    @property
    def places(self) -> Places:
        """The keys of the space."""

    @property
    def timer(self) -> Timer:
        """The clock."""


@frozen
class RunProgress:
    """The jobs that a job or a scheduled run has started, and those that these have started.

    Attributes:
        total: their number: the sum of the next five, and of `interrupted`.
        waiting: those that wait or run.
        done: those that have succeeded, or were duplicates by their unique key.
        failed: those that are dead or have expired.
        stopped: those that a stop holds back. You can continue them.
        cancelled: those that were cancelled individually, or by the durable function that started
            them.
        retrying: how many of the waiting jobs have failed before.
        error: the last error of a retrying job, or else of a dead one; "" if there is none.
        left_ms: see `time_left`.
        running: how many of the waiting jobs a worker has taken.
        interrupted: those that were cancelled while they ran, and may have had their effect.
    """

    total: int
    waiting: int
    done: int
    failed: int
    stopped: int
    cancelled: int
    retrying: int
    error: str
    left_ms: int | None
    running: int = 0
    interrupted: int = 0

    @property
    def time_left(self) -> timedelta | None:
        """How long the waiting jobs take, from their delays and their pace; None if unknown."""
        return None if self.left_ms is None else timedelta(milliseconds=self.left_ms)

    @property
    def _unfinished_text(self) -> list[str]:
        """The counts other than `done`, and the time left."""
        counts = {
            "waiting": self.waiting,
            "of them retrying": self.retrying,
            "failed": self.failed,
            "interrupted": self.interrupted,
            "stopped": self.stopped,
            "cancelled": self.cancelled,
        }
        parts = [f"{count:,} {word}" for word, count in counts.items() if count]
        if self.left_ms is not None:
            parts.append(f"about {span_text(self.left_ms + -self.left_ms % 1_000)} left")
        return parts

    def __str__(self) -> str:
        return ", ".join([f"{self.done:,} of {self.total:,} done", *self._unfinished_text])


async def read_progress(space: Space, runs: Sequence[str]) -> list[RunProgress | None]:
    """Count the spawned jobs of each `run_key`; None for a run that has spawned nothing."""
    keys = FamilyKeys(space.places)
    probes = [ops.get(keys.added(run), prefix=True, limit=1, keys_only=True) for run in runs]
    replies = await read_each(space.client, probes)
    spawning_runs = [run for run, reply in zip(runs, replies, strict=True) if reply.kvs]
    progresses = await with_each(spawning_runs, lambda run: count_family(space, run))
    return [*map(dict(zip(spawning_runs, progresses, strict=True)).get, runs)]


async def count_family(
    space: Space, family: str, first: Iterable[Added] = (), *, with_children: bool = False
) -> RunProgress | None:
    """Count the members of a family at one revision; None if it has none.

    `first` are the jobs that the outcome of the root counts.
    """
    keys = FamilyKeys(space.places)
    names = [family, CHILDREN + family] if with_children else [family]
    reads = [
        ops.get(keys.fan_outs(family), prefix=True),
        ops.get(keys.pace(family)),
        ops.get(keys.stop(family), prefix=True),
        ops.get(keys.resumes(family), prefix=True),
        *(*_build_index_reads(keys, name) for name in names),
    ]
    replies = iter(cast("Sequence[RangeReply]", (await space.client.txn(success=reads)).replies))
    fan_outs = [decode_fan_out(kv.value) for kv in next(replies).kvs]
    pace_kv = only(next(replies))
    stops = {kv.key: kv for kv in next(replies).kvs}
    is_continuing = any(kv.key == keys.resume(family, "stopped") for kv in next(replies).kvs)
    additions = [*first]
    errors: list[bytes] = []
    counts = Counter[EntryKind]()
    for _ in names:
        additions += [msgspec.json.decode(kv.value, type=Added) for kv in next(replies).kvs]
        errors += [kv.value for kv in (*next(replies).kvs, *next(replies).kvs)]
        counts.update({kind: next(replies).count for kind in _KINDS})
    if not (total := sum(addition.jobs for addition in additions)):
        return None
    unsent = counts["open"] + counts["stopped"] + sum(fan_out.waiting for fan_out in fan_outs)
    stopped = 0 if is_continuing else counts["stopped"]
    stopped += sum(
        fan_out.waiting for fan_out in fan_outs if fan_out.find_stop(keys, family, stops)
    )
    waiting = unsent - stopped
    failed = counts["dead"] + counts["failed"]
    interrupted = min(counts["interrupted"], counts["failed"])
    if pace_kv:
        pace = msgspec.json.decode(pace_kv.value, type=Pace)
    else:
        pace = Pace(total, min(addition.unix_ms for addition in additions))
    open_prefixes = [keys.entries(name, "open") for name in names if counts["open"]]
    queues = await read_by_queue(space.client, space.places, open_prefixes)
    left_ms = None
    # The pace so far does not show when a failing job will succeed.
    if keys.stop(family) not in stops and counts["retrying"] < waiting:
        now_unix_ms = space.timer.now_unix_ms()
        delays = await read_delays(space.client, queues, names, now_unix_ms)
        left_ms = _estimate_left_ms(pace, waiting, delays, now_unix_ms)
    return RunProgress(
        total=total,
        waiting=waiting,
        done=total - unsent - failed - counts["cancelled"],
        failed=failed - interrupted,
        stopped=stopped,
        cancelled=counts["cancelled"],
        retrying=counts["retrying"],
        error=errors[0].decode(errors="replace") if errors else "",
        left_ms=left_ms,
        running=min(_count_running(queues), waiting),
        interrupted=interrupted,
    )


def _build_index_reads(keys: FamilyKeys, family: str) -> list[Range]:
    return [
        ops.get(keys.added(family), prefix=True),
        ops.get(keys.entries(family, "retrying"), prefix=True, limit=1),
        ops.get(keys.entries(family, "dead"), prefix=True, limit=1),
        *(ops.get(keys.entries(family, kind), prefix=True, count_only=True) for kind in _KINDS),
    ]


def _estimate_left_ms(pace: Pace, waiting: int, delays: Delays, now_unix_ms: int) -> int | None:
    """Return the time until the last delay ends, or until the other jobs have ended if longer."""
    if delays.awaits_signal:
        return None
    estimates = [delays.last_due_unix_ms - now_unix_ms] if delays.last_due_unix_ms else []
    ended = pace.waiting - waiting
    runnable = waiting - delays.jobs
    # The time in which the jobs were delayed says nothing about their speed.
    elapsed_ms = now_unix_ms - max(pace.unix_ms, delays.ended_unix_ms)
    if runnable > 0 and ended > 0 and elapsed_ms > 0:
        estimates.append(elapsed_ms * runnable // ended)
    return max(estimates, default=None)


def _count_running(queues: Iterable[QueueMembers]) -> int:
    return sum(len(members.held) for members in queues)


async def count_groups(space: Space, prefix: bytes) -> RunProgress | None:
    """Count the children of a durable function that is not the root, or that 0.12.0 has started.

    `prefix` is that of its groups. Returns None if there are none, or more than GROUPS_MAX.
    """
    places = space.places
    start = prefix
    sums = [0] * 5
    open_prefixes = []
    for _ in range(GROUPS_MAX + 1):
        end = ops.prefix_end(prefix)
        kv = only(await ask(space.client, ops.get(start, range_end=end, limit=1, keys_only=True)))
        if kv is None:
            break
        group = kv.key.removeprefix(places.groups).partition(b"/")[0].decode()
        ended_prefix = places.group_ended(group)
        # In one transaction, so that a child that ends meanwhile is counted exactly once.
        reads = [
            ops.get(places.group_open(group), prefix=True, count_only=True),
            ops.get(ended_prefix, prefix=True, count_only=True),
            *(
                ops.get(ended_prefix, prefix=True, value_prefix=start_of_value)
                for start_of_value in _FAILURES
            ),
        ]
        replies = await read_each(space.client, reads)
        counts = [reply.count for reply in replies[:2]] + [len(reply.kvs) for reply in replies[2:]]
        sums = [*map(add, sums, counts, strict=True)]
        open_prefixes += [places.group_open(group)] if counts[0] else []
        start = ops.prefix_end(places.groups + group.encode() + b"/")
    waiting, ended, dead, expired, cancelled = sums
    if kv is not None or not waiting + ended:
        return None
    return RunProgress(
        total=waiting + ended,
        waiting=waiting,
        done=ended - dead - expired - cancelled,
        failed=dead + expired,
        stopped=0,
        cancelled=cancelled,
        retrying=0,
        error="",
        left_ms=None,
        running=min(
            _count_running(await read_by_queue(space.client, places, open_prefixes)), waiting
        ),
    )
