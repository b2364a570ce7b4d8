"""Writes acknowledgements in the background, many in one transaction."""

import asyncio
import contextlib
from collections.abc import Callable
from itertools import islice

from coord.client.client import Client
from coord.client.retrying import is_closed, until_answered
from coord.client.session import Session
from coord.errors import CoordError
from coord.protocol.requests import TxnOp

BATCH_MAX = 512
GATHER_S = 0.02
"""How long acknowledgements are collected. Written at once, they would delay the next result."""


class AckWriter:
    """Runs one operation on each of many keys, such as the deletion of an acknowledged message.

    It stops when the session has ended, because the messages have then returned to their queues.

    Args:
        client: sends the requests.
        session: the session under which the messages are held.
        fail: called with an error after which nothing more is written.
    """

    def __init__(
        self, client: Client, session: Session, fail: Callable[[CoordError], object]
    ) -> None:
        self._client = client
        self._session = session
        self._fail = fail
        self._pending: dict[bytes, TxnOp] = {}
        """The operations that are not yet confirmed, by key."""
        self._urgent = asyncio.Event()
        self._writing: asyncio.Task[None] | None = None

    def add(self, key: bytes, operation: TxnOp, *, urgent: bool = True) -> None:
        """Run an operation on a key soon. It replaces an earlier one that is not yet written."""
        self._pending[key] = operation
        if urgent:
            self._urgent.set()
        if self._writing is None:
            self._writing = asyncio.create_task(self._write_all(), name="celery acknowledgements")

    def discard(self, key: bytes) -> None:
        """Forget the operation on a key, because the key no longer exists."""
        self._pending.pop(key, None)

    async def flush(self) -> None:
        """Return when everything is written, or nothing more can be."""
        self._urgent.set()
        while self._writing is not None:
            await asyncio.wait((self._writing,))

    async def _write_all(self) -> None:
        try:
            while self._pending and not self._session.lost.is_set():
                await until_answered(self._write_some)
        except CoordError as error:
            if not is_closed(error):
                self._fail(error)
        finally:
            self._writing = None

    async def _write_some(self) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._urgent.wait(), GATHER_S)
        self._urgent.clear()
        batch = dict(islice(self._pending.items(), BATCH_MAX))
        if batch and not self._session.lost.is_set():
            await self._client.txn(success=batch.values())
            for key, operation in batch.items():
                if self._pending.get(key) is operation:
                    del self._pending[key]
