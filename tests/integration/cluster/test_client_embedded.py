"""The embedded default: started by whoever comes first, shared, and still there after a crash."""

import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

import coord
from coord.client.config.embedded import place_of
from coord.workers import App, Outbox, Relay, UnknownJob
from tests.processes import is_gone
from tests.waiting import until

pytestmark = pytest.mark.integration

PROGRAM = """
import sys
import coord
with coord.connect(timeout=30) as client:
    client.put("seen/", sys.argv[1], sequence=True)
    print(client.status().cluster)
"""


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setenv("COORD_HOME", str(tmp_path))
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    yield tmp_path
    with suppress(ProcessLookupError, FileNotFoundError):
        os.kill(node_pid(tmp_path), signal.SIGKILL)


def node_pid(home: Path) -> int:
    return int((home / "lock").read_text())


def test_processes_that_start_at_once_share_one_node(home: Path) -> None:
    programs = [
        subprocess.Popen([sys.executable, "-c", PROGRAM, str(at)], stdout=subprocess.PIPE)
        for at in range(6)
    ]
    said = {program.communicate(timeout=60)[0] for program in programs}
    assert len(said) == 1
    assert [program.returncode for program in programs] == [0] * 6
    with coord.connect() as client:
        values = sorted(kv.value for kv in client.get("seen/", prefix=True).kvs)
    assert values == [b"%d" % at for at in range(6)]


def test_next_client_restarts_a_crashed_embedded_store_with_its_data(home: Path) -> None:
    with coord.connect() as client:
        client.put("k", "kept")
    pid = node_pid(home)
    os.kill(pid, signal.SIGKILL)
    until(lambda: is_gone(pid), "the node did not end")
    with coord.connect(timeout=30) as client:
        assert client.get("k").kvs[0].value == b"kept"
    assert node_pid(home) != pid


def test_embedded_store_outlives_the_process_that_started_it(home: Path) -> None:
    subprocess.run([sys.executable, "-c", PROGRAM, "0"], check=True, stdout=subprocess.PIPE)
    assert not is_gone(node_pid(home))


def test_programs_continue_after_the_embedded_store_ends_and_share_a_new_one(home: Path) -> None:
    with (
        coord.connect(timeout=30) as one,
        coord.connect(timeout=30) as other,
        other.watch("k") as changes,
    ):
        one.put("k", "before")
        pid = node_pid(home)
        os.kill(pid, signal.SIGTERM)  # as a service manager does to all that a service started
        until(lambda: is_gone(pid), "the node did not end")
        one.put("k", "after")
        seen = [event.kv.value for _ in range(2) for event in next(changes).events]
        assert seen == [b"before", b"after"]
        assert one.status().cluster == other.status().cluster
    assert node_pid(home) != pid


def test_embedded_store_is_private_in_any_location(home: Path) -> None:
    home.chmod(0o777)
    before = os.umask(0)
    try:
        with coord.connect(timeout=30) as client:
            client.put("k", "mine")
    finally:
        os.umask(before)
    found = {path.name: path.lstat().st_mode & 0o077 for path in home.rglob("*")}
    assert {"client", "data", "lock", "node.log", "peer"} <= found.keys()
    assert [name for name, rights_of_others in found.items() if rights_of_others] == []


def test_embedded_store_folder_is_closed_to_other_users(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COORD_HOME", str(home / "new"))
    before = os.umask(0)
    try:
        place = place_of(os.environ)
    finally:
        os.umask(before)
    assert place.home.stat().st_mode & 0o777 == 0o700


def test_a_saved_outbox_id_is_unknown_after_the_store_is_lost(home: Path) -> None:
    database = home / "shop.db"
    app = App(strict=True)
    outbox = Outbox(app, database=f"sqlite:///{database}")

    @app.job
    def export(customer: str) -> None: ...

    def request_export(customer: str) -> str:
        with closing(sqlite3.connect(database)) as connection, connection:
            outbox.create_table(connection)
            row = outbox.add(connection, export.call(customer))
        Relay(outbox).run_once()
        return row.id

    with closing(app):
        saved_id = request_export("ann")
        assert app.handle(saved_id).status().args == {"customer": "ann"}
    os.kill(pid := node_pid(home), signal.SIGKILL)
    until(lambda: is_gone(pid), "the node did not end")
    shutil.rmtree(home / "data")
    with closing(app):
        request_export("bob")
        with pytest.raises(UnknownJob):
            app.progress(saved_id)
