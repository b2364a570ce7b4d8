"""Certificates as TLS itself judges them: who is let in with which."""

import ssl
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from coord.certificates import issuer
from coord.certificates.certificate import Kind, read_certificate
from coord.errors import Misuse

NOW = datetime.now(UTC).replace(microsecond=0)
AUTHORITY = issuer.make_authority(NOW, 100)


def _context(folder: Path, pair: issuer.Pair, purpose: ssl.Purpose, ca: bytes) -> ssl.SSLContext:
    certificate, key = folder / "own.crt", folder / "own.key"
    certificate.write_bytes(pair.certificate)
    key.write_bytes(pair.key)
    context = ssl.create_default_context(purpose, cadata=ca.decode())
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_cert_chain(certificate, key)
    return context


def _shake_hands(
    folder: Path,
    server: issuer.Pair,
    client: issuer.Pair,
    host: str,
    ca: bytes = AUTHORITY.certificate,
) -> Mapping[str, object]:
    """Let both sides of TLS talk; return what the server learns of its client."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    listening = _context(folder, server, ssl.Purpose.CLIENT_AUTH, ca).wrap_bio(
        to_server, to_client, server_side=True
    )
    calling = _context(folder, client, ssl.Purpose.SERVER_AUTH, ca).wrap_bio(
        to_client, to_server, server_hostname=host
    )
    for _ in range(3):
        for side in (calling, listening):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    found = listening.getpeercert()
    assert found
    return found


def test_members_let_each_other_in_by_name_and_by_address(tmp_path: Path) -> None:
    member = issuer.issue_member(AUTHORITY, "n1", ["n1.example.org", "10.0.0.1", "::1"], NOW, 10)
    for host in ("n1.example.org", "10.0.0.1", "::1"):
        found = _shake_hands(tmp_path, member, member, host)
        assert "commonName" not in str(found["subject"]), "it would log a user in"


def test_a_member_proves_no_host_it_was_not_issued_for(tmp_path: Path) -> None:
    member = issuer.issue_member(AUTHORITY, "n1", ["10.0.0.1"], NOW, 10)
    with pytest.raises(ssl.SSLCertVerificationError, match=r"10\.0\.0\.2"):
        _shake_hands(tmp_path, member, member, "10.0.0.2")


def test_a_user_is_known_by_name_and_cannot_pass_for_a_member(tmp_path: Path) -> None:
    member = issuer.issue_member(AUTHORITY, "n1", ["n1"], NOW, 10)
    user = issuer.issue_client(AUTHORITY, "Änne@example.org", NOW, 10)
    found = _shake_hands(tmp_path, member, user, "n1")
    assert (("commonName", "Änne@example.org"),) in found["subject"]  # type: ignore[operator]
    with pytest.raises(ssl.SSLCertVerificationError, match="purpose"):
        _shake_hands(tmp_path, user, member, "n1")


def test_a_certificate_of_another_authority_is_refused(tmp_path: Path) -> None:
    other = issuer.make_authority(NOW, 100)
    member = issuer.issue_member(other, "n1", ["n1"], NOW, 10)
    with pytest.raises(ssl.SSLCertVerificationError):
        _shake_hands(tmp_path, member, member, "n1")


def test_original_and_renewed_certificates_interoperate(tmp_path: Path) -> None:
    member = issuer.issue_member(AUTHORITY, "n1", ["n1"], NOW, 10)
    later = NOW + timedelta(minutes=5)
    authority = issuer.Pair(issuer.renew(AUTHORITY, AUTHORITY, later, 500), AUTHORITY.key)
    renewed = issuer.Pair(issuer.renew(authority, member, later, 300), member.key)
    assert read_certificate(renewed.certificate).ends == later + timedelta(days=300)
    assert read_certificate(renewed.certificate).hosts == ("n1",)
    for server, client in ((member, renewed), (renewed, member)):
        _shake_hands(tmp_path, server, client, "n1", authority.certificate)


def test_nothing_outlives_its_authority() -> None:
    member = issuer.issue_member(AUTHORITY, "n1", ["n1"], NOW, 5000)
    assert read_certificate(member.certificate).ends == NOW + timedelta(days=100)
    with pytest.raises(Misuse, match="renew it first"):
        issuer.issue_member(AUTHORITY, "n1", ["n1"], NOW + timedelta(days=101), 10)


def test_only_an_authority_signs_and_only_with_its_own_key() -> None:
    member = issuer.issue_member(AUTHORITY, "n1", ["n1"], NOW, 10)
    with pytest.raises(Misuse, match="not a CA certificate"):
        issuer.issue_client(member, "ann", NOW, 10)
    with pytest.raises(Misuse, match="does not match the certificate"):
        issuer.issue_client(issuer.Pair(AUTHORITY.certificate, member.key), "ann", NOW, 10)
    with pytest.raises(Misuse, match="cannot be read") as caught:
        issuer.issue_client(issuer.Pair(AUTHORITY.certificate, b"secret"), "ann", NOW, 10)
    assert "secret" not in str(caught.value)


def test_a_key_is_not_shown_with_its_pair() -> None:
    assert "PRIVATE" not in repr(AUTHORITY)


def test_self_signed_certificate_has_name_issuer_and_kind() -> None:
    found = read_certificate(issuer.self_signed("n1", ["n1"], NOW, 10).certificate)
    assert (found.name, found.signed_by, found.kind) == ("n1", "n1", Kind.MEMBER)
