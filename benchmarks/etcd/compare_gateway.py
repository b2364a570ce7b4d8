"""etcd against coord's gateways on this machine: the same requests, by the same program, in turns.

Both clusters have three members. Each member of coord has a gateway beside it, or with --processes,
one gateway of so many processes serves all clients, like the local proxy of a machine. The figures
are what an unchanged client of etcd gets when it is pointed at the other.
"""

import os
import shutil
import statistics
import tempfile
from contextlib import ExitStack
from pathlib import Path

import click

from benchmarks.cluster.workloads import EtcdSetting, Result, Workload, run_etcd
from benchmarks.etcd.compare_etcd import alone, build_etcdload, fastest, missing
from benchmarks.etcd.etcd_cluster import EtcdCluster
from benchmarks.support.coord_cluster import CoordCluster
from coord.cli.nodes.gateway_process import kept_running
from tests.coord.gateway.servers import wait_until_served

KEYS_PER_RUN = 1_000_000


def _load(name: str, op: str, clients: int, total: int) -> Workload:
    return Workload(
        name=name, op=op, clients=clients, coord_total=total, etcd_total=total, rate_floor=None
    )


WORKLOADS = (
    _load("put, 1 in flight", "put", 1, 1_000),
    _load("put, 100 in flight", "put", 100, 20_000),
    _load("put, 1000 in flight", "put", 1000, 30_000),
    _load("linearizable get, 1000", "get", 1000, 40_000),
    _load("transaction, 1000", "txn", 1000, 20_000),
    _load("keep-alive, 100", "keepalive", 100, 20_000),
)


class Pair:
    """Both clusters, and loads run on them in turns."""

    def __init__(self, folder: Path, base_port: int, share: float, processes: int) -> None:
        self.coord = CoordCluster(folder, base_port, options=() if processes else ("--etcd",))
        self.etcd = EtcdCluster(folder, base_port)
        self._processes = processes
        self._gateway = f"127.0.0.1:{base_port + 90}"
        self._running = ExitStack()
        self._program = build_etcdload(folder)
        self._share = share
        self._runs = 0

    def start(self) -> None:
        """Start both clusters, and the gateway if it is not part of one."""
        self.coord.start()
        self.etcd.start()
        if self._processes:
            options = ["--listen-etcd", self._gateway, "--endpoints", self.coord.endpoints]
            options += ["--processes", str(self._processes)]
            self._running.enter_context(kept_running(options))
            wait_until_served(self._gateway)

    def stop(self) -> None:
        """Stop everything."""
        self._running.close()
        self.coord.stop()
        self.etcd.stop()

    def _addresses(self, system: str) -> list[str]:
        if system == "etcd":
            return self.etcd.endpoints
        if self._processes:
            return [self._gateway]
        return [str(node["etcd"]) for node in self.coord.nodes]

    def run(self, system: str, workload: Workload, setting: EtcdSetting, share: float) -> Result:
        """Put one load on one system, the other being stopped."""
        self._runs += 1
        with alone(self.etcd if system == "coord" else self.coord):
            return run_etcd(
                workload,
                setting,
                self._program,
                ",".join(self._addresses(system)),
                self._runs * KEYS_PER_RUN,
                share * self._share,
            )


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=3, help="Runs of each load and system.")
@click.option("--share", type=float, default=1.0, help="Length of the runs; 1.0 is full.")
@click.option("--only", multiple=True, help="Only loads whose name contains this.")
@click.option(
    "--processes",
    type=click.IntRange(0),
    default=0,
    help="Processes of one gateway for all clients; 0: a gateway beside each member.",
)
@click.option("--base-port", type=int, default=26600)
def main(rounds: int, share: float, only: tuple[str, ...], processes: int, base_port: int) -> None:
    """Compare etcd's own servers with coord's gateways."""
    lacks = missing()
    if lacks:
        click.echo(f"skipped: this machine has no {lacks}", err=True)
        return
    folder = Path(tempfile.mkdtemp(prefix="coord-bench-"))
    pair = Pair(folder, base_port, share, processes)
    try:
        pair.start()
        click.echo(f"three members each, {os.cpu_count()} cores, medians of {rounds} runs in turns")
        click.echo(f"{'load':26}{'coord /s':>10}{'etcd /s':>10}{'coord p99':>11}{'etcd p99':>10}")
        for workload in WORKLOADS:
            if only and not any(part in workload.name for part in only):
                continue
            click.echo(_compared(pair, workload, rounds))
    finally:
        pair.stop()
        shutil.rmtree(folder, ignore_errors=True)


def _compared(pair: Pair, workload: Workload, rounds: int) -> str:
    sizes = (1,) if workload.clients == 1 else (10, 100)
    settings = [EtcdSetting(conns, leader_only=False) for conns in sizes]
    best = {
        system: fastest([(each, pair.run(system, workload, each, 0.25)) for each in settings])[0]
        for system in ("coord", "etcd")
    }
    runs: dict[str, list[Result]] = {system: [] for system in best}
    for _ in range(rounds):
        for system, setting in best.items():
            runs[system].append(pair.run(system, workload, setting, 1.0))
    failed = sum(int(run["failed"]) for run in (*runs["coord"], *runs["etcd"]))

    def median(system: str, field: str) -> float:
        return statistics.median(float(run[field]) for run in runs[system])

    rates = "".join(f"{median(system, 'per_second'):>10,.0f}" for system in ("coord", "etcd"))
    tails = f"{median('coord', 'p99_ms'):>11.2f}{median('etcd', 'p99_ms'):>10.2f}"
    return f"{workload.name:26}{rates}{tails}{f'  {failed} failed' if failed else ''}"


if __name__ == "__main__":
    main()
