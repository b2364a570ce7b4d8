"""The connections of an application: one client for each event loop.

Blocking programs get an event loop on a separate thread. Connections are opened on first use, and
a forked process opens its own.
"""

import atexit
import os
import threading
from collections.abc import (
    AsyncGenerator,
    Callable,
    Coroutine,
)
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
)
from typing import (
    Any,
    cast,
)
lazy import asyncio

import msgspec

from coord.errors import Misuse
from coord.process import under_test
from coord.recipes.parts.timer import Timer
from coord.workers.functions.context import body_here
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.keys import Places
lazy from coord.client.concurrency.portal import Portal
lazy from coord.client.concurrency.shield import outlasting
lazy from coord.workers.jobs.job_space import JobSpace
lazy from coord.workers.jobs.operations.signals import Seal
lazy from coord.workers.jobs.store import JobStore
lazy from coord.workers.jobs.waiting_rows import ReadOutboxes

type Connect = Callable[[], AbstractAsyncContextManager[JobClient]]


class _Connected(msgspec.Struct, frozen=True):
    """A connected client, and the generator that closes it."""

    store: "JobStore"  # noqa: UP037  # stays lazy
    lifetime: AsyncGenerator[JobClient]


class Connections:
    """The clients of one application in one process."""

    def __init__(
        self,
        connect: Connect,
        places: Places,
        timer: Timer,
        seal: Seal | None,
        read_outboxes: ReadOutboxes,
    ) -> None:
        self._read_outboxes = read_outboxes
        self._seal = seal
        self._connect = connect
        self._places = places
        self._timer = timer
        self._by_loop: dict[asyncio.AbstractEventLoop, asyncio.Task[_Connected]] = {}
        self._pid = os.getpid()
        self._portal: Portal | None = None
        self._portal_lock = threading.Lock()

    async def store(self) -> JobStore:
        """Return the job store of the running event loop; connects it on first use.

        Raises:
            CoordError: the connection failed; the next call tries again.
        """
        if under_test.store_guard is not None:
            return cast("JobStore", await under_test.store_guard(self))
        if self._pid != os.getpid():
            # After a fork, the clients belong to the parent process, even those of the same loop.
            self._pid = os.getpid()
            self._by_loop.clear()
        loop = asyncio.get_running_loop()
        connect_task = self._by_loop.get(loop)
        if connect_task is None:
            self._forget_closed()
            reset_token = body_here.set(None)  # the tasks of the client outlive a durable function
            connect_task = loop.create_task(self._open_client(), name="connect the application")
            body_here.reset(reset_token)
            self._by_loop[loop] = connect_task
        try:
            return (
                connect_task.result() if connect_task.done() else await outlasting(connect_task)
            ).store
        except BaseException:
            # Forget only a failed connection, and only if no other caller has already replaced it.
            if connect_task.done() and self._by_loop.get(loop) is connect_task:
                del self._by_loop[loop]
            raise

    def store_on(self, client: JobClient) -> JobStore:
        """Return the application's job store on a client."""
        job_space = JobSpace(client, self._places, self._timer, read_outboxes=self._read_outboxes)
        return JobStore(job_space, seal=self._seal)

    def wait[R](self, work: Coroutine[Any, Any, R]) -> R:
        """Run a coroutine on the application's own thread and wait for its result."""
        try:
            portal = self.portal
        except Misuse:
            work.close()
            raise
        return portal.run(work)

    @property
    def portal(self) -> Portal:
        """The application's own thread, started on first use."""
        with self._portal_lock:
            if self._portal is None or not self._portal.alive:
                self._portal = Portal()
                atexit.register(self.close)
            return self._portal

    async def leave(self) -> None:
        """Close the client of the running event loop, if there is one."""
        connect_task = self._by_loop.pop(asyncio.get_running_loop(), None)
        if connect_task is not None:
            await (await connect_task).lifetime.aclose()

    def close(self) -> None:
        """Close the client of the application's own thread, and end the thread; can be repeated."""
        atexit.unregister(self.close)
        with self._portal_lock:
            portal = self._portal
            self._portal = None
        if portal is not None and portal.alive:
            portal.run(self.leave())
            portal.stop()

    def move_to(self, places: Places) -> None:
        """Switch to another key layout, closing the blocking client so that it reconnects.

        Raises:
            Misuse: the client of an event loop is open.
        """
        self.close()
        self._forget_closed()
        if self._by_loop and self._pid == os.getpid():
            detail = (
                "an event loop is already connected; call configure() before connecting, or await"
                " app.aclose() first"
            )
            raise Misuse(detail)
        self._places = places

    def _forget_closed(self) -> None:
        """Forget clients whose event loop was closed without `leave`; they ended with the loop."""
        for loop in [loop for loop in self._by_loop if loop.is_closed()]:
            del self._by_loop[loop]

    async def _open_client(self) -> _Connected:
        lifetime = self._hold_client_open()
        return _Connected(self.store_on(await anext(lifetime)), lifetime)

    async def _hold_client_open(self) -> AsyncGenerator[JobClient]:
        """Yield a client. A loop closes its generators when it ends, and so also this client."""
        pid = os.getpid()
        exit_stack = AsyncExitStack()
        try:
            yield await exit_stack.enter_async_context(self._connect())
        finally:
            if os.getpid() == pid:  # a fork must not end what its parent uses
                await exit_stack.aclose()
