"""Runs programs under the mask of another system."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from coord.testing.local_cluster import LocalProcesses, started_cluster

MASK = Path(__file__).with_name("mask")


class Machine:
    """Starts Python as on one system; the real one, if this is a Mac."""

    def __init__(self, system: str, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.environment = {**os.environ, "COORD_HOME": str(folder / "home")}
        self.environment.pop("COORD_ENDPOINTS", None)
        self.is_masked = sys.platform == "linux" or "MASK" in os.environ
        if self.is_masked:
            self.environment |= {"MASK": system, "PYTHONPATH": str(MASK)}
        elif system != sys.platform:
            pytest.skip("this machine has no Linux, which the mask needs")
        self._stack = stack

    def start(self, *words: str, **environment: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [sys.executable, *words], cwd=self.folder, env=self.environment | environment,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def run(self, *words: str, code: int = 0, **environment: str) -> str:
        process = self.start(*words, **environment)
        said = process.communicate(timeout=90)[0]
        assert process.returncode == code, said
        return said


@pytest.fixture
def mac(tmp_path: Path) -> Iterator[Machine]:
    with ExitStack() as stack:
        yield Machine("darwin", tmp_path, stack)


@pytest.fixture
def windows(tmp_path: Path) -> Iterator[Machine]:
    with ExitStack() as stack:
        yield Machine("win32", tmp_path, stack)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalProcesses]:
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as running:
        yield running
