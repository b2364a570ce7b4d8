"""Every id that coord hands out finds its job, and any other text is an unknown job."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

from coord.errors import Misuse
from coord.workers import App, Flow, Kit, Outbox, State, UnknownJob


@pytest.fixture
def app() -> Iterator[App]:
    with Kit(made := App(strict=True)):
        yield made


def test_the_id_of_a_row_stands_for_its_job(app: App, tmp_path: Path) -> None:
    @app.job
    def order(flow: Flow) -> int:
        return flow.wait("paid", int)

    outbox = Outbox(app, database=f"sqlite:///{tmp_path}/db")
    with closing(sqlite3.connect(tmp_path / "db")) as db, db:
        outbox.create_table(db)
        paid, cancelled = (outbox.add(db, order.call()).id for _ in range(2))
    assert app.handle(paid).id == outbox.find(paid)
    app.jobs.signal(paid, "paid", 7)
    assert app.flows.view(paid).found.id == outbox.find(paid)
    app.jobs.cancel(cancelled)
    assert (app.handle(paid).result(), app.jobs.wait(cancelled).state) == (7, State.CANCELLED)


def test_the_id_of_a_row_cancels_a_job_that_is_due_next_week(tmp_path: Path) -> None:
    app = App(strict=True)

    @app.job(delay=timedelta(days=7))
    def remind() -> None: ...

    outbox = Outbox(app, database=f"sqlite:///{tmp_path}/db")
    with Kit(app) as kit:
        with closing(sqlite3.connect(tmp_path / "db")) as db, db:
            outbox.create_table(db)
            row = outbox.add(db, remind.call()).id
        kit.advance(days=6)
        assert app.handle(row).cancel() is State.CANCELLED


@pytest.mark.parametrize("text", ["abc", "", "a b:" + "0" * 21, "0" * 32, "x" * 9_999])
def test_any_other_text_is_an_unknown_job(app: App, text: str) -> None:
    assert app.jobs.find(text) is None
    for use in (app.handle, app.jobs.wait, app.jobs.cancel, app.flows.view):
        with pytest.raises(UnknownJob) as raised:
            use(text)
        assert isinstance(raised.value, Misuse) == (len(text) != 32)
        assert len(str(raised.value)) <= 300
        assert "option" not in str(raised.value)
