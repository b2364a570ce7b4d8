"""Subscriptions: which events a handler gets, and the options of its jobs.

A subscription is stored once per event type, so that a transaction can ask with one condition
whether anybody wants its event. It has no lease: jobs can also end while no worker runs.
"""

from collections.abc import Iterable
from fnmatch import fnmatchcase

import msgspec

from coord.client import ops
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import DeleteReply, TxnOp
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fields.unknown_fields import decode_as
from coord.workers.jobs.job import Job
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.events import EventType, LifecycleEvent


class Subscription(msgspec.Struct, frozen=True):
    """The subscription of one handler.

    Attributes:
        types: the types of its events.
        names: shell patterns, one of which the name of an event must match.
        job: the job for an event, without its argument.
        parameter: the name of that argument.
        queue, priority: where to enqueue it.
    """

    types: tuple[str, ...]
    names: tuple[str, ...]
    job: Job
    parameter: str
    queue: str
    priority: int

    @property
    def handler(self) -> str:
        """The name of the job function."""
        return self.job.name

    def matches(self, event_type: EventType, name: str) -> bool:
        """Tell whether the handler gets events with this type and name."""
        return event_type in self.types and any(
            fnmatchcase(name, pattern) for pattern in self.names
        )

    def delivery(self, event: LifecycleEvent, now_unix_ms: int) -> NewJob:
        """Build the job that calls the handler with an event."""
        args = {self.parameter: msgspec.to_builtins(event)}
        job = msgspec.structs.replace(
            self.job, args=args, created_unix_ms=now_unix_ms, needs_hooks=True
        )
        return NewJob(self.queue, job, self.priority)


def event_types(patterns: Iterable[object]) -> tuple[str, ...]:
    """Return the sorted event types that match any of the shell patterns.

    Raises:
        Misuse: there is no pattern, or one matches no type.
    """
    all_types = [event_type.value for event_type in EventType]
    selected_types: set[str] = set()
    for pattern in tuple(patterns) or ("",):
        matching = [
            event_type
            for event_type in all_types
            if fnmatchcase(event_type, str(pattern).strip().lower())
        ]
        if not matching:
            detail = f"no event type {pattern!r:.100}; use '*' or any of {', '.join(all_types)}"
            raise Misuse(detail)
        selected_types.update(matching)
    return tuple(sorted(selected_types))


def subscribe_ops(places: Places, subscription: Subscription) -> list[TxnOp]:
    """Return the operations that store a subscription in place of its handler's earlier one."""
    value = msgspec.json.encode(subscription)
    return [
        ops.put(key, value) if event_type in subscription.types else ops.delete(key)
        for event_type, key in _build_subscription_keys(places, subscription.handler).items()
    ]


def unsubscribe_ops(places: Places, handler: str) -> list[TxnOp]:
    """Return the operations that delete the subscription of a handler."""
    return [ops.delete(key) for key in _build_subscription_keys(places, handler).values()]


async def unsubscribe(client: KeyStore, places: Places, handler: str) -> bool:
    """Delete the subscription of a handler; return whether it had one."""
    reply = await client.txn(success=unsubscribe_ops(places, handler))
    return any(isinstance(op_reply, DeleteReply) and op_reply.deleted for op_reply in reply.replies)


async def read_subscriptions(client: KeyStore, places: Places) -> dict[str, Subscription]:
    """Return all subscriptions by handler.

    Raises:
        Refused: a subscription cannot be decoded.
    """
    stored, _ = await read_all(client, places.subscriptions, prefix=True)
    subscriptions = {}
    for key in sorted(stored):
        if (subscription := decode_subscription(stored[key])) is None:
            raise Refused(
                f"the subscription at {key!r} cannot be decoded, so no handler receives events; "
                "start a worker that declares its handler, or use `coord subscription remove`",
                ErrorCode.MALFORMED,
            )
        subscriptions[subscription.handler] = subscription
    return subscriptions


def decode_subscription(kv: KeyValue) -> Subscription | None:
    """Return a stored subscription; None if it is unreadable."""
    return decode_as(kv.value, Subscription)


def _build_subscription_keys(places: Places, handler: str) -> dict[EventType, bytes]:
    return {
        event_type: places.subscriptions_to(event_type) + handler.encode()
        for event_type in EventType
    }
