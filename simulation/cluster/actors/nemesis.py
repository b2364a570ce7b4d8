"""Carries out a fault plan in a running simulation.

Cuts of several partitions are counted, so the end of one does not repair another.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any

from simulation.cluster.faults import (
    LEADER,
    ClientCut,
    Closure,
    Crash,
    DiskFull,
    Fault,
    FaultAction,
    Flap,
    Freeze,
    Leave,
    Partition,
    Pause,
    PowerLoss,
    SlowDisk,
    SlowLink,
    closed_links,
    cut_links,
)
from simulation.cluster.machines.host import Host
from simulation.cluster.schedule import Schedule
from simulation.transport.memory import MemoryNetwork

Strikers = Mapping[type, Callable[[Any, Any], None]]
"""By kind of fault: carries it out, given the fault and its host."""


class Nemesis:
    """A running fault plan."""

    def __init__(
        self,
        schedule: Schedule,
        network: MemoryNetwork,
        hosts: Sequence[Host[Any, Any]],
        client_names: Iterable[str],
        more: Strikers | None = None,
    ) -> None:
        """Create it for a simulated world.

        Args:
            schedule: time and random numbers.
            network: the simulated network.
            hosts: the machines.
            client_names: names of the clients' hosts.
            more: handlers for faults that only some worlds have.
        """
        self.struck: Counter[str] = Counter()
        self._schedule = schedule
        self._network = network
        self._hosts = hosts
        self._clients = tuple(client_names)
        self._more: Strikers = {SlowLink: self._throttle, Flap: self._flap, **(more or {})}
        self._cuts: Counter[tuple[str, str]] = Counter()
        self._rng: Random = schedule.stream("nemesis")
        self._over = False

    def follow(self, plan: Iterable[Fault]) -> None:
        """Schedule all faults of a plan."""
        for fault in plan:
            self._schedule.at(fault.at_ms, self._striker(fault))

    def strike(self, blow: FaultAction) -> None:
        """Carry out one fault now."""
        self._striker(Fault(self._schedule.now_ms, blow))()

    def leave(self) -> None:
        """Stop, and undo everything: restore links and disks, continue and restart processes."""
        self._over = True
        for source, destination in list(self._cuts):
            self._network.heal(source, destination)
        self._cuts.clear()
        for host in self._hosts:
            host.machine.slow_down(0)
            self._network.throttle(host.name, 0)
            host.machine.calm()
            host.fill_disk(False)
            if host.paused:
                host.resume()
            host.point.calls_left = None
            host.start()

    def _striker(self, fault: Fault) -> Callable[[], None]:
        def strike() -> None:
            if not self._over:
                self._schedule.note(f"blow {fault.blow}")
                self._strike(fault)

        return strike

    def _strike(self, fault: Fault) -> None:
        action = fault.blow
        self.struck[type(action).__name__] += 1
        if isinstance(action, PowerLoss):
            for host in self._hosts:
                self._crash(host, action.down_ms)
            return
        if isinstance(action, ClientCut):
            self._cut_client(action)
            return
        host = self._target(action.target)
        if type(action) in self._more:
            self._more[type(action)](action, host)
        elif isinstance(action, Partition):
            self.struck[f"Partition {action.shape.value}"] += 1
            self._part(action, host)
        elif isinstance(action, Crash):
            self._crash_soon(host, action)
        elif isinstance(action, Leave):
            host.act(lambda process: process.stop())
            self._later(action.grace_ms, host.crash)
            self._later(action.grace_ms + action.down_ms, host.start)
        elif isinstance(action, Pause):
            host.pause()
            self._later(action.last_ms, host.resume)
        elif isinstance(action, Freeze):
            self._freeze(action, host)
        elif isinstance(action, SlowDisk):
            host.machine.slow_down(action.sync_ms)
            self._later(action.last_ms, lambda: host.machine.slow_down(0))
        else:
            assert isinstance(action, DiskFull)
            place = self._hosts.index(host)
            for affected_host in [*self._hosts[place:], *self._hosts[:place]][: 1 + action.more]:
                affected_host.fill_disk(True, suddenly=action.suddenly)
                self._later(action.last_ms, partial(affected_host.fill_disk, False))

    def _target(self, target: int) -> Host[Any, Any]:
        if target != LEADER:
            return self._hosts[target]
        cores = [(host.process.core, host) for host in self._hosts if host.process is not None]
        leading = [(core.term, host.id, host) for core, host in cores if core.is_leader]
        return max(leading)[2] if leading else self._hosts[0]

    def _later(self, delay_ms: float, action: Callable[[], None]) -> None:
        def act() -> None:
            if not self._over:
                action()

        self._schedule.after(delay_ms, act)

    # --- crashes ----------------------------------------------------------------------------

    def _crash_soon(self, host: Host[Any, Any], action: Crash) -> None:
        if not host.up:
            return
        host.point.arm(action.effects, carried_out=self._rng.random() < 0.5)
        point = host.point
        # A node that makes no calls (paused, idle) is also ended eventually.
        self._later(action.effects * 10 + 50, lambda: host.crash() if host.point is point else None)
        self._later(action.effects * 10 + 50 + action.down_ms, host.start)

    def _crash(self, host: Host[Any, Any], down_ms: float) -> None:
        host.crash()
        self._later(down_ms, host.start)

    # --- partitions -------------------------------------------------------------------------

    def _part(self, action: Partition, host: Host[Any, Any]) -> None:
        target = self._hosts.index(host)
        stages = cut_links(action, target, len(self._hosts))
        each_ms = action.last_ms / len(stages)
        for number, stage in enumerate(stages):
            pairs = [
                (self._name(source), self._name(destination))
                for source, destination in sorted(stage)
            ]
            if action.clients:
                name = self._name(target)
                pairs += [(name, client) for client in self._clients]
                pairs += [(client, name) for client in self._clients]
            self._later(number * each_ms, self._cutter(pairs))
            self._later((number + 1) * each_ms, self._build_healer(pairs))

    def _flap(self, action: Flap, host: Host[Any, Any]) -> None:
        links = sorted(closed_links(action, self._hosts.index(host), len(self._hosts)))
        rng = Random(action.salt)
        refuses = action.closure is not Closure.RESET

        def close() -> None:
            for source, destination in links:
                down_ms = action.down_ms * rng.uniform(0.5, 1.0)
                names = (self._name(source), self._name(destination))
                self._network.close_peer_link(*names, down_ms, refuses=refuses)

        for number in range(action.times):
            self._later(number * (action.down_ms + action.up_ms), close)

    def _throttle(self, action: SlowLink, host: Host[Any, Any]) -> None:
        self._network.throttle(host.name, action.bytes_per_ms)
        self._later(action.last_ms, lambda: self._network.throttle(host.name, 0))

    def _cut_client(self, action: ClientCut) -> None:
        if not self._clients:
            return
        client = self._clients[action.client % len(self._clients)]
        names = [f"n{host.id}" for host in self._hosts]
        pairs = [(client, name) for name in names] + [(name, client) for name in names]
        self._cutter(pairs)()
        self._later(action.last_ms, self._build_healer(pairs))

    def _freeze(self, action: Freeze, host: Host[Any, Any]) -> None:
        names = [f"n{other.id}" for other in self._hosts if other is not host]
        own = f"n{host.id}"
        pairs = [(own, name) for name in names] + [(name, own) for name in names]
        self._cutter(pairs)()
        host.pause()
        self._later(action.last_ms, host.resume)
        self._later(action.last_ms + action.alone_ms, self._build_healer(pairs))

    def _name(self, place: int) -> str:
        return f"n{self._hosts[place].id}"

    def _cutter(self, pairs: list[tuple[str, str]]) -> Callable[[], None]:
        def cut() -> None:
            for pair in pairs:
                self._cuts[pair] += 1
                if self._cuts[pair] == 1:
                    self._network.cut(*pair)

        return cut

    def _build_healer(self, pairs: list[tuple[str, str]]) -> Callable[[], None]:
        def heal() -> None:
            for pair in pairs:
                self._cuts[pair] -= 1
                if self._cuts[pair] == 0:
                    self._network.heal(*pair)

        return heal
