"""Counter and atomic value: every change counts once, from what it was computed from."""

import asyncio
from collections.abc import Sequence
from itertools import cycle
from typing import Any

import pytest

from coord import ops
from coord.errors import MaybeDone, Misuse
from coord.protocol.requests import TxnReply
from coord.recipes.counter import AtomicValue, Counter, Versioned
from coord.recipes.errors import Contended, NotANumber
from coord.testing.local import LocalClient, LocalCluster, in_loop
from simulation.cluster.harness.counting_client import CountingClient


@in_loop
async def test_a_counter_starts_at_nought_and_adds_up() -> None:
    client = LocalCluster().client()
    counter = Counter(client, "c")
    assert await counter.get() == 0
    assert [await counter.add(), await counter.add(5), await counter.add(-10)] == [1, 6, -4]
    assert (await client.get("c")).kvs[0].value == b"-4"


@in_loop
async def test_many_counters_of_one_key_lose_and_double_nothing() -> None:
    cluster = LocalCluster()

    async def count() -> list[int]:
        counter = Counter(cluster.client(), "c")
        sums = []
        for _ in range(10):
            sums.append(await counter.add())
            await asyncio.sleep(0)
        return sums

    sums = await asyncio.gather(*(count() for _ in range(10)))
    assert sorted(each for own in sums for each in own) == list(range(1, 101))


@in_loop
async def test_a_lone_counter_pays_one_round_trip_and_each_interference_one_more() -> None:
    client = CountingClient(LocalCluster())
    counter = Counter(client, "c")
    await counter.add()
    assert client.take_counts() == (2, 0, 0)
    await counter.add()
    assert client.take_counts() == (1, 0, 0)
    await Counter(client, "c").add()
    client.take_counts()
    assert await counter.add() == 4
    assert client.take_counts() == (2, 0, 0)


class Interrupted(CountingClient):
    """A client before whose every transaction others count, too."""

    def __init__(self, cluster: LocalCluster, others: Sequence[int]) -> None:
        super().__init__(cluster)
        self._others = cycle(others)

    async def txn(self, *args: Any, **options: Any) -> TxnReply:
        found = await LocalClient(self.cluster).get("c")
        number = int(found.kvs[0].value) if found.kvs else 0
        await LocalClient(self.cluster).put("c", str(number + next(self._others)))
        return await super().txn(*args, **options)


@pytest.mark.parametrize("others", [[7], [1, 2, 3], [-1, 1], [500], [64], [1000, 2000]])
@in_loop
async def test_a_counter_foresees_what_others_add_meanwhile(others: list[int]) -> None:
    client = Interrupted(LocalCluster(), others)
    counter, sums = Counter(client, "c"), []
    for _ in range(50):
        sums.append(await counter.add(3))
    assert client.take_counts()[0] <= 50 + 10


@in_loop
async def test_an_amount_that_nobody_can_foresee_is_added_all_the_same() -> None:
    cluster = LocalCluster()

    async def count(by: int) -> None:
        counter = Counter(cluster.client(), "c")
        for _ in range(20):
            await counter.add(by)
            await asyncio.sleep(0)

    amounts = [10**9 + 7, -(10**6), 12_345, 1, 99]
    await asyncio.gather(*(count(by) for by in amounts))
    assert await Counter(cluster.client(), "c").get() == 20 * sum(amounts)


@in_loop
async def test_an_answer_that_was_lost_is_reported_and_not_counted_twice_by_itself() -> None:
    client = LocalCluster().client()
    counter = Counter(client, "c")
    await counter.add()
    client.lose_answers()
    with pytest.raises(MaybeDone):
        await counter.add()
    assert await counter.get() == 2
    assert await counter.add() == 3


@in_loop
async def test_tasks_that_share_a_counter_do_not_refuse_each_other() -> None:
    client = CountingClient(LocalCluster())
    counter = Counter(client, "c")
    assert sorted(await asyncio.gather(*(counter.add() for _ in range(50)))) == list(range(1, 51))
    assert client.take_counts() == (51, 0, 0)


@in_loop
async def test_a_non_numeric_value_is_rejected_and_left_unchanged() -> None:
    client = LocalCluster().client()
    await client.put("c", "twelve")
    with pytest.raises(NotANumber):
        await Counter(client, "c").add()
    with pytest.raises(Misuse):
        await Counter(client, "d").add(1.5)  # type: ignore[arg-type]
    assert (await client.get("c")).kvs[0].value == b"twelve"


@in_loop
async def test_a_value_is_replaced_only_as_it_was_seen() -> None:
    client = LocalCluster().client()
    value = AtomicValue(client, "v")
    nothing = await value.get()
    assert nothing == Versioned(None, 0)
    first = await value.replace(nothing, "1")
    assert first is not None
    assert await value.replace(nothing, "other") is None
    second = await value.replace(first, "2")
    await client.delete("v")
    assert second is not None
    assert await value.replace(second, "3") is None
    assert await value.get() == nothing


@in_loop
async def test_an_update_that_always_conflicts_raises_contended() -> None:
    client = LocalCluster().client()
    value = AtomicValue(client, "v")

    def interfered(seen: bytes | None) -> bytes:
        client.cluster.write(ops.put("v", "faster"))
        return b"late"

    with pytest.raises(Contended):
        await value.update(interfered)


def test_a_counter_without_a_key_is_misuse() -> None:
    with pytest.raises(Misuse):
        Counter(LocalCluster().client(), "")
