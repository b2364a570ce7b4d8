"""Sends a transaction that may change the index of errors, also for users who may not write it.

A role that was written by hand need not cover the index. Its changes of jobs then leave the index
behind, as those of older versions do, until `error_groups` repairs it. Nor need it cover the
event log, until somebody subscribes to events, or the outcomes of runs, which are then read from
their jobs.
"""

import logging
from collections.abc import Sequence

from coord.errors import ErrorCode, Refused
from coord.protocol.requests import Compare, DeleteRange, Put, Txn, TxnOp, TxnReply
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.keys import KeyLayout

log = logging.getLogger("coord.workers")


async def send(
    client: KeyStore,
    places: KeyLayout,
    compare: Sequence[Compare],
    steps: Sequence[TxnOp],
    otherwise: Sequence[TxnOp] = (),
) -> TxnReply:
    """Send steps under conditions; the replies keep the positions of the steps."""
    while True:
        try:
            return await client.txn(compare, steps, otherwise)
        except Refused as error:
            if error.code is not ErrorCode.PERMISSION_DENIED:
                raise
            fewer = await _reduced(client, places, tuple(steps))
            if fewer == tuple(steps):
                raise
            steps = fewer


async def _reduced(
    client: KeyStore, places: KeyLayout, steps: tuple[TxnOp, ...]
) -> tuple[TxnOp, ...]:
    """Return the steps without events that nobody wants, or else the index, or else outcomes."""
    unlogged = _without(places.subscriptions, steps)
    if unlogged != steps and not await _has_subscriptions(client, places):
        return unlogged
    unindexed = _without(places.errors, steps)
    return unindexed if unindexed != steps else _without_outcomes(places, steps)


def _without_outcomes(places: KeyLayout, steps: Sequence[TxnOp]) -> tuple[TxnOp, ...]:
    def replaced(step: TxnOp) -> TxnOp:
        if not isinstance(step, Txn):
            return step
        if any(each.key.startswith(places.firings("").removesuffix(b"/")) for each in step.compare):
            return Txn()
        success, failure = (tuple(map(replaced, each)) for each in (step.success, step.failure))
        return Txn(step.compare, success, failure)

    return tuple(map(replaced, steps))


async def _has_subscriptions(client: KeyStore, places: KeyLayout) -> bool:
    try:
        return (await client.get(places.subscriptions, prefix=True, count_only=True)).count > 0
    except Refused as error:
        if error.code is not ErrorCode.PERMISSION_DENIED:
            raise
        log.warning("no event handler is told of this ending: %s", error)
        return False


def _without(prefix: bytes, steps: Sequence[TxnOp]) -> tuple[TxnOp, ...]:
    """Replace the writes under a prefix, and what depends on its keys, by empty transactions."""

    def replaced(step: TxnOp) -> TxnOp:
        if isinstance(step, Txn):
            if any(each.key.startswith(prefix) for each in step.compare):
                return Txn()
            return Txn(step.compare, _without(prefix, step.success), _without(prefix, step.failure))
        is_under = isinstance(step, Put | DeleteRange) and step.key.startswith(prefix)
        return Txn() if is_under else step

    return tuple(map(replaced, steps))
