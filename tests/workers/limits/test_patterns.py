"""One rule for all limits that begin alike, with exceptions by name."""

import pytest

from coord.errors import Misuse
from coord.testing.local import in_loop, settle
from coord.workers import Job, Limit, LimitStore
from coord.workers.limits.chore import AdmissionChore
from coord.workers.limits.store import read_rules
from simulation.jobs.harness.faulty_client import FaultyClient
from simulation.jobs.harness.job_world import JobWorld, at_work


async def _admitted(limits: LimitStore) -> dict[str, int]:
    await settle()
    return {view.name: view.admitted for view in await limits.list() if view.admitted}


@in_loop
async def test_the_own_rule_applies_and_otherwise_that_of_the_longest_pattern() -> None:
    async with at_work(JobWorld(), AdmissionChore) as world:
        limits = LimitStore(world.client, timer=world.timer)
        for name, at_once in {"t.*": 2, "t.small": 1, "t.eu.*": 3}.items():
            await limits.set(name, Limit(at_once))
        expected = {"t.a": 2, "t.us.b": 2, "t.small": 1, "t.eu.c": 3, "t": 5, "tt.a": 5}
        for name in [*expected] * 5:
            await world.enqueue(Job("f", limits=(name,)))
        assert await _admitted(limits) == expected
        rules = {name: None if count == 5 else Limit(count) for name, count in expected.items()}
        assert await read_rules(world.client, world.places, list(expected)) == rules
        assert [(await limits.show(name)).pattern for name in ("t.a", "t.small")] == ["t.*", ""]
        assert await limits.remove("t.small")
        assert await _admitted(limits) == expected | {"t.small": 2}
        assert await limits.remove("t.*")
        assert await _admitted(limits) == dict.fromkeys(expected, 5) | {"t.eu.c": 3}


@in_loop
async def test_each_limit_has_its_own_rate_and_leaves_no_key_behind() -> None:
    world = JobWorld()
    limits = LimitStore(world.client, timer=world.timer)
    await limits.set("t.*", Limit(rate=1))
    for name in ("t.a", "t.b") * 2:
        await world.enqueue(Job("f", limits=(name,)))
    for each in (1, 1, 2, 2):
        async with at_work(world, AdmissionChore):
            assert await _admitted(limits) == {"t.a": each, "t.b": each}
            await world.start_all()
            await world.advance(500)
    for held in (await world.client.get(world.q.held, prefix=True)).kvs:
        await world.end(held)
    async with at_work(world, AdmissionChore):
        await world.advance(1_000)
    assert await world.items(world.places.limits) == ["rule"]


@in_loop
async def test_a_pattern_also_stops_admissions_that_are_on_their_way() -> None:
    world = JobWorld()
    limits, slow = LimitStore(world.client), FaultyClient(world.cluster)
    async with at_work(world, AdmissionChore, client=slow):
        slow.hold_up()
        for _ in range(3):
            await world.enqueue(Job("f", limits=("t.a",)))
        await settle()
        await limits.set("t.*", Limit(1))
        slow.go_on()
        assert await _admitted(limits) == {"t.a": 1}


@pytest.mark.parametrize("name", ["*", "t*", "t.*.a", "*.*", "queue.*", "a." * 9 + "*"])
@in_loop
async def test_a_pattern_that_would_not_apply_is_refused(name: str) -> None:
    with pytest.raises(Misuse):
        await LimitStore(JobWorld().client).set(name, Limit(1))
