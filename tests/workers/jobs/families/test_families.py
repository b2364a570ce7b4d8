"""A job and the jobs that it starts are counted, stopped and continued together."""

import asyncio
from collections import Counter
from unittest.mock import AsyncMock

import pytest

from coord.errors import ErrorCode, Refused
from coord.workers import (
    App,
    Context,
    Flow,
    JobFailed,
    Kit,
    Limit,
    NoRetry,
    Pipeline,
    Stage,
    State,
    Unique,
    template,
)
from coord.workers.child import spawned_jobs
from coord.workers.jobs.operations import cancellation, fan_outs
from coord.workers.jobs.queries import descendants, newest
from coord.workers.steward import families, family_stops

app = App(strict=True)
app.declare_limit("provider", Limit(rate=2, period="1s"))
sent = Counter()
broken = set()
ids = {}


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(fan_outs, "BATCH_JOBS", 4)
    monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", 12)
    for seen in (sent, broken, ids):
        seen.clear()


@app.job(limits=["provider"])
async def send(to: int) -> None:
    if to in broken:
        raise NoRetry("no such address")
    sent[to] += 1


@app.job
async def mailing(ctx: Context, first: int, count: int) -> int:
    ids[first] = ctx.id
    ctx.spawn(send.call(to) for to in range(first, first + count))
    return count


@app.job
async def regions(ctx: Context) -> None:
    ctx.spawn([mailing.call(0, 10), mailing.call(100, 10)])


@app.job
async def link(ctx: Context, number: int, delay: float = 1) -> None:
    ids[number] = ctx.id
    if number < 60:
        ctx.spawn(link.options(delay=delay).call(number + 1, delay))


def count_keys(kit):
    return kit.client.get(b"coord/group/@spawned/", prefix=True).count


@pytest.mark.parametrize("count", [10, 20])
def test_a_mailing_is_stopped_and_continued_after_its_job_has_succeeded(count):
    broken.add(0)
    with Kit(app, check_failures=False) as kit:
        handle = mailing.enqueue(0, count)
        kit.advance(seconds=1)
        done = len(sent)
        progress = app.progress(handle.id)
        assert (progress["state"], progress["done"], progress["total"]) == ("done", done, count)
        assert handle.descendants().time_left
        assert handle.cancel() is State.DONE
        kit.advance(hours=1)
        assert str(handle.descendants()) == (
            f"{done} of {count} done, 1 failed, {count - done - 1} stopped"
        )
        broken.clear()
        handle.continue_descendants(failed=True)
        kit.advance(minutes=1)
        assert len(sent) == done + 1
        handle.continue_descendants()
        kit.advance(minutes=1)
        assert sent == Counter(range(count))
        assert (handle.result(), handle.progress().done) == (count, count)
        with pytest.raises(Refused, match="has no stopped jobs"):
            handle.continue_descendants()
        kit.advance(days=3)
        assert count_keys(kit) == 0


def test_a_family_in_which_all_succeeds_leaves_no_key():
    with Kit(app) as kit:
        handle = mailing.enqueue(0, 2)
        kit.advance(minutes=1)
        assert (str(handle.descendants()), count_keys(kit)) == ("2 of 2 done", 0)


def test_cancelling_a_member_stops_only_its_own_branch():
    with Kit(app) as kit:
        root = regions.enqueue()
        kit.run()
        app.handle(ids[100]).cancel()
        kit.advance(minutes=1)
        assert sent == Counter(range(10))
        assert str(root.descendants()) == "12 of 22 done, 10 stopped"
        with pytest.raises(Refused, match=f"was started by job {root.id}"):
            app.handle(ids[100]).continue_descendants()
        root.continue_descendants()
        kit.advance(minutes=1)
        assert str(root.descendants()) == "22 of 22 done"


@pytest.mark.parametrize("cancelled", [0, 1, 15, 29])
def test_any_link_of_a_chain_stops_it(cancelled):
    with Kit(app) as kit:
        link.enqueue(0)
        kit.advance(seconds=30.5)
        app.handle(ids[cancelled]).cancel()
        kit.advance(minutes=1)
        assert max(ids) == 30


def test_a_chain_is_stopped_after_the_result_of_its_root_has_expired():
    with Kit(app) as kit:
        root = link.enqueue(0, 86_400)
        kit.advance(days=3.5)
        assert root.cancel() is State.DONE
        kit.advance(days=3)
        assert (max(ids), count_keys(kit)) == (3, 0)


def test_a_chain_makes_no_record_grow(monkeypatch):
    monkeypatch.setattr(families, "MERGED_RECORDS", 8)
    with Kit(app) as kit:
        root = link.enqueue(0, 0)
        kit.run()
        sizes = [len(app.handle(ids[number]).status().kv.value) for number in (20, 59)]
        assert sizes[1] < sizes[0] + 10  # digits of numbers
        assert (str(root.descendants()), count_keys(kit) <= 9) == ("60 of 60 done", True)


