"""Every gateway of a cluster is one of many: what a client has at one, it has at all."""

from pathlib import Path

import grpc
import pytest

from coord.testing.local_cluster import LocalProcesses, started_cluster
from tests.coord.gateway.api import Api, etcdserverpb
from tests.coord.gateway.rpc.test_users import set_up, token
from tests.coord.gateway.servers import running_gateway, wait_until_served
from tests.coord.gateway.streams import refusal
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration

rpc = etcdserverpb
GET = rpc.RangeRequest(key=b"app/x")
INVALID = (grpc.StatusCode.UNAUTHENTICATED, "etcdserver: invalid auth token")
DENIED = (grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")


def gateways(cluster: LocalProcesses) -> list[Api]:
    """Return the services of the gateway beside each member, once it serves."""
    addresses = [node["etcd"].removeprefix("http://") for node in cluster.state["nodes"]]
    for address in addresses:
        wait_until_served(address)
    return [Api(address) for address in addresses]


def refused(api: Api, who: tuple[tuple[str, str], ...]) -> tuple[grpc.StatusCode, str]:
    """Read with a token, and return how that is refused."""
    return refusal(lambda: api.KV.Range(GET, metadata=who, timeout=TIMEOUT_S))


def test_a_log_in_holds_at_every_gateway_until_the_password_changes(tmp_path: Path) -> None:
    with started_cluster(tmp_path, nodes=3, options=["--etcd"]) as cluster:
        base_port = cluster.base_port
        apis = gateways(cluster)
        set_up(apis[0])
        ann = token(apis[0], "ann", "pw")
        for api in apis:
            assert api.KV.Range(GET, metadata=ann, timeout=TIMEOUT_S).count == 0
            api.channel.close()
    # All members and gateways are restarted.
    with started_cluster(tmp_path, nodes=3, options=["--etcd"], base_port=base_port) as cluster:
        apis = gateways(cluster)
        for api in apis:
            assert api.KV.Range(GET, metadata=ann, timeout=TIMEOUT_S).count == 0
        root = token(apis[1], "root", "secret")
        revoke = rpc.AuthUserRevokeRoleRequest(name="ann", role="reader")
        apis[1].Auth.UserRevokeRole(revoke, metadata=root, timeout=TIMEOUT_S)
        for api in apis:
            assert refused(api, ann) == DENIED
        change = rpc.AuthUserChangePasswordRequest(name="ann", password="new")
        apis[2].Auth.UserChangePassword(change, metadata=root, timeout=TIMEOUT_S)
        for api in apis:
            assert refused(api, ann) == INVALID
            api.channel.close()


def test_a_user_without_roles_logs_in_as_with_etcd(tmp_path: Path) -> None:
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        running_gateway(cluster, tmp_path, ["--processes", "2"]) as address,
        Api(address) as api,
    ):
        set_up(api)
        root = token(api, "root", "secret")
        add = rpc.AuthUserAddRequest(name="bob", password="pw")
        api.Auth.UserAdd(add, metadata=root, timeout=TIMEOUT_S)
        bob = token(api, "bob", "pw")
        for _ in range(4):  # whichever process takes the connection
            with Api(address, use_local_subchannel_pool=1) as other:
                assert refused(other, bob) == DENIED
