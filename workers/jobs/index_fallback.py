"""Sends a transaction that may change the index of errors, also for users who may not write it.

A role that was written by hand need not cover the index. Its changes of jobs then leave the index
behind, as those of older versions do, until `error_groups` repairs it.
"""

from collections.abc import Sequence

from coord.errors import ErrorCode, Refused
from coord.protocol.requests import Compare, DeleteRange, Put, Txn, TxnOp, TxnReply
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.keys import Places


async def send(
    client: KeyStore,
    places: Places,
    compare: Sequence[Compare],
    steps: Sequence[TxnOp],
    otherwise: Sequence[TxnOp] = (),
) -> TxnReply:
    """Send steps under conditions; the replies keep the positions of the steps."""
    try:
        return await client.txn(compare, steps, otherwise)
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        unindexed = _without(places.errors, steps)
        if unindexed == tuple(steps):
            raise
    return await client.txn(compare, unindexed, otherwise)


def _without(prefix: bytes, steps: Sequence[TxnOp]) -> tuple[TxnOp, ...]:
    """Replace the writes under a prefix by empty transactions."""

    def replaced(step: TxnOp) -> TxnOp:
        if isinstance(step, Txn):
            return Txn(step.compare, _without(prefix, step.success), _without(prefix, step.failure))
        is_under = isinstance(step, Put | DeleteRange) and step.key.startswith(prefix)
        return Txn() if is_under else step

    return tuple(map(replaced, steps))
