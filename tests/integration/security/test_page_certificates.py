"""A console or gateway that serves with a member's certificate is named, and no other."""

import json
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

import coord
from coord.auth.records import Access, Permission
from coord.certificates import issuer
from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.cli.security.page_certificate import is_a_members
from coord.node.membership.page_notices import RecentNotices
from coord.protocol.codec import client_frames
from coord.protocol.frames import Hello
from coord.protocol.requests import StatusReply
from coord.testing.local_cluster import started_cluster
from simulation.cluster.actors.users import apply_change, user_ops, users_on
from tests.waiting import until
from tests.workers.console.served import serving


@pytest.mark.integration
@pytest.mark.usefixtures("as_ann")
def test_the_doctor_names_a_console_with_a_members_certificate(
    tmp_path: Path, certs: CertificateFolder, three_options: tuple[str, ...]
) -> None:
    (tmp_path / "password").write_text("bobs")
    with (
        started_cluster(tmp_path, nodes=1, options=three_options) as cluster,
        coord.connect(cluster.endpoints, timeout=60, user="bob", password="bobs") as client,
    ):
        everything = Permission(Access.READWRITE, b"\0", b"\0")
        apply_change(client, users_on(0, *user_ops("bob", "bobs", everything)))
        with serving(cluster.endpoints, tmp_path, options=three_options[:2]):
            until(lambda: bool(client.status().exposed_pages), cluster.log)
        command = [sys.executable, "-m", "coord.cli", "doctor", "--endpoints", cluster.endpoints]
        command += ["--user", "bob", "--password-file", str(tmp_path / "password")]
        doctor = subprocess.run(command, capture_output=True, text=True)
    named = f"with {certs.certificate_file('members')}: this is a member's certificate"
    assert named in doctor.stdout
    assert named in (tmp_path / "log").read_text()


def test_only_the_clusters_own_member_certificates_count(certs: CertificateFolder) -> None:
    now, trusted = datetime.now(UTC), str(certs.certificate_file(AUTHORITY))
    certs.add("page", issuer.issue_server(certs.read(AUTHORITY), "page", ["a.example"], now, 1))
    public = issuer.make_authority(now, 1)
    certs.add("public", issuer.issue_member(public, "public", ["a.example"], now, 1))
    names = ("members", "page", "public")
    found = [is_a_members(certs.certificate_file(name), trusted) for name in names]
    assert found == [True, False, False]


def test_a_member_remembers_few_pages_and_only_while_they_run() -> None:
    pages = RecentNotices()
    for number in range(100):
        pages.record(str(number), 0)
    assert len(pages.recent(0)) == 16
    pages.record("90", 60_000)
    assert pages.recent(100_000) == ("90",)


def test_a_page_is_named_in_a_hello_and_in_a_status_as_it_was() -> None:
    golden = json.loads((Path(__file__).parents[2] / "golden/exposed-pages-1.json").read_text())
    hello, status = bytes.fromhex(golden["hello"]), bytes.fromhex(golden["status"])
    sent, reply = Hello(1, 7, golden["page"]), msgspec.msgpack.decode(status, type=StatusReply)
    assert client_frames.decode(hello) == sent
    assert reply.exposed_pages == (golden["page"],)
    for value, released in ((sent, hello), (reply, status)):
        fields, before = map(msgspec.msgpack.decode, (msgspec.msgpack.encode(value), released))
        assert without_appended(fields, before) == before


def test_the_notice_of_an_expiring_certificate_is_stable() -> None:
    golden = (Path(__file__).parents[2] / "golden/page-certificate-1.txt").read_text()
    notice = ("console box", "/tls/console.crt", 1_700_000_000_000)
    assert client_frames.decode(bytes.fromhex(golden)) == Hello(1, 7, "", notice)


def without_appended(fields, before):
    """Drop the fields that later releases have appended, also in nested structs."""
    if not (isinstance(fields, list) and isinstance(before, list) and before):
        return fields
    return list(map(without_appended, fields, before, strict=False))


def test_a_status_with_an_expiring_certificate_is_stable() -> None:
    golden = (Path(__file__).parents[2] / "golden/page-certificate-status-1.txt").read_text()
    reply = msgspec.msgpack.decode(bytes.fromhex(golden), type=StatusReply)
    assert reply.page_certificates == (("console box", "/tls/console.crt", 1_700_000_000_000),)
