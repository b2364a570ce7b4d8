"""Multi-lock: several locks held together, or none of them.

docs/recipes/multilock.md has the guarantees and caveats.

Cost: one round trip for each lock, and one to release it. It waits at the first lock that is not
free, and keeps the locks that it has already acquired. Not for: many locks for a single change of
keys; a transaction or `transact` holds nothing while it waits.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from types import TracebackType
from typing import Self

from coord.aliases import Duration, refuses_bare_ms, to_ms
from coord.client import ops
from coord.client.ops import Text
from coord.errors import Misuse, NotDone
from coord.protocol.requests import Compare
from coord.recipes.lock import Lock
from coord.recipes.parts.hold import Hold
from coord.recipes.parts.interfaces import KeptLease, KeyStore
from coord.recipes.parts.waits import check_wait, given_up, within


class MultiHold:
    """Several acquired locks that are released together by `release` or `async with`."""

    def __init__(self, holds: Iterable[Hold]) -> None:
        self.holds: tuple[Hold, ...] = tuple(holds)
        """The holds, in the order of the locks' names."""

    def guards(self) -> tuple[Compare, ...]:
        """Return the conditions that make a transaction fail once any of the holds has ended."""
        return tuple(hold.guard() for hold in self.holds)

    async def release(self) -> None:
        """Release all holds, the latest first, even if the call is cancelled.

        Raises:
            NotDone: the first error of a hold that could not be released; the others are released.
        """
        await self._end_each(Hold.release)

    async def _end_each(self, end: Callable[[Hold], Awaitable[None]]) -> None:
        failed: NotDone | None = None
        left = list(self.holds)
        while left:
            try:
                await end(left.pop())
            except NotDone as error:
                failed = failed or error
            except asyncio.CancelledError:
                await _release_all(left)
                raise
        if failed is not None:
            raise failed

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            await self._end_each(Hold._end)
        except NotDone:
            if error is None:
                raise


class MultiLock:
    """Acquires several locks together.

    Each is an ordinary `Lock`, which other clients can also acquire individually.

    Duplicate names count once. `threads_share` is as for `Lock`.

    Raises:
        Misuse: there are no names, or one is invalid (see `Lock`).
    """

    _outlives_fork = True

    def __init__(
        self,
        client: KeyStore,
        names: Iterable[Text],
        value: Text = b"",
        *,
        threads_share: bool = False,
    ) -> None:
        if isinstance(names, str | bytes):
            raise Misuse(f"names must be a list, not {names!r:.100}")
        ordered = sorted({ops.key_bytes(name) for name in names})
        if not ordered:
            raise Misuse("no names given; pass at least one lock name")
        self._locks = [Lock(client, name, value, threads_share=threads_share) for name in ordered]

    @refuses_bare_ms("timeout")
    async def acquire(self, session: KeptLease, *, timeout: Duration | None = None) -> MultiHold:
        """Wait until all locks are held. If cancelled, none is held.

        Raises:
            StillHeld: a lock did not become free within `timeout`; no locks are held.
            Unavailable: no member answered for `timeout`; none is held.
            SessionLost: the session ended; none is held.
        """
        timeout_ms = to_ms("timeout", timeout)
        check_wait(timeout_ms)
        if timeout_ms == 0:
            return await within(timeout_ms, self.try_acquire(session))
        held: list[Hold] = []
        try:
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                for lock in self._locks:
                    held.append(await lock.acquire(session))
        except TimeoutError as error:
            await _release_all(held)
            raise given_up(error) from None
        except BaseException:
            await _release_all(held)
            raise
        return MultiHold(held)

    async def try_acquire(self, session: KeptLease) -> MultiHold | None:
        """Take all locks if each is free. Otherwise, return None and hold none."""
        held: list[Hold] = []
        try:
            for lock in self._locks:
                hold = await lock.try_acquire(session)
                if hold is None:
                    await _release_all(held)
                    return None
                held.append(hold)
        except BaseException:
            await _release_all(held)
            raise
        return MultiHold(held)


async def _release_all(held: list[Hold]) -> None:
    """Release all holds at once. The tasks continue if this one is cancelled again."""
    if held:
        await asyncio.wait([asyncio.create_task(hold.abandon()) for hold in reversed(held)])
