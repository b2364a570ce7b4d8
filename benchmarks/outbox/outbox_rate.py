"""How many rows one relay applies each second, for each kind of row.

    python -m benchmarks.outbox.outbox_rate [KIND]... [--rows 5000] [--database postgresql]

The rows are committed first, ten in each transaction, and no worker runs. "CPU" is the time of the
relay and the members together, which a busy machine changes less than the rate. To measure another
release, run this file by its path, with the Python and in the folder of that release.
"""

import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import click
import psutil

sys.path.insert(0, str(Path.cwd()))  # for `tests`, if this file is run by its path

from coord.testing.local_cluster import started_cluster
from coord.workers import App, Flow, Outbox, Relay, Unique
from coord.workers.outbox.databases import connector
from tests.databases import started_database

CUSTOMERS = 100
ROWS_PER_COMMIT = 10
OPERATIONS_SHARE = 10  # there are fewer signals, because each is checked when it is written
KINDS = ("jobs", "webhooks", "unique", "signals", "mixed")

type AddRow = Callable[[Any, int], object]


def declare(app: App, outbox: Outbox, kind: str) -> AddRow:
    """Declare the functions, and return one that adds a numbered row of a kind."""

    @app.job
    def ship(order: int) -> None: ...

    @app.job(tags="customer:{customer}", order="customer:{customer}")
    def deliver(customer: int, event: int) -> None: ...

    @app.job(unique=Unique(key="{order}", policy="keep"))
    def invoice(order: int) -> None: ...

    @app.job
    def fulfil(flow: Flow) -> None: ...

    orders = app.enqueue_many(fulfil.call() for _ in range(CUSTOMERS))
    adders: dict[str, AddRow] = {
        "jobs": lambda db, number: outbox.add(db, ship.call(number)),
        "webhooks": lambda db, number: outbox.add(db, deliver.call(number % CUSTOMERS, number)),
        "unique": lambda db, number: outbox.add(db, invoice.call(number)),
        "signals": lambda db, number: outbox.signal(db, orders[number % CUSTOMERS].id, "paid"),
    }
    kinds = list(adders)
    return adders.get(kind) or (lambda db, number: adders[kinds[number % len(kinds)]](db, number))


def read_cpu_s() -> tuple[float, float]:
    """Return the CPU time of this process, and that of the members that it has started."""
    children = psutil.Process().children(recursive=True)
    members = [child for child in children if "python" in child.name()]
    return time.process_time(), sum(sum(member.cpu_times()[:2]) for member in members)


def measure(kind: str, rows: int, url: str, endpoints: str) -> str:
    """Commit rows, relay them, and describe the rate."""
    with App(endpoints, space=f"{kind}/") as app:
        outbox = Outbox(app, f"outbox_{kind}")
        relay = Relay(outbox, url)
        relay.create_table()
        add_row = declare(app, outbox, kind)
        with closing(connector(url)()) as connection:
            for number in range(1, rows + 1):
                add_row(connection, number)
                if number % ROWS_PER_COMMIT == 0 or number == rows:
                    connection.commit()
        cpu_before_s = read_cpu_s()
        start_s = time.perf_counter()
        relayed = relay.run_once()
        elapsed_s = time.perf_counter() - start_s
        spent = zip(read_cpu_s(), cpu_before_s, strict=True)
        relay_us, members_us = ((after - before) * 1e6 / rows for after, before in spent)
    if relayed != rows:
        raise click.ClickException(f"{kind}: only {relayed} of {rows} rows were relayed")
    return (
        f"{kind:9}{rows:8,} rows {rows / elapsed_s:8,.0f} rows/s   CPU for each row: "
        f"{relay_us:5.0f} µs in the relay, {members_us:5.0f} µs in the members"
    )


@click.command(help=__doc__)
@click.argument("kinds", nargs=-1, type=click.Choice(KINDS))
@click.option("--rows", type=int, default=5_000)
@click.option("--members", type=int, default=1)
@click.option("--database", type=click.Choice(["postgresql", "sqlite"]), default="postgresql")
def main(kinds: tuple[str, ...], rows: int, members: int, database: str) -> None:
    """Measure each kind."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        if database == "sqlite":
            (folder / "db").touch()
            url = f"sqlite:///{folder}/db"
        else:
            url = stack.enter_context(started_database(database)).url
        cluster = stack.enter_context(started_cluster(folder, nodes=members))
        for kind in kinds or KINDS:
            count = rows // OPERATIONS_SHARE if kind in ("signals", "mixed") else rows
            click.echo(measure(kind, count, url, cluster.endpoints))


if __name__ == "__main__":
    main()