@app.job
async def with_others(ctx: Context) -> None:
    await send.options(delay="1m").enqueue_async(1)
    ctx.spawn(send.options(delay="1m", unique=Unique(policy="keep")).call(2))
    ctx.spawn(send.options(delay="1m").call(3))


def test_enqueued_and_shared_jobs_stay_independent():
    with Kit(app) as kit:
        handle = with_others.enqueue()
        kit.run()
        send.options(unique=Unique(policy="keep")).enqueue(2)
        handle.cancel()
        kit.advance(minutes=2)
        assert sent == Counter([1, 2])


@app.job
async def keyed_mailing(ctx: Context, first: int, is_indirect: bool) -> None:
    options = {"delay": "1m", "unique": Unique(per_run=True)}
    if is_indirect:
        ctx.spawn(mailing.options(**options).call(to, 1) for to in range(first, first + 3))
    else:
        ctx.spawn(send.options(**options).call(to) for to in range(first, first + 3))


@pytest.mark.parametrize("is_indirect", [False, True])
def test_cancelling_one_of_two_mailings_with_shared_keys_leaves_the_other_complete(is_indirect):
    with Kit(app) as kit:
        cancelled, other = (keyed_mailing.enqueue(first, is_indirect) for first in (0, 1))
        kit.run()
        cancelled.cancel()
        kit.advance(minutes=2)
        assert str(other.descendants()) == ("4 of 4 done" if is_indirect else "3 of 3 done")
        assert sent == Counter([1, 2, 3])


def test_a_moved_member_is_still_counted_and_stopped():
    with Kit(app) as kit:
        handle = link.enqueue(59, 60)
        kit.run()
        app.jobs.move(kit.jobs(state=State.LATER)[0].id, priority=9)
        handle.cancel()
        kit.advance(minutes=2)
        assert str(handle.descendants()) == "0 of 1 done, 1 stopped"


@app.job
async def slow_send(to: int) -> None:
    sent[to] += 1
    if sent[to] == 1:
        await (await app.handle_async(ids["root"])).cancel()
        await asyncio.Event().wait()


@app.job
async def slow_mailing(ctx: Context) -> None:
    ids["root"] = ctx.id
    ctx.spawn([slow_send.call(1), send.options(delay="1m").call(2)])


def test_an_interrupted_job_is_only_repeated_on_request():
    with Kit(app) as kit:
        handle = slow_mailing.enqueue()
        kit.advance(seconds=10)
        assert str(handle.descendants()) == "0 of 2 done, 1 interrupted, 1 stopped"
        with pytest.raises(Refused, match="has no failed jobs"):
            handle.continue_descendants(failed=True)
        handle.continue_descendants()
        kit.advance(minutes=2)
        assert sent == {1: 1, 2: 1}
        handle.continue_descendants(interrupted=True)
        kit.run()
        assert (sent, str(handle.descendants())) == ({1: 2, 2: 1}, "2 of 2 done")


@app.job
def sync(flow: Flow) -> None:
    try:
        mailing.enqueue(0, 10).result()
        flow.sleep("1h")
    except BaseException as error:
        if "Cancel" in type(error).__name__:
            mailing.enqueue(100, 2)
        raise


def test_a_cancelled_function_stops_the_spawns_of_its_children_but_not_of_its_handler():
    with Kit(app) as kit:
        handle = sync.enqueue()
        kit.run()
        assert handle.descendants().total == 11
        before = set(sent)
        handle.cancel()
        kit.advance(minutes=1)
        assert set(sent) - before == {100, 101}
        assert str(handle.descendants()) == "5 of 14 done, 9 stopped"
        with pytest.raises(JobFailed):
            handle.result()


@app.job
def look_at(job_id: str) -> str:
    return app.progress(job_id)["state"]


@app.job
def watched(flow: Flow) -> str:
    return look_at.options(delay="1m").enqueue(flow.id).result()


@app.job
def nests(flow: Flow) -> str:
    return watched.enqueue().result()


@pytest.mark.parametrize("function", [watched, nests])
def test_a_function_is_running_while_its_child_is(function):
    with Kit(app) as kit:
        handle = function.enqueue()
        kit.advance(minutes=2)
        assert handle.result() == "running"


def test_the_steward_stops_the_jobs_for_a_role_that_may_not(monkeypatch):
    async def refuse(*_):
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    monkeypatch.setattr(cancellation, "stop_branches", refuse)
    with Kit(app) as kit:
        handle = mailing.enqueue(0, 10)
        kit.run()
        handle.cancel()
        kit.advance(minutes=1)
        assert str(handle.descendants()) == "1 of 10 done, 9 stopped"
        assert kit.client.get(b"coord/cancel/", prefix=True).count == 0


