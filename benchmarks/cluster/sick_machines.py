"""What sick machines cost a cluster: each fault at the leader, a follower, and two of five.

    python -m benchmarks.cluster.sick_machines                       # everything, beside etcd
    python -m benchmarks.cluster.sick_machines slow-disk --at leader

Each trial has a new cluster in namespaces of its own, so this needs root, `ip` and `strace`. One
client writes 2 KB every 50 ms. The run fails if coord loses an acknowledged write, if a member does
not catch up after the repair, or if `coord doctor` does not name a sick member.
"""

import contextlib
import itertools
import json
import os
import random
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import attrs
import click

from benchmarks.cluster.hosts import Hosts, Packet
from benchmarks.cluster.sick_systems import PEER_PORT, Coord, Etcd, System, UnansweredError
from benchmarks.support.coord_cluster import pause

SYSTEMS: dict[str, Callable[[Path, int], System]] = {"coord": Coord, "etcd": Etcd}
PLACES = ("leader", "follower", "two-of-five", "all")
VALUE, WRITE_PAUSE_S = bytes(2_000), 0.05
PATIENCE_S = 60.0
_SYNCS = "fsync,fdatasync,pwritev2"


@attrs.frozen
class Scene:
    """What a fault acts on."""

    system: System
    hosts: Hosts
    sick: tuple[int, ...]

    def pids(self) -> list[int]:
        """Return the processes of the sick members that still run."""
        running = (self.system.processes[host] for host in self.sick)
        return [process.pid for process in running if process.poll() is None]

    def signal(self, number: int) -> None:
        """Send a signal to the sick members."""
        for pid in self.pids():
            os.kill(pid, number)

    def touches(self, packet: Packet) -> bool:
        """Whether a packet is from or for a sick member."""
        return packet.source in self.sick or packet.target in self.sick


# --- faults: each lasts until its generator is resumed -------------------------------------------


def _killed(scene: Scene) -> Iterator[None]:
    scene.signal(signal.SIGKILL)
    yield


def _frozen(scene: Scene) -> Iterator[None]:
    scene.signal(signal.SIGSTOP)
    yield
    scene.signal(signal.SIGCONT)


def _full_disk(scene: Scene) -> Iterator[None]:
    fillers = [scene.system.disks[host] / "filler" for host in scene.sick]
    for filler in fillers:
        with filler.open("wb", buffering=0) as file, contextlib.suppress(OSError):
            while file.write(bytes(2**20)):
                pass
    yield
    for filler in fillers:
        filler.unlink()


def _syncs(scene: Scene, effect: str) -> Iterator[None]:
    command = ["strace", "-f", "-qq", "-o", os.devnull, "-e", f"trace={_SYNCS}"]
    command += ["-e", f"inject={_SYNCS}:{effect}", *(f"--attach={pid}" for pid in scene.pids())]
    with subprocess.Popen(command) as tracer:
        yield
        tracer.terminate()


def _folder_gone(scene: Scene) -> Iterator[None]:
    disks = [scene.system.disks[host] for host in scene.sick]
    for disk in disks:
        (disk / "data").rename(disk / "gone")
    yield
    for disk in disks:
        shutil.rmtree(disk / "data", ignore_errors=True)  # with what coord saved from memory
        (disk / "gone").rename(disk / "data")


def _no_files(scene: Scene) -> Iterator[None]:
    usual = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    for pid in scene.pids():
        used = {int(each.name) for each in Path(f"/proc/{pid}/fd").iterdir()}
        first_free = next(number for number in itertools.count() if number not in used)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (first_free, usual))
    yield
    for pid in scene.pids():
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (usual, usual))


def _dropping(rule: Callable[[Scene, Packet], bool]) -> Callable[[Scene], Iterator[None]]:
    def fault(scene: Scene) -> Iterator[None]:
        scene.hosts.drops = lambda packet: scene.touches(packet) and rule(scene, packet)
        yield
        scene.hosts.drops = lambda _packet: False

    return fault


def _is_outgoing(scene: Scene, packet: Packet) -> bool:
    """Whether a sick member has opened the connection: a firewall closed in one direction."""
    return (packet.source if packet.target_port == PEER_PORT else packet.target) in scene.sick


