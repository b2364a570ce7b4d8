"""Limits from outside: set, listed, explained, removed."""

import pytest

from coord.errors import Misuse, Unavailable
from coord.testing.local import in_loop, settle
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.store import JobStore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.rule import Rule
from coord.workers.limits.store import LimitStore
from simulation.jobs.harness.job_world import JobWorld, at_work


def _store(world: JobWorld) -> LimitStore:
    return LimitStore(world.client, world.places, world.timer)


@in_loop
async def test_a_list_tells_rules_and_how_many_wait_and_are_admitted() -> None:
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _store(world).set("disk", Rule(concurrency=1))
        await _store(world).set("queue.q", Rule(rate=1))
        for _ in range(3):
            await world.enqueue(Job("f", limits=("disk", "tape")))
        await settle()
        found = [
            (view.name, str(view.rule), view.waiting_count, view.admitted)
            for view in await _store(world).list()
        ]
        assert found == [
            ("disk", "1 at once", 2, 1),
            ("queue.q", "1 per 1000 ms", 2, 1),
            ("tape", "None", 2, 1),
        ]


@in_loop
async def test_a_parked_job_is_explained_by_what_is_full_and_how_many_are_ahead() -> None:
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _store(world).set("disk", Rule(concurrency=1))
        jobs = [await world.enqueue(Job("f", limits=("disk", "tape"))) for _ in range(3)]
        await settle()
        disk, tape = await _store(world).explain(jobs[2])
        assert (disk.limit.name, disk.is_full, disk.ahead) == ("disk", True, 1)
        assert (tape.limit.name, tape.is_full) == ("tape", False)
        assert await _store(world).explain(jobs[0]) == ()


@in_loop
async def test_thousands_of_limits_are_listed_without_reading_who_waits() -> None:
    world = JobWorld()
    for number in range(450):
        await _store(world).set(f"tenant.{number:03}", Rule(concurrency=1))
    for _ in range(300):
        await world.enqueue(Job("f", limits=("tenant.100",)))
    views = await _store(world).list()
    assert len(views) == 450
    assert sum(view.waiting_count for view in views) == 300


@pytest.mark.parametrize("name", ["", "a*", "queue.", "queue.a:b"])
@in_loop
async def test_an_invalid_limit_name_is_rejected(name: str) -> None:
    with pytest.raises(Misuse):
        await _store(JobWorld()).set(name, Rule(concurrency=1))


@in_loop
async def test_setting_a_rule_again_resets_its_rate() -> None:
    async with at_work(JobWorld(), AdmissionChore) as world:
        await _store(world).set("api", Rule(rate=1, period_ms=60_000))
        for _ in range(2):
            await world.enqueue(Job("f", limits=("api",)))
        await world.start_all()
        assert (await _store(world).show("api")).room == 0
        await _store(world).set("api", Rule(rate=1, period_ms=60_000))
        await settle()
        assert await world.items(world.q.ready) == [], "the same rule, as at a program's start"
        await _store(world).set("api", Rule(rate=1, period_ms=1_000))
        await settle()
        assert len(await world.items(world.q.ready)) == 1


@pytest.mark.parametrize(
    ("name", "rule", "warning"),
    [
        ("tenant.{tenant}", Rule(concurrency=1), "set the pattern 'tenant.*'"),
        ("{host}", Rule(concurrency=1), "is plain text here"),
        ("disk", Rule(concurrency=1, burst=5), "no effect without a rate"),
        ("disk", Rule(concurrency=1, period_ms=60_000), "no effect without a rate"),
        ("tenant.*", Rule(rate=1, period_ms=60_000, burst=5), ""),
        (r"tenant.\x7btenant\x7d", Rule(concurrency=1), ""),
    ],
)
@in_loop
async def test_a_rule_that_limits_less_than_it_seems_to_is_set_with_a_warning(
    caplog, name: str, rule: Rule, warning: str
) -> None:
    store = _store(JobWorld())
    await store.set(name, rule)
    assert (await store.show(name)).rule == rule
    assert [warning in each for each in caplog.messages] == ([True] if warning else [])


@in_loop
async def test_the_first_limit_of_a_queue_warns_of_the_running_jobs(
    caplog: pytest.LogCaptureFixture,
) -> None:
    world = JobWorld()
    await world.enqueue(Job("f"))
    await world.claim()
    await _store(world).set("queue.idle", Rule(concurrency=1))
    assert not caplog.text
    await _store(world).set("queue.q", Rule(concurrency=1))
    assert "limit queue.q does not count the jobs that are already running (1)" in caplog.text
    caplog.clear()
    await _store(world).set("queue.q", Rule(concurrency=2))
    assert not caplog.text


@in_loop
async def test_an_outage_after_a_limit_is_set_is_no_failure(monkeypatch, caplog):
    world = JobWorld()
    txn = world.client.txn

    async def only_writes(compare=(), success=(), failure=()):
        if not failure:
            raise Unavailable("no leader")
        return await txn(compare, success, failure)

    with monkeypatch.context() as patch:
        patch.setattr(world.client, "txn", only_writes)
        await _store(world).set("queue.q", Rule(concurrency=1))
    assert "limit queue.q is set, but" in caplog.text
    assert (await _store(world).show("queue.q")).rule == Rule(concurrency=1)


@in_loop
async def test_customers_with_backlogs_are_listed_in_few_round_trips(cluster, monkeypatch):
    client = cluster.client()
    names = [f"customer.{number:03}" for number in range(300)]
    await JobStore(client).enqueue_many(
        NewJob(queue, Job("f", limits=(name, "closed"))) for name in names for queue in "aabb"
    )
    requests = []
    for method in ("get", "txn"):
        send = getattr(client, method)

        def counted(*args, send=send, **kwargs):
            requests.append(send)
            return send(*args, **kwargs)

        monkeypatch.setattr(client, method, counted)
    limits = LimitStore(client)
    views = [view for view in await limits.list() if view.name != "closed"]
    assert 0 < len(requests) < 20
    assert [view.name for view in views] == names
    assert {(view.waiting_count, *(job.queue for job, _ in view.waiting)) for view in views} == {
        (4, "a", "b")
    }
    page = await limits._list_page(search="Customer.1", after="customer.149", size=3)
    assert [view.name for view in page] == names[150:153]
