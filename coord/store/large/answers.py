"""Reads the large values of replies and events before they leave the store.

This is the last step, after limits and filters, so that only values that are sent are read.
"""

from msgspec.structs import replace

from coord.protocol.model import Event
from coord.protocol.requests import ClaimReply, DeleteReply, PutReply, RangeReply, Reply, TxnReply
from coord.store.large.values import load_value


def load_reply(reply: Reply) -> Reply:
    """Return a reply with all its values as bytes."""
    if type(reply) is RangeReply or type(reply) is ClaimReply:
        return replace(reply, kvs=tuple(map(load_value, reply.kvs)))
    if type(reply) is TxnReply:
        return replace(reply, replies=tuple(map(load_reply, reply.replies)))
    if type(reply) is DeleteReply and reply.prev_kvs:
        return replace(reply, prev_kvs=tuple(map(load_value, reply.prev_kvs)))
    if type(reply) is PutReply and reply.prev_kv is not None:
        return replace(reply, prev_kv=load_value(reply.prev_kv))
    return reply


def load_event(event: Event) -> Event:
    """Return an event with its values as bytes."""
    before = event.prev_kv
    if type(event.kv.value) is bytes and (before is None or type(before.value) is bytes):
        return event
    return replace(event, kv=load_value(event.kv), prev_kv=before and load_value(before))
