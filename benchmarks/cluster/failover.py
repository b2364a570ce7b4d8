"""The time from the loss of a leader until the next write is acknowledged.

    python -m benchmarks.cluster.failover --other ../last-release/.venv/bin/python

Each system has three members with its defaults, and the systems take turns. etcd is measured if it
is installed; its client avoids the lost leader, and repeats a write every 100 ms.
"""

import abc
import json
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import urllib.request
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import click

import coord
from coord.testing.local_cluster import free_base_port, wait_for

FAULTS = {
    "killed, idle": (signal.SIGKILL, 0),
    "killed, busy": (signal.SIGKILL, 4),
    "frozen, busy": (signal.SIGSTOP, 4),
}
"""The signal for the leader, and the number of other writers."""
PATIENCE_S = 120.0
_MEMBERS = range(3)
_CLIENT = Path(__file__).with_name("failover_client.py")


class Cluster(abc.ABC):
    """Three members on loopback."""

    def __init__(self, folder: Path, python: str) -> None:
        folder.mkdir()
        self._folder = folder
        self._python = python
        base_port = free_base_port(len(_MEMBERS))
        self._peers = [f"127.0.0.1:{base_port + 10 * member + 11}" for member in _MEMBERS]
        self._clients = [f"127.0.0.1:{base_port + 10 * member + 12}" for member in _MEMBERS]
        self._processes = [self._start(member) for member in _MEMBERS]

    def await_leader(self) -> int:
        """Return the leader, once all members follow it and have the same log."""
        leaders: list[int] = []

        def is_settled() -> bool:
            try:
                states = [self._state(member) for member in _MEMBERS]
            except coord.CoordError, OSError:
                return False
            leaders[:] = [member for member in _MEMBERS if states[member][0]]
            return len(leaders) == 1 and len({position for _, position in states}) == 1

        wait_for(is_settled, PATIENCE_S, lambda: f"no leader in {self._folder}")
        return leaders[0]

    def measure(self, signal_number: int, writers: int) -> float:
        """Return the gap of one trial in seconds, and restart the lost leader."""
        leader = self.await_leader()
        process = self._processes[leader]
        numbers = map(str, (process.pid, int(signal_number), writers))
        command = [self._python, str(_CLIENT), *self._client_arguments(leader), *numbers]
        gap_s = float(subprocess.check_output(command, cwd=self._folder))
        process.kill()
        process.wait()
        self._processes[leader] = self._start(leader)
        self.await_leader()  # so that its start does not slow down the next trial
        return gap_s

    def close(self) -> None:
        """End all members."""
        for process in self._processes:
            process.kill()
            process.wait()

    def _start(self, member: int) -> subprocess.Popen[bytes]:
        with (self._folder / f"n{member}.log").open("ab") as log:
            command = [*self._command(member), "--name", f"n{member}", "--data-dir", f"n{member}"]
            return subprocess.Popen(command, stdout=log, stderr=log, cwd=self._folder)

    def _founders(self, scheme: str) -> str:
        return ",".join(f"n{member}={scheme}://{self._peers[member]}" for member in _MEMBERS)

    @abc.abstractmethod
    def _command(self, member: int) -> list[str]: ...

    @abc.abstractmethod
    def _client_arguments(self, leader: int) -> tuple[str, str]: ...

    @abc.abstractmethod
    def _state(self, member: int) -> tuple[bool, object]:
        """Return whether a member leads, and its leader and log position."""


class Coord(Cluster):
    """The version of coord that a Python has installed."""

    def _command(self, member: int) -> list[str]:
        return [
            *(self._python, "-m", "coord.cli", "serve", "--initial-cluster", self._founders("tcp")),
            *("--listen-peer", f"tcp://{self._peers[member]}"),
            *("--listen-client", f"tcp://{self._clients[member]}"),
        ]

    def _client_arguments(self, leader: int) -> tuple[str, str]:
        return "coord", ",".join(f"tcp://{address}" for address in self._clients)

    def _state(self, member: int) -> tuple[bool, object]:
        endpoint = f"tcp://{self._clients[member]}"
        with coord.connect(endpoint, timeout=1) as client:
            status = client.status(endpoint)
        if not all(peer.connected for peer in status.peers):
            raise ConnectionError(f"n{member} is not connected to all members yet")
        return status.role == "leader", (status.leader, status.applied_index)


class Etcd(Cluster):
    """The installed etcd."""

    def _command(self, member: int) -> list[str]:
        peer = f"http://{self._peers[member]}"
        client = f"http://{self._clients[member]}"
        return [
            *("etcd", "--initial-cluster", self._founders("http")),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
        ]

    def _client_arguments(self, leader: int) -> tuple[str, str]:
        return "etcd", ",".join(self._clients[member] for member in _MEMBERS if member != leader)

    def _state(self, member: int) -> tuple[bool, object]:
        url = f"http://{self._clients[member]}/v3/maintenance/status"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(url, b"{}", timeout=1.0) as response:
            status = json.load(response)
        leader = status.get("leader")
        return leader == status["header"]["member_id"], (leader, status.get("raftIndex"))


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option("--trials", default=20, help="For each system and fault.")
@click.option("--other", metavar="PYTHON", help="Also measure the coord of this interpreter.")
@click.option("--etcd/--no-etcd", default=bool(shutil.which("etcd")), help="Also measure etcd.")
def main(trials: int, other: str | None, etcd: bool) -> None:
    """Print the median and the worst gap of each system."""
    systems: dict[str, tuple[type[Coord | Etcd], str]] = {"coord": (Coord, sys.executable)}
    if other:
        systems["other coord"] = (Coord, str(Path(other).absolute()))
    if etcd:
        systems["etcd"] = (Etcd, sys.executable)
    gaps_s: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        clusters = {}
        for name, (kind, python) in systems.items():
            cluster = clusters[name] = kind(Path(folder, name), python)
            stack.callback(cluster.close)
            cluster.await_leader()
        for _ in range(trials):
            for fault, arguments in FAULTS.items():
                for name, cluster in clusters.items():
                    gaps_s[fault, name].append(cluster.measure(*arguments))
    click.echo(f"| leader | {' | '.join(f'{name}: median, worst' for name in systems)} |")
    for fault in FAULTS:
        columns = (gaps_s[fault, name] for name in systems)
        cells = (f"{statistics.median(gaps):.2f} s, {max(gaps):.2f} s" for gaps in columns)
        click.echo(f"| {fault} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
