"""A reload finds the release that has taken the place of the worker's folder."""

import os
import re
import signal
import subprocess
import sys
from importlib import resources
from pathlib import Path
from unittest.mock import Mock

import click
import pytest

from coord.cli.jobs.workers import worker_start
from coord.cli.jobs.workers.new_release import hand_release_to
from coord.process.supervisor import Supervisor


@pytest.fixture
def start(monkeypatch):
    """Start a service in a folder; its reload returns where children have been started."""

    def started(folder):
        monkeypatch.chdir(folder)
        monkeypatch.setenv("PWD", str(folder))
        monkeypatch.setenv("NOTIFY_SOCKET", str(folder / "manager"))
        monkeypatch.setattr(Supervisor, "tell_ready", Mock())
        monkeypatch.setattr(worker_start, "structlog", Mock())
        monkeypatch.setattr(worker_start, "asyncio", loops := Mock())
        folders = []
        worker = Mock(restart_children=lambda: folders.append(Path.cwd().name))
        worker_start._become_ready(Supervisor(), worker, [])
        number, handler, *args = loops.get_running_loop().add_signal_handler.call_args.args
        assert number == signal.SIGHUP
        return lambda: handler(*args) or folders

    return started


def test_a_link_is_followed_anew(tmp_path, start):
    for release in ("one", "two"):
        (tmp_path / release).mkdir()
    (link := tmp_path / "app").symlink_to("one")
    reload = start(link)
    link.unlink()
    link.symlink_to("two")
    assert reload() == ["two"]


def test_children_stay_until_a_deleted_folder_is_replaced(tmp_path, start):
    (folder := tmp_path / "app").mkdir()
    reload = start(folder)
    folder.rmdir()
    assert reload() == []
    folder.mkdir()
    assert reload() == ["app"]


def test_the_unit_tells_the_worker_the_path_of_its_folder():
    unit = (resources.files("coord.machine") / "units/coord-worker@.service").read_text()
    assert re.findall(r"(?m)^(?:WorkingDirectory|Environment=PWD)=(.*)", unit) == ["/srv/app"] * 2


@pytest.mark.integration
@pytest.mark.skipif(not os.path.exists("/proc/self/cwd"), reason="this machine has no /proc")
def test_a_worker_that_would_stay_in_another_folder_is_not_reloaded(tmp_path, monkeypatch):
    monkeypatch.delenv("PWD", raising=False)
    waiting = [sys.executable, "-c", "import sys; sys.stdin.read()"]
    with (
        subprocess.Popen(waiting, cwd=tmp_path, stdin=subprocess.PIPE) as worker,
        pytest.raises(click.UsageError, match="runs in another folder"),
    ):
        hand_release_to(worker.pid, "shop", (), ())
