"""A simulated machine: a permanent disk, and a node process that can be restarted on it.

The host runs the node when a message arrives or when the node's clock requires it. It can pause the
process, end it between any two calls to its interfaces, and restart it from the disk. How a process
starts depends on its kind: see `member_host` and `raft_world`.
"""

from collections.abc import Callable, Mapping
from random import Random
from typing import Protocol

import attrs

from coord.raft.core import RaftCore
from coord.raft.messages import Membership
from coord.wal.interfaces import Storage
from simulation.cluster.checks.invariants import RaftChecks
from simulation.cluster.machines.taps import (
    Crashed,
    CrashPoint,
    DriftingClock,
    TappedClients,
    TappedPeers,
    TappedStorage,
)
from simulation.cluster.schedule import Alarm, Schedule
from simulation.transport.memory import MemoryNetwork

_RESTART_MS = 50.0  # delay before a supervisor restarts a dead process
_TURN_MS = 0.1  # minimum time between two iterations of a node, in which messages collect


def peer_address(number: int, moves: int = 0) -> str:
    """Return a node's address for peers, after a number of moves."""
    return f"tcp://n{number}:{2380 + moves}"


def client_address(number: int) -> str:
    """Return a node's address for clients."""
    return f"client-{number}"


class CannotStart(Exception):
    """The process ended while starting, and must be started again."""


class Machine(Protocol):
    """A disk that outlives its processes."""

    def crash(self) -> None:
        """Lose unsynced data as in a crash; the last opened storage becomes unusable."""
        ...

    def slow_down(self, sync_ms: float) -> None:
        """Let each sync take at least `sync_ms`; 0 restores the normal speed."""
        ...

    def fill(self, full: bool) -> None:
        """Fill up the disk, or free the space again."""
        ...

    def calm(self) -> None:
        """Cause no more random faults."""
        ...


class Process(Protocol):
    """A process on a host, usually a coord.node.driver.Node."""

    @property
    def core(self) -> RaftCore:
        """Its consensus core."""
        ...

    def turn(self) -> None:
        """Do all work that is possible now."""
        ...

    def stop(self) -> None:
        """Begin to leave."""
        ...

    def next_wake_ms(self) -> float:
        """The time of the next iteration without messages, by its own clock."""
        ...


@attrs.frozen
class Ports:
    """What a process is given at its start."""

    storage: TappedStorage
    peers: TappedPeers
    clients: TappedClients
    clock: DriftingClock
    draw: Callable[[int, int], int]
    report: Callable[[str, Mapping[str, object]], None]


