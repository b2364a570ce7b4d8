"""One application runs on coord and on Redis. The manual lists everything that looks different."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from benchmarks.celery.celery_sides import redis_side
from coord.testing.local_cluster import stop

pytestmark = [
    pytest.mark.integration,
    pytest.mark.timeout(600),
]

ROOT = Path(__file__).parents[2]
MANUAL = ROOT / "docs/integrations/celery.md"
CUT = "(this list is cut: more delayed tasks wait; see `coord celery tasks`)"
DIFFERENCES = {
    "The state of a delayed task in Flower": ("RECEIVED", "PENDING"),
    "Delayed tasks of a queue without a worker": (False, True),
    "More than 1,000 delayed tasks": ([True, ["echo"]], [False, [CUT, "echo"]]),
    "`celery purge` with delayed tasks": (2, 1),
    "A task that is revoked while no worker runs": ("SUCCESS", "REVOKED"),
    "The order of priorities": ([0, 3, 9], [9, 3, 0]),
}
"""What each row of the manual means, on Redis and on coord."""


def listed_differences():
    section = MANUAL.read_text().partition("\n## What differs\n")[2].partition("\n#")[0]
    return re.findall(r"^\| (.+?) \|", section, re.MULTILINE)[1:]


def start_observer(folder, url, *beat_options):
    folder.mkdir()
    environment = os.environ | {"BILLING_BROKER": url, "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "tests.celery.observations", *beat_options]
    with (folder / "observer.log").open("wb") as log:
        return subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log)


def observations(folder, observer):
    assert observer.wait() == 0, "".join(log.read_text()[-3000:] for log in folder.glob("*.log"))
    return json.loads((folder / "observations.json").read_text())


def test_only_what_the_manual_lists_differs_from_redis(broker_url, tmp_path):
    pytest.importorskip("redis")
    if not shutil.which("redis-server"):
        pytest.skip("needs redis-server")
    with redis_side(tmp_path) as redis, ExitStack() as stack:
        observers = {
            "redis": start_observer(tmp_path / "redis", redis.broker),
            "coord": start_observer(tmp_path / "coord", broker_url, "-S", "coord"),
        }
        for observer in observers.values():
            stack.callback(stop, observer)
        on_redis, on_coord = (observations(tmp_path / name, observers[name]) for name in observers)

    assert "OBSERVATION FAILED" not in json.dumps(on_redis)
    assert on_coord.keys() == on_redis.keys()
    pairs = {name: (on_redis[name], on_coord[name]) for name in on_redis}
    differences = {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}
    assert differences == {name: DIFFERENCES[name] for name in listed_differences()}
