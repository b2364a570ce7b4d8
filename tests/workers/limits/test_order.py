"""Jobs with one order key run one at a time, in the order of enqueuing."""

import pytest

from coord.errors import Misuse
from coord.testing.local import in_loop, settle
from coord.workers import (
    App,
    AsyncKit,
    Context,
    Flow,
    ForEach,
    Job,
    Kit,
    Limit,
    NoRetry,
    Order,
    Pipeline,
    Stage,
    State,
    Unique,
    listed,
    template,
)
from coord.workers.jobs.calls import order
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.revoker import CLAIM_TIMEOUT_MS
from coord.workers.pipelines.job_explanation import explain_job
from simulation.jobs.harness.job_world import JobWorld, at_work

ORDERED = Job("f", limits=("@order.a",))


def _bank(on_dead="block"):
    app, ran, fates = App(), [], dict[object, Exception]()

    @app.job(order=Order("account.{account}", on_dead))
    def book(account: str, number: int) -> None:
        if fate := fates.pop((account, number), None):
            raise fate
        ran.append(f"{account}{number}")

    return app, book, ran, fates


def test_a_retry_keeps_its_place_while_other_keys_continue():
    app, book, ran, fates = _bank()
    fates["a", 0] = ConnectionError()
    with Kit(app) as kit:
        app.enqueue_many(book.call(account, n) for n in range(3) for account in "ab")
        kit.run()
        assert ran == ["b0", "b1", "b2"]
        kit.advance(seconds=1)
        assert ran[3:] == ["a0", "a1", "a2"]
        assert not kit.client.get(app.places.limits, prefix=True).kvs


def test_the_order_holds_over_priorities_delays_and_queues_and_for_any_text():
    app, book, ran, _ = _bank()
    with Kit(app) as kit:
        book.options(delay=5, priority=0).enqueue("ü/*", 0)
        book.options(priority=9).enqueue("ü/*", 1)
        book.options(queue="other").enqueue("ü/*", 2)
        kit.advance(seconds=4)
        assert ran == []
        kit.advance(seconds=1)
        assert ran == ["ü/*0", "ü/*1", "ü/*2"]


@pytest.mark.parametrize("remedy", ["replay", "delete"])
def test_a_dead_job_blocks_its_key_until_it_is_replayed_or_deleted(remedy):
    app, book, ran, fates = _bank()
    fates["a", 0] = NoRetry("no")
    with Kit(app) as kit:
        first, _ = book.enqueue("a", 0), book.enqueue("a", 1)
        kit.advance(hours=1)
        assert ran == []
        getattr(app.jobs, remedy)(first.id)
        kit.run()
        assert ran == (["a0", "a1"] if remedy == "replay" else ["a1"])


def test_a_dead_job_can_be_skipped_and_replayed_later():
    app, book, ran, fates = _bank("skip")
    fates["a", 0] = NoRetry("no")
    with Kit(app) as kit:
        first, _ = book.enqueue("a", 0), book.enqueue("a", 1)
        kit.run()
        app.jobs.replay(first.id)
        kit.run()
        assert ran == ["a1", "a0"]


def test_a_cancelled_or_expired_job_lets_the_next_one_run():
    app, book, ran, _ = _bank()
    with Kit(app) as kit:
        first = book.options(delay=60).enqueue("a", 0)
        book.options(expires_after=1).enqueue("a", 1)
        book.enqueue("a", 2)
        kit.advance(seconds=2)
        app.jobs.cancel(first.id)
        kit.run()
        assert ran == ["a2"]


def test_jobs_behind_their_key_take_no_slot_of_other_limits():
    app, book, ran, _ = _bank()
    limited = book.options(limits=("db",))
    with Kit(app) as kit:
        app.limits.set("db", Limit(concurrency=1))
        limited.options(delay=60).enqueue("a", 0)
        app.enqueue_many([limited.call("a", 1), limited.call("b", 0)])
        kit.run()
        assert ran == ["b0"]
        assert [each.name for each in app.limits.list()] == ["db"]


def test_a_job_that_replaces_another_stays_behind_those_enqueued_with_it():
    app, book, ran, _ = _bank()
    latest = book.options(unique=Unique(key="latest", policy="replace"))
    with Kit(app) as kit:
        latest.enqueue("a", 0)
        app.enqueue_many([book.call("a", 1), latest.call("a", 2), book.call("a", 3)])
        kit.run()
        assert ran == ["a1", "a2", "a3"]


