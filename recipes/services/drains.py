"""Takes an instance out of service, and returns it. Python, the commands and the console use this.

A drain is a key of its own, so that it survives a restart of the instance, and its lease makes it
expire. The key is outside the registry's prefix, where monitors would report it as an instance. The
instance copies the drain into its value, and callers read it there.
"""

from typing import cast

import msgspec
from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, Refused
from coord.protocol.folders import DECLARATIONS
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, TxnOp
from coord.recipes.errors import LastInstance
from coord.recipes.mirror import read_all
from coord.recipes.parts.expiry import LeaseMaker
from coord.recipes.parts.interfaces import KeyStore, only
from coord.recipes.parts.timer import Timer, WallTimer
from coord.recipes.services.records import (
    Drain,
    decode_status,
    decoded,
    marks_of,
    usable,
    with_marks,
)

DRAIN_MS = 3_600_000
_DRAINS = b"drains/"


@frozen
class DrainPreview:
    """What draining an instance would do.

    Attributes:
        is_last: whether it is the only instance that gets calls.
        existing: the drain that would be replaced.
        registration: the instance's key; None if a drained instance is not running.
        guards: conditions that fail once this preview is out of date.
    """

    is_last: bool
    existing: Drain | None
    registration: KeyValue | None
    guards: tuple[Compare, ...]


class Drains:
    """The drains of one service, whose instances are the keys under `prefix`."""

    def __init__(
        self, client: KeyStore, service: str, prefix: bytes, timer: Timer | None = None
    ) -> None:
        self._timer = timer or WallTimer()
        self._client = client
        self._service = service
        self._prefix = prefix

    def key(self, address: str) -> bytes:
        """Return the key of a drain. A permission for the service's prefix covers it."""
        return DECLARATIONS + self._prefix + _DRAINS + ops.text_bytes(address)

    async def preview(self, address: str) -> DrainPreview:
        """Check a drain without changing anything.

        Raises:
            Refused: the instance is neither registered nor drained, or cannot be drained.
        """
        kvs, _ = await read_all(self._client, self._prefix, prefix=True)
        existing = decoded(only(await self._client.get(self.key(address))), Drain)
        key = self._prefix + ops.text_bytes(address)
        kv = kvs.get(key)
        if kv is None and existing is None:
            detail = (
                f"{self._service} has no instance at {address!r:.200}; "
                f"`coord service list {self._service} --all` shows its instances"
            )
            raise Refused(detail, ErrorCode.KEY_NOT_FOUND)
        if kv is not None and not marks_of(kv).drainable:
            drain_key = self.key(address).decode(errors="replace")
            detail = (
                f"the instance {address} of {self._service} cannot be drained. It must register "
                f"with coord 0.14 or later, as a user who may read {drain_key}"
            )
            raise Refused(detail)
        statuses = {
            other: status for other in kvs if (status := decode_status(self._service, kvs[other]))
        }
        in_use = {instance.address for instance in usable(statuses.values())}
        others = [
            kvs[other]
            for other, status in statuses.items()
            if other != key and status.instance.address in in_use
        ]
        # One other usable instance is guarded, so that concurrent drains cannot each rely on the
        # instance that the other one drains.
        guards = (
            ops.modified(key, "==", kv.mod_revision if kv else 0),
            *(ops.modified(other.key, "==", other.mod_revision) for other in others[:1]),
        )
        return DrainPreview(address in in_use and not others, existing, kv, guards)

    async def add(
        self, address: str, duration_ms: int | None, *, by: str, reason: str, force: bool
    ) -> Drain:
        """Drain an instance, permanently if `duration_ms` is None; see `Registry.drain`."""
        lease = 0
        while True:
            preview = await self.preview(address)
            if preview.is_last and not force:
                detail = (
                    f"{address} is the last usable instance of {self._service}, so callers would "
                    "find none; pass force=True to drain it anyway"
                )
                raise LastInstance(detail)
            if duration_ms is not None and not lease:
                lease = (await cast("LeaseMaker", self._client).grant(ttl=duration_ms / 1000)).lease
            now_unix_ms = self._timer.now_unix_ms()
            drain = Drain(
                since_unix_ms=preview.existing.since_unix_ms if preview.existing else now_unix_ms,
                until_unix_ms=None if duration_ms is None else now_unix_ms + duration_ms,
                by=by,
                reason=reason,
            )
            store = ops.put(self.key(address), msgspec.json.encode(drain), lease=lease)
            steps = [store, *_marking(preview.registration, drain)]
            if (await self._client.txn(preview.guards, steps)).succeeded:
                return drain

    async def remove(self, address: str) -> bool:
        """End a drain, and return whether there was one."""
        key = self._prefix + ops.text_bytes(address)
        if only(await self._client.get(self.key(address))) is None:
            return False
        while True:
            kv = only(await self._client.get(key))
            unchanged = ops.modified(key, "==", kv.mod_revision if kv else 0)
            steps: list[TxnOp] = [ops.delete(self.key(address)), *_marking(kv, None)]
            if (await self._client.txn([unchanged], steps)).succeeded:
                return True


def split_drain_key(registry_prefix: bytes, key: bytes) -> tuple[bytes, bytes] | None:
    """Return the service and the address in the key of a drain; None for any other key."""
    service, _, rest = key.removeprefix(DECLARATIONS + registry_prefix).partition(b"/")
    return (service, rest.removeprefix(_DRAINS)) if rest.startswith(_DRAINS) else None


def _marking(kv: KeyValue | None, drain: Drain | None) -> list[Put]:
    """Return the write that shows a drain to callers, without waiting for the instance to do it."""
    marks = marks_of(kv)
    if kv is None or not marks.drainable:
        return []
    return [ops.put(kv.key, with_marks(kv.value, replace(marks, drain=drain)), lease=kv.lease)]
