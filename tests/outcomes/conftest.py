"""Outcomes that users see, tested without knowledge of the mechanism; see CONTRIBUTING.md."""

import os
from pathlib import Path

import pytest

from coord.testing.local import LocalCluster
from coord.workers import JobStore
from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401


@pytest.fixture
def store():
    return JobStore(LocalCluster().client())


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """Let children import the applications here, and return the folder for their files."""
    here = Path(__file__).parent
    monkeypatch.setenv("PYTHONPATH", f"{here}{os.pathsep}{here.parents[1]}", prepend=os.pathsep)
    monkeypatch.setenv("FOLDER", str(tmp_path))
    return tmp_path
