"""Draws Django transactions with all kinds of calls, on two databases and with dying relays.

Each call has a number, which is also inserted into `calls`, so the databases tell which effects
must exist. The revisions of the cluster tell their order. Usage: SEED TRANSACTIONS URL.
"""

import itertools
import json
import os
import random
import signal
import sys
import threading
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import django
import msgspec
from django.conf import settings
from django.core.management import call_command
from django.db import connections, transaction

from coord.django import get_app, shortcut
from coord.process.parent_death import die_with_parent
from coord.workers import Flow, Outbox, PipelineBuilder, Relay, State, Unique
from coord.workers.jobs.lifecycle.durable import decode_signal
from coord.workers.jobs.operations import signals
from coord.workers.outbox import applying
from coord.workers.outbox import relay as relay_module
from tests.waiting import until

ALIASES = ("default", "b")
KINDS = ("job", "ordered job", "signal", "signal or start", "pipeline", "schedule")


class Abort(Exception):
    pass


def set_up(url):
    databases = {
        alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": alias} for alias in ALIASES
    }
    if (parts := urlsplit(url)).port:
        if parts.scheme == "mysql":
            __import__("pymysql").install_as_MySQLdb()
        databases["default"] = {
            "ENGINE": f"django.db.backends.{parts.scheme}", "NAME": parts.path[1:],
            "USER": parts.username, "HOST": parts.hostname, "PORT": parts.port,
        }  # fmt: skip
    options = {"space": f"{Path.cwd().name}/", "databases": ALIASES}
    settings.configure(
        INSTALLED_APPS=["coord.django"],
        DATABASES=databases,
        TASKS={"default": {"BACKEND": "coord.django.Backend", "OPTIONS": options}},
    )
    django.setup()
    for alias in ALIASES:
        call_command("migrate", database=alias, verbosity=0, skip_checks=True)
        execute(alias, "DROP TABLE IF EXISTS calls")
        execute(alias, "CREATE TABLE calls (number INTEGER, tx INTEGER, kind VARCHAR(20))")
    connections.close_all()


def execute(alias, statement, *values):
    with connections[alias].cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.description and cursor.fetchall()


def keep_killing_relays(app, seed):
    """Fork a process that restarts a relay whenever that is killed, until this one ends."""
    parent = os.getpid()
    if os.fork():
        return
    die_with_parent(parent, signal.SIGKILL)
    keeper = os.getpid()
    relay_module.BATCH_ROWS = 2  # so that the relays share most transactions
    for life in range(10_000):
        if not (child := os.fork()):
            die_with_parent(keeper, signal.SIGKILL)
            run_dying_relays(app, random.Random(f"{seed}/{life}"))
        os.waitpid(child, 0)
    os._exit(1)


def die():
    Path(f"killed-{os.getpid()}").touch()
    os.kill(os.getpid(), signal.SIGKILL)


def run_dying_relays(app, chance):
    def dying_after(function):
        async def run(*arguments, **options):
            result = await function(*arguments, **options)
            if chance.random() < 0.08:
                die()
            return result

        return run

    for name in "enqueue_rows", "apply_operation", "write_missing_receipts", "try_send_together":
        setattr(applying, name, dying_after(getattr(applying, name)))
    signals.send_signal = dying_after(signals.send_signal)  # before the row has its receipt
    for alias in ALIASES:
        Relay(Outbox(app), f"django:{alias}", every=0.05).__enter__()
    threading.Event().wait()


def draw_block(chance, alias, call, depth=0):
    for _ in range(chance.randrange(2, 7)):
        if depth < 2 and chance.random() < 0.2:
            with suppress(Abort), transaction.atomic(alias):
                draw_block(chance, alias, call, depth + 1)
        else:
            call()
    if chance.random() < 0.25:
        raise Abort


def main(seed, transactions, url):
    set_up(url)
    app = get_app()
    chance, numbers = random.Random(seed), itertools.count()
    ship = app.job(name="ship")(lambda number: None)

    @app.job(queue="flows", unique=Unique(key="{account}", policy="keep"))
    def collect(flow: Flow, account: str) -> None: ...

    __import__("coord.workers.app.operations")  # once, instead of in every relay
    for offset in 1, 2:
        keep_killing_relays(app, seed + offset)
    shortcut.SHORTCUT_S = 60
    targets = {alias: collect.enqueue(alias) for alias in ALIASES}

    def call(alias, tx):
        number, kind = next(numbers), chance.choice(KINDS)
        execute(alias, "INSERT INTO calls VALUES (%s, %s, %s)", number, tx, kind)
        if kind.endswith("job"):
            ship.options(**({} if kind == "job" else {"order": alias})).enqueue(number)
        elif kind == "signal":
            targets[alias].signal("note", number)
        elif kind == "signal or start":
            app.signal_or_start(collect.call(f"by key {alias}"), "note", number)
        elif kind == "pipeline":
            builder = PipelineBuilder(f"p{number}")
            builder.stage(ship)(number)
            app.pipelines.start(builder.build())
        else:
            Outbox(app).schedule(connections[alias], alias, "0 3 1 1 *", ship.call(number))

    for tx in range(transactions):
        alias = chance.choice(ALIASES)
        with suppress(Abort), transaction.atomic(alias):
            draw_block(chance, alias, partial(call, alias, tx))
            if chance.random() < 0.5:  # as if the process died right after the commit
                connections[alias].run_on_commit.clear()
    count_rows = "SELECT COUNT(*) FROM coord_outbox"
    until(lambda: not any(execute(alias, count_rows)[0][0] for alias in ALIASES))
    calls = [[alias, *row] for alias in ALIASES for row in execute(alias, "SELECT * FROM calls")]
    return {"tried": next(numbers), "calls": calls, "effects": read_effects(app)}


def read_effects(app):
    """Return the numbers of all effects, in the order in which the cluster has stored them."""
    effects = []
    for state in State.READY, State.PARKED:
        effects += [
            (job.id.item[1:], job.args["number"]) for job in app.jobs.every("default", state)
        ]
    effects += [(id_, int(run.name[1:])) for id_, run in app.pipelines.list(limit=10_000)]
    client = app.wait(app.store()).client
    for kv in app.wait(client.get(app.places.signals, prefix=True)).kvs:
        if sent := decode_signal(kv.value):
            effects.append((f"{kv.create_revision:016x}", msgspec.msgpack.decode(sent.value)))
    for alias in ALIASES:
        history = app.schedules.places.history(alias)
        for kv in app.wait(client.get(history, prefix=True)).kvs:
            number = json.loads(kv.value)["schedule"]["job"]["args"]["number"]
            effects.append((f"{kv.create_revision:016x}", number))
    return [number for _, number in sorted(effects)]


if __name__ == "__main__":
    found = main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
    Path("found.json").write_text(json.dumps(found))
