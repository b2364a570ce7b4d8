"""Stores results for a limited time, and never replaces a success."""

import asyncio
import logging
from collections.abc import Sequence

from coord.celery.keys import quoted
from coord.celery.large_values import LargeValues
from coord.client import ops
from coord.client.client import Client
from coord.errors import CoordError, ErrorCode, Refused
from coord.protocol.limits import VALUE_BYTES_MAX
from coord.protocol.model import KeyValue
from coord.protocol.requests import TxnOp
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import WallTimer

OTHER = b"1"
SUCCESS = b"2"
"""The first byte of each value."""
KEPT_AT_ONCE = 128

log = logging.getLogger("coord.celery")


class ResultStore:
    """The values under one prefix. Used on the client's thread only."""

    def __init__(self, client: Client, prefix: bytes) -> None:
        self.client = client
        self.prefix = prefix
        self.leases = ExpiryLeases(client, WallTimer())
        self.large = LargeValues(client, prefix, self.leases)
        self._unconfirmed: dict[bytes, asyncio.Task[None]] = {}
        """The last write of `write_soon` for each key, until it has ended."""

    async def read(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values of keys, None for each that does not exist."""
        await self._until_confirmed(*keys)
        kvs = await read_keys(self.client, [self.prefix + key for key in keys])
        return [None if kv is None else await self.text(kv) for kv in kvs]

    async def text(self, kv: KeyValue) -> bytes | None:
        """Return the value that was written; None if it was deleted meanwhile."""
        return await self.large.read(kv.value[1:])

    async def write(
        self,
        key: bytes,
        value: str | bytes,
        ttl_ms: int,
        *,
        is_success: bool,
        also: Sequence[TxnOp] = (),
    ) -> None:
        """Store a value unless the key has a success.

        Args:
            key: the key, without prefix.
            value: its new value.
            ttl_ms: how long it is kept; 0 for no limit.
            is_success: it is never replaced.
            also: operations to run in the same transaction, even if the value is not stored.
        """
        if not is_success:  # an earlier write could replace this value, but not a success
            await self._until_confirmed(key)
        await self._write(key, value, ttl_ms, is_success=is_success, also=also)

    def write_soon(self, key: bytes, value: str | bytes, ttl_ms: int) -> None:
        """Store a value in the background, in order with other calls. A failure is only logged."""
        earlier = self._unconfirmed.get(key)

        async def write() -> None:
            try:
                if earlier is not None:
                    await asyncio.wait((earlier,))
                await self._write(key, value, ttl_ms, is_success=False)
            except CoordError as error:
                log.warning("the state of %s cannot be stored: %s", key.decode(), error)
            finally:
                if self._unconfirmed[key] is asyncio.current_task():
                    del self._unconfirmed[key]

        self._unconfirmed[key] = asyncio.create_task(write(), name="celery state")

    async def _until_confirmed(self, *keys: bytes) -> None:
        if writes := [self._unconfirmed[key] for key in keys if key in self._unconfirmed]:
            await asyncio.wait(writes)

    async def _write(
        self,
        key: bytes,
        value: str | bytes,
        ttl_ms: int,
        *,
        is_success: bool,
        also: Sequence[TxnOp] = (),
    ) -> None:
        stored = self.prefix + key
        text = value.encode() if isinstance(value, str) else value
        owner = _owner(key)
        mark = SUCCESS if is_success else OTHER

        async def write() -> None:
            short = await self.large.shorten(owner, text, VALUE_BYTES_MAX - len(mark))
            lease = await self.lease_for(ttl_ms)
            put = ops.put(stored, mark + short, lease=lease)
            puts = [*self.large.replace(owner, short, lease), put, *also]
            await self.client.txn([ops.value(stored, ">", SUCCESS)], also, puts)

        try:
            await self.leases.retrying(write)
        except Refused as error:
            # The parts of the value have expired, or a second run of the task has replaced them.
            if error.code is not ErrorCode.KEY_NOT_FOUND:
                raise
            await self.leases.retrying(write)

    async def delete(self, key: bytes) -> None:
        """Delete a value."""
        await self._until_confirmed(key)
        await self.client.txn(
            success=[ops.delete(self.prefix + key), self.large.delete_all(_owner(key))]
        )

    async def keys_of(self, key: bytes) -> list[bytes]:
        """Return the whole keys under which a value is stored."""
        return [self.prefix + key, *await self.large.keys_of(_owner(key))]

    async def keep(self, keys: Sequence[bytes], ttl_ms: int) -> None:
        """Keep those of these whole keys that exist for `ttl_ms` from now on; 0 for no limit."""
        await self.leases.retrying(lambda: self._keep(keys, ttl_ms))

    async def _keep(self, keys: Sequence[bytes], ttl_ms: int) -> None:
        for first in range(0, len(keys), KEPT_AT_ONCE):
            lease = await self.lease_for(ttl_ms)
            puts = [
                ops.txn([ops.exists(key)], [ops.put(key, lease=lease, ignore_value=True)])
                for key in keys[first : first + KEPT_AT_ONCE]
            ]
            await self.client.txn(success=puts)

    async def lease_for(self, ttl_ms: int) -> int:
        """Return a lease that keeps keys for at least `ttl_ms`; 0 (no lease) if that is 0."""
        return await self.leases.lease_for(ttl_ms) if ttl_ms else 0

    def forget_leases(self) -> None:
        """Create new leases, because the store no longer has the old ones."""
        self.leases.forget()


def _owner(key: bytes) -> bytes:
    """Name a result as the owner of its large values. A task ID may contain slashes."""
    kind, _, name = key.partition(b"/")
    return kind + b"/" + quoted(name.decode())
