"""The header Idempotency-Key: a receipt is written in the same transaction as the effect.

So no crash separates the two, and every console finds the receipt. Its key in the store is
PLACE/http.KEY.REQUEST.INDEX/ID, with hashes of the header and of the body, the position in a batch,
and the id of what was created. PLACE is one that the roles for this effect may write.
"""

import hashlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Annotated, Any, Self, cast

import msgspec
from attrs import frozen
from msgspec.structs import replace
from starlette.requests import Request

from coord.client import ops
from coord.errors import ErrorCode, MaybeDone, Misuse, NotDone, Refused, Unavailable
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, TxnOp, TxnReply
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.workers.console.bearer import bearer_token
from coord.workers.console.console import console_of
from coord.workers.interfaces import JobClient, user_of
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.new_job import NewJob
from coord.workers.jobs.store import JobStore

KEPT_MS = DAY_MS
IdempotencyKey = Annotated[
    str,
    msgspec.Meta(
        min_length=1,
        max_length=255,
        description="For 24 hours, a repetition with this key has no further effect.",
    ),
]


class IdempotencyKeyReused(Misuse):
    """The key was used for a request with another body."""


@frozen
class Receipts:
    """The receipts of one request, which begin with `prefix`; all of its key begin with `scope`."""

    store: JobStore
    scope: bytes
    prefix: bytes

    @classmethod
    def of(cls, request: Request, key: str, body: object, place: bytes) -> Self:
        """Return the receipts for a key, which each user has for itself at each path."""
        console, app = console_of(request), request.app.state.application
        path = request.scope["path"].removeprefix(request.scope["root_path"])
        # The name in a token stays the same when log-ins are switched on, unlike that of a client.
        token = bearer_token(request.headers)
        owned = msgspec.json.encode([token.user if token else console.cluster_user, path, key])
        content = owned + msgspec.json.encode(body, order="sorted")
        if app and app.codecs:  # or encrypted arguments could be guessed from the hash
            content = app.codecs.fingerprint(content)
        scope = place + b"http.%s." % _digest(owned)
        return cls(console.jobs, scope, scope + _digest(content) + b".")

    def at(self, index: int) -> bytes:
        """Return the key of a receipt, without its id."""
        return self.prefix + b"%d/" % index

    def guards(self, index: int) -> tuple[Compare, ...]:
        """Return the conditions that there is neither this receipt nor one for another body."""
        return (
            ops.missing(self.at(index), prefix=True),
            replace(ops.missing(self.scope), range_end=self.prefix),
            replace(ops.missing(ops.prefix_end(self.prefix)), range_end=ops.prefix_end(self.scope)),
        )

    async def read(self) -> dict[int, KeyValue]:
        """Return the stored receipts by index; raise IdempotencyKeyReused for another body's."""
        found, _ = await read_all(self.store.client, self.scope, prefix=True)
        if not all(key.startswith(self.prefix) for key in found):
            raise IdempotencyKeyReused("this Idempotency-Key was used with another body")
        return {int(key[len(self.prefix) :].partition(b"/")[0]): kv for key, kv in found.items()}

    async def complete(
        self, count: int, attempt: Callable[[list[int], int], Awaitable[object]]
    ) -> list[KeyValue]:
        """Call `attempt` with the indexes that lack a receipt and a lease; return all receipts.

        A refusal only counts if no concurrent repetition has got further meanwhile.
        """
        leases, found = self.store.site.leases, await self.read()
        while missing := [index for index in range(count) if index not in found]:
            try:
                await attempt(missing, await leases.lease_for(KEPT_MS, len(missing)))
            except (NotDone, Misuse) as error:
                if leases.forget_if_lost(error):
                    continue
                if isinstance(error, Unavailable) and not (found or isinstance(error, Contended)):
                    raise
                before, found = found, await self._read_afterwards()
                if len(found) > len(before):
                    continue
                if found:  # its own note counts only the last attempt
                    error.__notes__ = [f"{len(found)} of the {count} jobs were enqueued"]
                raise
            found = await self._read_afterwards()
            break
        return [found[index] for index in sorted(found)]

    async def _read_afterwards(self) -> dict[int, KeyValue]:
        try:
            return await self.read()
        except NotDone as error:  # which would say that the attempt had no effect
            raise MaybeDone(f"the receipt could not be read: {error}") from error


def created_id(receipt: KeyValue) -> str:
    """Return the id that a receipt names."""
    return receipt.key.rpartition(b"/")[2].decode()


async def enqueue_once(
    receipts: Receipts, count: int, build: Callable[[], Awaitable[Sequence[NewJob]]]
) -> list[JobId]:
    """Enqueue those jobs of a request that have no receipt yet; return the ids of all."""

    async def attempt(missing: list[int], lease: int) -> None:
        news = await build()
        await receipts.store.enqueue_many(
            replace(
                news[at], receipts=(receipts.at(at),), guards=receipts.guards(at), note_lease=lease
            )
            for at in missing
        )

    return [JobId.parse(created_id(each)) for each in await receipts.complete(count, attempt)]


async def write_once(
    receipts: Receipts,
    effect: bytes,
    change: Callable[[JobClient], Awaitable[object]],
    summary: Callable[[bytes], bytes] = lambda _: b"",
) -> KeyValue | None:
    """Make a change unless it has a receipt; return that, or None if there was nothing to change.

    Args:
        receipts: those of the request.
        effect: the change takes effect with the transaction that puts a key with this prefix. The
            rest of that key is the id in the receipt.
        change: makes the change through the given client.
        summary: returns the value of the receipt for the value of that key.
    """

    async def attempt(_: list[int], lease: int) -> None:
        await change(cast("JobClient", _ReceiptClient(receipts, effect, summary, lease)))

    return next(iter(await receipts.complete(1, attempt)), None)


@frozen
class _ReceiptClient:
    """The client of a user, which adds a receipt to the transaction that has the effect."""

    _receipts: Receipts
    _effect: bytes
    _summary: Callable[[bytes], bytes]
    _lease: int

    def __getattr__(self, name: str) -> Any:
        return getattr(self._receipts.store.client, name)

    async def whoami(self) -> str:  # `isinstance` with a protocol does not ask `__getattr__`
        return await user_of(self._receipts.store.client)

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        receipts, client, steps = self._receipts, self._receipts.store.client, tuple(success)
        puts = (op for op in steps if isinstance(op, Put) and op.key.startswith(self._effect))
        if (put := next(puts, None)) is None:
            return await client.txn(compare, steps, failure)
        receipt = ops.put(
            receipts.at(0) + put.key.removeprefix(self._effect),
            self._summary(put.value),
            lease=self._lease,
            same_sequence=put.sequence or put.same_sequence,
        )
        change = ops.txn(compare, (*steps, receipt), failure)
        try:
            reply = await client.txn(receipts.guards(0), [change])
        except Refused as error:
            if error.code is ErrorCode.LEASE_NOT_FOUND:  # the caller would retry with this lease
                raise Unavailable(str(error), error.code) from None
            raise
        if not reply.succeeded:
            raise Contended
        return cast("TxnReply", reply.replies[0])


def _digest(data: bytes) -> bytes:
    return hashlib.sha256(data).hexdigest()[:32].encode()
