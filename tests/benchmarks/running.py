"""Runs a benchmark for a test, and leaves none of its servers behind."""

import os
import subprocess
from contextlib import suppress
from pathlib import Path

import psutil

from coord.testing.local_cluster import free_base_port

ROOT = Path(__file__).resolve().parents[2]
PATIENCE_S = 280  # on a new machine, a comparison with etcd first compiles etcd's Go client


def outcome_of(command: list[str], folder: Path) -> tuple[int, str]:
    """Return the exit code and the output; a benchmark that hangs is killed with its servers."""
    log = folder / "output"
    environment = {name: text for name, text in os.environ.items() if not name.startswith("COORD_")}
    environment |= {"COORD_HOME": str(folder / "home"), "PYTHONUNBUFFERED": "1"}
    environment["COORD_BENCH_REDIS_PORT"] = str(free_base_port(1) + 11)
    with (
        log.open("wb") as file,
        subprocess.Popen(command, cwd=ROOT, env=environment, stdout=file, stderr=file) as process,
    ):
        try:
            with suppress(subprocess.TimeoutExpired):
                process.wait(PATIENCE_S)
        finally:
            if process.poll() is None:
                for child in psutil.Process(process.pid).children(recursive=True):
                    with suppress(psutil.NoSuchProcess):
                        child.kill()
                process.kill()
    return process.returncode, log.read_text(errors="replace")
