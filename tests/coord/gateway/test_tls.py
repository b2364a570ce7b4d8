"""A gateway with a certificate, and one that asks for its clients'."""

import http.client
import json
import shutil
import socket
import ssl
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner

from coord.certificates.issuer import make_authority
from coord.cli.nodes.gateway import gateway
from coord.testing.local_cluster import LocalProcesses, started_cluster
from tests.coord.gateway.api import Api, etcdserverpb
from tests.coord.gateway.http2_client import Http2Client
from tests.coord.gateway.rpc.test_users import set_up, token
from tests.coord.gateway.servers import running_gateway
from tests.coord.gateway.streams import refusal
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with an authority, a server's certificate and those of two clients."""
    folder = tmp_path_factory.mktemp("certificates")
    clients = ("issue ann --client", "issue bob --client")
    for words in ("init", "issue server --server --host 127.0.0.1", *clients):
        command = [sys.executable, "-m", "coord.cli", "cert", *words.split()]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
    return folder / "coord-certs"


def tls_options(certificates: Path) -> list[str]:
    """Return the options of a gateway that asks for certificates."""
    return [
        *("--cert-file", str(certificates / "server.crt")),
        *("--key-file", str(certificates / "server.key")),
        *("--trusted-ca-file", str(certificates / "ca.crt")),
    ]


def test_grpc_and_http_require_a_client_certificate(
    cluster: LocalProcesses, certificates: Path, tmp_path: Path
) -> None:
    certificates = shutil.copytree(certificates, tmp_path / "changed")
    ca, cert, key = (certificates / name for name in ("ca.crt", "ann.crt", "ann.key"))
    own = grpc.ssl_channel_credentials(ca.read_bytes(), key.read_bytes(), cert.read_bytes())
    nobody = grpc.ssl_channel_credentials(ca.read_bytes())
    with running_gateway(cluster, tmp_path, tls_options(certificates), own) as address:
        with Api(address, own) as api:
            api.KV.Put(etcdserverpb.PutRequest(key=b"safe"))
        with Api(address, nobody) as api, pytest.raises(grpc.RpcError):
            api.KV.Put(etcdserverpb.PutRequest(key=b"unsafe"), timeout=5)
        context = ssl.create_default_context(cafile=str(ca))
        context.load_cert_chain(cert, key)
        connection = http.client.HTTPSConnection(address, context=context, timeout=20)
        connection.request("GET", "/health")
        assert json.loads(connection.getresponse().read())["health"] == "true"
        connection.close()
        host, _, port = address.rpartition(":")
        context.set_alpn_protocols(["http/1.1", "h2"])
        with socket.create_connection((host, int(port)), TIMEOUT_S) as plain:
            secure = context.wrap_socket(plain, server_hostname=host)
            assert secure.selected_alpn_protocol() == "h2"
            with Http2Client(address, secure) as client:
                client.ask(1, "/version", method="GET", content_type="")
                assert client.answer(1)[0][":status"] == "200"
                # Her connection ends with the trust in her authority.
                ca.write_bytes(make_authority(datetime.now(UTC), 1).certificate)
                while secure.recv(4096):
                    pass


def test_a_certificate_opens_the_connection_but_logs_in_only_named_users(
    certificates: Path, tmp_path: Path
) -> None:
    ca, cert, key = (certificates / name for name in ("ca.crt", "ann.crt", "ann.key"))
    anns = grpc.ssl_channel_credentials(ca.read_bytes(), key.read_bytes(), cert.read_bytes())
    with (
        started_cluster(tmp_path, nodes=1) as cluster,
        running_gateway(cluster, tmp_path, tls_options(certificates), anns) as address,
        Api(address, anns) as api,
    ):
        set_up(api)
        get = etcdserverpb.RangeRequest(key=b"app/x")
        nobody = (grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")
        assert refusal(lambda: api.KV.Range(get, timeout=TIMEOUT_S)) == nobody
        ann = token(api, "ann", "pw")
        assert api.KV.Range(get, metadata=ann, timeout=TIMEOUT_S).count == 0

        (tmp_path / "password").write_text("pw")
        options = [*tls_options(certificates), "--cert-user", f"ann={tmp_path}/password"]
        files = ("ca.crt", "bob.key", "bob.crt")
        others = grpc.ssl_channel_credentials(*((certificates / n).read_bytes() for n in files))
        with (
            running_gateway(cluster, tmp_path, options, anns) as naming,
            Api(naming, anns) as as_ann,
            Api(naming, others) as as_other,
        ):
            put = etcdserverpb.PutRequest(key=b"app/x")
            assert as_ann.KV.Range(get, timeout=TIMEOUT_S).header.cluster_id
            assert refusal(lambda: as_ann.KV.Put(put))[0] is grpc.StatusCode.PERMISSION_DENIED
            as_ann.KV.Put(put, metadata=token(as_ann, "root", "secret"))
            assert refusal(lambda: as_other.KV.Range(get, timeout=TIMEOUT_S)) == nobody

        (tmp_path / "password").write_text("wrong")
        command = [sys.executable, "-m", "coord.cli", "gateway", *options]
        command += ["--endpoints", cluster.endpoints, "--listen-etcd", "127.0.0.1:0"]
        ran = subprocess.run(command, capture_output=True, timeout=60, check=False)
        assert b"user 'ann'" in ran.stderr


def test_users_by_certificate_need_an_authority(cluster: LocalProcesses) -> None:
    ran = CliRunner().invoke(gateway, ["--endpoints", cluster.endpoints, "--cert-user", "ann=file"])
    assert "needs --trusted-ca-file" in str(ran.exception)
