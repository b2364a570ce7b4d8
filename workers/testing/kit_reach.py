"""Connects an application to the world of a test kit, instead of a cluster."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from coord.client.concurrency.portal import Portal
from coord.errors import Misuse
from coord.workers.app.connections import Connections
from coord.workers.jobs.store import JobStore
from coord.workers.testing.kit_outboxes import KitOutboxes

CLOSED = "the test kit is closed"
Wait = Callable[[Coroutine[Any, Any, Any]], Any]


class KitPortal(Portal):
    """A portal without a thread, which waits for coroutines with a given function."""

    def __init__(self, wait: Wait) -> None:
        self.find_current = lambda: self
        self._wait = wait
        self._open = True

    @property
    def alive(self) -> bool:
        """Whether the kit is open."""
        return self._open

    @property
    def is_inherited(self) -> bool:
        """Always False, because the portal has no thread that a fork could leave behind."""
        return False

    @property
    def is_running_here(self) -> bool:
        """Always True, because the portal has no thread that could race with the caller."""
        return True

    def run[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run `work` in the loop of the kit and return its result.

        Raises:
            Misuse: it was called by a coroutine, or the kit is closed.
        """
        if not self._open:
            work.close()
            raise Misuse(CLOSED)
        try:
            refuse_in_a_loop()
            answer: R = self._wait(work)
        finally:
            work.close()  # no effect if it has run
        return answer

    def stop(self) -> None:
        """Refuse further calls."""
        self._open = False


class KitConnections(Connections):
    """Connections that use the same store in every loop and thread; see Connections."""

    def __init__(
        self, store: JobStore, portal: KitPortal, outboxes: KitOutboxes | None = None
    ) -> None:
        self.outboxes = outboxes
        self._store = store
        self._kit_portal = portal

    async def store(self) -> JobStore:
        """Return the store of the kit."""
        return self._store

    def wait[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine and return its result."""
        return self._kit_portal.run(work)

    @property
    def portal(self) -> Portal:
        """The portal of the kit."""
        return self._kit_portal

    async def leave(self) -> None:
        """Close nothing: the kit does."""

    def close(self) -> None:
        """Close nothing: the kit does."""


def refuse_in_a_loop() -> None:
    """Refuse blocking calls in coroutines.

    Raises:
        Misuse: this thread runs an event loop.
    """
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    detail = "this would block the event loop; in coroutines use the methods that end in _async"
    raise Misuse(f"{detail}, and AsyncKit")


def waiting_in(loop: asyncio.AbstractEventLoop) -> Wait:
    """Return a function with which threads can wait for coroutines in `loop`."""

    def wait(work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, loop).result()

    return wait
