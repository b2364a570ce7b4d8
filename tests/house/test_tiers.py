"""Every test belongs to a tier, and a complete run cannot skip one in silence."""

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from tests.tiers import HERE, LONG_FOLDERS


def run_pytest(*arguments):
    command = [sys.executable, "-m", "pytest", "-q", *map(str, arguments)]
    return subprocess.run(command, cwd=HERE.parent, capture_output=True, text=True, timeout=280)


def defined_in(path: Path):
    """Return the names of the tests in a file, also if a later one hides an earlier one."""
    functions = (ast.FunctionDef, ast.AsyncFunctionDef)
    body = ast.parse(path.read_bytes()).body
    return [each.name for each in body if isinstance(each, functions) and each.name[:5] == "test_"]


@pytest.mark.timeout(300)
def test_a_complete_run_collects_every_test():
    pytest.importorskip("wagtail", reason="needs the environment of `make test-all`")
    listed = run_pytest("--collect-only", "--no-skips")
    assert listed.returncode == 0, listed.stdout[-3000:]
    collected = {line.partition("[")[0] for line in listed.stdout.splitlines()}
    written = [
        f"{path.relative_to(HERE.parent)}::{name}"
        for path in HERE.rglob("*.py")
        if "golden" not in path.parts
        for name in defined_in(path)
    ]
    assert len(written) == len(set(written)) > 1000
    assert set(written) - collected == set()


def test_only_a_failed_test_keeps_its_folder(tmp_path):
    """Each member reserves 64 MiB, so the folders of a complete run would fill a disk."""
    (file := tmp_path / "test_it.py").write_text(
        "def test_passes(tmp_path): (tmp_path / 'passed').touch()\n"
        "def test_fails(tmp_path): (tmp_path / 'failed').touch(); assert False\n"
    )
    run_pytest("-c", "pyproject.toml", "--basetemp", tmp_path / "folders", file)
    assert {each.name for each in tmp_path.glob("folders/*/*")} == {"failed"}


def test_the_long_folders_exist():
    assert [folder for folder in LONG_FOLDERS if not folder.is_dir()] == []


@pytest.mark.parametrize(
    ("source", "passes"),
    [
        ("def test(): pytest.importorskip('no_such_package')", False),
        ("pytest.importorskip('no_such_package')", False),
        ("@pytest.mark.skipif(True, reason='needs etcd')\ndef test(): ...", False),
        ("def test(): pytest.skip('this machine has no IPv6')", True),
    ],
)
def test_only_what_the_machine_cannot_do_may_be_skipped(source, passes, tmp_path):
    (file := tmp_path / "test_it.py").write_text(f"import pytest\n{source}\n")
    ran = run_pytest("-c", "pyproject.toml", "--no-skips", file)
    assert (ran.returncode == 0) is passes, ran.stdout
    assert ("skipped under --no-skips" in ran.stdout) is not passes
