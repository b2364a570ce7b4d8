"""The doctor counts failing jobs whose retry is due, and notices those that a limit has parked."""

import pytest

from coord.testing.local import in_loop
from coord.workers import App, AsyncKit, Limit
from coord.workers.doctor import due_retries
from coord.workers.doctor.facts import quick_facts
from coord.workers.doctor.findings import findings
from coord.workers.overview.reader import read_overview


def make_app(**options):
    app = App()

    @app.job(queue="q", **options)
    def push(number: int) -> None:
        if number >= 0:
            raise ConnectionError("it is down")

    return app, push


async def summaries(kit):
    facts = await quick_facts(kit.store, await read_overview(kit.store))
    return [finding.summary for finding in findings(facts) if "failing" in finding.summary]


@pytest.mark.parametrize("read_max", [500, 2])
@in_loop
async def test_retries_that_are_ready_count_too(monkeypatch, read_max):
    monkeypatch.setattr(due_retries, "READ_MAX", read_max)
    app, push = make_app()
    async with AsyncKit(app, check_failures=False) as kit:
        handles = [await push.enqueue_async(number) for number in range(6)]
        await kit.advance(minutes=1)
        await kit.store.pause("q")
        await push.enqueue_async(-1)
        for handle in handles[:5]:
            await kit.store.wake(handle.id)
        (summary,) = await summaries(kit)
    assert summary.startswith("6 jobs of push have kept failing")


@pytest.mark.parametrize(("last_number", "count"), [(3, 1), (-1, 0)])
@in_loop
async def test_jobs_whose_failures_have_used_up_their_limit(last_number, count):
    app, push = make_app(limits=["provider"])
    async with AsyncKit(app, check_failures=False) as kit:
        await kit.limits.set("provider", Limit(rate=4, burst=4, period_ms=86_400_000))
        for number in (0, 1, 2):
            await push.enqueue_async(number)
        await kit.advance(seconds=0.5)
        await push.enqueue_async(last_number)
        await kit.advance(minutes=5)
        assert await summaries(kit) == []
        await kit.advance(minutes=10)
        found = await summaries(kit)
    assert [summary[:32] for summary in found] == ["4 jobs of push have kept failing"] * count
