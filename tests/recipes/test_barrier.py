"""Barriers: nobody passes a shut one; all enter together and leave together, the dead excepted."""

import asyncio

import pytest

from coord.errors import Misuse
from coord.recipes.barrier import Barrier, DoubleBarrier, Inside
from coord.recipes.errors import BarrierFull, NotHolder, SessionLost, StillHeld
from coord.testing.local import LocalClient, LocalCluster, LocalSession, in_loop, settle
from simulation.cluster.harness.counting_client import CountingClient


async def entering(barrier: DoubleBarrier, session: LocalSession) -> asyncio.Task[Inside]:
    task = asyncio.create_task(barrier.enter(session))
    await settle(20)
    return task


async def count_under(client: LocalClient, prefix: str) -> int:
    return (await client.get(prefix, prefix=True)).count


@in_loop
async def test_all_who_wait_pass_when_a_barrier_opens() -> None:
    client = LocalCluster().client()
    barrier = Barrier(client, "b")
    await barrier.wait()
    await barrier.shut()
    waiting = [asyncio.create_task(barrier.wait()) for _ in range(10)]
    await settle()
    assert not any(task.done() for task in waiting)
    await barrier.open()
    await barrier.shut()
    await asyncio.gather(*waiting)


@in_loop
async def test_a_barrier_shut_by_a_session_opens_when_that_ends() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    async with client.session(ttl=1) as session:
        barrier = Barrier(client, "b")
        await barrier.shut(session)
        waiting = asyncio.create_task(barrier.wait())
        await settle()
        session.stall()
        cluster.advance(by=1.1)
        await waiting


@pytest.mark.parametrize("participants", [1, 2, 5])
@in_loop
async def test_nobody_enters_before_all_do_nor_leaves_before_all_do(participants: int) -> None:
    client = LocalCluster().client()
    barrier = DoubleBarrier(client, "b", participants)
    sessions = [await client.session() for _ in range(participants)]
    for _ in range(2):  # it can be entered again
        tasks: list[asyncio.Task[Inside]] = []
        for session in sessions:
            assert not any(task.done() for task in tasks)
            tasks.append(await entering(barrier, session))
        inside = await asyncio.gather(*tasks)
        assert len({each.together_since for each in inside}) == 1
        leaving: list[asyncio.Task[None]] = []
        for each in inside:
            assert not any(task.done() for task in leaving)
            leaving.append(asyncio.create_task(each.leave()))
            await settle(20)
        await asyncio.gather(*leaving)
        assert await count_under(client, "b/") == 0


@in_loop
async def test_entering_a_full_barrier_is_rejected_and_leaves_no_key() -> None:
    client = LocalCluster().client()
    barrier = DoubleBarrier(client, "b", 2)
    s1, s2, s3 = [await client.session() for _ in range(3)]
    tasks = [await entering(barrier, each) for each in (s1, s2)]
    inside = await asyncio.gather(*tasks)
    with pytest.raises(BarrierFull):
        await barrier.enter(s3)
    leaving = asyncio.create_task(inside[0].leave())
    await settle()
    with pytest.raises(BarrierFull):  # one has left, but not the others
        await barrier.enter(s3)
    await inside[1].leave()
    await leaving
    assert await count_under(client, "b/") == 0


@in_loop
async def test_one_too_many_is_refused_though_the_answer_to_its_entering_was_lost() -> None:
    cluster = LocalCluster()
    client, unlucky = cluster.client(), cluster.client()
    barrier = DoubleBarrier(client, "b", 2)
    s1, s2, s3 = [await client.session() for _ in range(3)]
    first = await entering(barrier, s1)
    unlucky.lose_answers(1)
    others = [
        asyncio.create_task(barrier.enter(s2)),
        asyncio.create_task(DoubleBarrier(unlucky, "b", 2).enter(s3)),
    ]
    ended = await asyncio.gather(first, *others, return_exceptions=True)
    assert [type(each) for each in ended] == [Inside, Inside, BarrierFull]


