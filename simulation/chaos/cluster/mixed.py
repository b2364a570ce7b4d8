"""A campaign on members with both transports, in which a killed member returns with the other."""

import asyncio
from collections.abc import Callable

from simulation.chaos.cluster.campaign import Campaign, Plan
from simulation.chaos.cluster.members import ChangingCluster
from simulation.chaos.node_fleet import NodeFleet

TRANSPORTS = ("libzmq", "native")
_OTHER = {"native": "libzmq", "libzmq": "native"}


class _WholeFleet(ChangingCluster):
    @property
    def endpoints(self) -> str:
        return self.fleet.endpoints()


class MixedCampaign(Campaign):
    """One run against a fleet that was started with `TRANSPORTS`."""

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
