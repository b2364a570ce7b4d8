"""A Redis of the comparison's own."""

import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

from benchmarks.support.coord_cluster import pause

PATIENCE_S = 20.0
PORT = int(os.environ.get("COORD_BENCH_REDIS_PORT", "26379"))
URL = f"redis://127.0.0.1:{PORT}/0"


def is_installed() -> bool:
    """Whether this machine has a redis-server."""
    return shutil.which("redis-server") is not None


def version() -> tuple[int, ...]:
    """Return the major and minor version of the installed server."""
    output = subprocess.check_output(["redis-server", "--version"], text=True)
    return tuple(map(int, output.partition("v=")[2].split(".")[:2]))


def count_keys(client: Any, pattern: str, wanted: int) -> int:
    """Return how many keys match, exactly once there may be `wanted`; before, only how many are."""
    size = int(client.dbsize())
    if size < wanted:
        return size  # to look at every key again and again would slow down what is measured
    return int(client.eval("return #redis.call('keys', ARGV[1])", 0, pattern))


class RedisBroker:
    """One redis-server that syncs each write before it answers, or keeps nothing on disk."""

    def __init__(self, *, is_durable: bool = False, port: int = PORT) -> None:
        self._port = port
        self._append_only = "yes" if is_durable else "no"
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        """Of the server."""
        assert self._process is not None
        return self._process.pid

    def start(self, folder: Path) -> None:
        """Start the server and wait until it answers.

        Raises:
            RuntimeError: it does not.
        """
        import redis

        self._process = subprocess.Popen(
            [
                *("redis-server", "--port", str(self._port), "--bind", "127.0.0.1"),
                *("--save", "", "--dir", str(folder)),
                *("--appendonly", self._append_only, "--appendfsync", "always"),
            ],
            stdout=subprocess.DEVNULL,
        )
        client = redis.Redis("127.0.0.1", self._port)
        end_s = time.monotonic() + PATIENCE_S
        while True:
            try:
                client.ping()
                break
            except redis.ConnectionError:
                if time.monotonic() > end_s:
                    raise RuntimeError("redis-server does not answer") from None
                pause(0.05)
        client.flushall()
        client.close()

    def stop(self) -> None:
        """End the server."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait()
