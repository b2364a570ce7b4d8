"""Live: a mirror that is kept up to date in the background, for code that reads it when needed.

Guarantee: as for `Mirror`. In addition, it continues after the cluster was unavailable, and `error`
is set for as long as it is. `until` misses no state that lasts.

What breaks it: treating the copy as current. While `error` is set, later changes are unknown.

Cost: as for a mirror, and one task.
"""

import asyncio
from collections.abc import Callable, Mapping
from types import TracebackType
from typing import Self

from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode
from coord.protocol.model import Event, KeyValue
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.waits import pause_before_retry

RETRY_S = 0.2
Take = Callable[[tuple[Event, ...]], None]


class Live:
    """Use as `async with Live(client, "members/") as live`.

    Args:
        client: sends the requests.
        key: the key or prefix to follow.
        take: called with the events of each step, after they were applied to `keys`. It is not
            called for the keys that exist at the start, and must not raise.
        prefix: whether `key` is a prefix.
    """

    def __init__(
        self, client: KeyStore, key: Text, take: Take | None = None, *, prefix: bool = True
    ) -> None:
        self._mirror = Mirror(client, key, prefix=prefix)
        self._take = take
        self._moved = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self.error: CoordError | None = None
        """Why changes cannot be seen at the moment, or None."""

    @property
    def keys(self) -> Mapping[bytes, KeyValue]:
        """The keys in the store at `revision`, in no particular order."""
        return self._mirror.keys

    @property
    def revision(self) -> int:
        """The revision of `keys`."""
        return self._mirror.revision

    async def __aenter__(self) -> Self:
        await self._mirror.__aenter__()
        self._task = asyncio.create_task(self._follow(), name="live view")
        self._task.add_done_callback(lambda task: self._moved.set())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._task is not None
        self._task.cancel()
        await asyncio.wait((self._task,))
        if not self._task.cancelled():
            self._task.exception()  # already available as `error`
        await self._mirror.__aexit__(kind, error, trace)

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait until `holds()` is true. It is called after every step.

        Raises:
            Misuse: the store belongs to another cluster now; create a new client.
            Unavailable: the client was closed.
        """
        while not holds():
            assert self._task is not None, "enter it first"
            if self._task.done():
                self._task.result()
                raise asyncio.CancelledError
            await self._moved.wait()

    async def _follow(self) -> None:
        while True:
            try:
                events = await self._mirror.change()
            except CoordError as error:
                self.error = error
                if error.code is ErrorCode.WRONG_CLUSTER:
                    raise  # this client never accepts the other cluster's store
                await pause_before_retry(error, RETRY_S)
                continue
            self.error = None
            if self._take is not None:
                self._take(events)
            self._moved.set()
            self._moved = asyncio.Event()
