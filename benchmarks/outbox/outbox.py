"""The outbox on PostgreSQL and three members, while each of its parts is killed.

    python -m benchmarks.outbox.outbox [kills] [policies] [outage] [backlog]
        [--seconds 120] [--seed N]

kills: two applications commit or roll back, and two relays run; one of these, the database or the
leader is killed every few seconds. outage: the whole cluster is stopped for a minute. backlog: one
relay finds 100,000 rows. The exit status is 1 if a job is missing, doubled, or from a rollback.
policies: the same kills with a worker and a mix of unique and order keys, against a model.
"""

import itertools
import os
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import click
import psutil

import coord
from benchmarks.outbox import outbox_model
from benchmarks.support.coord_cluster import CoordCluster, pause
from coord.testing.local_cluster import free_base_port, wait_for
from coord.workers import App, Outbox, Relay, State
from coord.workers.jobs.job import decode_job
from tests.databases import Database, is_installed, started_database

app = App()
outbox = Outbox(app)
BACKLOG_ROWS = 100_000


@app.job
def ship(order: int) -> None:
    """Never runs: the jobs stay in their queue, to be counted."""


def write_orders(url: str, seed: int) -> None:
    """Commit orders with their jobs for ever; roll a fifth back, and enqueue a tenth directly."""
    import psycopg

    chance = random.Random(seed)
    while True:
        with suppress(psycopg.Error, coord.CoordError), psycopg.connect(url) as connection:
            while True:
                (order,) = connection.execute(
                    "INSERT INTO orders DEFAULT VALUES RETURNING id"
                ).fetchone()
                pending = outbox.add(connection, ship.call(order))
                if chance.random() < 0.2:
                    connection.rollback()
                    continue
                connection.commit()
                if seed % 2 and chance.random() < 0.1:
                    pending.enqueue()
                pause(0.005)
        pause(0.1)


class Shop:
    """The processes of one run."""

    def __init__(self, stack: ExitStack, seed: int) -> None:
        self.module = __spec__.name
        self.chance = random.Random(seed)
        self.database: Database = stack.enter_context(started_database("postgresql"))
        self.cluster = CoordCluster(
            Path(stack.enter_context(tempfile.TemporaryDirectory())),
            free_base_port(3),
            options=("--restart",),
        )
        self.cluster.start()
        stack.callback(self.cluster.stop)
        os.environ["COORD_ENDPOINTS"] = self.cluster.endpoints
        stack.enter_context(app)
        self.relay = Relay(outbox, self.database.url)
        self.relay.create_table()
        with self.database.connect() as connection:
            connection.execute("CREATE TABLE orders (id BIGSERIAL PRIMARY KEY)")
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        stack.callback(lambda: self.end(*self.running))

    def start(self, *names: str) -> None:
        """Start applications and relays, in place of those of the same names."""
        for name in names:
            url, seed = self.database.url, 2 * self.chance.randrange(2**30) + int(name[-1]) % 2
            write = ["-c", f"from {self.module} import *; write_orders({url!r}, {seed})"]
            relay = ["-m", "coord.cli", "outbox", "relay", "-A", f"{self.module}:app", url]
            command = [sys.executable, *(relay if name.startswith("relay") else write)]
            self.end(name)
            self.running[name] = subprocess.Popen(command, stderr=subprocess.DEVNULL)

    def end(self, *names: str) -> None:
        """Kill applications and relays."""
        for process in filter(None, [self.running.pop(name, None) for name in names]):
            process.kill()
            process.wait()

    def kill_in_turns(self, seconds: float) -> str:
        """Start applications and relays, and kill each part in turn; return what was killed."""
        parts = ["application 1", "application 2", "relay 1", "relay 2"]
        self.start(*parts)
        self._wait_for_progress()
        killed: Counter[str] = Counter()
        end_s, turns = time.monotonic() + seconds, [*parts, "database", "leader"]
        for part in itertools.cycle(self.chance.sample(turns, len(turns))):
            self._wait_for_progress()
            pause(self.chance.uniform(0.5, 3))
            if time.monotonic() > end_s:
                break
            killed[part.split()[0]] += 1
            if part == "database":
                self.database.kill()
                self.database.start()
            elif part == "leader":
                self.cluster.refresh()
                self.cluster.kill(self.cluster.leader()["name"])
            else:
                self.start(part)
        return f"killed {dict(killed)}"

    def _wait_for_progress(self) -> None:
        """Wait until rows are enqueued, so that kills do not only hit processes that start."""

        def receipts() -> int:
            return client.get(app.places.outbox, prefix=True, count_only=True).count

        with coord.connect(timeout=120) as client:
            enough = receipts() + 20
            wait_for(lambda: receipts() >= enough, 120, lambda: "no row is enqueued")

    def drain(self) -> None:
        """End the applications, and wait until the table is empty."""
        self.end("application 1", "application 2")
        wait_for(lambda: not self.relay.waiting(), 120, lambda: "rows are left")

    def verify(self, what: str) -> bool:
        """Compare the jobs with the committed orders, once the table is empty."""
        self.drain()
        with self.database.connect() as connection:
            commits = {order for (order,) in connection.execute("SELECT id FROM orders")}
        jobs = Counter(
            (found.args or {})["order"] for found in app.jobs.every("default", State.READY)
        )
        faults = len(commits - set(jobs)), jobs.total() - len(jobs), len(set(jobs) - commits)
        told = "missing {}, twice {}, from a rollback {}".format(*faults)
        click.echo(f"{what}: {len(commits):,} commits, {jobs.total():,} jobs; {told}")
        return bool(commits) and not any(faults)


