"""Records that jobs have expired, so that `coord doctor` knows after their outcomes are gone.

Each queue has a count, and each expired run of a schedule has a key. A transaction may put a key
only once, so the records are written after the outcomes. A process that is killed in between loses
them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from attrs import evolve, frozen

from coord.client import ops
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fields.headers import SCHEDULE_RULE
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn
from coord.workers.jobs.run_info import run_of

WRITTEN_AT_ONCE = 100
_REQUEST_MS = 60_000  # a run that was requested sooner after its time is one for "now"

Commit = Callable[[Sequence[PendingTxn]], Awaitable[list[bool]]]


@frozen
class Expired:
    """How many jobs of a queue have expired, with the time and the function of the last."""

    count: int = 0
    unix_ms: int = 0
    name: str = ""

    @classmethod
    def decode(cls, value: bytes) -> Expired:
        """Decode a stored count; an unreadable value gives a count of 0."""
        match value.decode(errors="replace").split(" ", 2):
            case [count, unix_ms, name] if count.isdecimal() and unix_ms.isdecimal():
                return cls(int(count), int(unix_ms), name)
        return cls()

    def encode(self) -> bytes:
        """Return the value to store."""
        return f"{self.count} {self.unix_ms} {self.name}".encode()

    def __add__(self, other: Expired) -> Expired:
        latest = other if other.unix_ms >= self.unix_ms else self
        return evolve(latest, count=self.count + other.count)


class Expiries:
    """The expiries that are not yet stored."""

    def __init__(self) -> None:
        self._expired_runs: set[tuple[str, int]] = set()
        self._queues: dict[str, Expired] = {}
        self._write_lock = asyncio.Lock()  # concurrent writes would each store the same counts

    def add(self, queue: str, job: Job, unix_ms: int) -> None:
        """Buffer the expiry of a job, unless it belongs to a pipeline or a durable function."""
        if job.is_staged or job.has_parent:
            return
        if SCHEDULE_RULE in job.headers and (run := run_of(job)) and run.schedule:
            if run.cause != "run" or job.created_unix_ms - run.due_unix_ms > _REQUEST_MS:
                self._expired_runs.add((run.schedule, run.due_unix_ms))
        else:
            self._queues[queue] = self._queues.get(queue, Expired()) + Expired(1, unix_ms, job.name)

    async def write(self, client: KeyStore, places: Places, make: Commit) -> None:
        """Store all buffered expiries.

        `make` commits transactions, and returns for each whether its conditions held. After an
        error, the rest stays buffered for the next call, so a transaction with an unknown result
        may count twice.
        """
        async with self._write_lock:
            await self._write_buffered(client, places, make)

    async def _write_buffered(self, client: KeyStore, places: Places, make: Commit) -> None:
        while runs := sorted(self._expired_runs)[:WRITTEN_AT_ONCE]:
            await make([PendingTxn((), (ops.put(places.expired_due(*run)),)) for run in runs])
            self._expired_runs.difference_update(runs)
        while batch := [*self._queues.items()][:WRITTEN_AT_ONCE]:
            keys = [places.last_expiries + queue.encode() for queue, _ in batch]
            txns = []
            for key, (_, increment), kv in zip(
                keys, batch, await read_keys(client, keys), strict=True
            ):
                total = Expired.decode(kv.value) + increment if kv else increment
                # If another process updates the count first, the loop reads it again.
                unchanged = ops.modified(key, "==", kv.mod_revision if kv else 0)
                txns.append(PendingTxn((unchanged,), (ops.put(key, total.encode()),)))
            for (queue, increment), is_committed in zip(batch, await make(txns), strict=True):
                if not is_committed:
                    continue
                buffered = self._queues.pop(queue)
                if buffered.count > increment.count:  # more jobs expired during the write
                    self._queues[queue] = evolve(buffered, count=buffered.count - increment.count)
