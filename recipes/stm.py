"""Software transactional memory: a function reads and writes keys as if it ran alone.

docs/recipes/stm.md has the guarantees and caveats. A long function is likely to run again, so do
not wait for user input in it.

Cost: a round trip for each key read, and one to commit. A failed commit returns the keys that were
read, so the next run need not fetch them again. A function that only reads from one revision has
nothing to commit. Not for: what a single transaction with compares can express; keys that are
written all the time.
"""

from collections.abc import Awaitable, Callable
from enum import Enum

from attrs import define

from coord.client import ops
from coord.client.ops import Text
from coord.errors import ErrorCode, Misuse, Refused
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, DeleteRange, Put, RangeReply, TxnOp
from coord.recipes.errors import Contended
from coord.recipes.parts.interfaces import KeyStore, only

TRIES_MAX = 1000


class Isolation(Enum):
    """The condition for committing a transaction.

    - SERIALIZABLE_SNAPSHOT (default): all reads are from one revision, and none of the keys read or
      written has changed since.
    - SERIALIZABLE: all reads are from one revision, and none of the keys read has changed since.
    - REPEATABLE_READS: none of the keys read has changed, but reads may be from different
      revisions.
    - READ_COMMITTED: nothing is checked.
    """

    SERIALIZABLE_SNAPSHOT = "serializable snapshot"
    SERIALIZABLE = "serializable"
    REPEATABLE_READS = "repeatable reads"
    READ_COMMITTED = "read committed"

    @property
    def reads_one_revision(self) -> bool:
        """Whether all reads are from one revision."""
        return self in (Isolation.SERIALIZABLE_SNAPSHOT, Isolation.SERIALIZABLE)


@define
class _Read:
    kv: KeyValue | None

    @property
    def mod_revision(self) -> int:
        return 0 if self.kv is None else self.kv.mod_revision


class Transaction:
    """Gives the function of `transact` access to keys. Unusable after the function has returned."""

    def __init__(
        self, client: KeyStore, isolation: Isolation, known: dict[bytes, _Read], revision: int
    ) -> None:
        self._client = client
        self._isolation = isolation
        self._known = known
        self._reads: dict[bytes, _Read] = {}
        self._writes: dict[bytes, Put | DeleteRange] = {}
        self._revision = revision
        self._over = False

    async def get(self, key: Text) -> bytes | None:
        """Return the value of a key as this transaction sees it, or None if the key does not exist.

        Repeated reads return the same value. The transaction sees its own writes.
        """
        self._check_open()
        name = ops.key_bytes(key)
        written = self._writes.get(name)
        if written is not None:
            return written.value if isinstance(written, Put) else None
        kv = (await self._read(name)).kv
        return None if kv is None else kv.value

    def put(self, key: Text, value: Text, *, lease: int = 0) -> None:
        """Write a key when the transaction is committed."""
        self._check_open()
        put = ops.put(key, value, lease=lease)
        self._writes[put.key] = put

    def delete(self, key: Text) -> None:
        """Delete a key when the transaction is committed."""
        self._check_open()
        deletion = ops.delete(key)
        self._writes[deletion.key] = deletion

    async def _read(self, key: bytes) -> _Read:
        read = self._reads.get(key)
        if read is None:
            read = self._known.get(key)
        if read is None:
            at = self._revision if self._isolation.reads_one_revision else 0
            reply = await self._client.get(key, revision=at)
            self._revision = self._revision or reply.revision
            read = _Read(only(reply))
        self._reads[key] = read
        return read

    async def _commit(self) -> tuple[bool, dict[bytes, _Read], int]:
        """Return whether it was committed and, if not, the current keys and their revision."""
        self._over = True
        if not self._writes and self._isolation.reads_one_revision:
            return True, {}, 0
        again: list[TxnOp] = [ops.get(key) for key in self._reads]
        reply = await self._client.txn(
            compare=self._conditions(), success=self._writes.values(), failure=again
        )
        if reply.succeeded:
            return True, {}, 0
        now = {}
        for key, range_reply in zip(self._reads, reply.replies, strict=True):
            assert isinstance(range_reply, RangeReply)
            now[key] = _Read(only(range_reply))
        return False, now, reply.revision

    def _conditions(self) -> list[Compare]:
        if self._isolation is Isolation.READ_COMMITTED:
            return []
        unchanged = [
            ops.modified(key, "==", read.mod_revision) for key, read in self._reads.items()
        ]
        if self._isolation is not Isolation.SERIALIZABLE_SNAPSHOT or not self._reads:
            return unchanged
        blind = self._writes.keys() - self._reads.keys()
        return unchanged + [ops.modified(key, "<", self._revision + 1) for key in sorted(blind)]

    def _check_open(self) -> None:
        if self._over:
            raise Misuse(
                "this transaction has ended; use it only inside the function that received it"
            )


async def transact[T](
    client: KeyStore,
    work: Callable[[Transaction], Awaitable[T]],
    isolation: Isolation = Isolation.SERIALIZABLE_SNAPSHOT,
    *,
    max_attempts: int | None = None,
) -> T:
    """Run `work` until its reads and writes can be committed as one transaction.

    Args:
        client: sends the requests.
        work: reads and writes through the transaction it is given. It may run several times. An
            exception from it ends the call, and nothing is written.
        isolation: which changes by others are allowed in the meantime.
        max_attempts: the maximum number of runs, at least 1.

    Returns:
        The result of the run that was committed.

    Raises:
        Contended: every attempt conflicted with another writer; nothing was written.
        MaybeDone: the last run may have been committed.
    """
    tries_max = TRIES_MAX if max_attempts is None else max_attempts
    if tries_max < 1:
        raise Misuse(f"max_attempts {tries_max} must be at least 1")
    known: dict[bytes, _Read] = {}
    revision = 0
    for _ in range(tries_max):
        transaction = Transaction(client, isolation, known, revision)
        try:
            result = await work(transaction)
        except Refused as error:
            if error.code is not ErrorCode.COMPACTED:
                raise
            # The revision it read from was compacted, so read from a new one.
            known = {}
            revision = 0
            continue
        committed, known, revision = await transaction._commit()
        if committed:
            return result
    raise Contended
