"""Queues as a whole: their names, number of jobs, limits, and why they are closed."""

from collections.abc import Container, Mapping, Sequence
from functools import partial

from attrs import frozen

from coord.client import ops
from coord.client.reserve import using_reserve
from coord.errors import ErrorCode, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Range, RangeReply, TxnOp
from coord.recipes.parts.key_counts import count_by_folder
from coord.workers.interfaces import user_of
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.keys import QueueKeys
from coord.workers.jobs.lookup import range_replies
from coord.workers.jobs.names import check_name
from coord.workers.jobs.queue_names import (
    permitted_queues,
    queue_of_key,
    served_queues,
    stored_queues,
)
from coord.workers.jobs.site import Site
from coord.workers.jobs.states import State

_QUEUES_PER_READ = 250  # each needs up to four operations of a transaction's 1,024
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
        suspended: how many of its jobs are durable functions that wait for a fix.
    """

    name: str
    counts: dict[State, int]
    shut: dict[str, str]
    limit: str
    oldest_item: str
    revision: int
    paused_by: str = ""
    suspended: int = 0


async def queues(site: Site) -> list[str]:
    """Return the names of all queues with data or a worker, or those that the user's roles name."""
    try:
        stored = await stored_queues(site.client, site.places)
    except Refused as error:
        return await _own_queues(site, error)
    return sorted({*stored, *await served_queues(site.client, site.places)})


async def view(site: Site, queue: str) -> QueueView:
    """Return one queue as it is now."""
    at = site.places.queue(check_name("queue", queue))
    counted = (at.ready, at.held, at.later, at.parked, at.dead, at.done, at.suspended)
    reads: list[TxnOp] = [ops.get(place, prefix=True, count_only=True) for place in counted]
    reply = await site.client.txn(success=[*reads, *_details(at).values()])
    answers = iter(range_replies(reply))
    counts = {place: next(answers).count for place in counted}
    return _view(queue, at, counts, dict(zip(_details(at), answers, strict=True)), reply.revision)


async def views(site: Site) -> list[QueueView]:
    """Return the views of all that `queues` names, in a few reads of different revisions."""
    try:
        counts = await count_by_folder(site.client, site.places.queues, depth=2)
    except Refused as error:
        return await with_each(await _own_queues(site, error), partial(view, site))
    stored = {queue_of_key(site.places, folder) for folder in counts}
    names = sorted(stored | await served_queues(site.client, site.places))
    found: list[QueueView] = []
    for first in range(0, len(names), _QUEUES_PER_READ):
        some = {name: site.places.queue(name) for name in names[first : first + _QUEUES_PER_READ]}
        reads = {
            place: read for at in some.values() for place, read in _details(at, counts).items()
        }
        reply = await site.client.txn(success=list(reads.values()))
        answers = dict(zip(reads, range_replies(reply), strict=True))
        found += [_view(name, at, counts, answers, reply.revision) for name, at in some.items()]
    return found


async def _own_queues(site: Site, refusal: Refused) -> list[str]:
    is_denied = refusal.code is ErrorCode.PERMISSION_DENIED
    if is_denied and (own := await permitted_queues(site.client, site.places)):
        return own
    raise refusal


def _details(at: QueueKeys, used: Container[bytes] | None = None) -> dict[bytes, Range]:
    """Return the reads for all but the counts, by place; with `used`, only of those places."""
    places = ((at.shut, True, 0), (at.limit, False, 0), (at.pauser, False, 0), (at.ready, True, 1))
    return {
        place: ops.get(place, prefix=is_folder, limit=limit, keys_only=place == at.ready)
        for place, is_folder, limit in places
        if used is None or place in used
    }


def _view(
    name: str,
    at: QueueKeys,
    counts: Mapping[bytes, int],
    details: Mapping[bytes, RangeReply],
    revision: int,
) -> QueueView:
    def kvs(place: bytes) -> Sequence[KeyValue]:
        return details[place].kvs if place in details else ()

    dead = counts.get(at.dead, 0)
    return QueueView(
        name=name,
        counts={
            State.READY: counts.get(at.ready, 0),
            State.HELD: counts.get(at.held, 0),
            State.LATER: counts.get(at.later, 0),
            State.PARKED: counts.get(at.parked, 0),
            State.DEAD: dead,
            State.DONE: max(0, counts.get(at.done, 0) - dead),  # dead jobs have an ending, too
        },
        shut={_text(kv.key.removeprefix(at.shut)): _text(kv.value) for kv in kvs(at.shut)},
        limit="".join(_text(kv.value) for kv in kvs(at.limit)),
        oldest_item="".join(kv.key.removeprefix(at.ready).decode() for kv in kvs(at.ready)),
        revision=revision,
        paused_by="".join(_text(kv.value) for kv in kvs(at.pauser)),
        suspended=counts.get(at.suspended, 0),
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
