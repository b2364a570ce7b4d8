"""What exceeds a budget waits in order, and whoever gives up takes nothing."""

import asyncio

from coord.gateway.caller import Budget
from coord.testing.local import in_loop, settle


@in_loop
async def test_takers_wait_in_order_and_may_want_more_than_there_is() -> None:
    budget = Budget(10)
    assert budget.try_take(10)
    large, small = (asyncio.create_task(budget.take(amount)) for amount in (100, 1))
    await settle()
    budget.give_back(10)
    await settle()
    assert (large.done(), small.done(), budget.try_take(1)) == (True, False, False)
    budget.give_back(100)
    await small


@in_loop
async def test_cancelled_waiter_consumes_no_budget() -> None:
    budget = Budget(1)
    await budget.take(1)
    before, at = (asyncio.create_task(budget.take(1)) for _ in range(2))
    await settle()
    before.cancel()
    budget.give_back(1)
    at.cancel()
    await settle()
    assert [budget.try_take(1), budget.try_take(1)] == [True, False]
