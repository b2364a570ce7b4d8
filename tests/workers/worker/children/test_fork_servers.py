"""The worker's end of a fork server closes each of its descriptors exactly once."""

import asyncio
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
import uvloop

from coord.process.echo import Echo
from coord.workers.worker.children.fork_servers import Preloader

pytestmark = pytest.mark.integration


def open_files_until(stop):
    while not stop.is_set():
        os.close(os.open(os.devnull, os.O_RDONLY))


async def fail_to_fork(times):
    """Return how many descriptors that leaks."""
    with socket.socket(socket.AF_UNIX) as unconnected:
        server = Preloader(unconnected, Echo())
        before = psutil.Process().num_fds()
        for _ in range(times):
            assert not await server.fork(asyncio.SubprocessProtocol(), 0)
        await asyncio.sleep(0)  # transports close in the next iteration
        return psutil.Process().num_fds() - before


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["uvloop", "asyncio"])
def test_the_pipes_of_a_child_do_not_leak(run):
    assert run(fail_to_fork(20)) <= 1  # libuv opens one for itself


def test_closing_the_pipes_of_a_child_closes_no_file_of_another_thread():
    stop = threading.Event()
    with ThreadPoolExecutor(2) as threads:
        openers = [threads.submit(open_files_until, stop) for _ in range(2)]
        try:
            uvloop.run(fail_to_fork(2000))
        finally:
            stop.set()
    assert [opener.exception() for opener in openers] == [None, None]
