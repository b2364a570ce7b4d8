"""Stops consumers while a hold, as after a restore, pauses their space; see `fleet/holds.py`."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from coord.celery.keys import Keys
from coord.client import ops
from coord.client.client import Client
from coord.client.retrying import keep_running
from coord.errors import ErrorCode, Refused
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.waits import until_gone

AdmissionCallback = Callable[[bool], Awaitable[None]]

log = logging.getLogger("coord.celery")


class Admission:
    """Registers a connection as a worker of its space, which keeps a hold from being set."""

    def __init__(self, client: Client, keys: Keys, connection: bytes, lease: int) -> None:
        self._client = client
        self._keys = keys
        self._key = keys.worker(connection)
        self._lease = lease
        self.granted = asyncio.Event()
        """Set once the connection may take messages."""

    async def run(self, on_decision: AdmissionCallback | None = None) -> None:
        """Wait until there is no hold, and stay registered until the lease ends.

        Args:
            on_decision: called with True after each registration, or with False if a hold prevents
                it.
        """
        try:
            await keep_running(lambda: self._register(on_decision))
        except Refused as error:  # the session's owner reports the end of its lease
            if error.code is not ErrorCode.LEASE_NOT_FOUND:
                raise

    async def _register(self, on_decision: AdmissionCallback | None) -> None:
        """Return when the registration, or the hold that prevents it, is deleted."""
        client = self._client
        holds = self._keys.holds
        reply = await client.txn(
            [ops.missing(holds, prefix=True)], [ops.put(self._key, lease=self._lease)]
        )
        if reply.succeeded:
            self.granted.set()
            range_reply = await client.get(self._key)
        elif self.granted.is_set():
            # All keys were deleted, including this registration, and are being copied back.
            await client.revoke(self._lease)
            return
        else:
            range_reply = await client.get(holds, prefix=True, limit=1)
            for kv in range_reply.kvs:
                log.warning(
                    "the space is held by %r; no task starts until `coord backup copy` finishes "
                    "or, after a restore, until you run `coord backup release --space %s`",
                    kv.key.decode(errors="replace"),
                    self._keys.prefix.decode(),
                )
        if on_decision is not None:
            await on_decision(reply.succeeded)
        if awaited := only(range_reply):
            await until_gone(client, awaited.key, awaited.create_revision, range_reply.revision)
