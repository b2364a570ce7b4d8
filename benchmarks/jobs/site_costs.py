"""The CPU time of some loads on a real member and worker, in turns with other releases (Linux).

    python benchmarks/jobs/site_costs.py [--python OTHER_PYTHON] [--rounds 5] [LOAD ...]

Each Python has its own member, and a worker with eight processes. A figure is the CPU time of all
these and of the caller. Its ratio to the first Python is the median of the rounds' ratios.
"""

# ruff: noqa: T201

import argparse
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from statistics import median
from typing import Any

APP = "site_costs_app"
TIMEOUT_S = 300
CHILD_S = 0.01
Costs = dict[str, float]
"""Milliseconds of CPU time, by the role of the process."""


def find_free_endpoint() -> str:
    """Return an address on the loopback interface that nobody listens on."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"tcp://127.0.0.1:{probe.getsockname()[1]}"


def iter_descendants(pid: int) -> Iterator[int]:
    """Yield the processes below one."""
    for path in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # it has just ended
            for child in map(int, path.read_text().split()):
                yield child
                yield from iter_descendants(child)


class Site(ExitStack):
    """A member and a worker of this Python, and the loads that can be put on them."""

    def __init__(self) -> None:
        super().__init__()
        folder = self.enter_context(tempfile.TemporaryDirectory(prefix="coord-bench-"))
        self._log = self.enter_context((Path(folder) / "log").open("w"))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        endpoint = os.environ["COORD_ENDPOINTS"] = find_free_endpoint()
        peer = find_free_endpoint()
        self.start(
            "member",
            f"serve --name n1 --data-dir {folder}/data --affinity none --listen-peer {peer}"
            f" --listen-client {endpoint} --initial-cluster n1={peer}",
        )
        self.callback(self.stop, "member")
        self.jobs = import_module(APP)
        self.callback(self.jobs.app.close)
        self.callback(self.stop, "worker")
        self.start_worker()
        self.run_children("parent", 1)  # the steward runs by then

    def start(self, role: str, command: str) -> None:
        """Start a command of coord."""
        arguments = [sys.executable, "-m", "coord", *command.split()]
        self._processes[role] = subprocess.Popen(arguments, stdout=self._log, stderr=self._log)

    def stop(self, role: str) -> None:
        """Stop a process, and wait for its end."""
        process = self._processes.pop(role)
        process.terminate()
        process.wait()

    def measure(self, work: Callable[[], int]) -> Costs:
        """Return the costs of one unit of some work, which returns its number of units."""
        before = self._read_cpu_s()
        units = work()
        costs: defaultdict[str, float] = defaultdict(float)
        for (role, pid), used_s in self._read_cpu_s().items():
            costs[role] += (used_s - before.get((role, pid), 0)) * 1000 / units
        return {"all": sum(costs.values()), **costs}

    def _read_cpu_s(self) -> dict[tuple[str, int], float]:
        processes = [("caller", os.getpid())]
        for role, process in self._processes.items():
            processes.append((role, process.pid))
            processes += (("children", pid) for pid in iter_descendants(process.pid))
        used_s = {}
        for role, pid in processes:
            with suppress(OSError):  # it has just ended
                used_s[role, pid] = time.clock_gettime((~pid << 3) | 2)  # that process's CPU clock
        return used_s

    def start_worker(self) -> int:
        """Start a worker, and wait for its first result."""
        self.start("worker", f"worker start -A {APP}:app -c 8 --processes 8 --ttl 60")
        self.jobs.empty.enqueue(0).result(timeout=TIMEOUT_S)
        return 1

    def run_backlog(self, name: str, count: int) -> int:
        """Enqueue jobs in bulk, and wait for their results."""
        app = self.jobs.app
        handles = app.enqueue_many(map(getattr(self.jobs, name).call, range(count)))
        handles[-1].result(timeout=TIMEOUT_S)  # so that the caller does not follow each outcome
        results = Counter(each.result() for each in app.results(handles, timeout=TIMEOUT_S))
        assert results == Counter(range(count))
        return count

    def enqueue_singly(self, count: int) -> int:
        """Enqueue one job after another; they are not due."""
        for number in range(count):
            self.jobs.empty.options(delay="1h").enqueue(number)
        return count

    def run_children(self, name: str, count: int, seconds: float = CHILD_S) -> int:
        """Run a durable function that waits for one child after another."""
        handle = getattr(self.jobs, name).enqueue(count, seconds)
        assert handle.result(timeout=TIMEOUT_S) == sum(range(count))
        return count

    def run_children_in_kit(self, name: str, count: int) -> int:
        """Do the same in the test kit."""
        with import_module("coord.workers").Kit(self.jobs.app):
            return self.run_children(name, count, 0)


def measure_start(site: Site) -> Costs:
    """Return the costs of a new worker until its first result."""
    site.stop("worker")
    return site.measure(site.start_worker)


def load(method: Callable[..., int], *args: object) -> Callable[[Site], Costs]:
    """Return a function that measures a method of the site."""
    return lambda site: site.measure(partial(method, site, *args))


LOADS = {
    "one-attempt": load(Site.run_backlog, "once", 1_000),
    "bulk": load(Site.run_backlog, "empty", 10_000),
    "enqueue": load(Site.enqueue_singly, 500),
    "children-30": load(Site.run_children, "parent", 30),
    "children-300": load(Site.run_children, "parent", 300),
    "async-children-30": load(Site.run_children, "async_parent", 30),
    "async-children-300": load(Site.run_children, "async_parent", 300),
    "kit-children-30": load(Site.run_children_in_kit, "parent", 30),
    "kit-children-300": load(Site.run_children_in_kit, "parent", 300),
    "start": measure_start,
}


def serve() -> None:
    """Measure the load that each line of input names, and print its costs."""
    with Site() as site:
        site.run_backlog("empty", 1_000)  # starts all children
        print(flush=True)
        for line in sys.stdin:
            print(json.dumps(LOADS[line.strip()](site)), flush=True)


def compare(pythons: list[str], names: list[str], rounds: int) -> None:
    """Print the median milliseconds of each job, child, enqueue or start."""
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    start = partial(subprocess.Popen, cwd=Path(__file__).parent, **pipes)
    with ExitStack() as stack:
        sites: list[Any] = [
            stack.enter_context(start([python, Path(__file__).name, "--serve"]))
            for python in pythons
        ]
        for site in sites:
            stack.callback(site.stdin.close)
            site.stdout.readline()
        for name in names:
            samples: list[list[Costs]] = [[] for _ in sites]
            for site, own in list(zip(sites, samples, strict=True)) * rounds:
                site.stdin.write(f"{name}\n".encode())
                own.append(json.loads(site.stdout.readline()))
            for python, own in zip(pythons, samples, strict=True):
                ratio = median(a["all"] / b["all"] for a, b in zip(own, samples[0], strict=True))
                parts = (f"{role} {median(each[role] for each in own):.3f}" for role in own[0])
                print(f"{name:19} ratio {ratio:.2f}  ms: {'  '.join(parts)}  {python}", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("loads", nargs="*", help=", ".join(LOADS))
    parser.add_argument("--python", action="append", default=[], type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--serve", action="store_true", help="a load for each line of input")
    options = parser.parse_args()
    if unknown := set(options.loads) - LOADS.keys():
        parser.error(f"no such load: {', '.join(sorted(unknown))}")
    if options.serve:
        serve()
    else:
        compare([*options.python, sys.executable], options.loads or list(LOADS), options.rounds)
