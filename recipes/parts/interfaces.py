"""The interface between recipes and a client: the few requests that all recipes use.

coord's asyncio client implements it, and so can a test's in-process store or another engine. Three
guarantees are not visible in the types: reads are linearizable, a write whose outcome is unknown
raises MaybeDone, and a watch neither skips nor repeats a revision.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager
from typing import Protocol, runtime_checkable
lazy import asyncio

from coord.client.ops import Text
from coord.errors import ErrorCode, Refused, Unavailable
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    ClaimReply,
    Compare,
    GiveBackReply,
    PutReply,
    RangeReply,
    Reply,
    SortOrder,
    SortTarget,
    TxnOp,
    TxnReply,
)
lazy from coord.client.watch import WatchBatch


class KeptLease(Protocol):
    """A session: a lease that is renewed while its owner lives."""

    @property
    def lease(self) -> int:
        """The ID of the lease."""
        ...

    @property
    def lost(self) -> asyncio.Event:
        """Set once the lease has ended, at the latest when others can take what it held."""
        ...


Following = AsyncIterator["WatchBatch"]
"""A watch: whole revisions in order. Raises Refused COMPACTED if it has fallen too far behind."""


class KeyStore(Protocol):
    """The requests that recipes use, with the same meaning as in coord.client.Client."""

    async def put(
        self, key: Text, value: Text = b"", *, lease: int = 0, sequence: bool = False
    ) -> PutReply:
        """Write one key."""
        ...

    async def get(
        self,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        limit: int = 0,
        revision: int = 0,
        sort_order: SortOrder = SortOrder.NONE,
        sort_target: SortTarget = SortTarget.KEY,
        count_only: bool = False,
        max_create_revision: int = 0,
        value_prefix: Text = b"",
    ) -> RangeReply:
        """Read a key or a range."""
        ...

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        """Run `success` if every compare holds, else `failure`."""
        ...

    async def claim(self, source: Text, target: Text, lease: int, limit: int = 1) -> ClaimReply:
        """Move the first keys of a prefix to another prefix, under a lease."""
        ...

    async def give_back(self, key: Text, create_revision: int) -> GiveBackReply:
        """Return a claimed key to its old place."""
        ...

    def watch(
        self,
        key: Text,
        *,
        range_end: Text | None = None,
        prefix: bool = False,
        start_revision: int = 0,
        no_delete: bool = False,
        subfolder: Text = b"",
    ) -> AbstractAsyncContextManager[Following]:
        """Watch a key or a prefix from a revision on; 0 means from now on."""
        ...


class Gate(Protocol):
    """A condition that holds something back until it is met."""

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail while the gate is closed."""
        ...

    async def wait(self) -> object:
        """Wait until the gate is open."""
        ...


@runtime_checkable
class Batches(Gate, Protocol):
    """A gate that opens for one batch at a time."""

    async def arrival(self, arrival: Callable[[], Awaitable[None]]) -> None:
        """Return when the batch may have grown by `arrival`, or another batch was let through."""
        ...


class SessionStore(KeyStore, Protocol):
    """A KeyStore that can also create sessions."""

    def session(self, *, ttl: float = 10) -> AbstractAsyncContextManager[KeptLease]:
        """Return a context: a session with a lease of `ttl` seconds, revoked on exit."""
        ...


class UntilCompacted:
    """`with UntilCompacted():` ends its block if the history that the block reads was compacted.

    The caller then reads the keys again and continues from there. Other errors are raised as usual.
    """

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: object, trace: object) -> bool:
        return isinstance(error, Refused) and error.code is ErrorCode.COMPACTED


async def next_batch(watch: Following) -> WatchBatch:
    """Return the next batch of a watch.

    Raises:
        Unavailable: the watch has ended, for example because its client was closed.
        Refused: COMPACTED; the watch has fallen too far behind.
    """
    try:
        return await anext(watch)
    except StopAsyncIteration:
        raise Unavailable("the watch has ended", ErrorCode.STOPPING) from None


def only(reply: Reply) -> KeyValue | None:
    """Return the first key of a read's answer, or None."""
    assert isinstance(reply, RangeReply), reply
    return reply.kvs[0] if reply.kvs else None
