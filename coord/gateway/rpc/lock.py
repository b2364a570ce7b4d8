"""The service Lock: the server waits for a lock on behalf of its client."""

from coord.gateway.caller import Caller
from coord.gateway.faults import Code, Fault
from coord.gateway.messages import Message, v3lockpb
from coord.gateway.rpc import line

_Lock = v3lockpb.LockResponse
_Unlock = v3lockpb.UnlockResponse


class Lock:
    """A lock is a line of keys; the first one holds it."""

    async def lock(self, request: Message, caller: Caller) -> Message:
        """Wait for the lock; return its key, which exists as long as the lock is held."""
        client = caller.client
        async with line.joined(client, request.name, request.lease) as place:
            with caller.waiting():
                await line.wait_for_turn(client, request.name, place)
            held = await client.get(place.key)
            if not held.kvs:
                raise Fault(Code.UNKNOWN, "mutex: session is expired")
        return _Lock(header=caller.member.header(held.revision), key=place.key)

    async def unlock(self, request: Message, caller: Caller) -> Message:
        """Let go."""
        reply = await caller.client.delete(request.key)
        return _Unlock(header=caller.member.header(reply.revision))
