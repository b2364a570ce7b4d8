"""Takes and gives up the lead with Patroni's own code: as_patroni.py ADDRESS NAMESPACE."""

import sys

from patroni.dcs.etcd3 import Etcd3
from patroni.postgresql.mpp import get_mpp


def main(address: str, namespace: str) -> None:
    """Fail with AssertionError at the first step that goes wrong."""
    settings = {
        "hosts": address, "protocol": "http", "scope": "demo", "namespace": namespace,
        "name": "pg1", "ttl": 30, "retry_timeout": 10, "loop_wait": 10, "patronictl": False,
    }  # fmt: skip
    store = Etcd3(settings, get_mpp({}))
    assert store.initialize(sysid="123")
    member = {"conn_url": "postgres://a/b", "api_url": "http://a/patroni", "state": "running"}
    assert store.touch_member(member)
    assert store.attempt_to_acquire_leader()
    cluster = store.get_cluster()
    assert (cluster.leader.name, cluster.initialize) == ("pg1", "123")
    assert store.update_leader(cluster, 12345)
    assert store.delete_leader(cluster.leader)
    assert store.get_cluster().leader is None


if __name__ == "__main__":
    main(*sys.argv[1:])
