"""Publishes a list of messages atomically, even if they exceed one transaction.

They are first stored in portions, as large values that soon expire. The transaction with the
caller's conditions makes these values permanent, and writes a key under unsent/ for each. The
messages then count as sent. Publishing a portion deletes its key in the same transaction, on
condition that it exists, so it is published exactly once.

The sender publishes the portions immediately. If it dies, a consumer takes over after two seconds.
"""

import asyncio
import logging
from collections.abc import Sequence
from uuid import uuid4

import msgspec

from coord.celery.keys import Keys
from coord.celery.large_values import LargeValues
from coord.celery.prefix_reads import read_prefix
from coord.celery.publisher import OutgoingMessage, Publisher
from coord.client import ops
from coord.client.client import Client
from coord.client.retrying import keep_running
from coord.errors import CoordError, Misuse, Refused
from coord.protocol.requests import Compare, TxnOp, TxnReply
from coord.recipes.lock import Lock
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.interfaces import KeptLease, only
from coord.recipes.parts.timer import WallTimer
from coord.recipes.parts.waits import until_changed, until_gone

STALLED_S = 2.0
"""A consumer takes over after this time without progress, which is safe if the sender lives."""
NESTED_OPS = 256
"""Operations per nested transaction, because the length of one list of operations is limited."""
OWNER = b"unsent"

log = logging.getLogger("coord.celery")
encode_portion = msgspec.msgpack.Encoder().encode
decode_portion = msgspec.msgpack.Decoder(list[OutgoingMessage]).decode


class UnsentMessages:
    """The messages of one application that count as sent, but are not yet in their queues."""

    def __init__(self, client: Client, keys: Keys, publisher: Publisher) -> None:
        self._client = client
        self._keys = keys
        self._publisher = publisher
        self._expiry = ExpiryLeases(client, WallTimer())
        self._large_values = LargeValues(client, keys.prefix, self._expiry)

    async def publish(
        self,
        messages: Sequence[OutgoingMessage],
        compare: Sequence[Compare],
        success: Sequence[TxnOp],
        failure: Sequence[TxnOp],
    ) -> TxnReply:
        """Like `Publisher.publish`, but no error and no crash leaves only some published."""
        portions = list(self._publisher.portions(messages, with_bodies=True))
        if len(portions) == 1:
            return await self._publisher.send(portions[0], compare, success, failure)
        references: dict[bytes, bytes] = {}

        async def commit() -> TxnReply:
            references.clear()
            prefix = self._keys.unsent + uuid4().hex.encode()
            steps: list[TxnOp] = []
            for number, portion in enumerate(portions):
                key = prefix + b"/%08d" % number
                references[key] = await self._large_values.shorten(
                    OWNER, encode_portion(portion), 0
                )
                steps += [
                    ops.put(key, references[key]),
                    *self._large_values.keep(references[key], 0),
                ]
            starts = range(0, len(steps), NESTED_OPS)
            nested = [ops.txn(success=steps[start : start + NESTED_OPS]) for start in starts]
            return await self._client.txn(compare, [*nested, *success], failure)

        reply = await self._expiry.retrying(commit)
        if reply.succeeded:
            try:
                for (key, reference), portion in zip(references.items(), portions, strict=True):
                    await self._send(key, reference, portion)
            except CoordError as error:
                log.warning(
                    "some tasks could not be sent now; they are stored, and a worker will send "
                    "them later: %s",
                    error,
                )
        return reply

    async def take_over(self, session: KeptLease) -> None:
        """Publish what dead senders have left, until cancelled.

        Raises:
            SessionLost: the session ended; another consumer continues.
            Unavailable: the client was closed.
        """
        await keep_running(lambda: self._finish_stalled(session))

    async def _finish_stalled(self, session: KeptLease) -> None:
        await self._until_stalled()
        if hold := await Lock(self._client, self._keys.finisher).try_acquire(session):
            try:
                for kv in await read_prefix(self._client, self._keys.unsent):
                    await self._send_stored(kv.key, kv.value)
            finally:
                await hold.abandon()

    async def _until_stalled(self) -> None:
        """Return once the first unsent portion has waited for STALLED_S."""
        client = self._client
        unsent = self._keys.unsent
        while True:
            reply = await client.get(unsent, prefix=True, limit=1)
            if first := only(reply):
                try:
                    async with asyncio.timeout(STALLED_S):
                        await until_gone(client, first.key, first.create_revision, reply.revision)
                except TimeoutError:
                    return
            else:
                await until_changed(client, unsent, reply.revision, prefix=True)

    async def _send_stored(self, key: bytes, reference: bytes) -> None:
        """Publish a portion; one that is refused stays, and must not hold up the others."""
        try:
            if (value := await self._large_values.read(reference)) is not None:
                await self._send(key, reference, decode_portion(value))
            elif (await self._client.delete(key)).deleted:  # else somebody has just published it
                log.error("the tasks of %r are lost, because their keys were deleted", key)
        except (Refused, Misuse, msgspec.DecodeError) as error:
            log.error("the tasks of %r cannot be sent; will retry: %s", key, error)

    async def _send(self, key: bytes, reference: bytes, portion: Sequence[OutgoingMessage]) -> None:
        sent = self._large_values.delete_with(key, reference)
        await self._publisher.send(portion, [ops.exists(key)], [sent])