def test_jobs_of_pipelines_schedules_and_spawns_keep_their_keys():
    app, book, ran, fates = _bank("skip")

    @app.job
    def numbers(ctx: Context) -> list[int]:
        ctx.spawn(book.call("a", 0))
        return [1, 2, 3]

    each = ForEach("numbers", template(book, account="a"), "number")
    stages = (Stage("numbers", listed(numbers.call())), Stage("book", for_each=each))
    fates["a", 1], fates["a", 8] = ConnectionError(), NoRetry("no")
    with Kit(app) as kit:
        app.pipelines.start(Pipeline("p", stages))
        kit.advance(seconds=2)
        book.options(delay=90).enqueue("a", 8)
        app.schedule("s", "* * * * *", book.call("a", 9))
        kit.advance(seconds=70)
        assert ran == ["a0", "a1", "a2", "a3"]
        kit.advance(seconds=30)
        assert ran[4:] == ["a9"]
        assert kit.counts("default")[State.DEAD] == 1


def test_a_durable_function_keeps_its_key_while_it_sleeps_and_cannot_wait_for_its_successor():
    app, book, ran, _ = _bank("skip")

    @app.job(order=Order("account.a", "skip"), max_attempts=1)
    def close(flow: Flow) -> None:
        handle = book.enqueue("a", 0)
        flow.sleep(seconds=60)
        handle.result()

    with Kit(app) as kit:
        closing = close.enqueue()
        kit.advance(seconds=59)
        assert ran == []
        kit.advance(seconds=1)
        assert "has the same order key as this job" in closing.wait().cause


@pytest.mark.parametrize(
    "options",
    [
        lambda: {"order": "a", "unique": Unique(policy="debounce")},
        lambda: {"order": ""},
        lambda: {"order": 7},
        lambda: {"order": Order("a", "drop")},  # type: ignore[arg-type]
        lambda: {"order": "a", "limits": ("@order.b",)},
    ],
)
def test_invalid_order_options_are_rejected_at_declaration(options):
    with pytest.raises(Misuse, match=r"order key|on_dead"):
        App().job(**options())


@in_loop
async def test_a_new_steward_keeps_the_order():
    world = JobWorld()
    ids = [await world.enqueue(ORDERED, priority=number) for number in range(4)]
    for job_id in ids:
        async with at_work(world, AdmissionChore):
            assert await world.items(world.q.ready) == [job_id.item]
        (held,) = await world.start_all()
        await world.end(held)


@in_loop
async def test_a_key_is_freed_if_an_older_program_has_deleted_its_first_job():
    async with at_work(JobWorld(), AdmissionChore) as world:
        first = await world.enqueue(Job("f", limits=ORDERED.limits, due_unix_ms=world.in_ms(10**6)))
        await world.client.delete(world.q.later + first.item.encode())
        second = await world.enqueue(ORDERED)
        await settle()
        await world.advance(CLAIM_TIMEOUT_MS)
        assert await world.items(world.q.ready) == [second.item]


@in_loop
async def test_explain_names_the_dead_job_that_blocks_a_key():
    app, book, _, fates = _bank()
    fates["a", 0] = NoRetry("no")
    async with AsyncKit(app) as kit:
        first, _, last = await app.enqueue_many_async(book.call("a", n) for n in range(3))
        await kit.run()
        (reason,) = (await explain_job(kit.pipelines, last.id)).reasons
        assert (reason.what, reason.name, reason.value) == ("order", first.id, 2)
        assert reason.words.endswith("is dead: retry or delete it")


@in_loop
async def test_a_job_that_dies_and_is_skipped_between_two_reads_blocks_no_key(monkeypatch):
    async with at_work(JobWorld(), AdmissionChore) as world:
        for _ in range(2):
            await world.enqueue(Job("f", limits=ORDERED.limits, skip_if_dead=True))
        (held,) = await world.start_all()
        reader, dying = world.cluster.client(), [held]
        honest = reader.txn

        async def then_it_dies(*args, **named):
            reply = await honest(*args, **named)
            while dying:
                assert await world.end(dying.pop(), State.DEAD)
            return reply

        monkeypatch.setattr(reader, "txn", then_it_dies)
        assert await order.dead_heads(reader, world.places, ORDERED.limits) == {}
        assert not dying
