"""The demand that autoscalers see under rate limits."""

import pytest

from coord.testing.local import in_loop, settle
from coord.workers import Job, JobStore, Limit
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.store import LimitStore
from coord.workers.monitoring.job_counts import count_jobs
from simulation.jobs.harness.job_world import JobWorld, at_work

RUNNING = 16


@pytest.mark.parametrize(
    ("rules", "jobs", "busy_ms", "demand"),
    [
        pytest.param([Limit(rate=10)], 60, 1000, 21, id="workers are missing"),
        pytest.param([Limit(rate=10)], 18, 1000, 18, id="few jobs wait"),
        pytest.param([Limit(rate=10)], 60, 0, 16, id="the rate is fully used"),
        pytest.param([Limit(rate=10, concurrency=17)], 60, 1000, 17, id="no concurrency is free"),
        pytest.param([Limit(rate=10), Limit(concurrency=19)], 60, 1000, 19, id="a second limit"),
    ],
)
@in_loop
async def test_parked_jobs_count_if_more_workers_could_run_them(
    rules: list[Limit], jobs: int, busy_ms: int, demand: int
) -> None:
    async with at_work(JobWorld(), AdmissionChore) as world:
        limits = {f"api{number}": rule for number, rule in enumerate(rules)}
        for name, rule in limits.items():
            await LimitStore(world.client, world.places, world.timer).set(name, rule)
        for _ in range(jobs):
            await world.enqueue(Job("ask", limits=tuple(limits)))
        await settle()
        for _ in range(RUNNING):
            await world.advance(100)
            assert len(await world.start_all()) == 1
        await world.advance(busy_ms)
        store = JobStore(world.client, world.places, world.timer)
        assert (await count_jobs(store)).demand == {"q": demand}


@in_loop
async def test_other_ready_jobs_do_not_make_an_exhausted_rate_count() -> None:
    async with at_work(JobWorld(), AdmissionChore) as world:
        await LimitStore(world.client, world.places, world.timer).set("api", Limit(rate=1))
        for _ in range(5):
            await world.enqueue(Job("ask", limits=("api",)))
        assert len(await world.start_all()) == 1
        await world.enqueue(Job("unlimited"))
        store = JobStore(world.client, world.places, world.timer)
        assert (await count_jobs(store)).demand == {"q": 2}
