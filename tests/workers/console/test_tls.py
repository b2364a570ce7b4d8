"""A console with its own certificate."""

import ssl
from datetime import UTC, datetime
from pathlib import Path
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from coord.certificates import issuer
from coord.cli.jobs.console import console
from coord.errors import Misuse
from tests.workers.console.served import serving


def write(folder: Path, authority: issuer.Pair) -> list[str]:
    """Write a new certificate for this machine, and return the options for it."""
    made = issuer.issue_server(authority, "console", ["127.0.0.1"], datetime.now(UTC), 9)
    certificate, key = folder / "console.crt", folder / "console.key"
    key.touch(mode=0o600)
    key.write_bytes(made.key)
    certificate.write_bytes(made.certificate)
    return ["--cert-file", str(certificate), "--key-file", str(key)]


@pytest.mark.integration
def test_a_renewed_certificate_is_used_without_a_restart(endpoints: str, tmp_path: Path) -> None:
    authority = issuer.make_authority(datetime.now(UTC), 9)
    trusting = ssl.create_default_context(cadata=authority.certificate.decode())
    options = write(tmp_path, authority)
    with serving(endpoints, tmp_path, options=options) as served:
        assert served.address.startswith("https://127.0.0.1:")
        with urlopen(f"{served.address}/api/session", context=trusting) as reply:
            assert reply.status == 200
        at = ("127.0.0.1", int(served.address.rpartition(":")[2]))
        first = ssl.get_server_certificate(at)
        write(tmp_path, authority)
        assert ssl.get_server_certificate(at) != first
        (tmp_path / "console.crt").write_text("no certificate")
        with urlopen(f"{served.address}/api/session", context=trusting) as reply:
            assert reply.status == 200  # the last valid one stays in use
    assert "the previous files stay in use" in (tmp_path / "log").read_text()


def test_a_certificate_without_its_key_is_refused() -> None:
    pytest.importorskip("uvicorn")
    options = ["--endpoints", "tcp://127.0.0.1:1", "--cert-file", "console.crt"]
    error = CliRunner().invoke(console, options).exception
    assert isinstance(error, Misuse)
    assert "--cert-file is given without --key-file" in str(error)
