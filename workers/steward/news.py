"""Watches entries with times for the earliest one, for chores that sleep until the next time.

This stores a single number, however many entries there are. Entries from before the start of the
watch must be read; only later ones are reported here.
"""

import asyncio
from collections.abc import Callable

from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore, UntilCompacted, next_batch
from coord.recipes.parts.timer import Timer
from coord.recipes.parts.waiting import until_told

LONG_AGO = 0


class SoonerNews:
    """Run `follow` as a task; call `clear` before reading the entries, and `sleep` afterwards."""

    def __init__(self, client: KeyStore, prefix: bytes, when: Callable[[KeyValue], int]) -> None:
        """Prepare; nothing is sent.

        Args:
            client: the client for the watch.
            prefix: the prefix of the entries.
            when: returns the time of an entry in Unix milliseconds.
        """
        self._client = client
        self._prefix = prefix
        self._when = when
        self._soonest_unix_ms: int | None = None
        self._told = asyncio.Event()

    async def follow(self, revision: int) -> None:
        """Watch entries written after `revision`, until cancelled.

        Raises:
            Unavailable: the cluster cannot be reached.
        """
        while True:
            with UntilCompacted():
                async with self._client.watch(
                    self._prefix, prefix=True, start_revision=revision + 1, no_delete=True
                ) as watch:
                    while True:
                        batch = await next_batch(watch)
                        for event in batch.events:
                            self._tell(self._when(event.kv))
                        revision = batch.revision
            revision = (await self._client.get(self._prefix)).revision
            self._tell(LONG_AGO)  # wake the sleeper to read all entries up to here

    def clear(self) -> None:
        """Forget the reported times; a read that starts now includes their entries."""
        self._soonest_unix_ms = None
        self._told.clear()

    async def sleep(self, until_unix_ms: int | None, timer: Timer) -> None:
        """Return at `until_unix_ms` (None: never), or at an earlier time reported since `clear`."""
        while True:
            soonest = self._soonest_unix_ms
            if until_unix_ms is not None:
                soonest = until_unix_ms if soonest is None else min(soonest, until_unix_ms)
            if soonest is not None and timer.now_unix_ms() >= soonest:
                return
            self._told.clear()
            await until_told(self._told, timer, soonest)

    def _tell(self, unix_ms: int) -> None:
        if self._soonest_unix_ms is None or unix_ms < self._soonest_unix_ms:
            self._soonest_unix_ms = unix_ms
            self._told.set()
