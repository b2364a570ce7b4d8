"""What one store and one worker with four slots cost to start and to leave idle, beside Celery.

coord has `coord up`, and Celery a Redis that syncs each write. The systems start in turns, and are
idle at the same time. The exit code is 1 if coord misses a floor. Linux only. PARTS are:

\b
import   imports the library and declares a job
command  `coord job list`, and a Celery command that also sends one request
start    from the start of a worker until it runs a job that was waiting, and until it is at rest
dev      from the start of `coord dev` until its first job has run, and a reload
idle     after 200 jobs
"""

import os
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import click
import psutil

from benchmarks.jobs.compare_jobs import lacks
from benchmarks.jobs.job_systems.redis_broker import RedisBroker
from benchmarks.releases.compare_checkouts import FOLDER
from benchmarks.support.coord_cluster import pause
from coord.testing.local_cluster import free_base_port

PARTS = ("import", "command", "start", "dev", "idle")
JOBS = 200
SETTLE_S = 12.0  # after the jobs, for what a worker writes about them
PATIENCE_S = 60.0
STEP_S = 0.5
AT_REST_MS = 15  # of CPU time in one step
IMPORT_MS, MODULES = "import: CPU time, ms", "import: modules"
START_MS, START_CPU_MS = "first job: after ms", "first job: CPU time, ms"
IDLE_MS, WAKES, WRITTEN = "idle: CPU time, ms/s", "idle: wake-ups/s", "idle: written, KB/s"
COMMAND_MS = "command: CPU time, ms"
SETTLED_MS = "whole start: CPU time, ms"
MEMORY = "worker: memory, MiB"
DEV_MS = "dev: first job after ms"
DEV_CPU_MS = "dev: first job, CPU time, ms"
RELOAD_MS = "dev: reload, CPU time, ms"
MOST_BESIDE_CELERY = {IMPORT_MS: 1.15, COMMAND_MS: 0.7, START_CPU_MS: 0.82, IDLE_MS: 1.55}
WRITTEN_KB_S_MAX = 4.0

_BODY = """
def note(number: int) -> None:
    with open("ran", "a") as file:
        file.write(".")
"""
_ON_COORD = f"from coord.workers import App\napp = App()\n@app.job{_BODY}send = note.enqueue"
_ON_CELERY = f"""import os
from celery import Celery
app = Celery(broker=os.environ["REDIS"], backend=os.environ["REDIS"])
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
@app.task{_BODY}send = note.delay"""

Figures = dict[str, float]


