"""Blocking clients, recipes and applications in programs that gevent has patched."""

import subprocess
import sys
from pathlib import Path

import pytest

from coord.testing.local_cluster import started_cluster

pytestmark = pytest.mark.integration

PROGRAM = """
import sys
if sys.argv[2] == "patched first":
    from gevent import monkey; monkey.patch_all()
import coord
from coord.recipes import blocking
from coord.workers import App
if sys.argv[2] == "patched late":
    from gevent import monkey; monkey.patch_all()
import gevent

turns = 0
def count_turns():
    global turns
    while True:
        turns += 1
        gevent.sleep(0.001)

def put_and_get(client, number):
    for at in range(20):
        client.put(f"k{number}", f"{number}.{at}")
        assert client.get(f"k{number}").kvs[0].value == f"{number}.{at}".encode()

def add_one(transaction):
    gevent.sleep(0.001)
    transaction.put("sum", str(int(transaction.get("sum") or b"0") + 1))

def gather(*greenlets):
    gevent.joinall(greenlets, timeout=30, raise_error=True)
    assert all(greenlet.successful() for greenlet in greenlets)
    return [greenlet.value for greenlet in greenlets]

gevent.spawn(count_turns)
app = App(sys.argv[1])

@app.job
def work(number: int) -> None: ...

with coord.connect(sys.argv[1]) as client:
    gather(*(gevent.spawn(put_and_get, client, number) for number in range(50)))
    with client.watch("never") as watch:
        before = turns
        assert watch.take(timeout=0.3) is None
        assert turns > before + 10, "nobody else ran"
    gather(*(gevent.spawn(blocking.transact, client, add_one, max_attempts=1000) for _ in range(4)))
    assert client.get("sum").kvs[0].value == b"4"
    told = []
    with client.session(on_lost=lambda: told.append(client.get("sum").count)) as session:
        lock = blocking.Lock(client, "lock")
        hold = lock.acquire(session)
        with client.session() as other:
            waiting = gevent.spawn(lock.acquire, other)
            gevent.sleep(0.1)
            assert not waiting.dead
            hold.release()
            gather(waiting)
        client.revoke(session.lease)
        assert session.lost.wait(20)
        gevent.sleep(0.1)
        assert told == [1]
    jobs = gather(*(gevent.spawn(work.enqueue, number) for number in range(20)))
    assert len({job.id for job in jobs}) == 20
app.close()
print("well")
"""
WITH_TLS = (
    PROGRAM.partition("turns = 0")[0]
    + """
for host in ("127.0.0.1", "localhost"):
    address = sys.argv[1].replace("127.0.0.1", host)
    is_name = host == "localhost"  # which the certificate lacks
    with coord.connect(address, timeout=60, verify=not is_name) as client:
        gevent.spawn(client.put, "host", host).get()
        print(client.get("host").kvs[0].value.decode())
"""
)


@pytest.mark.parametrize("patched", ["patched first", "patched late"])
def test_greenlets_take_turns_while_some_wait_for_the_cluster(tmp_path: Path, patched: str) -> None:
    pytest.importorskip("gevent")
    with started_cluster(tmp_path, nodes=1) as cluster:
        program = [sys.executable, "-c", PROGRAM, cluster.endpoints, patched]
        ended = subprocess.run(program, capture_output=True, text=True, timeout=90)
        assert (ended.stdout, ended.returncode) == ("well\n", 0), ended.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="this machine has no epoll")
@pytest.mark.usefixtures("as_ann")
@pytest.mark.parametrize("patched", ["patched first", "patched late"])
def test_a_server_with_tls_is_reached_by_address_and_by_name(tmp_path, three_options, patched):
    pytest.importorskip("gevent")
    with started_cluster(tmp_path, nodes=1, options=three_options) as cluster:
        assert cluster.endpoints.startswith("tls://127.0.0.1:")
        program = [sys.executable, "-c", WITH_TLS, cluster.endpoints, patched]
        ended = subprocess.run(program, capture_output=True, text=True, timeout=300)
        assert (ended.stdout, ended.returncode) == ("127.0.0.1\nlocalhost\n", 0), ended.stderr
