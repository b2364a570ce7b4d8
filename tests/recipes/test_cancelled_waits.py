"""Waits given up at any moment, several at once: a later hold ends by its own release only."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from coord.errors import MaybeDone, Unavailable
from coord.protocol.requests import RangeReply, TxnReply
from coord.recipes.consumer import Consumer
from coord.recipes.election import Election
from coord.recipes.errors import StillHeld
from coord.recipes.hand_over import HandOver
from coord.recipes.lock import Lock
from coord.recipes.multilock import MultiLock
from coord.recipes.parts.hold import Hold
from coord.recipes.queue import Queue, QueueSettings
from coord.recipes.rwlock import RWLock
from coord.recipes.semaphore import Semaphore
from coord.testing.local import LocalClient, LocalCluster, LocalSession, in_loop, settle


class Slow(LocalClient):
    """A client whose requests take a while to leave."""

    turns = 10

    async def txn(self, *args: Any, **options: Any) -> TxnReply:
        await settle(self.turns)
        return await super().txn(*args, **options)

    async def get(self, *args: Any, **options: Any) -> RangeReply:
        await settle(self.turns)
        return await super().get(*args, **options)


class Away(LocalClient):
    """A client that no member answers."""

    async def txn(self, *args: Any, **options: Any) -> TxnReply:
        await asyncio.Event().wait()
        raise AssertionError

    get = txn  # type: ignore[assignment]


Wanting = Callable[[LocalClient, LocalSession], Awaitable[Any]]


def lock(client: LocalClient, session: LocalSession) -> Awaitable[Any]:
    return Lock(client, "l").acquire(session)


def writer(client: LocalClient, session: LocalSession) -> Awaitable[Any]:
    return RWLock(client, "l").write(session)


def reader(client: LocalClient, session: LocalSession) -> Awaitable[Any]:
    return RWLock(client, "l").read(session)


def office(client: LocalClient, session: LocalSession) -> Awaitable[Any]:
    return Election(client, "l/").campaign(session, "me")


def permit(client: LocalClient, session: LocalSession) -> Awaitable[Any]:
    return Semaphore(client, "l", 1).acquire(session)


@pytest.mark.parametrize("wanting", [lock, writer, reader, office, permit])
def test_a_cancelled_wait_does_not_release_a_later_hold(wanting: Wanting) -> None:
    @in_loop
    async def run() -> None:
        client = Slow(LocalCluster())
        async with client.session() as session:
            for pause in range(60):
                given_up = [asyncio.ensure_future(wanting(client, session)) for _ in range(5)]
                await settle(1)
                for task in given_up:
                    task.cancel()
                await settle(pause)
                held = await wanting(client, session)
                await settle(300)
                assert (await client.txn(compare=[held.guard()])).succeeded, pause
                await (held.resign() if hasattr(held, "resign") else held.release())
                await asyncio.gather(*given_up, return_exceptions=True)
                assert not (await client.txn(compare=[held.guard()])).succeeded
            assert (await client.get("l/", prefix=True)).count == (wanting is permit)  # its limit

    run()


@in_loop
async def test_leadership_survives_the_cancelled_campaign_of_a_sibling_task() -> None:
    client = Slow(LocalCluster())
    election = Election(client, "o/")
    async with client.session() as session:
        sibling = asyncio.ensure_future(election.campaign(session, "b"))
        leadership = await election.campaign(session, "a")
        sibling.cancel()
        late = asyncio.ensure_future(Election(client, "o/").campaign(session, "a"))
        await settle(3)
        late.cancel()
        await asyncio.gather(sibling, late, return_exceptions=True)
        await settle(200)
        assert (await client.txn(compare=[leadership.guard()])).succeeded
        await leadership.resign()
        assert await election.leader() is None


@in_loop
async def test_a_candidate_that_gives_up_after_an_earlier_office_leaves_no_place() -> None:
    client = Slow(LocalCluster())
    election = Election(client, "o/")
    async with client.session() as first, client.session() as second:
        await (await election.campaign(first)).resign()
        other = await election.campaign(second)
        waiting = asyncio.ensure_future(election.campaign(first))
        await settle(100)
        waiting.cancel()
        await asyncio.wait((waiting,))
        assert (await client.get("o/", prefix=True)).count == 1
        await other.resign()


@in_loop
async def test_two_objects_of_one_name_count_the_tasks_of_a_session_together() -> None:
    client = LocalCluster().client()
    async with client.session() as session, client.session() as other:
        first = await Lock(client, "l").acquire(session)
        second = await Lock(client, "l").acquire(session)
        await first.release()
        assert await Lock(client, "l").try_acquire(other) is None
        await second.release()
        async with await Lock(client, "l").acquire(other):
            pass


@in_loop
async def test_a_cancelled_release_still_releases() -> None:
    client = Slow(LocalCluster())
    async with client.session() as session, client.session() as other:
        hold = await Lock(client, "l").acquire(session)
        releasing = asyncio.ensure_future(hold.release())
        await settle(3)
        releasing.cancel()
        await asyncio.wait((releasing,))
        assert releasing.cancelled()
        await (await Lock(client, "l").acquire(other)).release()


@in_loop
async def test_a_session_can_write_immediately_after_cancelling_a_read_wait() -> None:
    client = Slow(LocalCluster())
    both = RWLock(client, "l")
    async with client.session() as session, client.session() as other:
        written = await both.write(other)
        reading = asyncio.ensure_future(both.read(session))
        await settle(100)
        reading.cancel()
        await asyncio.wait((reading,), timeout=0)  # the way out of the line takes longer
        await settle(8)
        writing = asyncio.ensure_future(both.write(session))
        await settle(100)
        await written.release()
        await (await writing).release()


@in_loop
async def test_a_multi_lock_cancelled_twice_leaves_none_held() -> None:
    client = Slow(LocalCluster())
    async with client.session() as session, client.session() as other:
        last = await Lock(client, "c").acquire(other)
        taking = asyncio.ensure_future(MultiLock(client, ["a", "b", "c"]).acquire(session))
        await settle(300)
        taking.cancel()
        await settle(3)
        taking.cancel()
        await asyncio.wait((taking,))
        await last.release()
        await (await MultiLock(client, ["a", "b", "c"]).acquire(other)).release()


@in_loop
async def test_a_multi_hold_whose_release_is_cancelled_lets_go_of_all() -> None:
    client = Slow(LocalCluster())
    async with client.session() as session, client.session() as other:
        held = await MultiLock(client, ["a", "b", "c"]).acquire(session)
        releasing = asyncio.ensure_future(held.release())
        await settle(3)
        releasing.cancel()
        await asyncio.wait((releasing,))
        await (await MultiLock(client, ["a", "b", "c"]).acquire(other)).release()


@in_loop
async def test_a_hand_over_given_up_while_it_tidies_leaves_nothing_held() -> None:
    client = Slow(LocalCluster())
    async with client.session() as session, client.session() as other:
        wanted = Lock(client, "l")
        for turns in range(0, 60, 3):
            taking = asyncio.ensure_future(HandOver(client, "l").take_over(wanted, session))
            await settle(turns)
            taking.cancel()
            await asyncio.wait((taking,))
            if not taking.cancelled():
                await taking.result().release()
            hold = await asyncio.wait_for(Lock(client, "l").acquire(other), 5)
            await hold.release()


@in_loop
async def test_an_item_taken_in_the_moment_of_giving_up_goes_back_in_line() -> None:
    client = Slow(LocalCluster())
    queue = Queue(client, "q/", QueueSettings(attempts_max=1000))
    async with client.session() as session, client.session() as other:
        hasty, patient = Consumer(queue, session, "a"), Consumer(queue, other, "b")
        for turns in range(0, 90, 2):
            taking = asyncio.ensure_future(hasty.take())
            await settle(turns // 2)
            await queue.put("x")
            await settle(turns)
            taking.cancel()
            await asyncio.wait((taking,))
            if taking.cancelled():
                (item,) = await asyncio.wait_for(patient.take(), 5)
                await patient.complete(item)
            else:
                await hasty.complete(taking.result()[0])
            assert not hasty.holding


@in_loop
async def test_items_claimed_during_a_failed_burial_are_delivered_later() -> None:
    class Unwilling(LocalClient):
        failures = 0

        async def txn(self, *args: Any, **options: Any) -> TxnReply:
            if b"/dead/" in repr(options).encode() and self.failures:
                self.failures -= 1
                raise Unavailable
            return await super().txn(*args, **options)

    client = Unwilling(LocalCluster())
    queue = Queue(client, "q/", QueueSettings(attempts_max=1))
    async with client.session() as session:
        consumer = Consumer(queue, session, "a")
        await queue.put("worn")
        await consumer.give_back((await consumer.take())[0])
        await queue.put("fresh")
        client.failures = 1
        with pytest.raises(Unavailable):
            await consumer.take(2)
        assert not consumer.holding
        assert [item.body for item in await consumer.take(2)] == [b"fresh"]


@pytest.mark.parametrize(
    "waiting",
    [
        lambda client, session: Lock(client, "l").acquire(session, timeout=0.05),
        lambda client, session: RWLock(client, "l").write(session, timeout=0.05),
        lambda client, session: Semaphore(client, "l", 1).acquire(session, timeout=0.05),
        lambda client, session: MultiLock(client, ["l"]).acquire(session, timeout=0.05),
    ],
)
def test_an_outage_raises_unavailable_instead_of_still_held(
    waiting: Callable[[LocalClient, LocalSession], Awaitable[Hold]],
) -> None:
    @in_loop
    async def run() -> None:
        cluster = LocalCluster()
        client = cluster.client()
        async with client.session() as session, client.session() as other:
            with pytest.raises(Unavailable, match="no member answered") as told:
                await waiting(Away(cluster), await client.session())
            assert not isinstance(told.value, StillHeld)
            held = await waiting(client, other)
            with pytest.raises(StillHeld):
                await waiting(client, session)
            await held.release()

    run()


@in_loop
async def test_a_cancelled_release_with_an_unknown_outcome_still_frees_the_lock() -> None:
    class Doubtful(LocalClient):
        doubts = 0

        async def txn(self, *args: Any, **options: Any) -> TxnReply:
            await settle(5)
            if self.doubts:
                self.doubts -= 1
                raise MaybeDone
            return await super().txn(*args, **options)

    client = Doubtful(LocalCluster())
    async with client.session() as session, client.session() as other:
        hold = await Lock(client, "l").acquire(session)
        client.doubts = 3
        releasing = asyncio.ensure_future(hold.release())
        await settle(2)
        releasing.cancel()
        await asyncio.wait((releasing,))
        await (await Lock(client, "l").acquire(other)).release()
