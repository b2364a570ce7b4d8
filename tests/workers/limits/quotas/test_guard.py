"""What a quota does to producers."""

import asyncio
import json
from pathlib import Path
from unittest.mock import patch

import pytest

from coord.errors import ErrorCode, error_from
from coord.testing.local import in_loop, settle
from coord.workers import (
    DuplicateJob,
    Job,
    JobId,
    JobStore,
    Quota,
    QuotaExceeded,
    QuotaStore,
    WhenTaken,
)
from coord.workers.jobs.admission.quota_usage import read_quotas, read_report, refuse_if_full
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.calls.order import Order, with_order
from coord.workers.jobs.quota import Usage
from coord.workers.limits.quotas.chore import QuotaChore
from coord.workers.outbox.receipts import enqueue_rows
from coord.workers.outbox.rows import Row
from simulation.jobs.harness.job_world import JobWorld, at_work

JOB = Job("f")
GOLDEN = json.loads((Path(__file__).parents[3] / "golden" / "quotas-1.json").read_text())


class World(JobWorld):
    def __init__(self) -> None:
        super().__init__()
        self.quotas = QuotaStore(self.client, self.places, self.timer)

    def producer(self) -> JobStore:
        return JobStore(self.client, self.places, self.timer)

    async def used(self) -> int:
        return (await self.quotas.list())[0].jobs

    async def drain(self) -> None:
        await self.client.delete(self.places.queue("q").ready, prefix=True)

    async def pass_second(self) -> None:
        await settle()
        self.timer.advance(1_000)
        await settle()


async def under(name: str = "queue.q", **quota: int) -> tuple[World, JobStore]:
    world = World()
    await world.quotas.set(name, Quota(**quota))
    return world, world.producer()


@pytest.mark.parametrize(("own", "space", "full"), [(10, 3, "space"), (2, 10, "queue.q")])
@in_loop
async def test_a_queue_keeps_to_its_own_quota_and_to_that_of_the_space(own, space, full) -> None:
    world, jobs = await under(max_jobs=own)
    await world.quotas.set("space", Quota(max_jobs=space))
    for queue in ("other", "q", "q"):
        await jobs.enqueue(queue, JOB)
    with pytest.raises(QuotaExceeded, match=full):
        await jobs.enqueue("q", JOB)
    with pytest.raises(QuotaExceeded, match=full):
        await refuse_if_full(world.client, world.places, ["q"])


@in_loop
async def test_a_quota_whose_usage_may_not_be_read_does_not_count_as_empty() -> None:
    world, _ = await under(max_jobs=1)
    denied = error_from(ErrorCode.PERMISSION_DENIED)
    with patch.object(world.client, "txn", side_effect=denied), pytest.raises(type(denied)):
        await refuse_if_full(world.client, world.places, ["q"])


@in_loop
async def test_concurrent_calls_fill_a_quota_exactly_and_other_queues_continue() -> None:
    world, jobs = await under(max_jobs=50)
    send = world.client.txn

    async def slowly(*args: object, **named: object) -> object:
        await asyncio.sleep(0)
        reply = await send(*args, **named)  # type: ignore[arg-type]
        await asyncio.sleep(0)
        return reply

    with patch.object(world.client, "txn", slowly):
        calls = (jobs.enqueue("q", JOB) for _ in range(80))
        found = await asyncio.gather(*calls, return_exceptions=True)
    errors = [str(each) for each in found if not isinstance(each, JobId)]
    assert errors == ["quota queue.q is full: it allows 50 jobs"] * 30
    await jobs.enqueue("other", JOB)
    await world.drain()
    await jobs.enqueue("q", JOB)
    assert await world.used() == 1


@in_loop
async def test_a_space_counts_the_waiting_jobs_of_all_queues() -> None:
    world, jobs = await under("space", max_jobs=3)
    await jobs.enqueue("a", Job("f", due_unix_ms=world.in_ms(9_000)))
    await jobs.enqueue("b", Job("f", limits=("disk",)))
    await world.producer().enqueue("c", JOB)
    with pytest.raises(QuotaExceeded, match="quota space"):
        await jobs.enqueue("d", JOB)


@in_loop
async def test_bytes_are_counted_and_a_job_that_can_never_fit_does_not_wait() -> None:
    _, jobs = await under(max_bytes=10_000)
    await jobs.enqueue("q", Job("f", {"text": "x" * 6_000}))
    with pytest.raises(QuotaExceeded, match="is full"):
        await jobs.enqueue("q", Job("f", {"text": "x" * 6_000}))
    await jobs.enqueue("q", JOB)
    with pytest.raises(QuotaExceeded, match="too small for this job"):
        await jobs.enqueue("q", Job("f", {"text": "x" * 10_000}), quota_wait=60)


@in_loop
async def test_a_second_producer_exceeds_a_quota_by_at_most_a_sixteenth() -> None:
    world, jobs = await under(max_jobs=160)
    await jobs.enqueue("q", JOB)
    await world.producer().enqueue_many([NewJob("q", JOB)] * 159)
    await asyncio.gather(*(jobs.enqueue("q", JOB) for _ in range(50)), return_exceptions=True)
    assert await world.used() == 169


