"""A gateway that shows the certificate of a user lends nobody the rights of that user."""

from functools import partial
from pathlib import Path

import grpc
import pytest

import coord
from coord.auth.records import Access, Permission
from coord.testing.local_cluster import started_cluster
from simulation.cluster.actors.users import apply_change, user_ops, users_on
from tests.coord.gateway.api import Api, etcdserverpb
from tests.coord.gateway.servers import running_gateway
from tests.coord.gateway.streams import refusal

pytestmark = pytest.mark.integration


@pytest.mark.usefixtures("as_ann")
def test_the_user_of_the_gateways_certificate_cannot_log_in_there(
    tmp_path: Path, three_options: tuple[str, ...]
) -> None:
    with started_cluster(tmp_path, nodes=1, options=three_options) as cluster:
        with coord.connect(cluster.endpoints) as client:
            everything = Permission(Access.READWRITE, b"\0", b"\0")
            apply_change(client, users_on(0, *user_ops("ann", "anns", everything)))
        with running_gateway(cluster, tmp_path) as address, Api(address) as api:
            get = etcdserverpb.RangeRequest(key=b"k")
            denied = grpc.StatusCode.PERMISSION_DENIED
            assert refusal(lambda: api.KV.Range(get, timeout=30))[0] is denied
            for password in ("anns", "guess", ""):
                log_in = etcdserverpb.AuthenticateRequest(name="ann", password=password)
                code, words = refusal(partial(api.Auth.Authenticate, log_in, timeout=30))
                assert code is denied
                assert "certificate" in words
