"""Stores a stopped run, for tests that have no worker."""

from msgspec.structs import replace

from coord.client import ops
from coord.workers import Job, JobStore
from coord.workers.jobs.families.index import FamilyKeys, build_added_op
from coord.workers.jobs.families.membership import job_family, run_key
from coord.workers.jobs.fields.lineage import Branch
from coord.workers.jobs.job import JobId, JobOutcome, encode_job, encode_outcome
from coord.workers.jobs.states import State


async def add_stopped_run(store, name: str, *, has_keys: bool = False) -> None:
    """Start a run that has spawned three jobs, of which two are done and one is stopped."""
    job_id = await store.run(name)
    job = Job("send")
    if has_keys:
        jobs = JobStore(store.job_space)
        job = Job("send", unique="run.1", headers=(await jobs.find(job_id)).job.headers)
        await jobs.cancel(job_id)
    record = (await store.runs(name))[-1]
    run = run_key(name, record.number, record.due_unix_ms)
    keys = FamilyKeys(store.places.space)
    entry = keys.entries(run, "stopped") + b"mail:500000000000000010000"
    await store.client.txn(
        success=[
            build_added_op(store.places.space, run, 3, record.fired_unix_ms),
            ops.put(keys.stop(run), "wrong price"),
            ops.put(entry, encode_job(replace(job, _spawned_in=run))),
        ]
    )


async def add_stopped_family(jobs) -> str:
    """Store the same for a job that no schedule has started, and return its ID."""
    job_id = JobId("default", "500000000000000010000")
    family = job_family(job_id)
    keys = FamilyKeys(jobs.places)
    outcome = JobOutcome(State.DONE, "campaign", _branch=Branch(family, spawned=3))
    entry = keys.entries(family, "stopped") + b"mail:500000000000000020000"
    await jobs.client.txn(
        success=[
            ops.put(
                jobs.places.queue("default").done + job_id.item.encode(), encode_outcome(outcome)
            ),
            ops.put(keys.stop(family), "wrong price"),
            ops.put(entry, encode_job(Job("send", _spawned_in=family))),
        ]
    )
    return str(job_id)
