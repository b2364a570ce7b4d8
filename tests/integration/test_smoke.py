"""The main features work together on a real cluster with a real worker."""

import runpy
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

from coord.testing.local_cluster import started_cluster, stop
from coord.workers import RunState, StageState
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration

APPLICATION = """
from datetime import date
from pathlib import Path
from coord.workers import App, PipelineBuilder, all_done

app = App()

@app.job(queue="uploads", partition="{day}/{shop}", latest_wins=False)
def upload(day: date, shop: str, sold: int) -> None:
    Path(f"{shop}.sold").write_text(str(sold))

@app.job
def report() -> None:
    total = sum(int(path.read_text()) for path in Path().glob("*.sold"))
    with open("reports", "a") as file:
        print(total, file=file)

@app.job
def tick() -> None:
    Path("ticked").touch()

sales = PipelineBuilder("sales")
sales.stage(report, gate=all_done("uploads", 2))()
"""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """Yield the names of the application, while three members and its worker are running."""
    (tmp_path / "shop.py").write_text(APPLICATION)
    with started_cluster(tmp_path) as cluster:
        monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)
        names = runpy.run_path(str(tmp_path / "shop.py"), run_name="shop")
        command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", "shop", "-c", "1"]
        worker = subprocess.Popen([*command, "-Q", "default,uploads"], cwd=tmp_path)
        try:
            with names["app"]:
                yield names
        finally:
            stop(worker)


def test_a_schedule_fires_and_a_pipeline_waits_for_its_uploads(shop, tmp_path):
    app = shop["app"]
    app.schedule("tick", "* * * * * *", shop["tick"].call())
    until((tmp_path / "ticked").exists)

    day = datetime.now(UTC).date() - timedelta(days=2)
    app.schedule("sales", "30 23 * * *", shop["sales"].build(), zone="UTC", paused=True)
    run = app.schedules.run("sales", due=day)
    shop["upload"].enqueue(day, "north", 3).result(timeout=TIMEOUT_S)
    with guaranteed():
        assert app.pipelines.status(run).stages["report"].state is not StageState.DONE
        shop["upload"].enqueue(day, "south", 4)
        assert app.pipelines.wait(run, timeout=TIMEOUT_S).state is RunState.DONE
        assert (tmp_path / "reports").read_text() == "7\n"
