"""Measures what TLS and login cost on a member that `coord server set-up` has configured.

    python -m benchmarks.cluster.secure_server

It compares a member without TLS and login, the generated password of the setup, and a chosen
password, which is hashed as every password was up to 0.7.0. CPU times are those of the client.
"""

import multiprocessing
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.queues import SimpleQueue
from multiprocessing.synchronize import Barrier
from pathlib import Path

import click

import coord
from coord.cli.output import print_table
from coord.server_setup.layout import USERS, Machine
from coord.testing.local_cluster import free_base_port, started_cluster, stop
from coord.workers import App

COORD = (sys.executable, "-m", "coord.cli")
PLAIN = "no TLS or login"
GENERATED = "TLS, generated password"
CHOSEN = "TLS, chosen password"
SHARE_MAX = 0.1
ENQUEUES = 100


def send(number: int) -> None:
    """A job that is only enqueued."""


class Producer:
    """An application that has connected before it forks, as under `gunicorn --preload`."""

    def __init__(self, endpoints: str) -> None:
        self._send = App(endpoints=endpoints).job(name="send")(send)
        self.enqueue_ms()

    def enqueue_ms(self, count: int = 1) -> float:
        """Return the CPU time per enqueue."""
        before_s = time.process_time()
        for number in range(count):
            self._send.enqueue(number)
        return 1000 * (time.process_time() - before_s) / count

    def fork(self, count: int) -> list[float]:
        """Let forks enqueue simultaneously; return the CPU times of those that succeed."""
        context = multiprocessing.get_context("fork")
        results: SimpleQueue[float | None] = context.SimpleQueue()
        arguments = (context.Barrier(count), results)
        forks = [context.Process(target=self._in_fork, args=arguments) for _ in range(count)]
        for process in forks:
            process.start()
        times_ms = [results.get() for _ in forks]
        for process in forks:
            process.kill()  # it may still be hashing
            process.join()
        return [time_ms for time_ms in times_ms if time_ms is not None]

    def _in_fork(self, start: Barrier, results: SimpleQueue[float | None]) -> None:
        time_ms = None
        try:
            start.wait()
            with suppress(coord.CoordError):  # counted as a failure
                time_ms = self.enqueue_ms()
        finally:
            results.put(time_ms)


@contextmanager
def secure_member(folder: Path) -> Iterator[dict[str, str]]:
    """Run the member of a new server, and yield a connection file for each kind of password."""
    machine = Machine(folder)
    address = ("--host=127.0.0.1", f"--port={free_base_port(1) + 11}")
    setup = [*COORD, "server", "set-up", f"--root={folder}", *address]
    subprocess.run(setup, check=True, capture_output=True)
    files = (f"--config={machine.settings('n1')}", f"--data-dir={machine.data('n1')}")
    member = subprocess.Popen([*COORD, "serve", "--name=n1", *files], stderr=subprocess.DEVNULL)
    try:
        with coord.connect(str(machine.connection("root")), timeout=60) as root:
            root.auth.add_user("ann", "chosen", USERS["app"])
        text = machine.connection("app").read_text()
        chosen = folder / "ann.conn"
        chosen.write_text(text.replace(f"app:{machine.passwords()['app']}", "ann:chosen"))
        yield {GENERATED: str(machine.connection("app")), CHOSEN: str(chosen)}
    finally:
        stop(member)


@click.command(help=__doc__)
@click.option("--rounds", type=click.IntRange(1), default=7)
@click.option("--forks", type=click.IntRange(1), default=50, help="Forks that start together.")
def main(rounds: int, forks: int) -> None:
    """Print the medians, and fail if a generated password misses its targets."""
    with (
        tempfile.TemporaryDirectory() as folder,
        started_cluster(Path(folder), nodes=1) as plain,
        secure_member(Path(folder, "server")) as secure,
    ):
        connections = {PLAIN: plain.endpoints, **secure}
        producers = {name: Producer(endpoints) for name, endpoints in connections.items()}
        first: dict[str, list[float]] = {name: [] for name in producers}
        later: dict[str, list[float]] = {name: [] for name in producers}
        for _ in range(rounds):
            for name, producer in producers.items():
                first[name] += producer.fork(1)
                later[name].append(producer.enqueue_ms(ENQUEUES))
        succeeded = {name: len(producer.fork(forks)) for name, producer in producers.items()}
    first_ms = {name: statistics.median(times) for name, times in first.items()}
    print_table(
        ("member", "first enqueue of a fork, ms", "later enqueue, ms", "forks that succeed"),
        (
            (name, f"{first_ms[name]:.0f}", f"{statistics.median(later[name]):.2f}", count)
            for name, count in succeeded.items()
        ),
    )
    share = first_ms[GENERATED] / first_ms[CHOSEN]
    click.echo(f"generated / chosen: {share:.3f}")
    if share > SHARE_MAX or succeeded[GENERATED] < forks:
        raise click.ClickException(f"the targets are {SHARE_MAX}, and that all forks succeed")


if __name__ == "__main__":
    main()
