"""A drained instance gets no calls until the drain expires or is removed."""

import asyncio

import pytest

from coord.errors import Misuse, Refused
from coord.recipes import ChangeKind, Instance, LastInstance, Monitor, Presence, Registry
from coord.recipes.registry import encode
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle
from tests.waiting import until_async

A = Instance("10.0.0.1:80")
B = Instance("10.0.0.2:80")


@in_loop
async def test_a_drain_applies_immediately_and_expires_after_an_hour():
    cluster = LocalCluster()
    registry = Registry(cluster.client())
    async with (
        registry.register("search", A, ttl="1h"),
        registry.register("search", B, ttl="1h"),
        registry.follow("search") as instances,
        Monitor(cluster.client(), "services/") as monitor,
    ):
        changes = []
        monitor.on(changes.append)
        drain = await registry.drain("search", A.address, reason="kernel update")
        assert await registry.lookup("search") == (B,)
        assert await instances.change() == (B,)
        assert (await registry.statuses("search"))[0].drain == drain
        assert drain.until_unix_ms - drain.since_unix_ms == 3_600_000
        cluster.advance(by=3599)
        await settle()
        assert instances.living == (B,)
        cluster.advance(by=1)
        assert await instances.change() == (A, B)
        await settle()
        assert [change.what for change in changes] == 2 * [ChangeKind.CHANGED]


@in_loop
async def test_a_permanent_drain_survives_a_restart_until_it_is_removed():
    cluster = LocalCluster()
    registry = Registry(cluster.client())
    async with registry.register("search", A):
        first = await registry.drain("search", A.address, duration=60, force=True)
    second = await registry.drain("search", A.address, permanent=True)
    assert (second.since_unix_ms, second.until_unix_ms) == (first.since_unix_ms, None)
    cluster.advance(by="30d")
    async with registry.follow("search") as instances, registry.register("search", A):
        assert await registry.lookup("search") == ()
        assert await registry.services() == {}
        assert await registry.undrain("search", A.address)
        assert await registry.lookup("search") == (A,)
        assert await instances.change() == (A,)
        assert not await registry.undrain("search", A.address)


@in_loop
async def test_the_last_healthy_instance_is_drained_only_with_force():
    registry = Registry(LocalCluster().client())

    async def fail():
        return False

    async def has_only_a():
        return await registry.lookup("search") == (A,)

    async with (
        registry.register("search", A),
        registry.register("search", B, check=fail, check_interval=0.002),
    ):
        await until_async(has_only_a)
        with pytest.raises(LastInstance, match="force=True"):
            await registry.drain("search", A.address)
        assert await has_only_a()
        await registry.drain("search", A.address, force=True)
        assert await registry.lookup("search") == (B,)


class SlowWriter(LocalClient):
    """Lets other tasks run between its reads and its transaction."""

    async def txn(self, *args, **options):
        await settle(5)
        return await super().txn(*args, **options)


@in_loop
async def test_concurrent_drains_cannot_remove_all_instances():
    cluster = LocalCluster()
    registry = Registry(SlowWriter(cluster))
    async with registry.register("search", A), registry.register("search", B):
        drains = (registry.drain("search", instance.address) for instance in (A, B))
        outcomes = await asyncio.gather(*drains, return_exceptions=True)
        assert sum(isinstance(outcome, LastInstance) for outcome in outcomes) == 1
        assert len(await registry.lookup("search")) == 1


@pytest.mark.parametrize(
    ("address", "options", "error", "text"),
    [
        ("10.0.0.9:80", {}, Refused, "has no instance at '10.0.0.9:80'"),
        (B.address, {}, Refused, "must register with coord 0.14"),
        (A.address, {"duration": 5, "permanent": True}, Misuse, "no duration"),
        (A.address, {"duration": 0}, Misuse, "duration"),
    ],
)
@in_loop
async def test_a_drain_that_cannot_work_is_refused(address, options, error, text):
    client = LocalCluster().client()
    registry = Registry(client)
    async with (
        registry.register("search", A),
        Presence(client, f"services/search/{B.address}", encode(B)),  # as earlier releases register
    ):
        with pytest.raises(error, match=text):
            await registry.drain("search", address, **options)
        assert await registry.lookup("search") == (A, B)


@in_loop
async def test_a_drain_names_the_user_who_has_logged_in():
    class LoggedIn(LocalClient):
        async def whoami(self):
            return "ann"

    registry = Registry(LoggedIn(LocalCluster()))
    async with registry.register("search", A):
        assert (await registry.drain("search", A.address, force=True)).by == "ann"
