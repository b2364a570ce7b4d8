"""Ten million ended jobs on three members: memory, snapshots, restarts, pauses and queries.

The members start from a store built by ended_store.py. A worker then runs 100 jobs a second. With
`--burst`, one member really runs all the jobs instead, as fast as it can.
"""

import asyncio
import gc
import os
import re
import statistics
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from random import Random

import click

import coord
from benchmarks.jobs.ended_store import FIRST_END_MS, ended_store, item_of
from benchmarks.support.coord_cluster import pause
from benchmarks.support.cpu_time import cpu_seconds, resident_bytes
from benchmarks.support.real_jobs import DONE, PATIENCE_S, await_ended, run_jobs, worker
from benchmarks.support.varied_app import app, calls
from coord import aio
from coord.config import NodeConfig
from coord.errors import CoordError
from coord.node.data_folder.offline import read_offline
from coord.node.data_folder.restore import restore_member
from coord.protocol.model import KeyValue
from coord.protocol.parts import chunk_bytes
from coord.protocol.requests import Compact, Put, Range, RangeReply
from coord.store.mvcc.packer import PackingSettings
from coord.store.spans import prefix_end
from coord.store.state_machine import Store
from coord.testing.local_cluster import wait_for
from coord.workers.console.job_times import read_job_times
from coord.workers.jobs.job import JobId
from coord.workers.jobs.queries.search import search
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from simulation.chaos.node_fleet import NodeFleet
from simulation.cluster.harness.feed import Feed

MIB = 2**20
NAMES = ("n1", "n2", "n3")
SAMPLES = 20_000
PORTION = 200_000  # enqueued at once in a burst
RESTARTS = 4
OPTIONS = ("--log-level", "info", "--election-ticks", "250")  # no elections on a busy machine


def samples_of(folder: Path) -> list[KeyValue]:
    """Return the endings in the folder of a stopped member."""
    reply = read_offline(folder).store.read(Range(DONE, prefix_end(DONE)))
    assert isinstance(reply, RangeReply)
    return list(reply.kvs)


def steps(name: str, step: Callable[[], object]) -> None:
    """Repeat a step while it returns something true, and tell the CPU time."""
    times_ms, more = [], True
    while more:
        began_s = time.process_time()
        more = bool(step())
        times_ms.append(1000 * (time.process_time() - began_s))
    click.echo(f"  {name:34} {sum(times_ms):6,.0f} ms in steps of at most {max(times_ms):.1f} ms")


def store_alone(store: Store) -> None:
    """Measure the work that a member does between requests, by CPU time."""
    click.echo("CPU time of the store alone")
    chunks, feed = store.incremental_snapshot((), 1, MIB).chunks(), Feed(store)
    steps("a snapshot", lambda: next(chunks, None) is not None)
    more = PackingSettings(unpacked_keys=150_000)
    steps("packing 50,000 keys", lambda: store.pack(more, store.revision, 0))
    steps(
        "unpacking a lease before its end", lambda: store.pack(PackingSettings(), 0, FIRST_END_MS)
    )
    steps(
        "its end, with the events",
        lambda: not store.events(feed.at(FIRST_END_MS).last_revision, 2**60),
    )


@contextmanager
def arriving_jobs() -> Iterator[None]:
    """Enqueue 100 jobs a second, one by one, for the length of a block."""
    is_over, sent, began_s = threading.Event(), [], time.monotonic()

    def enqueue() -> None:
        for number, call in enumerate(calls(10**9, seed=1)):
            if is_over.wait(max(began_s + number / 100 - time.monotonic(), 0)):
                return
            sent.append(app.enqueue_many([call]))

    thread = threading.Thread(target=enqueue)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
        click.echo(f"  jobs arrived at {len(sent) / (time.monotonic() - began_s):.0f} a second")


