"""Users of etcd's API are the cluster's own, and each request has its user's rights."""

import http.client
import json
from pathlib import Path
from typing import Any

import grpc
import pytest

from coord.testing.local_cluster import started_cluster
from tests.coord.gateway.api import Api, authpb, etcdserverpb
from tests.coord.gateway.servers import running_gateway
from tests.coord.gateway.streams import refusal
from tests.coord.gateway.websocket_client import WebSocketClient
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration

rpc = etcdserverpb
READ = 0


def token(api: Api, name: str, password: str) -> tuple[tuple[str, str], ...]:
    """Log in, and return what later calls carry."""
    request = rpc.AuthenticateRequest(name=name, password=password)
    return (("token", api.Auth.Authenticate(request, timeout=TIMEOUT_S).token),)


def set_up(api: Api) -> None:
    """Make root, and ann who reads what begins with app/; then ask for log-ins."""
    api.Auth.UserAdd(rpc.AuthUserAddRequest(name="root", password="secret"))
    api.Auth.UserAdd(rpc.AuthUserAddRequest(name="ann", password="pw"))
    api.Auth.RoleAdd(rpc.AuthRoleAddRequest(name="reader"))
    allowed = authpb.Permission(permType=READ, key=b"app/", range_end=b"app0")
    api.Auth.RoleGrantPermission(rpc.AuthRoleGrantPermissionRequest(name="reader", perm=allowed))
    api.Auth.UserGrantRole(rpc.AuthUserGrantRoleRequest(user="ann", role="reader"))
    api.Auth.UserGrantRole(rpc.AuthUserGrantRoleRequest(user="root", role="root"))
    api.Auth.AuthEnable(rpc.AuthEnableRequest())


def test_each_request_has_the_rights_of_its_user_and_the_gateway_has_none(tmp_path: Path) -> None:
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        running_gateway(cluster, tmp_path) as address,
        Api(address) as api,
    ):
        set_up(api)
        put, get = rpc.PutRequest(key=b"app/x", value=b"1"), rpc.RangeRequest(key=b"app/x")
        root, ann = token(api, "root", "secret"), token(api, "ann", "pw")

        def code(call: Any, request: Any, who: Any) -> tuple[grpc.StatusCode, str]:
            return refusal(lambda: call(request, metadata=who, timeout=TIMEOUT_S))

        api.KV.Put(put, metadata=root)
        assert api.KV.Range(get, metadata=ann).kvs[0].value == b"1"
        denied = (grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")
        assert code(api.KV.Put, put, ann) == denied
        assert code(api.Auth.UserList, rpc.AuthUserListRequest(), ann) == denied
        nobody = (grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")
        assert code(api.KV.Range, get, ()) == nobody
        unknown = (grpc.StatusCode.UNAUTHENTICATED, "etcdserver: invalid auth token")
        assert code(api.KV.Range, get, (("token", "made-up"),)) == unknown
        wrong = refusal(lambda: token(api, "ann", "guess"))
        assert wrong[1] == "etcdserver: authentication failed, invalid user ID or password"

        def watched(*protocols: str) -> Any:
            with WebSocketClient(address, "/v3/watch", *protocols) as client:
                client.ask({"create_request": {"key": "YXBwL3g="}})
                return client.result()["result"]

        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        for header in ("Grpc-Metadata-Token", "Grpc-Metadata-Authorization", "Authorization"):
            connection.request("POST", "/v3/kv/range", '{"key": "YXBwL3g="}', {header: ann[0][1]})
            assert json.loads(connection.getresponse().read())["count"] == "1"
        connection.request("POST", "/v3/maintenance/snapshot")
        denied_snapshot = connection.getresponse()
        assert denied_snapshot.status == 400
        assert json.loads(denied_snapshot.read())["error"]["message"] == nobody[1]
        connection.close()

        assert not watched("Bearer", ann[0][1]).get("canceled")
        assert "user name is empty" in watched()["cancel_reason"]

        api.Auth.UserAdd(rpc.AuthUserAddRequest(name="bob", password=""), metadata=root)
        assert refusal(lambda: token(api, "bob", "")) == wrong

        change = rpc.AuthUserChangePasswordRequest(name="ann", password="new")
        api.Auth.UserChangePassword(change, metadata=root)
        connection.request("POST", "/v3/kv/range", '{"key": "YQ=="}', {"Authorization": ann[0][1]})
        assert json.loads(connection.getresponse().read())["message"] == unknown[1]
        assert unknown[1] in watched("Bearer", ann[0][1])["cancel_reason"]
        # Clients that log in again still send their old token.
        again = {"name": "ann", "password": "new"}
        api.Auth.Authenticate(rpc.AuthenticateRequest(**again), metadata=(("token", "old"),))
        connection.request(
            "POST", "/v3/auth/authenticate", json.dumps(again), {"Authorization": "old"}
        )
        assert json.loads(connection.getresponse().read())["token"]
        connection.close()
