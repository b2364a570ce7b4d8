"""Random transactions with savepoints, failed statements and rollbacks, for Django and SQLAlchemy.

Each job is added together with a row of `orders`, so the database tells which jobs must exist.
As a program, this runs them in the Django project beside it.
"""

import importlib
import itertools
import json
import os
import random
import sys
from contextlib import contextmanager, suppress

STEPS = {"add": 6, "savepoint": 3, "undo": 3, "release": 1, "fail": 1, "block": 2}
TRANSACTIONS = 60


class Abort(Exception):
    pass


def run_drawn(library, seed):
    """Run transactions, and return how many jobs they have tried to add."""
    chance, numbers = random.Random(seed), itertools.count()

    def block(depth):
        savepoints = []
        for step in chance.choices(list(STEPS), list(STEPS.values()), k=chance.randrange(1, 8)):
            with suppress(*library.errors):  # as an application does that goes on after an error
                if step == "add":
                    library.add(next(numbers), chance)
                elif step == "savepoint":
                    savepoints.append(library.savepoint())
                elif step == "fail":
                    library.execute("SELECT * FROM no_such_table")
                elif step == "block" and depth < 2:
                    with suppress(Abort), library.nested():
                        block(depth + 1)
                elif step != "block" and savepoints:
                    at = chance.randrange(len(savepoints))
                    savepoint, savepoints = savepoints[at], savepoints[:at]
                    getattr(library, step)(savepoint)
        if chance.random() < 0.15:
            raise Abort

    for _ in range(TRANSACTIONS):
        with suppress(Abort, *library.errors), library.outermost(chance.random() < 0.15):
            block(0)
    return next(numbers)


def in_django(seed):
    import django
    from django.core.management import call_command
    from django.db import DatabaseError, connection, transaction

    django.setup()
    tasks = importlib.import_module("shop.tasks")

    from coord.django import enqueue_in_transaction, enqueue_on_commit, get_app, shortcut
    from coord.django.framework import MAIN
    from coord.workers import Outbox, Relay, State

    shortcut.SHORTCUT_S = 60  # also on a busy machine, each commit takes the shortcut
    app, signalled, by_task = get_app(), [], set()
    relay = Relay(Outbox(app), "django:default")
    native = app.job(name="native")(lambda args: None)
    enqueue = enqueue_in_transaction if os.environ["ENQUEUE"] == "outbox" else enqueue_on_commit

    def hear(task_result, **_):
        signalled.extend(task_result.args)

    class Django:
        errors = (DatabaseError,)
        nested = staticmethod(transaction.atomic)
        savepoint = staticmethod(getattr(transaction, "savepoint_create", transaction.savepoint))
        undo = staticmethod(transaction.savepoint_rollback)
        release = staticmethod(transaction.savepoint_commit)

        @contextmanager
        def outermost(self, is_relay_first):
            with transaction.atomic():
                if is_relay_first:
                    transaction.on_commit(relay.run_once)
                yield

        def execute(self, statement):
            with connection.cursor() as cursor:
                cursor.execute(statement)
                return cursor.description and cursor.fetchall()

        def add(self, order, chance):
            self.execute(f"INSERT INTO orders VALUES ({order})")
            if chance.random() < 0.3:
                enqueue(native, [order])
            else:
                by_task.add(order)
                tasks.echo.enqueue(order)

    call_command("migrate", "coord", verbosity=0)
    MAIN.signals.task_enqueued.connect(hear)
    library = Django()
    library.execute("CREATE TEMPORARY TABLE orders (number INTEGER)")
    tried = run_drawn(library, seed)
    relay.run_once()
    orders = sorted(number for (number,) in library.execute("SELECT number FROM orders"))
    return {
        "tried": tried,
        "orders": orders,
        "jobs": sorted(each.args["args"][0] for each in app.jobs.every("default", State.READY)),
        "tasks": [each for each in orders if each in by_task],
        "signalled": signalled,
    }


if __name__ == "__main__":
    with open("found.json", "w") as file:
        json.dump(in_django(int(sys.argv[1])), file)
