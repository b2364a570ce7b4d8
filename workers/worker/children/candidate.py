"""A new child, as in a reload. It stays outside the pool until it has started successfully."""

from contextlib import AbstractContextManager
from typing import Protocol

import msgspec

from coord.client.concurrency.shield import outlasting
from coord.workers.child_protocol import Loaded
from coord.workers.worker.children.child_process import ChildProcess
from coord.workers.worker.children.fork_servers import Preloader

START_S_MAX = 300.0  # a child that takes longer may be waiting for a lock, or for a server


class CandidatePool(Protocol):
    """The pool that a candidate will join."""

    application: Loaded

    @property
    def is_stopping(self) -> bool:
        """Whether the pool is shutting down."""

    @property
    def is_retrying_start(self) -> bool:
        """Whether a child has failed to start, and the pool is about to try again."""

    @property
    def is_settled(self) -> bool:
        """Whether no child is starting, failing to start, or exiting."""

    def reserve_index(self, lowest: int = 0) -> AbstractContextManager[int]:
        """Reserve the lowest unused process index while a child starts."""

    def adopt(self, child: ChildProcess, index: int, *, concurrent: bool) -> None:
        """Make a candidate that is ready a regular child."""

    def recycle(self, child: ChildProcess) -> None:
        """Let a child exit, and only then start another; interrupt the jobs of a shared child."""

    def replace(self, child: ChildProcess, *, shared_exit_s: float = 0.0) -> None:
        """Let a child finish its jobs and exit, and start another.

        With a process hook, the new child starts after that exit. It waits at most `shared_exit_s`
        for a busy shared child, whose jobs may never end.
        """


class Candidate(msgspec.Struct):
    """A new child and, with preloading, the server that has forked it."""

    child: ChildProcess | None = None
    server: Preloader | None = None

    async def discard(self) -> None:
        """Kill both processes, and wait until they have ended."""
        if self.child is not None:
            self.child.kill("its release was not accepted")
        if self.server is not None:
            self.server.kill()
            await outlasting(self.server.over)
        if self.child is not None:
            await self.child.over()
