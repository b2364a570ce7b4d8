"""Python programs written for etcd, unchanged: a client, and Patroni's way to keep its state.

`pip install --group etcd-clients` brings both; where they are missing these tests skip.
"""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration


@pytest.mark.filterwarnings("ignore")  # its own; what counts here is whether it gets on
def test_etcd3gw_reads_writes_watches_and_locks(gateway: str, name: bytes) -> None:
    etcd3gw = pytest.importorskip("etcd3gw")
    host, _, port = gateway.rpartition(":")
    client = etcd3gw.client(host=host, port=int(port), api_path="/v3/")
    key = name.decode()
    client.put(key, "1")
    assert client.get(key) == [b"1"]
    events, cancel = client.watch(key)
    client.put(key, "2")
    assert next(events)["kv"]["value"] == b"2"
    cancel()
    lease = client.lease(ttl=60)
    client.put(f"{key}leased", "x", lease=lease)
    assert lease.keys() == [f"{key}leased".encode()]
    assert lease.refresh() == 60
    lease.revoke()
    assert client.get(f"{key}leased") == []
    with client.lock(f"{key}lock", ttl=30) as lock:
        assert lock.is_acquired()
    assert client.create(f"{key}new", "1")
    assert not client.create(f"{key}new", "2")


def test_patroni_elects_a_leader_and_keeps_its_state(gateway: str, name: bytes) -> None:
    """In a process of its own: Patroni starts a thread that cannot be stopped."""
    for module in ("patroni", "psycopg"):
        pytest.importorskip(module)
    program = Path(__file__).with_name("as_patroni.py")
    command = [sys.executable, "-P", str(program), gateway, f"/{name.decode()}"]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