def kills(shop: Shop, seconds: float) -> bool:
    """Kill each part in turn, and measure the time from `add` until the job is in the cluster."""
    delays_ms: list[int] = []
    with coord.connect(timeout=120) as client:
        watch = client.watch(app.places.queue("default").ready, prefix=True)

        def follow() -> None:
            with suppress(coord.CoordError):
                for event in (event for batch in watch for event in batch.events):
                    if job := decode_job(event.kv.value):
                        delays_ms.append(app.timer.now_unix_ms() - job.created_unix_ms)

        threading.Thread(target=follow, daemon=True).start()
        is_well = shop.verify(shop.kill_in_turns(seconds))
    p50, p99 = (statistics.quantiles(delays_ms, n=100)[at] for at in (49, 98))
    click.echo(f"{len(delays_ms) / seconds:.0f} jobs/s; delay p50 {p50:.0f} ms, p99 {p99:.0f} ms")
    return is_well


def policies(shop: Shop, seconds: float) -> bool:
    """Kill each part in turn while a worker runs jobs of all policies, and ask the model."""
    shop.module = outbox_model.__name__
    with shop.database.connect() as connection:
        connection.execute(outbox_model.TABLE)

    def waiting() -> list[dict[str, Any]]:
        return [found.args or {} for found in app.jobs.every("default", State.LATER)]

    def is_idle() -> bool:
        if any(not args["key"].startswith("replace") for args in waiting()):
            return False
        counts = app.jobs.counts("default")
        return not any(counts[state] for state in (State.PARKED, State.READY, State.RUNNING))

    with tempfile.NamedTemporaryFile("r") as log:
        worker = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", shop.module]
        shop.running["worker"] = subprocess.Popen(
            [*worker, "-c1", "--ttl=60", "--log-level=error"], env=os.environ | {"RUNS": log.name}
        )
        killed = shop.kill_in_turns(seconds)
        shop.drain()
        wait_for(is_idle, 120, lambda: "jobs are left")
        runs = [line.split()[1:] for line in dict.fromkeys(log)]  # attempts of one job count once
    commits, effects = defaultdict(list), defaultdict(list)
    for key, call in (*runs, *((args["key"], args["call"]) for args in waiting())):
        effects[key].append(call)
    with shop.database.connect() as connection:
        for key, call in connection.execute("SELECT key, call FROM commits ORDER BY number"):
            commits[key].append(call)
    calls = [call for each in commits.values() for call in each]
    faults = Counter({"without a receipt": sum(outbox.find(call) is None for call in calls)})
    for key in commits.keys() | effects.keys():
        faults.update(found := outbox_model.faults_of(key, commits[key], effects[key]))
        if found.total():
            numbers = {call: number for number, call in enumerate(commits[key], 1)}
            seen = [numbers.get(call) for call in effects[key]]
            click.echo(f"{key}: {dict(+found)}; of {len(numbers)} commits, {seen} took effect")
    counted = f"{len(calls):,} commits of {len(commits)} keys, {len(runs):,} runs"
    click.echo(f"{killed}: {counted}; {dict(faults)}")
    return bool(runs) and not faults.total()


def outage(shop: Shop, seconds: float) -> bool:
    """Stop all members for half the time, while the applications go on."""
    shop.start("application 1", "application 2", "relay 1")
    pause(3)
    shop.cluster.freeze()
    pause(seconds / 2)
    waiting = sum(each.rows for each in shop.relay.waiting())
    shop.cluster.thaw()
    return (
        shop.verify(f"{waiting:,} rows after {seconds / 2:.0f} s without a cluster") and waiting > 0
    )


def backlog(shop: Shop, seconds: float) -> bool:
    """Measure the rate and the memory of a relay with many rows."""
    with closing(shop.database.connect()) as connection:
        connection.execute("INSERT INTO orders SELECT generate_series(1, %s)", [BACKLOG_ROWS])
        with connection.pipeline():
            for order in range(1, BACKLOG_ROWS + 1):
                outbox.add(connection, ship.call(order))
        connection.commit()
    shop.start("relay 1")
    process = psutil.Process(shop.running["relay 1"].pid)
    samples: list[tuple[float, int, int]] = []
    while not samples or samples[-1][1] < BACKLOG_ROWS:
        pause(0.5)
        if count := app.jobs.counts("default")[State.READY]:
            samples.append((time.monotonic(), count, process.memory_info().rss >> 20))
    (first_s, first, first_mib), (last_s, last, last_mib) = samples[0], samples[-1]
    rate = (last - first) / (last_s - first_s)
    return shop.verify(f"{rate:,.0f} rows/s, with {first_mib} MiB at first and {last_mib} at last")


RUNS = {"kills": kills, "policies": policies, "outage": outage, "backlog": backlog}


@click.command(help=__doc__)
@click.argument("runs", nargs=-1, type=click.Choice(list(RUNS)))
@click.option("--seconds", type=float, default=120.0)
@click.option("--seed", type=int, default=lambda: random.randrange(10**6))
def main(runs: tuple[str, ...], seconds: float, seed: int) -> None:
    """Do the runs."""
    if not is_installed("postgresql"):
        raise click.ClickException("needs PostgreSQL's initdb, and psycopg")
    click.echo(f"seed {seed}")
    is_well = True
    for name in runs or RUNS:
        with ExitStack() as stack:
            is_well &= RUNS[name](Shop(stack, seed), seconds)
    sys.exit(0 if is_well else 1)


if __name__ == "__main__":
    main()
