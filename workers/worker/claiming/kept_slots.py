"""Keeps the slot of a job under a limit for its successor, if that outranks the other work.

The successor becomes ready some milliseconds after the slot is free. A long job of a lower rank
would have taken it by then, and so one would run between each two urgent jobs.
"""

import asyncio
from collections.abc import Callable, Coroutine

from coord.client import ops
from coord.errors import MaybeDone, Unavailable
from coord.process.event_log import EventLog
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.waits import until_gone
from coord.workers.jobs.keys import Places
from coord.workers.worker.claiming.claimer import JobClaimer
from coord.workers.worker.held_job import HeldJob

KEEP_S = 0.5  # the steward may be away, or give the limit to another job

log = EventLog("workers")


class KeptSlots:
    """The slots that one session keeps; `count` is their number."""

    def __init__(
        self,
        client: KeyStore,
        places: Places,
        claimer: JobClaimer,
        spawn: Callable[[Coroutine[object, object, None]], None],
        on_freed: Callable[[], None],
    ) -> None:
        self.count = 0
        self._client = client
        self._places = places
        self._claimer = claimer
        self._spawn = spawn
        self._on_freed = on_freed
        self._other_rank: tuple[int, str] | None = None

    def on_long_job(self, held: HeldJob) -> None:
        """Note that the worker has claimed a long job, so that more like it may wait."""
        if not held.job.limits or self._other_rank is None:
            self._other_rank = self._claimer.rank(held.id)
        else:
            self._other_rank = max(self._other_rank, self._claimer.rank(held.id))

    def on_ended(self, held: HeldJob) -> None:
        """Reserve a limited job's slot if it outranks other work; call before settling the job."""
        is_urgent = self._other_rank and self._claimer.rank(held.id) < self._other_rank
        if is_urgent and not held.job.metered:  # under a rate, the successor waits for a token
            self.count += 1
            self._spawn(self._hold_for_successor(held))

    async def _hold_for_successor(self, held: HeldJob) -> None:
        """Hold a slot until the job's successor is admitted, for at most KEEP_S."""
        queue_prefix = f"{held.id.queue}:".encode()
        prefixes = [self._places.waiting(limit) + queue_prefix for limit in held.job.limits]
        ready_prefix = self._places.queue(held.id.queue).ready
        # The job's outcome may be committed before this read, so the successor may already be
        # ready.
        prefixes.append(ready_prefix + held.id.item[:1].encode())
        try:
            async with asyncio.timeout(KEEP_S):
                reads = [
                    ops.get(prefix, prefix=True, limit=1, keys_only=True) for prefix in prefixes
                ]
                reply = await self._client.txn(success=reads)
                *waiting_kvs, admitted_kv = map(only, reply.replies)
                # The successor waits for all limits that it shares, so any waiting list shows it.
                if not admitted_kv and (kv := next(filter(None, waiting_kvs), None)):
                    await until_gone(self._client, kv.key, kv.create_revision, reply.revision)
        except (TimeoutError, Unavailable, MaybeDone) as error:
            log.debug("a reserved slot was not used", job=held.id, why=repr(error))
        finally:
            self.count -= 1
        self._on_freed()
