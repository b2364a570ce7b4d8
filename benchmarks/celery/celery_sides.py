"""Brokers for Celery, each of a comparison's own: coord on three durable nodes, Redis, RabbitMQ."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

import attrs

from benchmarks.support.coord_cluster import pause
from coord.process.exits import wait_for_exit
from coord.testing.local_cluster import LocalProcesses, free_base_port, started_cluster

PATIENCE_S = 120.0
APP = "benchmarks.celery.celery_tasks"


@attrs.frozen
class Side:
    """One broker, with where results go."""

    name: str
    broker: str
    results: str
    cluster: LocalProcesses | None = None

    @property
    def environment(self) -> dict[str, str]:
        """What makes Celery use it."""
        settings = {"CELERY_BROKER_URL": self.broker, "CELERY_RESULT_BACKEND": self.results}
        return os.environ | settings | {"PYTHONPATH": str(Path.cwd()), "C_FORCE_ROOT": "1"}

    def worker(self, name: str, log: Path, *options: str) -> subprocess.Popen[bytes]:
        """Start a worker; it is there once `until_said(log, "ready.")` returns."""
        command = [sys.executable, "-m", "celery", "-A", APP, "worker", "-n", f"{name}@bench"]
        with log.open("ab") as output:
            return subprocess.Popen(
                [*command, "-l", "INFO", *options],
                env=self.environment,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )


def until_said(log: Path, word: str) -> None:
    """Wait until a log has a word.

    Raises:
        TimeoutError: it does not come; with the log.
    """
    end_s = time.monotonic() + PATIENCE_S
    while word not in log.read_text(errors="replace"):
        if time.monotonic() > end_s:
            raise TimeoutError(log.read_text(errors="replace")[-2000:])
        pause(0.05)


@contextmanager
def coord_side(folder: Path) -> Iterator[Side]:
    """Three nodes of this machine, each with its log on disk."""
    with started_cluster(folder, nodes=3, options=("--restart",)) as cluster:
        url = "coord://" + cluster.endpoints.replace("tcp://", "")
        yield Side("coord", url, url, cluster)


@contextmanager
def embedded_side(folder: Path) -> Iterator[Side]:
    """The embedded store: one node, started by the first program that needs it, with its log."""
    os.environ["COORD_HOME"] = str(folder)  # for this process and all that it starts
    try:
        yield Side("embedded", "coord://", "coord://")
    finally:
        subprocess.run([sys.executable, "-m", "coord.cli", "embedded", "stop"], check=True)


@contextmanager
def redis_side(folder: Path, *options: str, name: str = "redis") -> Iterator[Side]:
    """A Redis that keeps nothing on disk, the fastest it can be; or as `options` say."""
    port = free_base_port(1) + 1
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    with _running([*command, "--dir", str(folder), *options], port, os.environ):
        url = f"redis://127.0.0.1:{port}/0"
        yield Side(name, url, url)


@contextmanager
def redis_on_disk_side(folder: Path) -> Iterator[Side]:
    """A Redis that has every write on disk before it answers."""
    options = ("--appendonly", "yes", "--appendfsync", "always")
    with redis_side(folder, *options, name="redis, fsync") as side:
        yield side


@contextmanager
def rabbitmq_side(folder: Path) -> Iterator[Side]:
    """RabbitMQ as it is installed, with results in a Redis, as it is most often used."""
    port = free_base_port(1) + 1
    with tempfile.TemporaryDirectory(prefix="rabbitmq-") as own:
        os.chmod(own, 0o777)  # started by root it runs as a user of its own
        environment = os.environ | {
            "RABBITMQ_NODENAME": f"bench{port}@localhost",
            "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1",
            "RABBITMQ_NODE_PORT": str(port),
            "RABBITMQ_DIST_PORT": str(port + 1),
            "RABBITMQ_PID_FILE": f"{own}/pid",
            "RABBITMQ_MNESIA_BASE": own,
            "RABBITMQ_LOG_BASE": own,
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{own}/plugins",
        }
        with _running(["rabbitmq-server"], port, environment), redis_side(folder) as redis:
            broker = f"amqp://guest:guest@127.0.0.1:{port}//"
            try:
                yield Side("rabbitmq", broker, redis.results)
            finally:  # started by root, it is in a session of its own
                _end(int(Path(own, "pid").read_text()))


@contextmanager
def _running(command: list[str], port: int, environment: Mapping[str, str]) -> Iterator[None]:
    process = subprocess.Popen(
        command,
        env=environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    try:
        end_s = time.monotonic() + PATIENCE_S
        while True:
            try:
                socket.create_connection(("127.0.0.1", port), timeout=1).close()
                break
            except OSError:
                if time.monotonic() > end_s or process.poll() is not None:
                    raise RuntimeError(f"{command[0]} does not answer") from None
                pause(0.1)
        yield
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)
        process.wait()


def _end(pid: int) -> None:
    """End a process that is no child, and wait until it is gone."""
    os.kill(pid, signal.SIGTERM)
    if not wait_for_exit(pid, PATIENCE_S):
        raise TimeoutError(f"process {pid} does not end")


SIDES: dict[str, tuple[str, Callable[[Path], AbstractContextManager[Side]]]] = {
    "coord": ("", coord_side),
    "embedded": ("", embedded_side),
    "redis": ("redis-server", redis_side),
    "redis-fsync": ("redis-server", redis_on_disk_side),
    "rabbitmq": ("rabbitmq-server", rabbitmq_side),
}


def open_sides(names: list[str], folder: Path, stack: ExitStack) -> list[Side]:
    """Start the brokers that are installed on this machine."""
    sides = []
    for name in names:
        program, start = SIDES[name]
        if not program or shutil.which(program):
            (folder / name).mkdir()
            sides.append(stack.enter_context(start(folder / name)))
    return sides
