"""Sessions, locks and builds of programs whose event loop is blocked, on a real cluster."""

import asyncio
import ctypes
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

import pytest

import coord
from coord import aio
from coord.auth.records import Access, Permission
from coord.errors import Misuse
from coord.recipes import Build, Leadership, Lock, Presence, SessionLost
from coord.testing.local import in_loop
from coord.testing.local_cluster import started_cluster
from coord.workers.jobs.keys import Places
from coord.workers.worker.settings import PoolSettings, WorkerSettings
from coord.workers.worker.shutdown import Urgency
from coord.workers.worker.worker import Worker
from simulation.cluster.actors.users import apply_change, user_ops, users_on
from tests.waiting import until

pytestmark = pytest.mark.integration

TTL_MS = 2_000
BLOCK_S = 3.5


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as cluster:
        yield cluster.endpoints


def wait(seconds: float = BLOCK_S) -> None:
    threading.Event().wait(seconds)


def spin() -> None:
    until_s = time.monotonic() + BLOCK_S
    while time.monotonic() < until_s:
        pass


def hold_the_interpreter() -> None:
    ctypes.PyDLL(None).sleep(4)


@pytest.mark.parametrize("block", [wait, spin])
@in_loop
async def test_a_build_that_blocks_its_loop_is_published(endpoints, block, caplog) -> None:
    async def compute(leadership: Leadership) -> str:
        block()
        return "the index"

    async with aio.connect(endpoints) as client, client.session(ttl=TTL_MS / 1000) as session:
        built = await Build(client, f"{block.__name__}/").take_part(session, compute, "n1")
        assert (built.value, session.lost.is_set()) == (b"the index", False)
    assert f" in {block.__name__} (" in caplog.text


@in_loop
async def test_a_build_survives_its_own_requests_that_time_out_behind_it(endpoints) -> None:
    async def compute(leadership: Leadership) -> str:
        for _ in range(8):
            wait(0.7)
            await asyncio.sleep(0)
        return "the index"

    async with (
        aio.connect(endpoints, timeout=0.6) as client,
        client.session(ttl=TTL_MS / 1000) as session,
    ):
        assert (await Build(client, "steps/").take_part(session, compute)).value == b"the index"


@in_loop
async def test_thousands_of_sessions_and_many_clients_survive_with_one_thread(endpoints) -> None:
    before = set(threading.enumerate())
    clients = [await aio.connect(endpoints) for _ in range(20)]
    await asyncio.gather(*(client.session(ttl=2 * TTL_MS / 1000) for client in clients * 150))
    assert len(set(threading.enumerate()) - before) <= 1
    wait(2 * BLOCK_S)
    sessions = [session for client in clients for session in client._sessions]
    assert [session.lost.is_set() for session in sessions] == [False] * 3000
    assert {one.lease for one in sessions} <= set((await clients[0].leases()).leases)
    await asyncio.gather(*(client.close() for client in clients))
    until(lambda: set(threading.enumerate()) <= before, "the thread goes on")


@pytest.mark.parametrize(
    ("block", "options", "why"),
    [
        (hold_the_interpreter, {}, "native code held the interpreter lock"),
        (wait, {"max_blocked": 0}, "or its process was suspended"),
        (lambda: wait(5), {"max_blocked": 0.5}, r" in wait \(.*than max_blocked=0.5 allows"),
    ],
)
@in_loop
async def test_a_lock_that_is_lost_all_the_same_names_the_blocked_loop(
    endpoints, block, options, why
) -> None:
    async with (
        aio.connect(endpoints, **options) as client,
        client.session(ttl=TTL_MS / 1000) as session,
    ):
        hold = await Lock(client, "lock").acquire(session)
        block()
        with pytest.raises(SessionLost, match=rf"loop was blocked for at least \d\.\d s.*{why}"):
            await hold.release()


@in_loop
async def test_a_revoked_session_is_not_blamed_on_the_loop(endpoints) -> None:
    async with aio.connect(endpoints) as client, client.session(ttl=TTL_MS / 1000) as session:
        await client.revoke(session.lease)
        await session.lost.wait()
        assert session.lost.cause == ""


@in_loop
async def test_a_grant_that_an_outage_has_delayed_is_not_blamed_on_the_loop(endpoints) -> None:
    async with aio.connect(endpoints) as client:
        lease, lost = (await client.grant(ttl=30)).lease, asyncio.Event()
        client._driver._ticked()  # no request waits, so no timer is set after this
        sent_ms = client._now_ms() - 60_000
        explain = client._driver.start_renewing(lease, 30_000, sent_ms, lost.set)
        await lost.wait()
        assert explain() == ""