@in_loop
async def test_a_participant_that_stops_waiting_has_not_entered() -> None:
    client = LocalCluster().client()
    barrier = DoubleBarrier(client, "b", 2)
    s1, s2, s3 = [await client.session() for _ in range(3)]
    with pytest.raises(StillHeld):
        await barrier.enter(s1, timeout=0.005)
    waiting = await entering(barrier, s2)
    assert not waiting.done()
    await barrier.enter(s3)
    await waiting


@in_loop
async def test_a_participant_that_dies_inside_holds_nobody_back() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    barrier = DoubleBarrier(client, "b", 2)
    async with client.session(ttl=1) as s1, client.session() as s2:
        tasks = [await entering(barrier, each) for each in (s1, s2)]
        dying, living = await asyncio.gather(*tasks)
        leaving = asyncio.create_task(living.leave())
        await settle()
        assert not leaving.done()
        s1.stall()
        cluster.advance(by=1.1)
        await leaving
        s1.wake()
        with pytest.raises(SessionLost):
            await dying.leave()


@in_loop
async def test_a_barrier_whose_participants_all_died_can_be_entered_again() -> None:
    client = LocalCluster().client()
    barrier = DoubleBarrier(client, "b", 2)
    for _ in range(2):
        s1, s2 = await client.session(), await client.session()
        tasks = [await entering(barrier, each) for each in (s1, s2)]
        await asyncio.gather(*tasks)
        for session in (s1, s2):
            await session.close()
        assert await count_under(client, "b/") == 1


@in_loop
async def test_a_participant_waiting_to_enter_is_notified_of_session_loss() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    barrier = DoubleBarrier(client, "b", 2)
    async with client.session() as session:
        waiting = await entering(barrier, session)
        await client.revoke(session.lease)
        cluster.notice_lost_sessions()
        with pytest.raises(SessionLost):
            await waiting


@in_loop
async def test_leaving_twice_raises_not_holder() -> None:
    client = LocalCluster().client()
    async with client.session() as session:
        inside = await DoubleBarrier(client, "b", 1).enter(session)
        await inside.leave()
        with pytest.raises(NotHolder):
            await inside.leave()


@in_loop
async def test_lost_answers_leave_nobody_waiting() -> None:
    client = LocalCluster().client()
    async with client.session() as session:
        barrier = DoubleBarrier(client, "b", 1)
        for lose in (client.lose_answers, client.lose_requests):
            lose(2)
            inside = await barrier.enter(session)
            lose(2)
            await inside.leave()
            assert await count_under(client, "b/") == 0


@pytest.mark.parametrize(("name", "participants"), [("b", 0), ("b", -1), ("b", 1001), ("", 1)])
def test_a_bad_number_or_name_is_misuse(name: str, participants: int) -> None:
    with pytest.raises(Misuse):
        DoubleBarrier(LocalCluster().client(), name, participants)


@in_loop
async def test_an_open_barrier_costs_one_round_trip() -> None:
    client = CountingClient(LocalCluster())
    await Barrier(client, "b").wait()
    assert client.take_counts() == (1, 0, 0)


@in_loop
async def test_barriers_with_nested_names_are_independent() -> None:
    client = LocalCluster().client()
    s1, s2, s3 = [await client.session() for _ in range(3)]
    below = await entering(DoubleBarrier(client, "b/inside/x", 2), s1)
    barrier = DoubleBarrier(client, "b", 2)
    first = await entering(barrier, s2)
    assert not first.done()
    second = await entering(barrier, s3)
    for inside in (await first, await second):
        leaving = asyncio.create_task(inside.leave())
        await settle()
    await leaving
    below.cancel()
    await asyncio.gather(below, return_exceptions=True)


@in_loop
async def test_a_barrier_is_not_shut_for_a_session_that_has_ended() -> None:
    client = LocalCluster().client()
    async with client.session(ttl=1) as session:
        pass
    with pytest.raises(SessionLost):
        await Barrier(client, "gate").shut(session)
    assert not (await client.get("gate")).kvs
