"""Sleeps, signals and other jobs: the function is left, and comes back when it should."""

from contextlib import ExitStack, suppress
from typing import Any

import pytest

from coord.errors import Misuse, Refused
from coord.workers import Context, DuplicateJob, JobFailed, Kit, NoRetry, State, Unique
from coord.workers.testing import kit_world
from tests.workers.flows.both import Shop, do
from tests.workers.flows.test_steps import keys


def test_signals_are_taken_in_order_each_by_one_wait(shop: Shop, kit: Kit) -> None:
    async def listen(flow: Any) -> Any:
        return [await do(flow.wait("word", str)) for _ in range(3)]

    handle = shop.durable(listen).enqueue()
    handle.signal("word", "early")
    handle.signal("other", 1)
    kit.advance(days=400)
    handle.signal("word", "second")
    handle.signal("word", "third", by="ann")
    handle.signal("word", "unused")
    assert handle.result() == ["early", "second", "third"]
    assert handle.wait().journal[-1].by == "ann"
    assert handle.wait().unconsumed_signals == ("other", "word")
    with pytest.raises(Refused, match="has ended"):
        handle.signal("word", "late")
    assert keys(kit) == []


def test_a_late_signal_does_not_change_a_wait_that_timed_out(shop: Shop, kit: Kit) -> None:
    async def listen(flow: Any) -> Any:
        first = await do(flow.wait("word", str, days=1, default="nothing"))
        return [first, await do(flow.wait("word", str, days=1))]

    handle = shop.durable(listen).enqueue()
    kit.advance(days=1)
    handle.signal("word", "late")
    assert handle.result() == ["nothing", "late"]


def test_an_uncaught_time_out_ends_the_job_and_a_retry_waits_again(shop: Shop, kit: Kit) -> None:
    async def listen(flow: Any) -> Any:
        return await do(flow.wait("approved", bool, days=7))

    handle = shop.durable(listen).enqueue()
    kit.advance(days=7)
    with pytest.raises(JobFailed, match="no signal 'approved' came in time"):
        handle.result()
    handle.signal("approved", True)
    shop.app.jobs.replay(handle.id)
    assert handle.result() is True


def test_waking_does_not_move_the_end_of_a_sleep(shop: Shop, kit: Kit) -> None:
    async def rest(flow: Any) -> None:
        await do(flow.sleep(days=2))

    handle = shop.durable(rest).enqueue()
    kit.advance(days=1)
    shop.app.jobs.wake(handle.id, by="ann")
    kit.advance(days=1, ms=-1)
    assert (handle.status().job.snoozes, handle.status().state) == (2, State.LATER)
    kit.advance(ms=1)
    assert ("wake", "ann") in [(line.name, line.by) for line in handle.wait().journal]


def test_the_total_limit_ends_a_wait_without_limit(shop: Shop, kit: Kit) -> None:
    async def listen(flow: Any) -> Any:
        return await do(flow.wait("word"))

    job = shop.durable(listen, total_limit=5)
    answered, silent = job.enqueue(), job.enqueue()
    kit.advance(seconds=4)
    answered.signal("word", 1)
    kit.advance(seconds=1)
    assert (answered.result(), silent.wait().cause) == (1, "total limit of 5000 ms exceeded")
    assert shop.app.jobs.purge("default", State.DEAD) == 1
    assert keys(kit) == []


@pytest.mark.parametrize("wait", ["sleep", "signal", "result"])
@pytest.mark.parametrize("around", ["except", "finally", "with"])
def test_swallowing_the_suspension_of_a_wait_runs_no_later_step_early(
    shop: Shop, kit: Kit, wait: str, around: str
) -> None:
    child = shop.app.job(name="child", delay=5)(lambda: 1)

    async def waiting(flow: Any) -> None:
        if wait == "sleep":
            await do(flow.sleep(seconds=5))
        elif wait == "signal":
            await do(flow.wait("never", seconds=5, default=None))
        else:
            await do((await shop.enqueue(child)).result())

    async def careless(flow: Any) -> str:
        flow.undo(shop.note, "undone")
        if around == "except":
            with suppress(BaseException):
                await waiting(flow)
            with suppress(BaseException):
                await do(flow.step(shop.note, "after"))
        elif around == "finally":
            try:
                await waiting(flow)
            finally:
                await do(flow.step(shop.note, "after"))
        else:
            with ExitStack() as stack:
                stack.push(lambda *_: True)
                await waiting(flow)
            await do(flow.step(shop.note, "after"))
        return "end"

    handle = shop.durable(careless).enqueue()
    kit.advance(seconds=4)
    assert (handle.status().state, shop.effects) == (State.LATER, [])
    kit.advance(seconds=1)
    assert (handle.result(), shop.effects) == ("end", ["after"])


