"""What a transaction with one job costs an application that enqueues it right after the commit.

    python -m benchmarks.outbox.outbox_commits [--beside OTHER/.venv/bin/python]
        [--rounds 5] [--rows 5000]

On PostgreSQL and one member, without a relay. With --beside, another installation of coord takes
turns with this one. With --rows, it measures only the commit of so many jobs, with unique keys for
psycopg.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import click

COMMITS = 40


def writers(port: int, rows: int) -> dict[str, Callable[[], object]]:
    """Return a function for each library that commits one job, and enqueues it.

    With `rows`, they add so many, and return the function that commits.
    """
    import django
    import psycopg
    import sqlalchemy
    from django.conf import settings
    from django.db import transaction

    from coord.workers import App, Outbox, Relay, Unique

    url = f"postgresql://test@127.0.0.1:{port}/postgres"
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "test"}
    settings.configure(DATABASES={"default": database | {"HOST": "127.0.0.1", "PORT": port}})
    django.setup()
    from coord.django import enqueue_in_transaction

    app = App(space=f"{uuid.uuid4().hex}/")
    outbox, ship = Outbox(app), app.job(name="ship")(lambda order: None)
    with psycopg.connect(url) as connection:  # each installation has its own trigger
        connection.execute("DROP TABLE IF EXISTS coord_outbox")
    Relay(outbox, url).create_table()
    engine = sqlalchemy.create_engine(url.replace(":", "+psycopg:", 1))
    plain = psycopg.connect(url)

    def with_django() -> None:
        with transaction.atomic():
            enqueue_in_transaction(ship, 1)

    def with_sqlalchemy() -> None:
        with engine.begin() as connection:
            pending = outbox.add(connection, ship.call(1))
        pending.enqueue()

    def with_psycopg() -> None:
        pending = outbox.add(plain, ship.call(1))
        plain.commit()
        pending.enqueue()

    def many_with_django() -> Callable[[], object]:
        block = ExitStack()
        block.enter_context(transaction.atomic())
        for order in range(rows):
            enqueue_in_transaction(ship, order)
        return block.close

    def many_with_psycopg() -> Callable[[], object]:
        outbox.add(plain, ship.call(0))
        plain.execute("ANALYZE coord_outbox")  # nearly empty, as a relay keeps it
        for order in range(rows):
            outbox.add(plain, ship.options(unique=Unique(key="{order}")).call(order))
        return lambda: plain.commit()

    if rows:
        return {"psycopg": many_with_psycopg, "Django": many_with_django}
    return {"Django": with_django, "SQLAlchemy": with_sqlalchemy, "psycopg": with_psycopg}


def measure(port: int, rows: int) -> dict[str, tuple[float, float]]:
    """Return the median time and the mean CPU time of a commit in ms, by library."""
    found = {}
    for library, write in writers(port, rows).items():
        commit: Any = write()
        times_s, before_s = [], time.process_time()
        for _ in range(1 if rows else COMMITS):
            start_s = time.perf_counter()
            commit() if rows else write()
            times_s.append(time.perf_counter() - start_s)
        used_s = (time.process_time() - before_s) / len(times_s)
        found[library] = 1000 * statistics.median(times_s), 1000 * used_s
    return found


@click.command(help=__doc__)
@click.option("--beside", help="The Python of another installation.")
@click.option("--rounds", type=int, default=5)
@click.option("--rows", type=int, default=0)
@click.option("--port", type=int, hidden=True)
def main(beside: str | None, rounds: int, rows: int, port: int | None) -> None:
    """Let each installation measure in a process of its own."""
    if port:
        click.echo(json.dumps(measure(port, rows)))
        return
    from coord.testing.local_cluster import started_cluster
    from tests.databases import started_database

    pythons = {"this": sys.executable} | ({"other": beside} if beside else {})
    found = defaultdict(list)
    with (
        tempfile.TemporaryDirectory() as folder,
        started_database("postgresql") as database,
        started_cluster(Path(folder), nodes=1) as cluster,
    ):
        environment = os.environ | {"COORD_ENDPOINTS": cluster.endpoints}
        for name, python in rounds * list(pythons.items()):
            command = [python, "-P", __file__, f"--port={database.port}", f"--rows={rows}"]
            output = subprocess.check_output(command, env=environment)
            click.echo(f"{name}: {output.decode().strip()}", err=True)
            for library, ms in json.loads(output).items():
                found[library, name].append(ms)
    for (library, name), each in sorted(found.items()):
        wall, used = zip(*each, strict=True)
        click.echo(f"{library}, {name}: {_spread(wall)} ms, CPU {_spread(used)} ms")


def _spread(values: tuple[float, ...]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


if __name__ == "__main__":
    main()
