"""The record of which recipes programs use, and of how those programs ended."""

import asyncio

import pytest

from coord.errors import ErrorCode, error_from
from coord.protocol.folders import DECLARATIONS
from coord.protocol.requests import LeaseList
from coord.recipes import Consumer, Queue
from coord.recipes.parts import declarations
from coord.recipes.parts.declarations import Declaration, RecipeKind, read_declarations
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from simulation.cluster.virtual_loop import pause
from tests.virtual_time import on_virtual_clock


def _member(cluster: LocalCluster, details: bytes = b"") -> Declaration:
    return Declaration(cluster.client(), RecipeKind.PARTITIONER, b"logs/", details)


async def _states(cluster: LocalCluster) -> list[tuple[int, bool]]:
    await settle()
    found = await read_declarations(cluster.client(), b"logs/")
    return [(declared.running, declared.has_ended) for declared in found]


def _count_leases(cluster: LocalCluster) -> int:
    return len(cluster.store.read(LeaseList()).leases)


@in_loop
async def test_a_declaration_has_ended_once_its_last_program_has() -> None:
    cluster = LocalCluster()
    async with _member(cluster):
        async with _member(cluster):
            assert await _states(cluster) == [(2, False)]
        assert await _states(cluster) == [(1, False)]
    assert await _states(cluster) == [(0, True)]
    assert _count_leases(cluster) == 1
    cluster.advance(by=declarations.KEPT_S + 1)
    assert (await cluster.client().get(DECLARATIONS, prefix=True)).count == 0


@in_loop
async def test_a_killed_program_has_not_ended_although_another_one_ended_before() -> None:
    cluster = LocalCluster()
    async with _member(cluster):
        async with _member(cluster):
            await settle()
        cluster.sessions[0].stall()
        cluster.advance(by=declarations.RUNNING_TTL_S + 1)
        assert await _states(cluster) == [(0, False)]
        cluster.sessions[0].wake()
        assert await _states(cluster) == [(1, False)]


@pytest.mark.parametrize(
    ("error", "has_ended"),
    [(ValueError, False), (asyncio.CancelledError, True), (KeyboardInterrupt, True)],
)
@in_loop
async def test_only_an_exception_is_an_abnormal_end(error, has_ended) -> None:
    cluster = LocalCluster()

    async def run() -> None:
        async with _member(cluster):
            await settle()
            raise error

    with pytest.raises(error):
        await run()
    assert await _states(cluster) == [(0, has_ended)]


@in_loop
async def test_each_distinct_declaration_is_stored_once_and_renewed_by_later_programs() -> None:
    cluster = LocalCluster()
    await _member(cluster, b"old").refresh()
    for _ in range(3):
        cluster.advance(by=declarations.KEPT_S * 0.4)
        await _member(cluster, b"new").refresh()
    await Declaration(cluster.client(), RecipeKind.QUEUE, b"logs/\0other/").refresh()
    (declared,) = await read_declarations(cluster.client(), b"logs/")
    assert (declared.kind, declared.details) == (RecipeKind.PARTITIONER, b"new")
    assert _count_leases(cluster) == 2


@in_loop
async def test_a_refresh_that_is_not_due_sends_nothing() -> None:
    cluster = LocalCluster()
    declaration = _member(cluster)
    await declaration.refresh()
    writes = len(cluster.applied)
    await declaration.refresh()
    assert len(cluster.applied) == writes


@in_loop
async def test_without_permission_nothing_is_raised_or_left_behind() -> None:
    class ReadOnly(LocalClient):
        async def txn(self, *arguments, **options):
            raise error_from(ErrorCode.PERMISSION_DENIED)

    cluster = LocalCluster()
    declaration = Declaration(ReadOnly(cluster), RecipeKind.CONFIG, b"logs/")
    await declaration.refresh()
    async with declaration:
        assert await _states(cluster) == []
    assert _count_leases(cluster) == 0


@on_virtual_clock
async def test_a_consumer_stays_declared_during_one_long_wait() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    async with client.session() as session:
        taking = asyncio.create_task(Consumer(Queue(client, "logs/"), session, "a").take())
        for _ in range(2 * declarations.KEPT_S // declarations.RENEWAL_S):
            await pause(declarations.RENEWAL_S + 1)
            cluster.advance(by=declarations.RENEWAL_S)
        assert len(await _states(cluster)) == 1
        await Queue(client, "logs/").put("late")
        assert [item.body for item in await taking] == [b"late"]