class Site:
    """The application, store and worker of one system, in a folder of their own."""

    def __init__(self, python: Path, folder: Path, system: str, members: int = 1) -> None:
        self._members = members
        self._python, self._folder = python, folder
        self._is_celery, self._flags = system == "celery", "--preload" * (system == "preload")
        self._environment = {key: text for key, text in os.environ.items() if key[:6] != "COORD_"}
        self._environment.pop("PYTHONPATH", None)  # another Python would import this coord
        self._environment["REDIS"] = "redis://"
        self._environment["COORD_HOME"] = str(folder / "home")
        self._environment.pop("PYTHONDONTWRITEBYTECODE", None)
        self._pids: list[int] = []
        self._ran, self._sent = folder / "ran", 0
        self._ran.touch()
        (folder / "shop.py").write_text(_ON_CELERY if self._is_celery else _ON_COORD)

    def importing(self) -> Figures:
        """Import the application in a new process."""
        before_s = _ended_children_s()
        modules = int(self._run("import sys, shop; print(len(sys.modules))"))
        return {IMPORT_MS: 1000 * (_ended_children_s() - before_s), MODULES: modules}

    def command(self) -> Figures:
        """Run a command that sends one small request to the store."""
        command = "celery -A shop purge -f -Q none" if self._is_celery else "coord job list"
        before_s = _ended_children_s()
        self._output("-m", *command.split())
        return {COMMAND_MS: 1000 * (_ended_children_s() - before_s)}

    def dev(self) -> Figures:
        """Run `coord dev` with a waiting job and a stopped store, and then edit the application."""
        self.send(1)
        self._output("-m", "coord", "embedded", "stop")
        began_s = time.monotonic()
        with self._process("coord dev -A shop -c 4 --listen 127.0.0.1:0") as pid:
            self.wait_for_jobs()
            figures = {DEV_MS: 1000 * (time.monotonic() - began_s), DEV_CPU_MS: _used(pid)[IDLE_MS]}
            before_ms = cpu_ms_at_rest(pid)
            imports = self._folder / "imports"
            imports.write_text("")
            source = self._folder / "shop.py"
            source.write_text(f"{_ON_COORD}\nwith open('imports', 'a') as file: file.write('.')")
            self._wait_for_size(imports, 4)
            return figures | {RELOAD_MS: cpu_ms_at_rest(pid) - before_ms}

    @contextmanager
    def operator_tools(self) -> Iterator[None]:
        """Run the console and the alerts, whose receiver is a socket that never answers."""
        with (
            socket.create_server(("127.0.0.1", 0)) as sink,
            self._process("coord console --listen 127.0.0.1:0") as console,
            self._process(f"coord alerts --to json://127.0.0.1:{sink.getsockname()[1]}") as alerts,
        ):
            self._pids += [console, alerts]
            cpu_ms_at_rest(alerts)
            yield

    @contextmanager
    def store(self) -> Iterator[None]:
        """Run the store."""
        port = free_base_port(self._members)
        with ExitStack() as stack:
            if self._is_celery:
                redis = RedisBroker(is_durable=True, port=port + 12)
                stack.callback(redis.stop)
                redis.start(self._folder)
                self._environment["REDIS"] = f"redis://127.0.0.1:{port + 12}"
                self._pids = [redis.pid]
            else:
                self._environment["COORD_ENDPOINTS"] = f"tcp://127.0.0.1:{port + 12}"
                command = f"coord up --nodes {self._members} --data-dir data --base-port {port}"
                self._pids = [stack.enter_context(self._process(command))]
            yield

    @contextmanager
    def worker(self) -> Iterator[Figures]:
        """Run a worker, and yield what it took until its first job."""
        command = f"coord.cli worker start -A shop -c 4 {self._flags}"
        if self._is_celery:
            command = "celery -A shop worker -c 4 --without-gossip --without-mingle"
        self.send(1)
        began_s = time.monotonic()
        with self._process(command) as pid:
            self.wait_for_jobs()
            took_ms = 1000 * (time.monotonic() - began_s)
            self._pids[1:] = [pid]
            yield {
                START_MS: took_ms,
                START_CPU_MS: _used(pid)[IDLE_MS],
                SETTLED_MS: cpu_ms_at_rest(pid),
                MEMORY: anonymous_mib(pid),
            }

    def send(self, count: int) -> None:
        """Enqueue jobs from a process that ends then."""
        self._run(f"import shop\nfor number in range({count}): shop.send(number)")
        self._sent += count

    def wait_for_jobs(self) -> None:
        """Wait until as many jobs have run as were enqueued."""
        self._wait_for_size(self._ran, self._sent)

    def _wait_for_size(self, file: Path, size_bytes: int) -> None:
        end_s = time.monotonic() + PATIENCE_S
        while file.stat().st_size < size_bytes:
            if time.monotonic() > end_s:
                said = (self._folder / "log").read_text()[-1000:]
                raise click.ClickException(f"the worker has not written to {file.name}: {said}")
            pause(0.005)

    def used(self) -> Figures:
        """Return what the store and the worker have used so far."""
        return _used(*self._pids)

    def _run(self, program: str) -> bytes:
        return self._output("-c", program)

    def _output(self, *arguments: str) -> bytes:
        command = [str(self._python), *arguments]
        return subprocess.check_output(command, cwd=self._folder, env=self._environment)

    @contextmanager
    def _process(self, command: str) -> Iterator[int]:
        words = [str(self._python), "-m", *command.split()]
        with (
            (self._folder / "log").open("ab") as log,
            subprocess.Popen(
                words, cwd=self._folder, env=self._environment, stdout=log, stderr=log
            ) as process,
        ):
            try:
                yield process.pid
            finally:
                process.terminate()


def cpu_ms_so_far(pid: int) -> float:
    """Return the CPU time of a process and its descendants."""
    return _used(pid)[IDLE_MS]


def cpu_ms_at_rest(pid: int) -> float:
    """Wait until a process and its descendants are idle, and return their CPU time."""
    used_ms = _used(pid)[IDLE_MS]
    while True:
        before_ms = used_ms
        pause(STEP_S)
        used_ms = _used(pid)[IDLE_MS]
        if used_ms - before_ms <= AT_REST_MS:
            return used_ms


def anonymous_mib(pid: int) -> float:
    """Return the proportional share of anonymous memory of a process and its descendants."""
    pids = [pid, *(child.pid for child in psutil.Process(pid).children(recursive=True))]
    summaries = (Path(f"/proc/{each}/smaps_rollup").read_text().split() for each in pids)
    return sum(int(words[words.index("Pss_Anon:") + 1]) for words in summaries) / 1024


def _ended_children_s() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def _used(*pids: int) -> Figures:
    """Sum up what these processes and their descendants have used, in the units of `idle`."""
    used = dict.fromkeys((IDLE_MS, WAKES, WRITTEN), 0.0)
    for first in map(psutil.Process, pids):
        for process in (first, *first.children(recursive=True)):
            with suppress(psutil.NoSuchProcess, FileNotFoundError, ProcessLookupError):
                used[IDLE_MS] += 1000 * sum(process.cpu_times()[2:4])  # of its ended children
                used[WRITTEN] += process.io_counters().write_bytes / 1000
                for thread in Path(f"/proc/{process.pid}/task").iterdir():
                    # Exact to a nanosecond, while `cpu_times` counts in steps of 10 ms.
                    used[IDLE_MS] += int((thread / "schedstat").read_text().split()[0]) / 1e6
                    status = (thread / "status").read_text().split()
                    used[WAKES] += int(status[status.index("voluntary_ctxt_switches:") + 1])
    return used


