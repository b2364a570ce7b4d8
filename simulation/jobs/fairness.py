"""Checks the rule of admission with random limits: `python -m simulation.jobs.fairness`.

The steward's real chore runs against a local store. Jobs arrive, end and are cancelled, and rules
and stewards change. There are no faults, so the chore comes to rest after each event, and whatever
it has left undone then is a mistake. `fairness_rules` has what is checked.

Even seeds have tenants that share one limit; odd seeds have limits that overlap in any way. In
every fifth seed, one tenant is alone most of the time, so that the worker may pass its slots on.
"""

import asyncio
from collections import Counter
from random import Random

import click

from coord.testing.local import settle
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.store import JobStore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore, read_limits
from simulation.cluster.violation import Violation
from simulation.jobs.fairness_rules import FairnessRules, Lane
from simulation.jobs.harness.hand_worker import Held, passing_slots
from simulation.jobs.harness.job_world import JobWorld, at_work
from simulation.jobs.play import QUEUES

TICK_MS = 100
HOLD_TICKS_MAX = 3  # the longest run of a job, and the longest time between two tokens
_BACKLOG = 4  # waiting jobs of a "noisy" lane, which is refilled at every tick


class _Run:
    """The limits and jobs of one seed."""

    def __init__(self, seed: int) -> None:
        self._rng = rng = Random(seed)
        self._world = world = JobWorld()
        self._jobs = JobStore(world.client, world.places, world.timer)
        self._limits = LimitStore(world.client, world.places, world.timer)
        self._running: list[tuple[int, Held]] = []
        self._kinds: list[tuple[str, ...]]
        self._is_lonely = seed % 5 == 0
        has_tenants = self._is_lonely or seed % 2 == 0
        if has_tenants:
            self._ruled = ["all", "tenant.*", "tenant.0"]
            self._kinds = [("all", f"tenant.{number}") for number in range(rng.randint(2, 6))]
        else:
            self._ruled = names = list("abcd"[: rng.randint(2, 4)])
            self._kinds = [(name,) for name in names if rng.random() < 0.8]
            self._kinds += [tuple(rng.sample(names, rng.randint(2, len(names)))) for _ in "123"]
        self._noisy = [kind for kind in self._kinds if rng.random() < 0.7]
        self._queues: tuple[str, ...] = QUEUES
        if self._is_lonely:
            self._ruled = ["all"]
            self._noisy = self._kinds[:1]
            self._queues = QUEUES[:1]
        self.rules = FairnessRules(HOLD_TICKS_MAX * TICK_MS, may_reserve=not has_tenants)

    async def run(self) -> None:
        async with passing_slots(self._world.client, self._world.timer) as self._worker:
            await self._run_terms()

    async def _run_terms(self) -> None:
        for name in self._ruled:
            await self._set_rule(name)
        # Each round has a new steward. Changed rules and urgent jobs would reset the bound on the
        # waiting time, so the last, long round has no disturbances.
        for ticks, disturbance_rate in ((20, 0.3), (20, 0.3), (120, 0.0)):
            self.rules.restart()
            async with at_work(self._world, AdmissionChore):
                await self._check()
                for _ in range(ticks):
                    await self._tick(disturbance_rate)

    async def _tick(self, unrest: float) -> None:
        rng = self._rng
        timer = self._world.timer
        timer.advance(TICK_MS)
        await self._check()
        for entry in [
            running_job for running_job in self._running if running_job[0] <= timer.now_unix_ms()
        ]:
            self._running.remove(entry)
            if rng.random() < 0.2:
                await self._worker.complete(entry[1])
            elif await self._worker.complete_all([entry[1]]):
                self.rules.counts["slots passed on by the worker"] += 1
            await self._check()
        chance = 0.02 if self._is_lonely else 0.2
        for kind in self._kinds:
            lane = Lane(frozenset(kind), 4)
            wanted = _BACKLOG if kind in self._noisy else int(rng.random() < chance)
            for _ in range(wanted - len(self.rules.waiting.get(lane, ()))):
                await self._enqueue(kind, lane.priority)
        await self._check()
        if rng.random() < unrest:
            await self._disturb()
            await self._check()

    async def _disturb(self) -> None:
        rng = self._rng
        way = self._rng.random()
        waiting = [*jobs for jobs in self.rules.waiting.values()]
        if way < 0.3 and waiting:
            job_id = rng.choice(waiting)
            await self._jobs.cancel(job_id)
            self.rules.cancel(job_id)
        elif way < 0.6:
            await self._enqueue(rng.choice(self._kinds), rng.choice((0, 9)))
        else:
            await self._set_rule(rng.choice(self._ruled))
            self.rules.restart()

    async def _set_rule(self, name: str) -> None:
        rng = self._rng
        concurrency, rate = rng.choice(((1, 0), (1, 0), (2, 0), (4, 0), (0, 1), (2, 1), (0, 0)))
        rate = 0 if self._is_lonely else rate
        if concurrency or rate:
            period_ms = TICK_MS * rng.randint(1, HOLD_TICKS_MAX)
            await self._limits.set(
                name, Limit(concurrency, rate, period_ms=period_ms, burst=rng.randint(1, 3))
            )
        else:
            await self._limits.remove(name)

    async def _enqueue(self, limits: tuple[str, ...], priority: int) -> None:
        job = Job("f", limits=limits, result_ttl_ms=0)
        job_id = await self._world.enqueue(job, self._rng.choice(self._queues), priority)
        self.rules.enqueue(job_id, Lane(frozenset(limits), priority))

    async def _check(self) -> None:
        await settle()
        world = self._world
        now_unix_ms = self._world.timer.now_unix_ms()
        admitted: list[JobId] = []
        for queue in QUEUES:
            for held in await self._worker.take(queue):
                hold_ms = TICK_MS * self._rng.randint(1, HOLD_TICKS_MAX)
                self._running.append((now_unix_ms + hold_ms, held))
                admitted.append(held.id)
        names = {name: 1 for kind in self._kinds for name in kind}
        views = await read_limits(world.client, world.places, names, now_unix_ms)
        self.rules.check(admitted, views, now_unix_ms)


def run_seed(seed: int) -> Counter[str]:
    """Run one seed, and return how often each case occurred.

    Raises:
        Violation: a rule does not hold.
    """
    run = _Run(seed)
    asyncio.run(run.run())
    return run.rules.counts


@click.command()
@click.option("--seeds", default=100, show_default=True, help="Number of seeds.")
@click.option("--first", default=0, show_default=True, help="The first seed.")
def main(seeds: int, first: int) -> None:
    """Check with random limits that no slot is idle without cause, and that no job starves."""
    counts: Counter[str] = Counter()
    for seed in range(first, first + seeds):
        try:
            counts += run_seed(seed)
        except Violation as violation:
            raise click.ClickException(f"seed {seed}: {violation}") from None
    click.echo(f"seeds {first} to {first + seeds - 1}: all rules hold")
    for what, count in sorted(counts.items()):
        click.echo(f"{count:>10,} {what}")


if __name__ == "__main__":
    main()
