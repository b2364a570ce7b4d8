"""What the asyncio peers share: a server that syncs before it answers, and a worker for each core.

Each peer's module is also its worker. Jobs run on the worker's event loop, their fastest way.
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import redis
import uvloop

from benchmarks.jobs.job_systems import small_jobs
from benchmarks.jobs.job_systems.redis_broker import URL, RedisBroker, count_keys
from benchmarks.jobs.job_systems.system import WORKERS, Pids
from benchmarks.support.cpu_time import family

PROCESSES = min(WORKERS, os.cpu_count() or 1)
BATCH = 500  # jobs that are enqueued, fetched and run together
POLL_S = 0.0005  # for results that cannot be awaited
PATIENCE_S = 60


async def noop(number: int) -> int:
    return small_jobs.noop(number)


async def small_io(number: int) -> int:
    return small_jobs.small_io(number)


JOBS: dict[str, Callable[[int], Awaitable[int]]] = {"noop": noop, "small_io": small_io}


class DurablePeer:
    """JobSystem over the coroutines of a subclass; by default on Redis."""

    name = ""
    results_pattern = "*result*"
    url = URL

    def __init__(self) -> None:
        self.stack = ExitStack()
        self.run = self.stack.enter_context(asyncio.Runner(loop_factory=uvloop.new_event_loop)).run
        self._workers: list[int] = []

    def serve(self, folder: Path) -> int:
        """Start the server, and return its process id."""
        broker = RedisBroker(is_durable=True)
        self.stack.callback(broker.stop)
        broker.start(folder)
        self._redis: Any = self.stack.enter_context(redis.Redis.from_url(URL))
        return broker.pid

    async def connect(self) -> None:
        """Prepare for enqueuing."""
        raise NotImplementedError

    async def send(self, job: str, number: int) -> Any:
        """Enqueue one job, and return its handle."""
        raise NotImplementedError

    async def send_many(self, job: str, numbers: range) -> None:
        """Enqueue a batch."""
        raise NotImplementedError

    async def wait(self, handle: Any) -> object:
        """Return the result of a job."""
        raise NotImplementedError

    def start(self, folder: Path) -> None:
        self._server = self.serve(folder)
        self.run(self.connect())
        command = [sys.executable, "-m", type(self).__module__, self.url]
        for _ in range(PROCESSES):
            worker = self.stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
            self.stack.callback(worker.kill)
            self._workers.append(worker.pid)
        self.result(self.enqueue("noop", 1))
        self.forget()

    def enqueue(self, job: str, number: int) -> Any:
        return self.run(self.send(job, number))

    def enqueue_bulk(self, job: str, count: int) -> None:
        for first in range(0, count, BATCH):
            self.run(self.send_many(job, range(first, min(first + BATCH, count))))

    def result(self, handle: Any) -> object:
        return self.run(self.wait(handle))

    def results(self, wanted: int) -> int:
        return count_keys(self._redis, self.results_pattern, wanted)

    def forget(self) -> None:
        if keys := self._redis.keys(self.results_pattern):
            self._redis.delete(*keys)

    def pids(self) -> Pids:
        return Pids(tuple(self._workers), family(self._server))

    def stop(self) -> None:
        self.stack.close()
