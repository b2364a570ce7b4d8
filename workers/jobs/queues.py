"""Queues as a whole: their names, number of jobs, limits, and why they are closed."""

from attrs import frozen

from coord.client import ops
from coord.client.reserve import using_reserve
from coord.errors import ErrorCode, Refused
from coord.protocol.requests import TxnOp
from coord.recipes.parts.interfaces import only
from coord.workers.interfaces import user_of
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.names import check_name
from coord.workers.jobs.queue_names import permitted_queues, stored_queues
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State

PAUSE = b"pause"


@frozen
class QueueView:
    """One queue at one revision.

    Attributes:
        name: its name.
        counts: number of jobs by state; see `JobStore.counts`.
        shut: why the queue is closed, with the given reasons, such as {"pause": "deploy"}; {} if it
            is open.
        limit: the name of the limit it is under; "" if none.
        oldest_item: the item that is claimed next; "" if no job is ready.
        revision: the revision at which all this was read.
        paused_by: the user who paused it; "" if unknown.
    """

    name: str
    counts: dict[State, int]
    shut: dict[str, str]
    limit: str
    oldest_item: str
    revision: int
    paused_by: str = ""


async def queues(site: Site) -> list[str]:
    """Return the names of all queues that have any data, or of those that the user's roles name."""
    try:
        return await stored_queues(site.client, site.places)
    except Refused as error:
        if error.code is ErrorCode.PERMISSION_DENIED and (
            own := await permitted_queues(site.client, site.places)
        ):
            return own
        raise


async def view(site: Site, queue: str) -> QueueView:
    """Return one queue as it is now."""
    at = site.places.queue(check_name("queue", queue))
    counted = (at.ready, at.held, at.later, at.parked, at.dead, at.done)
    reads: list[TxnOp] = [ops.get(place, prefix=True, count_only=True) for place in counted]
    reads += [
        ops.get(at.shut, prefix=True),
        ops.get(at.limit),
        ops.get(at.pauser),
        ops.get(at.ready, prefix=True, limit=1, keys_only=True),
    ]
    reply = await site.client.txn(success=reads)
    *answers, shut, limit, pauser, first = range_replies(reply)
    ready, held, later, parked, dead, done = (answer.count for answer in answers)
    named, user, oldest = only(limit), only(pauser), only(first)
    return QueueView(
        name=queue,
        counts={
            State.READY: ready,
            State.HELD: held,
            State.LATER: later,
            State.PARKED: parked,
            State.DEAD: dead,
            State.DONE: done - dead,  # dead jobs have an ending, too
        },
        shut={_text(kv.key.removeprefix(at.shut)): _text(kv.value) for kv in shut.kvs},
        limit=_text(named.value) if named else "",
        oldest_item=oldest.key.removeprefix(at.ready).decode() if oldest else "",
        revision=reply.revision,
        paused_by=_text(user.value) if user else "",
    )


async def pause(site: Site, queue: str, reason: str) -> None:
    """Pause a queue; see `JobStore.pause`."""
    at = site.places.queue(check_name("queue", queue))
    user = await user_of(site.client)
    noted = ops.put(at.pauser, user) if user else ops.delete(at.pauser)
    with using_reserve():
        await site.client.txn(success=[ops.put(at.shut + PAUSE, reason), noted])


async def resume(site: Site, queue: str) -> bool:
    """Resume a queue; return whether it was paused."""
    at = site.places.queue(check_name("queue", queue))
    key = at.shut + PAUSE
    reply = await site.client.txn([ops.exists(key)], [ops.delete(key), ops.delete(at.pauser)])
    return reply.succeeded


def _text(value: bytes) -> str:
    return value.decode(errors="replace")
