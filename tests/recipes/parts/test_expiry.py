"""Leases that keys are put under which go by themselves."""

import asyncio

import pytest

from coord.errors import ErrorCode, Refused, error_from
from coord.protocol.limits import LEASE_TTL_MS_MAX
from coord.protocol.requests import LeaseGrantReply, LeaseTimeToLive, LeaseTimeToLiveReply
from coord.recipes.parts.expiry import KEYS_MAX, ExpiryLeases, ttl_class
from coord.testing.local import LocalCluster, in_loop
from coord.workers.testing.hand_timer import HandTimer


@in_loop
async def test_keys_of_one_time_to_live_share_a_lease_for_a_tenth_of_it() -> None:
    cluster, timer = LocalCluster(), HandTimer()
    leases = ExpiryLeases(cluster.client(), timer)
    first = await leases.lease_for(60_000)
    timer.advance(5_999)
    assert await leases.lease_for(60_000) == first
    timer.advance(1_000)
    second = await leases.lease_for(60_000)
    assert second != first
    left = cluster.store.read(LeaseTimeToLive(second))
    assert isinstance(left, LeaseTimeToLiveReply)
    assert left.granted_ms >= 66_000


@in_loop
async def test_the_number_of_keys_per_lease_is_bounded() -> None:
    cluster = LocalCluster()
    leases = ExpiryLeases(cluster.client(), HandTimer())
    first = await leases.lease_for(60_000, KEYS_MAX)
    assert await leases.lease_for(60_000) != first


@in_loop
async def test_concurrent_callers_share_a_lease() -> None:
    client = LocalCluster().client()

    class Distant:
        async def grant(self, *, ttl: float, lease: int = 0) -> LeaseGrantReply:
            await asyncio.sleep(0)  # the others ask meanwhile
            return await client.grant(ttl=ttl, lease=lease)

    leases = ExpiryLeases(Distant(), HandTimer())
    assert len(set(await asyncio.gather(*(leases.lease_for(60_000) for _ in range(20))))) == 1


@in_loop
async def test_leases_are_made_again_once_forgotten() -> None:
    cluster = LocalCluster()
    leases = ExpiryLeases(cluster.client(), HandTimer())
    first = await leases.lease_for(60_000)
    leases.forget()
    assert await leases.lease_for(60_000) != first


@pytest.mark.parametrize("ttl_ms", [1, 7, 8, 9, 100, 999, 1_000, 60_001, 86_400_000, 2**40 + 1])
def test_a_ttl_is_rounded_up_by_at_most_an_eighth(ttl_ms: int) -> None:
    assert ttl_ms <= ttl_class(ttl_ms) <= ttl_ms * 9 / 8


def test_the_number_of_ttl_classes_is_small() -> None:
    assert len({ttl_class(ttl_ms) for ttl_ms in range(1_000, 64_000)}) <= 6 * 8 + 1


@pytest.mark.parametrize("ttl_ms", [-5, 0, LEASE_TTL_MS_MAX, 10**15])
@in_loop
async def test_an_out_of_range_ttl_is_clamped(ttl_ms: int) -> None:
    # Jobs kept by an older version may say so; whoever ends them must go on.
    cluster = LocalCluster()
    lease = await ExpiryLeases(cluster.client(), HandTimer()).lease_for(ttl_ms)
    left = cluster.store.read(LeaseTimeToLive(lease))
    assert isinstance(left, LeaseTimeToLiveReply)
    assert 0 < left.granted_ms <= LEASE_TTL_MS_MAX


@pytest.mark.parametrize(
    ("code", "tries"), [(ErrorCode.LEASE_NOT_FOUND, 2), (ErrorCode.KEY_NOT_FOUND, 1)]
)
@in_loop
async def test_a_write_is_repeated_once_and_only_for_a_lost_lease(code, tries):
    leases, used = ExpiryLeases(LocalCluster().client(), HandTimer()), []

    async def write() -> None:
        used.append(await leases.lease_for(60_000))
        raise error_from(code)

    with pytest.raises(Refused):
        await leases.retrying(write)
    assert len(used) == len(set(used)) == tries
