"""Reads of any size: the cluster's limit of an answer is not etcd's."""

from coord.aio import Client
from coord.client import large_reads
from coord.errors import ErrorCode, Refused, Unavailable
from coord.gateway.messages import Message
from coord.gateway.txn import range_of
from coord.protocol.requests import Range, RangeReply

CATCH_UP_MS = 500.0  # a member without a majority must still answer serializable reads


async def read_all(request: Message, client: Client, seen: int = 0) -> RangeReply:
    """Return what a read found, all of one revision.

    Args:
        request: the read.
        client: sends it.
        seen: the newest revision that this endpoint has answered. The member that serves a
            serializable read may not have applied it yet, which cannot happen in etcd.
    """

    async def ask(wanted: Range) -> RangeReply:
        found = large_reads.options(wanted)
        if not request.serializable:
            return await client.get(wanted.key, **found)
        try:
            reply = await client.get(wanted.key, serializable=True, **found)
        except Refused as error:
            if error.code is not ErrorCode.FUTURE_REVISION or wanted.revision > seen:
                raise
            return await client.get(wanted.key, **found)
        if reply.revision >= seen:
            return reply
        try:
            return await client.get(wanted.key, timeout_ms=CATCH_UP_MS, **found)
        except Unavailable:
            return reply

    return await large_reads.read_async(ask, large_reads.whole(range_of(request)))