@in_loop
async def test_a_presence_ends_with_a_loop_that_hangs(endpoints) -> None:
    def wait_until_gone() -> None:
        with coord.connect(endpoints) as other:
            until(lambda: not other.get("present").count, "still present")

    async with aio.connect(endpoints) as client, Presence(client, "present", ttl=TTL_MS / 1000):
        assert (await client.get("present")).count == 1
        wait_until_gone()


@in_loop
async def test_a_worker_whose_loop_hangs_loses_its_lease(endpoints) -> None:
    crew = PoolSettings("coord.demo.app:app")
    settings = WorkerSettings(name="w1", crew=crew, ttl_ms=TTL_MS, places=Places())
    async with aio.connect(endpoints) as client:
        worker = Worker(client, settings)
        async with client.watch(settings.places.workers, prefix=True) as watch:
            running = asyncio.create_task(worker.run())
            lease = (await anext(watch)).events[0].kv.lease
        with coord.connect(endpoints) as other:
            assert lease in other.leases().leases
            until(lambda: lease not in other.leases().leases, "still renewed")
        worker.shutdown.request(Urgency.NOW)
        await running


def test_the_session_of_a_stopped_loop_ends(endpoints) -> None:
    async def begin() -> aio.Session:
        return await client.session(ttl=TTL_MS / 1000)

    client = aio.connect(endpoints)
    with asyncio.Runner() as runner, coord.connect(endpoints) as other:
        lease = runner.run(begin()).lease
        until(lambda: lease not in other.leases().leases, "still renewed")
        runner.run(client.close())


@pytest.mark.parametrize("limit", [-1, float("nan"), "1"])
def test_an_invalid_limit_is_refused(limit) -> None:
    with pytest.raises(Misuse, match="max_blocked"):
        aio.connect("127.0.0.1:1", max_blocked=limit)
    with pytest.raises(Misuse, match="max_blocked"):
        aio.connect("127.0.0.1:1").session(max_blocked=limit)


PROGRAM = """
import sys
if sys.argv[1] == "gevent":
    from gevent import monkey; monkey.patch_all()
import asyncio, os, time
import coord

async def survive():
    async with coord.aio.connect() as client, client.session(ttl=2) as session:
        await client.put("mine", lease=session.lease)
        time.sleep(3.5)
        assert not session.lost.is_set(), session.lost.cause
        assert (await client.get("mine")).count == 1

if sys.argv[1] == "fork":
    with coord.connect() as parent, parent.session():
        if not (child := os.fork()):
            asyncio.run(survive())
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
else:
    asyncio.run(survive())
if sys.argv[1] == "gevent":
    from coord.recipes import blocking
    with coord.connect() as client, client.session() as session:
        build = blocking.Build(client, "green/")
        built = build.take_part(session, lambda office: str(office.proclaim("x") > 0))
        assert built.value == b"True"
"""


def survives(how: str, **variables: str) -> None:
    command = [sys.executable, "-c", PROGRAM, how]
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, timeout=60)
    assert done.returncode == 0, done.stderr.decode()


@pytest.mark.parametrize("how", ["gevent", "fork"])
def test_session_survives_a_blocked_loop_under_gevent_and_after_a_fork(endpoints, how) -> None:
    survives(how, COORD_ENDPOINTS=endpoints)


def test_session_survives_a_blocked_loop_on_the_embedded_store(tmp_path) -> None:
    home = {"COORD_HOME": str(tmp_path), "COORD_ENDPOINTS": ""}
    try:
        survives("plain", **home)
    finally:
        stop = [sys.executable, "-m", "coord.cli", "embedded", "stop"]
        subprocess.run(stop, env=os.environ | home, capture_output=True, check=True)


@pytest.mark.usefixtures("as_ann")
def test_session_survives_a_blocked_loop_with_tls_and_login(tmp_path, three_options) -> None:
    everything = Permission(Access.READWRITE, b"\0", b"\0")
    with started_cluster(tmp_path, nodes=1, options=three_options) as cluster:
        assert cluster.endpoints.startswith("tls://")
        with coord.connect(cluster.endpoints) as client:
            apply_change(client, users_on(0, *user_ops("bob", "bobs", everything)))
        survives(
            "plain", COORD_ENDPOINTS=cluster.endpoints, COORD_USER="bob", COORD_PASSWORD="bobs"
        )
