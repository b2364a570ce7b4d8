"""An instance stays listed while any process that has registered its address lives."""

import asyncio
import itertools
import json
from unittest.mock import AsyncMock

import pytest

from coord.errors import ErrorCode, error_from
from coord.protocol.model import EventKind
from coord.recipes import Instance, Presence, Registry
from coord.recipes.registry import encode
from coord.recipes.services.records import marks_of
from coord.testing.local import LocalCluster, in_loop, settle
from tests.waiting import until_async

HERE = Instance("10.0.0.1:80")
KEY = "services/search/10.0.0.1:80"


async def stored(cluster):
    (kv,) = (await cluster.client().get(KEY)).kvs
    return kv


def deletions(cluster):
    revisions = cluster.store.events(1, cluster.store.revision)
    events = [*revision for revision in revisions]
    return sum(event.kind is EventKind.DELETE and event.kv.key == KEY.encode() for event in events)


def register(cluster, instance=HERE, **options):
    return Registry(cluster.client()).register("search", instance, **options)


def stall(cluster, process):
    next(session for session in cluster.sessions if session.lease == process.lease).stall()


async def leave(process):
    await process.__aexit__(None, None, None)


@pytest.mark.parametrize("order", list(itertools.permutations(range(3))))
@in_loop
async def test_the_key_is_deleted_only_when_the_last_process_stops(order):
    cluster = LocalCluster()
    processes = [await register(cluster).__aenter__() for _ in order]
    for number in order:
        await settle()
        assert deletions(cluster) == 0
        await leave(processes[number])
    assert await Registry(cluster.client()).lookup("search") == ()
    assert deletions(cluster) == 1


@in_loop
async def test_processes_that_start_and_stop_together_leave_nothing_behind():
    cluster = LocalCluster()
    processes = await asyncio.gather(*(register(cluster).__aenter__() for _ in range(8)))
    assert set(marks_of(await stored(cluster)).leases) == {each.lease for each in processes}
    await asyncio.gather(*map(leave, processes))
    assert (await cluster.client().get(KEY)).count == 0


@in_loop
async def test_another_process_takes_the_key_before_a_killed_holders_lease_expires():
    cluster = LocalCluster()
    async with register(cluster, ttl=0.1) as survivor, register(cluster, ttl=0.1) as killed:
        stall(cluster, killed)
        cluster.advance(by=0.06)

        async def has_moved():
            return (await stored(cluster)).lease == survivor.lease

        await until_async(has_moved)
        cluster.advance(by=1)
        assert deletions(cluster) == 0


@in_loop
async def test_a_new_process_removes_the_sessions_of_dead_ones_from_the_list():
    cluster = LocalCluster()
    async with register(cluster, ttl=1) as killed, register(cluster) as survivor:
        stall(cluster, killed)
        cluster.advance(by=1)
        async with register(cluster) as new:
            assert set(marks_of(await stored(cluster)).leases) == {survivor.lease, new.lease}


@in_loop
async def test_a_process_does_not_hand_the_key_to_a_session_that_it_has_given_up(monkeypatch):
    cluster = LocalCluster()
    async with register(cluster) as process:
        # As after an outage: the process gives up, but the store still has the lease.
        (former,) = (each for each in cluster.sessions if each.lease == process.lease)
        monkeypatch.setattr(former, "close", AsyncMock())
        former.lost.set()

        async def has_moved():
            return (await stored(cluster)).lease != former.lease

        await until_async(has_moved)
        await settle()
    assert (await cluster.client().get(KEY)).count == 0


@in_loop
async def test_the_holder_publishes_its_own_properties():
    cluster = LocalCluster()
    registry = Registry(cluster.client())
    heavy = Instance(HERE.address, weight=5)
    async with register(cluster):
        async with register(cluster, heavy):
            await settle()
            assert await registry.lookup("search") == (heavy,)
        await settle()
        assert await registry.lookup("search") == (HERE,)


@in_loop
async def test_an_update_keeps_unknown_fields_and_the_drain():
    cluster = LocalCluster()
    async with register(cluster) as process:
        await Registry(cluster.client()).drain("search", HERE.address, force=True)
        assert await process.update('{"address": "10.0.0.1:80", "weight": 7, "rack": 1.50}')
        kv = await stored(cluster)
        assert b'"rack":1.50' in kv.value
        assert json.loads(kv.value)["weight"] == 7
        assert marks_of(kv).drain is not None


@pytest.mark.parametrize("value", [b"no JSON", b"[]", encode(HERE)])
@in_loop
async def test_processes_do_not_take_the_key_in_turns(value):
    cluster = LocalCluster()
    async with register(cluster) as one, register(cluster) as other:
        await other.update(value)
        await one.update(value)
        async with Presence(cluster.client(), KEY, value):  # as earlier releases register
            await settle()
            revision = cluster.store.revision
            await settle()
            assert cluster.store.revision == revision


@pytest.mark.parametrize("lose", ["lose_answers", "lose_requests"])
@in_loop
async def test_a_write_with_an_unknown_outcome_is_checked_and_repeated(lose):
    client = LocalCluster().client()
    getattr(client, lose)()
    async with Registry(client).register("search", HERE) as process:
        assert (await stored(client.cluster)).lease == process.lease


@in_loop
async def test_a_deleted_key_and_a_lost_lease_are_replaced():
    cluster = LocalCluster()
    async with register(cluster) as process:
        await cluster.client().delete(KEY)
        await settle()
        await cluster.client().revoke((await stored(cluster)).lease)
        await settle(100)
        assert (await stored(cluster)).lease == process.lease
        assert process.appearances == 3


@pytest.mark.parametrize("unreadable", [b"coord.recipes/", b""])
@in_loop
async def test_a_user_who_may_not_read_the_keys_can_still_register(unreadable, monkeypatch):
    cluster = LocalCluster()
    client = cluster.client()
    get = client.get

    async def guarded_get(key, **options):
        if key.startswith(unreadable):
            raise error_from(ErrorCode.PERMISSION_DENIED)
        return await get(key, **options)

    monkeypatch.setattr(client, "get", guarded_get)
    async with Registry(client).register("search", HERE):
        assert await Registry(cluster.client()).lookup("search") == (HERE,)
        assert not marks_of(await stored(cluster)).drainable
