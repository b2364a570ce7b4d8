"""Planted failures show which ones CI treats as flaky, and which ones fail it."""

import subprocess
import sys

import pytest

from tests.house.sample_project import create_project, run_pytest

pytestmark = pytest.mark.integration
PLANTED = """
import asyncio, subprocess
from pathlib import Path
import pytest
from tests.violations import guaranteed

def run_number():
    with open("runs", "a") as file:
        file.write("x")
    return len(Path("runs").read_text())

def test_timeout():
    subprocess.run(["true"])
    if run_number() == 1:
        raise TimeoutError("planted timeout")

def test_permanent():
    asyncio.run(asyncio.sleep(0.001))
    assert run_number() < 0

@pytest.mark.integration
def test_frequent():
    assert run_number() in (2, 3)

def test_deterministic():
    assert run_number() > 1

@pytest.mark.integration
def test_promise():
    finished = ["a"] if run_number() == 1 else ["a", "b"]
    assert finished == ["a", "b"]

@pytest.mark.integration
def test_lost_job_and_failed_cleanup():
    try:
        with guaranteed():
            assert run_number() > 1
    finally:
        raise TimeoutError

@pytest.mark.integration
@pytest.mark.parametrize("case", range(4))
def test_many(case):
    assert run_number() > 4
"""


def verdict(project, *arguments):
    recording = run_pytest("--failures=failures", *arguments, root=project)
    assert recording.returncode == 0, recording.stdout
    command = [sys.executable, "-m", "tests.flaky", "failures"]
    return subprocess.run(command, cwd=project, capture_output=True, text=True)


def test_a_single_timeout_passes_after_three_reruns_and_is_listed(tmp_path):
    create_project(tmp_path, PLANTED)
    result = verdict(tmp_path, "-n1", "tests/test_it.py::test_timeout")
    assert result.returncode == 0, result.stdout
    assert "TimeoutError: planted timeout" in result.stdout
    assert "FLAKY tests/test_it.py::test_timeout" in result.stdout
    assert len((tmp_path / "runs").read_text()) == 4


@pytest.mark.parametrize(
    ("test", "runs", "reason"),
    [
        ("test_permanent", 2, "failed again when it ran alone"),
        ("test_frequent", 4, "failed again when it ran alone"),
        ("test_deterministic", 1, "is deterministic"),
        ("test_promise", 1, "found lost, repeated or wrong work"),
        ("test_lost_job_and_failed_cleanup", 1, "found lost, repeated or wrong work"),
        ("test_many", 4, "4 tests failed"),
    ],
)
def test_any_other_failure_fails_the_run(tmp_path, test, runs, reason):
    create_project(tmp_path, PLANTED)
    result = verdict(tmp_path, f"tests/test_it.py::{test}")
    assert result.returncode == 1
    assert reason in result.stdout
    assert len((tmp_path / "runs").read_text()) == runs


def test_a_file_that_cannot_be_imported_fails_the_run(tmp_path):
    create_project(tmp_path, "import no_such_module")
    assert verdict(tmp_path, "-n1").returncode == 1
