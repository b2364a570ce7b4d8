"""Probes at a gateway mean what they mean at etcd, and at the monitoring port of its member."""

import http.client
import os
import signal
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from coord.testing.local_cluster import started_cluster
from tests.coord.gateway.api import Api
from tests.coord.gateway.rpc.test_users import set_up
from tests.coord.gateway.servers import wait_until_served
from tests.waiting import until

pytestmark = pytest.mark.integration

PROBES = [
    "/health", "/health?serializable=true", "/health?exclude=NOSPACE", "/livez", "/livez?verbose",
    "/livez/serializable_read", "/readyz", "/readyz?exclude=linearizable_read",
    "/readyz?verbose&exclude=nonsense&exclude=peer_links",  # only a member knows its links
    "/readyz/data_corruption", "/readyz/serializable_read",
    "/readyz/linearizable_read", "/readyz/non_learner",
]  # fmt: skip


def ask(url: str, path: str) -> tuple[int, str]:
    """Return status and text of a page."""
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=20)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


@pytest.mark.parametrize("reserve_bytes", [0, 2**50], ids=["healthy", "short of space"])
def test_a_gateway_answers_as_its_member(reserve_bytes: int, tmp_path: Path) -> None:
    options = ["--etcd", "--http", "--disk-reserve-bytes", str(reserve_bytes)]
    with started_cluster(tmp_path, nodes=1, options=options) as cluster:
        (node,) = cluster.state["nodes"]
        wait_until_served(node["etcd"].removeprefix("http://"))
        healthy = 503 if reserve_bytes else 200
        until(lambda: ask(node["http"], "/health")[0] == healthy, cluster.log)
        for probe in PROBES:
            ours, members = (ask(node[port], probe) for port in ("etcd", "http"))
            if members[0] == 200 and "health?" in f"{probe}?":
                # Its reason may be a warning that only the member can give.
                members = (200, '{"health":"true","reason":""}')
            assert ours == members, probe
        assert ask(node["etcd"], "/health?exclude=NOSPACE")[0] == 200
        assert ask(node["etcd"], "/readyz/nonsense")[0] == 404


def test_without_a_quorum_a_gateway_lives_but_is_not_ready_also_to_strangers(
    tmp_path: Path,
) -> None:
    with started_cluster(tmp_path, nodes=3, options=["--etcd"]) as cluster:
        first, *others = cluster.state["nodes"]
        wait_until_served(first["etcd"].removeprefix("http://"))
        with Api(first["etcd"].removeprefix("http://")) as api:
            set_up(api)  # from now on, members refuse the requests of probes
        assert ask(first["etcd"], "/health") == (200, '{"health":"true","reason":""}')
        for node in others:
            os.kill(node["pid"], signal.SIGKILL)
        until(lambda: ask(first["etcd"], "/health")[0] == 503, cluster.log)
        assert "RAFT NO LEADER" in ask(first["etcd"], "/health")[1]
        assert ask(first["etcd"], "/readyz")[0] == 503
        for alive in ("/livez", "/health?serializable=true", "/readyz?exclude=linearizable_read"):
            assert ask(first["etcd"], alive)[0] == 200, alive
