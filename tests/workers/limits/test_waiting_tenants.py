"""The work of the steward does not grow with the tenants whose jobs only wait."""

import pytest

from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys
from coord.testing.local import in_loop, settle
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.store import JobStore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.revoker import CLAIM_TIMEOUT_MS
from coord.workers.limits.rule import Limit
from coord.workers.limits.store import LimitStore
from coord.workers.limits.usage import Usage
from coord.workers.steward import bulk_reads
from simulation.jobs.harness.job_world import JobWorld, at_work


@pytest.mark.parametrize("waiting_in", ["q", "r"])
@in_loop
async def test_admitting_a_job_checks_few_limits_although_many_tenants_wait(
    waiting_in: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, looked_at, room = JobWorld(), [], Usage.room
    jobs = JobStore(world.client, world.places, world.timer)
    await LimitStore(world.client, world.places, world.timer).set("t.*", Limit(1))
    tenants = [Job("f", limits=("all", f"t.{n}")) for n in range(200)]

    def noting(usage: Usage, limit: str, now_unix_ms: int) -> int | None:
        looked_at.append(limit)
        return room(usage, limit, now_unix_ms)

    async with at_work(world, AdmissionChore):
        await jobs.enqueue_many(NewJob("q", job) for job in tenants)
        await settle()
        while await world.claim():
            pass
        await jobs.enqueue_many(NewJob(waiting_in, job) for job in tenants)
        await settle()
        await world.advance(CLAIM_TIMEOUT_MS)
        monkeypatch.setattr(Usage, "room", noting)
        for _ in range(3):
            await world.enqueue(Job("f", limits=("all",)), "other")
            await settle()
            await world.advance(CLAIM_TIMEOUT_MS)
        assert len(await world.items(world.places.queue("other").ready)) == 3
    assert len(looked_at) < 30


@in_loop
async def test_a_round_reads_its_jobs_at_once_although_others_wait_between_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world, read_alone = JobWorld(), []
    jobs = JobStore(world.client, world.places, world.timer)
    await LimitStore(world.client, world.places, world.timer).set("t.*", Limit(1))
    tenants = [n for n in range(40) for _ in range(1 if n % 4 else 2)]
    await jobs.enqueue_many(NewJob("q", Job("f", limits=(f"t.{n}",))) for n in tenants)

    async def noting(client: KeyStore, keys: list[bytes]) -> list[KeyValue | None]:
        read_alone.extend(keys)
        return await read_keys(client, keys)

    monkeypatch.setattr(bulk_reads, "read_keys", noting)
    async with at_work(world, AdmissionChore):
        await settle()
        assert len(await world.items(world.q.ready)) == 40
    assert not read_alone
