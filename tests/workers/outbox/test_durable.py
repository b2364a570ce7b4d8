"""A durable function adds rows to an outbox in its steps, because its body runs many times."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from coord.workers import App, AsyncFlow, Flow, JobFailed, Kit, Outbox


def test_a_row_is_added_once_in_a_step_and_refused_in_the_body(tmp_path: Path) -> None:
    app, sent = App(strict=True), list[str]()
    outbox = Outbox(app, database=f"sqlite:///{tmp_path}/db")

    @app.job
    def mail(text: str) -> None:
        sent.append(text)

    def add(text: str) -> None:
        with closing(sqlite3.connect(tmp_path / "db")) as db, db:
            outbox.create_table(db)
            outbox.add(db, mail.call(text))

    @app.job(max_attempts=1)
    def order(flow: Flow) -> None:
        flow.step(add, "step")
        flow.sleep(days=1)
        add("body")

    @app.job(max_attempts=1)
    async def awaiting(flow: AsyncFlow) -> None:
        await outbox.add_async(None, mail.call("body"))

    with Kit(app) as kit:
        handles = order.enqueue(), awaiting.enqueue()
        kit.advance(days=1)
        for each in handles:
            with pytest.raises(JobFailed, match="repeat this row of an outbox; do it in a step"):
                each.result()
    assert sent == ["step"]
