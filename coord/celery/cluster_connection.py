"""A process's connection to the cluster, for kombu and Celery, which do not use asyncio.

Kombu and Celery fork, and they close and reopen connections from any thread. A connection can only
be used by the process that created it. In a forked child it raises an error that makes kombu
connect again.
"""

import logging
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, cast

import coord
from coord.celery.address import Address
from coord.celery.outage_retries import PatientClient, patience_s, patiently
from coord.client.client import Client
from coord.errors import CoordError, ErrorCode, Unavailable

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
        self.client = cast(Client, PatientClient(self._blocking._client))
        """For coroutines that are passed to `run`."""
        try:
            self.run(self._greet(address, timeout_ms))
        except BaseException:
            self._blocking.close()
            raise
        # The collector may run on any thread, also the client's own, which cannot wait for its end.
        closer = threading.Thread(target=self._blocking.close, name="coord-close", daemon=True)
        weakref.finalize(self, self._portal.call_soon, closer.start).atexit = False

    async def _greet(self, address: Address, timeout_ms: float | None) -> None:
        timeout = None if timeout_ms is None else timeout_ms / 1000
        await self.client.get(address.prefix, timeout=timeout)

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

    def run[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine on the client's thread and return its result.

        On behalf of a worker's task, it survives an outage; see `outage_retries`.

        Raises:
            Unavailable: the connection is closed, or belongs to the parent process.
        """
        try:
            self.check_usable()
            wait_s = patience_s()
        except CoordError:
            work.close()
            raise
        return self._portal.run(patiently(work, wait_s) if wait_s else work)

    def call_soon(self, callback: Callable[..., object], *args: object) -> None:
        """Call a function on the client's thread without waiting; ignored if it is not usable."""
        self._portal.call_soon(callback, *args)

    def close(self) -> None:
        """Close the client; does nothing in a forked child."""
        self._blocking.close()
