"""What programs imported from a release, they can import still: each module, and each name."""

import ast
import importlib.util
import os
import subprocess
import sys
import traceback
from pathlib import Path

import pytest

import coord
from coord.old_names.moved import MOVED
from coord.workers import NoRetry
from coord.workers.child.__main__ import NOT_LOADED

GOLDEN = Path(__file__).parents[2] / "golden" / "releases"
"""Has a file of names for each release: a line for each module, with what it defined."""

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
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as error:
        assert error.name in ("celery", "kombu", "amqp"), error  # an extra
        continue
    if inner:
        assert importlib.import_module("coord." + name) is module, name
    for each in names.split():
        if not hasattr(module, each):
            print(f"{name}:{each}")
        elif isinstance(found := getattr(module, each), type):
            # One class, not a copy: `isinstance` and `except` work across old and new paths.
            home = importlib.import_module(found.__module__)
            assert getattr(home, found.__name__, found) is found, (name, each)
"""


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


def test_no_former_name_replaces_another_object_of_its_new_module() -> None:
    taken = []
    for entry in MOVED.values():
        new, *renamed = entry.split()
        spec = importlib.util.find_spec(new)
        assert spec is not None, new
        if renamed:
            tree = ast.parse(Path(str(spec.origin)).read_text())
            used = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
            used |= {getattr(node, "name", "") for node in tree.body}
            pairs = (each.split("=") for each in renamed)
            taken += [(new, old) for old, now in pairs if old in used and now.split(":")[-1] != old]
    assert taken == []


def test_a_moved_module_is_still_an_attribute_of_the_package() -> None:
    assert vars(coord)["__getattr__"]("model").KeyValue is coord.KeyValue
    assert not hasattr(coord, "nothing")


@pytest.mark.integration
@pytest.mark.parametrize("name", ["recipes", "transport", "workers"])
def test_a_clone_without_symbolic_links_says_so(name: str, tmp_path: Path) -> None:
    (tmp_path / "coord").mkdir()
    for part in set(os.listdir(coord.__path__[0])) - {name, "__pycache__"}:
        (tmp_path / "coord" / part).symlink_to(Path(coord.__file__).with_name(part))
    (tmp_path / "coord" / name).write_text(f"../{name}")
    command = [sys.executable, "-c", f"import coord.{name}"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert f"ImportError: coord/{name} must be a symbolic link" in done.stderr


def test_a_moved_exception_keeps_its_name_in_tracebacks() -> None:
    error = NoRetry("no address")
    released_line = "coord.workers.app.context.NoRetry: no address\n"
    assert traceback.format_exception_only(error) == [released_line]
    assert importlib.import_module(NoRetry.__module__).NoRetry is NoRetry
