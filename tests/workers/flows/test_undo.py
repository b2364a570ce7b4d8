"""Cancelling and failing for good undo what was done: each once, latest first."""

from typing import Any

import pytest

from coord.workers import Cancelled, Kit, NoRetry, State
from coord.workers.jobs.errors import NotReplayable
from tests.workers.flows.both import Shop, do
from tests.workers.flows.test_steps import keys

STEPS = ["flight", "hotel", "charge"]


def trip(shop: Shop, act: Any, **options: Any) -> Any:
    async def trip(flow: Any) -> str:
        for name in STEPS:
            await do(flow.wait(name, seconds=1, default=None))
            await do(flow.step(act, flow, name))
            flow.undo(act, flow, f"undo {name}")
        await do(flow.sleep(seconds=1))
        return "booked"

    return shop.durable(trip, **options).enqueue()


def undone(count: int) -> list[str]:
    return [*STEPS[:count], *(f"undo {name}" for name in reversed(STEPS[:count]))]


@pytest.mark.parametrize("done", [0, 1, 2, 3])
def test_a_cancellation_between_steps(shop: Shop, kit: Kit, done: int) -> None:
    def act(flow: Any, name: str) -> None:
        shop.note(name)

    handle = trip(shop, act)
    kit.advance(seconds=done)
    assert [handle.cancel("no time"), handle.cancel("again")] == [State.RUNNING, State.RUNNING]
    assert (handle.wait().state, handle.wait().cause) == (State.CANCELLED, "no time")
    assert (shop.effects, keys(kit)) == (undone(done), [])


@pytest.mark.parametrize("during", [1, 2, 3])
def test_a_cancellation_lets_the_running_step_finish(shop: Shop, kit: Kit, during: int) -> None:
    def act(flow: Any, name: str) -> Any:
        shop.note(name)
        return handle.cancel().value if name == STEPS[during - 1] else None

    async def act_async(flow: Any, name: str) -> None:
        shop.note(name)
        if name == STEPS[during - 1]:
            await (await shop.app.handle_async(flow.id)).cancel()

    handle = trip(shop, act_async if shop.is_async else act)
    kit.advance(seconds=4)
    assert (handle.wait().state, shop.effects) == (State.CANCELLED, undone(during))


@pytest.mark.parametrize("reason", ["early", "(without undo) x", "its pipeline was stopped: x"])
def test_a_cancellation_during_the_first_step_finds_no_mark_yet(
    shop: Shop, kit: Kit, reason: str
) -> None:
    async def cancel_async() -> None:
        await (await shop.app.handle_async(handle.id)).cancel(reason)

    def cancel() -> None:
        handle.cancel(reason)

    async def order(flow: Any) -> None:
        await do(flow.step(cancel_async if shop.is_async else cancel))
        flow.undo(shop.note, "undone")
        await do(flow.sleep(days=1))

    handle = shop.durable(order).enqueue()
    assert (handle.wait().cause, shop.effects, keys(kit)) == (reason, ["undone"], [])


def test_cancelling_at_once_skips_the_undos(shop: Shop, kit: Kit) -> None:
    handle = trip(shop, print)
    kit.run()
    assert handle.cancel(now=True) is State.CANCELLED
    assert keys(kit) == []


def test_clean_up_runs_and_children_are_cancelled(shop: Shop, kit: Kit) -> None:
    child = shop.app.job(name="child", delay=60)(lambda: None)

    async def parent(flow: Any) -> str:
        flow.undo(shop.note, "undo")
        try:
            await do((await shop.enqueue(child)).result())
        except Cancelled as why:
            await do(flow.sleep(seconds=1))
            await do(flow.step(shop.note, f"told {why}"))
        return "swallowed"

    handle = shop.durable(parent).enqueue()
    kit.run()
    handle.cancel("enough")
    kit.advance(seconds=1)
    assert shop.effects == ["told enough", "undo"]
    assert (kit.counts()[State.CANCELLED], keys(kit)) == (2, [])


def test_a_permanent_failure_undoes_and_a_retry_starts_from_the_beginning(
    shop: Shop, kit: Kit
) -> None:
    seen: list[str] = []

    def act(flow: Any, name: str) -> None:
        seen.append(flow.key)
        if name == "charge" and len(seen) == 3:
            raise NoRetry("declined")
        shop.note(name)

    handle = trip(shop, act)
    kit.advance(seconds=3)
    assert "failed: NoRetry: declined" in handle.wait().cause
    assert shop.effects == undone(2)
    shop.app.jobs.replay(handle.id)
    kit.advance(seconds=4)
    assert (handle.result(), shop.effects) == ("booked", [*undone(2), *STEPS])
    assert len(set(seen)) == len(seen) == 8


