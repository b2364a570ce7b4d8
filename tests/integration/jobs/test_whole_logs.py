"""Long logs on a real member, through the commands and a job handle."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from coord.testing.local_cluster import started_cluster
from coord.workers import App, Job
from tests.waiting import TIMEOUT_S
from tests.workers.worker import chatty_app

pytestmark = pytest.mark.integration


def test_the_commands_and_a_handle_read_every_line(tmp_path):
    with started_cluster(tmp_path, nodes=1) as cluster, App(cluster.endpoints) as app:

        def coord(words):
            return subprocess.check_output(
                [sys.executable, "-m", "coord.cli", *words.split()],
                cwd=Path(chatty_app.__file__).parent,
                env=os.environ | {"COORD_ENDPOINTS": cluster.endpoints},
                text=True,
                timeout=TIMEOUT_S,
            )

        expected = chatty_app.lines(5_000)
        handle = app.handle(app.jobs.enqueue("default", Job("talk", {"count": 5_000})))
        coord("worker start -A chatty_app:app -c 1 --until-empty")
        assert [(log.attempt.number, log.text) for log in handle.logs()] == [(1, expected)]
        assert "".join(handle.follow_logs()) == expected
        assert coord(f"job logs {handle.id} --follow").partition("\n")[2] == expected
        (attempt,) = json.loads(coord(f"job logs {handle.id} -w json"))
        assert (attempt["log"], attempt["full_log"]) == (handle.wait().log, expected)
        budget = json.loads(coord("job log-budget 5MB -w json"))
        assert budget["budget_bytes"] == 5_000_000
        assert budget["functions"] == {"talk": pytest.approx(len(expected.encode()), rel=0.01)}
