"""Keys that are kept for some time and then deleted by their lease, such as results.

Nobody renews these leases. One lease serves many keys: its time to live is a tenth longer than
requested, and it is used for a tenth of that time or for `KEYS_MAX` keys, whichever comes first. So
every key is kept at least as long as requested, and at most a third longer.

The store can lose a lease that is still in use here, as after a restore from a backup. So write
through `retrying`, or pass errors to `forget_if_lost` in a loop that tries again by itself.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol, runtime_checkable

import msgspec

from coord.errors import CoordError, ErrorCode, Refused
from coord.protocol.limits import LEASE_TTL_MS_MAX
from coord.protocol.requests import LeaseGrantReply
from coord.recipes.parts.timer import Timer

KEYS_MAX = 4096
_KEPT_MS_MAX = LEASE_TTL_MS_MAX * 3 // 4  # a third more still is a valid time to live
_STEPS = 8  # number of different times to live between two powers of two


@runtime_checkable
class LeaseMaker(Protocol):
    """A client that can create leases."""

    async def grant(self, *, ttl: float, lease: int = 0) -> LeaseGrantReply:
        """Create a lease that nobody renews."""
        ...


class _Used(msgspec.Struct):
    lease: int
    until_unix_ms: int
    keys: int = 0


class ExpiryLeases:
    """The expiring leases of one process, by time to live."""

    def __init__(self, client: LeaseMaker, timer: Timer) -> None:
        self._client = client
        self._timer = timer
        self._used: dict[int, _Used] = {}
        self._turn = asyncio.Lock()  # one task creates a lease, the others use it

    async def lease_for(self, ttl_ms: int, keys: int = 1) -> int:
        """Return a lease to put keys under.

        Args:
            ttl_ms: how long to keep them at least, in milliseconds. A value outside the range of
                leases is replaced by the nearest one inside.
            keys: how many keys will be put.

        Raises:
            CoordError: no lease could be created.
        """
        kept_ms = ttl_class(min(max(ttl_ms, 1), _KEPT_MS_MAX))
        if (used := self._usable(kept_ms)) is None:
            async with self._turn:
                used = self._usable(kept_ms) or await self._grant(kept_ms)
        used.keys += keys
        return used.lease

    def _usable(self, kept_ms: int) -> _Used | None:
        used = self._used.get(kept_ms)
        if used and self._timer.now_unix_ms() < used.until_unix_ms and used.keys < KEYS_MAX:
            return used
        return None

    async def _grant(self, kept_ms: int) -> _Used:
        use_ms = kept_ms // 10
        # Before the grant, so that a slow answer cannot shorten the life of the last keys.
        until_unix_ms = self._timer.now_unix_ms() + use_ms
        granted = await self._client.grant(ttl=(kept_ms + use_ms) / 1000)
        used = self._used[kept_ms] = _Used(granted.lease, until_unix_ms)
        return used

    async def retrying[R](self, write: Callable[[], Awaitable[R]]) -> R:
        """Return the result of `write`; if the store has lost a lease, call it once more.

        Args:
            write: calls `lease_for` and uses the lease. It must be safe to repeat after a refusal.
        """
        try:
            return await write()
        except Refused as error:
            if not self.forget_if_lost(error):
                raise
        return await write()

    def forget_if_lost(self, error: CoordError) -> bool:
        """Return whether a write failed for a lost lease; the next one then gets a new lease."""
        if is_lost := error.code is ErrorCode.LEASE_NOT_FOUND:
            self.forget()
        return is_lost

    def forget(self) -> None:
        """Create new leases from now on, because the store no longer has the old ones."""
        self._used.clear()


def ttl_class(ttl_ms: int) -> int:
    """Return `ttl_ms` rounded up by at most an eighth, so that few different values occur."""
    step = max(1, 1 << max(0, ttl_ms.bit_length() - _STEPS.bit_length()))
    return -(-ttl_ms // step) * step
