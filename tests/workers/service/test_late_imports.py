"""A worker imports a feature when it is first used, but never from another release."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import psutil
import pytest

import coord
from coord.process.exit_codes import ExitCode
from coord.testing.local_cluster import started_cluster
from coord.version import VERSION
from coord.workers import App, Every
from tests.processes import is_gone
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.real_start, pytest.mark.integration]

NEXT_VERSION = f"{VERSION}.post1"
SHOP = """
import importlib
import pathlib
from coord.version import VERSION
from coord.workers import App, Backoff, Snooze

app = App()

@app.job(name="version")
def version() -> str:
    return VERSION

@app.job(name="mark")
def mark() -> None:
    pathlib.Path("marked").touch()

@app.job(name="use_feature", max_attempts=2, backoff=Backoff(base_ms=10))
def use_feature() -> str:
    importlib.import_module("coord.workers.events.webhook")
    return VERSION

@app.job(name="follow_up", max_attempts=1)
def follow_up() -> str:
    version.enqueue().status()
    return VERSION

@app.job(name="call_partner", max_attempts=1, limits=["partner"])
def call_partner() -> str:
    if not pathlib.Path("paused").exists():
        pathlib.Path("paused").touch()
        raise Snooze(after=0.01, pause="partner")
    return VERSION
"""
declarations = App()


@declarations.job(name="version")
def version() -> str: ...
@declarations.job(name="mark")
def mark() -> None: ...
@declarations.job(name="use_feature")
def use_feature() -> str: ...
@declarations.job(name="follow_up", max_attempts=1)
def follow_up() -> str: ...
@declarations.job(name="call_partner", max_attempts=1, limits=["partner"])
def call_partner() -> str: ...


class Site:
    """A member, and a worker with one child."""

    def __init__(self, folder, stack):
        self.folder = folder
        self._stack = stack
        (folder / "shop.py").write_text(SHOP)
        (folder / "data").mkdir()
        self._endpoints = stack.enter_context(started_cluster(folder / "data", nodes=1)).endpoints
        self.app = stack.enter_context(closing(App(self._endpoints)))

    def start_worker(self, **variables):
        worker = self.spawn_worker(**variables)
        until(lambda: "became steward" in self.log(), self.log)
        until(lambda: "features kept" in self.log(), self.log)
        return worker

    def spawn_worker(self, **variables):
        command = "coord worker start -A shop -c1 --name=old --log-level=debug"
        log = self._stack.enter_context((self.folder / "log").open("w"))
        worker = psutil.Popen(
            [sys.executable, "-m", *command.split()],
            cwd=self.folder,
            env=os.environ | {"COORD_ENDPOINTS": self._endpoints} | variables,
            stdout=log,
            stderr=subprocess.STDOUT,
        )
        self._stack.enter_context(worker)
        self._stack.callback(lambda: is_gone(worker.pid) or worker.terminate())
        return worker

    def install_coord(self):
        """Return a folder with a copy of coord, which a test may upgrade."""
        installed = self.folder / "installed"
        unfinished = shutil.ignore_patterns("*.pyc.*")  # other processes may be writing them
        shutil.copytree(Path(coord.__file__).parent, installed / "coord", ignore=unfinished)
        return installed

    def run(self, function):
        return self.app.enqueue(function.call()).result(timeout=TIMEOUT_S)

    def log(self):
        return (self.folder / "log").read_text()


@pytest.fixture
def site(tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def test_after_an_upgrade_in_place_new_features_run_in_processes_of_the_new_release(site):
    installed = site.install_coord()
    worker = site.start_worker(PYTHONPATH=str(installed))
    assert site.run(version) == VERSION

    (installed / "coord/version.py").write_text(f'VERSION = "{NEXT_VERSION}"\n')
    assert site.run(follow_up) == VERSION
    assert site.run(use_feature) == NEXT_VERSION
    site.app.schedule("often", Every(interval=1), mark.call())
    until((site.folder / "marked").exists, site.log)
    until(lambda: "became steward worker=old-steward" in site.log(), site.log)

    descendants = worker.children(recursive=True)
    worker.terminate()
    assert worker.wait(TIMEOUT_S) == 0
    until(lambda: all(is_gone(process.pid) for process in descendants))


def test_after_an_upgrade_in_place_a_worker_still_loads_its_own_features(site):
    installed = site.install_coord()
    worker = site.start_worker(PYTHONPATH=str(installed), PYTHONPROFILEIMPORTTIME="1")
    assert site.run(version) == VERSION
    assert "coord.workers.limits.pauses" not in site.log()

    (installed / "coord/version.py").write_text(f'VERSION = "{NEXT_VERSION}"\n')
    with (installed / "coord/workers/limits/pauses.py").open("a") as module:
        module.write("import sys; assert 'coord.cli.main' not in sys.modules  # not the worker\n")
    assert site.run(call_partner) == VERSION  # in its only attempt, and in the same child
    assert "coord.workers.limits.pauses" in site.log()
    worker.terminate()
    assert worker.wait(TIMEOUT_S) == 0
    assert "session lost" not in site.log()


def test_an_upgrade_before_the_features_are_kept_fails_the_start(site):
    installed = site.install_coord()
    upgrade = "pathlib.Path('installed/coord/version.py').write_text('VERSION = None')"
    (site.folder / "shop.py").write_text(SHOP + upgrade)  # the child runs this, before any job
    worker = site.spawn_worker(PYTHONPATH=str(installed))
    assert worker.wait(TIMEOUT_S) == ExitCode.NOT_DONE
    assert "worker old: 1 slot" in site.log()
    assert "is no longer installed; restart the process" in site.log()
