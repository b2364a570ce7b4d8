"""`python -m simulation.chaos.jobs.drill`: what kills and outages cost, by cause."""

import asyncio
import sys
import tempfile
from collections import Counter
from pathlib import Path
from random import Random

import click

from coord import aio
from coord.recipes.parts.timer import WallTimer
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import ENDED, State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.worker.held_job import LOST
from simulation.chaos.jobs import jobs
from simulation.chaos.jobs.campaign import PACED_LIMIT
from simulation.chaos.jobs.checks import read_effects
from simulation.chaos.jobs.fleet import Fleet
from simulation.chaos.jobs.observer import Observer
from simulation.chaos.jobs.plan import FEW, Plan
from simulation.chaos.node_fleet import NodeFleet, started_fleet

NODE = "n1"
LOOK_S = 0.05  # the polling interval
STALLED_S = 120.0


def _random_job(number: int, rng: Random) -> NewJob:
    """Return a job with 1, 2 or 5 attempts; some are longer, and some are under a limit."""
    limits = (jobs.LIMIT,) if rng.random() < 0.03 else ()
    function = jobs.work.options(max_attempts=rng.choice((1, 2, 5, 5)), limits=limits)
    sleep_ms = 1500 if rng.random() < 0.003 else rng.choice((0, 0, 0, 5, 20))
    return function.call(number, sleep_ms=sleep_ms).new_job(WallTimer().now_unix_ms())


def is_due_to_losses(attempts_max: int, starts: int, lost_claims: int, *, is_dead: bool) -> bool:
    """Return whether lost claims explain each repeat, and the death, of a job that never fails."""
    if is_dead:
        return max(attempts_max, starts) <= lost_claims
    return starts <= lost_claims + 1


class Drill:
    """Enqueues one batch of jobs per fault, and injects the fault when half of it has run."""

    def __init__(self, plan: Plan, nodes: NodeFleet, fleet: Fleet, outage_s: float) -> None:
        self.witness = Observer(Places(), PACED_LIMIT)
        self._plan = plan
        self._nodes = nodes
        self._fleet = fleet
        self._outage_s = outage_s
        self._rng = Random(plan.seed)

    async def run(self, count: int, faults: list[str]) -> None:
        """Run `count` jobs to their end, with the faults "kill", "outage" and "poison"."""
        self._rng.shuffle(faults)
        async with aio.connect(self._nodes.client(NODE), timeout=2 * STALLED_S) as client:
            observer_task = asyncio.create_task(self.witness.follow(client, {}))
            store = JobStore(client)
            await LimitStore(client).set(jobs.LIMIT, FEW)
            for _ in range(self._plan.workers):
                self._fleet.start()
            for index, fault in enumerate(faults):
                first_job = count * index // len(faults)
                end_job = count * (index + 1) // len(faults)
                await store.enqueue_many(
                    [_random_job(number, self._rng) for number in range(first_job, end_job)]
                )
                await self._until_ended((first_job + end_job) // 2)
                click.echo(f"{fault} after {(first_job + end_job) // 2} jobs", err=True)
                await self._inject(fault, store)
            await self._until_ended(count + faults.count("poison"))
            observer_task.cancel()

    async def _inject(self, fault: str, store: JobStore) -> None:
        if fault == "poison":
            await store.enqueue_many([jobs.poison.call(0).new_job(WallTimer().now_unix_ms())])
        elif fault == "kill":
            serving = [
                member for member in self._fleet.members if member.name in self.witness.serving
            ]
            self._fleet.kill(self._rng.choice(serving or self._fleet.members))
        else:
            self._nodes.kill(NODE)
            await asyncio.sleep(self._outage_s)
            await asyncio.to_thread(self._nodes.start_again, NODE)

    async def _until_ended(self, count: int) -> None:
        entries = self.witness.rules.jobs.values()
        while sum(entry.state in ENDED for entry in entries) < count:
            if self.witness.is_stalled(STALLED_S):
                raise click.ClickException(f"nothing has changed for {STALLED_S:g} s")
            self._fleet.replace_dead()
            await asyncio.sleep(LOOK_S * (1 + len(entries) / 5000))

    def report(self) -> tuple[Counter[str], list[str]]:
        """Return the dead and the repeated jobs by cause, and the violated rules."""
        entries = self.witness.rules.jobs
        losses = self.witness.losses
        starts = read_effects(self._fleet.effects).starts
        violations = [*self.witness.violations, *losses.verify(entries, starts)]
        counts = Counter({"jobs": len(entries), "claims lost": losses.lost.total()})
        for job_id, entry in entries.items():
            outcome = entry.endings[-1]
            started = starts.get(job_id, 0)
            kind = f"{entry.job.name}, max_attempts={entry.job.attempts_max}"
            is_dead = entry.state is State.DEAD
            lost = losses.lost[job_id]
            counts["done"] += not is_dead
            if is_dead:
                counts[f"dead: {kind}, started {started} times: {outcome.cause}"] += 1
            elif started > 1:
                counts[f"repeated: {kind}: {LOST if lost else 'no cause'}"] += 1
            if not is_due_to_losses(entry.job.attempts_max, started, lost, is_dead=is_dead):
                violations.append(
                    f"{job_id} had {started} starts and {lost} lost claims: {outcome}"
                )
        return counts, violations


@click.command()
@click.option("--jobs", "count", type=click.IntRange(100), default=20_000, show_default=True)
@click.option("--kills", type=click.IntRange(0), default=30, show_default=True)
@click.option("--outages", type=click.IntRange(0), default=3, show_default=True)
@click.option("--outage", type=click.FloatRange(0, 100), default=30.0, show_default=True)
@click.option("--ttl", type=click.FloatRange(0.5, 60), default=5.0, show_default=True)
@click.option("--seed", type=int, default=1, show_default=True)
def main(count: int, kills: int, outages: int, outage: float, ttl: float, seed: int) -> None:
    """Run jobs on three workers of four slots, with kills, outages and one poison job.

    An outage kills the only member for --outage seconds. The exit code is 1 if a job is repeated
    without a lost claim, or is dead with fewer lost claims than attempts, or was blamed for a crash
    that another job may have caused.
    """
    plan = Plan(seed, workers=3, ttl_s=ttl, preload=True)
    with (
        tempfile.TemporaryDirectory(prefix="coord-drill-") as name,
        started_fleet(Path(name), NODE) as nodes,
    ):
        fleet = Fleet(plan, nodes.client(NODE), Path(name))
        drill = Drill(plan, nodes, fleet, outage)
        try:
            asyncio.run(drill.run(count, ["kill"] * kills + ["outage"] * outages + ["poison"]))
        finally:
            fleet.end()
        counts, violations = drill.report()
        log = fleet.log.read_text(errors="replace")
        counts["leases confirmed after an outage"] = log.count("lease confirmed")
        counts["sessions lost by live workers"] = log.count("session lost")
        counts["tracebacks of workers"] = log.count("Traceback")
    for label, number in sorted(counts.items()):
        click.echo(f"{number:7} {label}")
    for line in violations[:20]:
        click.echo(f"VIOLATION: {line}", err=True)
    sys.exit(1 if violations else 0)


if __name__ == "__main__":
    main()
