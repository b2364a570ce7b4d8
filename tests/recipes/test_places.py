"""Only a leased place in its line holds anything, and every lock can be tried without waiting."""

import asyncio

import pytest

from coord import ops
from coord.recipes import DoubleBarrier, Election, Lock, MultiLock, RWLock, Semaphore, StillHeld
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle

TAKES = {
    "lock": lambda client: Lock(client, "orders").acquire,
    "write lock": lambda client: RWLock(client, "orders").write,
    "semaphore": lambda client: Semaphore(client, "orders", 1).acquire,
    "multi-lock": lambda client: MultiLock(client, ["other", "orders"]).acquire,
}
each_lock = pytest.mark.parametrize("row", TAKES.values(), ids=TAKES)


async def with_data(client: LocalClient) -> LocalClient:
    """Store data whose names look like places."""
    lease = (await client.grant(ttl=600)).lease
    for folder in ("", "read/", "write/", "inside/", "permits/"):
        await client.put(f"orders/{folder}1234", "two teas")
        await client.put(f"orders/{folder}{7:016x}", "no lease")
    await client.put("orders/99999", "expires some day", lease=lease)
    return client


@each_lock
@in_loop
async def test_unrelated_keys_neither_hold_a_lock_nor_hide_its_holder(row) -> None:
    client = await with_data(LocalCluster().client())
    async with client.session() as first, client.session() as second:
        hold = await row(client)(first, timeout=5)
        await with_data(client)
        await client.put("orders/permits/later")
        waiting = asyncio.create_task(row(client)(second, timeout=5))
        await settle(200)
        assert not waiting.done()
        await hold.release()
        await waiting


@in_loop
async def test_data_are_no_reader_leader_participant_or_permit() -> None:
    client = await with_data(LocalCluster().client())
    election = Election(client, "orders/")
    assert await election.leader() is None
    assert await Lock(client, "orders").contenders() == ()
    assert await Semaphore(client, "orders", 2).in_use() == 0
    async with client.session() as session, asyncio.timeout(5):
        await RWLock(client, "orders").read(session, timeout=0)
        await DoubleBarrier(client, "orders", 1).enter(session)
        await election.campaign(session, "me")
        leader = await election.leader()
        assert leader is not None
        assert leader.value == b"me"


@in_loop
async def test_a_place_of_etcd_without_leading_zeros_holds() -> None:
    client = LocalCluster().client()
    await client.grant(ttl=600, lease=0xABC)
    await client.put("orders/abc", lease=0xABC)
    async with client.session() as session:
        assert await Lock(client, "orders").try_acquire(session) is None


@in_loop
async def test_much_data_before_a_place_is_passed_in_few_reads() -> None:
    class Counting(LocalClient):
        requests = 0

        async def txn(self, *args, **options):
            self.requests += 1
            return await super().txn(*args, **options)

    client = Counting(LocalCluster())
    for number in range(3000):
        client.cluster.write(ops.put(f"orders/{number}"))
    async with client.lock("orders", timeout=0):
        assert client.requests == 5


@each_lock
@in_loop
async def test_a_timeout_of_zero_takes_a_free_lock_and_leaves_no_place_at_a_held_one(row) -> None:
    client = LocalCluster().client()
    async with client.session() as first, client.session() as second:
        await row(client)(first, timeout=0)
        before = (await client.get("o", prefix=True)).kvs
        with pytest.raises(StillHeld):
            await row(client)(second, timeout=0)
        assert (await client.get("o", prefix=True)).kvs == before


@in_loop
async def test_the_lock_of_a_block_can_be_tried() -> None:
    client = LocalCluster().client()

    async def attempt() -> None:
        async with client.lock("orders", timeout=0):
            pass

    async with client.lock("orders", timeout=0):
        with pytest.raises(StillHeld):
            await asyncio.create_task(attempt())
    await attempt()
