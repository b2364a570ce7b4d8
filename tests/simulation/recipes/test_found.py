"""Regression tests for bugs that the recipe simulator found, and that involve several recipes.

They are scenarios, because a seed stops exposing a bug when the code changes. A bug in one module
has its test with that module.
"""

import asyncio
from typing import Any

from coord.protocol.requests import TxnReply
from coord.recipes.gates.gate import SizeGate
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle


class SlowClient(LocalClient):
    """A client whose transactions are sent after a delay."""

    async def txn(self, *args: Any, **options: Any) -> TxnReply:
        await settle(20)
        return await super().txn(*args, **options)


@in_loop
async def test_a_gate_opened_at_a_count_that_fell_again_lets_late_waiters_pass() -> None:
    """The late waiter arrives after the count fell, but before the opening is stored.

    It used to watch only the count, and so waited forever.
    """
    cluster = LocalCluster()
    client = cluster.client()
    slow_gate = SizeGate(SlowClient(cluster), "gate", "items/", 2)
    fast_gate = SizeGate(cluster.client(), "gate", "items/", 2)
    early_waiter = asyncio.create_task(slow_gate.wait())
    await settle(100)
    await client.put("items/1")
    await client.put("items/2")  # opens the gate, which the slow client has yet to store
    await client.delete("items/2")
    late_waiter = asyncio.create_task(fast_gate.wait())
    await settle(500)
    assert early_waiter.done()
    assert late_waiter.done()
    assert late_waiter.result() == early_waiter.result()
