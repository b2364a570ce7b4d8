"""Changes the members of a cluster in use: they join, leave, move and lose their disks.

The cluster grows from one member to three and five, and shrinks to three. After that, a new member
replaces the oldest one repeatedly, until none of the first members is left. Clients connect with
the address of only one running member.
"""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable

from coord import aio
from coord.errors import MaybeDone, NotDone
from simulation.chaos.cluster.campaign import Campaign, Plan
from simulation.chaos.node_fleet import NodeFleet

_SIZES = (3, 5, 3)
_POLL_S = 0.2
_SETTLE_S = 60.0


class ChangingCluster:
    """The client's view of a fleet: one address."""

    def __init__(self, fleet: NodeFleet) -> None:
        self.fleet = fleet

    @property
    def endpoints(self) -> str:
        """The client address of the first member that runs."""
        return self.fleet.endpoints().split(",")[0]

    def pid(self, name: str) -> int | None:
        """Return a node's process id; None while it does not run."""
        machine = self.fleet.machines.get(name)
        return machine.process.pid if machine and machine.is_up and machine.process else None


class MemberChanges:
    """Changes the members of a fleet that starts with n1 alone, and restarts killed members."""

    def __init__(self, fleet: NodeFleet, say: Callable[[str], None]) -> None:
        self.done: list[str] = []
        """The changes made, in order."""
        self._fleet = fleet
        self._report = say
        self._members = deque(["n1"])
        self._kept_down = ""
        """The member that was stopped on purpose, and must not be restarted yet."""
        self._names = (f"n{number}" for number in range(2, 10_000))

    async def run(self, seconds: float) -> None:
        """Go through all sizes, then replace the oldest member repeatedly.

        This ends when the time is over and none of the first members is left.

        Raises:
            TimeoutError: a change took longer than a minute.
        """
        until_s = time.monotonic() + seconds
        restarter = asyncio.create_task(self._keep_restarting())
        try:
            for size in _SIZES:
                while len(self._members) < size:
                    await self._join()
                while len(self._members) > size:
                    await self._remove()
            while time.monotonic() < until_s or "n3" in self._members:  # the last original
                await self._join()
                await self._remove()
                await self._move()
                await self._lose_disk()
        finally:
            restarter.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await restarter

    async def settle(self) -> None:
        """Wait until all members serve, including those just killed."""
        await asyncio.to_thread(self._restart_killed)
        await self._settle()

    async def _keep_restarting(self) -> None:
        while True:
            await asyncio.sleep(_POLL_S)
            await asyncio.to_thread(self._restart_killed)

    def _restart_killed(self) -> None:
        for name in list(self._members):
            if name != self._kept_down and not self._fleet.machines[name].is_up:
                self._fleet.start_again(name)

    async def _join(self) -> None:
        name = next(self._names)
        contact = next(member for member in self._members if self._fleet.machines[member].is_up)
        await asyncio.to_thread(self._fleet.join, name, contact)
        self._members.append(name)
        await self._record(f"{name} joined")

    async def _remove(self) -> None:
        name = self._members[0]
        await self._retry_change(lambda client: client.remove_member(name))
        self._members.popleft()
        await self._record(f"{name} removed")
        await asyncio.to_thread(self._fleet.forget, name)

    async def _move(self) -> None:
        name = self._kept_down = self._members[-1]
        await asyncio.to_thread(self._fleet.stop, name)
        address = self._fleet.move(name)
        await self._retry_change(lambda client: client.move_member(name, address))
        self._kept_down = ""
        await self._record(f"{name} moved")

    async def _lose_disk(self) -> None:
        name = self._kept_down = self._members[0]
        if self._fleet.machines[name].is_up:
            await asyncio.to_thread(self._fleet.kill, name)
        await asyncio.to_thread(self._fleet.empty, name)
        await self._retry_change(lambda client: client.replace_member(name))
        self._fleet.machines[name].options = ("--join", self._fleet.endpoints())
        self._kept_down = ""
        await self._record(f"{name} replaced")

    async def _retry_change(self, change: Callable[[aio.Client], Awaitable[object]]) -> None:
        """Repeat a change until it succeeds; too few members may be running at first."""
        async with aio.connect(self._fleet.endpoints()) as client:
            while True:
                try:
                    await change(client)
                    return
                except NotDone, MaybeDone:
                    await asyncio.sleep(_POLL_S)

    async def _settle(self) -> None:
        members = tuple(self._members)
        await asyncio.to_thread(self._fleet.await_voters, *members, timeout_s=_SETTLE_S)

    async def _record(self, change: str) -> None:
        await self._settle()
        self.done.append(change)
        self._report(f"{change}; members now {', '.join(self._members)}")


class MembersCampaign(Campaign):
    """Writers and watchers on a cluster whose members change and whose leader is killed."""

    def __init__(self, plan: Plan, fleet: NodeFleet, progress: Callable[[str], None]) -> None:
        """Prepare a campaign on a fleet whose only member is n1."""
        super().__init__(plan, ChangingCluster(fleet), progress)
        self.changes = MemberChanges(fleet, progress)

    async def _disturb(self) -> None:
        killing = asyncio.create_task(super()._disturb())
        await self.changes.run(self._plan.seconds)
        await killing
        await self.changes.settle()
