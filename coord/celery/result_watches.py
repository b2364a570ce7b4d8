"""Watches the results that a process waits for. Used on the client's thread only.

Up to 100 results are watched one by one. For more, one watch of all results costs the cluster less.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from coord.celery.result_store import ResultStore
from coord.client.client import Client
from coord.client.concurrency.tasks import first_of
from coord.client.retrying import keep_running
from coord.errors import CoordError
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import Following, UntilCompacted, next_batch
from coord.recipes.parts.paging import read_keys

SINGLE_MAX = 100

log = logging.getLogger("coord.celery")


class ResultWatches:
    """Calls `receive` with key and state of each watched result, the present state first."""

    def __init__(
        self,
        store: ResultStore,
        receive: Callable[[bytes, bytes], object],
        results: bytes = b"result/",
    ) -> None:
        self._store = store
        self._results = store.prefix + results
        """The prefix of all results."""
        self._client = store.client
        self._prefix = store.prefix
        self._receive = receive
        self._single: dict[bytes, asyncio.Task[None]] = {}
        """The results that have their own watch."""
        self._shared: dict[bytes, int] = {}
        """The results found by the watch of all, each with the last revision passed on."""
        self._unread: set[bytes] = set()
        """Those whose present state must be read, because it may be older than the watch."""
        self._has_unread = asyncio.Event()
        self._watching: asyncio.Task[None] | None = None

    def uses(self, client: Client) -> bool:
        """Whether it uses this client."""
        return self._client is client

    def add(self, key: bytes) -> None:
        """Watch a result from now on, and pass on its present state."""
        if len(self._single) < SINGLE_MAX and key not in self._shared:
            self.remove(key)
            self._single[key] = asyncio.create_task(self._retry(lambda: self._watch_one(key)))
            return
        self._shared[key] = 0
        self._unread.add(key)
        self._has_unread.set()
        if self._watching is None:
            self._watching = asyncio.create_task(self._retry(self._watch_all))

    def remove(self, key: bytes) -> None:
        """Watch a result no longer."""
        if task := self._single.pop(key, None):
            task.cancel()
        self._shared.pop(key, None)
        if not self._shared and self._watching is not None:
            self._watching.cancel()
            self._watching = None

    async def _retry(self, watch: Callable[[], Awaitable[None]]) -> None:
        async def step() -> None:
            with UntilCompacted():
                await watch()

        def warn(error: CoordError) -> None:
            log.warning("cannot watch for results; retrying: %s", error)

        with suppress(CoordError):  # the client was closed
            await keep_running(step, warn, on=CoordError)

    async def _watch_one(self, key: bytes) -> None:
        stored = self._prefix + key
        watch = self._client.watch(stored, no_delete=True)
        try:
            # Both requests go to the same node at the same time. Usually the answer of the fast
            # read is as new as the watch. If not, a linearizable read follows.
            reply = await self._client.get(stored, serializable=True)
            await watch
            if reply.revision < watch.revision:
                reply = await self._client.get(stored)
            passed_on = 0
            for kv in reply.kvs:
                passed_on = kv.mod_revision
                await self._pass_on_text(kv)
            while True:
                for event in (await next_batch(watch)).events:
                    if event.kv.mod_revision > passed_on:
                        await self._pass_on_text(event.kv)
        finally:
            await watch.cancel()

    async def _watch_all(self) -> None:
        async with self._client.watch(self._results, prefix=True, no_delete=True) as watch:
            self._unread = set(self._shared)
            self._has_unread.set()
            await first_of(self._read_changes(watch), self._read_present())

    async def _read_changes(self, watch: Following) -> None:
        while True:
            for event in (await next_batch(watch)).events:
                await self._pass_on(event.kv)

    async def _read_present(self) -> None:
        while True:
            await self._has_unread.wait()
            self._has_unread.clear()
            keys = [self._prefix + key for key in self._unread & self._shared.keys()]
            self._unread.clear()
            for kv in await read_keys(self._client, keys):
                if kv is not None:
                    await self._pass_on(kv)

    async def _pass_on(self, kv: KeyValue) -> None:
        """Pass on a state, unless the result is not watched, or the state or a later one was."""
        key = kv.key.removeprefix(self._prefix)
        if self._shared.get(key, kv.mod_revision) < kv.mod_revision:
            self._shared[key] = kv.mod_revision
            await self._pass_on_text(kv)

    async def _pass_on_text(self, kv: KeyValue) -> None:
        """Pass on a state, unless it is large and was deleted or replaced meanwhile."""
        text = await self._store.text(kv)
        if text is not None:
            self._receive(kv.key.removeprefix(self._prefix), text)
