"""`outbox_queues` holds for whatever is written to the table."""

import sqlite3
import sys
from contextlib import closing, nullcontext
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from coord.cli.jobs import outbox as commands
from coord.errors import Misuse
from coord.workers import App, Encryption, Kit, Outbox, Relay, Unique
from coord.workers.outbox import relay as relay_module

app = App(outbox_queues=["mail", "tenant.*"])
outbox, unrestricted = Outbox(app), Outbox(App())


@app.job(queue="mail")
def send() -> None: ...


@pytest.fixture
def db(tmp_path):
    with Kit(app), closing(sqlite3.connect(tmp_path / "db")) as connection:
        outbox.create_table(connection)
        yield connection


@pytest.fixture
def relay(db, tmp_path):
    return Relay(outbox, f"sqlite:///{tmp_path}/db")


@pytest.mark.parametrize(
    ("refused", "why", "allowed"),
    [
        ({"queue": "pay"}, "'pay' is not in outbox_queues", {"queue": "tenant.7"}),
        ({"queue": "mail2"}, "'mail2' is not in outbox_queues", {}),
        ({"unique": Unique()}, "per_queue=True", {"unique": Unique(per_queue=True)}),
        ({"order": "pay:7"}, "order key is shared", {"order": "mail:7"}),
        ({"group": "@flow.1"}, "group is shared", {"group": "mail:news"}),
    ],
)
def test_a_row_that_reaches_further_is_set_aside(db, relay, refused, why, allowed):
    with pytest.raises(Misuse, match=why):
        outbox.add(db, send.options(**refused).call())
    bad = unrestricted.add(db, send.options(**refused).call())
    good = outbox.add(db, send.options(**allowed).call())
    db.commit()
    assert relay.run_once() == 1
    assert outbox.find(bad.id) is None
    assert outbox.find(good.id).queue == allowed.get("queue", "mail")
    assert [why in each.reason for each in relay.waiting()] == [True]


@pytest.mark.parametrize("codecs", [[], [Encryption({1: bytes(32)})]])
@pytest.mark.parametrize(
    ("declared", "foreign"),
    [
        ({"unique": Unique(key="{user}")}, {"unique": Unique(key="8")}),
        ({"unique": Unique()}, {"unique": Unique(scope="space")}),
        ({"unique": Unique(key=lambda user: str(user))}, {"order": "account.7"}),
        ({"order": "account.{user}"}, {"order": "account.8"}),
        ({"group": "exports"}, {"group": "@flow.1"}),
    ],
)
def test_a_strict_outbox_takes_only_the_keys_of_the_function(tmp_path, codecs, declared, foreign):
    strict, lax = App(strict=True, codecs=codecs), App(codecs=codecs)

    @strict.job(**declared)
    def export(user: int) -> None: ...

    own = Outbox(strict)
    with Kit(strict) as kit, closing(sqlite3.connect(tmp_path / "db")) as db:
        own.create_table(db)
        with pytest.raises(Misuse, match="or declare it on the function"):
            own.add(db, export.options(**foreign).call(7))
        good = own.add(db, export.call(7))
        bad = Outbox(lax).add(db, export.options(**foreign).call(7))
        db.commit()
        assert Relay(own, f"sqlite:///{tmp_path}/db").run_once() == 2
        jobs = {status.id: status.job for status in kit.jobs()}
        declared_job, other_job = (jobs[own.find(row.id)] for row in (good, bad))
        assert other_job.unique in ("", declared_job.unique) or other_job.unique[:8] == "default:"
        assert other_job.group in ("", "default:@flow.1")
        assert other_job.limits in (declared_job.limits, ("@order.default:account.7",))


