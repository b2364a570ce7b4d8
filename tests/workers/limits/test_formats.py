"""What order keys, metered starts and batch gates store: it must go on opening."""

import json
from pathlib import Path

import msgspec
import pytest

from coord.simulation.jobs.harness.job_world import JobWorld
from coord.testing.local import in_loop
from coord.workers import Gate, Job, Order, Signal
from coord.workers.jobs.features import announcing
from coord.workers.jobs.transitions import admit_if
from coord.workers.limits.bucket import Bucket
from coord.workers.pipelines.spec import JobTemplate

GOLDEN = json.loads((Path(__file__).parents[2] / "golden/admission.json").read_text())
LIMITS = ("api", "@order.account.7")
VALUES = {
    "job": Job(
        "f", limits=LIMITS, tries=1, skip_if_dead=True, metered=True, was_claimed=True, lost=1
    ),
    "bucket": Bucket(-500, 1_700_000_000_000, 2),
    "gate": Gate("g", Signal("go"), "q", "empty", hold_returned=True),
    "call": JobTemplate("f", order=Order("account.{id}", "skip")),
}


@pytest.mark.parametrize("name", VALUES)
def test_values_are_read_and_written_as_in_the_golden_file(name):
    value = VALUES[name]
    assert msgspec.json.decode(GOLDEN[name], type=type(value)) == value
    assert msgspec.json.encode(value).decode() == GOLDEN[name]


@in_loop
async def test_keys_are_written_as_in_the_golden_file():
    world, job = JobWorld(), Job("f", limits=LIMITS)
    job_id = await world.enqueue(job)
    (kv,) = (await world.client.get(world.q.parked, prefix=True)).kvs
    await world.take(admit_if(world.places, job_id, kv, job, (), metered=True))
    await world.client.txn(success=announcing(world.places, "w", 0))
    stored = (await world.client.get(b"coord/", prefix=True)).kvs
    assert GOLDEN["keys"].items() <= {kv.key.decode(): kv.value.decode() for kv in stored}.items()
