"""Removes the jobs of one state from a queue: waiting ones are cancelled, ended ones deleted.

Each transaction handles many jobs, each in a nested transaction with its own conditions: a job that
has changed its state meanwhile is skipped.
"""

from collections.abc import Sequence

from coord.client import ops
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.requests import TxnOp, TxnReply
from coord.recipes.errors import Contended
from coord.workers.model.functions import wanted_by
from coord.workers.model.states import Move, State
from coord.workers.steps.held import tell_no_more
from coord.workers.store.cancelling import WAITING, cancelled
from coord.workers.store.finding import Found
from coord.workers.store.listing import every_job
from coord.workers.store.site import TRIES_MAX, Site

CHUNK_JOBS = 64  # per transaction; each job needs about ten operations
REASON = "purged"


async def purge(site: Site, queue: str, state: State) -> int:
    """Remove the jobs of one state from a queue; see `JobStore.purge`."""
    if state is State.HELD:
        detail = "cancel running jobs instead"
        raise Misuse(f"nothing is purged from {state.value!r}: {detail}", ErrorCode.INVALID_OPTION)
    chunk: list[Found] = []
    gone = 0
    kinds: set[str] = set()
    async for found in every_job(site, queue, state):
        chunk.append(found)
        if state is State.PARKED and found.job is not None:
            kinds.add(wanted_by(found.job).kind)
        if len(chunk) == CHUNK_JOBS:
            gone += await drop(site, chunk)
            chunk = []
    gone += await drop(site, chunk) if chunk else 0
    for kind in sorted(kinds):
        move = tell_no_more(site.places.queue(queue), kind)
        await site.client.txn(move.compare, move.ops)
    return gone


async def drop(site: Site, chunk: Sequence[Found]) -> int:
    """Remove at most 64 jobs as `purge` does; return how many were removed."""
    for _ in range(TRIES_MAX):
        try:
            return await _drop_at_once(site, chunk)
        except Refused as error:
            # The lease for endings has expired, such as after this machine was suspended; nothing
            # was done.
            if error.code is not ErrorCode.LEASE_NOT_FOUND:
                raise
            site.leases.forget()
    raise Contended


async def _drop_at_once(site: Site, chunk: Sequence[Found]) -> int:
    steps: list[TxnOp] = [(await _dropping(site, found)).nested() for found in chunk]
    reply = await site.client.txn(success=steps)
    return sum(isinstance(each, TxnReply) and each.succeeded for each in reply.replies)


async def _dropping(site: Site, found: Found) -> Move:
    if found.state in WAITING and found.job is not None:
        return await cancelled(site, found, REASON)
    at, item = site.places.queue(found.id.queue), found.id.item.encode()
    unchanged = ops.modified(found.kv.key, "==", found.kv.mod_revision)
    keys = [found.kv.key]
    if found.state is State.DEAD:
        keys.append(at.done + item)
        if found.job is not None and found.job.group and not found.job.is_staged:
            keys.append(site.places.group_ended(found.job.group) + str(found.id).encode())
    return Move((unchanged,), tuple(ops.delete(key) for key in keys))
