"""Lets a worker pass a job's limit slots to the next job, in the transaction that frees them.

This applies to lanes with a permit (`permits`). The worker sends an ordinary admission, on the
conditions that as many slots are freed, and that no other job is first in line. If a condition
fails, the slots are simply free, and the steward fills them.
"""

import asyncio
from collections import deque
from collections.abc import Collection, Iterable, Sequence

import msgspec
from attrs import frozen

from coord.client import ops
from coord.protocol.limits import TXN_OPS_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, RangeReply, Reply, Txn, TxnReply
from coord.recipes.mirror import Mirror
from coord.recipes.parts.timer import Timer
from coord.workers.jobs.calls.order import debounce_limit_in
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import Job, JobId, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import admit_if, queue_limit, still_unlimited
from coord.workers.limits.permits import Permit, decode_permit
from coord.workers.limits.tickets import job_of, ticket_of
from coord.workers.steward.bulk_reads import read_neighbours

AHEAD_FACTOR = 8  # successors read for each slot to pass on
AHEAD_MAX = 256
FRESH_MS = 100  # after that, other workers have probably taken them
PAUSE_MS = 1_000  # after a read that found no successor
JOB_BYTES_MAX = 4 * 1024  # larger jobs are left to the steward, as their values must be sent again
STEPS_BYTES_MAX = 256 * 1024
_KEYS_BYTES = 1024  # assumed for each limit of a successor
_LIMITS_MAX = 8


class FreedSlots(msgspec.Struct, frozen=True):
    """A held job whose slots a transaction frees if `conditions` hold."""

    id: JobId
    job: Job
    conditions: tuple[Compare, ...]


class _Successor(msgspec.Struct, frozen=True):
    """A parked job, as read, that may take over a freed slot."""

    id: JobId
    kv: KeyValue
    job: Job


class _Line(msgspec.Struct, eq=False):
    """What a worker knows of the jobs that wait under one permit."""

    kv: KeyValue
    permit: Permit
    waiting: bytes
    successors: deque[_Successor] = msgspec.field(default_factory=deque)
    last: JobId | None = None
    """The last successor that was sent, perhaps in a transaction that is still under way."""
    read_unix_ms: int = 0
    is_paused: bool = False
    reading: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)

    def forget(self) -> None:
        """Discard the cached successors, so that the next read starts at the head of the line."""
        self.successors.clear()
        self.last = None


@frozen
class NestedAdmissions:
    """Admissions to be nested in the transaction that frees the slots."""

    steps: tuple[Txn, ...] = ()
    queues: frozenset[str] = frozenset()
    """The queues in which the admissions make jobs ready."""
    _lines: tuple[_Line, ...] = ()

    def process_replies(self, replies: Sequence[Reply]) -> bool:
        """Process the replies of a transaction that ends with `steps`.

        Discard the cached successors of each line whose handover failed. Return whether any job was
        admitted.
        """
        handover_replies = replies[len(replies) - len(self.steps) :]
        successes = [isinstance(reply, TxnReply) and reply.succeeded for reply in handover_replies]
        for line, has_passed in zip(self._lines, successes, strict=True):
            if not has_passed:
                line.forget()
        return any(successes)


