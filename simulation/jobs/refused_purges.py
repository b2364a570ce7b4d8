"""Records the jobs that a purge removes after a full store has refused one of its requests.

Only those may go without a record.
"""

from collections.abc import Awaitable, Sequence
from copy import copy
from typing import cast

from attrs import define, evolve

from coord.errors import CoordError, ErrorCode
from coord.protocol.requests import Compare, Txn, TxnOp, TxnReply
from coord.recipes.parts.expiry import ExpiryLeases
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.store import JobStore
from simulation.recipes.actor import Actor


@define
class _Spy:
    """Stands in for the client and the leases of one purge, as either can be refused."""

    _actor: Actor
    _leases: ExpiryLeases
    _was_refused: bool = False

    def __getattr__(self, name: str) -> object:
        client = self._actor.client
        return getattr(client if hasattr(client, name) else self._leases, name)

    async def lease_for(self, kept_ms: int) -> int:
        return await self._observed(self._leases.lease_for(kept_ms))

    async def txn(
        self,
        compare: Sequence[Compare] = (),
        success: Sequence[TxnOp] = (),
        failure: Sequence[TxnOp] = (),
    ) -> TxnReply:
        if self._was_refused:
            keys = (
                compare.key for step in success if isinstance(step, Txn) for compare in step.compare
            )
            self._actor.journal.refused_purges.update(keys)
        return await self._observed(self._actor.client.txn(compare, success, failure))

    async def _observed[T](self, request: Awaitable[T]) -> T:
        try:
            return await request
        except CoordError as error:
            if error.code is ErrorCode.NO_SPACE:
                self._was_refused = True
                self._actor.count("purges refused for lack of space")
            raise


def for_purging(store: JobStore, actor: Actor) -> JobStore:
    """Return a store for one purge, which writes such jobs into the journal."""
    spy = _Spy(actor, store.job_space.leases)
    recording = copy(store)
    recording.job_space = evolve(
        store.job_space, client=cast(JobClient, spy), leases=cast(ExpiryLeases, spy)
    )
    return recording
