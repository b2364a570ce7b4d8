"""Kills and stops processes: workers, their children, the steward, the leader of the cluster."""

import asyncio
import contextlib
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Container, Sized
from enum import Enum
from random import Random

from coord import aio
from coord.errors import CoordError
from coord.recipes.election import Election
from coord.workers.jobs.keys import Places
from simulation.chaos.cluster.campaign import Cluster
from simulation.chaos.jobs.fleet import Fleet, Member
from simulation.chaos.jobs.plan import Plan

LEADER_PAUSE_S = 2.0
_LOOK_S = 0.1


class Hit(Enum):
    """What can happen to a process."""

    KILL_WORKER = "workers killed"
    STOP_WORKER = "workers stopped past their lease"
    KILL_CHILD = "children killed"
    KILL_STEWARD = "stewards killed"
    STOP_STEWARD = "stewards stopped past their lease"
    KILL_LEADER = "leader nodes killed"
    STOP_LEADER = "leader nodes stopped"
    OUTAGE = "outages of all nodes, longer than the leases"
    DEPLOY = "workers replaced by a deploy"


_WEIGHTS = {
    Hit.KILL_WORKER: 5, Hit.STOP_WORKER: 3, Hit.KILL_CHILD: 3, Hit.KILL_STEWARD: 2,
    Hit.STOP_STEWARD: 2, Hit.KILL_LEADER: 2, Hit.STOP_LEADER: 1, Hit.OUTAGE: 1,
}  # fmt: skip


class Nemesis:
    """Kills or stops a process at regular intervals, in an order that depends on the seed."""

    def __init__(
        self,
        plan: Plan,
        cluster: Cluster,
        fleet: Fleet,
        client: aio.Client,
        serving: Container[str],
        say: Callable[[str], None],
    ) -> None:
        """Prepare; `serving` always has the names of the live workers."""
        self.hits: Counter[Hit] = Counter()
        self.killed_s: dict[str, float] = {}
        """When workers were killed or stopped, by name, on the monotonic clock."""
        self._plan = plan
        self._cluster = cluster
        self._fleet = fleet
        self._client = client
        self._serving = serving
        self._say = say
        self._rng = Random(plan.seed)
        self._continuing: set[asyncio.Task[None]] = set()

    async def run(self, enqueued: Sized = ()) -> None:
        """Kill and stop processes for the planned time; wait until all stopped ones continue.

        Args:
            enqueued: always has the acknowledged jobs; see `Plan.jobs_min`.
        """
        began_s = time.monotonic()
        order = [hit for hit, weight in _WEIGHTS.items() for _ in range(weight)]
        self._rng.shuffle(order)
        number = 0
        while True:
            number += 1
            next_s = began_s + number * self._plan.hit_every_s
            if next_s > began_s + self._plan.seconds:
                break
            await asyncio.sleep(max(0.0, next_s - time.monotonic()))
            if self._plan.jobs_min:
                await self._wait_for_progress(number, enqueued, began_s)
            await self._hit(order[number % len(order)])
        await asyncio.gather(*self._continuing)

    async def _wait_for_progress(self, number: int, enqueued: Sized, began_s: float) -> None:
        """Delay fault `number` until its share of jobs is enqueued and three workers are live."""
        plan = self._plan
        share = plan.jobs_min * (number - 1) * plan.hit_every_s / plan.seconds
        while time.monotonic() < began_s + plan.seconds + plan.settle_s:
            if len(enqueued) >= share and len(self._able()) > 2:
                return
            await asyncio.sleep(_LOOK_S)

    async def deploy(self, until_s: float) -> None:
        """Replace the oldest worker again and again, until a time of the monotonic clock."""
        while time.monotonic() + self._plan.deploy_every_s < until_s:
            await asyncio.sleep(self._plan.deploy_every_s)
            if len(able := self._able()) > 2:
                self._fleet.replace(able[0])
                self.hits[Hit.DEPLOY] += 1
                self._say(f"{Hit.DEPLOY.value}: {able[0].name}")

    async def _hit(self, hit: Hit) -> None:
        name = None
        match hit:
            case Hit.KILL_LEADER | Hit.STOP_LEADER:
                name = await self._hit_leader(stop=hit is Hit.STOP_LEADER)
            case Hit.KILL_STEWARD | Hit.STOP_STEWARD:
                member = await self._steward()
                if member is not None:
                    name = self._hit_worker(member, stop=hit is Hit.STOP_STEWARD)
            case Hit.KILL_WORKER | Hit.STOP_WORKER:
                member = self._any()
                if member is not None:
                    name = self._hit_worker(member, stop=hit is Hit.STOP_WORKER)
            case Hit.OUTAGE:
                name = await self._stop_all_nodes()
            case Hit.KILL_CHILD:
                name = self._kill_child()
        if name is not None:
            self.hits[hit] += 1
            self._say(f"{hit.value}: {name}")

    def _any(self) -> Member | None:
        """Return a random live worker, if at least two others remain."""
        serving = self._able()
        return self._rng.choice(serving) if len(serving) > 2 else None

    def _able(self) -> list[Member]:
        """Return the workers that are running, not stopped, and registered as live."""
        running = (
            member for member in self._fleet.members if member.is_alive and not member.stopped
        )
        return [member for member in running if member.name in self._serving]

    async def _steward(self) -> Member | None:
        leader = None
        with contextlib.suppress(CoordError):
            leader = await Election(self._client, Places().steward).leader()
        if leader is None:
            return None
        name = leader.value.decode()
        serving = self._able()
        stewards = (member for member in serving if member.name == name and len(serving) > 2)
        return next(stewards, None)

    def _hit_worker(self, member: Member, *, stop: bool) -> str:
        self.killed_s[member.name] = time.monotonic()
        if not stop:
            self._fleet.kill(member)
            return member.name
        self._fleet.stop(member)
        task = asyncio.create_task(self._go_on(member, self._plan.ttl_s * 2))
        self._continuing.add(task)
        task.add_done_callback(self._continuing.discard)
        return member.name

    async def _go_on(self, member: Member, after_s: float) -> None:
        await asyncio.sleep(after_s)
        self._fleet.go_on(member)

    def _kill_child(self) -> str | None:
        member = self._any()
        children = member.children if member else []
        if not children:
            return None
        child = self._rng.choice(children)
        with contextlib.suppress(ProcessLookupError):
            os.kill(child, signal.SIGKILL)
        assert member is not None
        return member.name

    async def _stop_all_nodes(self) -> str | None:
        try:
            names = [member.name for member in (await self._client.status()).members]
        except CoordError:
            return None
        pids = list(filter(None, map(self._cluster.pid, names)))
        for signal_number, then_s in (
            (signal.SIGSTOP, 1.5 * self._plan.ttl_s),
            (signal.SIGCONT, 0),
        ):
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal_number)
            await asyncio.sleep(then_s)
        return ", ".join(names)

    async def _hit_leader(self, *, stop: bool) -> str | None:
        try:
            status = await self._client.status()
        except CoordError:
            return None
        names = {member.node: member.name for member in status.members}
        name = names.get(status.leader, "")
        pid = self._cluster.pid(name) if name else None
        if pid is None:
            return None
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP if stop else signal.SIGKILL)
            if stop:
                await asyncio.sleep(LEADER_PAUSE_S)
                os.kill(pid, signal.SIGCONT)
        return name
