"""A certificate does only what it was made for, and only while its authority is trusted."""

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from coord.certificates.folder import AUTHORITY, CertificateFolder
from coord.certificates.issuer import (
    issue_client,
    issue_member,
    issue_server,
    make_authority,
    renew,
)
from coord.transport import tls_context
from coord.transport.base import LinkEvent
from coord.transport.settings import TlsFiles
from coord.transport.tls_context import TlsContext
from tests.transport.certificates import HOSTS, SERVER, Authority
from tests.transport.tls_net import Net


@pytest.fixture(autouse=True)
def eager(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls_context, "FOLLOW_MS", 0.0)


@pytest.fixture
def folder(tmp_path: Path) -> CertificateFolder:
    made, now = CertificateFolder(tmp_path / "own"), datetime.now(UTC)
    authority = make_authority(now, 9)
    made.add(AUTHORITY, authority)
    made.add("member", issue_member(authority, "member", HOSTS, now, 9))
    made.add("console", issue_server(authority, "console", HOSTS, now, 9))
    made.add("ann", issue_client(authority, "ann", now, 9))
    return made


def files(folder: CertificateFolder, name: str) -> TlsFiles:
    return TlsFiles(
        cert_file=str(folder.certificate_file(name)),
        key_file=str(folder.key_file(name)),
        ca_file=str(folder.certificate_file(AUTHORITY)),
    )


def has_refused(net: Net, words: str) -> bool:
    return any(words in each.reason for each in net.refusals)


def test_a_pages_certificate_opens_no_members_port(net: Net, folder: CertificateFolder) -> None:
    member, page = net.node(files(folder, "member")), net.node(files(folder, "console"))
    page.peers.set_peers({1: member.peers.address})
    net.settle(lambda: has_refused(net, "its certificate is for another purpose"))
    assert not page.peers.send(1, b"vote")


def test_nobody_takes_a_page_for_a_member(net: Net, folder: CertificateFolder) -> None:
    member, page = net.node(files(folder, "member")), net.node(files(folder, "console"))
    member.peers.set_peers({1: page.peers.address})
    net.settle(lambda: has_refused(net, "for a console or a gateway"))
    assert not member.peers.send(1, b"entries")
    channel = net.dial(page.listener.address, files(folder, "ann"))
    net.settle(
        lambda: channel.link_events() == [] and "for a console or a gateway" in channel.fault
    )


def test_another_issuers_server_certificate_serves_clients_but_no_members(
    net: Net, authority: Authority
) -> None:
    server = net.node(authority.issue("server", usages=SERVER, hosts=HOSTS))
    net.route(server, net.dial(server.listener.address, authority.client()))
    member = net.node(authority.member())
    member.peers.set_peers({1: server.peers.address})
    net.settle(lambda: has_refused(net, "for a console or a gateway"))
    assert not member.peers.send(1, b"entries")


def trusting(file: Path, *authorities: Authority) -> str:
    file.write_text("".join(Path(each.ca_file).read_text() for each in authorities))
    return str(file)


def test_connections_end_when_their_authority_is_removed(net: Net, authority: Authority) -> None:
    old, trusted = Authority(authority.folder, "old"), authority.folder / "trusted"
    both = trusting(authority.folder / "both", old, authority)
    node = net.node(replace(authority.member(), ca_file=trusting(trusted, old, authority)))
    exposed = net.dial(node.listener.address, replace(old.client("exposed"), ca_file=both))
    sound = net.dial(node.listener.address, authority.client())
    net.route(node, exposed)
    net.route(node, sound)
    peer = net.node(replace(old.member("peer"), ca_file=both))
    node.peers.set_peers({2: peer.peers.address})
    peer.peers.set_peers({1: node.peers.address})
    net.settle(lambda: node.peers.are_up[2] and peer.peers.are_up[1])
    trusting(trusted, authority)
    net.settle(lambda: not node.peers.are_up[2] and not peer.peers.are_up[1], 10)
    net.settle(lambda: LinkEvent.UP not in exposed.link_events() and "trust" in exposed.fault, 10)
    net.route(node, sound)


def test_a_renewed_or_added_authority_ends_no_connection(
    folder: CertificateFolder, authority: Authority
) -> None:
    context, file = TlsContext(files(folder, "member")), folder.certificate_file(AUTHORITY)
    first = context.current()
    own = folder.read(AUTHORITY)
    file.write_bytes(renew(own, own, datetime.now(UTC), 99) + Path(authority.ca_file).read_bytes())
    assert context.follow(0) == 0
    assert context.current() is not first
    file.write_bytes(own.certificate)
    assert context.follow(0) == 1
