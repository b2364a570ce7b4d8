"""Settings of a node: what is refused, and the identities drawn from names."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from coord.certificates import issuer
from coord.certificates.folder import CertificateFolder
from coord.config import NodeConfig, cluster_id, member_id, parse_initial_cluster
from coord.errors import Misuse

CLUSTER = {"n1": "tcp://127.0.0.1:7411", "n2": "tcp://127.0.0.1:7421"}


def config(tmp_path: Path, **changes: Any) -> NodeConfig:
    given: dict[str, Any] = {
        "name": "n1",
        "data_dir": tmp_path,
        "listen_peer": "tcp://127.0.0.1:7411",
        "listen_client": "tcp://127.0.0.1:7412",
        "initial_cluster": CLUSTER,
    }
    return NodeConfig(**(given | changes))


def test_listen_address_is_advertised_by_default(tmp_path: Path) -> None:
    plain = config(tmp_path)
    assert plain.advertise_peer == plain.listen_peer
    assert plain.advertise_client == plain.listen_client
    behind = config(
        tmp_path, listen_client="tcp://*:7412", advertise_client="tcp://db1.example:7412"
    )
    assert behind.advertise_client == "tcp://db1.example:7412"


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"name": "n3"}, "'n3' is not in the initial cluster (n1, n2)"),
        ({"name": "a b"}, "invalid name 'a b': use"),
        ({"listen_client": "127.0.0.1:7412"}, "is not tcp://host:port"),
        ({"listen_client": "tcp://127.0.0.1:0"}, "port from 1 to 65535"),
        ({"listen_client": "tcp://127.0.0.1:99999"}, "port from 1 to 65535"),
        ({"listen_client": "tcp://0.0.0.0:7412"}, "cannot be reached from other machines"),
        ({"listen_client": "tcp://127.0.0.1:7411"}, "are both"),
        ({"listen_peer": "tcp://127.0.0.1:9"}, "they must be equal"),
        (
            {"listen_http": "tcp://127.0.0.1:7414"},
            "listen-http 'tcp://127.0.0.1:7414' is not http:",
        ),
        ({"cluster_token": ""}, "cluster token is empty"),
        ({"tick_ms": 0}, "tick-ms is 0; expected 1 to 60000"),
        ({"tick_ms": 10**21}, "expected 1 to 60000"),
        ({"history_revisions": 10**21}, "history-revisions is 1"),
        ({"election_ticks": 10}, "must be more than twice heartbeat-ticks"),
        ({"feature_level": 8}, "cannot write the formats below level 9: remove the option"),
        ({"log_level": "loud"}, "expected one of debug, info, warning, error"),
        ({"log_format": "xml"}, "expected one of console, json"),
        ({"snapshot_log_bytes": 1}, "snapshot-log-bytes is 1"),
    ],
)
def test_a_setting_that_cannot_work_is_refused(
    tmp_path: Path, changes: dict[str, Any], said: str
) -> None:
    with pytest.raises(Misuse) as caught:
        config(tmp_path, **changes)
    assert said in str(caught.value)


def test_a_data_dir_that_is_a_file_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("")
    with pytest.raises(Misuse, match="is not a folder"):
        config(tmp_path, data_dir=file)


def test_every_fault_is_reported_at_once(tmp_path: Path) -> None:
    with pytest.raises(Misuse) as caught:
        config(tmp_path, name="n3", tick_ms=0, log_level="loud")
    said = str(caught.value)
    assert "initial cluster" in said
    assert "tick-ms" in said
    assert "log-level" in said


def test_identities_are_the_same_on_every_machine() -> None:
    # Pinned: a data folder names its cluster and member, so these may never change.
    assert member_id("n1", "coord") == 135295100507446234
    assert cluster_id(CLUSTER, "coord") == 1117337346607612265


def test_identities_differ_by_name_and_token_but_not_by_address() -> None:
    assert member_id("n1", "coord") != member_id("n2", "coord")
    assert member_id("n1", "coord") != member_id("n1", "other")
    moved = {"n2": "tcp://far:1", "n1": "tcp://away:1"}
    assert cluster_id(CLUSTER, "coord") == cluster_id(moved, "coord")
    assert cluster_id(CLUSTER, "coord") != cluster_id(CLUSTER, "other")


def test_identities_are_positive_and_fit_63_bits() -> None:
    for name in ("a", "b", "n1", "x" * 63):
        assert 0 < member_id(name, "coord") < 2**63


def test_an_initial_cluster_is_read_from_text() -> None:
    text = "n1=tcp://127.0.0.1:7411, n2=tcp://127.0.0.1:7421,"
    assert parse_initial_cluster(text) == CLUSTER


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "no member given"),
        ("n1", "'n1' is not name=tcp://host:port"),
        ("=tcp://a:1", "is not name="),
        ("n1=tcp://a:1,n1=tcp://b:1", "given twice"),
        ("n1=tcp://a:1,n2=tcp://a:1", "given twice"),
    ],
)
def test_a_malformed_initial_cluster_is_refused(text: str, said: str) -> None:
    with pytest.raises(Misuse, match=said):
        parse_initial_cluster(text)


def test_peer_addresses_are_keyed_by_node_id(tmp_path: Path) -> None:
    addresses = config(tmp_path).peer_addresses()
    assert addresses[member_id("n1", "coord")] == CLUSTER["n1"]
    assert len(addresses) == 2


@pytest.fixture
def certificate(tmp_path: Path) -> dict[str, str]:
    """Return options for a certificate that can be used."""
    now = datetime.now(UTC)
    folder = CertificateFolder(tmp_path / "certs")
    authority = issuer.make_authority(now, 9)
    folder.add("ca", authority)
    folder.add("n1", issuer.issue_member(authority, "n1", ["127.0.0.1"], now, 9))
    return {
        "cert_file": str(folder.certificate_file("n1")),
        "key_file": str(folder.key_file("n1")),
        "trusted_ca_file": str(folder.certificate_file("ca")),
    }


def test_with_a_certificate_all_addresses_of_a_port_speak_tls(
    tmp_path: Path, certificate: dict[str, str]
) -> None:
    for_peers = {f"peer_{name}": value for name, value in certificate.items()}
    secured = config(tmp_path, **certificate, **for_peers)
    assert secured.listen_client == secured.advertise_client == "tls://127.0.0.1:7412"
    assert secured.listen_peer == secured.advertise_peer == "tls://127.0.0.1:7411"
    assert secured.initial_cluster == {
        "n1": "tls://127.0.0.1:7411", "n2": "tls://127.0.0.1:7421"
    }  # fmt: skip
    assert secured.cluster == config(tmp_path).cluster
    only_clients = {name: certificate[name] for name in ("cert_file", "key_file")}
    half = config(tmp_path, **only_clients)
    assert (half.listen_client, half.listen_peer) == (secured.listen_client, "tcp://127.0.0.1:7411")


def test_three_options_secure_both_ports(tmp_path: Path, certificate: dict[str, str]) -> None:
    secured = config(tmp_path, **certificate)
    assert secured.listen_peer == "tls://127.0.0.1:7411"
    assert secured.peer_tls == secured.client_tls
    switching = config(tmp_path, **certificate, peer_allow_plain=True)
    assert (switching.listen_peer, switching.advertise_peer) == (
        "tls://127.0.0.1:7411", "tcp://127.0.0.1:7411"
    )  # fmt: skip
    apart = config(tmp_path, **certificate, peer_auto_tls=True)
    assert apart.peer_tls.is_automatic


def test_while_a_cluster_is_switched_members_are_reached_as_written(
    tmp_path: Path, certificate: dict[str, str]
) -> None:
    both = config(tmp_path, **certificate, allow_plain=True, peer_auto_tls=True)
    assert (both.listen_client, both.advertise_client) == (
        "tls://127.0.0.1:7412", "tcp://127.0.0.1:7412"
    )  # fmt: skip
    files = both.client_tls.files()
    assert files is not None
    assert files.admits_plain


@pytest.mark.parametrize(
    ("given", "said"),
    [
        (("cert_file",), "cert-file is given without key-file"),
        (("key_file",), "key-file is given without cert-file"),
        (("trusted_ca_file",), "trusted-ca-file also needs cert-file and key-file"),
    ],
)
def test_incomplete_tls_settings_name_the_missing_option(
    tmp_path: Path, certificate: dict[str, str], given: tuple[str, ...], said: str
) -> None:
    part = {name: certificate[name] for name in given}
    with pytest.raises(Misuse) as caught:
        config(tmp_path, **part, **{f"peer_{name}": value for name, value in part.items()})
    assert said in str(caught.value)
    assert said.replace("cert-file", "peer-cert-file").replace("key-file", "peer-key-file").replace(
        "trusted-ca", "peer-trusted-ca") in str(caught.value)  # fmt: skip


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"client_cert_auth": True}, "client-cert-auth also needs trusted-ca-file"),
        ({"peer_allow_plain": True}, "give peer-cert-file and peer-key-file, or peer-auto-tls"),
        ({"listen_client": "tls://127.0.0.1:7412"}, "listen-client 'tls://127.0.0.1:7412' needs"),
        ({"listen_http": "https://127.0.0.1:7414"}, "listen-http 'https://127.0.0.1:7414' needs"),
        ({"cert_file": "gone.crt", "key_file": "gone.key"}, "gone.key"),
    ],
)
def test_tls_that_cannot_work_is_refused(
    tmp_path: Path, changes: dict[str, Any], said: str
) -> None:
    with pytest.raises(Misuse) as caught:
        config(tmp_path, **changes)
    assert said in str(caught.value)


def test_faults_in_the_files_of_both_ports_are_reported_together(
    tmp_path: Path, certificate: dict[str, str]
) -> None:
    damaged = tmp_path / "damaged.crt"
    damaged.write_text("nothing")
    with pytest.raises(Misuse) as caught:
        config(
            tmp_path,
            **certificate | {"cert_file": str(damaged)},
            peer_cert_file=certificate["cert_file"],
            peer_key_file="gone.key",
            tick_ms=0,
        )
    said = str(caught.value)
    assert all(part in said for part in ("damaged.crt", "gone.key", "tick-ms"))
