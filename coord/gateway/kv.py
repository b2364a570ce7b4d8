"""The service KV: keys read, written, deleted, compared, and history compacted."""

from coord.errors import CoordError, ErrorCode
from coord.gateway import txn
from coord.gateway.caller import Caller
from coord.gateway.messages import Message, etcdserverpb
from coord.gateway.ranges import read_all

_Put = etcdserverpb.PutResponse
_Delete = etcdserverpb.DeleteRangeResponse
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
