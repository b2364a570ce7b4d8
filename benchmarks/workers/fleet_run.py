"""One run of `benchmarks.workers.fleet`: SYSTEM BASE_PORT SECONDS, with the load in FLEET_LOAD.

It runs in an empty folder, under the Python of the checkout to measure, and prints its figures as
JSON. This process is the producer.
"""

import asyncio
import fcntl
import json
import logging
import math
import multiprocessing
import os
import random
import re
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from importlib import import_module
from pathlib import Path

import attrs
import click
import psutil

import coord
from benchmarks.jobs.job_systems.redis_broker import RedisBroker
from benchmarks.support.coord_cluster import pause
from benchmarks.support.slow_link import Link, relay
from benchmarks.workers.fleet_systems.job import BEGUN, ENDED, GATE, LOAD, Call
from benchmarks.workers.fleet_systems.loads import BACKLOG_PER_S, JOBS_PER_S, Figures

PATIENCE_S = 90.0  # for the next job to begin or end
PRODUCER_THREADS = 16  # so that a slow enqueue does not put off the next arrival
WARM_SHARE = 0.15  # of the stream's length; its jobs are not counted
STARTING_MAX = 2  # workers at a time, or a large fleet would choke the machine
PEER, CLIENT, RELAY = 1, 2, 3  # the last digit of a server's ports
_SLEEPS = re.compile(r"(?m)^voluntary_ctxt_switches:\s*(\d+)")