def test_children_are_enqueued_once_and_their_results_come_in_order(shop: Shop, kit: Kit) -> None:
    @shop.app.job(max_attempts=1)
    async def square(number: int) -> int:
        shop.note(number)
        return number * number // (number != 7)

    async def parent(flow: Any) -> Any:
        handles = await shop.enqueue_many(square.call(number) for number in range(150))
        return [None if each.error else each.result() for each in await shop.results(handles)]

    handle = shop.durable(parent).enqueue()
    assert handle.result() == [None if n == 7 else n * n for n in range(150)]
    assert sorted(shop.effects) == list(range(150))
    assert handle.wait().snoozes == 1
    # The dead child stays in its family's index, where a cancellation by tag would find it.
    (dead,) = (job for job in kit.jobs() if job.state == "dead")
    total, entry = keys(kit)
    assert total.startswith(b"coord/group/@spawned/added/")
    assert entry.endswith(f"/dead/{dead.id}".encode())
    shop.app.jobs.purge("default", State.DEAD)
    assert keys(kit) == []


def test_three_levels_finish_in_one_slot(
    shop: Shop, kit: Kit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kit_world, "SLOTS", 1)

    def level(below: Any, name: str) -> Any:
        async def parent(flow: Any) -> Any:
            handles = [await shop.enqueue(below), await shop.enqueue(below)]
            return sum([await do(handle.result()) for handle in handles])

        return shop.durable(parent, name)

    leaf = shop.app.job(name="leaf")(lambda: 1)
    assert level(level(level(leaf, "c"), "b"), "a").enqueue().result() == 8


def test_the_ending_of_a_child_is_kept_for_its_parent_alone(shop: Shop, kit: Kit) -> None:
    child = shop.app.job(name="child", result_ttl=0)(lambda: bytes(700_000))
    late = shop.app.job(name="late", delay="5d")(lambda: shop.note("late"))

    async def parent(flow: Any) -> Any:
        handle = await shop.enqueue(child)
        await shop.enqueue(late)
        await do(flow.sleep(days=3))
        return len(await do(handle.result()))

    handle = shop.durable(parent, result_ttl="10d").enqueue()
    kit.advance(days=5)
    assert (handle.result(), shop.effects) == (700_000, ["late"])
    shop.app.jobs.delete(handle.id)
    assert keys(kit) == []


def test_results_as_they_end_and_within_a_time_limit(shop: Shop, kit: Kit) -> None:
    @shop.app.job
    def same(number: int) -> int:
        return number

    async def parent(flow: Any) -> Any:
        calls = [same.options(delay=n).call(n) for n in (3, 1, 9, 2)]
        told = await shop.results(await shop.enqueue_many(calls), as_ended=True, timeout=5)
        await do(flow.sleep(seconds=10))
        return [type(each.error).__name__ if each.error else each.result() for each in told]

    handle = shop.durable(parent).enqueue()
    kit.advance(seconds=15)
    assert handle.result() == [1, 2, 3, "TimeoutError"]


def test_a_failed_child_ends_its_parent_until_both_are_retried(shop: Shop, kit: Kit) -> None:
    @shop.app.job
    def child(ctx: Context) -> int:
        if not shop.effects:
            raise NoRetry(shop.note(ctx.id))
        return 5

    async def parent(flow: Any) -> Any:
        return await do((await shop.enqueue(child)).result())

    handle = shop.durable(parent).enqueue()
    assert f"JobFailed: job {handle.wait() and shop.effects[0]} ended dead" in handle.wait().cause
    shop.app.jobs.replay(shop.app.handle(shop.effects[0]).id)
    shop.app.jobs.replay(handle.id)
    assert handle.result() == 5


def test_a_parent_learns_of_a_failed_child_that_was_purged_since(shop: Shop, kit: Kit) -> None:
    @shop.app.job
    def child() -> int:
        raise NoRetry("no")

    async def parent(flow: Any) -> Any:
        handle = await shop.enqueue(child)
        await do(flow.sleep(ms=1_000))
        return (await do(handle.wait())).state.value

    handle = shop.durable(parent).enqueue()
    kit.advance(seconds=0.5)
    assert shop.app.jobs.purge("default", State.DEAD) == 1
    kit.advance(seconds=1)
    assert handle.result() == "dead"


def test_unique_keys_of_children_and_of_sleeping_functions(shop: Shop, kit: Kit) -> None:
    only = shop.app.job(name="only", delay=1)(lambda: shop.note("only"))

    async def parent(flow: Any) -> Any:
        with pytest.raises(DuplicateJob):
            await shop.enqueue(only.options(unique=Unique()))
        handle = await shop.enqueue(only.options(unique=Unique(policy="keep")))
        return [handle.id, await do(handle.result())]

    first = only.options(unique=Unique()).enqueue()
    job = shop.durable(parent, unique=Unique(policy="replace"))
    handle = job.enqueue()
    kit.run()
    with pytest.raises(DuplicateJob):
        job.enqueue()
    kit.advance(seconds=1)
    assert (handle.result(), shop.effects) == ([first.id, "only"], ["only"])


def test_a_signal_from_the_body_belongs_in_a_step(shop: Shop, kit: Kit) -> None:
    async def noisy(flow: Any) -> None:
        app = shop.app
        handle = await app.handle_async(flow.id) if shop.is_async else app.handle(flow.id)
        with pytest.raises(Misuse, match="in a step"):
            await do(handle.signal("word"))

    assert shop.durable(noisy).enqueue().result() is None
