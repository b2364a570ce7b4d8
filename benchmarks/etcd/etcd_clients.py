"""Whether etcd's own clients lose anything at gateways: in bursts, and through failovers.

Each check has a new cluster of three members, with a gateway beside each.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import click

import coord
from benchmarks.etcd.compare_etcd import build_etcdload, missing
from benchmarks.support.cpu_time import children
from coord.testing.local_cluster import stop, wait_for
from simulation.chaos.node_fleet import NodeFleet
from tests.coord.gateway.servers import wait_until_served

MEMBERS = ("n1", "n2", "n3")
WATCHERS, FAILOVERS, PUTS = 50, 3, 20
PATIENCE_S = 120.0

LOADS = {
    "leases": (10_000, "leases of 10 s, kept alive for a minute", "-op leases -hold 60s"),
    "watches": (5_000, "watches created at once, 10 events each", "-op watch -total 10"),
    "puts": (100_000, "puts at once", "-op put -total {count}"),
    "values": (300, "puts of 1 MB at once", "-op put -total {count} -val-size 1000000"),
}
"""What one Go client does on one connection: how many, of what, by which options of etcdload."""


@contextlib.contextmanager
def _cluster(folder: Path) -> Iterator[NodeFleet]:
    folder.mkdir()
    fleet = NodeFleet(folder)
    peers = ",".join(f"{name}={fleet.peer(name)}" for name in MEMBERS)
    try:
        for name in MEMBERS:
            fleet.start(name, "--initial-cluster", peers, "--listen-etcd", fleet.http(name))
        _await_gateways(fleet)
        yield fleet
    finally:
        fleet.end()


def _await_gateways(fleet: NodeFleet) -> None:
    fleet.await_voters(*MEMBERS, timeout_s=PATIENCE_S)
    for name in MEMBERS:
        wait_until_served(fleet.http(name).removeprefix("http://"))


def _load(fleet: NodeFleet, program: str, name: str, scale: float) -> int:
    """Run one of LOADS, and return how much was lost."""
    usual, words, options = LOADS[name]
    count = round(usual * scale)
    command = [program, "-endpoints", fleet.http(MEMBERS[0]), "-clients", str(count)]
    found = json.loads(subprocess.check_output([*command, *options.format(count=count).split()]))
    click.echo(f"{count:,} {words}: {found['failed']} lost, {found['seconds']:.1f} s")
    return int(found["failed"])


def _kill_leader(fleet: NodeFleet) -> str:
    """Kill the leader and its gateway, as in a power failure; return its name."""
    name = fleet.leader()
    process = fleet.machines[name].process
    assert process is not None
    (gateway,) = children(process.pid, "")
    os.kill(gateway, signal.SIGKILL)
    fleet.kill(name)
    return name


def _failovers(fleet: NodeFleet, folder: Path) -> int:
    """Return how many of etcdctl's watches ended, or did not print each change once."""
    os.environ.update(COORD_USER="root", COORD_PASSWORD="secret")
    etcdctl = _etcdctl(fleet)
    for words in ("user add root:secret", "user grant-role root root", "auth enable"):
        subprocess.check_output([*etcdctl, *words.split()])
    watchers: dict[Path, subprocess.Popen[bytes]] = {}  # by the file of their output
    wanted: list[str] = []

    def wrong() -> int:
        return sum(
            watcher.poll() is not None or output.read_text().split() != wanted
            for output, watcher in watchers.items()
        )

    def write() -> None:
        for _ in range(PUTS):
            wanted.extend(("PUT", "watched", str(len(wanted))))
            client.put("watched", wanted[-1])
        with contextlib.suppress(TimeoutError):  # they are counted at the end
            wait_for(lambda: not wrong(), PATIENCE_S / 4, str)

    with contextlib.ExitStack() as stack, coord.connect(fleet.endpoints()) as client:
        command = [*etcdctl, "--user", "root:secret", "watch", "watched", "--rev", "1"]
        command += ["--dial-timeout", "30s"]  # hashing the password takes long on a busy machine
        write()
        for number in range(WATCHERS):
            output = folder / f"watch-{number}"
            with output.open("wb") as file:
                watchers[output] = subprocess.Popen(command, stdout=file)
            stack.callback(stop, watchers[output])
            wait_for(lambda: not wrong(), PATIENCE_S, lambda: "a watch did not begin")
        for _ in range(FAILOVERS):
            killed = _kill_leader(fleet)
            write()
            fleet.start_again(killed)
            _await_gateways(fleet)
        write()
        lost = wrong()
    click.echo(f"{WATCHERS} watches of etcdctl --user through {FAILOVERS} failovers: {lost} lost")
    return lost


def _perf(fleet: NodeFleet, load: str) -> int:
    """Print the verdict of `etcdctl check perf`, and return its exit code."""
    command = [*_etcdctl(fleet), "check", "perf", "--load", load]
    ran = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    click.echo("\n".join(re.findall(r"(?:PASS|FAIL).*", ran.stdout)))  # without the progress bar
    return ran.returncode


def _etcdctl(fleet: NodeFleet) -> list[str]:
    return ["etcdctl", "--endpoints", ",".join(map(fleet.http, MEMBERS))]


@click.command()
@click.argument("checks", nargs=-1, type=click.Choice([*LOADS, "failovers", "perf-m", "perf-l"]))
@click.option("--scale", type=float, default=1.0, help="Factor for the numbers of the Go client.")
def main(checks: tuple[str, ...], scale: float) -> None:
    """Run these checks, or all but those of `etcdctl check perf`; fail if anything is lost."""
    if lacks := missing():
        raise click.ClickException(f"this machine has no {lacks}")
    lost = 0
    for name in checks or (*LOADS, "failovers"):
        with tempfile.TemporaryDirectory(prefix="coord-bench-") as made:
            folder = Path(made)
            with _cluster(folder / "members") as fleet:
                if name in LOADS:
                    lost += _load(fleet, build_etcdload(folder), name, scale)
                elif name == "failovers":
                    lost += _failovers(fleet, folder)
                else:
                    lost += _perf(fleet, name.removeprefix("perf-"))
    raise SystemExit(lost > 0)


if __name__ == "__main__":
    main()
