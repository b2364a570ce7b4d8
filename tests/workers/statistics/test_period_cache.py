"""Scrapes decode only the statistics that have changed."""

from unittest.mock import patch

import msgspec

from coord.testing.local import in_loop
from coord.workers import Job, JobStore
from coord.workers.monitoring.job_counts import ScrapeCache, count_jobs
from coord.workers.statistics.counts import PERIOD_MS, Counts, PeriodCounts
from coord.workers.statistics.reader import Period, PeriodCache, read_periods
from simulation.jobs.harness.job_world import JobWorld


async def write_report(world: JobWorld, periods_ago: int, worker: str, done: int = 1) -> bytes:
    start = (world.timer.now_unix_ms() // PERIOD_MS - periods_ago) * PERIOD_MS
    report = PeriodCounts(start, worker, 1, (), "", [Counts("q", "f", done)])
    key = world.places.statistics_at(start) + f"{worker}/1".encode()
    await world.client.put(key, msgspec.json.encode(report))
    return key


@in_loop
async def test_a_retrying_job_does_not_make_each_scrape_decode_an_hour() -> None:
    world = JobWorld()
    store = JobStore(world.client, world.places, world.timer)
    for periods_ago in range(12):
        await write_report(world, periods_ago, "a")
    await world.enqueue(Job("f"))
    held = await world.claim()
    assert held is not None
    await world.retry(held, 60_000)
    cache = ScrapeCache()
    with patch.object(Period, "add", autospec=True, side_effect=Period.add) as add:
        await count_jobs(store, cache)
        assert add.call_count == 12
        await write_report(world, 0, "a", done=2)
        await count_jobs(store, cache)
        assert add.call_count == 13


@in_loop
async def test_the_cache_follows_late_rewritten_and_expired_reports() -> None:
    world = JobWorld()
    job_space = JobStore(world.client, world.places, world.timer).job_space
    cache = PeriodCache()

    async def check() -> None:
        for periods in (3, 12):
            first_unix_ms = world.in_ms(-periods * PERIOD_MS)
            assert await cache.read(job_space, first_unix_ms) == await read_periods(
                job_space, first_unix_ms
            )

    keys = []
    for periods_ago, worker, done in ((9, "a", 1), (0, "a", 1), (9, "late", 2), (9, "late", 5)):
        keys.append(await write_report(world, periods_ago, worker, done))
        await check()
    for key in keys:
        await world.client.delete(key)
        await check()
        await world.advance(PERIOD_MS)
