"""A fan-out keeps a number of children under way, and replays its parent once."""

import re
from itertools import accumulate
from typing import Any

import pytest

from coord.workers import Flow, Kit, NoRetry, State
from tests.workers.flows.both import Shop, do


def provision(shop: Shop) -> Any:
    @shop.app.job
    def machine(flow: Flow, number: int) -> int:
        flow.step(shop.note, 1)
        flow.sleep(100 if number == 0 else 1)
        flow.step(shop.note, -1)
        if number == 4:
            raise NoRetry("no capacity")
        return number

    return machine


@pytest.mark.parametrize(("concurrency", "seconds"), [(1, 111), (3, 100), (50, 100)])
def test_children_count_while_they_wait_and_a_slow_one_blocks_no_other(
    shop: Shop, kit: Kit, concurrency: int, seconds: int
) -> None:
    machine = provision(shop)

    async def fleet(flow: Any) -> Any:
        assert await do(flow.fan_out([], concurrency=1)) == []
        results = await do(flow.fan_out(map(machine.call, range(12)), concurrency=concurrency))
        return [None if each.error else each.result() for each in results]

    handle = shop.durable(fleet).enqueue()
    kit.advance(seconds=seconds)
    assert handle.result() == [None if number == 4 else number for number in range(12)]
    assert (max(accumulate(shop.effects)), handle.wait().snoozes) == (min(concurrency, 12), 1)
    assert not kit.client.get("coord/limit/", prefix=True).kvs


def test_a_cancelled_fan_out_starts_no_further_child(shop: Shop, kit: Kit) -> None:
    machine = provision(shop)

    async def fleet(flow: Any) -> Any:
        await do(flow.fan_out([machine.call(0)] * 140, concurrency=2))

    handle = shop.durable(fleet).enqueue()
    kit.run()
    handle.cancel()
    kit.run()
    assert (shop.effects, kit.counts()[State.CANCELLED]) == ([1, 1], 141)


def test_the_advice_for_a_dead_child_lets_its_parent_continue(shop, caplog):
    child = shop.app.job(name="child")(lambda: 7)

    async def parent(flow):
        (only,) = await do(flow.fan_out([child.call()], concurrency=1))
        return only.result()

    with Kit(shop.app, check_flows=False) as kit:
        kit.fail_next("child", NoRetry("broken"))
        handle = shop.durable(parent, undo_for=[ValueError]).enqueue()
        kit.run()
        actions = {"retry": shop.app.jobs.replay, "wake": shop.app.jobs.wake}
        for verb, job in dict.fromkeys(re.findall(r"`coord job (retry|wake) (\S+)`", caplog.text)):
            actions[verb](job)
            kit.run()
        assert handle.result() == 7
