"""`serve`, `up` and `worker start` as a service manager runs them: without any argument."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import coord
from coord.testing.local_cluster import free_base_port, started_cluster, stop
from tests.waiting import until

pytestmark = pytest.mark.integration


@contextmanager
def running(folder: Path, *words: str, **variables: str) -> Iterator[Path]:
    """Run a command with no variables of ours but these; yield its log; it must end with 0."""
    root = str(Path(__file__).resolve().parents[3])
    kept = {name: value for name, value in os.environ.items() if not name.startswith("COORD_")}
    paths = os.pathsep.join((root, str(folder)))
    log_file = folder / "log"
    with log_file.open("wb") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "coord.cli", *words],
            env=kept | {"PYTHONPATH": paths} | variables,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
    try:
        yield log_file
    finally:
        code = stop(process)
    assert code == 0, log_file.read_text()


def test_a_member_runs_from_file_and_variables_and_logs_them(tmp_path: Path) -> None:
    base_port = free_base_port(1)
    peer, client = (f"tcp://127.0.0.1:{base_port + kind}" for kind in (11, 12))
    (tmp_path / "coord.toml").write_text(
        f'[serve]\nname = "n1"\ndata-dir = "data"\nlisten-peer = "{peer}"\n'
        f'listen-client = "tcp://127.0.0.1:1"\ninitial-cluster = ["n1={peer}"]\n'
        'log-format = "json"\n[worker]\nslots = 3\n'
    )
    variables = {"COORD_SERVE_CONFIG": "coord.toml", "COORD_SERVE_LISTEN_CLIENT": client}
    with running(tmp_path, "serve", **variables) as log, coord.connect(client) as used:
        used.put("a", "1")
        assert used.get("a").count == 1
        first = json.loads(log.read_text().splitlines()[0])
    assert first["event"] == "settings read"
    assert first["file"] == "coord.toml"
    assert sorted(first["variables"]) == sorted(variables)


def test_a_local_cluster_runs_from_variables_that_its_nodes_do_not_see(tmp_path: Path) -> None:
    ready = tmp_path / "ready"
    variables = {
        "COORD_UP_NODES": "2",
        "COORD_UP_DATA_DIR": "data",
        "COORD_UP_BASE_PORT": str(free_base_port(2)),
        "COORD_UP_READY_FILE": str(ready),
        # Of a member beside it, whose listener would be refused here.
        "COORD_SERVE_LISTEN_CLIENT": "nowhere",
        "COORD_SERVE_CONFIG": "missing.toml",
    }
    with running(tmp_path, "up", **variables) as log:
        until(ready.exists, log.read_text)
        assert len(json.loads(ready.read_text())["nodes"]) == 2


def test_a_worker_runs_from_a_file(tmp_path: Path) -> None:
    (tmp_path / "no_jobs.py").write_text("from coord.workers import App\n\napp = App()\n")
    with started_cluster(tmp_path, nodes=1) as cluster:
        (tmp_path / "coord.toml").write_text(
            '[worker]\napp = "no_jobs:app"\nname = "w1"\nslots = 1\nqueues = ["mail", "post"]\n'
            f'endpoints = "{cluster.endpoints}"\n'
        )
        with running(tmp_path, "worker", "start", COORD_WORKER_CONFIG="coord.toml") as log:
            until(lambda: "worker w1: 1 slot for" in log.read_text(), log.read_text)
        told = log.read_text()
    assert "coord: settings from coord.toml, COORD_WORKER_CONFIG" in told
    assert "worker w1: 1 slot for mail, post" in told
