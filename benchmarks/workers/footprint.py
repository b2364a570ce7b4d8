"""The memory of a small site with its store, compared with DBOS and Celery (Linux).

Memory is the PSS of all processes: idle after 200 jobs, and at its peak while the worker starts.
A system that is not installed is skipped. The exit code is 1 if coord misses a floor. SITES are:

\b
async   FastAPI, an async durable function, an outbox and a declared limit; eight slots
mixed   the same with one plain function; then a burst of eight plain jobs, and a wait until
        their children have ended, which takes five and a half minutes and at most ten
plain   plain jobs and two slots, without a web server
django  Django tasks and two slots, started as in the guide, without a web server
"""

import importlib.util
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import click
import psutil

from benchmarks.jobs.compare_jobs import lacks
from benchmarks.jobs.job_systems.redis_broker import RedisBroker
from benchmarks.support.coord_cluster import pause
from benchmarks.workers.footprint_apps import BURST_PROGRAM, FILES
from coord.testing.local_cluster import free_base_port, stop
from tests import databases

SITES = {
    "async": ("coord", "dbos"),
    "mixed": ("coord",),
    "plain": ("coord", "celery"),
    "django": ("coord", "celery"),
}
JOBS = 200
SLOTS = 8
SETTLE_S = 2.0
SAMPLE_S = 0.02
PATIENCE_S = 120.0
QUIET_S_MAX = 600.0
IDLE = "idle, MiB"
STORE = "of which the store, MiB"
PEAK = "peak of the start, MiB"
BURST = "burst has begun after, ms"
AFTER_BURST = "after the burst, MiB"
LATER = "idle again, MiB"
PEAK_OVER_IDLE_MAX = 1.1
MIXED_OVER_ASYNC_MAX = 1.25
DJANGO_OVER_CELERY_MAX = 1.25

Figures = dict[str, float]


