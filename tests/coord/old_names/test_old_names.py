"""`import workers` and its like: the modules of coord, unless somebody else has that name."""

import subprocess
import sys
from pathlib import Path

import pytest

SAME = """
import transport.base, workers.app, workers.running.worker
from recipes import lock
from recipes.errors import SessionLost
from workers import App, JobFailed
import coord.recipes.errors, coord.recipes.lock, coord.transport.base, coord.workers.worker.worker
assert workers is coord.workers
assert workers.app is coord.workers.app
assert workers.running.worker is coord.workers.worker.worker
assert transport.base is coord.transport.base
assert lock is coord.recipes.lock
assert isinstance(coord.workers.App(), App)
try:
    raise coord.recipes.errors.SessionLost
except SessionLost:
    print("caught")
"""


def _python(*words: str, folder: Path) -> str:
    done = subprocess.run(
        [sys.executable, "-W", "error", *words], cwd=folder, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.integration
def test_an_old_name_gives_the_same_modules_and_classes(tmp_path: Path) -> None:
    assert _python("-c", SAME, folder=tmp_path) == "caught"


@pytest.mark.integration
def test_a_missing_module_is_missing_by_its_old_name_too(tmp_path: Path) -> None:
    code = "import workers\ntry: import workers.nothing\nexcept ModuleNotFoundError as e: print(e)"
    assert _python("-c", code, folder=tmp_path) == "No module named 'workers.nothing'"


@pytest.mark.integration
@pytest.mark.parametrize(
    ("name", "module", "index"),
    [
        ("workers", "__init__.py", 0),
        ("recipes", "__init__.py", 1_000),
        ("transport", "__init__.py", 1_000),
        ("workers", "mine.py", 1_000),
        ("recipes", "mine.py", 0),
    ],
)
def test_a_package_of_the_users_own_comes_before_ours_wherever_it_lies(
    name: str, module: str, index: int, tmp_path: Path
) -> None:
    own = tmp_path / "lib" / name
    own.mkdir(parents=True)
    (own / module).write_text("MINE = True\n")
    inner = name if module == "__init__.py" else f"{name}.mine"
    code = f"""
import sys
sys.path.insert({index}, {str(own.parent)!r})
import coord.{name}, {inner}
from coord.workers import App
print({inner}.MINE, {name} is not coord.{name}, App().names == ())
"""
    assert _python("-c", code, folder=tmp_path) == "True True True"


@pytest.mark.integration
def test_folder_without_python_files_does_not_shadow_the_old_names(tmp_path: Path) -> None:
    (tmp_path / "workers" / "logs").mkdir(parents=True)
    code = """
from workers import App
import workers.errors, coord.workers.errors
assert workers.errors is coord.workers.errors
assert App is coord.workers.App
"""
    _python("-c", code, folder=tmp_path)
