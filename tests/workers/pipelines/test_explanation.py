"""From a job, or from a pipeline, up to what it waits for: in words and as JSON."""

import msgspec
import pytest

from coord.testing.local import in_loop, settle
from coord.workers.errors import UnknownJob
from coord.workers.gates.conditions import AllOf, Signal, Time
from coord.workers.gates.gate import Gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.fleet.functions import (
    KnownFunctions,
    Parameters,
    encode_functions,
    wanted_by,
)
from coord.workers.jobs.job import Job, JobId
from coord.workers.jobs.lifecycle.transitions import announce_left, leave
from coord.workers.jobs.store import JobStore
from coord.workers.limits.rule import Rule
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.job_explanation import explain_job
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.testing.hand_timer import START_UNIX_MS
from simulation.jobs.harness.pipeline_world import PipelineWorld
from simulation.jobs.harness.samples import entry, on_the_roll

GATE = AllOf((Signal("go"), Time(START_UNIX_MS + 60_000)))
SPEC = Pipeline(
    "nightly",
    (
        Stage(
            "load",
            (JobTemplate("load"), JobTemplate("load"), JobTemplate("load")),
            on_failure="continue",
        ),
        Stage("send", (JobTemplate("send"),), after=("load",), gate=GATE),
    ),
)


@in_loop
async def test_each_stage_tells_its_jobs_or_what_it_waits_for() -> None:
    world = PipelineWorld()
    async with world.steward():
        made = await world.store.start(SPEC)
        worker = await world.worker()
        done, dead, _ = await world.take(worker)
        await worker.complete(done)
        await worker.bury(dead)
        await world.store.signal(made, "go", "tested", by="ann")
        await settle()
        assert list((await world.store.explain(made)).lines()) == [
            f"pipeline {made} (nightly) is running: 0 of 2 stages have succeeded",
            "stage load is running since 2023-11-14 22:13:20Z: 1 of 3 jobs done, 1 open, 1 failed",
            f"  job {dead.id} is dead",
            "    call  load {}",
            "    error broken",
            "  no live worker runs queue default; 1 of its jobs wait",
            "stage send is waiting since 2023-11-14 22:13:20Z",
            "  it opens when",
            "    no  all of: 0 of 2",
            "      no  stage load has succeeded",
            "      no  all of: 1 of 2",
            "        yes signal go was given, since 2023-11-14 22:13:20Z (by ann: tested)",
            "        no  it is 2023-11-14 22:14:20Z (now 2023-11-14 22:13:20Z)",
        ]


@in_loop
async def test_a_job_tells_its_queue_its_gate_and_its_stage() -> None:
    world = PipelineWorld()
    gates = GateStore(world.client, world.places, world.timer)
    await gates.set(Gate("quiet", Signal("go"), queue="default"))
    async with world.steward():
        made = await world.store.start(SPEC)
        await settle()
        ready = (await world.client.get(b"coord/queue/default/ready/", prefix=True)).kvs
        job = JobId("default", ready[1].key.rpartition(b"/")[2].decode())
        lines = list((await explain_job(world.store, job)).lines())
    assert lines[:6] == [
        f"job {job} is ready",
        "  queue default is closed by gate quiet",
        "    no  signal go was given",
        "  no live worker runs queue default",
        "it belongs to stage load of",
        f"  pipeline {made} (nightly) is running: 0 of 2 stages have succeeded",
    ]


@in_loop
async def test_a_job_behind_a_full_limit_also_tells_that_its_queue_has_no_worker() -> None:
    world = PipelineWorld()
    jobs = JobStore(world.client, world.places, world.timer)
    await LimitStore(world.client, world.places, world.timer).set("mail", Rule(concurrency=1))
    parked = await jobs.enqueue("q", Job("b", limits=("mail",)))
    await world.client.put(world.places.admitted("mail") + JobId("other", parked.item).encode())
    assert [reason.words for reason in (await explain_job(world.store, parked)).reasons] == [
        "limit mail (1 at once) is full: 1 admitted, 0 of its queue before it",
        "no live worker runs queue q",
    ]


@in_loop
async def test_a_job_that_waits_tells_for_what() -> None:
    world = PipelineWorld()
    jobs = JobStore(world.client, world.places, world.timer)
    limits = LimitStore(world.client, world.places, world.timer)
    await limits.set("mail", Rule(concurrency=2))
    later = await jobs.enqueue("q", Job("a", due_unix_ms=START_UNIX_MS + 1_000))
    parked = await jobs.enqueue("q", Job("b", limits=("mail",)))
    first = await jobs.enqueue("q", Job("c"))
    second = await jobs.enqueue("q", Job("d"))
    told = {}
    for job in (later, parked, first, second):
        told[job] = [reason.words for reason in (await explain_job(world.store, job)).reasons]
    assert told[later] == ["it waits for 2023-11-14 22:13:21Z, now 2023-11-14 22:13:20Z"]
    assert told[parked] == [
        "limit mail (2 at once) has room: 0 admitted, 0 of its queue before it",
        "no live worker runs queue q",
    ]
    assert told[second] == [
        "it waits for a worker, 1 jobs of its queue before it",
        "no live worker runs queue q",
    ]
    worker = await world.worker()
    (held, _) = await worker.take("q")
    assert [reason.words for reason in (await explain_job(world.store, first)).reasons] == [
        "worker w has claimed it"
    ]
    await worker.bury(held, "no disk")
    assert list((await explain_job(world.store, first)).lines())[1] == "  it has ended: no disk"


@in_loop
async def test_a_job_and_its_stage_tell_that_no_live_worker_runs_it() -> None:
    world = PipelineWorld()
    knows = KnownFunctions(functions={"load": Parameters()})
    await world.client.put(world.places.functions_of(knows.hash, "w"), encode_functions(knows))
    worker = msgspec.structs.replace(entry("w", "default"), functions=knows.hash)
    await on_the_roll(world.client, worker)
    async with world.steward():
        made = await world.store.start(
            Pipeline("p", (Stage("s", (JobTemplate("lode"), JobTemplate("load"))),))
        )
        await settle()
        held, _ = await world.take(await world.worker())
        job = held.job
        assert job.name == "lode"
        wanted = wanted_by(job, why="no job function named 'lode'")
        token, kind = held.kv.create_revision, wanted.kind
        move = leave(world.places, held.id, job, "w", token, 1, kind, START_UNIX_MS)
        told = announce_left(world.places, [("default", wanted)])
        await world.client.txn(move.compare, [*move.ops, *told])
        said = "no live worker runs lode (no job function named 'lode')"
        assert [each.words for each in (await explain_job(world.store, held.id)).reasons] == [said]
        assert f"  {said}; 1 of its jobs wait" in (await world.store.explain(made)).lines()


@in_loop
async def test_an_unknown_job_has_no_explanation() -> None:
    with pytest.raises(UnknownJob):
        await explain_job(PipelineWorld().store, JobId("q", "4" + "0" * 20))
