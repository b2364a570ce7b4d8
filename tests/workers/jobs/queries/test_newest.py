"""The search over all queues finds each job once, newest first, also while they change."""

import random

import pytest

from coord.testing.local import LocalCluster, in_loop
from coord.workers.jobs.job import Job
from coord.workers.jobs.queries import newest
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from simulation.jobs.harness.hand_worker import HandWorker


@pytest.mark.parametrize("seed", range(8))
@in_loop
async def test_each_job_is_found_once_in_order(seed, monkeypatch):
    chance = random.Random(seed)
    monkeypatch.setattr(newest, "FIRST_READ", 2)
    monkeypatch.setattr(newest, "SCANNED_MAX", chance.choice([3, 30, 1000]))
    store = JobStore(client := LocalCluster().client())
    worker = HandWorker(client, (await client.grant(ttl=1000)).lease, store.places)
    ids = []
    for number in range(120):
        job = Job("f", {"n": number}, due_unix_ms=chance.choice([0, 0, 1 << 42]))
        ids.append(await store.enqueue(chance.choice("abc"), job, chance.choice([0, 4, 9])))
    wanted = set(chance.sample(ids, chance.choice([1, 40, 120])))
    found, after = [], ""
    for _ in ids:
        for held in await worker.take(chance.choice("abc"), 4):
            if end := chance.choice([worker.complete, worker.bury, None]):
                await end(held)
        page = await newest.search_newest(
            store.job_space, "abc", set(State), lambda each: each.id in wanted, 7, after
        )
        found += [each.id for each in page.jobs]
        assert len(page.jobs) <= 7
        if not (after := page.after):
            break
    assert found == [each for each in reversed(ids) if each in wanted]