class Run:
    """The processes of one system under one load."""

    def __init__(self, system: str, base_port: int) -> None:
        self._system = system
        servers = LOAD.members if system == "coord" else 1
        self._ports = [base_port + 10 * (1 + number) for number in range(servers)]
        self._entry = RELAY if LOAD.round_trip_ms else CLIENT
        self._link = multiprocessing.RawValue(Link, math.inf, 0.0)
        self._relay_pid: int | None = None
        self._started: dict[str, subprocess.Popen[bytes]] = {}
        self._draw = random.Random(1)
        self._producers = ThreadPoolExecutor(PRODUCER_THREADS)

    def start(self) -> None:
        """Start everything, and use each slot and each queue once, still without the delay."""
        if LOAD.round_trip_ms:
            self._start_relay()
        self._writes = self._start_members() if self._system == "coord" else self._start_redis()
        side = import_module(f"benchmarks.workers.fleet_systems.on_{self._system}")
        side.prepare()
        self._send: Callable[[list[Call]], None] = side.send
        with _closed_gate():
            for number in range(LOAD.workers):
                self._spawn(f"w{number}", side.worker_command(f"w{number}"))
                self._occupy(LOAD.slots)
                self._wait_for(BEGUN, (number + 2 - STARTING_MAX) * LOAD.slots)
            self._take(BEGUN, LOAD.workers * LOAD.slots)
        self._take(ENDED, LOAD.workers * LOAD.slots)
        self._send([Call(queue, at, 0, 0) for at, queue in enumerate(LOAD.queue_names)])
        self._take(ENDED, LOAD.queues)
        self._link.delay_ms = LOAD.round_trip_ms / 2

    def fill_slots(self) -> list[str]:
        """Give each slot a job that lasts until all have begun, and return their lines."""
        count = LOAD.workers * LOAD.slots
        with _closed_gate():
            self._occupy(count)
            self._take(BEGUN, count)
        return self._take(ENDED, count)

    def _occupy(self, slots: int) -> None:
        now_s = time.monotonic()
        self._send([Call(LOAD.queue_names[0], self._tenant(), now_s, None) for _ in range(slots)])

    def _tenant(self) -> int:
        return self._draw.randrange(LOAD.tenants or 1)

    def stream(self, seconds: float) -> list[str]:
        """Enqueue jobs at random moments, and return their lines once all have ended."""
        sent, due_s = [], time.monotonic()
        for _ in range(math.ceil(seconds * JOBS_PER_S / LOAD.burst)):
            due_s += self._draw.expovariate(JOBS_PER_S / LOAD.burst)
            pause(max(0, due_s - time.monotonic()))
            sent.append(self._producers.submit(self._send, self._calls(LOAD.burst)))
        for each in sent:
            each.result()
        return self._take(ENDED, len(sent) * LOAD.burst)

    def backlog(self, seconds: float) -> list[str]:
        """Enqueue many jobs at once, and return their lines once all have ended."""
        count = math.ceil(seconds * BACKLOG_PER_S)
        self._send(self._calls(count))
        return self._take(ENDED, count)

    def _calls(self, count: int) -> list[Call]:
        queues, now_s = LOAD.queue_names, time.monotonic()
        texts = [os.urandom(LOAD.argument_bytes // 2).hex() for _ in range(count)]
        return [
            Call(self._draw.choice(queues), self._tenant(), now_s, LOAD.job_s, text)
            for text in texts
        ]

    def measure(self, load: Callable[[], list[str]]) -> Figures:
        """Return the figures of the jobs of `load`."""
        self._settle()
        writes, began_s, machine_s = self._writes(), time.monotonic(), _machine_s()
        wakeups, others_s, own_s = self._wakeups(), self._others_s(), time.process_time()
        lines = [line.split() for line in load()]
        self._settle()
        cpu_s = time.process_time() - own_s + self._others_s() - others_s
        wakeups = self._wakeups() - wakeups
        foreign_cores = max(0, _machine_s() - machine_s - cpu_s) / (time.monotonic() - began_s)
        waits_ms = sorted(1000 * float(wait_s) for wait_s, _ in lines)
        by_worker, count = Counter(worker for _, worker in lines), len(lines)
        return Figures(
            p50_ms=waits_ms[count // 2],
            p95_ms=waits_ms[count * 95 // 100],
            longest_ms=waits_ms[-1],
            cpu_ms=1000 * cpu_s / count,
            wakeups=wakeups / count,
            writes=(self._writes() - writes) / count,
            workers_used=len(by_worker),
            busiest_share=max(by_worker.values()) / count,
            foreign_cores=foreign_cores,
        )

    def _settle(self) -> None:
        """Let the workers store their last results and become idle."""
        pause(0.2 + 8 * LOAD.round_trip_ms / 1000)

    def _others_s(self) -> float:
        used_s = 0.0
        for process in psutil.Process().children(recursive=True):
            with suppress(psutil.NoSuchProcess):  # then its parent has its time
                used_s += sum(process.cpu_times()[:4]) if process.pid != self._relay_pid else 0
        return used_s

    def _wakeups(self) -> int:
        count, own = 0, psutil.Process()
        for pid in {each.pid for each in (own, *own.children(recursive=True))} - {self._relay_pid}:
            with suppress(FileNotFoundError, ProcessLookupError):
                for thread in Path(f"/proc/{pid}/task").glob("*/status"):
                    count += sum(map(int, _SLEEPS.findall(thread.read_text())))
        return count

    def _take(self, path: Path, count: int) -> list[str]:
        """Wait until jobs have written so many lines, and remove the file."""
        self._wait_for(path, count)
        lines = path.read_text().splitlines()
        if len(lines) > count:
            raise click.ClickException(f"{count} jobs have {path} {len(lines)} times")
        path.unlink()
        return lines

    def _wait_for(self, path: Path, count: int) -> None:
        path.touch()
        seen, end_s = 0, time.monotonic() + PATIENCE_S
        while (found := path.read_bytes().count(b"\n")) < count:
            for name, process in self._started.items():
                if process.poll() is not None:
                    said = Path(f"{name}.log").read_text()[-500:].strip()
                    raise click.ClickException(f"{name} has ended: {said}")
            if found > seen:
                seen, end_s = found, time.monotonic() + PATIENCE_S
            elif time.monotonic() > end_s:
                raise click.ClickException(f"only {found} of {count} jobs have {path}")
            pause(0.1)

    def _spawn(self, name: str, command: list[str]) -> None:
        with Path(f"{name}.log").open("wb") as log:
            self._started[name] = subprocess.Popen(
                [sys.executable, "-m", *command],
                env=os.environ | {"FLEET_WORKER": name},
                stdout=log,
                stderr=log,
            )

    def _start_relay(self) -> None:
        listeners = {
            port + CLIENT: socket.create_server(("127.0.0.1", port + RELAY), backlog=1024)
            for port in self._ports
        }
        fork = multiprocessing.get_context("fork")
        process = fork.Process(target=lambda: asyncio.run(_relay_all(self._link, listeners)))
        process.start()
        self._relay_pid = process.pid

    def _start_members(self) -> Callable[[], int]:
        def at(port: int) -> str:
            return f"tcp://127.0.0.1:{port}"

        cluster = ",".join(f"n{port}={at(port + PEER)}" for port in self._ports)
        for port in self._ports:
            command = ["coord.cli", "serve", "--name", f"n{port}", "--data-dir", f"n{port}"]
            command += ["--listen-peer", at(port + PEER), "--listen-client", at(port + CLIENT)]
            command += ["--advertise-client", at(port + self._entry), "--affinity", LOAD.affinity]
            self._spawn(f"n{port}", [*command, "--initial-cluster", cluster])
        os.environ["COORD_ENDPOINTS"] = ",".join(at(port + self._entry) for port in self._ports)
        with coord.connect(timeout=PATIENCE_S) as client:
            client.put("fleet")

        def revision() -> int:
            with coord.connect(timeout=PATIENCE_S) as client:
                return client.get("fleet").revision

        return revision

    def _start_redis(self) -> Callable[[], int]:
        RedisBroker(is_durable=True, port=self._ports[0] + CLIENT).start(Path.cwd())
        os.environ["FLEET_REDIS"] = f"redis://127.0.0.1:{self._ports[0] + self._entry}/0"
        return lambda: sum(_redis_writes(log.read_bytes()) for log in Path().rglob("*.aof"))


def _machine_s() -> float:
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system)


def _redis_writes(log: bytes) -> int:
    """Count the commands in a log of Redis; a transaction or a script counts as one."""
    single = re.sub(rb"(?s)\r\nMULTI\r\n.*?\r\nEXEC\r\n", b"\r\n", log)
    return len(re.findall(rb"\*\d+\r\n\$", single))


async def _relay_all(link: Link, listeners: dict[int, socket.socket]) -> None:
    async def accept(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await relay(link, port, reader, writer)

    logging.getLogger("asyncio").setLevel(logging.ERROR)  # delayed packets for closed connections
    for port, listener in listeners.items():
        await asyncio.start_server(partial(accept, port), sock=listener)
    await asyncio.Event().wait()


@contextmanager
def _closed_gate() -> Iterator[None]:
    with GATE.open("w") as gate:
        fcntl.flock(gate, fcntl.LOCK_EX)
        yield


@contextmanager
def _killing_descendants() -> Iterator[None]:
    """Their data is thrown away, and an orderly end of a large fleet takes long."""
    try:
        yield
    finally:
        descendants = psutil.Process().children(recursive=True)
        for process in descendants:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        psutil.wait_procs(psutil.Process().children())


@click.command(help=__doc__)
@click.argument("system")
@click.argument("base_port", type=int)
@click.argument("seconds", type=float)
def main(system: str, base_port: int, seconds: float) -> None:
    with _killing_descendants():
        run = Run(system, base_port)
        run.start()
        if LOAD.only_wakes:
            figures = run.measure(run.fill_slots)
        else:
            load = run.backlog if LOAD.is_backlog else run.stream
            load(WARM_SHARE * seconds)
            figures = run.measure(partial(load, seconds))
        click.echo(json.dumps(attrs.asdict(figures)))


if __name__ == "__main__":
    main()
