"""Celery on coord at about ten times the usual sizes. Exit code 0: everything has arrived."""

import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click
from celery import Celery, group
from celery.app.task import Context
from celery.result import ResultSet
from kombu import Exchange, Queue

from coord.testing.local_cluster import started_cluster

PATIENCE_S = 120
TASKS = Queue("celery")


def received(app: Celery, queues: Sequence[Queue], count: int) -> list[Any]:
    """Return so many messages, taken without a prefetch limit."""
    found: list[Any] = []
    with (
        app.connection_for_read() as connection,
        connection.Consumer(queues, on_message=found.append, no_ack=True),
    ):
        while len(found) < count:
            connection.drain_events(timeout=PATIENCE_S)
    return found


def broadcast(app: Celery, count: int) -> int:
    """Send 10 kB to many queues of one consumer."""
    news = Exchange("news", "fanout")
    queues = [Queue(f"worker-{number}", news) for number in range(count)]
    with app.producer_or_acquire() as producer:
        producer.publish("x" * 10_000, exchange=news, declare=queues)
    return len(received(app, queues, count))


def due_at_once(app: Celery, count: int) -> int:
    """Send a group of delayed tasks."""
    group([app.signature("task", countdown=5) for _ in range(count)], app=app).delay()
    return len({message.headers["id"] for message in received(app, [TASKS], count)})


def large_tasks(app: Celery, count: int) -> int:
    """Prefetch tasks of 900 kB."""
    group([app.signature("task", ["x" * 900_000]) for _ in range(count)], app=app).delay()
    return len({message.headers["id"] for message in received(app, [TASKS], count)})


def chord(app: Celery, count: int) -> int:
    """Join results of 200 bytes, in the program and in a chord."""
    body, names = app.signature("body"), list(map(str, range(count)))
    app.backend.set_chord_size("header", count)
    for index, name in enumerate(names):
        request = Context(id=name, group="header", group_index=index, chord=body)
        app.backend.mark_as_done(name, name.zfill(200), request)
    joined = ResultSet(list(map(app.AsyncResult, names)), app=app).get(timeout=PATIENCE_S)
    (message,) = received(app, [TASKS], 1)
    return len(set(joined) & set(message.payload[0][0]))


COUNTS: dict[Callable[[Celery, int], int], int] = {
    broadcast: 2000,
    large_tasks: 100,
    due_at_once: 10_000,
    chord: 10_000,
}


@click.command()
@click.option("--scale", default=1.0, show_default=True, help="Factor for all numbers.")
def main(scale: float) -> None:
    """Send many and large tasks to many queues, and join many results."""
    missing = 0
    with (
        tempfile.TemporaryDirectory(prefix="celery-sizes-") as scratch,
        started_cluster(Path(scratch), nodes=1) as cluster,
    ):
        for run, usual in COUNTS.items():
            count = max(1, round(usual * scale))
            url = f"{cluster.endpoints.replace('tcp://', 'coord://')}/{run.__name__}"
            begun_s = time.monotonic()
            with Celery(broker=url, backend=url) as app:
                lost = count - run(app, count)
            took_s = time.monotonic() - begun_s
            click.echo(f"{run.__doc__} {lost} of {count} missing, {took_s:.0f} s")
            missing += abs(lost)
    sys.exit(bool(missing))


if __name__ == "__main__":
    main()
