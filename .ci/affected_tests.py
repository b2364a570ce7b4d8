"""Finds the tests that a change of pages or of test modules can affect."""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath

PROSE = (
    "docs/*.md", "docs/*.png", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "README.md",
    "SECURITY.md",
)  # fmt: skip
HOUSE = "tests/house"
_NAMES_A_PAGE = re.compile(r"\.(md|png)\b")


def affected_tests(root: Path, changed: Iterable[str]) -> set[str] | None:
    """Return files and folders of tests, or None if the change can affect every test.

    A page affects the modules that name any page. A module affects those that import it.
    """
    sources = {
        file.relative_to(root).as_posix(): file.read_text()
        for file in (root / "tests").rglob("*.py")
        if not file.is_relative_to(root / "tests" / "golden")
    }
    found, pending = {HOUSE}, set[str]()  # the rules of the house read every file
    for path in changed:
        if any(fnmatchcase(path, pattern) for pattern in PROSE):
            found.add("tests/docs")
            pending.update(name for name, text in sources.items() if _NAMES_A_PAGE.search(text))
        elif _is_test_module(path):
            pending.add(path)
        else:
            return None
    seen = set()
    while pending:
        seen.add(path := pending.pop())
        if _is_test_module(path):
            found.add(path)
        elif path.endswith("/conftest.py"):
            found.add(path.removesuffix("/conftest.py"))
        pending |= _importers(path, sources) - seen
    return found


def _is_test_module(path: str) -> bool:
    return (
        path.startswith("tests/")
        and not path.startswith("tests/golden/")
        and PurePosixPath(path).match("test_*.py")
    )


def _importers(path: str, sources: dict[str, str]) -> set[str]:
    """Also finds a few that only name the package and the module, which does no harm."""
    package, _, module = path.removesuffix(".py").replace("/", ".").rpartition(".")
    named = re.compile(rf"{package}\.{module}\b|from {package} import (\([^)]*|.*)\b{module}\b")
    return {name for name, text in sources.items() if module in text and named.search(text)}