class Handover:
    """Finds the successors of one worker's jobs.

    Args:
        client: connection to the store.
        places: the keys of the space.
        timer: the clock.
        permits: a copy of the keys under `places.permits` that is kept up to date.
    """

    def __init__(self, client: JobClient, places: Places, timer: Timer, permits: Mirror) -> None:
        self._client = client
        self._places = places
        self._timer = timer
        self._permits = permits
        self._lines: dict[bytes, _Line] = {}

    @property
    def is_permitted(self) -> bool:
        """Whether any lane has a permit."""
        return bool(self._permits.keys)

    def has_permit(self, limits: tuple[str, ...]) -> bool:
        """Return whether one of these limits has a permit."""
        return any(self._places.permit(name) in self._permits.keys for name in limits)

    async def prepare_handover(
        self, freed: Iterable[FreedSlots], involved: Collection[JobId]
    ) -> NestedAdmissions:
        """Build the admissions that pass freed slots to waiting jobs, where a permit allows it.

        Args:
            freed: the jobs that free slots.
            involved: all jobs that the transaction changes, which it must not change twice.

        Raises:
            Unavailable: the successors cannot be read.
        """
        self._lines = {
            key: line for key, line in self._lines.items() if self._permits.keys.get(key) is line.kv
        }
        freed_by_lane: dict[tuple[str, tuple[str, ...]], list[FreedSlots]] = {}
        for freed_job in freed:
            # Such a job may only have begun to wait, and then still holds back its debounce key.
            if freed_job.job.is_durable and debounce_limit_in(freed_job.job.limits):
                continue
            freed_by_lane.setdefault((freed_job.id.queue, freed_job.job.limits), []).append(
                freed_job
            )
        txn_by_line: dict[_Line, Txn] = {}
        queues: set[str] = set()
        remaining_bytes = STEPS_BYTES_MAX
        for (queue, limits), jobs in freed_by_lane.items():
            line = self._find_line(limits)
            if line is None or line in txn_by_line:
                continue
            count = min(len(jobs), TXN_OPS_MAX // (4 + 3 * len(limits)))
            successors = []
            for successor in await self._take(line, queue, count):
                remaining_bytes -= len(successor.kv.value) + _KEYS_BYTES * len(limits)
                if remaining_bytes < 0 or successor.id in involved:
                    line.forget()
                    break
                successors.append(successor)
            if successors:
                txn_by_line[line] = self._build_handover_txn(
                    line, jobs[: len(successors)], successors
                )
                queues.add(queue)
        return NestedAdmissions(tuple(txn_by_line.values()), frozenset(queues), tuple(txn_by_line))

    def _find_line(self, limits: tuple[str, ...]) -> _Line | None:
        """Return the line of the lane with these limits, if it has a permit."""
        if len(limits) > _LIMITS_MAX:
            return None
        for name in limits:
            key = self._places.permit(name)
            kv = self._permits.keys.get(key)
            if kv and key not in self._lines and (permit := decode_permit(kv.value)):
                self._lines[key] = _Line(kv, permit, self._places.waiting(name))
            if (line := self._lines.get(key)) and tuple(sorted(limits)) == line.permit.limits:
                return line
        return None

    async def _take(self, line: _Line, queue: str, count: int) -> list[_Successor]:
        """Remove and return the next jobs of a line, at most `count`."""
        async with line.reading:
            age_ms = abs(self._timer.now_unix_ms() - line.read_unix_ms)
            if line.is_paused and age_ms < PAUSE_MS:
                return []
            if age_ms > FRESH_MS or (line.last is not None and line.last.queue != queue):
                line.forget()
            if len(line.successors) < count:
                read_count = min(AHEAD_MAX, AHEAD_FACTOR * count)
                line.successors = deque(await self._read_successors(line, queue, read_count))
                line.read_unix_ms = self._timer.now_unix_ms()
                line.is_paused = not line.successors
            successors = [
                line.successors.popleft() for _ in range(min(count, len(line.successors)))
            ]
            if successors:
                line.last = successors[-1].id
            return successors

    async def _read_successors(self, line: _Line, queue: str, count: int) -> list[_Successor]:
        """Read the next jobs of a line, stopping at one that only the steward can admit."""
        queue_prefix = line.waiting + f"{queue}:".encode()
        start = (
            queue_prefix if line.last is None else ops.key_after(line.waiting + line.last.encode())
        )
        head = ops.get(start, range_end=ops.prefix_end(queue_prefix), limit=count, keys_only=True)
        reply = await self._client.txn(self._build_conditions(line, queue, queue_prefix), [head])
        if not reply.succeeded:
            return []
        (entries,) = reply.replies
        assert isinstance(entries, RangeReply)
        tickets = (ticket_of(kv.key.removeprefix(line.waiting)) for kv in entries.kvs)
        ids = [job_of(ticket) for ticket in tickets if ticket]
        parked_prefix = self._places.queue(queue).parked
        kvs = await read_neighbours(
            self._client, [parked_prefix + job_id.item.encode() for job_id in ids]
        )
        successors = []
        for job_id, kv in zip(ids, kvs, strict=True):
            if kv is None:
                continue  # admitted or cancelled between the two reads
            job = decode_job(kv.value) if len(kv.value) <= JOB_BYTES_MAX else None
            if job is None or tuple(sorted(job.limits)) != line.permit.limits:
                break
            successors.append(_Successor(job_id, kv, job))
        return successors

    def _build_conditions(self, line: _Line, queue: str, first: bytes) -> list[Compare]:
        """Return the conditions under which slots may be passed on within a queue.

        The permit holds, the queue is open, and no job waits before the key `first` or in another
        queue.
        """
        after_queue = ops.prefix_end(line.waiting + f"{queue}:".encode())
        is_limited = queue_limit(queue) in line.permit.limits
        return [
            ops.modified(line.kv.key, "==", line.kv.mod_revision),
            *line.permit.conditions,
            *still_unlimited(self._places, queue, queue_limited=is_limited),
            ops.missing(self._places.queue(queue).shut, prefix=True),
            _require_empty_range(line.waiting, first),
            _require_empty_range(after_queue, ops.prefix_end(line.waiting)),
        ]

    def _build_handover_txn(
        self, line: _Line, freed: list[FreedSlots], successors: list[_Successor]
    ) -> Txn:
        """Build the transaction that admits one successor for each job whose slots are freed."""
        first = line.waiting + successors[0].id.encode()
        last = line.waiting + successors[-1].id.encode()
        compare = self._build_conditions(line, freed[0].id.queue, first)
        newest_revision = max(successor.kv.mod_revision for successor in successors)
        # A job that has returned between the successors since the read must not be overtaken.
        compare.append(
            _with_range_end(ops.modified(first, "<", newest_revision + 1), ops.key_after(last))
        )
        admitted_prefixes = [self._places.admitted(name) for name in line.permit.limits]
        # Only a slot that is counted and really freed can be passed on without exceeding a limit.
        for freed_job in freed:
            compare += freed_job.conditions
            compare += (ops.exists(prefix + freed_job.id.encode()) for prefix in admitted_prefixes)
        admissions = [
            admit_if(self._places, successor.id, successor.kv, successor.job, ())
            for successor in successors
        ]
        compare += (*admission.compare for admission in admissions)
        return Txn(tuple(compare), tuple(*admission.ops for admission in admissions))


def _require_empty_range(start: bytes, end: bytes) -> Compare:
    return _with_range_end(ops.missing(start), end)


def _with_range_end(compare: Compare, end: bytes) -> Compare:
    return msgspec.structs.replace(compare, range_end=end)
