"""Mirror: a local copy of a key or prefix that follows every change.

docs/recipes/mirror.md has the guarantees and caveats.

Cost: one range read for each thousand keys, more for large values, then one watch. All keys are
kept in memory.
"""

import asyncio
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import Self

from coord.client import ops
from coord.client.large_reads import read_async, request_in_pages
from coord.client.ops import Text
from coord.errors import CoordError, ErrorCode, Refused, Unavailable
from coord.protocol.model import Cause, Event, EventKind, KeyValue
from coord.protocol.requests import Range
from coord.recipes.parts.interfaces import Following, KeyStore, UntilCompacted, next_batch
from coord.recipes.parts.paging import ask
lazy from coord.client.client import Client

PAGE_KEYS = 1000
FIRST_READ_S = 2.0  # how long whatever can begin without the cluster waits for it


class Mirror:
    """A local copy of keys that is updated each time you await `change`.

    Use as `async with Mirror(client, "config/") as mirror`, and read `mirror.keys`.
    """

    def __init__(self, client: KeyStore, key: Text, *, prefix: bool = True) -> None:
        self._client = client
        self._key = ops.key_bytes(key)
        self._prefix = prefix
        self._keys: dict[bytes, KeyValue] = {}
        self._watch: Following | None = None
        self._watching = AsyncExitStack()
        self._last_watch: Following | None = None
        self._hears_news = isinstance(client, Client)
        self._made_s = time.monotonic()
        self._is_patient = False
        self.revision = 0
        """The revision of `keys`."""

    @property
    def keys(self) -> Mapping[bytes, KeyValue]:
        """The keys in the store at `revision`, in no particular order."""
        return self._keys

    @property
    def staleness(self) -> timedelta:
        """The time since the last message from the cluster.

        It also grows while your calls to `change` are far behind. It is zero with a client that
        does not measure it, such as the client of `LocalCluster`.
        """
        if self._last_watch is None and self._hears_news:
            return timedelta(seconds=time.monotonic() - self._made_s)
        return getattr(self._last_watch, "staleness", timedelta())

    def patient(self) -> Self:
        """Let `async with` succeed while the cluster is unreachable, and return this mirror.

        The block then starts after at most two seconds, with no keys and at revision 0. `change`
        later returns the keys as events.
        """
        self._is_patient = True
        return self

    async def __aenter__(self) -> Self:
        if self._is_patient:
            with suppress(TimeoutError, Unavailable):
                async with asyncio.timeout(FIRST_READ_S):
                    await self._reload()
        else:
            await self._reload()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._watching.aclose()

    async def change(self) -> tuple[Event, ...]:
        """Wait for the next changes and apply them to `keys`.

        Returns:
            The events just applied; never empty.

        Raises:
            Unavailable: no member can be watched. The next call tries again and skips nothing.
        """
        assert self.revision or self._is_patient, (
            "enter the mirror first, with `async with` or `with`"
        )
        while True:
            events = await self._next()
            if events:
                return events

    def _assume(self, keys: Mapping[bytes, KeyValue]) -> None:
        """Begin with old keys and no watch. The next step reads, and returns the difference."""
        self._keys = dict(keys)
        self._watch = None
        self._watching = AsyncExitStack()
        self._made_s = time.monotonic()

    async def _next(self) -> tuple[Event, ...]:
        if self._watch is None:
            return await self._reload()
        try:
            batch = await next_batch(self._watch)
        except CoordError as error:
            # An ended watch returns nothing more, so this call or the next one reads everything
            # again.
            self._watch = None
            if error.code is not ErrorCode.COMPACTED:
                raise
            return await self._reload()
        self._apply(batch.events)
        self.revision = batch.revision
        return batch.events

    async def _reload(self) -> tuple[Event, ...]:
        while True:
            # Repeated if the revision just read is compacted before the watch starts.
            with UntilCompacted():
                return await self._read_and_watch()

    async def _read_and_watch(self) -> tuple[Event, ...]:
        self._watch = None
        await self._watching.aclose()
        kvs, revision = await read_all(self._client, self._key, prefix=self._prefix)
        watch = await self._watching.enter_async_context(
            self._client.watch(self._key, prefix=self._prefix, start_revision=revision + 1)
        )
        self._watch = watch
        self._last_watch = watch
        return self._replace(kvs, revision)

    async def _read_any_member(self) -> tuple[dict[bytes, KeyValue], int]:
        """Return the keys and revision of one member. This needs no quorum, and may be stale."""
        try:
            return await read_all(self._client, self._key, prefix=self._prefix, serializable=True)
        except Refused as error:
            if error.code is not ErrorCode.FUTURE_REVISION:
                raise
            raise Unavailable("a later page was read from a member that is behind") from error

    def _replace(self, keys: dict[bytes, KeyValue], revision: int) -> tuple[Event, ...]:
        """Take the keys of a whole read, and return the difference."""
        events = _difference(self._keys, keys, revision)
        self._keys = keys
        self.revision = revision
        return events

    def _apply(self, events: tuple[Event, ...]) -> None:
        for event in events:
            if event.kind is EventKind.PUT:
                self._keys[event.kv.key] = event.kv
            else:
                self._keys.pop(event.kv.key, None)


async def read_all(
    client: KeyStore, key: bytes, *, prefix: bool, serializable: bool = False
) -> tuple[dict[bytes, KeyValue], int]:
    """Read a key or prefix page by page, all at one revision.

    Returns:
        The keys and that revision.
    """
    read = partial(ask, client, serializable=serializable)
    if not prefix:
        reply = await read(Range(key))
    else:
        # For "", from the first key on.
        op = Range(key or ops.FROM_KEY_END, range_end=ops.prefix_end(key))
        reply = await read_async(read, request_in_pages(op, PAGE_KEYS))
    return {kv.key: kv for kv in reply.kvs}, reply.revision


def _difference(
    old: Mapping[bytes, KeyValue], new: Mapping[bytes, KeyValue], revision: int
) -> tuple[Event, ...]:
    """Return events that turn `old` into `new`. Deletions have the mod revision `revision`."""
    gone = [
        Event(EventKind.DELETE, Cause.DELETED, KeyValue(key, b"", 0, revision, 0))
        for key in sorted(old.keys() - new.keys())
    ]
    written = [
        Event(EventKind.PUT, Cause.WRITTEN, kv)
        for key, kv in sorted(new.items())
        if old.get(key) != kv
    ]
    return (*gone, *written)
