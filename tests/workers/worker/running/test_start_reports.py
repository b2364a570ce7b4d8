"""The report of a start waits for the job's end only as long as the job allows."""

import asyncio
from contextlib import suppress

import pytest

from coord.testing.local import in_loop, settle
from coord.workers.jobs.job import Job
from coord.workers.jobs.job_space import JobSpace
from coord.workers.worker.held_job import HeldJob
from coord.workers.worker.running.start_reports import StartReports
from simulation.jobs.harness.job_world import JobWorld, read_held


@pytest.mark.parametrize(
    ("event", "reported"), [("nothing", 0), ("time", 1), ("end and time", 0), ("urgent start", 2)]
)
@in_loop
async def test_a_report_waits_until_it_or_another_is_due(event: str, reported: int) -> None:
    world = JobWorld()
    reports = StartReports(JobSpace(world.client, world.places, world.timer))
    sending = asyncio.create_task(reports.send())

    async def start(within_ms: int) -> HeldJob:
        await world.enqueue(Job("f"))
        kv = await world.claim()
        assert kv is not None
        job = Job("f", limits=("a",), metered=True, report_within_ms=within_ms)
        reports.add(held := HeldJob(read_held(world.places, kv)[0], kv, job, 1))
        await settle()
        return held

    first = await start(50)
    await world.advance(49)
    if event == "urgent start":
        await start(0)
    reports.discard([first] if "end" in event else [])
    await world.advance("time" in event)
    assert len(await world.items(world.places.admitted("a"))) == reported
    sending.cancel()
    with suppress(asyncio.CancelledError):
        await sending
