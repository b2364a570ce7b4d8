"""`coord cert`: what it writes, for whose eyes, and what it will not do unasked."""

import json
import os
import stat
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from coord.cli.security.cert import cert


@pytest.fixture
def certs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the default folder, with an authority in it."""
    monkeypatch.chdir(tmp_path)
    assert _run("init").exit_code == 0
    return tmp_path / "coord-certs"


def _run(*words: str) -> Result:
    return CliRunner().invoke(cert, words)


def _shown(*words: str) -> list[dict[str, object]]:
    found: list[dict[str, object]] = json.loads(_run("show", "-w", "json", *words).output)
    return found


def test_two_commands_make_what_a_cluster_needs(certs: Path) -> None:
    assert _run("issue", "members", "--host", "10.0.0.1, n2", "--host", "n3").exit_code == 0
    assert _run("issue", "ann", "--client").exit_code == 0
    authority, ann, members = _shown()
    assert authority["kind"] == "authority"
    assert authority["name"] == authority["signedBy"] == ann["signedBy"] == members["signedBy"]
    assert (ann["name"], ann["kind"], ann["hosts"]) == ("ann", "client", [])
    hosts = ["n2", "n3", "localhost", "10.0.0.1", "127.0.0.1", "::1"]
    assert (members["name"], members["kind"], members["hosts"]) == ("members", "member", hosts)
    assert _shown(str(certs / "ann.crt")) == [ann | {"file": str(certs / "ann.crt")}]


@pytest.mark.parametrize("words", [("page", "--server"), ("console",)])
def test_a_page_gets_no_certificate_of_a_member(certs: Path, words: tuple[str, ...]) -> None:
    assert _run("issue", *words, "--host", "example.org").exit_code == 0
    assert [each["kind"] for each in _shown(str(certs / f"{words[0]}.crt"))] == ["server"]


def test_keys_are_never_readable_by_others(certs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    opened = []
    real = os.open

    def watched(path: str, flags: int, mode: int = 0o777, **more: int) -> int:
        descriptor = real(path, flags, mode, **more)
        if ".key" in str(path):
            opened.append(stat.S_IMODE(os.fstat(descriptor).st_mode))
        return descriptor

    monkeypatch.setattr(os, "open", watched)
    before = os.umask(0)
    try:
        assert _run("issue", "n1").exit_code == 0
    finally:
        os.umask(before)
    assert opened == [0o600]
    assert stat.S_IMODE(certs.stat().st_mode) == 0o700
    assert {stat.S_IMODE(key.stat().st_mode) for key in certs.glob("*.key")} == {0o600}


def test_nothing_is_replaced_unasked(certs: Path) -> None:
    assert _run("issue", "n1").exit_code == 0
    before = {path: path.read_bytes() for path in certs.iterdir()}
    for words in (("issue", "n1"), ("init",), ("issue", "n1", "--client")):
        refused = _run(*words)
        assert "--force replaces it" in str(refused.exception)
    assert {path: path.read_bytes() for path in certs.iterdir()} == before
    assert _run("issue", "n1", "--force").exit_code == 0
    assert (certs / "n1.key").read_bytes() != before[certs / "n1.key"]


def test_renew_keeps_the_key_and_by_default_skips_certificates_not_near_expiry(certs: Path) -> None:
    assert _run("issue", "old", "--days", "9").exit_code == 0
    assert "nothing to renew; the first to expire is old" in _run("renew").output
    key, certificate = (certs / "old.key").read_bytes(), (certs / "old.crt").read_bytes()
    renewed = _run("renew", "old", "--days", "30")
    assert renewed.output.startswith("coord-certs/old.crt: member old for old, localhost")
    assert (certs / "old.key").read_bytes() == key
    assert (certs / "old.crt").read_bytes() != certificate


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("issue", "ca"), "reserved for the certificate authority"),
        (("issue", "../n1"), "used for files"),
        (("issue", "n1", "--host", "*", "--host", "a b"), "host 'a b' is not a name"),
        (
            ("issue", "ann", "--client", "--host", "n1"),
            "--client and --host are mutually exclusive",
        ),
        (("issue", "x" * 65, "--client"), "1 to 64 characters"),
        (("show", "n9"), "n9.crt: No such file"),
        (("show", "ca.key"), "ca.key: no certificate"),
        (("issue", "n1", "--dir", "elsewhere"), "`coord cert init` creates one"),
        (("show", "--dir", "elsewhere"), "`coord cert init` creates one"),
        (("renew", "n9"), "n9.crt: No such file"),
    ],
)
def test_failed_cert_command_reports_its_cause(
    certs: Path, words: tuple[str, ...], message: str
) -> None:
    Path("ca.key").write_bytes((certs / "ca.key").read_bytes())
    refused = _run(*words)
    assert message in str(refused.exception)
    assert "PRIVATE" not in str(refused.exception)


def test_renewal_finds_the_folder_of_a_prepared_server(
    certs: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COORD_ROOT", str(tmp_path))
    assert _run("init", "--dir", "etc/coord/tls").exit_code == 0
    assert _run("renew", "ca").output.startswith("coord-certs/ca.crt")
    certs.rename("elsewhere")
    assert _run("renew", "ca").output.startswith(f"{tmp_path}/etc/coord/tls/ca.crt")
    error = str(_run("renew", "--dir", "missing").exception)
    assert "--dir" in error
    assert "cert init" not in error
