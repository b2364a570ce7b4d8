"""What a node says at its start to whoever left it open to the network."""

import time
from pathlib import Path
from typing import Any

import attrs
import pytest

from coord.config import NodeConfig
from coord.node.serve import settings_from
from coord.node.server.exposure import exposure, with_users, without_users
from coord.node.server.links import links_of


def warnings(folder: Path, host: str, **more: Any) -> list[str]:
    listen: dict[str, Any] = {
        "listen_peer": f"tcp://{host}:7411",
        "listen_client": f"tcp://{host}:7412",
    }
    reached: dict[str, Any] = {
        "advertise_peer": "tcp://db1:7411",
        "advertise_client": "tcp://db1:7412",
    }
    return list(exposure(NodeConfig(name="n1", data_dir=folder, **listen, **reached, **more)))


@pytest.mark.parametrize("host", ["10.0.0.1", "*", "0.0.0.0", "[::]", "db1.example"])
def test_warns_about_exposed_ports_and_names_the_options_to_secure_them(
    tmp_path: Path, host: str
) -> None:
    (warning,) = warnings(tmp_path, host)
    assert f"--listen-client tcp://{host}:7412 and --listen-peer tcp://{host}:7411" in warning
    assert "--cert-file, --key-file and --trusted-ca-file" in warning


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.1.1", "localhost", "[::1]"])
def test_no_warning_for_local_only_ports(tmp_path: Path, host: str) -> None:
    assert warnings(tmp_path, host) == []


def test_names_the_ports_that_are_open_without_login(tmp_path: Path) -> None:
    def told(host: str, **more: Any) -> str:
        client = f"tcp://{host}:7412"
        config = NodeConfig(
            name="n1", data_dir=tmp_path, listen_peer="tcp://127.0.0.1:7411", listen_client=client,
            initial_cluster={"n1": "tcp://127.0.0.1:7411"}, **more,
        )  # fmt: skip
        return without_users(config)

    assert "coord user add" in told("10.0.0.1")
    assert "--allow-open" in told("10.0.0.1")
    assert "--allow-open" not in told("10.0.0.1", allow_open=True)
    assert told("127.0.0.1") == told("127.0.0.1", listen_etcd="localhost:2379") == ""
    assert told("127.0.0.1", listen_etcd="http://127.0.0.1:2379") == ""
    assert "--listen-etcd" in told("127.0.0.1", listen_etcd="http://0.0.0.0:2379")
    assert "--listen-etcd" in told("127.0.0.1", listen_etcd="*:2379")


def test_no_warning_for_a_tls_port(tmp_path: Path) -> None:
    (warning,) = warnings(tmp_path, "10.0.0.1", auto_tls=True)
    assert "--listen-client" not in warning
    assert "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file" in warning
    assert warnings(tmp_path, "10.0.0.1", auto_tls=True, peer_auto_tls=True) == []


def _member(folder: Path, **more: Any) -> NodeConfig:
    return NodeConfig(
        name="n1", data_dir=folder, listen_peer="tcp://db1:1", listen_client="tcp://db1:2", **more
    )


def test_only_required_peer_certificates_stand_for_approval(tmp_path: Path) -> None:
    automatic = _member(tmp_path, peer_auto_tls=True)
    files = links_of(automatic).peer.tls
    assert files is not None
    closed = _member(
        tmp_path,
        cert_file=files.cert_file,
        key_file=files.key_file,
        trusted_ca_file=files.cert_file,
    )
    assert not with_users(closed)
    assert not settings_from(closed).joins_need_approval
    for config in (_member(tmp_path), automatic, attrs.evolve(closed, peer_allow_plain=True)):
        assert "can impersonate a member" in with_users(config)
        assert settings_from(config).joins_need_approval


def test_expiries_are_those_of_the_current_files(tmp_path: Path) -> None:
    links = links_of(_member(tmp_path, peer_auto_tls=True))
    assert links.expiries()["peer", "certificate"] > time.time() + 86_400
    assert links.peer.tls is not None
    Path(links.peer.tls.cert_file).write_text("half a file")
    assert links.expiries() == {("peer", "certificate"): 0}
    assert links.files() == ((links.peer.tls.cert_file, 0),)