def measure(
    sites: dict[str, Site], parts: tuple[str, ...], rounds: int, seconds: float, tools: bool
) -> Iterator[tuple[str, Figures]]:
    """Yield a system with some figures, for each round of each part."""
    turns = [each for turn in range(rounds) for each in list(sites.items())[:: (-1) ** turn]]
    for site in sites.values():
        site.importing()  # compiles the modules
    if "import" in parts:
        yield from ((name, site.importing()) for name, site in turns)
    if "dev" in parts:  # before the sites get the address of a cluster
        yield from ((name, site.dev()) for name, site in turns if name in ("coord", "other"))
    with ExitStack() as stack:
        for site in sites.values() if {"command", "start", "idle"} & set(parts) else ():
            stack.enter_context(site.store())
        if "command" in parts:
            yield from ((name, site.command()) for name, site in turns)
        for name, site in turns if "start" in parts else ():
            with site.worker() as figures:
                yield name, figures
        if "idle" in parts:
            for name, site in sites.items():
                stack.enter_context(site.worker())
                if tools and name != "celery":
                    stack.enter_context(site.operator_tools())
                site.send(JOBS)
                site.wait_for_jobs()
            pause(SETTLE_S)
            for _ in range(rounds):
                yield from _idle(sites, seconds)


def _idle(sites: dict[str, Site], seconds: float) -> Iterator[tuple[str, Figures]]:
    before = {name: (time.monotonic(), site.used()) for name, site in sites.items()}
    pause(seconds)
    for name, (began_s, was) in before.items():
        took_s, now = time.monotonic() - began_s, sites[name].used()
        yield name, {figure: (now[figure] - was[figure]) / took_s for figure in now}


def report(found: dict[str, dict[str, list[float]]], *, has_floors: bool) -> bool:
    """Print the medians with their ranges, and return whether coord keeps its floors."""
    is_kept = True
    for figure, by_system in found.items():
        medians = {system: statistics.median(values) for system, values in by_system.items()}
        for system, values in by_system.items():
            spread = f"{min(values):.1f} to {max(values):.1f}"
            line = f"{figure:31}{system:8}{medians[system]:9.1f}  ({spread})"
            if system != "celery" and medians.get("celery"):
                line += f"  {medians[system] / medians['celery']:.2f} times Celery"
            if system == "coord" and medians.get("other"):
                line += f"  {medians[system] / medians['other']:.2f} times the other"
            click.echo(line)
        most = WRITTEN_KB_S_MAX if figure == WRITTEN else None
        if figure in MOST_BESIDE_CELERY and "celery" in medians:
            most = MOST_BESIDE_CELERY[figure] * medians["celery"]
        if has_floors and most is not None and medians["coord"] > most:
            click.echo(f"{figure}: NOT MET, at most {most:.1f}")
            is_kept = False
    return is_kept


@click.command(help=__doc__)
@click.argument("parts", nargs=-1, type=click.Choice(PARTS), metavar="[PARTS]...")
@click.option("--rounds", type=click.IntRange(1), default=5, help="Runs of each system.")
@click.option("--seconds", type=click.FloatRange(0.01), default=10.0, help="Of an idle round.")
@click.option("--other", type=FOLDER, help="Also run this checkout of coord, which has a .venv.")
@click.option("--preload", is_flag=True, help="Also run a worker with this option.")
@click.option("--members", type=click.IntRange(1), default=1, help="More than one has no floors.")
@click.option("--tools", is_flag=True, help="Add an idle console and alerts. This has no floors.")
def main(
    *,
    parts: tuple[str, ...],
    rounds: int,
    seconds: float,
    other: Path | None,
    preload: bool,
    members: int,
    tools: bool,
) -> None:
    pythons = dict.fromkeys(["coord", "preload"] if preload else ["coord"], Path(sys.executable))
    if other:
        pythons["other"] = other / ".venv/bin/python"
    if lacking := lacks("celery"):
        click.echo(f"celery is skipped: this machine has no {lacking}", err=True)
    else:
        pythons["celery"] = Path(sys.executable)
    found: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory(prefix="coord-site-") as folder:
        sites = {
            name: Site(python, Path(tempfile.mkdtemp(dir=folder)), name, members)
            for name, python in pythons.items()
        }
        for system, figures in measure(sites, parts or PARTS, rounds, seconds, tools):
            for figure, value in figures.items():
                found[figure][system].append(value)
    click.echo(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}, medians and ranges")
    sys.exit(0 if report(found, has_floors=members == 1 and not tools) else 1)


if __name__ == "__main__":
    main()