def _is_to_one(scene: Scene, packet: Packet) -> bool:
    other = max(host for host in scene.system.hosts if host not in scene.sick)
    return other in (packet.source, packet.target)


MACHINE_FAULTS: dict[str, Callable[[Scene], Iterator[None]]] = {
    "killed": _killed,
    "frozen": _frozen,
    "full-disk": _full_disk,
    "slow-disk": lambda scene: _syncs(scene, "delay_enter=1s"),
    "failing-disk": lambda scene: _syncs(scene, "error=EIO"),
    "folder-gone": _folder_gone,
    "no-files": _no_files,
    "cut-off": _dropping(lambda _scene, _packet: True),
    "one-way": _dropping(_is_outgoing),
    "one-link": _dropping(_is_to_one),
}
NETWORK_FAULTS = {  # these are also tried on all links at once
    "loss": _dropping(lambda _scene, _packet: random.random() < 0.2),
    "large-packets": _dropping(lambda _scene, packet: packet.size_bytes > 1_000),
    "flapping": _dropping(lambda _scene, _packet: time.monotonic() % 2 < 1),
}
FAULTS = MACHINE_FAULTS | NETWORK_FAULTS


# --- one trial -----------------------------------------------------------------------------------


@attrs.frozen
class Outcome:
    """What came of one fault in one system."""

    sick: list[int]
    pause_s: float
    """The longest time without an acknowledged write during the fault."""
    writes: int
    elections: int
    """By how much the term grew from the fault until all members had caught up."""
    lost: int
    behind: list[int]
    """The members that did not catch up after the repair."""
    findings: list[str]

    @property
    def unnamed(self) -> list[int]:
        """The sick members that no finding names."""
        named = re.findall(r"\bn(\d)\b", " ".join(self.findings))
        return [host for host in self.sick if str(host) not in named]


def _write(system: System, acknowledged: dict[str, float], ended: threading.Event) -> None:
    for number in itertools.count():
        if ended.wait(WRITE_PAUSE_S):
            return
        with contextlib.suppress(UnansweredError):
            system.put(f"k{number}", VALUE)
            acknowledged[f"k{number}"] = time.monotonic()


def _patiently[T](ask: Callable[..., T], *arguments: object) -> T:
    end_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < end_s:
        with contextlib.suppress(UnansweredError):
            return ask(*arguments)
        pause(0.2)
    raise UnansweredError


def _sick_hosts(system: System, place: str) -> tuple[int, ...]:
    leader = _patiently(system.leader)
    follower = min(host for host in system.hosts if host != leader)
    places = {"leader": (leader,), "follower": (follower,), "two-of-five": (leader, follower)}
    return places.get(place, tuple(system.hosts))


def _trial(folder: Path, name: str, fault: str, place: str, seconds: float) -> Outcome:
    count = 5 if place == "two-of-five" else 3
    hosts, system = Hosts(count), SYSTEMS[name](folder, count)
    for host in system.hosts:
        system.start(host)
    _patiently(system.leader)
    _patiently(system.put, "k", VALUE)
    acknowledged: dict[str, float] = {}
    ended = threading.Event()
    writer = threading.Thread(target=_write, args=(system, acknowledged, ended), daemon=True)
    writer.start()
    pause(2.0)
    scene = Scene(system, hosts, _sick_hosts(system, place))
    term, _ = _patiently(system.standing, scene.sick[0])
    began_s = time.monotonic()
    with contextlib.contextmanager(FAULTS[fault])(scene):
        pause(seconds)
        ended_s = time.monotonic()
        findings = system.findings()
    ended.set()
    writer.join()
    for host in system.hosts:
        if system.processes[host].poll() is not None:
            system.start(host)  # as its service manager or its operator would
    held, terms = {}, [term]
    for host in system.hosts:
        with contextlib.suppress(UnansweredError):
            held[host] = _patiently(system.keys, host)
            terms.append(_patiently(system.standing, host)[0])
    times_s = [each for each in acknowledged.values() if began_s < each < ended_s]
    return Outcome(
        sick=sorted(scene.sick),
        pause_s=max(b - a for a, b in itertools.pairwise([began_s, *times_s, ended_s])),
        writes=len(times_s),
        elections=max(terms) - term,
        lost=max((len(acknowledged.keys() - keys) for keys in held.values()), default=0),
        behind=[host for host in system.hosts if host not in held],
        findings=findings,
    )


