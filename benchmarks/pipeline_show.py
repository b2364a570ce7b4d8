"""What `coord pipeline show` costs for a stage of more and more jobs: it should hardly grow."""

import asyncio
import tempfile
import time
from pathlib import Path

import click
import msgspec

from coord import aio, ops
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.job import JobOutcome, encode_ending
from coord.workers.jobs.states import State
from coord.workers.pipelines import Call, Pipeline, PipelineStore, Stage

CHUNK = 500
DONE = JobOutcome(State.DONE, "job", result=msgspec.Raw(msgspec.json.encode("x" * 1000)))
KEYS = {
    "waiting": {"open": b""},
    "done": {"ended": encode_ending(DONE)},
    "cancelled": {"ended": encode_ending(JobOutcome(State.CANCELLED, "job")), "kept": b"{}"},
}


async def measure(client: aio.Client, state: str, count: int) -> None:
    """Write the keys of a stage as workers do, and explain it twice."""
    pipelines = PipelineStore(client)
    made = await pipelines.start(Pipeline("p", (Stage("a", (Call("job"),)),)))
    for kind, value in KEYS[state].items():
        stem = pipelines.places.groups(made) + f"a/{kind}/q:5".encode()
        for first in range(0, count, CHUNK):
            await client.txn(
                success=[ops.put(stem + b"%020x" % n, value) for n in range(first, first + CHUNK)]
            )
    for turn in ("first", "again"):
        began_s, used_s = time.perf_counter(), time.process_time()
        await pipelines.explain(made, brief=True)
        took_s, used_s = time.perf_counter() - began_s, time.process_time() - used_s
        click.echo(
            f"{count:7} {state:9} {turn}: {took_s:.3f} s, processor of the client {used_s:.3f} s"
        )


async def main(endpoints: str) -> None:
    """Measure each state and size."""
    async with aio.connect(endpoints, timeout_ms=60_000) as client:
        for state in KEYS:
            for count in (1_000, 100_000):
                await measure(client, state, count)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, started_cluster(Path(folder), nodes=1) as cluster:
        asyncio.run(main(cluster.endpoints))
