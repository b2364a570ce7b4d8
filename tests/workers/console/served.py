"""Runs `coord console` in its own process, for tests with a browser."""

import asyncio
import itertools
import re
import shutil
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from coord import aio
from coord.client.config.credentials import Access
from coord.workers.jobs.keys import Places
from coord.workers.jobs.store import JobStore
from simulation.jobs.harness.hand_worker import HandWorker

IN_BROWSER = [
    pytest.mark.integration,
    pytest.mark.skipif(
        not (shutil.which("chromium") and shutil.which("chromedriver")),
        reason="apt-get install chromium chromium-driver",
    ),
]
"""The marks of tests that use a browser."""

PORT = re.compile(r"console at (https?://127\.0\.0\.1:\d+)")
_spaces = itertools.count(1)


class Served:
    """A running console, and direct access to its jobs."""

    def __init__(self, address: str, endpoints: str, space: str, access: Access) -> None:
        self.address = address
        self._access = access
        self.endpoints = endpoints
        self.space = space
        self._places = Places(space.encode())

    def do(self, work: Callable[[JobStore], Awaitable[Any]]) -> Any:
        """Run a coroutine function with the job store, without the console."""

        async def connected() -> Any:
            async with aio.connect(self.endpoints, timeout=20, **self._access) as client:
                return await work(JobStore(client, self._places))

        return asyncio.run(connected())


@contextmanager
def serving(
    endpoints: str,
    tmp_path: Path,
    *,
    space: str = "",
    access: Access | None = None,
    options: Iterable[str] = (),
) -> Iterator[Served]:
    """Start `coord console` on a free port.

    Args:
        endpoints: client addresses of the cluster.
        tmp_path: folder for its log.
        space: the space of its jobs; "" for a new one.
        access: how `Served.do` logs in.
        options: more options of the command.
    """
    pytest.importorskip("uvicorn")
    space = space or f"pages-{next(_spaces)}/"
    command = [sys.executable, "-m", "coord.cli", "console", "--listen", "127.0.0.1:0"]
    command += ["--endpoints", endpoints, "--space", space, *options]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
    assert process.stdout is not None
    with process.stdout as said:
        found = next((each for line in said if (each := PORT.search(line))), None)
        assert found, (tmp_path / "log").read_text()
        try:
            yield Served(found[1], endpoints, space, access or Access())
        finally:
            process.terminate()
            code = process.wait(20)
    assert code == 0, (tmp_path / "log").read_text()


async def bury(store: JobStore, cause: str, queue: str = "mail") -> None:
    """Let the ready jobs of a queue fail for the last time, so that they are dead."""
    async with store.client.session() as session:
        worker = HandWorker(store.client, session.lease, store.places)
        for held in await worker.take(queue):
            assert await worker.bury(held, cause)
