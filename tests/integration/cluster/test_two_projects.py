"""Two projects on one machine learn that they share the default space of the embedded store."""

import os
import shutil
import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

APP = """
from coord.workers import App, Snooze

app = App({arguments})

@app.job
def send_mail() -> None:
    raise Snooze(after=600)

if __name__ == "__main__":
    send_mail.enqueue()
"""
WORKER = ("-m", "coord.cli", "worker", "start", "-A", "shop", "-c", "1", "--until-empty")
SUBMIT = ("-m", "coord.cli", "job", "submit", "send_mail", "-A", "shop")
WARNING = "shares its jobs with the project in"


@pytest.fixture
def run(tmp_path):
    """Give a function that runs Python in a folder, and returns what it has logged."""
    environment = {name: os.environ[name] for name in os.environ if not name.startswith("COORD_")}
    environment["COORD_HOME"] = str(tmp_path / "coord")

    def run(folder, *arguments, fails=False, **variables):
        command = [sys.executable, *map(str, arguments)]
        done = subprocess.run(
            command,
            cwd=folder,
            env=environment | variables,
            capture_output=True,
            text=True,
            timeout=90,
        )
        assert bool(done.returncode) == fails, done.stderr
        return done.stdout + done.stderr

    yield run
    run(tmp_path, "-m", "coord.cli", "embedded", "stop")


def project(folder, arguments=""):
    folder.mkdir(parents=True)
    (folder / "shop.py").write_text(APP.format(arguments=arguments))
    return folder


def test_the_programs_and_workers_of_a_second_project_warn(tmp_path, run):
    first, second = project(tmp_path / "first"), project(tmp_path / "second")
    assert run(first, "shop.py") == ""
    for arguments in (("shop.py",), WORKER, SUBMIT):
        assert f"{second} {WARNING} {first}," in run(second, *arguments)
    assert WARNING not in run(first, *WORKER)


def test_a_second_project_is_refused_in_a_store_that_it_has_not_chosen(tmp_path, run):
    first, second = project(tmp_path / "first"), project(tmp_path / "second")
    run(first, "shop.py")
    unchosen = {"COORD_HOME": "", "XDG_DATA_HOME": str(tmp_path)}
    for arguments in (("shop.py",), WORKER):
        assert f"{second} {WARNING} {first}," in run(second, *arguments, fails=True, **unchosen)
    assert run(first, "shop.py", **unchosen) == ""


def test_a_project_is_the_same_from_any_folder_and_after_a_move(tmp_path, run):
    root = project(tmp_path / "first")
    (root / "pyproject.toml").touch()
    inner = project(root / "src" / "billing")
    assert run(root, "shop.py") + run(inner, "shop.py") + run(tmp_path, root / "shop.py") == ""
    assert run(shutil.move(root, tmp_path / "moved"), "shop.py") == ""


def test_a_project_with_a_space_of_its_own_is_not_warned(tmp_path, run):
    first, second = project(tmp_path / "first"), project(tmp_path / "second", "space='blog/'")
    assert run(second, "shop.py") + run(first, "shop.py") == ""
    assert WARNING not in run(second, *WORKER)