class Host[P: Process, M: Machine]:
    """A machine in the simulated world."""

    def __init__(
        self,
        number: int,
        schedule: Schedule,
        network: MemoryNetwork,
        checks: RaftChecks,
        machine: M,
        pace: float,
        observe: Callable[[int, P], None],
        dying: Callable[[P], None] = lambda process: None,
    ) -> None:
        """Create a machine without a running process.

        Args:
            number: number of the machine, from 1.
            schedule: time and random numbers.
            network: the simulated network.
            checks: receives all messages and disk writes.
            machine: the disk.
            pace: rate of its clock; 1.0 is true time.
            observe: called with `number` and the process after every iteration.
            dying: called before a process crashes, possibly during an iteration.
        """
        self.id = number
        self.node = number
        """The number of the node that runs here, or ran here last."""
        self.process: P | None = None
        self.machine = machine
        self.point = CrashPoint()
        self.paused = False
        self.full = False
        self.starts = 0
        self.turns = 0
        self.address = peer_address(number)
        """Its address for peers."""
        self._schedule = schedule
        self._network = network
        self._checks = checks
        self._rng: Random = schedule.stream(f"node {number}")
        self._busy_until_ms = 0.0
        self.clock = DriftingClock(self._local_ms, pace, self._rng.uniform(0, 1e6))
        self._observe = observe
        self._dying = dying
        self._alarm: Alarm | None = None
        self._last_turn_ms = 0.0
        self._storage: TappedStorage | None = None
        self._links: tuple[TappedPeers, TappedClients] | None = None

    @property
    def name(self) -> str:
        """The name of its process in the network."""
        return f"n{self.id}"

    @property
    def up(self) -> bool:
        """Whether a process runs here, even if paused."""
        return self._links is not None

    @property
    def can_turn(self) -> bool:
        """Whether a process runs and is not paused."""
        return self.up and not self.paused

    # --- life -------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the process, unless one is running."""
        if self.up:
            return
        self.starts += 1
        self.point = CrashPoint()
        self.paused = False
        try:
            self._come_up()
        except CannotStart as reason:
            self._die(reason)

    def _come_up(self) -> None:
        """Start the process: _listen, then _stand.

        Raises:
            CannotStart: it crashed while starting, and must be started again.
        """
        raise NotImplementedError

    def _build(self, ports: Ports) -> P:
        """Make the process."""
        raise NotImplementedError

    def _listen(self, node: int) -> TappedPeers:
        """Open the addresses of `node`."""
        self.node = node
        point = self.point
        note = self._schedule.note
        peers = self._network.peers(self.name, self.address, self.wake)
        clients = self._network.listener(self.name, client_address(self.id), self.wake)
        self._links = (
            TappedPeers(peers, node, self._checks, point, note),
            TappedClients(clients, node, point, note),
        )
        return self._links[0]

    def _stand(self, storage: Storage, first_list: Membership) -> None:
        """Run the process with the data on the disk; see RaftChecks.restarted."""
        assert self._links is not None
        self._checks.restarted(self.node, storage.recovered, first_list)
        self._storage = TappedStorage(storage, self.node, self._checks, self.point)
        self._storage.full = self.full
        self._schedule.note(f"start {self.id} as {self.node:x}")
        draw = self._rng.randint
        process = self._build(Ports(self._storage, *self._links, self.clock, draw, self._report))
        self.process = process
        self._storage.core = process.core
        self.wake()

    def _die(self, reason: CannotStart) -> None:
        """End a process that failed to start; a supervisor starts it again."""
        self._schedule.note(f"cannot start {self.id}: {reason}")
        self._hang_up()
        self._schedule.after(_RESTART_MS, self.start)

    def crash(self) -> None:
        """Kill the process; the disk loses data as in a crash."""
        if not self.up:
            return
        self._schedule.note(f"crash {self.id}")
        process = self.process
        self.process = None
        if process is not None:
            self._checks.crashed(self.node, process.core)
            self._dying(process)
        self._hang_up()
        self.machine.crash()

    def _hang_up(self) -> None:
        if self._alarm is not None:
            self._alarm.cancel()
        self._storage = None
        links = self._links
        self._links = None
        for link in links or ():
            link.close()

    def pause(self) -> None:
        """Pause the process; incoming messages wait."""
        self.paused = True

    def resume(self) -> None:
        """Continue a paused process."""
        self.paused = False
        self.wake()

    def fill_disk(self, full: bool, *, suddenly: bool = False) -> None:
        """Let the disk report no free space, or space again; with `suddenly`, writes fail too."""
        self.full = full
        self.machine.fill(full and suddenly)
        if self._storage is not None:
            self._storage.full = full

    def compute(self, took_ms: float) -> None:
        """Let time pass for the running iteration; the next one waits for its end."""
        self._busy_until_ms = self._local_ms() + took_ms

    def _local_ms(self) -> float:
        now_ms = self._schedule.now_ms
        return now_ms if now_ms > self._busy_until_ms else self._busy_until_ms

    def wake(self) -> None:
        """Run the node soon, because a message has arrived."""
        self._turn_at(self._schedule.now_ms)

    def _turn_at(self, due_ms: float) -> None:
        if self._links is None or self.paused:
            return
        due_ms = max(due_ms, self._last_turn_ms + _TURN_MS)
        if self._alarm is not None and self._alarm.pending:
            if self._alarm.due_ms <= due_ms:
                return
            self._alarm.cancel()
        self._alarm = self._schedule.at(due_ms, self._turn)

    def _turn(self) -> None:
        if self._schedule.now_ms < self._busy_until_ms:
            self._turn_at(self._busy_until_ms)
            return
        self.turns += 1
        self._last_turn_ms = self._schedule.now_ms
        self.act(lambda process: process.turn())

    def act(self, action: Callable[[P], None]) -> None:
        """Run an action in the process, and check its effects."""
        process = self.process
        if process is None or self.paused:
            return
        try:
            action(process)
        except Crashed:
            self.crash()
            return
        self._checks.turned(self.node, process.core)
        self._observe(self.id, process)
        wait_ms = self.clock.until_ms(process.next_wake_ms())
        self._turn_at(self._local_ms() + wait_ms)

    def _report(self, event: str, fields: Mapping[str, object]) -> None:
        fields_text = " ".join(f"{name}={value}" for name, value in fields.items())
        self._schedule.note(f"node {self.id}: {event} {fields_text}")
