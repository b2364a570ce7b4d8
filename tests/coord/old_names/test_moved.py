"""What programs imported from version 0.1, they can import still: each module, and each name."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from coord.workers.child.__main__ import NOT_LOADED

NAMES = Path(__file__).parents[2] / "golden" / "names-0.1.txt"
"""A line a module: its name, and the names it defined without a leading underscore."""

GONE = {
    "coord.testing.cores:GroupChecks", "coord.testing.world:CLUSTER", "recipes.blocking:T",
    "recipes.build:LEAVE_TIMEOUT_S", "recipes.election:LEAVE_TIMEOUT_S",
    "workers.demo.index.corpus:terms_of", "workers.demo.index.corpus:text_files",
    "workers.demo.index.index:write_partial", "workers.running.capture:Tee",
}  # fmt: skip
"""Inner parts that had no successor when this list was begun. None is to be added."""

LOOK = """
import importlib, sys
from pathlib import Path
for line in Path(sys.argv[1]).read_text().splitlines():
    name, _, names = line.partition(":")
    inner = name.startswith(("recipes", "transport", "workers"))
    module = importlib.import_module(name)
    if inner:
        assert importlib.import_module("coord." + name) is module, name
    for each in names.split():
        if not hasattr(module, each):
            print(f"{name}:{each}")
"""


@pytest.mark.integration
def test_every_module_and_name_of_the_first_version_can_be_imported(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", LOOK, str(NAMES)],
        cwd=tmp_path, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert set(done.stdout.split()) == GONE


@pytest.mark.integration
def test_a_module_that_moved_is_the_same_by_both_names_and_a_missing_one_is_missing(
    tmp_path: Path,
) -> None:
    script = """
import coord.workers.running.roll as old, coord.workers.living.roll as new
assert old is new
try:
    import coord.workers.running.nothing
except ModuleNotFoundError as error:
    print(error)
"""
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", script],
        cwd=tmp_path, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert done.stdout.strip() == "No module named 'coord.workers.running.nothing'"


@pytest.mark.integration
def test_a_worker_of_an_older_version_still_starts_children_by_the_old_name(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "coord.workers.running.child", str(os.getpid()), "none:app", ""],
        cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == NOT_LOADED, done.stderr
    assert "none" in done.stderr
