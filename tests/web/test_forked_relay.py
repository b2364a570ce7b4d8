"""With `--preload`, a relay that needs its own process is a fork of the application."""

import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests import shifted_clock
from tests.processes import is_gone
from tests.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(sys.platform != "linux", reason="this machine has no Linux, which forks"),
]
SHOP = """
import os, sqlite3
os.environ["PGAPPNAME"] = "shop"  # which a relay on threads of the worker would lack
from coord.workers import App, Outbox
with open("imports", "a") as file:
    file.write(".")
app = App(space=os.path.basename(os.getcwd()) + "/")
outbox = Outbox(app, database=os.environ.get("NAMED"))
@app.job
def ship() -> None:
    with open("shipped", "a") as file:
        file.write(".")
def order() -> None:
    with sqlite3.connect("shop.db") as connection:
        outbox.add(connection, ship.call())
    os._exit(0)  # so that only a relay can enqueue it
"""


@pytest.mark.parametrize("is_named", [False, True])
def test_a_forked_relay_needs_no_import_and_survives_a_full_log_disk(
    endpoints: str, tmp_path: Path, is_named: bool
) -> None:
    shifted_clock.skip_if_shifted(shifted_clock.FORKS)
    (tmp_path / "shop.py").write_text(SHOP)
    (tmp_path / "worker.toml").write_text('[worker]\napp = "shop"\npreload = true\n')
    (tmp_path / "shop.db").touch()
    environment = os.environ | {"COORD_ENDPOINTS": endpoints}
    coord, database = [sys.executable, "-m", "coord.cli"], "sqlite:///shop.db"
    environment |= {"NAMED": database} if is_named else {}
    given = [] if is_named else [database]
    for command in (
        [*coord, "outbox", "create", "-A", "shop", *given],
        [sys.executable, "-c", "import shop; shop.order()"],
    ):
        subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    (tmp_path / "imports").unlink()
    start = [*coord, "worker", "start", "--config", "worker.toml", "-c", "1"]
    start += [f"--relay={each}" for each in given]
    with (
        Path("/dev/full").open("wb") as full,
        subprocess.Popen(start, cwd=tmp_path, env=environment, stderr=full) as worker,
    ):
        try:
            until(lambda: (tmp_path / "shipped").exists() or bool(worker.poll()))
            family = [each.pid for each in psutil.Process(worker.pid).children(recursive=True)]
        finally:
            worker.terminate()
    assert (worker.returncode, (tmp_path / "imports").read_text()) == (0, ".")
    assert len(family) == 3  # the application, a child and the relay
    until(lambda: all(map(is_gone, family)))
