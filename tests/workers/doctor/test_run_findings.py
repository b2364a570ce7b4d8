"""What stands still reaches doctor and the metrics, and leaves them once it is over."""

import asyncio
from collections.abc import Awaitable, Callable

from coord.monitoring.metrics import read_metrics
from coord.workers import AsyncKit, RunTime, Signal
from coord.workers.doctor.facts import find_facts
from coord.workers.doctor.findings import Severity, findings
from coord.workers.monitoring.job_counts import count_jobs
from coord.workers.monitoring.metrics import OF_ALL_JOBS
from tests.workers.schedules.nightly import START, Nightly


def _in_kit(test: Callable[[AsyncKit, Nightly], Awaitable[None]]) -> Callable[[], None]:
    async def within() -> None:
        nightly = Nightly()
        async with AsyncKit(nightly.app, start=START) as kit:
            await test(kit, nightly)

    return lambda: asyncio.run(within())


async def _doctor(kit: AsyncKit) -> list[str]:
    return [
        each.text.partition(";")[0]
        for each in findings(await find_facts(kit.store))
        if each.about.startswith(("schedule", "pipeline")) and each.severity is not Severity.NOTE
    ]


async def _metrics(kit: AsyncKit) -> dict[str, float]:
    return {
        sample.name.removeprefix("coord_"): sample.value
        for family in read_metrics(OF_ALL_JOBS, await count_jobs(kit.store))
        for sample in family.samples
        if "success" not in sample.name
        if sample.value and sample.labels in ({"schedule": "nightly"}, {"pipeline": "etl"})
    }


@_in_kit
async def test_a_hung_run_is_reported_until_the_schedule_continues(
    kit: AsyncKit, nightly: Nightly
) -> None:
    await nightly.app.schedule_async(
        "nightly", "0 3 * * *", nightly.pipeline(Signal("go")), finish_by="07:00", overlap="skip"
    )
    await kit.advance(days=3)
    skipped, stalled, late = sorted(await _doctor(kit))
    assert late.startswith("the run of 2026-01-10 03:00 UTC did not finish")
    assert skipped.startswith("has skipped 2 runs in a row")
    assert stalled == "no stage of etl of 2026-01-08 03:00 UTC has started or finished for 2 d 21 h"
    totals = {"schedule_skipped_total": 2, "schedule_deadlines_missed_total": 3}
    current = {"schedule_skipped_in_a_row": 2, "schedule_overdue": 1, "pipelines_stalled": 1}
    assert await _metrics(kit) == totals | current
    for _ in range(2):
        await kit.pipelines.signal((await kit.schedules.runs("nightly"))[-1].id, "go")
        await kit.advance(hours=4)
    assert (await _doctor(kit), await _metrics(kit)) == ([], totals)


@_in_kit
async def test_a_failed_run_is_reported_until_it_is_resolved(
    kit: AsyncKit, nightly: Nightly
) -> None:
    await nightly.app.schedule_async("nightly", "0 3 * * *", nightly.pipeline())
    nightly.broken = {8, 9, 10}
    await kit.advance(days=4)
    nightly.broken = set()
    assert await _metrics(kit) == {"pipelines_failed": 3}
    first, second, *_ = await kit.schedules.runs("nightly")
    await kit.pipelines.remove(first.id)
    await kit.pipelines.retry(second.id)
    await kit.run()
    assert await _doctor(kit) == ["etl of 2026-01-10 03:00 UTC has failed in stage read"]
    await kit.schedules.run("nightly", due="2026-01-10")
    await kit.run()
    assert await _doctor(kit) == []
    assert (await kit.store.client.get(kit.pipelines.places.failed, prefix=True)).count == 0


@_in_kit
async def test_neither_a_paused_backfill_nor_a_wait_for_a_time_is_a_problem(
    kit: AsyncKit, nightly: Nightly
) -> None:
    await nightly.app.schedule_async("nightly", "0 3 1 * *", nightly.pipeline(RunTime("90d")))
    await kit.schedules.start_backfill("nightly", "2025-11-01")
    await kit.advance(days=2)
    await kit.schedules.pause_backfill("nightly")
    assert await _doctor(kit) == []
    assert await _metrics(kit) == {"schedule_backfill_remaining": 2}


@_in_kit
async def test_a_later_night_does_not_make_a_failed_one_look_repaired(
    kit: AsyncKit, nightly: Nightly
) -> None:
    await nightly.app.schedule_async("nightly", "0 3 * * *", nightly.pipeline(), finish_by="07:00")
    nightly.broken = {8}
    await kit.advance(days=2)
    found = findings(await find_facts(kit.store))
    (text,) = [each.text for each in found if each.about == "schedule nightly"]
    assert text.endswith("it had failed; that run or a later one has caught up")
