"""The programs of the guide pass `mypy --strict`."""

import importlib.util
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.pages import CHAPTERS, GUIDE, ROOT, excerpts
from tests.docs.terminal import terminal

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(
        not all(map(importlib.util.find_spec, ("fastapi", "flask_sqlalchemy", "opentelemetry"))),
        reason="needs the group web-tests",
    ),
]
UNTYPED_EXAMPLES = {"django_shop"}  # Django has no type information
EXAMPLES = {
    Path(file).parts[1] for page in GUIDE.glob("*.md") for file, _ in excerpts(page.read_text())
}


def check_types(folder: Path) -> str:
    """Return what mypy reports about the files of a folder, with no settings but `--strict`."""
    options = ["--strict", "--config-file=", "--follow-imports=silent", "--no-error-summary"]
    cache = f"--cache-dir={ROOT / '.mypy_cache/guide'}"
    ended = subprocess.run(
        [sys.executable, "-m", "mypy", *options, cache, "."],
        cwd=folder,
        env=os.environ | {"MYPYPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    return ended.stdout + ended.stderr


def test_the_files_that_the_reader_saves_pass(tmp_path: Path) -> None:
    shutil.copy(ROOT / "examples/push_service/pushes.py", tmp_path)
    with terminal(tmp_path) as shell:
        for page in (*CHAPTERS, GUIDE / "testing.md"):
            shell.save_files(page.read_text())
    assert check_types(tmp_path) == ""


@pytest.mark.parametrize("example", sorted(EXAMPLES - UNTYPED_EXAMPLES))
def test_a_quoted_example_passes(example: str) -> None:
    assert check_types(ROOT / "examples" / example) == ""


def test_a_wrong_type_is_noticed(tmp_path: Path) -> None:
    (tmp_path / "wrong.py").write_text("from coord.workers import App\nname: str = App()\n")
    assert "Incompatible types" in check_types(tmp_path)
