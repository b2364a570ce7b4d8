"""The service KV: keys read, written, deleted, compared, and history compacted.

Differences from etcd:

- A transaction that deletes with `--from-key` and puts a later key is refused as a duplicate key.
  etcd 3.4 does not notice.
- A transaction with several errors reports the first operation that fails, as etcd 3.6 does.
- A transaction that reads a negative revision reads the newest, as outside a transaction.
- A serializable read sees every write that the same gateway process has acknowledged, because the
  gateway repeats a stale read as a linearizable one. If no majority answers within 0.5 s, it
  returns its member's state.
"""

from coord.aio import Client
from coord.client import large_reads
from coord.errors import CoordError, ErrorCode, Refused, Unavailable
from coord.gateway.caller import Caller
from coord.gateway.messages import Message, etcdserverpb
from coord.gateway.rpc import txn
from coord.gateway.rpc.txn import range_of
from coord.protocol.requests import Range, RangeReply

CATCH_UP_MS = 500.0  # a member without a majority must still answer serializable reads

_Put = etcdserverpb.PutResponse
_Compaction = etcdserverpb.CompactionResponse


class KV:
    """Forwards each request with the client, which combines concurrent ones."""

    async def range(self, request: Message, caller: Caller) -> Message:
        """Read a key or a range."""
        txn.check_range(request)
        reply = await read_all(request, caller.client, caller.member.revision)
        return txn.range_response(reply, caller.member.header(reply.revision))

    async def put(self, request: Message, caller: Caller) -> Message:
        """Write one key."""
        txn.check_put(request)
        reply = await caller.client.put(
            request.key,
            request.value,
            lease=txn.lease_of(request.lease),
            prev_kv=request.prev_kv,
            ignore_value=request.ignore_value,
            ignore_lease=request.ignore_lease,
        )
        header = caller.member.header(reply.revision)
        if reply.prev_kv is None:
            return _Put(header=header)
        return _Put(header=header, prev_kv=txn.key_value(reply.prev_kv))

    async def delete_range(self, request: Message, caller: Caller) -> Message:
        """Delete a key or a range."""
        txn.check_delete(request)
        reply = await caller.client.delete(
            request.key, range_end=request.range_end, prev_kv=request.prev_kv
        )
        return txn.delete_response(reply, caller.member.header(reply.revision))

    async def txn(self, request: Message, caller: Caller) -> Message:
        """Run a transaction."""
        txn.check(request)
        compares, success, failure = txn.parts_of(request)
        reply = await caller.client.txn(compares, success, failure)
        return txn.txn_response(reply, caller.member.header(reply.revision), request)

    async def compact(self, request: Message, caller: Caller) -> Message:
        """Delete the history before a revision."""
        try:
            reply = await caller.client.compact(max(request.revision, 0))
        except CoordError as error:
            if error.code is not ErrorCode.COMPACTED or request.revision != 0:
                raise
            # In etcd, this succeeds as long as nothing was compacted: the first revision is there.
            first = await caller.client.get(b"\0", revision=1, count_only=True)
            return _Compaction(header=caller.member.header(first.revision))
        return _Compaction(header=caller.member.header(reply.revision))


async def read_all(request: Message, client: Client, seen: int = 0) -> RangeReply:
    """Return what a read found, all of one revision.

    Args:
        request: the read.
        client: sends it.
        seen: the newest revision that this endpoint has answered. The member that serves a
            serializable read may not have applied it yet, which cannot happen in etcd.
    """

    async def ask(wanted: Range) -> RangeReply:
        options = large_reads.options(wanted)
        if not request.serializable:
            return await client.get(wanted.key, **options)
        try:
            reply = await client.get(wanted.key, serializable=True, **options)
        except Refused as error:
            if error.code is not ErrorCode.FUTURE_REVISION or wanted.revision > seen:
                raise
            return await client.get(wanted.key, **options)
        if reply.revision >= seen:
            return reply
        try:
            return await client.get(wanted.key, timeout=CATCH_UP_MS / 1000, **options)
        except Unavailable:
            return reply

    return await large_reads.read_async(ask, large_reads.request_range(range_of(request)))
