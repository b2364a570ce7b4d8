"""The jobs, writers and model for `benchmarks.outbox.outbox policies`.

Transactions of one key lock it and then take a number, so the numbers follow their commits. The
model tells from the commits of a key which of them must take effect.
"""

import itertools
import os
import random
import time
import uuid
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Any

import coord
from benchmarks.support.coord_cluster import pause
from coord.workers import App, Context, Outbox, Unique

app = App()
outbox = Outbox(app)
DAY = timedelta(days=1)
KEY_S = 3  # then the writers go on to new keys, so that many keys have a last commit
TABLE = "CREATE TABLE commits (number BIGSERIAL PRIMARY KEY, key TEXT, call TEXT)"
POLICIES: dict[str, dict[str, Any]] = {
    "none": {},
    "order": {"order": "{key}"},
    "reject": {"unique": Unique(key="{key}", window=DAY)},
    "keep": {"unique": Unique(key="{key}", policy="keep")},
    "replace": {"unique": Unique(key="{key}", policy="replace"), "delay": DAY},  # it only waits
    "debounce": {"unique": Unique(key="{key}", policy="debounce"), "delay": 0.05},
}


@app.job
def note(ctx: Context, key: str, call: str) -> None:
    with open(os.environ["RUNS"], "a") as file:
        file.write(f"{ctx.id} {key} {call}\n")


def write_orders(url: str, seed: int) -> None:
    """Commit calls for ever, and roll a fifth back."""
    import psycopg

    chance = random.Random(seed)
    while True:
        with suppress(psycopg.Error, coord.CoordError), psycopg.connect(url) as connection:
            while True:
                _write(connection, chance)
        pause(0.1)


def _write(connection: Any, chance: random.Random) -> None:
    policy, period = chance.choice(list(POLICIES)), int(time.time() / KEY_S)
    key, call = f"{policy}.{period}", uuid.uuid4().hex
    lock = "SELECT pg_advisory_xact_lock(hashtext(%s))", [key]
    # Some keys are also enqueued ahead of the relay. Others are added in another order than that of
    # their commits.
    has_shortcuts = period % 2 and policy in ("none", "replace", "debounce")
    if has_shortcuts:
        connection.execute(*lock)
    pending = outbox.add(connection, note.options(**POLICIES[policy]).call(key, call), row_id=call)
    pause(chance.uniform(0, 0.05))
    connection.execute(*lock)
    connection.execute("INSERT INTO commits (key, call) VALUES (%s, %s)", [key, call])
    if chance.random() < 0.2:
        connection.rollback()
        return
    connection.commit()
    if has_shortcuts and chance.random() < 0.5:
        pending.enqueue()


def faults_of(key: str, commits: Sequence[str], effects: Sequence[str]) -> Counter[str]:
    """Compare the calls that have run or wait with those that were committed, both in order."""
    policy, places = key.partition(".")[0], {call: at for at, call in enumerate(commits)}
    first, last = commits[:1], commits[-1:]
    needed = {"reject": first, "keep": first, "replace": last, "debounce": last}.get(
        policy, commits
    )
    order = [places[call] for call in effects if call in places]
    allowed = len(needed) if policy in ("reject", "replace") else len(set(effects))
    return Counter(
        {
            "missing": len(set(needed) - set(effects)),
            "twice": max(0, len(effects) - allowed),
            "stale": 0 if policy == "none" else sum(a > b for a, b in itertools.pairwise(order)),
            "from a rollback": len(effects) - len(order),
        }
    )
