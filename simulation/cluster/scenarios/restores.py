"""Runs in which the cluster is backed up, and restored several times under a running program.

The program writes, takes backups and mirrors the keys through a watch, with the real client. A
restore replaces all disks by any of the backups, so it may also undo an earlier restore.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import pairwise
from random import Random

import attrs

from coord.client.client import Client
from coord.client.config.settings import Settings
from coord.errors import CoordError
from coord.node.data_folder.restore import write_seed
from coord.node.driver import Node
from coord.protocol.model import KeyValue
from coord.store.snapshots import restart, revision_clock
from simulation.cluster.actors.operator import TOKEN
from simulation.cluster.actors.process import Process
from simulation.cluster.checks.lease_checks import SessionRecord
from simulation.cluster.checks.replay import Replay
from simulation.cluster.checks.store_checks import StoreChecks
from simulation.cluster.checks.watch_checks import WatchRecord
from simulation.cluster.faults import Fault, Run, Swarm
from simulation.cluster.machines.member_host import unix_ms
from simulation.cluster.scenarios.short_runs import draw_short_swarm, with_faults
from simulation.cluster.schedule import Schedule, Trace
from simulation.cluster.violation import Violation
from simulation.cluster.world import Application, World, all_keys
from simulation.transport.memory import MemoryNetwork

Keys = dict[bytes, KeyValue]
_PREFIX = b"k/"
_FAULTS = ("crashes", "partitions", "power_losses", "pauses", "client_cuts")
_CATCH_UP_MS = 5_000.0


def draw_restore_run(rng: Random) -> Run:
    """Draw a cluster with two or three restores, and faults that may interrupt a first start."""
    restores = rng.choice((2, 2, 3))
    swarm = attrs.evolve(
        draw_short_swarm(rng, rng.choice((1, 3, 3))),
        fault_ms=1_000.0 * restores + 500,
        restores_ms=tuple(1_000 * (n + rng.uniform(0.8, 1.2)) for n in range(restores)),
    )
    return with_faults(rng, swarm, rng.choices(_FAULTS, k=rng.randint(0, 3)))


class Program:
    """The application that outlives the restores; see `world.Application`."""

    name = "c1"
    restarts = forgeries = 0

    def __init__(self, schedule: Schedule, network: MemoryNetwork, addresses: list[str]) -> None:
        self.watches: list[WatchRecord] = []
        self.sessions: list[SessionRecord] = []
        self.puts: list[tuple[int, bytes, bytes]] = []
        """Revision, key and value of the acknowledged ones, each sent after the last returned."""
        self.leases: list[int] = []
        self.backups: list[list[bytes]] = []
        self.mirrors: list[tuple[int, Keys]] = []
        """Each state that it believed the store to have, with its revision."""
        self.quiet = False
        """Whether a put was acknowledged after the faults; it then only watches."""
        self._rng = schedule.stream("program")
        self._addresses = addresses
        self._stopping = False
        settings = Settings(
            endpoints=tuple(addresses), timeout_ms=500.0, attempt_ms=150.0, heartbeat_ms=300.0,
            silence_ms=900.0, draw=self._rng.randint,
        )  # fmt: skip
        self.process = Process(self.name, schedule, network, settings, 1.0, self._main)

    def start(self) -> None:
        """Do nothing: its process begins with the first step."""

    def stop_asking(self) -> None:
        """Stop writing after one more put."""
        self._stopping = True

    def watches_behind(self, _revision: int) -> list[WatchRecord]:
        """Return none: its watch is judged by `mirrors`."""
        return []

    async def _main(self, client: Client) -> None:
        async def repeat(action: Callable[[Client], Awaitable[None]], pause_s: float) -> None:
            while True:
                with suppress(CoordError):  # under faults, any request may fail
                    await action(client)
                await asyncio.sleep(self._rng.uniform(0, 2 * pause_s))

        await asyncio.gather(
            repeat(self._write, 0.06), repeat(self._back_up, 0.2), repeat(self._mirror, 0.02)
        )

    async def _write(self, client: Client) -> None:
        if self.quiet:
            return
        self.leases.append((await client.grant(ttl=0.1)).lease)
        key = _PREFIX + b"%d" % self._rng.randrange(8)
        value = self._rng.randbytes(8)
        is_last = self._stopping
        self.puts.append(((await client.put(key, value)).revision, key, value))
        self.quiet = is_last

    async def _back_up(self, client: Client) -> None:
        if self._stopping:
            return
        endpoint = self._rng.choice(self._addresses)
        parts = [await client.snapshot_part(endpoint=endpoint)]
        while not parts[-1].last:
            parts.append(await client.snapshot_part(parts[0].snapshot, len(parts), endpoint))
        self.backups.append([part.chunk for part in parts])

    async def _mirror(self, client: Client) -> None:
        reply = await client.get(_PREFIX, prefix=True)
        keys = {kv.key: kv for kv in reply.kvs}
        self.mirrors.append((reply.revision, keys))
        async with client.watch(_PREFIX, prefix=True, start_revision=reply.revision + 1) as watch:
            async for batch in watch:
                keys = keys | {event.kv.key: event.kv for event in batch.events}
                self.mirrors.append((batch.revision, keys))


class RestoreWorld(World):
    """A world that is restored at `swarm.restores_ms`, if it has a backup by then."""

    def __init__(self, seed: int, swarm: Swarm, trace: Trace | None = None) -> None:
        super().__init__(seed, swarm, trace)
        self._rng = self.schedule.stream("restores")
        self._states: dict[int, Keys] = {}  # by revision, of all clusters that have ended
        self._restored: Keys | None = None  # until a member has started with them

    def run(self, plan: tuple[Fault, ...]) -> None:
        """See World."""
        for at_ms in self.swarm.restores_ms:
            self.schedule.at(at_ms, self._restore)
        try:
            super().run(plan)
        finally:
            self._program.process.kill()

    def verify(self) -> None:
        """Check what the program was told against the logs of all clusters."""
        program = self._program
        end_ms = self.schedule.now_ms + _CATCH_UP_MS
        while not program.mirrors or program.mirrors[-1][0] < program.puts[-1][0]:
            if not self.schedule.step(end_ms):
                raise Violation("restore: a watch has neither the last put nor an error")
        self._replay_log()
        for (before, *_), (after, *_) in pairwise(program.puts):
            if after <= before:
                raise Violation(f"restore: revision {after} was acknowledged after {before}")
        for revision, key, value in program.puts:
            kv = self._states.get(revision, {}).get(key)
            if kv is None or kv.value != value:
                raise Violation(f"restore: the put of revision {revision} is in no log")
        for revision, keys in program.mirrors:
            if keys != self._states.get(revision):
                raise Violation(f"restore: a watch has missed changes before revision {revision}")
        if len(set(program.leases)) < len(program.leases):
            raise Violation("restore: a lease id was granted twice")

    def _applications(self, addresses: list[str]) -> Sequence[Application]:
        self._program = Program(self.schedule, self.network, addresses)
        return [self._program]

    def _restore(self) -> None:
        if not self._program.backups:
            return
        pieces = self._rng.choice(self._program.backups)
        backup = restart.survey(pieces, TOKEN)
        self.schedule.note(f"restore revision {backup.revision}")
        self.counts["restores"] += 1
        revision = revision_clock.start_revision(backup.revision, unix_ms(self.schedule))
        for host in self.hosts:
            host.wipe()
            chunks = restart.restarted(pieces)
            index = max(backup.applied_index, 1)
            write_seed(host.machine.disk, host.name, TOKEN, chunks, index, backup.lineage, revision)
            self.schedule.after(self._rng.uniform(1, 50), host.start)
        self._replay_log()
        self._restored = self._states[backup.revision]
        self.checks.expect_restore()

    def _replay_log(self) -> None:
        if self._restored is None:
            self.replay.extend(self.checks.log)
            self._states |= self.replay.store.past

    def _started(self, node: Node) -> None:
        """Check the first member of a restored cluster, and begin its history."""
        keys = self._restored
        self._restored = None
        if keys is None:
            return
        kvs = all_keys(node.store)
        revision = node.store.revision
        if {kv.key: kv for kv in kvs} != keys:
            raise Violation(f"restore: the backup had {keys}, the member has {kvs}")
        if revision <= (newest := max(self._states)):
            raise Violation(f"restore: the revision went back from {newest} to {revision}")
        self.replay = Replay()
        self.store_checks = StoreChecks()
        model = self.replay.store
        model.revision = model.compact_revision = self.store_checks.revision = revision
        model.keys = dict(keys)
        model.past = {revision: keys}
