"""A suspended job asks an autoscaler for a worker only if that worker may have a fix."""

from typing import Any

import msgspec
import pytest

from coord.testing.local import in_loop, settle
from coord.version import VERSION
from coord.workers import Job
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.flows.suspensions import index_op
from coord.workers.flows.waker import CHANGE_SETTLES_MS, WakeChore
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.worker_registry import WorkerEntry
from simulation.jobs.harness.job_world import JobWorld, at_work


def worker(name: str, *queues: str, **fields: Any) -> WorkerEntry:
    return WorkerEntry(name, "host", 1, VERSION, queues, 1, **fields)


async def register(world: JobWorld, entries: list[WorkerEntry]) -> None:
    for entry in entries:
        key = world.places.workers + entry.name.encode()
        await world.client.put(key, msgspec.json.encode(entry))
    await settle()
    await world.advance(CHANGE_SETTLES_MS)


@pytest.mark.parametrize(
    ("staying", "joining", "is_woken"),
    [
        pytest.param([], [], False, id="the last worker leaves"),
        pytest.param([worker("a", "q", ending="stop")], [], False, id="the other one is stopping"),
        pytest.param([], [worker("a", "mail")], False, id="another queue scales up"),
        pytest.param([worker("a", "q")], [], True, id="a worker remains"),
        pytest.param([], [worker("a", queue_patterns=("*",))], True, id="a worker starts"),
        pytest.param([], [worker("a", "mail", functions="new")], True, id="new functions"),
        pytest.param([], [worker("a", "mail", tags=("1.1",))], True, id="new tags"),
        pytest.param([], [worker("new-steward")], True, id="the steward is redeployed"),
    ],
)
@in_loop
async def test_a_queue_without_workers_is_woken_only_by_a_deployment(
    staying: list[WorkerEntry], joining: list[WorkerEntry], is_woken: bool
) -> None:
    async with at_work(JobWorld(), lambda _: WakeChore()) as world:
        await register(world, [worker("steward"), worker("leaving", "q"), *staying])
        job_id = await world.enqueue(Job("render", due_unix_ms=world.in_ms(DAY_MS)))
        suspension = encode_record(Record(Kind.SUSPENSION, Status.WAITING, cause="NameError"))
        await world.client.txn(success=[index_op(FlowKeys(world.places, job_id), suspension)])

        await world.client.delete(world.places.workers + b"leaving")
        await register(world, joining)

        assert bool(await world.items(world.q.ready)) == is_woken
