"""A short campaign against jobs in real processes; the long one is `make chaos-jobs`."""

import asyncio
from pathlib import Path

import pytest

from coord.testing.local_cluster import started_cluster
from simulation.chaos.jobs.campaign import Campaign
from simulation.chaos.jobs.fleet import Fleet
from simulation.chaos.jobs.nemesis import Hit
from simulation.chaos.jobs.plan import Plan
from tests.violations import guaranteed


@pytest.mark.integration
@pytest.mark.timeout(900)  # above the three waits of `settle_s`, so that a failure has a report
@guaranteed()
def test_every_job_ends_once_though_processes_are_killed_and_frozen(tmp_path: Path) -> None:
    plan = Plan(seconds=12.0, rate=100.0, hit_every_s=1.5, settle_s=240.0, jobs_min=800)
    with started_cluster(tmp_path, options=["--restart"]) as cluster:
        fleet = Fleet(plan, cluster.endpoints, tmp_path)
        try:
            report = asyncio.run(Campaign(plan, cluster, fleet, print).run())
        finally:
            fleet.end()
    assert report.violations == ()
    assert report.hits.total() >= 5
    assert report.hits[Hit.OUTAGE] == 1
    assert report.enqueued["plain"] > 300
