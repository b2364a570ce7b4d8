"""A change outside their queues makes only those batch gates read again that it concerns."""

from typing import Any

import pytest

from coord.testing.local import in_loop, settle
from coord.workers import Gate, QueueSize, State
from coord.workers.gates import chore
from coord.workers.gates.evaluation import read_gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.fields.names import ORDER_LIMITS
from coord.workers.jobs.job import Job
from coord.workers.jobs.operations.filling import filling_prefix
from coord.workers.jobs.store import JobStore
from coord.workers.limits.chore import AdmissionChore
from simulation.jobs.harness.job_world import JobWorld, at_work


@pytest.mark.parametrize("remedy", ["delete", "replay"])
@in_loop
async def test_deaths_and_marks_wake_only_the_gates_that_they_concern(
    remedy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, read = JobWorld(), set[str]()
    jobs = JobStore(world.client, world.places, world.timer)
    gates = GateStore(world.client, world.places, world.timer)

    async def noting(*args: Any, **options: Any) -> Any:
        read.add(args[2].name)
        return await read_gate(*args, **options)

    async def woken() -> set[str]:
        await settle()
        found = read.copy()
        read.clear()
        return found

    async def die() -> None:
        held = await world.claim()
        assert held is not None
        assert await world.end(held, State.DEAD)

    monkeypatch.setattr(chore, "read_gate", noting)
    for name in ("ordered", "plain", "empty"):
        await gates.set(Gate(name, QueueSize(name, 10), queue=name, rearm="empty"))
    ordered = Job("f", limits=(ORDER_LIMITS + "a",))
    async with at_work(world, chore.GateChore, AdmissionChore):
        unordered = await world.enqueue(Job("f"))
        first = await world.enqueue(ordered)
        await world.enqueue(ordered, "ordered")
        await world.enqueue(Job("f"), "plain")
        await woken()
        await die()
        assert await woken() == set()
        await die()
        assert await woken() == {"ordered"}
        await getattr(jobs, remedy)(unordered)
        assert await woken() == set()
        await getattr(jobs, remedy)(first)
        assert await woken() == {"ordered"}
        mark = filling_prefix(world.places) + b"1/stage/empty"
        await world.client.put(mark, "empty/")
        assert await woken() == {"empty"}
        await world.client.delete(mark)
        assert await woken() == {"empty"}
