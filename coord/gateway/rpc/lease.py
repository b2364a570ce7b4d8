"""The service Lease, with times in seconds."""

import asyncio
from collections.abc import AsyncIterator

from coord.gateway.caller import Caller
from coord.gateway.messages import Message, etcdserverpb
from coord.gateway.rpc.txn import lease_of

TTL_S_MIN = 2  # etcd's minimum for its default election timeout; shorter ones are raised to it
_TTL_S_MAX = 9_000_000_000

_Grant = etcdserverpb.LeaseGrantResponse
_Revoke = etcdserverpb.LeaseRevokeResponse
_KeepAlive = etcdserverpb.LeaseKeepAliveResponse
_TimeToLive = etcdserverpb.LeaseTimeToLiveResponse
_Leases = etcdserverpb.LeaseLeasesResponse
_Status = etcdserverpb.LeaseStatus


class Lease:
    """Grants, renews and ends leases."""

    async def lease_grant(self, request: Message, caller: Caller) -> Message:
        """Create a lease; the answer has the granted time to live."""
        ttl_s = max(min(request.TTL, _TTL_S_MAX + 1), TTL_S_MIN)
        granted, revision = await asyncio.gather(
            caller.client.grant(ttl=ttl_s, lease=request.ID), caller.revision()
        )
        header = caller.member.header(revision)
        return _Grant(header=header, ID=granted.lease, TTL=granted.ttl_ms // 1000)

    async def lease_revoke(self, request: Message, caller: Caller) -> Message:
        """Revoke a lease, which deletes its keys."""
        reply = await caller.client.revoke(lease_of(request.ID))
        return _Revoke(header=caller.member.header(reply.revision))

    async def lease_keep_alive(
        self, requests: AsyncIterator[list[Message]], caller: Caller
    ) -> AsyncIterator[Message]:
        """Renew leases; concurrent requests are combined and answered in order."""
        async for together in requests:
            for answer in await self.renew(together, caller):
                yield answer

    async def renew(self, requests: list[Message], caller: Caller) -> list[Message]:
        """Answer the renewals that came together."""
        await caller.renewals.take(len(requests))
        try:
            if len(requests) == 1:
                return [await self._renewed(requests[0], caller)]
            return await asyncio.gather(*(self._renewed(request, caller) for request in requests))
        finally:
            caller.renewals.give_back(len(requests))

    async def _renewed(self, request: Message, caller: Caller) -> Message:
        # The revision before the renewal, which is never too new.
        header = caller.member.header_now()
        if request.ID <= 0:
            return _KeepAlive(header=header, ID=request.ID)
        reply = await caller.client.keep_alive(request.ID)
        return _KeepAlive(header=header, ID=request.ID, TTL=reply.ttl_ms // 1000)

    async def lease_time_to_live(self, request: Message, caller: Caller) -> Message:
        """Return the remaining time of a lease, -1 if it does not exist."""
        if request.ID <= 0:
            header = caller.member.header(await caller.revision())
            return _TimeToLive(header=header, ID=request.ID, TTL=-1)
        left, revision = await asyncio.gather(
            caller.client.time_to_live(request.ID, request.keys), caller.revision()
        )
        return _TimeToLive(
            header=caller.member.header(revision),
            ID=request.ID,
            TTL=left.remaining_ms // 1000,  # keep -1 unchanged
            grantedTTL=left.granted_ms // 1000,
            keys=left.keys,
        )

    async def lease_leases(self, request: Message, caller: Caller) -> Message:
        """List all leases in order of expiry."""
        reply, revision = await asyncio.gather(caller.client.leases(), caller.revision())
        leases = [_Status(ID=lease) for lease in reply.leases]
        return _Leases(header=caller.member.header(revision), leases=leases)
