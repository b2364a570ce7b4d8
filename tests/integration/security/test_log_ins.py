"""Users at a real cluster: switched on under load, and a worker with its jobs logged in."""

import asyncio
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import coord
from coord import aio
from coord.auth.places import STAMP
from coord.auth.records import Access, Permission
from coord.cli.main import main
from coord.protocol.requests import Txn
from coord.recipes import Election
from coord.recipes.blocking import Lock
from coord.testing.local_cluster import LocalProcesses, started_cluster
from coord.transport.settings import TlsFiles
from coord.workers import App
from simulation.cluster.actors.users import ROOT_PASSWORD, apply_change, user_ops, users_on
from tests.transport.certificates import Authority, authority
from tests.violations import guaranteed
from tests.waiting import until

__all__ = ["authority"]

pytestmark = pytest.mark.integration

TASKS = 50
PUTS_EACH = 60
TIMEOUT_MS = 30_000
ALL = Permission(Access.READWRITE, b"\0", b"\0")
JOBS = Permission(Access.READWRITE, b"coord/", b"coord0")
APP = """
import os
from pathlib import Path
from coord.workers import App

app = App()

@app.job(queue="mail")
def add(a: int) -> int:
    return a + 1

@app.job(queue="mail")
def spread(n: int) -> list[str]:
    import psutil
    assert "anns" not in str([psutil.Process(pid).cmdline() for pid in (os.getpid(), os.getppid())])
    return [str(handle.id) for handle in app.enqueue_many([add.call(i) for i in range(n)])]
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalProcesses]:
    with started_cluster(tmp_path) as running:
        yield running


def switch_on(cluster: LocalProcesses, cacert: str = "") -> None:
    """Make root and ann, who may write everything, and bob, who has his jobs."""
    made = (*user_ops("ann", "anns", ALL), *user_ops("bob", "anns bob", JOBS))
    with coord.connect(cluster.endpoints, cacert=cacert) as client:
        apply_change(client, users_on(0, *made))


def change_users(endpoints: str, txn: Txn) -> None:
    with coord.connect(
        endpoints, user="root", password=ROOT_PASSWORD, timeout=TIMEOUT_MS / 1000
    ) as client:
        apply_change(client, txn)


async def write_while_users_change(endpoints: str) -> tuple[Counter[bytes], list[bytes], bool]:
    """Write from many tasks while users are switched on and ann's password is set anew.

    Returns:
        How often each value stands in the store, what a watch told, and whether a session was lost.
    """
    as_root = aio.connect(endpoints, user="root", password=ROOT_PASSWORD, timeout=TIMEOUT_MS / 1000)
    as_ann = aio.connect(endpoints, user="ann", password="anns", timeout=TIMEOUT_MS / 1000)
    async with as_ann as client, as_root as root:
        watch = await client.watch("seq/", prefix=True)
        session = await client.session(ttl=20)
        warm, count = asyncio.Event(), 0

        async def work(number: int) -> None:
            nonlocal count
            for at in range(PUTS_EACH):
                await client.put("seq/", f"{number}-{at}", sequence=True)
                count += 1
                if count == TASKS * PUTS_EACH // 3:
                    warm.set()

        async def change() -> None:
            await warm.wait()
            seen = 0
            for edition in range(1, 4):
                ann = user_ops("ann", "anns", ALL, edition=edition, salt=bytes([edition]) * 16)
                await asyncio.to_thread(change_users, endpoints, users_on(seen, *ann))
                seen = (await root.get(STAMP)).kvs[0].mod_revision

        await asyncio.gather(change(), *(work(number) for number in range(TASKS)))
        assert client.user == "ann"
        told: list[bytes] = []
        while len(told) < TASKS * PUTS_EACH:
            batch = await watch.take(timeout=TIMEOUT_MS / 1000)
            assert batch is not None, f"the watch told {len(told)} events and fell silent"
            told += [event.kv.value for event in batch.events]
        stored = await client.get("seq/", prefix=True)
        return Counter(kv.value for kv in stored.kvs), told, session.lost.is_set()


@guaranteed()
def test_users_switched_on_under_load_lose_and_double_nothing(cluster: LocalProcesses) -> None:
    stored, told, lost = asyncio.run(write_while_users_change(cluster.endpoints))
    assert len(stored) == TASKS * PUTS_EACH
    assert set(stored.values()) == {1}
    assert Counter(told) == stored
    assert not lost


def test_recipes_work_for_an_authenticated_user(cluster: LocalProcesses) -> None:
    switch_on(cluster)
    with (
        coord.connect(cluster.endpoints, user="ann", password="anns") as client,
        client.session() as session,
        Lock(client, "reports").acquire(session),
    ):
        assert client.get("reports", prefix=True).count == 1

    async def lead() -> bytes:
        async with (
            aio.connect(cluster.endpoints, user="ann", password="anns") as client,
            client.session() as session,
        ):
            await Election(client, "office").campaign(session, "ann")
            leading = await Election(client, "office").leader()
            assert leading is not None
            return leading.value

    assert asyncio.run(lead()) == b"ann"


@pytest.fixture
def members(authority: Authority) -> TlsFiles:
    """What members show to clients."""
    return authority.member()


@pytest.fixture
def secured(tmp_path: Path, members: TlsFiles) -> Iterator[LocalProcesses]:
    """A cluster whose clients have to speak TLS and to log in."""
    options = ("--cert-file", members.cert_file, "--key-file", members.key_file)
    with started_cluster(tmp_path, options=options) as running:
        switch_on(running, cacert=members.ca_file)
        yield running


@pytest.fixture
def shop(secured: LocalProcesses, members: TlsFiles, tmp_path: Path) -> Iterator[LocalProcesses]:
    """A cluster with a worker of bob's, who may write his jobs alone."""
    (tmp_path / "shop_app.py").write_text(APP)
    (tmp_path / "password").write_text("anns bob\n")
    command = [sys.executable, "-m", "coord.cli", "worker", "start", "-A", "shop_app:app"]
    command += ["-Q", "mail", "-c", "2", "--endpoints", secured.endpoints]
    command += ["--cacert", members.ca_file]
    command += ["--user", "bob", "--password-file", str(tmp_path / "password")]
    worker = subprocess.Popen(command, cwd=tmp_path)
    try:
        yield secured
    finally:
        worker.terminate()
        assert worker.wait(30) == 0


