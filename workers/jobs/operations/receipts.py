"""Receipts make a repeated request harmless: each is written in the transaction of its effect.

So no crash separates the two, and every program finds the receipt. Rows of an outbox and signals
have one `Receipt` each. A request that is known by an idempotency key has `Receipts`:
PLACE/http.KEY.REQUEST.INDEX/ID, with hashes of that key and of the request, the position in a
batch, and the id of what was created. PLACE is one that the roles for this effect may write.
"""

import hashlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Self, cast

import msgspec
from attrs import frozen
from msgspec.structs import replace

from coord.client import ops
from coord.errors import ErrorCode, MaybeDone, Misuse, NotDone, Refused, Unavailable
from coord.protocol.model import KeyValue
from coord.protocol.requests import Compare, Put, TxnOp, TxnReply
from coord.recipes.errors import Contended
from coord.recipes.mirror import read_all
from coord.recipes.parts.interfaces import KeyStore, only
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import DAY_MS, JobId
from coord.workers.jobs.job_space import JobSpace

KEPT_MS = DAY_MS


class IdempotencyKeyReused(Misuse):
    """The key was used for a request with another body."""


def check_key(key: object) -> str:
    """Return an idempotency key; raise Misuse unless it is a non-empty string."""
    if not isinstance(key, str) or not key:
        detail = f"idempotency key {key!r:.100}: must be a non-empty string"
        raise Misuse(detail)
    return key


def digest(data: bytes) -> bytes:
    """Return the hash that stands for some data in the key of a receipt."""
    return hashlib.sha256(data).hexdigest()[:32].encode()


class Receipt(msgspec.Struct, frozen=True, gc=False):
    """The key that records which job a request created or reached.

    If `at` ends with "/", the job's id is appended to it. Otherwise the id is the value of `at`.
    """

    at: bytes

    @property
    def missing(self) -> Compare:
        """The condition that the receipt has not been written."""
        return ops.missing(self.at, prefix=self._is_folder)

    @property
    def get(self) -> TxnOp:
        """The operation that reads the receipt; see `read_receipt_jobs`."""
        return ops.get(self.at, prefix=self._is_folder, limit=1)

    def put(self, job_id: JobId, lease: int) -> TxnOp:
        """Build the operation that writes the receipt for a job."""
        if self._is_folder:
            return ops.put(self.at + job_id.encode(), lease=lease)
        return ops.put(self.at, job_id, lease=lease)

    @property
    def _is_folder(self) -> bool:
        return self.at.endswith(b"/")


async def read_receipt_jobs(client: KeyStore, reads: Sequence[TxnOp]) -> list[JobId | None]:
    """Send reads of receipts, and return the job id in each; None for a missing receipt."""
    receipts = map(only, (await client.txn(success=reads)).replies if reads else ())
    return [JobId.parse(kv.value.decode() or created_id(kv)) if kv else None for kv in receipts]


def created_id(receipt: KeyValue) -> str:
    """Return the id in the key of a receipt."""
    return receipt.key.rpartition(b"/")[2].decode()


