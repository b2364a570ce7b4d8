"""What the house rules look at: the files that belong to the project, read once."""

import ast
import functools
import re
import subprocess
from pathlib import Path

import attrs
import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("coord", "transport", "recipes", "workers", "simulation")


@attrs.frozen
class Source:
    """One Python file of the project."""

    path: str
    """Relative to the project's root, with forward slashes."""
    text: str

    @functools.cached_property
    def tree(self) -> ast.Module:
        """Parsing is slow, so rules look at the path and the text first."""
        return ast.parse(self.text, self.path)

    @property
    def is_source(self) -> bool:
        """Whether this file is source code of coord or its simulators."""
        return self.path.split("/")[0] in PACKAGES


def _project_files() -> list[str]:
    """Return the paths git knows; in an exported tree, those of the project's own folders."""
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True)
    if listed.returncode == 0 and listed.stdout:
        return [path for path in listed.stdout.splitlines() if (ROOT / path).is_file()]
    folders = (*PACKAGES, "tests", "examples", "docs", "benchmarks", "deploy", ".ci")
    nested = [path for folder in folders for path in (ROOT / folder).rglob("*")]
    files = [path for path in (*ROOT.iterdir(), *nested) if path.is_file()]
    return sorted(str(path.relative_to(ROOT)) for path in files if "__pycache__" not in path.parts)


@pytest.fixture(scope="session")
def project_files() -> list[str]:
    """Return every file of the project, relative to its root."""
    return _project_files()


@pytest.fixture(scope="module")  # millions of nodes would slow every later collection of garbage
def sources(project_files: list[str]) -> list[Source]:
    """Return every Python file of the project."""
    paths = [each for each in project_files if re.fullmatch(r"(?!tests/golden/).*\.py", each)]
    return [Source(path, (ROOT / path).read_text()) for path in paths]