class Site(ExitStack):
    """The processes of one system, in a temporary folder."""

    def __init__(self, system: str) -> None:
        super().__init__()
        self.system = system
        self.environment = {name: text for name, text in os.environ.items() if name[:6] != "COORD_"}
        self._folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="coord-site-")))
        self.environment |= {"SYSTEM": system, "PYTHONPATH": str(self._folder)}
        self._log = self.enter_context((self._folder / "log").open("w"))
        self._port = free_base_port(1)
        self._store_pid = 0
        self._pids: list[int] = []
        (self._folder / "shop").mkdir()
        for name, text in FILES.items():
            (self._folder / name).write_text(text)

    def start_store(self) -> None:
        """Start one member, PostgreSQL or Redis, which all sync each write to disk."""
        port = self._port + 11
        if self.system == "dbos":
            database = self.enter_context(databases.started_database("postgresql"))
            self.environment["STORE"] = database.url
            self._pids.append(database.pid)
        elif self.system == "celery":
            redis = RedisBroker(is_durable=True, port=port)
            self.callback(redis.stop)
            redis.start(self._folder)
            self.environment["STORE"] = f"redis://127.0.0.1:{port}"
            self._pids.append(redis.pid)
        else:
            client = f"tcp://127.0.0.1:{port}"
            peer = f"tcp://127.0.0.1:{port + 1}"
            self.environment["COORD_ENDPOINTS"] = client
            self.start(
                f"coord serve --name n1 --data-dir data --affinity none --listen-client {client} "
                f"--listen-peer {peer} --initial-cluster n1={peer}"
            )
            self._wait_until(lambda: _is_listening(port))
        self._store_pid = self._pids[0]

    def start_web_server(self) -> float:
        """Serve the FastAPI application, and return the site's peak memory until it listens."""
        port = self._port + 13
        self.start(f"uvicorn service_on_{self.system}:web --port {port}")
        return self._peak_mib_until(lambda: _is_listening(port))

    def start(self, command: str) -> None:
        """Run `python -m` with a command until the site is closed."""
        process = self._spawn("-m", *command.split())
        self.callback(stop, process)
        self._pids.append(process.pid)

    def run(self, *arguments: str) -> None:
        """Run Python to its end."""
        if self._spawn(*arguments).wait():
            raise self._failure()

    def get(self, path: str) -> None:
        """Send a request to the web server."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        opener.open(f"http://127.0.0.1:{self._port + 13}/{path}", timeout=PATIENCE_S).close()

    def peak_mib_of_start(self) -> float:
        """Return the peak memory until SETTLE_S after the first job."""
        before_job_mib = self._peak_mib_until(lambda: self._count("done") > 0)
        end_s = time.monotonic() + SETTLE_S
        return max(before_job_mib, self._peak_mib_until(lambda: time.monotonic() >= end_s))

    def idle_figures(self) -> Figures:
        """Wait for the first job and JOBS more, and return the memory afterwards."""
        self._wait_until(lambda: self._count("done") > JOBS)
        pause(SETTLE_S)
        return {IDLE: _pss_mib(self._pids), STORE: _pss_mib([self._store_pid])}

    def burst_figures(self, quiet_s_max: float) -> Figures:
        """Run a plain job in every slot at the same time, and wait until the extra children end."""
        self.run("-c", BURST_PROGRAM, "1")
        self._wait_until(lambda: self._count("begun") == 1)
        pause(SETTLE_S)
        (self._folder / "begun").write_text("")
        process_count = len(_family(self._pids))
        self.run("-c", BURST_PROGRAM, str(SLOTS))
        began_s = (self._folder / "burst").stat().st_mtime
        self._wait_until(lambda: self._count("begun") == SLOTS)
        took_ms = 1000 * ((self._folder / "begun").stat().st_mtime - began_s)
        pause(SETTLE_S)
        figures = {BURST: took_ms, AFTER_BURST: _pss_mib(self._pids)}
        end_s = time.monotonic() + quiet_s_max
        while len(_family(self._pids)) > process_count and time.monotonic() < end_s:
            pause(SETTLE_S)
        return figures | {LATER: _pss_mib(self._pids)} if quiet_s_max else figures

    def _count(self, file_name: str) -> int:
        return (self._folder / file_name).stat().st_size

    def _peak_mib_until(self, is_over: Callable[[], bool]) -> float:
        samples_mib = []

        def sample() -> bool:
            samples_mib.append(_pss_mib(self._pids))
            return is_over()

        self._wait_until(sample)
        return max(samples_mib)

    def _wait_until(self, is_true: Callable[[], bool]) -> None:
        end_s = time.monotonic() + PATIENCE_S
        while not is_true():
            if time.monotonic() > end_s:
                raise self._failure()
            pause(SAMPLE_S)

    def _spawn(self, *arguments: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [sys.executable, *arguments],
            cwd=self._folder,
            env=self.environment,
            stdout=self._log,
            stderr=self._log,
        )

    def _failure(self) -> click.ClickException:
        log = (self._folder / "log").read_text()[-3000:]
        return click.ClickException(f"the site on {self.system} has failed:\n{log}")


def measure_service(site: Site, name: str, quiet_s_max: float) -> Figures:
    """Measure the FastAPI service. DBOS runs its functions in the web server."""
    if name != "async":
        site.environment["HAS_PLAIN_JOB"] = "1"
    web_peak_mib = site.start_web_server()
    site.get("review/0")
    if site.system == "coord":
        site.start(f"coord worker start -A service_on_coord -Q * -c {SLOTS}")
    peak_mib = max(web_peak_mib, site.peak_mib_of_start())
    for number in range(JOBS):
        site.get(f"review/{number}")
    figures = site.idle_figures() | {PEAK: peak_mib}
    return figures if name == "async" else figures | site.burst_figures(quiet_s_max)


def measure_worker(site: Site, name: str) -> Figures:
    """Measure a worker with two slots, for plain jobs or for Django."""
    if name == "django":
        site.environment["DJANGO_SETTINGS_MODULE"] = "settings"
        site.run("-m", "django", "migrate")
        imports = "import django; django.setup(); from shop.tasks import mail"
        applications = {"coord": "coord.django.backends:default --preload", "celery": "celery_app"}
    else:
        imports = "from plain import mail"
        applications = {"coord": "plain", "celery": "plain"}
    application = applications[site.system]
    if site.system == "coord":
        worker = f"coord worker start -c 2 -A {application}"
        enqueue = "mail.enqueue()"
    else:
        worker = f"celery -A {application} worker -c 2"
        enqueue = "mail.delay()"
    site.run("-c", f"{imports}\n{enqueue}")
    site.start(worker)
    peak_mib = site.peak_mib_of_start()
    site.run("-c", f"{imports}\nfor _ in range({JOBS}): {enqueue}")
    return site.idle_figures() | {PEAK: peak_mib}


def _pss_mib(pids: list[int]) -> float:
    """Return the proportional set size of these processes and their descendants."""
    total_kib = 0
    for process in _family(pids):
        with suppress(FileNotFoundError, ProcessLookupError, ValueError):  # it has just ended
            words = Path(f"/proc/{process.pid}/smaps_rollup").read_text().split()
            total_kib += int(words[words.index("Pss:") + 1])
    return total_kib / 1024


def _family(pids: list[int]) -> list[psutil.Process]:
    roots = map(psutil.Process, pids)
    return [process for root in roots for process in (root, *root.children(recursive=True))]


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _missing(system: str) -> str:
    """Name what this machine lacks to run a system; "" if nothing."""
    if system != "dbos":
        return lacks(system)
    if importlib.util.find_spec("dbos") is None:
        return "dbos (pip install dbos)"
    return "" if databases.is_installed("postgresql") else "PostgreSQL"


def check_floors(medians: dict[tuple[str, str], Figures]) -> bool:
    """Print coord's ratios, and return whether all are within their limits."""
    own = {name: figures for (name, system), figures in medians.items() if system == "coord"}
    ratios = [
        (f"{name}: peak over idle", figures[PEAK] / figures[IDLE], PEAK_OVER_IDLE_MAX)
        for name, figures in own.items()
    ]
    if own.keys() >= {"mixed", "async"}:
        ratios += [
            (
                f"mixed over async, {label}",
                own["mixed"][key] / own["async"][IDLE],
                MIXED_OVER_ASYNC_MAX,
            )
            for label, key in (("idle", IDLE), ("after a burst", LATER))
            if key in own["mixed"]
        ]
    if celery := medians.get(("django", "celery")):
        ratios.append(
            ("django over Celery", own["django"][IDLE] / celery[IDLE], DJANGO_OVER_CELERY_MAX)
        )
    for label, ratio, limit in ratios:
        click.echo(f"{label}, <= {limit}: {ratio:.2f}  {'met' if ratio <= limit else 'NOT MET'}")
    return all(ratio <= limit for _, ratio, limit in ratios)


