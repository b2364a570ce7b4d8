"""A process's connection to the cluster, for kombu and Celery, which do not use asyncio.

Kombu and Celery fork, and they close and reopen connections from any thread. A connection can only
be used by the process that created it. In a forked child it raises an error that makes kombu
connect again.
"""

import logging
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

import coord
from coord.celery.address import Address
from coord.client.client import Client
from coord.errors import ErrorCode, MaybeDone, Unavailable
from coord.recipes.parts.waits import pause_before_retry

TRIES_AFTER_TASK = 6
"""Each lasts 10 s, the client's timeout."""
RETRY_S = 0.2

R = TypeVar("R")
log = logging.getLogger("coord.celery")


class ClusterConnection:
    """A client with its thread. The constructor returns after the cluster has answered.

    It closes when it is garbage collected, which is how Celery releases a result backend.

    Raises:
        CoordError: no member answers, or the login is refused.
    """

    def __init__(
        self, address: Address, timeout_ms: float | None = None, *, use_reserve: bool = False
    ) -> None:
        # New messages and results can be read from the leader first.
        self._blocking = coord.connect(
            address.endpoints or None, read_from="leader", use_reserve=use_reserve, **address.access
        )
        self._portal = self._blocking._portal
        self.client: Client = self._blocking._client
        """For coroutines that are passed to `run`."""
        try:
            self._blocking.get(address.prefix, timeout_ms=timeout_ms)
        except BaseException:
            self._blocking.close()
            raise
        # The collector may run on any thread, also the client's own, which cannot wait for its end.
        closer = threading.Thread(target=self._blocking.close, name="coord-close", daemon=True)
        weakref.finalize(self, self._portal.call_soon, closer.start).atexit = False

    @property
    def is_usable(self) -> bool:
        """Whether it is open and belongs to this process."""
        return self._portal.alive

    def check_usable(self) -> None:
        """Do nothing if it is usable.

        Raises:
            Unavailable: the connection is closed, or belongs to the parent process.
        """
        if not self.is_usable:
            raise Unavailable(
                "the connection is closed or belongs to the parent process", ErrorCode.STOPPING
            )

    def run(self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine on the client's thread and return its result.

        Raises:
            Unavailable: the connection is closed, or belongs to the parent process.
        """
        try:
            self.check_usable()
        except Unavailable:
            work.close()
            raise
        return self._portal.run(work)

    def run_after_task(self, work: Callable[[], Coroutine[Any, Any, R]]) -> R:
        """Run a coroutine that records what a task did, and try for about a minute.

        The task has run and may not run again, so its result would otherwise be lost in an outage.

        Args:
            work: creates the coroutine for each try; repeating it must have no further effect.

        Raises:
            CoordError: the last try failed.
        """
        return self.run(_repeated(work))

    def call_soon(self, callback: Callable[..., object], *args: object) -> None:
        """Call a function on the client's thread without waiting; ignored if it is not usable."""
        self._portal.call_soon(callback, *args)

    def close(self) -> None:
        """Close the client; does nothing in a forked child."""
        self._blocking.close()


async def _repeated(work: Callable[[], Coroutine[Any, Any, R]]) -> R:
    for _ in range(TRIES_AFTER_TASK - 1):
        try:
            return await work()
        except (Unavailable, MaybeDone) as error:
            log.warning("the cluster does not answer; trying again to record a task: %s", error)
            await pause_before_retry(error, RETRY_S)
    return await work()
