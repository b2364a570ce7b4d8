"""The methods of a client that the job framework uses: those that recipes use, and leases.

The asyncio client of coord has them, and so has the local client of the tests.
"""

from typing import Protocol, cast

from coord.protocol.requests import LeaseGrantReply, LeaseRevokeReply, StatusReply
from coord.recipes.parts.interfaces import SessionStore
lazy from coord.auth.records import Permission
lazy from coord.client.capabilities import implements
lazy from coord.client.client import Client


class _KnowsItsUser(Protocol):
    async def whoami(self) -> str: ...


async def user_of(client: object) -> str:
    """Return the name of a client's user; "" if it is not logged in or cannot have a user."""
    return await client.whoami() if implements(client, _KnowsItsUser) else ""


class _KnowsItsCluster(Protocol):
    async def status(self) -> StatusReply: ...


async def cluster_of(client: object) -> int:
    """Return the ID of a client's cluster, even an in-memory one; 0 if it has none."""
    if implements(client, _KnowsItsCluster):
        return (await client.status()).cluster
    return getattr(getattr(client, "cluster", None), "number", 0)


async def permissions_of(client: object) -> tuple[Permission, ...]:
    """Return the permissions of a client's user; none if it has no user."""
    user = await user_of(client)
    return await cast("Client", client).auth.permissions(user) if user else ()


class JobClient(SessionStore, Protocol):
    """The requests that the job framework sends; each is defined by coord.client.Client."""

    async def grant(self, *, ttl: float, lease: int = 0) -> LeaseGrantReply:
        """Create a lease that is not renewed."""
        ...

    async def revoke(self, lease: int) -> LeaseRevokeReply:
        """End a lease now: its keys are deleted, and what it claimed is returned."""
        ...
