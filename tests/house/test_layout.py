"""Where files may live, and what the lock may say."""

import re
import tomllib
from pathlib import Path

from coord.version import VERSION

ROOT = Path(__file__).resolve().parents[2]


def test_no_test_folder_is_a_package(project_files: list[str]) -> None:
    # tests/coord/__init__.py would shadow the package coord.
    assert [path for path in project_files if re.match(r"tests/(?!golden/).*__init__", path)] == []


def test_tests_of_a_package_stand_where_the_package_stands(project_files: list[str]) -> None:
    packages = {path.rpartition("/")[0] for path in project_files if path.endswith("__init__.py")}
    astray = [
        path
        for path in project_files
        if path.startswith(("tests/coord/", "tests/transport/", "tests/recipes/", "tests/workers/"))
        and path.endswith(".py")
        and path.removeprefix("tests/").rpartition("/")[0] not in packages
    ]
    assert astray == []


def test_every_package_folder_has_an_init_and_every_package_is_typed(
    project_files: list[str],
) -> None:
    known = set(project_files)
    for path in project_files:
        top = path.split("/")[0]
        if path.endswith(".py") and top in {
            "coord",
            "transport",
            "recipes",
            "workers",
            "simulation",
        }:
            folder = path.rpartition("/")[0]
            assert f"{folder}/__init__.py" in known
            assert f"{top}/py.typed" in known


def test_the_version_is_the_same_in_the_code_and_in_the_distribution() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["version"] == VERSION
    assert f"## {VERSION} " in (ROOT / "CHANGELOG.md").read_text()


def test_the_lock_pins_exactly_and_names_no_place_to_fetch_from(project_files: list[str]) -> None:
    assert "requirements-dev.lock" in project_files
    text = (ROOT / "requirements-dev.lock").read_text()
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    assert lines
    for line in lines:
        name, _, version = line.partition("==")
        assert name
        assert version
        assert not set("/@:") & set(line)
