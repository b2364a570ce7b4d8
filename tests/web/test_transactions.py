"""The jobs equal the committed rows, whatever a transaction has gone through."""

import json
import os
import uuid
from collections import defaultdict
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import sqlalchemy
from sqlalchemy.orm import Session

from coord.errors import Misuse
from coord.workers import App, Outbox, Relay, State
from tests.web.drawn_transactions import run_drawn

pytestmark = pytest.mark.integration
HERE = Path(__file__).parent
KINDS = pytest.mark.parametrize("kind", ["sqlite", "postgresql"])
SEEDS = pytest.mark.parametrize("seed", range(int(os.environ.get("TRANSACTION_SEEDS", "1"))))


@SEEDS
@KINDS
@pytest.mark.parametrize("mode", ["outbox", "on_commit"])
def test_the_jobs_equal_the_committed_rows_under_django(mode, kind, seed, server, start, tmp_path):
    port = "" if kind == "sqlite" else str(server(kind).port)
    process = start(
        str(HERE / "drawn_transactions.py"),
        str(seed),
        PYTHONPATH=os.pathsep.join((str(HERE / "django_site"), str(HERE.parents[1]))),
        DJANGO_SETTINGS_MODULE="shop.settings",
        ENQUEUE=mode,
        POSTGRES_PORT=port,
    )
    assert process.wait() == 0, (tmp_path / "log").read_text()
    found = json.loads((tmp_path / "found.json").read_text())
    assert (found["jobs"], found["signalled"]) == (found["orders"], found["tasks"])
    assert 10 < len(found["orders"]) < found["tried"] - 10


class Alchemy:
    """Calls `enqueue` for every row after each commit, as a careless application would."""

    errors = (sqlalchemy.exc.DBAPIError, sqlalchemy.exc.PendingRollbackError)

    def __init__(self, engine, outbox):
        self.session, self.outbox, self.relay = Session(engine), outbox, Relay(outbox, engine)
        self.ship = outbox.app.job(name="ship")(lambda order: None)
        self.orders, self.nested = f"{outbox.table.name}_orders", self.session.begin_nested

    @contextmanager
    def outermost(self, is_relay_first):
        self.pending = []
        with self.session.begin():
            yield
        if is_relay_first:
            self.relay.run_once()
        for each in self.pending:
            with suppress(Misuse):
                each.enqueue()

    def execute(self, statement):
        return self.session.execute(sqlalchemy.text(statement))

    def add(self, order, chance):
        self.execute(f"INSERT INTO {self.orders} VALUES ({order})")
        self.pending.append(self.outbox.add(self.session, self.ship.call(order)))

    def savepoint(self):
        self.execute(f"SAVEPOINT {(name := f's{uuid.uuid4().hex}')}")
        return name

    def undo(self, name):
        self.execute(f"ROLLBACK TO SAVEPOINT {name}")

    def release(self, name):
        self.execute(f"RELEASE SAVEPOINT {name}")


@SEEDS
@KINDS
def test_the_jobs_equal_the_committed_rows_under_sqlalchemy(
    kind, seed, server, endpoints, tmp_path
):
    url = f"sqlite:///{tmp_path}/db" if kind == "sqlite" else server(kind).url
    engine = sqlalchemy.create_engine(url.replace("postgresql:", "postgresql+psycopg:"))
    name = f"t{uuid.uuid4().hex}"
    with App(endpoints, space=f"{name}/") as app:
        library = Alchemy(engine, Outbox(app, name))
        library.relay.create_table()
        with library.session.begin():
            library.execute(f"CREATE TABLE {library.orders} (number INTEGER)")
        tried = run_drawn(library, seed)
        library.relay.run_once()
        with library.session:
            orders = sorted(library.execute(f"SELECT number FROM {library.orders}").scalars())
        jobs = sorted(each.args["order"] for each in app.jobs.every("default", State.READY))
    engine.dispose()
    assert jobs == orders
    assert 10 < len(orders) < tried - 10


@SEEDS
@pytest.mark.parametrize("kind", ["sqlite", "postgresql", "mysql"])
def test_the_effects_equal_the_committed_calls_in_order(kind, seed, server, start, tmp_path):
    url = "sqlite://" if kind == "sqlite" else server(kind).url
    count = os.environ.get("TRANSACTIONS", "12")  # the history of a schedule must not be trimmed
    process = start(str(HERE / "ordered_calls.py"), str(seed), count, url)
    assert process.wait() == 0, (tmp_path / "log").read_text()
    found = json.loads((tmp_path / "found.json").read_text())
    assert sorted(found["effects"]) == sorted(number for _, number, *_ in found["calls"])
    assert 10 < len(found["calls"]) < found["tried"]
    assert any(tmp_path.glob("killed-*"))
    ordered = defaultdict(list)
    for alias, number, transaction, call in found["calls"]:
        ordered[transaction].append(number)
        if call not in ("job", "pipeline"):  # the others have a key for each database
            ordered[alias, call].append(number)
    for numbers in ordered.values():
        assert [each for each in found["effects"] if each in numbers] == sorted(numbers)
