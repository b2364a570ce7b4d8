"""A worker shares its imports with its children, and jobs cannot tell."""

import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from contextlib import ExitStack, closing
from pathlib import Path

import psutil
import pytest

from coord.cli.jobs.workers.early_fork import _is_plain_worker_command
from coord.testing.local_cluster import started_cluster
from coord.workers import App
from tests import shifted_clock
from tests.coord.cli.jobs.workers import observer_app
from tests.processes import is_gone
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.real_start,
    pytest.mark.integration,
    pytest.mark.skipif(
        sys.platform != "linux", reason="this machine has no Linux, where workers fork"
    ),
]
COORD = Path(sys.executable).with_name("coord")


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with started_cluster(tmp_path_factory.mktemp("member"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def app(endpoints):
    with closing(App(endpoints)) as app:
        yield app


@pytest.fixture
def start(endpoints, tmp_path):
    """Give a function that starts a worker in `tmp_path`, with files as its standard streams."""
    shifted_clock.skip_if_shifted(shifted_clock.FORKS)
    shutil.copy(Path(__file__).with_name("observer_app.py"), tmp_path)
    with ExitStack() as stack, (tmp_path / "log").open("w+") as log:

        def start_worker(*options, wrapper=()):
            command = [*wrapper, COORD, "worker", "start", "-A", "observer_app", "-c1", *options]
            worker = psutil.Popen(
                [*command, "--endpoints", endpoints],
                cwd=tmp_path,
                stdin=log,
                stdout=log,
                stderr=log,
            )
            stack.enter_context(worker)
            stack.callback(lambda: is_gone(worker.pid) or worker.terminate())
            return worker

        yield start_worker


def run(app, name):
    return app.enqueue(getattr(observer_app, name).call()).result(timeout=TIMEOUT_S)


def test_a_job_sees_the_same_in_a_fork_as_in_a_new_program(start, app):
    start("--jobs-per-child-max=1", wrapper=["nohup"])
    in_fork = run(app, "observe")
    in_program = run(app, "observe")
    assert (in_fork.pop("is_fork"), in_program.pop("is_fork")) == (True, False)
    assert in_fork.pop("descriptors") <= in_program.pop("descriptors")  # uvloop leaks some
    assert in_fork == in_program


@pytest.mark.parametrize("option", ["--reload", "--preload"])
def test_a_signal_by_name_reaches_only_the_worker(start, app, tmp_path, option):
    os.mkfifo(tmp_path / "release")
    worker = start(option)
    assert run(app, "origin")["is_fork"]
    job = app.enqueue(observer_app.wait_for_release.call())
    until((tmp_path / "started").exists)
    children = worker.children(recursive=True)
    matches = [
        process.pid
        for process in (worker, *children)
        if "coord worker start" in " ".join(process.cmdline()) or process.name() == "coord"
    ]
    assert matches == [worker.pid]
    assert {child.cmdline()[0] for child in children} == {"coord.workers.child"}
    worker.send_signal(signal.SIGTERM)
    (tmp_path / "release").write_text("finished")
    assert job.result(timeout=TIMEOUT_S) == "finished"
    assert worker.wait(TIMEOUT_S) == 0, (tmp_path / "log").read_text()
    assert all(is_gone(child.pid) for child in children)


def test_a_reload_forks_until_a_package_is_installed(start, app, tmp_path, monkeypatch):
    def edit(version):
        with (tmp_path / "observer_app.py").open("a") as source:
            source.write(f"VERSION = {version}\n")
        return until(
            lambda: (seen := run(app, "origin"))["version"] == version and seen, pause_s=0.2
        )

    monkeypatch.setenv("PYTHONUSERBASE", str(tmp_path))
    start("--reload")
    first = run(app, "origin")
    second = edit(2)
    assert second["is_fork"]
    assert second["random"] != first["random"]
    os.makedirs(sysconfig.get_path("purelib", "posix_user", {"userbase": tmp_path}))
    assert not edit(3)["is_fork"]


@pytest.mark.parametrize("file", ["agent/sitecustomize.py", "click.py"])
def test_an_agent_or_a_shadowed_module_prevents_the_fork(start, app, tmp_path, monkeypatch, file):
    (tmp_path / "agent").mkdir()
    (tmp_path / file).touch()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "agent"), prepend=os.pathsep)
    start()
    assert not run(app, "origin")["is_fork"]


def test_a_spare_that_cannot_change_its_title_is_not_used():
    script = """
import os, sys
from coord.process import spare
spare._ARGUMENT_ADDRESSES = slice(0)
with spare.spare_for("coord.workers.child"):
    print(spare.has_spare(), spare.run_in_spare([sys.executable, "-m", "coord.workers.child"]))
"""
    shifted_clock.skip_if_shifted(shifted_clock.FORKS)
    assert subprocess.check_output([sys.executable, "-c", script]) == b"True None\n"


@pytest.mark.parametrize(
    ("arguments", "forks"),
    [
        ("-m coord.cli worker start -A shop", True),
        ("/opt/bin/coord dev", True),
        ("-m coord worker list", False),
        ("-O -m coord worker start", False),
        ("wrapper.py worker start", False),
    ],
)
def test_only_a_plain_worker_command_forks(arguments, forks):
    assert _is_plain_worker_command(arguments.split()) == forks