@in_loop
async def test_a_queue_without_a_quota_costs_no_request_and_notices_changes() -> None:
    world, jobs = await under("queue.other", max_jobs=1)
    await jobs.enqueue("q", JOB)
    client = world.client
    with patch.object(client, "txn", wraps=client.txn) as txn, patch.object(client, "get") as get:
        for _ in range(3):
            await world.pass_second()
            await jobs.enqueue("q", JOB)
    assert (txn.call_count, get.call_count) == (3, 0)
    await world.quotas.set("queue.q", Quota(max_jobs=1))
    await world.pass_second()
    with pytest.raises(QuotaExceeded):
        await jobs.enqueue("q", JOB)
    await world.quotas.remove("queue.q")
    await world.pass_second()
    await jobs.enqueue("third", JOB)
    await jobs.enqueue("q", JOB)


@in_loop
async def test_a_producer_waits_for_room_until_its_time_is_over() -> None:
    world, jobs = await under(max_jobs=1)
    await jobs.enqueue("q", JOB)
    short, long = (
        asyncio.create_task(jobs.enqueue("q", JOB, quota_wait=ms / 1000)) for ms in (500, 9_000)
    )
    await world.pass_second()
    assert isinstance(short.exception(), QuotaExceeded)
    assert not long.done()
    await world.drain()
    await world.pass_second()
    assert await jobs.find(long.result())


@in_loop
async def test_a_producer_also_waits_for_a_full_cluster() -> None:
    world = World()
    with patch.object(world.client, "txn", side_effect=error_from(ErrorCode.NO_SPACE)):
        waiting = asyncio.create_task(world.producer().enqueue("q", JOB, quota_wait=9))
        await world.pass_second()
    await world.pass_second()
    assert waiting.result().queue == "q"


@in_loop
async def test_a_list_is_refused_as_a_whole_or_fed_in_order() -> None:
    world, jobs = await under(max_jobs=4)
    with pytest.raises(QuotaExceeded):
        await jobs.enqueue_many([NewJob("q", JOB)] * 5)
    assert await world.used() == 0
    feeding = asyncio.create_task(jobs.enqueue_many([NewJob("q", JOB, quota_wait_ms=1_500)] * 14))
    for expected in (4, 4, 4, 2):
        await world.pass_second()
        assert await world.used() == expected
        await world.drain()
    items = [each.item for each in feeding.result()]
    assert items == sorted(set(items))


@pytest.mark.parametrize("policy", [WhenTaken.KEEP, WhenTaken.REPLACE, WhenTaken.DEBOUNCE])
@in_loop
async def test_a_taken_unique_key_needs_no_room(policy: WhenTaken) -> None:
    world, jobs = await under(max_jobs=1)
    job = Job("f", unique="a")
    await jobs.enqueue("q", job, when_taken=policy)
    await jobs.enqueue("q", job, when_taken=policy)
    await jobs.enqueue_many([NewJob("q", job, when_taken=policy)])
    with pytest.raises(DuplicateJob):
        await jobs.enqueue("q", job)
    with pytest.raises(QuotaExceeded):
        await jobs.enqueue("q", Job("f", unique="b"), when_taken=policy)
    assert await world.used() == 1


@in_loop
async def test_rows_of_an_outbox_stay_while_those_of_other_queues_pass() -> None:
    world, jobs = await under(max_jobs=3)
    ordered = Job("f", limits=with_order((), Order("ann")))
    news = [*(NewJob(queue, JOB) for queue in "qqqqqa"), NewJob("q", ordered), NewJob("a", ordered)]
    rows = [Row(f"r{at}", at, new) for at, new in enumerate(news)]
    first = await enqueue_rows(jobs, rows)
    assert sorted(row for row in first if "is full" in first[row]) == ["r3", "r4", "r6"]
    assert isinstance(first["r5"], JobId)
    assert "r7" not in first, "it must not overtake r6"
    await world.drain()
    second = await enqueue_rows(jobs, rows)
    assert all(isinstance(each, JobId) for each in second.values())
    assert (second["r0"], await world.used()) == (first["r0"], 3)


@in_loop
async def test_the_steward_reports_the_usage_only_while_the_space_has_a_quota() -> None:
    world, jobs = await under("space", max_jobs=9)
    async with at_work(world, QuotaChore):
        await world.pass_second()
        await jobs.enqueue("q", JOB)
        await world.pass_second()
        assert await read_report(world.client, world.places) == {"q": Usage(1)}
        await world.quotas.remove("space")
        await world.pass_second()
        assert await read_report(world.client, world.places) == {}


@in_loop
async def test_stored_quotas_stay_readable() -> None:
    world = World()
    for key, value in GOLDEN.items():
        await world.client.put(world.places.space + key.encode(), json.dumps(value))
    quotas, _ = await read_quotas(world.client, world.places)
    assert quotas == {"space": Quota(max_jobs=5, max_bytes=4096)}
    assert await read_report(world.client, world.places) == {"a": Usage(2, 300)}
