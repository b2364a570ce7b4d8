"""Stores a stopped run, for tests that have no worker."""

from coord.client import ops
from coord.workers import Job
from coord.workers.jobs.job import encode_job
from coord.workers.jobs.lifecycle.run_jobs import SpawnedKeys, build_added_op, run_key


async def add_stopped_run(store, name: str) -> None:
    """Start a run that has spawned three jobs, of which two are done and one is stopped."""
    await store.run(name)
    record = (await store.runs(name))[-1]
    run = run_key(name, record.number, record.due_unix_ms)
    keys = SpawnedKeys(store.places.space)
    entry = keys.entries(run, "stopped") + b"mail:500000000000000010000"
    await store.client.txn(
        success=[
            build_added_op(store.places.space, run, 3, record.fired_unix_ms),
            ops.put(keys.stop(run), "wrong price"),
            ops.put(entry, encode_job(Job("send", _spawned_in=run))),
        ]
    )
