"""Certificates for clusters of real processes on this machine."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from coord.certificates import issuer
from coord.certificates.folder import AUTHORITY, CertificateFolder
from tests.forked_programs import pytest_runtest_setup, pytest_runtest_teardown  # noqa: F401


@pytest.fixture
def certs(tmp_path: Path) -> CertificateFolder:
    """Return an authority with a certificate for all members and one for ann."""
    now = datetime.now(UTC)
    folder = CertificateFolder(tmp_path / "certs")
    authority = issuer.make_authority(now, 9)
    folder.add(AUTHORITY, authority)
    folder.add("members", issuer.issue_member(authority, "members", ["127.0.0.1"], now, 9))
    folder.add("ann", issuer.issue_client(authority, "ann", now, 9))
    return folder


@pytest.fixture
def three_options(certs: CertificateFolder) -> tuple[str, ...]:
    """Return what a member is told, and nothing more, to be safe."""
    return (
        f"--cert-file={certs.certificate_file('members')}",
        f"--key-file={certs.key_file('members')}",
        f"--trusted-ca-file={certs.certificate_file(AUTHORITY)}",
    )


@pytest.fixture
def as_ann(certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let every client of this test show ann's certificate where TLS is spoken."""
    monkeypatch.setenv("COORD_CACERT", str(certs.certificate_file(AUTHORITY)))
    monkeypatch.setenv("COORD_CERT", str(certs.certificate_file("ann")))
    monkeypatch.setenv("COORD_KEY", str(certs.key_file("ann")))