@pytest.mark.parametrize(
    ("order", "limit"),
    [
        ("order.{shop}.{code}", "@order.order.north.A1"),
        ("order.{region}", "@order.default:order.A1"),
        (None, "@order.default:order.A1"),
    ],
)
def test_rows_of_the_previous_release_run_in_order_after_a_key_has_changed(tmp_path, order, limit):
    old, new, seen = App(strict=True), App(strict=True), []

    def deliver(shop: str, code: str, number: int, region: str = "") -> None:
        seen.append(number)

    before = old.job(order="order.{code}", unique=Unique(key="{number}"))(deliver)
    new.job(order=order)(deliver)
    with closing(sqlite3.connect(tmp_path / "db")) as db:
        Outbox(old).create_table(db)
        for number in (0, 1, 1, 2):
            Outbox(old).add(db, before.call("north", "A1", number))
        db.commit()
    with Kit(new) as kit:
        assert Relay(Outbox(new), f"sqlite:///{tmp_path}/db").run_once() == 4
        assert {status.job.limits for status in kit.jobs()} == {(limit,)}
        kit.run()
    assert seen == [0, 1, 2]


def test_a_single_run_of_the_old_release_takes_what_the_new_one_sets_aside(tmp_path, monkeypatch):
    old, new, url = App(strict=True), App(strict=True), f"sqlite:///{tmp_path}/db"
    seen: list[int] = []

    def note(number: int) -> None:
        seen.append(number)

    before = old.job(queue="notes", order="notes")(note)
    new.job(order="notes")(note)
    monkeypatch.setattr(relay_module, "BATCH_ROWS", 2)
    monkeypatch.setitem(sys.modules, "old", SimpleNamespace(app=old))
    monkeypatch.setattr(commands, "load_app", lambda *_: nullcontext(old))
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    monkeypatch.setattr(old, "configure", lambda *_, **__: None)
    with closing(sqlite3.connect(tmp_path / "db")) as db:
        unrestricted.create_table(db)
        unrestricted.add(db, send.call())  # which neither release takes
        for number in range(5):
            unrestricted.add(db, before.call(number))
        db.commit()
    with Kit(new):
        running = Relay(Outbox(new), url)
        assert running.run_once() == 0
        assert any("coord outbox relay --once" in each.reason for each in running.waiting())
    with Kit(old) as kit:
        result = CliRunner().invoke(commands.relay_, ["--once", "-A", "old:app", url])
        assert result.stdout == "5 rows enqueued\n", result.exception
        kit.run()
    assert seen == [0, 1, 2, 3, 4]
    assert [each.rows for each in Relay(Outbox(old), url).waiting()] == [1]


def test_the_id_of_a_row_cannot_name_another_key(db, relay):
    outbox.add(db, send.call())
    db.execute("UPDATE coord_outbox SET id = 'ahead/key/f'")
    db.commit()
    assert relay.run_once() == 0
    assert "hexadecimal" in relay.waiting()[0].reason


@dataclass
class Seat:
    place: tuple[int, int]
    guests: list[str]


@pytest.mark.parametrize("codecs", [[], [Encryption({1: bytes(32)})]])
@pytest.mark.parametrize(
    "key",
    [
        "{pair}",
        "{seat}",
        "{pair}.{seat}.{loose}",
        lambda pair, **_: {(1, 2): "found"}[pair],
        lambda seat, **_: str(seat["place"]),
    ],
)
def test_a_key_from_a_tuple_is_the_same_as_without_the_outbox(tmp_path, codecs, key):
    strict = App(strict=True, codecs=codecs)

    @strict.job(unique=Unique(key=key, policy="keep"), order="pair.{pair}", delay=60)
    def book(pair: tuple[int, int], seat: Seat, loose) -> None: ...

    own = Outbox(strict, database=f"sqlite:///{tmp_path}/db")
    given = (1, 2), Seat((3, 4), ["ann"]), [(5, 6)]
    with Kit(strict) as kit, closing(sqlite3.connect(tmp_path / "db")) as db:
        own.create_table(db)
        with pytest.raises(Misuse, match="or declare it on the function"):
            own.add(db, book.options(order="pair.(1, 3)").call(*given))
        row = own.add(db, book.call(*given))
        db.commit()
        kit.run()
        assert own.find(row.id) == book.enqueue(*given).id
