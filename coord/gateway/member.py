"""The member beside a gateway, which the headers of answers name."""

import asyncio
import contextlib
import time
from collections.abc import Callable

from coord.aio import Client
from coord.errors import CoordError
from coord.gateway.messages import Message, etcdserverpb
from coord.protocol.requests import StatusReply

_FRESH_S = 1.0  # maximum age of the term in headers

_Header = etcdserverpb.ResponseHeader


class Member:
    """The member named in headers.

    If answers need the term and it may be outdated, it is requested again in the background. An
    idle gateway sends no requests.
    """

    def __init__(
        self, client: Client, endpoint: str | None, connect: Callable[[], Client] | None = None
    ) -> None:
        """Name a member.

        Args:
            client: a client of the cluster.
            endpoint: see the attribute.
            connect: makes another client, without a log-in.
        """
        self._client = client
        self._connect = connect
        self._asking: asyncio.Task[None] | None = None
        self._fresh_until_s = 0.0
        self.endpoint = endpoint
        """Its client address; None: the member that the client reads from."""
        self.cluster = 0
        self.node = 0
        self.term = 0
        self.revision = 0
        """The newest revision seen in any answer."""

    def saw(self, revision: int) -> None:
        """Note a revision that the store has come to."""
        if revision > self.revision:
            self.revision = revision

    def header(self, revision: int) -> Message:
        """Return the header of an answer that knows its revision."""
        if revision > self.revision:
            self.revision = revision
        if time.monotonic() > self._fresh_until_s:
            self._refresh_soon()
        return _Header(
            cluster_id=self.cluster, member_id=self.node, revision=revision, raft_term=self.term
        )

    def header_now(self) -> Message:
        """Return the header of an answer without a revision of its own."""
        return self.header(self.revision)

    def header_bare(self) -> Message:
        """Return the header of an answer that does not concern keys."""
        header = self.header(self.revision)
        header.revision = 0
        return header

    async def status(self, client: Client | None = None) -> StatusReply:
        """Get the state of the member.

        Args:
            client: the client to use; None: one that the member has answered before.

        Raises:
            CoordError: it does not answer, or not this client.
        """
        client = client or self._client
        status = await client.status(self.endpoint)
        self._client = client
        self.cluster = status.cluster
        self.node = status.node
        self.term = status.term
        self.revision = max(self.revision, status.revision)
        self._fresh_until_s = time.monotonic() + _FRESH_S
        return status

    async def names_leader(self) -> bool:
        """Whether the member knows a leader, as it tells everybody who connects."""
        if self._connect is None:
            return bool(self._client.leader)
        async with self._connect() as anonymous:
            with contextlib.suppress(CoordError):
                await anonymous.status()
            return bool(anonymous.leader)

    def _refresh_soon(self) -> None:
        self._fresh_until_s = time.monotonic() + _FRESH_S
        if self._asking is None or self._asking.done():
            self._asking = asyncio.create_task(self._refresh())

    async def _refresh(self) -> None:
        self._fresh_until_s = time.monotonic() + _FRESH_S
        with contextlib.suppress(CoordError):  # headers keep the last known values
            await self.status()
