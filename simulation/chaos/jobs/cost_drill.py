"""`python -m simulation.chaos.jobs.cost_drill`: what faults cost, with real processes.

A worker is cut off by stopping its process, while its children go on.
"""

import asyncio
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TextIO

import click

from coord import aio
from coord.recipes.parts.timer import WallTimer
from coord.workers.jobs.keys import Places
from coord.workers.jobs.states import ENDED
from coord.workers.jobs.store import JobStore
from simulation.chaos.jobs import jobs
from simulation.chaos.jobs.campaign import PACED_LIMIT
from simulation.chaos.jobs.drill import NODE, STALLED_S
from simulation.chaos.jobs.fleet import Fleet
from simulation.chaos.jobs.observer import Observer
from simulation.chaos.jobs.plan import Plan
from simulation.chaos.node_fleet import started_fleet
from simulation.jobs.costs.meter import SAMPLE_S, Cost, Meter
from simulation.jobs.costs.scenarios import (
    CUT_S,
    NAMES,
    SCENARIOS,
    SICK,
    SLOTS,
    TTL_S,
    FaultAction,
    Scenario,
    report,
)

SLACK_S = 15.0  # processes take time to start, and a stop has a shorter grace time here


class _Drill:
    def __init__(self, scenario: Scenario, fleet: Fleet, reports: TextIO) -> None:
        self._scenario = scenario
        self._fleet = fleet
        self._reports = reports
        self._observer = Observer(Places(), PACED_LIMIT)
        self._meter = Meter()
        self._faults = list(scenario.faults)
        self._sick = SICK if scenario.has_sick_worker else ""
        self._cut_until_s = 0.0

    async def play(self, endpoints: str) -> Cost:
        """Run until all jobs have ended."""
        scenario = self._scenario
        observer = self._observer
        entries = self._observer.rules.jobs
        async with aio.connect(endpoints) as client:
            following = asyncio.create_task(observer.follow(client, {}))
            for _ in range(scenario.workers):
                self._fleet.start()
            while len(observer.serving) < scenario.workers:
                await self._step()
            render = jobs.render.options(max_attempts=scenario.attempts_max)
            call = render.call(scenario.job_s, self._sick, self._reports.name)
            new = call.new_job(WallTimer().now_unix_ms())
            await JobStore(client).enqueue_many([new] * scenario.jobs)
            while not entries or any(entry.state not in ENDED for entry in entries.values()):
                await self._step()
            following.cancel()
        self._read_reports()
        if observer.violations:
            raise click.ClickException(observer.violations[0])
        return self._meter.cost(entries)

    async def _step(self) -> None:
        await asyncio.sleep(SAMPLE_S)
        if self._observer.is_stalled(STALLED_S):
            raise click.ClickException(f"nothing has changed for {STALLED_S:g} s")
        self._read_reports()
        now_s = time.time()
        members = self._fleet.members
        start_s = self._meter.first_start_s
        if members[0].stopped and now_s >= self._cut_until_s:
            self._fleet.go_on(members[0])
        if self._faults and start_s is not None and now_s >= start_s + self._faults[0][0]:
            strikes = {
                FaultAction.KILL: self._fleet.kill,
                FaultAction.CUT: self._fleet.stop,
                FaultAction.DEPLOY: self._fleet.replace,
            }
            strikes[self._faults.pop(0)[1]](members[0])
            self._cut_until_s = now_s + CUT_S
        healthy = {member.name for member in members if not member.stopped} - {self._sick}
        slots = dict.fromkeys(healthy & self._observer.serving, SLOTS)
        self._meter.sample(self._observer.rules.jobs, slots, now_s)

    def _read_reports(self) -> None:
        for what, job, worker, at_s in map(str.split, self._reports.readlines()):
            self._meter.note(what, job, worker, float(at_s))


def play(scenario: Scenario) -> Cost:
    """Return the cost of a scenario on a cluster of its own."""
    if not scenario.can_be_drilled:
        raise click.UsageError(f"{scenario.name} is only simulated")
    with (
        tempfile.TemporaryDirectory(prefix="coord-drill-") as name,
        started_fleet(Path(name), NODE) as nodes,
        Path(name, "reports").open("w+") as reports,
    ):
        fleet = Fleet(Plan(slots=SLOTS, ttl_s=TTL_S, preload=True), nodes.client(NODE), Path(name))
        try:
            return asyncio.run(_Drill(scenario, fleet, reports).play(nodes.client(NODE)))
        finally:
            fleet.end()


@click.command()
@NAMES
def main(names: Sequence[str]) -> None:
    """Play the named scenarios, or all. The exit code is 1 if one costs too much."""
    report(
        names or [scenario.name for scenario in SCENARIOS if scenario.can_be_drilled], play, SLACK_S
    )


if __name__ == "__main__":
    main()
