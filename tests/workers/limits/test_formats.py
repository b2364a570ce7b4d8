"""What order keys, metered starts and batch gates store: it must go on opening."""

import json
from pathlib import Path

import msgspec
import pytest

from coord.testing.local import in_loop
from coord.workers import Gate, Job, Limit, LimitStore, Order, Signal
from coord.workers.jobs.admission.direct_admission import invitation_op
from coord.workers.jobs.job import decode_job
from coord.workers.jobs.lifecycle.transitions import admit_if
from coord.workers.jobs.store import JobStore
from coord.workers.limits.bucket import Bucket
from coord.workers.limits.token_log import refund_in, refund_op, settlement_ops, units_in
from coord.workers.pipelines.spec import JobTemplate
from simulation.jobs.harness.job_world import JobWorld
from simulation.jobs.harness.steward_term import new_term

TOKEN_LOG = json.loads((Path(__file__).parents[2] / "golden/ledger-1.json").read_text())
REFUND = json.loads((Path(__file__).parents[2] / "golden/ledger-refund-1.json").read_text())
GOLDEN = json.loads((Path(__file__).parents[2] / "golden/admission.json").read_text())
LIMITS = ("api", "@order.account.7")
NO_LONGER_READ = {"coord/feature/metered-starts/w", "coord/feature/order/w"}  # flags up to 0.5.0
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
    stored = (await world.client.get(b"coord/", prefix=True)).kvs
    wanted = {key: value for key, value in GOLDEN["keys"].items() if key not in NO_LONGER_READ}
    assert wanted.items() <= {kv.key.decode(): kv.value.decode() for kv in stored}.items()


@in_loop
async def test_a_direct_admission_is_written_as_in_the_golden_file():
    world = JobWorld()
    places, jobs = world.places, JobStore(world.client, world.places, world.timer)
    tenure = await new_term(world.client, places)
    limits = LimitStore(world.client, places, world.timer)
    await limits.set("api", Limit(rate=10, burst=10, cost="n"))
    balance = settlement_ops(places, "api", 0, Bucket(9_000, 5), 1)
    await world.client.txn(success=[invitation_op(places, tenure.guard()), *balance])
    await jobs.cancel(await jobs.enqueue("q", Job("f", limits=("api",))))
    await jobs.enqueue("q", Job("f", {"n": 3}, limits=("api",)))
    stored = {kv.key: kv.value for kv in (await world.client.get(b"coord/", prefix=True)).kvs}
    stored[places.invitation] = stored[places.invitation].hex().encode()
    for key, value in TOKEN_LOG["keys"].items():
        assert stored[key.encode()] == value.encode()
    (kv,) = (await world.client.get(world.q.ready, prefix=True)).kvs
    job, golden = decode_job(kv.value), msgspec.json.decode(TOKEN_LOG["job"], type=Job)
    assert job == msgspec.structs.replace(golden, args={"n": 3}, limits=("api",))


@in_loop
async def test_a_refund_is_written_and_read_as_in_the_golden_file():
    world = JobWorld()
    await world.client.txn(success=[refund_op(world.places, "api", 3)])
    (kv,) = (await world.client.get(world.places.spent("api"), prefix=True)).kvs
    assert {kv.key.decode(): kv.value.decode()} == REFUND
    assert refund_in(kv.value) == 3
    assert units_in(kv.value) == 0