async def queries(endpoints: str, jobs: int) -> None:
    """Tell the median time of each kind of query, at random places."""
    luck = Random(0)

    def item() -> str:
        return item_of(luck.randrange(jobs // 2, jobs)).decode()

    async with aio.connect(endpoints, timeout=60) as client:
        store, done = JobStore(client), {State.DONE}
        view = await store.view("default")
        assert await store.find(JobId("default", item())) is not None
        kinds: dict[str, Callable[[], Awaitable[object]]] = {
            "a key that is not there": lambda: client.get("nothing"),
            "find": lambda: store.find(JobId("default", item())),
            "wait": lambda: store.wait(JobId("default", item())),
            "count": lambda: store.counts("default"),
            "list 100": lambda: store.list("default", State.DONE, 100, item()),
            "list the cancelled": lambda: store.list("default", State.CANCELLED),
            "search 2,000": lambda: search(
                store.job_space, ["default"], done, lambda _: False, 50, f"default/5/{item()}"
            ),
            "the last that ended": lambda: read_job_times(store, [view]),
        }
        for name, query in kinds.items():
            times_ms = []
            for _ in range(9):
                began_s = time.perf_counter()
                await query()
                times_ms.append(1000 * (time.perf_counter() - began_s))
            click.echo(f"  {name:24} {statistics.median(times_ms):7.1f} ms")


def pid_of(fleet: NodeFleet, name: str) -> int:
    """Return the process of a member."""
    process = fleet.machines[name].process
    assert process is not None
    return process.pid


def restart(fleet: NodeFleet, client: coord.Client, number: int) -> None:
    """Kill a follower; tell how long it takes until it has applied all that was committed."""
    leader = fleet.leader()
    name = [name for name in NAMES if name != leader][number % 2]
    fleet.kill(name)
    began_s = time.monotonic()
    fleet.start_again(name)

    def is_back() -> bool:
        try:
            wanted = client.status(fleet.client(leader)).commit_index
            return client.status(fleet.client(name), timeout=0.2).applied_index >= wanted
        except CoordError:
            return False

    wait_for(is_back, PATIENCE_S, lambda: fleet.log(name)[-1000:])
    took_s, used_s = time.monotonic() - began_s, cpu_seconds([pid_of(fleet, name)])
    click.echo(
        f"  back after kill -9 in {took_s:.1f} s, with {used_s:.1f} s of CPU time"
        f" and {resident_bytes(pid_of(fleet, name)) / MIB:,.0f} MiB"
    )


def describe(fleet: NodeFleet, client: coord.Client, name: str) -> None:
    """Tell the memory, the pauses and the snapshots of a member."""
    status, log = client.status(fleet.client(name)), fleet.log(name)
    times = re.findall(r"^(\S+) .*snapshot (started|saved)", log, re.MULTILINE)
    took_s = [
        round((datetime.fromisoformat(to) - datetime.fromisoformat(at)).total_seconds(), 1)
        for (at, _), (to, event) in pairwise(times)
        if event == "saved"
    ]
    folder = fleet.machines[name].folder
    sizes = [file.stat().st_size for file in (*folder.glob("*.snap"), *folder.glob("parts-*"))]
    click.echo(
        f"  {name}: {status.keys:,} keys, {resident_bytes(pid_of(fleet, name)) / MIB:,.0f} MiB,"
        f" longest pause {status.longest_turn_ms:.0f} ms,"
        f" snapshots of {sum(sizes) / MIB:,.0f} MiB in {took_s[-6:]} s"
    )


def found(fleet: NodeFleet, folder: Path, store: Store) -> None:
    """Create the folders of three members with this store."""
    chunks = list(store.snapshot(MIB))
    peers = {name: fleet.peer(name) for name in NAMES}
    for name in NAMES:
        config = NodeConfig(
            name=name, data_dir=folder / name, listen_peer=peers[name],
            listen_client=fleet.client(name), initial_cluster=peers,
        )  # fmt: skip
        restore_member(config, chunks, store.applied_index)


def burst(folder: Path, jobs: int) -> None:
    """Run jobs in bulk on one member and kill it; tell its memory, and how soon it is back."""
    fleet, name, began_s = NodeFleet(folder, OPTIONS), NAMES[0], time.monotonic()
    click.echo("a burst on one member")
    try:
        fleet.found(name)
        fleet.await_voters(name)
        endpoints = fleet.endpoints()
        with worker(folder, endpoints), coord.connect(endpoints, timeout=60) as client:
            for first in range(0, jobs, PORTION):
                ended = min(first + PORTION, jobs)
                app.enqueue_many(calls(ended - first, seed=first))
                await_ended(client, ended)
                if ended % (5 * PORTION) == 0 or ended == jobs:
                    used_mib = resident_bytes(pid_of(fleet, name)) / MIB
                    rate = ended / (time.monotonic() - began_s)
                    click.echo(f"  {ended:10,} ended, {rate:,.0f} a second: {used_mib:,.0f} MiB")
            describe(fleet, client, name)
        fleet.kill(name)
        began_s = time.monotonic()
        fleet.start_again(name)
        fleet.await_voters(name, timeout_s=PATIENCE_S)
        with coord.connect(endpoints, timeout=60) as client:
            assert client.get(DONE, prefix=True, count_only=True).count == jobs
        took_s, used_mib = time.monotonic() - began_s, resident_bytes(pid_of(fleet, name)) / MIB
        click.echo(f"  back after kill -9 in {took_s:.1f} s, with {used_mib:,.0f} MiB")
    finally:
        fleet.end()


def random_keys(count: int) -> None:
    """Tell what keys with values of 256 random bytes take, which cannot be compressed."""
    feed, luck, before = Feed(), Random(0), resident_bytes(os.getpid())
    store, packing = feed.store, PackingSettings(unpacked_keys=1)
    for first in range(0, count, 10_000):
        feed.many(*[Put(b"k/%016d" % n, luck.randbytes(256)) for n in range(first, first + 10_000)])
        feed.do(Compact(store.revision))
        while store.tidy(10**6) or store.pack(packing, store.revision, 0):
            pass
    used = (resident_bytes(os.getpid()) - before) / store.key_count
    saved = sum(map(chunk_bytes, store.incremental_snapshot((), 1).chunks())) / store.key_count
    click.echo(f"{store.key_count:,} keys: {used:.0f} bytes each in memory, {saved:.0f} on disk")


@click.command()
@click.option("--jobs", default=10_000_000, show_default=True)
@click.option("--seconds", default=120, show_default=True, help="Of jobs before the first kill.")
@click.option("--random", "keys", default=0, help="Instead, pack so many keys of random bytes.")
@click.option("--burst", "is_burst", is_flag=True, help="Instead, run the jobs on one member.")
@click.option("--base-port", default=26830)
def main(jobs: int, seconds: int, keys: int, is_burst: bool, base_port: int) -> None:
    """Measure a cluster with very many ended jobs."""
    gc.disable()  # a member hardly runs it
    if keys:
        random_keys(keys)
        return
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as name:
        folder = Path(name)
        if is_burst:
            burst(folder, jobs)
            return
        samples = samples_of(run_jobs(folder, base_port, SAMPLES))
        size_bytes = statistics.mean(len(kv.key) + len(kv.value) for kv in samples)
        click.echo(f"{jobs:,} ended jobs of {size_bytes:.0f} bytes")
        store, fleet = ended_store(jobs, samples), NodeFleet(folder, OPTIONS)
        found(fleet, folder, store)
        store_alone(store)
        del store
        try:
            fleet.found(*NAMES)
            fleet.await_voters(*NAMES, timeout_s=PATIENCE_S)
            _measure(fleet, folder, jobs, seconds)
        finally:
            fleet.end()


def _measure(fleet: NodeFleet, folder: Path, jobs: int, seconds: int) -> None:
    endpoints = fleet.endpoints()
    click.echo("three members")
    with (
        worker(folder, endpoints),
        coord.connect(endpoints, timeout=60) as client,
        arriving_jobs(),
    ):
        pause(seconds)
        for name in NAMES:
            describe(fleet, client, name)
        for number in range(RESTARTS):
            restart(fleet, client, number)
            pause(seconds / 8)
        asyncio.run(queries(endpoints, jobs))
    click.echo(f"  load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} CPUs")


if __name__ == "__main__":
    main()
