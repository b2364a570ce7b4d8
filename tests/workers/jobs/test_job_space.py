"""The stores of one job space share its leases, and recover when the cluster has lost them."""

from coord.protocol.requests import LeaseGrantReply
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import Job
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.schedules.schedule import Cron, Overlap, Schedule
from coord.workers.schedules.store import ScheduleStore
from simulation.jobs.harness.schedule_world import ScheduleWorld, in_world

DAILY = Schedule("s", Job("f"), Cron("0 12 * * *"), overlap=Overlap.ALLOW)


def record_grants(world: ScheduleWorld) -> list[int]:
    leases = []
    grant = world.client.grant

    async def recorded(**options: object) -> LeaseGrantReply:
        reply = await grant(**options)
        leases.append(reply.lease)
        return reply

    world.client.grant = recorded
    return leases


@in_world
async def test_twenty_runs_of_a_schedule_grant_one_lease(world: ScheduleWorld) -> None:
    await world.schedules.set(DAILY)
    leases = record_grants(world)
    runs = {await world.schedules.run("s", idempotency_key=f"k{number}") for number in range(20)}
    assert (len(runs), len(leases)) == (20, 1)


@in_world
async def test_the_stores_of_a_space_share_the_lease_of_the_activity_log(
    world: ScheduleWorld,
) -> None:
    leases = record_grants(world)
    for kind in (JobStore, GateStore, LimitStore, ScheduleStore):
        await kind(world.jobs.job_space).activity.record("set", "limit", "a", by="ann")
    assert len(leases) == 1


@in_world
async def test_schedules_recover_from_lost_leases(world: ScheduleWorld) -> None:
    store = world.schedules
    await store.set(DAILY)
    leases = record_grants(world)
    for number in range(2):
        await store.run("s", idempotency_key=f"k{number}")
        await store.act_on_many("pause", ["s"])
        await store.act_on_many("resume", ["s"])
        assert leases
        while leases:
            await world.client.revoke(leases.pop())
    assert len(await store.firings("s")) == 2
