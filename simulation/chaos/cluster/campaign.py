"""Runs a campaign: a cluster of processes, writers, watchers, and a task that kills the leader."""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Callable
from typing import Protocol

import attrs

from coord import aio
from coord.errors import MaybeDone, NotDone
from simulation.chaos.cluster.records import (
    Found,
    WatcherRecord,
    WriterRecord,
    longest_pause_ms,
    resume_gaps_ms,
    violations,
)

_PREFIX = b"chaos/"
_VALUE = b"x" * 256
_PAGE_KEYS = 20_000
_SETTLE_S = 30.0  # time for the watchers to receive the last write
_REQUEST_TIMEOUT_MS = 10_000.0


@attrs.frozen
class Plan:
    """Settings of a campaign."""

    seconds: float = 60.0
    writers: int = 8
    watchers: int = 4
    kill_every_s: float = 5.0
    pause_instead: bool = False
    """Stop the leader (SIGSTOP) for two seconds instead of killing it."""


@attrs.frozen
class Report:
    """The result of a campaign."""

    acknowledged: int
    unknown: int
    undone: int
    revisions: int
    events_seen: int
    gaps_ms: tuple[float, ...]
    violations: tuple[str, ...]
    longest_pause_ms: float = 0.0
    """Longest time in which no writer got an answer."""


class Cluster(Protocol):
    """The cluster that a campaign uses."""

    @property
    def endpoints(self) -> str:
        """Addresses for new connections."""
        ...

    def pid(self, name: str) -> int | None:
        """Return a node's process id; None while it does not run."""
        ...


class Campaign:
    """One run against a running cluster (started with --restart)."""

    def __init__(self, plan: Plan, cluster: Cluster, progress: Callable[[str], None]) -> None:
        self._plan = plan
        self._cluster = cluster
        self._progress = progress
        self._writers = [WriterRecord() for _ in range(plan.writers)]
        self._watchers = [WatcherRecord() for _ in range(plan.watchers)]
        self._kills_s: list[float] = []
        self._over = False

    async def run(self) -> Report:
        """Write, watch and kill for the planned time, then compare the results."""
        watching = [asyncio.create_task(self._watch(record)) for record in self._watchers]
        writing = [
            asyncio.create_task(self._write(number, record))
            for number, record in enumerate(self._writers)
        ]
        await self._disturb()
        self._over = True
        await asyncio.gather(*writing)
        async with aio.connect(
            self._cluster.endpoints, timeout=_REQUEST_TIMEOUT_MS / 1000
        ) as client:
            store = await _read_all(client)
        await self._let_watchers_finish(watching, len(store))
        return self._report(store)

    async def _write(self, number: int, record: WriterRecord) -> None:
        count = 0
        async with aio.connect(
            self._cluster.endpoints, timeout=_REQUEST_TIMEOUT_MS / 1000
        ) as client:
            while not self._over:
                key = _PREFIX + b"%02d/%08d" % (number, count)
                count += 1
                try:
                    reply = await client.put(key, _VALUE)
                except MaybeDone:
                    record.unknown.append(key)
                except NotDone:
                    record.undone.append(key)
                else:
                    record.acknowledged[key] = reply.revision
                    record.answered_s.append(time.monotonic())

    async def _watch(self, record: WatcherRecord) -> None:
        async with aio.connect(self._cluster.endpoints) as client:
            first = (await client.status()).compact_revision + 1
            async with client.watch(_PREFIX, prefix=True, start_revision=first) as watch:
                async for batch in watch:
                    record.seen += [(event.kv.mod_revision, event.kv.key) for event in batch.events]

    async def _disturb(self) -> None:
        """Kill the leader at intervals, for the planned time."""
        plan = self._plan
        began_s = time.monotonic()
        next_s = began_s + plan.kill_every_s
        while next_s < began_s + plan.seconds:
            await asyncio.sleep(max(0.0, next_s - time.monotonic()))
            await self._hit_leader()
            next_s += plan.kill_every_s
        await asyncio.sleep(max(0.0, began_s + plan.seconds - time.monotonic()))

    async def _hit_leader(self) -> str:
        name, pid = await self._find_leader()
        self._kills_s.append(time.monotonic())
        if self._plan.pause_instead:
            os.kill(pid, signal.SIGSTOP)
            await asyncio.sleep(2.0)
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
        else:
            os.kill(pid, signal.SIGKILL)
        written = sum(len(writer.acknowledged) for writer in self._writers)
        self._progress(f"{name} hit; {written} writes acknowledged so far")
        return name

    async def _find_leader(self) -> tuple[str, int]:
        """Ask the cluster, because the ready file may be outdated after an election."""
        async with aio.connect(self._cluster.endpoints) as client:
            while True:
                # Only answered by a node that knows a leader.
                await client.get(_PREFIX, count_only=True)
                status = await client.status()
                names = {member.node: member.name for member in status.members}
                name = names.get(status.leader, "")
                pid = self._cluster.pid(name) if name else None
                if pid is not None:
                    return name, pid
                await asyncio.sleep(0.05)

    async def _let_watchers_finish(self, watching: list[asyncio.Task[None]], events: int) -> None:
        until_s = time.monotonic() + _SETTLE_S
        while time.monotonic() < until_s:
            if all(len(record.seen) >= events for record in self._watchers):
                break
            await asyncio.sleep(0.05)
        for task in watching:
            task.cancel()
        await asyncio.gather(*watching, return_exceptions=True)

    def _report(self, store: dict[bytes, Found]) -> Report:
        return Report(
            acknowledged=sum(len(writer.acknowledged) for writer in self._writers),
            unknown=sum(len(writer.unknown) for writer in self._writers),
            undone=sum(len(writer.undone) for writer in self._writers),
            revisions=len(store),
            events_seen=sum(len(watcher.seen) for watcher in self._watchers),
            gaps_ms=tuple(resume_gaps_ms(self._kills_s, self._writers)),
            longest_pause_ms=longest_pause_ms(self._writers),
            violations=tuple(violations(self._writers, self._watchers, store)),
        )


async def _read_all(client: aio.Client) -> dict[bytes, Found]:
    """Read all keys of the campaign in pages, at one revision."""
    stored_keys: dict[bytes, Found] = {}
    start = _PREFIX
    revision = 0
    end = _PREFIX[:-1] + bytes((_PREFIX[-1] + 1,))
    while True:
        page = await client.get(
            start, range_end=end, limit=_PAGE_KEYS, revision=revision, keys_only=True
        )
        revision = revision or page.revision
        for kv in page.kvs:
            stored_keys[kv.key] = Found(kv.create_revision, kv.version)
        if not page.more:
            return stored_keys
        start = page.kvs[-1].key + b"\0"
