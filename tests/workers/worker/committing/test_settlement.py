"""The transactions of verdicts, against a store."""

import pytest

from coord.testing.local import in_loop
from coord.workers.flows.messages import Leave, Sleep
from coord.workers.flows.recorder import FlowClaim
from coord.workers.jobs.job import FLOW, Attempt, Job, decode_job
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.pipelines.keys import PIPELINE_GROUPS, PipelinePlaces
from coord.workers.pipelines.run import StageRun
from coord.workers.worker.committing.settlement import is_woken, settlement_txn
from coord.workers.worker.held_job import HeldJob, SnoozeUntil, dead_letter
from simulation.jobs.harness.job_world import JobWorld, read_held


@pytest.mark.parametrize(("arrived", "sleeps"), [("paid", False), ("other", True)])
@in_loop
async def test_a_job_does_not_sleep_if_its_awaited_signal_has_arrived(
    arrived: str, sleeps: bool
) -> None:
    world = JobWorld()
    await world.enqueue(Job("f", {FLOW: 1}))
    kv = await world.claim("w")
    assert kv is not None
    job_id, *_, job = read_held(world.places, kv)
    keys = FlowKeys(world.places, job_id)
    flow = FlowClaim(keys, left=Leave(Sleep(signals=("paid",))))
    held = HeldJob(job_id, kv, job, 1, flow=flow)
    await world.client.put(keys.signals_named(arrived) + b"1")
    step = settlement_txn(world.places, "w", held, SnoozeUntil(2**50), 0, 0)
    reply = await world.client.txn(step.compare, step.success, step.failure)
    assert (reply.succeeded, is_woken(reply, held)) == (sleeps, not sleeps)


@pytest.mark.parametrize("argument_bytes", [10, 900_000])
@in_loop
async def test_a_dead_job_stops_its_pipeline_also_if_it_must_be_reduced(argument_bytes) -> None:
    world = JobWorld()
    await world.enqueue(Job("f"))
    kv = await world.claim("w")
    job_id, *_ = read_held(world.places, kv)
    history = (Attempt(1, "x" * 900_000, "w", 0, 0),)
    job = Job(
        "f", {"text": "x" * argument_bytes}, group=f"{PIPELINE_GROUPS}1.load", history=history
    )
    held = HeldJob(job_id, kv, job, 2, stage=StageRun(last_round=0))
    step = settlement_txn(world.places, "w", held, dead_letter(held, "why", "w", 0), 0, 0)
    stops = PipelinePlaces(world.places).stops_of("1")
    assert any(getattr(op, "key", b"").startswith(stops) for op in step.success)


@pytest.mark.parametrize(
    ("tag", "is_kept"), [("acme", True), ("x" * 1_000_000, False)], ids=["short", "long"]
)
@in_loop
async def test_a_job_without_room_for_its_arguments_is_indexed_by_the_tags_it_keeps(
    tag: str, is_kept: bool
) -> None:
    world = JobWorld()
    await world.enqueue(Job("f", tags=(tag,)))
    kv = await world.claim("w")
    job_id, *_ = read_held(world.places, kv)
    held = HeldJob(job_id, kv, Job("f", {"text": "x" * 2_000_000}, tags=(tag,)), 1)
    step = settlement_txn(world.places, "w", held, dead_letter(held, "why", "w", 0), 0, 0)
    await world.client.txn(step.compare, step.success)
    queue = world.places.queue(job_id.queue)
    (dead,) = (await world.client.get(queue.dead, prefix=True)).kvs
    entries = await world.client.get(queue.tags, prefix=True)
    assert len(decode_job(dead.value).tags) == entries.count == is_kept