@app.job(queue="accounts", tags="customer:{customer}")
async def bill(customer: str) -> None:
    sent[customer] += 1


@app.job
async def bill_all(ctx: Context, customers: str) -> None:
    ctx.spawn(map(bill.call, customers))


def test_each_job_of_a_fan_out_is_found_by_its_own_tag(monkeypatch):
    monkeypatch.setattr(newest, "FIRST_READ", 4)  # a shorter queue is read without the index
    with Kit(app) as kit:
        app.jobs.pause("accounts")
        handle = bill_all.enqueue("aabc" + "a" * 36)
        kit.run()
        assert len(app.jobs.cancel_tagged("customer:b")) == 1
        app.jobs.resume("accounts")
        kit.run()
        assert sent == {"a": 38, "c": 1}
        assert str(handle.descendants()) == "39 of 40 done, 1 cancelled"


def test_a_role_that_may_not_count_is_told_so(monkeypatch):
    async def refuse(*_, **__):
        raise Refused("permission denied", ErrorCode.PERMISSION_DENIED)

    monkeypatch.setattr(descendants, "count_family", refuse)
    with Kit(app) as kit:
        handle = mailing.enqueue(0, 1)
        kit.run()
        with pytest.raises(Refused, match="permission denied"):
            handle.descendants()
        assert handle.progress() is None
        assert app.progress(handle.id) == {"state": "done", "done": 0, "total": 0}


@app.job(result_ttl="1h")
async def poll(ctx: Context) -> None:
    ctx.spawn(poll.options(delay="6h").call())


def test_a_slow_endless_chain_leaves_no_growing_number_of_records():
    with Kit(app) as kit:
        poll.enqueue()
        kit.advance(days=3, hours=1)
        assert kit.client.get(b"coord/group/@spawned/added/", prefix=True).count <= 2


def test_stopping_many_families_reads_each_of_them_once(monkeypatch):
    sweep = AsyncMock(wraps=family_stops._sweep)
    monkeypatch.setattr(family_stops, "_sweep", sweep)
    with Kit(app) as kit:
        app.jobs.pause("accounts")
        handles = [bill_all.options(tags="billing").enqueue("a") for _ in range(10)]
        kit.run()
        app.jobs.cancel_tagged("billing")
        kit.run()
        assert [handle.descendants().stopped for handle in handles] == [1] * 10
        assert sweep.await_count == 10


def test_the_steward_repairs_an_entry_that_a_role_could_not_update():
    with Kit(app) as kit:
        handle = link.options(result_ttl="7d").enqueue(59, 60)
        kit.run()
        (entry,) = kit.client.get(b"coord/group/@spawned/", prefix=True).kvs
        app.handle(kit.jobs(state=State.LATER)[0].id).cancel()
        kit.client.delete(b"coord/group/@spawned/", prefix=True)
        kit.client.put(entry.key, entry.value)
        kit.advance(days=1, minutes=1)
        assert str(handle.descendants()) == "0 of 1 done, 1 cancelled"


async def iter_calls():
    for to in range(3):
        yield send.call(to)


@app.job
async def spawns_async(ctx: Context, is_awaited: bool) -> None:
    spawning = ctx.spawn(iter_calls())
    if is_awaited:
        await spawning
    else:
        spawning.close()


def test_an_async_iterable_must_be_awaited():
    with Kit(app) as kit:
        with pytest.raises(JobFailed, match="with an async iterable"):
            spawns_async.enqueue(False).result()
        spawns_async.enqueue(True)
        kit.advance(minutes=1)
        assert sent == Counter(range(3))


@app.job
async def feed(ctx: Context, stage: str) -> None:
    ctx.spawn((send.call(to) for to in range(30)), stage=stage)


@app.job
async def count_sent() -> int:
    return len(sent)


@pytest.mark.parametrize("stage", ["", "later"])
def test_a_job_in_a_pipeline_spawns_a_fan_out_which_survives_a_cancellation(stage):
    stages = (
        Stage("first", (template(feed, stage=stage),), feeds=("later",)),
        Stage("later", after=("first",)),
        Stage("last", (template(count_sent),), after=("later",)),
    )
    with Kit(app, check_failures=False) as kit:
        pipeline = kit.pipelines.start(Pipeline("mails", stages))
        kit.advance(seconds=1)
        kit.pipelines.cancel(pipeline)
        kit.advance(minutes=1)
        assert len(sent) < 30
        kit.pipelines.retry(pipeline)
        kit.advance(minutes=1)
        assert sent == Counter(range(30))
        assert [*kit.pipelines.results(pipeline, "last")] == [30]