def declare_approved_order(shop: Shop) -> Any:
    async def order(flow: Any) -> str:
        flow.undo(shop.note, "refund")
        if not await do(flow.wait("approved", bool, days=3, default=False)):
            raise NoRetry("rejected")
        return await do(flow.wait("approved", bool, seconds=1, default="approved once"))

    return shop.durable(order)


def test_a_restart_forgets_the_idempotency_keys_of_consumed_signals(shop: Shop, kit: Kit) -> None:
    handle = declare_approved_order(shop).enqueue()
    handle.signal("approved", False, idempotency_key="order-1")
    assert handle.wait().state is State.DEAD
    handle.signal("approved", False, idempotency_key="order-1")  # a double click
    shop.app.jobs.replay(handle.id)
    for _ in range(2):
        handle.signal("approved", True, idempotency_key="order-1")
    kit.advance(seconds=1)
    assert (handle.result(), shop.effects) == ("approved once", ["refund"])


def test_a_restart_keeps_the_idempotency_key_of_an_unread_signal(shop: Shop, kit: Kit) -> None:
    handle = declare_approved_order(shop).enqueue()
    kit.advance(days=3)
    assert handle.wait().state is State.DEAD
    handle.signal("approved", True, idempotency_key="order-1")
    shop.app.jobs.replay(handle.id)
    handle.signal("approved", True, idempotency_key="order-1")
    kit.advance(seconds=1)
    assert handle.result() == "approved once"


def test_an_undone_job_is_not_undone_again(shop: Shop, kit: Kit) -> None:
    handle = declare_approved_order(shop).enqueue()
    handle.signal("approved", False)
    assert handle.wait().state is State.DEAD
    with pytest.raises(NotReplayable, match="has already run all its undos"):
        shop.app.jobs.replay(handle.id, undo=True)
    assert (handle.wait().state, shop.effects) == (State.DEAD, ["refund"])


def test_the_last_attempt_of_the_body_undoes(shop: Shop, kit: Kit) -> None:
    async def order(flow: Any) -> None:
        flow.undo(shop.note, "undone")
        raise ValueError("a bug")

    handle = shop.durable(order, max_attempts=3, undo_for=[ValueError]).enqueue()
    kit.advance(seconds=1)
    assert shop.effects == []
    kit.advance(seconds=1)
    assert shop.effects == ["undone"]
    assert handle.wait().cause.endswith("ValueError: a bug")


def test_an_undo_that_fails_spares_no_other_and_is_repeated_by_a_retry(
    shop: Shop, kit: Kit
) -> None:
    failures = [ConnectionError(), ConnectionError()]

    def act(flow: Any, name: str) -> None:
        if name == "undo hotel" and failures:
            raise failures.pop()
        shop.note(name)

    handle = trip(shop, act, max_attempts=2)
    kit.advance(seconds=2)
    handle.cancel("no time")
    kit.advance(seconds=1)
    assert handle.wait().state is State.DEAD
    assert handle.wait().cause.startswith("cancelled: no time\nstep @undo.act#2 at ")
    shop.app.jobs.replay(handle.id)
    assert handle.wait().state is State.CANCELLED
    assert shop.effects == ["flight", "hotel", "undo flight", "undo hotel"]


def test_a_function_that_ends_at_its_total_limit_says_that_no_undo_ran(
    shop: Shop, kit: Kit
) -> None:
    def act(flow: Any, name: str) -> None:
        shop.note(name)

    handle = trip(shop, act, total_limit=1.5)
    kit.advance(seconds=2)
    assert f"they have not run; `coord job retry --undo {handle.id}`" in handle.wait().log
    assert shop.effects == [STEPS[0]]
    shop.app.jobs.replay(handle.id, undo=True)
    assert (handle.wait().state, shop.effects) == (State.CANCELLED, undone(1))


@pytest.mark.parametrize("plans", [True, False])
@pytest.mark.parametrize("total_limit_ms", [0, 500])
def test_a_failed_function_warns_only_of_undos_that_have_not_run(
    shop: Shop, kit: Kit, plans: bool, total_limit_ms: int
) -> None:
    async def fails(flow: Any) -> None:
        if plans:
            flow.undo(shop.note, "undone")
        raise ConnectionError

    handle = shop.durable(
        fails, max_attempts=2, total_limit=total_limit_ms / 1000, undo_for=[OSError]
    ).enqueue()
    kit.advance(seconds=2)
    assert handle.wait().state is State.DEAD
    assert shop.effects == ["undone"] * (plans and not total_limit_ms)
    assert ("undos" in handle.wait().log) == (plans and not shop.effects)
