"""Processor time that all servers together spend on a single linearizable read of etcd's API.

The clusters are those of `compare_gateway`. One read is in flight, and the systems run in turns.
"""

import statistics
import tempfile
from pathlib import Path

import click
import psutil

from benchmarks.cluster.workloads import EtcdSetting, Workload
from benchmarks.etcd.compare_etcd import missing
from benchmarks.etcd.compare_gateway import Pair


def _used_s() -> dict[str, float]:
    """Return the CPU time of the servers so far, by their kind."""
    used = {"etcd": 0.0, "gateways": 0.0, "members": 0.0}
    for process in psutil.Process().children(recursive=True):
        is_gateway = "gateway" in process.cmdline()
        kind = "etcd" if process.name() == "etcd" else "gateways" if is_gateway else "members"
        used[kind] += sum(process.cpu_times()[:2])
    return used


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=5, help="Runs of each system.")
@click.option("--reads", type=click.IntRange(1), default=5_000, help="Reads in a run.")
@click.option("--base-port", type=int, default=26600)
def main(rounds: int, reads: int, base_port: int) -> None:
    """Compare the CPU time of a read in etcd and behind coord's gateways."""
    if lacks := missing():
        click.echo(f"skipped: this machine has no {lacks}", err=True)
        return
    load = Workload(
        name="get",
        op="get",
        clients=1,
        coord_total=reads,
        etcd_total=reads,
        rate_floor=None,
        etcd_keys=100,  # they are written in each run, which counts too
    )
    runs: dict[str, list[float]] = {"etcd": [], "gateways": [], "members": []}
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        pair = Pair(Path(folder), base_port, 1.0, 0)
        try:
            pair.start()
            for _ in range(rounds):
                for system, kinds in (("coord", ("gateways", "members")), ("etcd", ("etcd",))):
                    before = _used_s()
                    result = pair.run(system, load, EtcdSetting(1, leader_only=False), 1.0)
                    after = _used_s()
                    if result["failed"]:
                        raise click.ClickException(f"{result['failed']} reads of {system} failed")
                    for kind in kinds:
                        runs[kind].append((after[kind] - before[kind]) / reads * 1e6)
        finally:
            pair.stop()
    runs["coord"] = [sum(each) for each in zip(runs["gateways"], runs["members"], strict=True)]
    for kind, times in runs.items():
        click.echo(
            f"{kind:10}{statistics.median(times):6.0f} µs ({min(times):.0f} to {max(times):.0f})"
        )
    click.echo(f"ratio {statistics.median(runs['coord']) / statistics.median(runs['etcd']):.2f}")


if __name__ == "__main__":
    main()