@click.command(help=__doc__)
@click.argument("names", nargs=-1, type=click.Choice(list(SITES)), metavar="[SITES]...")
@click.option("--rounds", type=click.IntRange(1), default=3, help="Runs of each site.")
@click.option("--no-wait", is_flag=True, help="Skip the wait for the children after the burst.")
def main(names: tuple[str, ...], rounds: int, no_wait: bool) -> None:
    cases = []
    for name in names or SITES:
        for system in SITES[name]:
            if missing := _missing(system):
                click.echo(f"{system} is skipped: this machine has no {missing}", err=True)
            else:
                cases.append((name, system))
    runs: dict[tuple[str, str], list[Figures]] = defaultdict(list)
    for name, system in cases * rounds:
        with Site(system) as site:
            site.start_store()
            if name in ("plain", "django"):
                runs[name, system].append(measure_worker(site, name))
            else:
                runs[name, system].append(
                    measure_service(site, name, 0 if no_wait else QUIET_S_MAX)
                )
    medians: dict[tuple[str, str], Figures] = defaultdict(dict)
    for (name, system), results in runs.items():
        for figure in results[0]:
            values = [result[figure] for result in results]
            median = statistics.median(values)
            medians[name, system][figure] = median
            spread = f"({min(values):.0f} to {max(values):.0f})"
            click.echo(f"{name:8}{system:8}{figure:27}{median:6.0f}  {spread}")
    sys.exit(0 if check_floors(medians) else 1)


if __name__ == "__main__":
    main()