def _isolated_trial(name: str, fault: str, place: str, seconds: float) -> Outcome:
    """Run a trial as the first process of new namespaces: everything in them ends with it."""
    with tempfile.TemporaryDirectory(prefix="coord-bench-") as folder:
        command = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
        command += [sys.executable, "-m", "benchmarks.cluster.sick_machines", fault, "--at", place]
        command += ["--system", name, "--seconds", str(seconds), "--inside", folder]
        return Outcome(**json.loads(subprocess.check_output(command)))


# --- the table -----------------------------------------------------------------------------------


def _figures(outcome: Outcome) -> str:
    return f"{outcome.pause_s:.1f} s | {outcome.writes} | {outcome.elections} | {outcome.lost}"


def _failures(name: str, place: str, outcome: Outcome) -> Iterator[str]:
    if outcome.lost:
        yield f"{name} lost acknowledged writes"
    for host in outcome.behind:
        yield f"n{host} of {name} did not catch up"
    if name == "coord" and outcome.unnamed and (place != "all" or not outcome.findings):
        yield f"coord doctor did not name n{outcome.unnamed[0]}"


@click.command(help=__doc__.partition("\n")[0])
@click.argument("faults", nargs=-1, type=click.Choice(list(FAULTS)))
@click.option("--at", "places", multiple=True, type=click.Choice(PLACES), default=PLACES)
@click.option("--system", "names", multiple=True, type=click.Choice(list(SYSTEMS)))
@click.option("--seconds", type=float, default=10.0, help="How long a fault is measured.")
@click.option("--at-once", type=click.IntRange(1), default=2, help="Trials at the same time.")
@click.option("--inside", type=click.Path(path_type=Path), hidden=True)
def main(
    faults: tuple[str, ...], places: tuple[str, ...], names: tuple[str, ...], seconds: float,
    at_once: int, inside: Path | None,
) -> None:  # fmt: skip
    """Print a row for each fault and place, and on standard error the findings of doctor."""
    if inside is not None:
        # The first process of a namespace gets only the signals that it handles.
        signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))
        outcome = _trial(inside, names[0], faults[0], places[0], seconds)
        click.echo(json.dumps(attrs.asdict(outcome)))
        return
    if os.geteuid() != 0 or not all(map(shutil.which, ("unshare", "ip", "strace"))):
        raise click.ClickException("this needs root, and apt-get install iproute2 strace")
    names = names or (("coord", "etcd") if shutil.which("etcd") else ("coord",))
    rows = [
        (fault, place)
        for fault in faults or FAULTS
        for place in places
        if place != "all" or fault in NETWORK_FAULTS
    ]
    heads = " | ".join(f"{name}: pause | writes | elections | lost" for name in names)
    click.echo(f"| fault | at | {heads} |\n|{'---|' * (2 + 4 * len(names))}")
    has_failed = False
    with ThreadPoolExecutor(at_once) as pool:
        trials = {
            row: {name: pool.submit(_isolated_trial, name, *row, seconds) for name in names}
            for row in rows
        }
        for (fault, place), futures in trials.items():
            try:
                outcomes = {name: future.result() for name, future in futures.items()}
            except subprocess.CalledProcessError:
                click.echo(f"FAILED: the trial of {fault} at {place} itself", err=True)
                has_failed = True
                continue
            click.echo(f"| {fault} | {place} | {' | '.join(map(_figures, outcomes.values()))} |")
            for name, outcome in outcomes.items():
                failures = [f"FAILED: {text}" for text in _failures(name, place, outcome)]
                has_failed |= name == "coord" and bool(failures)
                for line in (*outcome.findings, *failures):
                    click.echo(f"    {line}", err=True)
    raise SystemExit(has_failed)


if __name__ == "__main__":
    main()
