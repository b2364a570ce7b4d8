"""Calls that require a leader are refused without one, and streams end; others go on."""

import http.client
import json
import os
import signal
from pathlib import Path

import grpc
import pytest

import coord
from coord.testing.local_cluster import started_cluster
from tests.coord.gateway.api import Api, etcdserverpb
from tests.coord.gateway.servers import running_gateway
from tests.coord.gateway.streams import WatchStream, refusal
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration

REQUIRED = (("hasleader", "true"),)
LOSS_S = 90  # for the whole stream, on a loaded machine
NO_LEADER = (grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")


def test_without_a_leader_only_calls_that_do_not_require_one_are_served(tmp_path: Path) -> None:
    with (
        started_cluster(tmp_path, nodes=3) as cluster,
        running_gateway(cluster, tmp_path) as address,
        Api(address) as api,
        WatchStream(api.Watch.Watch, REQUIRED, LOSS_S) as watch,
    ):
        put = etcdserverpb.PutRequest(key=b"a", value=b"1")
        api.KV.Put(put, metadata=REQUIRED, timeout=TIMEOUT_S)
        watch.created(b"a", start_revision=1)
        assert watch.events(1)[0].kv.value == b"1"

        followers = {"n1", "n2", "n3"} - {cluster.leader}
        survivor = str(cluster.state["nodes"][int(max(followers)[1]) - 1]["client"])
        with coord.connect(survivor) as client:
            client.get("a", endpoint=survivor)  # a follower learns what is committed a little later
        for name in (cluster.leader, min(followers)):
            pid = cluster.pid(name)
            assert pid is not None
            os.kill(pid, signal.SIGKILL)
        assert refusal(watch.hear) == NO_LEADER
        get = etcdserverpb.RangeRequest(key=b"a", serializable=True)
        assert refusal(lambda: api.KV.Range(get, metadata=REQUIRED)) == NO_LEADER
        assert api.KV.Range(get, timeout=TIMEOUT_S).count == 1

        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        connection.request("POST", "/v3/kv/range", '{"key": "YQ==", "serializable": true}',
                           {"Grpc-Metadata-hasleader": "true"})  # fmt: skip
        response = connection.getresponse()
        assert response.status == 503
        assert json.loads(response.read())["error"] == "etcdserver: no leader"
        connection.close()
