"""Importing the package: under one name, without import hooks, and only from a whole checkout."""

import importlib
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import coord

LINKED = ("recipes", "transport", "workers")


@pytest.mark.parametrize("name", LINKED)
def test_a_subpackage_cannot_be_imported_without_its_prefix(name: str) -> None:
    with pytest.raises(ModuleNotFoundError, match=f"No module named '{name}'"):
        importlib.import_module(name)


@pytest.mark.integration
def test_importing_coord_installs_no_import_hook() -> None:
    script = "import sys; hooks = [*sys.meta_path]; import coord; assert sys.meta_path == hooks"
    subprocess.run([sys.executable, "-c", script], check=True)


@pytest.mark.integration
@pytest.mark.parametrize("has_text_files", [True, False], ids=["git", "sdist"])
def test_a_copy_without_symbolic_links_says_how_to_get_them(
    has_text_files: bool, tmp_path: Path
) -> None:
    (tmp_path / "coord").mkdir()
    for module in Path(coord.__file__).parent.glob("*.py"):
        shutil.copy(module, tmp_path / "coord")
    for name in LINKED if has_text_files else ():
        (tmp_path / "coord" / name).write_text(f"../{name}")
    done = subprocess.run(
        [sys.executable, "-c", "import coord.workers"], cwd=tmp_path, capture_output=True, text=True
    )
    assert "ImportError: coord/transport must be a symbolic link" in done.stderr
