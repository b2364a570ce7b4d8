"""Commands take any id of a job, and refuse a signal that a strict application never awaits."""

import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from coord.workers import App, Flow, Kit, Outbox, State

app = App(strict=True)


@app.job
def order(flow: Flow) -> None:
    flow.wait("approved")
    flow.wait("collected")


@app.job
def vote(flow: Flow, who: str) -> None:
    flow.wait("opened")
    flow.wait(f"vote.{who}")


@pytest.fixture
def kit(coord_command: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Kit]:
    monkeypatch.setitem(sys.modules, "named_shop", module := ModuleType("named_shop"))
    vars(module)["app"] = app
    with Kit(app) as entered:
        coord_command.cluster = entered._world.cluster
        yield entered


def test_a_misspelt_signal_is_refused_but_not_an_early_one(kit: Kit, coord_command: Any) -> None:
    job, other = order.enqueue(), vote.enqueue("ann")
    kit.run()
    signal = ("job", "signal", "-A", "named_shop:app")
    told = coord_command(*signal, job.id, "aproved")
    assert (told.exit_code, "similar names: approved" in told.stderr) == (1, True)
    for given in ((job.id, "collected"), (job.id, "x", "--no-known"), (other.id, "vote.ann")):
        assert coord_command(*signal, *given).exit_code == 0
    assert coord_command(*signal, job.id, "approved").exit_code == 0
    assert job.wait().state is State.DONE


def test_the_id_of_a_row_names_its_job(kit: Kit, coord_command: Any, tmp_path: Path) -> None:
    outbox = Outbox(app)
    with closing(sqlite3.connect(tmp_path / "db")) as db, db:
        outbox.create_table(db)
        row = outbox.add(db, order.call())
    told = coord_command("job", "show", row.id)
    assert (told.exit_code, "has not been relayed yet" in told.stderr) == (1, True)
    job = row.enqueue()
    assert job.id in coord_command("job", "show", row.id).stdout
    assert coord_command("job", "cancel", row.id).exit_code == 0
    assert "cancelled" in coord_command("job", "wait", row.id).output
    assert coord_command("job", "show", "abc").exit_code == 1
