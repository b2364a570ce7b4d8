"""Short runs for `compare_checkouts`: coord's side of the comparisons, and a failover.

This file is run by the Python of a checkout, and imports that checkout's benchmarks. It prints the
names of its loads, and then the figures of each load whose name it reads, as lines of JSON.
"""

import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING

import coord
from coord.testing.local_cluster import free_base_port

if TYPE_CHECKING or Path("benchmarks/support/coord_cluster.py").exists():
    from benchmarks.cluster import workloads
    from benchmarks.etcd import compare_etcd, compare_gateway
    from benchmarks.jobs import compare_jobs
    from benchmarks.jobs.job_systems import coord_jobs
    from benchmarks.support.coord_cluster import CoordCluster
elif Path("benchmarks").is_dir():  # a checkout of 0.4.0 to 0.7.0
    from benchmarks import compare_etcd, compare_gateway, compare_jobs, workloads
    from benchmarks.coord_cluster import CoordCluster
    from benchmarks.job_systems import coord_jobs
else:  # a checkout of 0.3.0 or older
    from tests.bench import compare_etcd, compare_gateway, compare_jobs, workloads
    from tests.bench.coord_cluster import CoordCluster
    from tests.bench.job_systems import coord_jobs

Figures = dict[str, float]
Loads = dict[str, Callable[[], Figures]]

SHARE = 0.25  # of the length of a run beside etcd
PATIENCE_MS = 60_000


@contextmanager
def _cluster(folder: Path, port: int, *options: str) -> Iterator[CoordCluster]:
    cluster = CoordCluster(folder, port, options=options)
    cluster.start()
    try:
        yield cluster
    finally:
        cluster.stop()


def _figures(workload: workloads.Workload, found: workloads.Result) -> Figures:
    assert not found["failed"], found
    figures = {f"{workload.name}, /s": found["per_second"]}
    return figures | ({f"{workload.name}, p99 ms": found["p99_ms"]} if workload.p99_lower else {})


@contextmanager
def keys(folder: Path, port: int) -> Iterator[Loads]:
    """The loads of `compare_etcd`."""
    firsts = count(0, compare_etcd.KEYS_PER_RUN)

    def run(workload: workloads.Workload) -> Figures:
        setting = workloads.CoordSetting(1)
        found = workloads.run_coord(workload, setting, cluster.endpoints, next(firsts), SHARE)
        return _figures(workload, found)

    with _cluster(folder, port) as cluster:
        yield {one.name: partial(run, one) for one in workloads.WORKLOADS if "etcd" not in one.name}


@contextmanager
def gateway(folder: Path, port: int) -> Iterator[Loads]:
    """The loads of `compare_gateway`."""
    firsts, program = count(0, compare_etcd.KEYS_PER_RUN), compare_etcd.build_etcdload(folder)

    def run(workload: workloads.Workload) -> Figures:
        setting = workloads.EtcdSetting(min(workload.clients, 10), leader_only=False)
        endpoints = ",".join(str(node["etcd"]) for node in cluster.nodes)
        found = workloads.run_etcd(workload, setting, program, endpoints, next(firsts), SHARE)
        return _figures(workload, found)

    with _cluster(folder, port, "--etcd") as cluster:
        yield {one.name: partial(run, one) for one in compare_gateway.WORKLOADS}


@contextmanager
def jobs(folder: Path, port: int) -> Iterator[Loads]:
    """The loads of `compare_jobs`."""
    coord_jobs.BASE_PORT = port
    system = coord_jobs.CoordJobs()

    def bulk() -> Figures:
        noop, enqueued = compare_jobs.end_to_end(system, "noop", 5_000)
        return {"bulk enqueue, /s": enqueued, "no-op jobs, /s": noop}

    try:
        system.start(folder)
        yield {
            "trip": lambda: {
                "round trip, ms": statistics.median(compare_jobs.round_trips(system, 60))
            },
            "enqueue": lambda: {"single enqueue, /s": compare_jobs.enqueue_singly(system, 200)},
            "bulk": bulk,
            "small I/O": lambda: {
                "small I/O jobs, /s": compare_jobs.end_to_end(system, "small_io", 2_500)[0]
            },
        }
    finally:
        system.stop()


@contextmanager
def failover(folder: Path, port: int) -> Iterator[Loads]:
    """The time from the kill of a leader until its client's next write is acknowledged."""

    def run() -> Figures:
        with (
            tempfile.TemporaryDirectory(dir=folder) as own,
            _cluster(Path(own), port or free_base_port(3)) as cluster,
            coord.connect(cluster.endpoints, timeout=PATIENCE_MS / 1000) as client,
        ):
            client.put("before")
            leader = cluster.leader()["name"]
            began_s = time.perf_counter()
            cluster.kill(leader)
            client.put("after")
            return {"write after the kill, ms": 1000 * (time.perf_counter() - began_s)}

    yield {"killed leader": run}


SUITES = {"keys": keys, "gateway": gateway, "jobs": jobs, "failover": failover}


def main(suite: str, port: str) -> None:
    """Run the loads that are named on the standard input."""
    with tempfile.TemporaryDirectory() as folder, SUITES[suite](Path(folder), int(port)) as loads:
        print(json.dumps(list(loads)), flush=True)  # noqa: T201
        for line in sys.stdin:
            print(json.dumps(loads[line.rstrip("\n")]()), flush=True)  # noqa: T201


if __name__ == "__main__":
    main(*sys.argv[1:])