@pytest.mark.real_start  # a fork hides its command line
def test_a_worker_its_jobs_and_their_application_log_in_by_tls(
    shop: LocalProcesses, members: TlsFiles
) -> None:
    assert shop.endpoints.startswith("tls://")
    password, cacert = "anns bob", members.ca_file
    with App(shop.endpoints, user="bob", password=password, cacert=cacert) as app:

        @app.job(queue="mail")
        def spread(n: int) -> list[str]:
            raise AssertionError(f"{n}: this process runs no jobs")

        done = spread.enqueue(3).result(timeout=60)
        assert len(done) == 3
        assert [app.handle(each).result(timeout=60) for each in done] == [1, 2, 3]


def test_a_cluster_with_users_starts_again_and_says_who_leads(tmp_path: Path) -> None:
    with started_cluster(tmp_path) as first:
        switch_on(first)
    with (
        started_cluster(tmp_path, base_port=first.base_port) as again,
        coord.connect(again.endpoints, user="ann", password="anns") as client,
    ):
        names = {member.name for member in client.status().members}
        assert again.leader in names
        # It is known by name once it has said where it serves clients.
        until(lambda: bool(client.put("k")) and client.leader in names, again.log)


def test_users_are_set_up_from_a_folder_of_passwords_again_and_again(tmp_path: Path) -> None:
    folder = tmp_path / "secret"
    (folder / "..data").mkdir(parents=True)  # as Kubernetes has it
    (folder / "root").write_text("first\n")
    (folder / "worker").write_bytes(b"second\r\n")
    with started_cluster(tmp_path, nodes=1) as cluster:

        def set_up() -> Result:
            words = ["auth", "set-up", str(folder), "--endpoints", cluster.endpoints]
            return CliRunner().invoke(main, words)

        assert set_up().stdout.endswith("Authentication Enabled, for root, worker\n")
        assert set_up().stdout == "Authentication Enabled, for root, worker\n"
        (folder / "worker").write_text("third")
        assert set_up().stdout.startswith("the password of worker is set\n")
        with coord.connect(cluster.endpoints, user="worker", password="third") as worker:
            worker.get("coord/queue/mail/ready/", prefix=True)
            with pytest.raises(coord.CoordError, match="worker"):
                worker.put("elsewhere", "")
        (folder / "root").write_text("wrong")
        assert "does not match root's current password" in set_up().stderr
        (folder / "ann").write_text("fourth")
        assert "found ann, root, worker" in set_up().stderr
