"""A worker controlled by a test: it claims and ends jobs when told to."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import msgspec
from attrs import frozen

from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import ClaimReply, TxnOp
from coord.recipes.parts.timer import Timer
from coord.workers.gates.released import read_access
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import Attempt, Job, JobId, JobOutcome, decode_job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.transitions import PendingTxn, end_held, unchanged_since
from coord.workers.jobs.states import State
from coord.workers.limits.handover import FreedSlots, Handover
from coord.workers.worker.running.job_requests import Requests

LEASE_MS = 60_000
_NOTHING = msgspec.Raw(b"null")


@frozen
class Held:
    """A claimed job."""

    id: JobId
    kv: KeyValue
    job: Job


class HandWorker:
    """Claims jobs under `lease`, and never runs them."""

    def __init__(
        self,
        client: JobClient,
        lease: int,
        places: Places | None = None,
        name: str = "w",
        handover: Handover | None = None,
    ) -> None:
        self._handover = handover
        self._client = client
        self._lease = lease
        self._places = places or Places()
        self._name = name

    async def take(self, queue: str = "default", limit: int = 1000) -> list[Held]:
        """Claim ready jobs; from a closed queue, only those that a gate has released."""
        queue_keys = self._places.queue(queue)
        claim = ops.claim(queue_keys.ready, queue_keys.held_by(self._name), self._lease, limit)
        reply = await self._client.txn([ops.missing(queue_keys.shut, prefix=True)], [claim])
        if not reply.succeeded:
            access = await read_access(self._client, self._places, queue)
            claims = [
                ops.claim(kv.key, claim.target + kv.key.removeprefix(queue_keys.ready), self._lease)
                for kv in (await self._client.get(queue_keys.ready, prefix=True)).kvs
                if access.lets_start(kv, decode_job(kv.value) or Job(""))
            ]
            guard = unchanged_since(queue_keys.shut, access.revision)
            reply = await self._client.txn([guard], claims[:limit])
        held = []
        for kv in (*op_reply.kvs for op_reply in reply.replies if isinstance(op_reply, ClaimReply)):
            job = decode_job(kv.value)
            assert job is not None
            held.append(Held(JobId(queue, kv.key.rpartition(b"/")[2].decode()), kv, job))
        return held

    async def complete(self, held: Held, result: object = None, *more: TxnOp) -> bool:
        """Store a result; return False if the claim has ended."""
        raw = msgspec.Raw(msgspec.json.encode(result))
        return await self.end(held, State.DONE, result=raw, more=more)

    async def complete_all(self, jobs: Sequence[Held]) -> bool:
        """End jobs in one transaction; return whether that passed limit slots to other jobs."""
        assert self._handover is not None, "see `passing_slots`"
        txns = [self._outcome_txn(held, State.DONE) for held in jobs]
        freed = [
            FreedSlots(claimed.id, claimed.job, txn.compare)
            for claimed, txn in zip(jobs, txns, strict=True)
        ]
        handover = await self._handover.prepare_handover(freed, {held.id for held in jobs})
        reply = await self._client.txn(success=[*(txn.nested() for txn in txns), *handover.steps])
        return handover.process_replies(reply.replies)

    async def bury(self, held: Held, cause: str = "broken") -> bool:
        """End a job as dead; return False if the claim has ended."""
        return await self.end(held, State.DEAD, cause=cause)

    async def end(
        self,
        held: Held,
        state: State,
        *,
        result: msgspec.Raw = _NOTHING,
        cause: str = "",
        more: tuple[TxnOp, ...] = (),
    ) -> bool:
        """End a job in any state; return False if the claim has ended."""
        txn = self._outcome_txn(held, state, result, cause)
        return (await self._client.txn(txn.compare, (*txn.ops, *more))).succeeded

    def _outcome_txn(
        self, held: Held, state: State, result: msgspec.Raw = _NOTHING, cause: str = ""
    ) -> PendingTxn:
        attempt = held.job.tries + held.kv.claims
        job = held.job
        if state is State.DEAD:
            job = job.with_attempt(Attempt(attempt, cause, self._name))
        outcome = JobOutcome(
            state, job.name, held.kv.create_revision, attempt, self._name, result,
            cause=cause, history=held.job.history,
        )  # fmt: skip
        return end_held(self._places, held.id, job, self._name, outcome)

    async def is_asked_to_end(self, held: Held) -> bool:
        """Return whether the cancellation of a job was requested."""
        return bool((await self._client.get(self._places.cancel(held.id))).kvs)


@asynccontextmanager
async def passing_slots(
    client: JobClient, timer: Timer, name: str = "w"
) -> AsyncIterator[HandWorker]:
    """Yield a worker that follows the steward's permits, as `complete_all` requires."""
    places = Places()
    lease = (await client.grant(ttl=LEASE_MS / 1000)).lease
    async with Requests(client, places.permits) as permits:
        following = asyncio.create_task(permits.run())
        try:
            handover = Handover(client, places, timer, permits.requests)
            yield HandWorker(client, lease, places, name, handover)
        finally:
            following.cancel()
            await asyncio.wait([following])
