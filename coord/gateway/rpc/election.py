"""The service Election: the server campaigns on behalf of its client."""

from collections.abc import AsyncIterator

from coord import ops
from coord.gateway.caller import Caller
from coord.gateway.faults import Code, Fault
from coord.gateway.messages import Message, v3electionpb
from coord.gateway.rpc import line
from coord.gateway.rpc.txn import key_value
from coord.protocol.model import EventKind, KeyValue

_LeaderKey = v3electionpb.LeaderKey
_Campaign = v3electionpb.CampaignResponse
_Proclaim = v3electionpb.ProclaimResponse
_Leader = v3electionpb.LeaderResponse
_Resign = v3electionpb.ResignResponse

_NOT_LEADER = "election: not leader"


class Election:
    """An election is a line of keys; the first one is the leader."""

    async def campaign(self, request: Message, caller: Caller) -> Message:
        """Return once elected."""
        client = caller.client
        async with line.joined(client, request.name, request.lease, request.value) as place:
            if place.value != request.value:
                await self._write(place.key, place.created, request.value, place.lease, caller)
            with caller.waiting():
                await line.wait_for_turn(client, request.name, place)
        leader = _LeaderKey(name=request.name, key=place.key, rev=place.created, lease=place.lease)
        return _Campaign(header=caller.member.header(place.revision), leader=leader)

    async def proclaim(self, request: Message, caller: Caller) -> Message:
        """Change the proclaimed value of the leader."""
        leader = _given(request)
        revision = await self._write(leader.key, leader.rev, request.value, leader.lease, caller)
        return _Proclaim(header=caller.member.header(revision))

    async def _write(
        self, key: bytes, created: int, value: bytes, lease: int, caller: Caller
    ) -> int:
        still_there = ops.created(key, "==", created)
        reply = await caller.client.txn([still_there], [ops.put(key, value, lease=lease)])
        if not reply.succeeded:
            raise Fault(Code.UNKNOWN, _NOT_LEADER)
        return reply.revision

    async def leader(self, request: Message, caller: Caller) -> Message:
        """Return the leader and its value."""
        kv, revision = await line.first(caller.client, request.name)
        if kv is None:
            raise Fault(Code.UNKNOWN, "election: no leader")
        return _Leader(header=caller.member.header(revision), kv=key_value(kv))

    async def observe(self, request: Message, caller: Caller) -> AsyncIterator[Message]:
        """Return the values of leaders, starting with the current one."""
        client = caller.client
        while True:
            kv, revision = await line.first(client, request.name)
            if kv is None:
                await self._somebody(request.name, revision, caller)
                continue
            yield _Leader(header=caller.member.header(revision), kv=key_value(kv))
            async for proclaimed in self._proclamations(kv, revision, caller):
                yield proclaimed

    async def _somebody(self, name: bytes, revision: int, caller: Caller) -> None:
        """Wait until a line is no longer empty."""
        prefix = line.prefix_of(name)
        start = revision + 1
        watch = caller.client.watch(prefix, prefix=True, start_revision=start, no_delete=True)
        async with watch:
            await watch.take()

    async def _proclamations(
        self, leader: KeyValue, revision: int, caller: Caller
    ) -> AsyncIterator[Message]:
        """Yield the values of a leader until its leadership ends."""
        async with caller.client.watch(leader.key, start_revision=revision + 1) as watch:
            async for batch in watch:
                for event in batch.events:
                    if event.kind is EventKind.DELETE:
                        return
                    header = caller.member.header(event.kv.mod_revision)
                    yield _Leader(header=header, kv=key_value(event.kv))

    async def resign(self, request: Message, caller: Caller) -> Message:
        """Resign; no effect if already resigned."""
        leader = _given(request)
        still_there = ops.created(leader.key, "==", leader.rev)
        reply = await caller.client.txn([still_there], [ops.delete(leader.key)])
        return _Resign(header=caller.member.header(reply.revision))


def _given(request: Message) -> Message:
    if not request.HasField("leader"):
        raise Fault(Code.UNKNOWN, '"leader" field must be provided')
    return request.leader