@frozen
class Receipts:
    """The receipts of one request that has an idempotency key.

    This request's receipts begin with `prefix`. All receipts for the idempotency key, whatever the
    request's body, begin with `scope`.
    """

    job_space: JobSpace
    scope: bytes
    prefix: bytes
    kept_ms: int = KEPT_MS

    @classmethod
    def of(
        cls,
        job_space: JobSpace,
        place: bytes,
        owner: tuple[str, str, str],
        request: object,
        fingerprint: Callable[[bytes], bytes] | None = None,
    ) -> Self:
        """Return the receipts of a request.

        Args:
            job_space: the space.
            place: the prefix of their keys.
            owner: the user, the operation, and the idempotency key.
            request: plain data, which a repetition must have too.
            fingerprint: that of the codecs, or encrypted arguments could be guessed from the hash.
        """
        encoded_owner = msgspec.json.encode(owner)
        content = encoded_owner + msgspec.json.encode(request, order="sorted")
        scope = place + b"http.%s." % digest(encoded_owner)
        return cls(
            job_space, scope, scope + digest(fingerprint(content) if fingerprint else content)
        )

    @staticmethod
    def written_by(client: object) -> Receipts | None:
        """Return the receipts for which `once` has made a client; None for any other client."""
        return client.receipts if isinstance(client, _ReceiptClient) else None

    def at(self, index: int) -> bytes:
        """Return the key of a receipt, without its id."""
        return self.prefix + b".%d/" % index

    def guards(self, index: int) -> tuple[Compare, ...]:
        """Return the conditions that there is neither this receipt nor one for another body."""
        return (
            Receipt(self.at(index)).missing,
            replace(ops.missing(self.scope), range_end=self.prefix),
            replace(ops.missing(ops.prefix_end(self.prefix)), range_end=ops.prefix_end(self.scope)),
        )

    def attach_to_job(self, new: NewJob, index: int, lease: int) -> NewJob:
        """Return a job that is only enqueued together with its receipt."""
        return replace(new, receipts=(self.at(index),), guards=self.guards(index), note_lease=lease)

    async def complete(
        self, count: int, attempt: Callable[[list[int], int], Awaitable[object]]
    ) -> list[KeyValue]:
        """Call `attempt` with the indexes that lack a receipt and a lease; return all receipts.

        A refusal only counts if no concurrent repetition has got further meanwhile.

        Raises:
            IdempotencyKeyReused: another request has receipts for this key.
        """
        leases = self.job_space.leases
        receipts = await self._read()
        while missing_indexes := [index for index in range(count) if index not in receipts]:
            try:
                await attempt(
                    missing_indexes, await leases.lease_for(self.kept_ms, len(missing_indexes))
                )
            except (NotDone, Misuse) as error:
                if leases.forget_if_lost(error):
                    continue
                if isinstance(error, Unavailable) and not (
                    receipts or isinstance(error, Contended)
                ):
                    raise
                previous_receipts = receipts
                receipts = await self._read_afterwards()
                if len(receipts) > len(previous_receipts):
                    continue
                if receipts:  # its own note counts only the last attempt
                    error.__notes__ = [f"{len(receipts)} of the {count} jobs were enqueued"]
                raise
            receipts = await self._read_afterwards()
            break
        return [receipts[index] for index in sorted(receipts)]

    async def once(
        self,
        effect: bytes,
        change: Callable[[JobClient], Awaitable[object]],
        summary: Callable[[bytes], bytes] = lambda _: b"",
    ) -> KeyValue | None:
        """Make a change at most once; return its receipt, or None if it changed nothing.

        Args:
            effect: the change takes effect with the transaction that puts a key with this prefix.
                The rest of that key is the id in the receipt.
            change: makes the change through the given client.
            summary: returns the value of the receipt for the value of that key.
        """

        async def attempt(_: list[int], lease: int) -> None:
            await change(cast("JobClient", _ReceiptClient(self, effect, summary, lease)))

        return next(iter(await self.complete(1, attempt)), None)

    async def _read(self) -> dict[int, KeyValue]:
        """Read this request's receipts by index, or raise IdempotencyKeyReused."""
        stored_receipts, _ = await read_all(self.job_space.client, self.scope, prefix=True)
        if not all(key.startswith(self.prefix) for key in stored_receipts):
            raise IdempotencyKeyReused(
                "this idempotency key was used for another request", code=None
            )
        start = len(self.prefix) + 1
        return {int(key[start:].partition(b"/")[0]): kv for key, kv in stored_receipts.items()}

    async def _read_afterwards(self) -> dict[int, KeyValue]:
        """Read the receipts after an attempt; raise MaybeDone if the read fails."""
        try:
            return await self._read()
        except NotDone as error:  # which would say that the attempt had no effect
            raise MaybeDone(f"the receipt could not be read: {error}") from error


@frozen
class _ReceiptClient:
    """A client that adds a receipt to the transaction that has the effect."""

    receipts: Receipts
    _effect: bytes
    _summary: Callable[[bytes], bytes]
    _lease: int

    def __getattr__(self, name: str) -> Any:
        return getattr(self.receipts.job_space.client, name)

    async def txn(
        self,
        compare: Iterable[Compare] = (),
        success: Iterable[TxnOp] = (),
        failure: Iterable[TxnOp] = (),
    ) -> TxnReply:
        """Send a transaction, adding the receipt if the transaction writes the effect's key.

        Raises:
            Contended: a concurrent request with this idempotency key wrote its receipt first.
        """
        receipts = self.receipts
        client = self.receipts.job_space.client
        operations = tuple(success)
        puts = (op for op in operations if isinstance(op, Put) and op.key.startswith(self._effect))
        if (put := next(puts, None)) is None:
            return await client.txn(compare, operations, failure)
        receipt = ops.put(
            receipts.at(0) + put.key.removeprefix(self._effect),
            self._summary(put.value),
            lease=self._lease,
            same_sequence=put.sequence or put.same_sequence,
        )
        change = ops.txn(compare, (*operations, receipt), failure)
        try:
            reply = await client.txn(receipts.guards(0), [change])
        except Refused as error:
            if error.code is ErrorCode.LEASE_NOT_FOUND:  # the caller would retry with this lease
                raise Unavailable(str(error), error.code) from None
            raise
        if not reply.succeeded:
            raise Contended
        return cast("TxnReply", reply.replies[0])
