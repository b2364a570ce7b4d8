"""The cluster's leader as required by calls with etcd's request metadata `hasleader`."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

from coord.aio import Client
from coord.errors import CoordError, ErrorCode
from coord.gateway.faults import Code, Fault, fault

_ELECTION_S = 1.0  # etcd's election timeout
_ELECTIONS_MISSED = 3  # ending a stream costs more than refusing a call, so etcd waits longer

# The member has answered, and will say the same to the call itself.
_REFUSALS = {ErrorCode.LOG_IN_NEEDED, ErrorCode.LOG_IN_FAILED, ErrorCode.PERMISSION_DENIED}


class Leader:
    """Whether the member that a client reads from knows a leader.

    Members do not report the loss of a leader, so this asks once per election timeout, and only
    while calls require it.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._known_until_s = 0.0
        self._asking: asyncio.Task[bool] | None = None
        self._streams: set[asyncio.Task[object]] = set()
        self._monitoring: asyncio.Task[None] | None = None

    async def check(self) -> None:
        """Return if there is a leader.

        Raises:
            Fault: there is none.
        """
        if not await self._is_known():
            raise _no_leader()

    @contextlib.asynccontextmanager
    async def required(self) -> AsyncIterator[None]:
        """Cancel the `with` block once there has been no leader for three election timeouts.

        Raises:
            Fault: there is no leader, or the block was cancelled for that reason.
        """
        await self.check()
        serving = asyncio.current_task()
        assert serving is not None
        self._streams.add(serving)
        if self._monitoring is None:
            self._monitoring = asyncio.create_task(self._monitor())
        try:
            yield
        except asyncio.CancelledError:
            if serving in self._streams:
                raise  # cancelled by its client
            serving.uncancel()
            raise _no_leader() from None
        finally:
            self._streams.discard(serving)

    async def _monitor(self) -> None:
        """End all streams when the leader is lost, or return when there are none."""
        missed = 0
        while self._streams and missed < _ELECTIONS_MISSED:
            await asyncio.sleep(_ELECTION_S)
            missed = 0 if await self._is_known() else missed + 1
        self._monitoring = None
        streams, self._streams = self._streams, set()
        for stream in streams:
            stream.cancel()

    async def _is_known(self) -> bool:
        if time.monotonic() < self._known_until_s:
            return True
        if self._asking is None:
            self._asking = asyncio.create_task(self._ask())
        return await asyncio.shield(self._asking)  # shared by all calls that wait for it

    async def _ask(self) -> bool:
        try:
            is_known = bool((await self._client.status()).leader)
        except CoordError as error:
            is_known = error.code in _REFUSALS
        finally:
            self._asking = None
        if is_known:
            self._known_until_s = time.monotonic() + _ELECTION_S
        return is_known


def _no_leader() -> Fault:
    return fault(Code.UNAVAILABLE, "no leader")
