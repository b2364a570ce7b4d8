"""A module has its old names however Python loads it, and looks like any other module."""

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import coord

pytestmark = pytest.mark.integration

HAS_OLD_NAME = """
from coord.wal import growth
assert growth.Growth is growth.LogGrowth
"""

# Like the finder of a frozen program, it has a loader of its own, and is ahead of the path.
OWN_LOADER = """
import sys
from importlib.machinery import PathFinder, SourceFileLoader

class Bundled(SourceFileLoader):
    pass

class Bundle:
    def find_spec(self, name, path, target=None):
        if name == "coord.wal.growth":
            spec = PathFinder.find_spec(name, path)
            spec.loader = Bundled(name, spec.origin)
            return spec

sys.meta_path.insert(0, Bundle())
"""

ASKS_ALL_FINDERS = """
import sys

class Tracer:
    def find_spec(self, name, path, target=None):
        specs = (other.find_spec(name, path, target) for other in sys.meta_path if other != self)
        return next(filter(None, specs), None)

sys.meta_path.insert(0, Tracer())
"""


def run(script: str, folder: Path) -> None:
    command = [sys.executable, "-W", "error", "-c", script]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_old_names_survive_pickling_and_reloading(tmp_path: Path) -> None:
    script = """
import importlib, pickle
assert growth.__loader__ is growth.__spec__.loader
assert type(growth.__loader__) is importlib.machinery.SourceFileLoader
first_class = growth.LogGrowth
assert pickle.loads(b"ccoord.wal.growth\\nGrowth\\n.") is first_class
importlib.reload(growth)
assert growth.Growth is growth.LogGrowth is not first_class
"""
    run(HAS_OLD_NAME + script, tmp_path)


def test_a_module_can_be_inspected_and_run_without_an_import(tmp_path: Path) -> None:
    script = """
import copy, importlib.util, runpy
spec = copy.deepcopy(importlib.util.find_spec("coord.wal.growth"))
assert "class LogGrowth" in spec.loader.get_source(spec.name)
assert "LogGrowth" in runpy.run_module(spec.name)
"""
    run(script, tmp_path)


def test_a_module_from_a_zip_file_has_its_old_names(tmp_path: Path) -> None:
    package = Path(coord.__file__).parent
    with zipfile.ZipFile(tmp_path / "app.zip", "w") as archive:
        for folder in (".", "old_names", "protocol", "wal"):
            for file in (package / folder).glob("*.py"):
                archive.write(file, file.relative_to(package.parent))
    check = "assert type(growth.__loader__).__name__ == 'zipimporter'"
    run("import sys; sys.path.insert(0, 'app.zip')" + HAS_OLD_NAME + check, tmp_path)


def test_another_finder_keeps_its_loader(tmp_path: Path) -> None:
    run(OWN_LOADER + HAS_OLD_NAME + "assert type(growth.__loader__) is Bundled", tmp_path)


@pytest.mark.parametrize("prelude", ["", "import coord"], ids=["before coord", "after coord"])
def test_another_hook_may_also_ask_all_finders(prelude: str, tmp_path: Path) -> None:
    run(prelude + ASKS_ALL_FINDERS + HAS_OLD_NAME, tmp_path)


def test_names_of_a_moved_module_are_added_only_by_its_old_path(tmp_path: Path) -> None:
    script = """
import coord.workers.jobs.states as states
from coord.old_names.moved import MOVED
assert not hasattr(states, "Step")
__import__(next(old for old, new in MOVED.items() if new.split()[0] == states.__name__))
assert states.Step is states.Transition
"""
    run(script, tmp_path)
