"""A row is deduplicated against a job whose unique key 0.11.0 has made from a passed default."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from attrs import evolve
from msgspec.structs import replace

from coord.workers import App, Kit, Outbox, Relay, Unique
from coord.workers.outbox import restrictions
from coord.workers.outbox.rows import decode_row, encode_row

GOLDEN = Path(__file__).parents[2] / "golden/outbox-row-legacy-key.json"


def declare(app, name="reindex"):
    @app.job(name=name, unique=Unique(policy="keep"), delay="1h")
    def reindex(item: str, full: bool = False) -> None: ...

    return reindex


def relay_one(app, call, folder):
    """Add a row, and return the ID of its job."""
    outbox = Outbox(app)
    with closing(sqlite3.connect(folder / "db")) as db:
        outbox.create_table(db)
        row = outbox.add(db, call)
        db.commit()
    assert Relay(outbox, f"sqlite:///{folder}/db").run_once() == 1
    return str(outbox.find(row.id))


@pytest.mark.parametrize("strict", [False, True])
def test_a_row_joins_the_job_of_the_previous_release(tmp_path, strict):
    app = App(strict=strict)
    call = declare(app).call("mug", full=False)
    with Kit(app):
        (waiting,) = app.enqueue_many([evolve(call, defaults={})])  # as 0.11.0 has stored it
        assert relay_one(app, call, tmp_path) == waiting.id


def test_a_strict_outbox_ignores_the_legacy_key_of_another_function(tmp_path, monkeypatch):
    app = App(strict=True)
    call, other_call = declare(app).call("mug"), declare(app, "other").call("mug")
    foreign = (other_call.new_job(0).job.unique, "")
    monkeypatch.setattr(
        restrictions,
        "encode_row",
        lambda new, space, *_, **__: encode_row(replace(new, legacy_unique=foreign), space),
    )
    with Kit(app):
        (other,) = app.enqueue_many([other_call])
        assert relay_one(app, call, tmp_path) != other.id


def test_the_stored_format_stays_readable():
    new = declare(App()).call("mug", full=False).new_job(0)
    assert new.legacy_unique
    assert decode_row(GOLDEN.read_text()).legacy_unique == new.legacy_unique
