"""Passwords, private keys and tokens, looked for wherever a cluster leaves words."""

import os
import subprocess
import sys
import tarfile
from pathlib import Path

import psutil
import pytest

import coord
from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.testing.local_cluster import free_base_port, started_cluster, stop

pytestmark = [pytest.mark.integration, pytest.mark.real_start]  # a fork hides its command line

PASSWORD = "correct-horse-battery"
WRONG_PASSWORD = "incorrect-horse-battery"
TOKEN = "token-of-the-shop"
WRONG_TOKEN = "token-of-another"
COMMAND = (sys.executable, "-m", "coord.cli")


def command_lines(pid: int) -> str:
    """Return how a process and its children were called, as all on a machine can read it."""
    own = psutil.Process(pid)
    return "\n".join(" ".join(each.cmdline()) for each in (own, *own.children(recursive=True)))


def run(environment: dict[str, str], *words: str) -> str:
    """Run a command; return all that it says."""
    done = subprocess.run(
        [*COMMAND, *words], env=environment, capture_output=True, text=True, timeout=100
    )
    return done.stdout + done.stderr


def unpacked(archive: Path) -> str:
    with tarfile.open(archive) as found:
        files = [found.extractfile(entry) for entry in found]
        return "\n".join(file.read().decode() for file in files if file is not None)


@pytest.mark.timeout(240)
@pytest.mark.usefixtures("as_ann")
def test_a_member_and_its_doctor_tell_no_secret(tmp_path: Path, certs: CertificateFolder) -> None:
    port = free_base_port(1)
    client_address = f"tls://127.0.0.1:{port + 2}"
    member = os.environ | {
        "COORD_SERVE_CLUSTER_TOKEN": TOKEN,
        "COORD_SERVE_NAME": "n1",
        "COORD_SERVE_DATA_DIR": str(tmp_path / "n1"),
        "COORD_SERVE_LISTEN_PEER": f"tcp://127.0.0.1:{port + 1}",
        "COORD_SERVE_LISTEN_CLIENT": f"tcp://127.0.0.1:{port + 2}",
        "COORD_SERVE_INITIAL_CLUSTER": f"n1=tcp://127.0.0.1:{port + 1}",
        "COORD_SERVE_CERT_FILE": str(certs.certificate_file("members")),
        "COORD_SERVE_KEY_FILE": str(certs.key_file("members")),
        "COORD_SERVE_TRUSTED_CA_FILE": str(certs.certificate_file(AUTHORITY)),
        "COORD_SERVE_LOG_LEVEL": "debug",
    }
    log = tmp_path / "n1.log"
    with log.open("ab") as written:
        process = subprocess.Popen([*COMMAND, "serve"], env=member, stdout=written, stderr=written)
    try:
        with coord.connect(client_address, timeout=30) as client:
            client.auth.add_user("root", PASSWORD, ["root"])
        as_root = coord.connect(client_address, timeout=60, user="root", password=PASSWORD)
        with as_root as client:
            client.auth.enable()
        root = os.environ | {"COORD_ENDPOINTS": client_address, "COORD_USER": "root"}
        said = [
            command_lines(process.pid),
            run(root | {"COORD_PASSWORD": WRONG_PASSWORD}, "get", "a", "--timeout", "60"),
            run(
                root | {"COORD_PASSWORD": PASSWORD},
                "doctor",
                "--timeout",
                "60",
                "--out",
                str(tmp_path / "r.tar.gz"),
            ),
            unpacked(tmp_path / "r.tar.gz"),
        ]
    finally:
        stop(process)
    said.append(run(member | {"COORD_SERVE_CLUSTER_TOKEN": WRONG_TOKEN}, "serve"))
    said.append(log.read_text())
    assert "authentication failed" in said[1]
    assert "--cluster-token of its first start" in said[-2]
    key = certs.key_file("members").read_text().splitlines()[1]
    for secret in (PASSWORD, WRONG_PASSWORD, TOKEN, WRONG_TOKEN, key, "PRIVATE KEY"):
        assert [text for text in said if secret in text] == []
    assert all(said)


def test_the_nodes_of_a_local_cluster_are_called_without_a_secret(
    tmp_path: Path, certs: CertificateFolder, three_options: tuple[str, ...],
    monkeypatch: pytest.MonkeyPatch,
) -> None:  # fmt: skip
    monkeypatch.setenv("COORD_PASSWORD", PASSWORD)
    with started_cluster(tmp_path, nodes=1, options=three_options) as cluster:
        called = command_lines(cluster.process.pid)
        log = cluster.log()
    assert str(certs.key_file("members")) in called
    key = certs.key_file("members").read_text().splitlines()[1]
    assert [secret for secret in (PASSWORD, key, "PRIVATE") if secret in called + log] == []
