"""Sends a transaction on jobs, without its optional parts if the user's role does not cover them.

A role that was written by hand need not cover the index of errors, which `error_groups` repairs;
the outcomes of runs, which are then read from their jobs; or the event log, while nobody subscribes
to events. An event that somebody may want is never left out: the transaction is refused instead.

A role for some queues logs events under its queue, and leaves its entries in the lines of order
keys for the steward to delete, as nothing in their keys tells whose they are.
"""

from collections.abc import Callable, Sequence

import msgspec

from coord.errors import ErrorCode, Refused
from coord.protocol.requests import Compare, DeleteRange, Put, Txn, TxnOp, TxnReply
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.job import JobId
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent


async def send(
    client: KeyStore,
    places: Places,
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


class _IfPermitted:
    """A class, because type checkers take a generator's context for one that swallows nothing."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        return isinstance(error, Refused) and error.code is ErrorCode.PERMISSION_DENIED


def if_permitted() -> _IfPermitted:
    """Skip the rest of a block of optional work once the user lacks a permission for it.

    Never for a protection, such as a quota or encryption: what cannot be checked is refused.
    """
    return _IfPermitted()


async def _reduced(client: KeyStore, places: Places, steps: tuple[TxnOp, ...]) -> tuple[TxnOp, ...]:
    """Return steps that need one permission less, or the same if all are needed."""
    if (fewer := await _reduced_events(client, places, steps)) != steps:
        return fewer
    unindexed = _rewritten(
        steps, lambda step: _tests(step, places.errors) or _writes(step, places.errors)
    )
    if unindexed != steps:
        return unindexed
    firings = places.firings("").removesuffix(b"/")
    if (fewer := _rewritten(steps, lambda step: _tests(step, firings))) != steps:
        return fewer
    if (fewer := _rewritten(steps, lambda step: _leaves_line(step, places))) != steps:
        return fewer
    # Roles that were written before these notes existed must still be able to retry.
    return _rewritten(steps, lambda step: _writes(step, places.restarts))


async def _reduced_events(
    client: KeyStore, places: Places, steps: tuple[TxnOp, ...]
) -> tuple[TxnOp, ...]:
    def is_event(step: TxnOp) -> bool:
        return _tests(step, places.subscriptions)

    if (unlogged := _rewritten(steps, is_event)) == steps:
        return steps
    found = None
    with if_permitted():
        found = await client.get(places.subscriptions, prefix=True, count_only=True)
    if found is None:
        return _rewritten(steps, is_event, _unconditional)  # the steward drops what nobody wants
    if not found.count:
        return unlogged
    return _rewritten(
        steps, lambda step: isinstance(step, Put) and step.key == places.events, _under_queue
    )


def _under_queue(put: TxnOp) -> Put:
    assert isinstance(put, Put)
    event = msgspec.json.decode(put.value, type=LifecycleEvent)
    if event.type is not EventType.JOB_CANCELLED:
        return put
    return msgspec.structs.replace(
        put, key=put.key + f"{JobId.parse(event.subject).queue}:".encode()
    )


def _leaves_line(step: TxnOp, places: Places) -> bool:
    return (
        isinstance(step, DeleteRange)
        and _writes(step, places.order_limits)
        and b"/line/" in step.key
    )


def _unconditional(event: TxnOp) -> Txn:
    assert isinstance(event, Txn)
    return Txn(success=event.failure)


def _tests(step: TxnOp, prefix: bytes) -> bool:
    return isinstance(step, Txn) and any(each.key.startswith(prefix) for each in step.compare)


def _writes(step: TxnOp, prefix: bytes) -> bool:
    return isinstance(step, Put | DeleteRange) and step.key.startswith(prefix)


def _rewritten(
    steps: Sequence[TxnOp],
    matches: Callable[[TxnOp], bool],
    replacement: Callable[[TxnOp], TxnOp] = lambda _: Txn(),
) -> tuple[TxnOp, ...]:
    """Replace the matching steps at any depth, by default with empty transactions."""

    def visit(step: TxnOp) -> TxnOp:
        if matches(step):
            return replacement(step)
        if isinstance(step, Txn):
            return Txn(
                step.compare, tuple(map(visit, step.success)), tuple(map(visit, step.failure))
            )
        return step

    return tuple(map(visit, steps))
