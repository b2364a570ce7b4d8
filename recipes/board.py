"""Notice board: one side writes notices, and many readers see each change once and in order.

docs/recipes/board.md has the guarantees and caveats.

Cost: a put to write. A read and a watch for each reader; another read if history that it needs is
compacted.
"""

from collections.abc import AsyncGenerator

from attrs import frozen

from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, error_from
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch


@frozen
class Notice:
    """One change of the board.

    Attributes:
        subject: the key of the notice without the board's prefix.
        body: its text, or None if it was deleted.
        revision: the revision that wrote it. Use this as your bookmark after you have processed all
            notices of this revision.
        caught_up: whether the notice was read from the current keys instead of the history. Older
            notices on the same subject, and deletions, may be missing.
    """

    subject: str
    body: bytes | None
    revision: int
    caught_up: bool = False


class NoticeBoard:
    """A board of notices that readers can follow.

    The notices are the keys under `prefix`, which should end with a slash.
    """

    _outlives_fork = True

    def __init__(self, client: KeyStore, prefix: Text) -> None:
        self._client = client
        self._prefix = ops.key_bytes(prefix)

    async def write(self, subject: str, body: Text, *, lease: int = 0) -> int:
        """Write a notice on a subject, which replaces the previous one. Return the revision.

        If you retry the call after a lost response, readers may get the notice twice.
        """
        if not subject:
            raise error_from(ErrorCode.INVALID_OPTION, "a subject is needed; pass a non-empty name")
        put = await self._client.put(self._prefix + subject.encode(), body, lease=lease)
        return put.revision

    async def append(self, body: Text, *, lease: int = 0) -> int:
        """Add a notice with a key of its own. Return the revision."""
        put = await self._client.put(self._prefix, body, lease=lease, sequence=True)
        return put.revision

    async def take_down(self, subject: str) -> bool:
        """Delete a notice. Return whether it existed."""
        key = self._prefix + subject.encode()
        reply = await self._client.txn(compare=[ops.exists(key)], success=[ops.delete(key)])
        return reply.succeeded

    async def read(self) -> tuple[tuple[Notice, ...], int]:
        """Return the current notices, oldest first, and the bookmark to follow from."""
        kvs, revision = await read_all(self._client, self._prefix, prefix=True)
        return self._in_order(list(kvs.values()), caught_up=False), revision

    async def follow(self, bookmark: int = 0) -> AsyncGenerator[tuple[Notice, ...]]:
        """Yield the changes after `bookmark` in order, as they happen.

        Each tuple contains complete revisions. After processing a tuple, use `notices[-1].revision`
        as the new bookmark. Close the generator to stop.

        Args:
            bookmark: the last revision that you processed; 0 to start with all current notices.

        Raises:
            Unavailable: no member can be watched; continue from the bookmark.
        """
        kvs, revision = await read_all(self._client, self._prefix, prefix=True)
        if not bookmark:
            bookmark = revision
            if kvs:
                yield self._in_order(list(kvs.values()), caught_up=False)
        # What the reader has, to tell what a restore takes back.
        known = {key: kv.mod_revision for key, kv in kvs.items() if kv.mod_revision <= bookmark}
        while True:
            del kvs  # only the revisions stay in memory
            watching = self._client.watch(self._prefix, prefix=True, start_revision=bookmark + 1)
            with UntilCompacted():
                async with watching as watch:
                    while True:
                        batch = await next_batch(watch)
                        bookmark = batch.revision
                        _note(known, batch.events)
                        if batch.events:
                            yield tuple(self._notice(event) for event in batch.events)
            kvs, revision = await read_all(self._client, self._prefix, prefix=True)
            if missed := self._missed_notices(known, kvs, bookmark, revision):
                yield missed
            known = {key: kv.mod_revision for key, kv in kvs.items()}
            bookmark = revision

    def _missed_notices(
        self, known: dict[bytes, int], kvs: dict[bytes, KeyValue], bookmark: int, revision: int
    ) -> tuple[Notice, ...]:
        """Return the notices after the bookmark, then those that are gone or have gone back."""
        changed = [kv for key, kv in kvs.items() if known.get(key) != kv.mod_revision]
        new = [kv for kv in changed if kv.mod_revision > bookmark]
        bodies: dict[bytes, bytes | None] = dict.fromkeys(known.keys() - kvs.keys())
        bodies |= {kv.key: kv.value for kv in changed if kv.mod_revision <= bookmark}
        undone = (Notice(self._subject(key), bodies[key], revision, True) for key in sorted(bodies))
        return (*self._in_order(new, caught_up=True), *undone)

    def _in_order(self, kvs: list[KeyValue], *, caught_up: bool) -> tuple[Notice, ...]:
        kvs.sort(key=lambda kv: (kv.mod_revision, kv.key))
        return tuple(
            Notice(self._subject(kv.key), kv.value, kv.mod_revision, caught_up) for kv in kvs
        )

    def _notice(self, event: Event) -> Notice:
        body = event.kv.value if event.kind is EventKind.PUT else None
        return Notice(self._subject(event.kv.key), body, event.kv.mod_revision)

    def _subject(self, key: bytes) -> str:
        return key.removeprefix(self._prefix).decode(errors="replace")


def _note(known: dict[bytes, int], events: tuple[Event, ...]) -> None:
    for event in events:
        if event.kind is EventKind.PUT:
            known[event.kv.key] = event.kv.mod_revision
        else:
            known.pop(event.kv.key, None)
