"""A cluster of one real member that a test can stop, start, back up and restore."""

import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from coord.testing.local_cluster import free_base_port, started_cluster


class LoneMember:
    """Runs inside `with`, always at the same address."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._base, self._running = folder, free_base_port(1), ExitStack()
        self._backup = folder / "backup.snap"
        self.endpoints = ""

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        cluster = started_cluster(self._folder, nodes=1, base_port=self._base)
        self.endpoints = self._running.enter_context(cluster).endpoints

    def stop(self) -> None:
        self._running.close()

    def save(self) -> None:
        self._run("snapshot", "save", self._backup, "--endpoints", self.endpoints)

    def restore(self) -> None:
        self.stop()
        shutil.rmtree(data := self._folder / "data" / "n1")
        members = f"n1=tcp://127.0.0.1:{self._base + 11}"
        place = ("--name", "n1", "--data-dir", data, "--initial-cluster", members)
        self._run("snapshot", "restore", self._backup, *place)
        self.start()

    def _run(self, *arguments: str | Path) -> None:
        command = [sys.executable, "-m", "coord.cli", *map(str, arguments)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
