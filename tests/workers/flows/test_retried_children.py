"""A function that a dead child has suspended continues when that child is retried."""

import pytest

from coord.workers import Context, Flow, JobFailed, Kit, State
from tests.workers.flows.both import do


@pytest.fixture
def kit(shop):
    with Kit(shop.app, check_flows=False) as entered:
        yield entered


class Order:
    """Charges, ships parcels through child jobs that die while the carrier is down, and mails."""

    def __init__(self, shop, kit, wait, parcels=1):
        self.app = shop.app
        self.is_down = True
        self.children = set()

        @shop.app.job(queue="parcels", max_attempts=1)
        def ship(ctx: Context, parcel: int) -> int:
            self.children.add(ctx.id)
            if self.is_down:
                raise ConnectionError("the carrier is down")
            return parcel

        async def fulfil(flow):
            await do(flow.step(shop.note, "charged"))
            flow.undo(shop.note, "refunded")
            handles = [await shop.enqueue(ship, parcel) for parcel in range(parcels)]
            await wait(shop, flow, handles)
            await do(flow.step(shop.note, "mailed"))

        self.handle = shop.durable(fulfil).enqueue()
        kit.advance(hours=8)
        assert self.advice

    @property
    def advice(self):
        suspension = self.app.flows.view(self.handle.id).suspension
        return suspension and suspension.note

    def retry_children(self):
        for child in sorted(self.children):
            self.app.jobs.replay(child)


async def result(shop, flow, handles):
    await do(handles[0].result())


async def result_in_time(shop, flow, handles):
    await do(handles[0].result(timeout="1h"))


async def first(shop, flow, handles):
    await do(flow.first(shipped=handles[0], late="1h"))


async def results(shop, flow, handles):
    for outcome in await shop.results(handles):
        outcome.result()


async def log_and_reraise(shop, flow, handles):
    try:
        await do(handles[0].result())
    except JobFailed:
        flow.log.warning("not shipped")
        raise


async def apologise_and_reraise(shop, flow, handles):
    try:
        await do(handles[0].result())
    except JobFailed:
        await do(flow.step(shop.note, "apologised"))
        raise


@pytest.mark.parametrize("wait", [result, result_in_time, first, results, log_and_reraise])
def test_the_parent_continues_by_itself(shop, kit, wait):
    order = Order(shop, kit, wait)
    assert "This job continues as soon as" in order.advice
    order.is_down = False
    order.retry_children()
    kit.advance(seconds=1)
    assert order.handle.status().state is State.DONE
    assert not kit.client.get("coord/awaited/", prefix=True).kvs
    assert shop.effects == ["charged", "mailed"]


def test_a_retry_of_the_parent_starts_the_time_limit_of_its_wait_again(shop, kit):
    order = Order(shop, kit, result_in_time)
    order.is_down = False
    order.retry_children()
    shop.app.jobs.replay(order.handle.id)
    kit.advance(seconds=1)
    assert shop.effects == ["charged", "mailed"]


@pytest.mark.parametrize("wait", [result, first, results, apologise_and_reraise])
def test_a_retry_of_the_parent_retries_its_dead_children(shop, kit, wait):
    order = Order(shop, kit, wait, parcels=3)
    order.is_down = False
    shop.app.jobs.replay(order.handle.id)
    kit.advance(seconds=1)
    assert order.handle.status().state is State.DONE
    assert [shop.app.jobs.find(child).state for child in order.children] == [State.DONE] * 3
    assert shop.effects[-1] == "mailed"


def test_a_retry_of_the_parent_spares_a_child_whose_failure_it_has_handled(shop, kit):
    async def tolerate_the_first(shop, flow, handles):
        try:
            await do(handles[0].result())
        except JobFailed:
            await do(flow.step(shop.note, "sent by post"))
        await do(handles[1].result())

    order = Order(shop, kit, tolerate_the_first, parcels=2)
    order.is_down = False
    shop.app.jobs.replay(order.handle.id)
    kit.advance(seconds=1)
    states = [shop.app.jobs.find(child).state for child in sorted(order.children)]
    assert states == [State.DEAD, State.DONE]
    assert shop.effects == ["charged", "sent by post", "mailed"]


def test_a_retry_of_a_parent_with_a_bug_retries_no_child(shop, kit):
    async def crash(shop, flow, handles):
        raise NameError

    order = Order(shop, kit, crash)
    order.is_down = False
    shop.app.jobs.replay(order.handle.id)
    kit.advance(seconds=1)
    assert [shop.app.jobs.find(child).state for child in order.children] == [State.DEAD]


def test_a_retry_of_the_parent_reaches_dead_grandchildren(shop, kit):
    @shop.app.job(max_attempts=1)
    def label() -> None:
        if order is None:
            raise ConnectionError

    @shop.app.job
    def pack(flow: Flow) -> None:
        label.enqueue().result()

    async def through_a_function(shop, flow, handles):
        await do((await shop.enqueue(pack)).result())

    order = None
    order = Order(shop, kit, through_a_function, parcels=0)
    shop.app.jobs.replay(order.handle.id)
    kit.advance(seconds=1)
    assert shop.effects == ["charged", "mailed"]


def test_one_replay_sees_the_retries_of_all_children(shop, kit):
    order = Order(shop, kit, results, parcels=5)
    order.is_down = False
    order.retry_children()
    kit.advance(seconds=1)
    shop.app.jobs.wake(order.handle.id)
    kit.advance(seconds=1)
    assert order.handle.status().state is State.DONE
    assert shop.effects == ["charged", "mailed"]


def test_the_parent_waits_for_a_retry_that_has_not_run_yet(shop, kit):
    order = Order(shop, kit, result)
    order.is_down = False
    shop.app.jobs.pause("parcels")
    order.retry_children()
    shop.app.jobs.wake(order.handle.id)
    kit.advance(minutes=1)
    assert not order.advice
    assert shop.effects == ["charged"]
    shop.app.jobs.resume("parcels")
    kit.advance(seconds=1)
    assert shop.effects == ["charged", "mailed"]


def test_a_child_that_dies_again_suspends_its_parent_again(shop, kit):
    order = Order(shop, kit, result)
    order.retry_children()
    kit.advance(days=2)
    assert order.advice
    order.is_down = False
    order.retry_children()
    kit.advance(seconds=1)
    assert shop.effects == ["charged", "mailed"]


@pytest.mark.parametrize("is_deleted", [False, True])
def test_without_a_retry_the_parent_stays_suspended(shop, kit, is_deleted):
    order = Order(shop, kit, result)
    order.is_down = False
    if is_deleted:
        shop.app.jobs.purge("parcels", State.DEAD)
    kit.advance(days=3)
    assert order.advice
    assert shop.effects == ["charged"]


def test_a_parent_that_has_reacted_to_the_failure_needs_its_own_retry(shop, kit):
    order = Order(shop, kit, apologise_and_reraise)
    assert f"then `coord job retry {order.handle.id}`" in order.advice
    order.is_down = False
    order.retry_children()
    kit.advance(days=3)
    assert shop.effects == ["charged", "apologised"]
    shop.app.jobs.replay(order.handle.id)
    kit.advance(seconds=1)
    assert shop.effects == ["charged", "apologised", "mailed"]
