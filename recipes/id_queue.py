"""ID queue: a queue in which each item has a unique name that you choose.

docs/recipes/id_queue.md has the guarantees and caveats.

Cost: as for the queue. Replacing, finding and removing take one or two more round trips.

Keys in addition to the queue's: name/NAME/ID. A value consists of the name and the body.
"""

from collections.abc import Sequence
from contextlib import suppress

from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, Misuse
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put, PutReply, TxnOp
from coord.recipes.errors import AlreadyQueued
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_each
from coord.recipes.queue import FIRST, Claimed, Queue

NAME_BYTES_MAX = 1000
_LENGTH_BYTES = 2


class IdQueue(Queue):
    """A queue whose items have unique names.

    Consume it like a `Queue`. The name of an item is in `Claimed.name`.
    """

    def putting(self, body: Text, *, first: bool = False) -> Put:
        """Not supported, because putting an item takes more than one operation.

        Raises:
            Misuse: always.
        """
        raise Misuse("items of an ID queue have names: use put", ErrorCode.NOT_SUPPORTED)

    async def put(
        self, body: Text, *, first: bool = False, name: str = "", replace: bool = False
    ) -> str:
        """Append an item with the name `name`, and return its ID.

        Args:
            body: the data of the item.
            first: put it before all items that were not put with `first`.
            name: not empty, without a slash, at most 1000 bytes of UTF-8.
            replace: if an item of this name is waiting, replace its body and keep its place.

        Raises:
            AlreadyQueued: an item of this name is in the queue, and `replace` is False or the item
                is not waiting; nothing was changed.
            Misuse: the name is invalid.
        """
        index = self._index(name)
        value = _packed(name, ops.text_bytes(body))
        line = self.ready + (FIRST if first else b"")
        stem = index + (FIRST if first else b"")
        while True:
            reply = await self.client.txn(
                compare=[ops.missing(index, prefix=True)],
                success=[
                    ops.put(line, value, sequence=True),
                    ops.put(stem, b"", same_sequence=True),
                ],
            )
            if reply.succeeded:
                put = reply.replies[0]
                assert isinstance(put, PutReply)
                return put.key.removeprefix(self.ready).decode()
            item = await self.find(name)
            if item is None:
                continue  # it was completed or removed in the meantime
            if not replace or not await self._replaced(item, value):
                raise AlreadyQueued(f"{name!r} is already in the queue as {item}")
            return item

    async def find(self, name: str) -> str | None:
        """Return the ID of the item with this name, whatever its state, or None."""
        index = self._index(name)
        kv = only(await self.client.get(index, prefix=True, limit=1))
        return None if kv is None else kv.key.removeprefix(index).decode()

    async def remove(self, name: str) -> bool:
        """Remove the item with this name, unless it is held.

        Returns:
            Whether it was removed. False if there is none, or if a consumer holds it.
        """
        item = await self.find(name)
        if item is None:
            return False
        for place in (self.ready, self.dead):
            key = place + item.encode()
            reply = await self.client.txn(
                compare=[ops.exists(key)],
                success=[
                    ops.delete(key),
                    ops.delete(self._index(name) + item.encode()),
                    ops.delete(self.tries(item), prefix=True),
                ],
            )
            if reply.succeeded:
                return True
        return False

    def packed(self, item: Claimed) -> bytes:
        """Return the stored value of an item."""
        return _packed(item.name, item.body) if item.name else item.body

    def unpacked(self, item: Claimed) -> Claimed:
        """Convert a claimed item from its stored form to the form that the consumer receives."""
        name, body = _unpacked(item.body)
        return Claimed(item.id, item.key, body, item.token, item.attempt, name)

    def completing(self, item: Claimed) -> list[TxnOp]:
        """Return the additional operations for the completion of an item, which free its name."""
        return [ops.delete(self._index(item.name) + item.id.encode())] if item.name else []

    async def _replaced(self, item: str, value: bytes) -> bool:
        key = self.ready + item.encode()
        waiting: KeyValue | None = only(await self.client.get(key))
        if waiting is None:
            return False
        same = ops.created(key, "==", waiting.create_revision)
        return (await self.client.txn(compare=[same], success=[ops.put(key, value)])).succeeded

    def _index(self, name: str) -> bytes:
        if not _is_name(name):
            raise Misuse(
                f"item name {name[:80]!r} must have 1 to {NAME_BYTES_MAX} bytes and no slash"
            )
        return self.prefix + b"name/" + name.encode() + b"/"


class AnyQueue(IdQueue):
    """A queue that may or may not be an ID queue, for commands that know only its prefix.

    A plain body can look like a name and a body. So claimed items keep their stored value, and
    `read_items` separates a name only if its key exists.
    """

    def unpacked(self, item: Claimed) -> Claimed:
        """Return the item with its stored value."""
        return item

    async def read_items(self, values: Sequence[tuple[str, bytes]]) -> list[tuple[str, bytes]]:
        """Return the name ("" if none) and the body for each pair of an ID and a stored value."""
        parts = [_unpacked(value) for _, value in values]
        reads = {
            place: ops.get(self._index(name) + values[place][0].encode(), count_only=True)
            for place, (name, _) in enumerate(parts)
            if name
        }
        replies = await read_each(self.client, list(reads.values()))
        for place, reply in zip(reads, replies, strict=True):
            if not reply.count:
                parts[place] = ("", values[place][1])
        return parts


def _is_name(name: str) -> bool:
    return bool(name) and "/" not in name and len(name.encode()) <= NAME_BYTES_MAX


def _unpacked(value: bytes) -> tuple[str, bytes]:
    """Return the name and the body. A value from `coord items put` is only a body."""
    end = _LENGTH_BYTES + int.from_bytes(value[:_LENGTH_BYTES])
    with suppress(UnicodeDecodeError):
        if end <= len(value) and _is_name(name := value[_LENGTH_BYTES:end].decode()):
            return name, value[end:]
    return "", value


def _packed(name: str, body: bytes) -> bytes:
    encoded = name.encode()
    return len(encoded).to_bytes(_LENGTH_BYTES) + encoded + body
