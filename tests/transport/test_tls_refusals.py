"""Who is turned away by TLS, or turns away, and that both sides can say why."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from coord.transport.settings import TlsFiles
from tests.transport.certificates import SERVER, Authority
from tests.transport.tls_net import Net

Files = Callable[[Authority, Authority], TlsFiles]
"""Makes one side's files, given the right authority and another one."""


def _member(right: Authority, _other: Authority) -> TlsFiles:
    return right.member()


def _client(right: Authority, _other: Authority) -> TlsFiles:
    return right.client()


@pytest.fixture
def other(authority: Authority) -> Authority:
    """Another authority, which nobody trusts who trusts the first."""
    return Authority(authority.folder, "other")


@pytest.mark.parametrize(
    ("node", "client", "said_by_client", "said_by_node"),
    [
        pytest.param(
            _member,
            lambda right, other: replace(right.client(), cert_file="", key_file=""),
            "it requires a certificate, and this side has none",
            "it has sent no certificate",
            id="no certificate",
        ),
        pytest.param(
            _member,
            lambda right, other: right.client("late", days=-1),
            "this side's certificate has expired",
            "its certificate has expired",
            id="an expired client",
        ),
        pytest.param(
            _member,
            lambda right, other: replace(other.client(), ca_file=right.ca_file),
            "it does not trust the certificate authority that signed this side's certificate",
            "its certificate is not signed by a trusted certificate authority",
            id="a client of another authority",
        ),
        pytest.param(
            _member,
            lambda right, other: right.issue("server", usages=SERVER),
            "this side's certificate is for another purpose",
            "its certificate is for another purpose",
            id="a server's certificate at a client",
        ),
        pytest.param(
            lambda right, other: right.member(days=-1),
            _client,
            "its certificate has expired",
            "this side's certificate has expired",
            id="an expired node",
        ),
        pytest.param(
            lambda right, other: replace(other.member(), ca_file=right.ca_file),
            _client,
            "its certificate is not signed by a trusted certificate authority",
            "it does not trust the certificate authority that signed this side's certificate",
            id="a node of another authority",
        ),
        pytest.param(
            lambda right, other: right.member(hosts=["127.0.0.2", "example.com"]),
            _client,
            "certificate is not valid for '127.0.0.1'",
            "it does not accept this side's certificate",
            id="a node that was called by another name",
        ),
        pytest.param(
            _client,
            _client,
            "its certificate is for another purpose",
            "this side's certificate is for another purpose",
            id="a client's certificate at a node",
        ),
    ],
)
def test_invalid_certificate_is_reported_on_both_sides(
    net: Net,
    authority: Authority,
    other: Authority,
    node: Files,
    client: Files,
    said_by_client: str,
    said_by_node: str,
) -> None:
    listening = net.node(node(authority, other))
    channel = net.dial(listening.listener.address, client(authority, other))
    net.settle(lambda: channel.link_events() == [] and channel.fault != "")
    assert said_by_client in channel.fault
    net.settle(lambda: net.refusals != [])
    assert said_by_node in net.refusals[0].reason
    assert net.refusals[0].remote.startswith("127.0.0.1:")
    assert channel.link_events() == []


def test_a_client_that_verifies_nothing_comes_to_any_host(net: Net, authority: Authority) -> None:
    node = net.node(authority.member(hosts=["example.com"], days=-1))
    careless = replace(authority.client(), ca_file="", verifies=False)
    net.route(node, net.dial(node.listener.address, careless))


def test_plain_client_gets_an_error_asking_for_tls(net: Net, authority: Authority) -> None:
    node = net.node(authority.member())
    channel = net.dial(node.listener.address.replace("tls://", "tcp://"))
    net.settle(lambda: channel.link_events() == [] and channel.fault != "")
    assert "this port requires TLS: use tls:// instead of tcp://" in channel.fault
    assert net.refusals[0].reason == "did not use TLS"


def test_tls_client_gets_an_error_that_the_port_is_plain(net: Net, authority: Authority) -> None:
    node = net.node(None, "tcp")
    channel = net.dial(node.listener.address.replace("tcp://", "tls://"), authority.client())
    net.settle(lambda: channel.link_events() == [] and channel.fault != "")
    assert channel.fault == "that port does not use TLS: use tcp:// instead of tls://"
    net.settle(lambda: net.refusals != [])
    assert "TLS" in net.refusals[0].reason


def test_a_clients_certificate_opens_no_members_port(net: Net, authority: Authority) -> None:
    member = net.node(authority.member())
    intruder = net.node(authority.client("mallory"), "tcp")
    intruder.peers.set_peers({1: member.peers.address})
    net.settle(lambda: len(net.refusals) == 2)
    assert all("lacks the extended key usage serverAuth" in one.reason for one in net.refusals)
    assert {one.port for one in net.refusals} == {"peer"}
    assert not intruder.peers.send(1, b"vote")
    assert member.peers.receive(9) == []


def test_a_member_called_by_a_name_that_is_not_its_own_is_no_peer(
    net: Net, authority: Authority
) -> None:
    one = net.node(authority.member("one"))
    two = net.node(authority.member("two", hosts=["10.0.0.2"]))
    one.peers.set_peers({2: two.peers.address})
    net.settle(lambda: any("cannot connect to it" in told.reason for told in net.refusals))
    assert not one.peers.send(2, b"vote")
