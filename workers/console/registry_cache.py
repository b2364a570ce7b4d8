"""Keeps the live workers and their functions between requests, until a watch reports a change."""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import AsyncExitStack

from attrs import evolve, frozen

from coord.errors import CoordError
from coord.protocol.model import Event
from coord.recipes.parts.interfaces import Following, next_batch
from coord.workers.functions.catalog import Application, Catalog, read_catalog
from coord.workers.jobs.fleet.functions import last_functions_key
from coord.workers.jobs.job_space import JobSpace
from coord.workers.jobs.role_fallback import if_permitted
from coord.workers.worker_registry import (
    WorkerEntry,
    WorkerFunctions,
    read_entry,
    read_worker_functions,
)

WATCH_S = 10.0  # so an idle session watches nothing, and a stalled watch does no lasting harm

log = logging.getLogger("coord.workers")


@frozen
class Registry:
    """The live workers and the published functions; none if the user may not read them.

    Of a worker's entry, only its functions and the queues that it was given are kept up to date.
    """

    workers: Sequence[WorkerFunctions]
    _catalog: Catalog

    def catalog(self, app: Application | None) -> Catalog:
        """Return a catalog for one request, with its own warnings."""
        return evolve(self._catalog, app=app, warnings=set())


class RegistryCache:
    """The registry as one user sees it. Without an open watch, every call reads it again."""

    def __init__(self, job_space: JobSpace) -> None:
        self._job_space = job_space
        self._registry: Registry | None = None
        self._changes = 0
        self._is_watching = False
        self._task: asyncio.Task[None] | None = None

    async def read(self) -> Registry:
        """Return the registry. A change may take as long to appear as its event takes to arrive."""
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._watch(), name="console registry")
        if self._registry is not None:
            return self._registry
        changes = self._changes
        client = self._job_space.client
        places = self._job_space.places
        workers: Sequence[WorkerFunctions] = ()
        with if_permitted():  # with the application, a role can enqueue without seeing workers
            workers = await read_worker_functions(client, places)
        registry = Registry(workers, await read_catalog(client, places, workers=workers))
        # Only a reading that lies wholly within the watch, and saw no event, can have missed none.
        if self._is_watching and changes == self._changes:
            self._registry = registry
        return registry

    def forget(self) -> None:
        """Make the next call read the registry again."""
        self._registry = None
        self._changes += 1

    def stop(self) -> None:
        """Close the watches."""
        if self._task is not None:
            self._task.cancel()

    async def _watch(self) -> None:
        """Watch for WATCH_S. After a failure, wait as long, so that requests do not repeat it."""
        try:
            async with asyncio.timeout(WATCH_S):
                await self._follow_registry()
        except* TimeoutError:
            pass  # the next request starts another watch
        except* CoordError as errors:
            log.debug("cannot watch the workers: %s", errors.exceptions[0])
            await asyncio.sleep(WATCH_S)

    async def _follow_registry(self) -> None:
        places = self._job_space.places
        async with AsyncExitStack() as stack:
            watches = [
                await stack.enter_async_context(self._job_space.client.watch(prefix, prefix=True))
                for prefix in (places.workers, places.functions, last_functions_key(places))
            ]
            self._set_watching(True)
            stack.callback(self._set_watching, False)
            async with asyncio.TaskGroup() as tasks:
                for watch in watches:
                    tasks.create_task(self._follow(watch))

    def _set_watching(self, is_watching: bool) -> None:
        self._is_watching = is_watching
        self.forget()

    async def _follow(self, watch: Following) -> None:
        while True:
            if not all(map(self._is_heartbeat, (await next_batch(watch)).events)):
                self.forget()

    def _is_heartbeat(self, event: Event) -> bool:
        """Whether an event only updates the counters of a known worker, as happens every second."""
        if self._registry is None or not event.kv.key.startswith(self._job_space.places.workers):
            return False
        entry = read_entry(event.kv.value)
        return entry is not None and any(
            live.worker.name == entry.name and _summarize(live.worker) == _summarize(entry)
            for live in self._registry.workers
        )


def _summarize(entry: WorkerEntry) -> tuple[object, ...]:
    return entry.started_unix_ms, entry.functions, entry.given_queues
