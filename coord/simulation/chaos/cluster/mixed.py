"""A campaign on members with both transports, in which a killed member returns with the other."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from coord.simulation.chaos.cluster.campaign import Campaign, Plan
from coord.simulation.chaos.cluster.members import ChangingCluster
from coord.simulation.chaos.node_fleet import NodeFleet

_OTHER = {"native": "libzmq", "libzmq": "native"}


@contextmanager
def started_mixed_fleet(folder: Path, nodes: int) -> Iterator[NodeFleet]:
    """Run a cluster whose members use the two transports in turn, during a `with` block."""
    fleet = NodeFleet(folder)
    names = [f"n{number}" for number in range(1, nodes + 1)]
    transport = "libzmq"
    for name in names:
        fleet.use_transport(name, transport)
        transport = _OTHER[transport]
    try:
        fleet.found(*names)
        fleet.await_voters(*names)
        yield fleet
    finally:
        fleet.end()


class _WholeFleet(ChangingCluster):
    @property
    def endpoints(self) -> str:
        return self.fleet.endpoints()


class MixedCampaign(Campaign):
    """One run against a fleet from `started_mixed_fleet`."""

    def __init__(self, plan: Plan, fleet: NodeFleet, progress: Callable[[str], None]) -> None:
        super().__init__(plan, _WholeFleet(fleet), progress)
        self._fleet = fleet

    async def _hit_leader(self) -> str:
        name = await super()._hit_leader()
        if not self._plan.pause_instead:
            fleet = self._fleet
            await asyncio.to_thread(fleet.await_end, name)
            transport = _OTHER[fleet.machines[name].transport]
            fleet.use_transport(name, transport)
            fleet.start_again(name)
            self._progress(f"{name} restarts with {transport}")
        return name
