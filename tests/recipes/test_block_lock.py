"""`client.lock`: a hold that belongs to its block."""

import asyncio
import contextvars
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import coord
from coord import aio, ops
from coord.client.blocking import Client
from coord.errors import Misuse
from coord.recipes import NotHolder, SessionLost, StillHeld, blocking
from coord.testing.local_cluster import started_cluster, stop
from tests.waiting import until

pytestmark = pytest.mark.integration

JOBS = """
import coord
from coord.workers import App

app, client = App(), coord.connect()
client.put("jobs-counted-by", "the import")

@app.job(name="count")
def count():
    with client.lock("locks/jobs"):
        found = client.get("jobs-counted").kvs
        client.put("jobs-counted", (found[0].value if found else b"") + b"x")
"""
ENQUEUE = """
from counting import count
for handle in [count.enqueue() for _ in range(30)]:
    handle.result(timeout=100)
"""


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def client(endpoints: str) -> Iterator[Client]:
    with coord.connect(endpoints, timeout=60) as made:
        yield made


def test_the_lock_is_reentrant_and_held_until_the_outer_block_ends(client: Client) -> None:
    before = set(client.leases().leases)
    with client.session() as session:
        with client.lock("again") as outer:
            with client.lock("again") as inner:
                assert inner.token == outer.token
            assert client.txn([outer.guard()], [ops.put("effect")]).succeeded
            assert blocking.Lock(client, "again").try_acquire(session) is None
        assert outer.is_lost
        with blocking.Lock(client, "again").acquire(session) as hold:
            assert hold.token > outer.token
    until(lambda: set(client.leases().leases) <= before, "a lease was left")


def test_tasks_exclude_each_other_and_their_parent(endpoints: str) -> None:
    async def main() -> None:
        async with aio.connect(endpoints, timeout=60) as client:

            async def add(timeout: float | None = None) -> None:
                async with client.lock("tasks", timeout=timeout), client.lock("tasks"):
                    found = (await client.get("sum")).kvs
                    await client.put("sum", (found[0].value if found else b"") + b"x")

            await asyncio.gather(*(add() for _ in range(20)))
            async with client.lock("tasks"):
                with pytest.raises(StillHeld):
                    await asyncio.create_task(add(1))
            assert len((await client.get("sum")).kvs[0].value) == 20

    asyncio.run(main())


def test_a_pooled_thread_does_not_hold_the_lock_for_its_next_request(client: Client) -> None:
    first, second = client.lock("pool"), client.lock("pool", timeout=1)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(contextvars.copy_context().run, first.__enter__).result()
        with pytest.raises(StillHeld):
            pool.submit(contextvars.copy_context().run, second.__enter__).result()
    first.__exit__(None, None, None)
    assert not client.get("pool/", prefix=True).count


def test_leaving_the_block_reports_a_lost_lock(client: Client) -> None:
    with pytest.raises((NotHolder, SessionLost)), client.lock("taken"):
        client.revoke(client.get("taken/", prefix=True).kvs[0].lease)
    with pytest.raises(Misuse):
        client.lock("slash/")


def test_no_nested_block_enters_a_lock_that_is_lost(client: Client) -> None:
    entered = []

    def lose_and_enter_again() -> None:
        with client.lock("lost", ttl=2) as outer:
            client.revoke(client.get("lost/", prefix=True).kvs[0].lease)
            until(lambda: outer.is_lost, "the loss was not noticed")
            with client.lock("lost") as inner:
                entered.append(inner)

    with pytest.raises(SessionLost):
        lose_and_enter_again()
    assert entered == []


def test_threads_can_still_share_the_hold_of_their_session(client: Client) -> None:
    apart, shared = blocking.Lock(client, "l"), blocking.Lock(client, "l", threads_share=True)
    with client.session() as session, apart.acquire(session) as hold, ThreadPoolExecutor() as pool:
        with apart.acquire(session) as again:
            assert again.token == hold.token
        assert pool.submit(apart.try_acquire, session).result() is None
        with pool.submit(shared.acquire, session).result() as other:
            assert other.token == hold.token


def test_jobs_exclude_each_other(client: Client, endpoints: str, tmp_path: Path) -> None:
    (tmp_path / "counting.py").write_text(JOBS)
    variables = os.environ | {"COORD_ENDPOINTS": endpoints}
    start = "-m coord.cli worker start -A counting:app --processes 2 --preload"
    worker = subprocess.Popen([sys.executable, *start.split()], cwd=tmp_path, env=variables)
    try:
        subprocess.run([sys.executable, "-c", ENQUEUE], cwd=tmp_path, env=variables, check=True)
    finally:
        stop(worker)
    assert client.get("jobs-counted").kvs[0].value == b"x" * 30


def test_the_holder_is_named_after_its_process_by_default(client: Client) -> None:
    for value, shown in ("", f"{socket.gethostname()}-{os.getpid()}"), ("ann", "ann"):
        with client.lock("named", value=value):
            (holder,) = blocking.Lock(client, "named").contenders()
            assert holder.value.decode() == shown
