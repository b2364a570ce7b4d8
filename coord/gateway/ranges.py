"""Reads of any size: the cluster's limit of an answer is not etcd's."""

from coord.aio import Client
from coord.client import large_reads
from coord.gateway.messages import Message
from coord.gateway.txn import range_of
from coord.protocol.requests import Range, RangeReply


async def read_all(request: Message, client: Client) -> RangeReply:
    """Return what a read found, all of one revision."""

    async def ask(wanted: Range) -> RangeReply:
        found = large_reads.options(wanted)
        return await client.get(wanted.key, serializable=request.serializable, **found)

    return await large_reads.read_async(ask, large_reads.whole(range_of(request)))
