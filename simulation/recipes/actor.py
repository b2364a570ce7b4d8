"""The environment of one simulated program: its client, random numbers and journal."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Protocol

from coord.client import ops
from coord.client.client import Client
from coord.errors import CoordError, MaybeDone, Unavailable
from coord.protocol.requests import Compare
from coord.recipes.errors import NotHolder, SessionLost
from simulation.cluster.actors.process import Process
from simulation.cluster.violation import Violation
from simulation.recipes.journal import Guarded, Journal, Tenure

EFFECTS = b"effect/"
_EXPECTED_ERRORS = (Unavailable, MaybeDone, SessionLost, NotHolder)
_POLL_S = 0.05


class Held(Protocol):
    """Something held, such as a lock or a leadership, with a key, a token and a guard."""

    @property
    def key(self) -> bytes:
        """Its key in the line of waiters."""
        ...

    @property
    def token(self) -> int:
        """Its fencing token."""
        ...

    def guard(self) -> Compare:
        """Return the condition that makes a transaction fail once it has ended."""
        ...


class Oracle(Protocol):
    """The newest state of all nodes, which the simulation knows but no client does."""

    @property
    def revision(self) -> int:
        """The newest revision."""
        ...

    @property
    def has_late_requests(self) -> bool:
        """Whether a request that the faults have delayed may still be applied."""
        ...

    def keys(self, prefix: bytes) -> int | None:
        """Return the number of keys under a prefix, or None if no node is running."""
        ...


class Actor:
    """One program in one process.

    Args:
        name: unique in the run.
        client: the client of its process.
        process: the process in which it runs.
        luck: its own random number generator.
        journal: the journal of the run.
        think_ms: mean duration of its pauses, in milliseconds.
        ttl_ms: time to live of its sessions, in milliseconds.
        is_over: tells whether it should end.
        oracle: the newest state of all nodes.
    """

    def __init__(
        self,
        name: str,
        client: Client,
        process: Process,
        luck: Random,
        journal: Journal,
        think_ms: float,
        ttl_ms: int,
        is_over: Callable[[], bool],
        oracle: Oracle,
    ) -> None:
        self.name = name
        self.client = client
        self.rng = luck
        self.journal = journal
        self.ttl_ms = ttl_ms
        self.oracle = oracle
        self._process = process
        self._think_ms = think_ms
        self.is_over = is_over
        """Whether it should start nothing new."""

    @property
    def now_ms(self) -> float:
        """The true time, only for the journal."""
        return self._process.now_ms

    def count(self, what: str) -> None:
        """Count an event."""
        self.journal.counts[what] += 1

    @contextmanager
    def at_work(self, kind: str) -> Iterator[None]:
        """Count one more program of this kind as running, so that others can wait for its end."""
        self.journal.at_work[kind] += 1
        try:
            yield
        finally:
            self.journal.at_work[kind] -= 1

    def failed(self, error: CoordError) -> None:
        """Count an error that a program must expect. Any other is a violation."""
        if not isinstance(error, _EXPECTED_ERRORS):
            raise Violation(f"{self.name} got {error!r}") from error
        self.count(f"told {type(error).__name__}")

    async def think(self, times: float = 1.0) -> None:
        """Pause for a random time, whose mean is `times` the usual one."""
        await asyncio.sleep(self.rng.expovariate(1.0 / (times * self._think_ms)) / 1_000.0)

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait for a condition that only the simulation can check."""
        while not holds():  # noqa: ASYNC110 - no client can watch this
            await asyncio.sleep(_POLL_S)

    def begins(self, what: str, held: Held) -> Tenure:
        """Record in the journal that the resource `what` is held from now on."""
        tenure = Tenure(what, held.key, held.token, self.now_ms)
        self.journal.tenures.append(tenure)
        return tenure

    def ends(self, tenure: Tenure) -> None:
        """Record that a resource is no longer held, or is about to be released."""
        if tenure.until_ms is None:
            tenure.until_ms = self._process.believed_ms()

    async def write(self, tenure: Tenure, guard: Compare) -> None:
        """Send a write that may take effect only during a tenure, and record the answer."""
        put = ops.put(EFFECTS + tenure.what.encode(), str(tenure.token))
        try:
            reply = await self.client.txn([guard], [put])
        except MaybeDone as error:
            self.failed(error)
            return
        self.journal.guarded.append(Guarded(tenure, reply.revision, reply.succeeded))


Program = Callable[[Actor], Awaitable[None]]
