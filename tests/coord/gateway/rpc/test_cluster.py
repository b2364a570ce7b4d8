"""The member list has an address for clients of every running member, whatever was typed."""

import asyncio
from types import SimpleNamespace
from typing import cast

import pytest

from coord.errors import Unavailable
from coord.gateway.caller import Caller
from coord.gateway.member import Member
from coord.gateway.messages import etcdserverpb
from coord.gateway.rpc.cluster import Cluster
from coord.protocol.requests import MembersReply, MemberState, MemberStatus
from coord.testing.local import in_loop

rpc = etcdserverpb


def state(node: int, *urls: str, silent_ms: int = 0) -> MemberState:
    """Return a member with gateways at these addresses."""
    return MemberState(
        node, f"n{node}", "tcp://127.0.0.1:1", "tcp://127.0.0.1:2", "voter",
        silent_ms=silent_ms, etcd_urls=urls,
    )  # fmt: skip


def listed(cluster: Cluster, *members: MemberState) -> list[list[str]]:
    """Return what the gateway beside the member 1 lists."""

    async def known() -> MembersReply:
        return MembersReply(7, members)

    async def ask() -> list[list[str]]:
        member = Member(cast("object", None), None)  # type: ignore[arg-type]
        member.node, member.header_bare = 1, lambda: None  # type: ignore[method-assign]
        caller = SimpleNamespace(client=SimpleNamespace(members=known), member=member)
        reply = await cluster.member_list(rpc.MemberListRequest(), cast(Caller, caller))
        return [list(each.clientURLs) for each in reply.members]

    return asyncio.run(ask())


def test_members_list_all_their_gateways() -> None:
    cluster = Cluster({}, "http://10.0.0.1:2379")
    urls = listed(cluster, state(1, "http://a:1"), state(2, "http://b:1", "http://b:2"))
    assert urls == [["http://a:1"], ["http://b:1", "http://b:2"]]


def test_standalone_gateway_lists_itself_for_its_member() -> None:
    assert listed(Cluster({}, "http://10.0.0.1:2379"), state(1)) == [["http://10.0.0.1:2379"]]


def test_a_gateway_stands_for_the_members_that_have_none() -> None:
    urls = listed(Cluster({}, "http://g:1"), state(1), state(2), state(3, "http://c:1"), state(0))
    assert urls == [["http://g:1"], ["http://g:1"], ["http://c:1"], []]


def test_wildcard_gateway_lists_the_address_that_reaches_the_cluster() -> None:
    assert listed(Cluster({}, "https://0.0.0.0:2379"), state(1)) == [["https://127.0.0.1:2379"]]
    assert listed(Cluster({}, "http://[::]:2379"), state(1)) == [["http://127.0.0.1:2379"]]


def test_configured_member_url_takes_precedence() -> None:
    cluster = Cluster({"n1": "https://etcd.example.org"}, "http://10.0.0.1:2379")
    assert listed(cluster, state(1, "http://a:1")) == [["https://etcd.example.org"]]


def test_clients_are_not_sent_to_a_member_that_has_fallen_silent() -> None:
    cluster = Cluster({}, "http://10.0.0.1:2379")
    members = state(1, "http://a:1"), state(2, "http://b:1", silent_ms=60_000)
    assert listed(cluster, *members) == [["http://a:1"], []]
    just_elected = state(2, "http://b:1", silent_ms=-1)
    assert listed(cluster, state(1, "http://a:1"), just_elected)[1] == ["http://b:1"]


@pytest.mark.parametrize("hangs", [False, True])
@in_loop
async def test_without_a_leader_only_a_linearizable_list_fails(
    hangs: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.gateway.rpc.cluster._LEADER_S", 0.01)
    replies = [MembersReply(7, (state(1), state(2, "http://b:1")))]

    async def members() -> MembersReply:
        if replies:
            return replies.pop()
        if hangs:
            await asyncio.Event().wait()
        raise Unavailable("no leader")

    async def status() -> SimpleNamespace:
        local = [MemberStatus(node, f"n{node}", "", "tcp://h:2", node != 3) for node in (3, 2, 1)]
        return SimpleNamespace(cluster=7, members=local)

    client = SimpleNamespace(members=members, status=status)
    member = SimpleNamespace(node=1, header_bare=lambda: None)
    caller = cast(Caller, SimpleNamespace(client=client, member=member))
    cluster = Cluster({}, "http://a:1")
    await cluster.member_list(rpc.MemberListRequest(), caller)
    reply = await cluster.member_list(rpc.MemberListRequest(), caller)
    assert [(each.name, list(each.clientURLs), each.isLearner) for each in reply.members] == [
        ("n1", ["http://a:1"], False),
        ("n2", ["http://b:1"], False),
        ("n3", ["http://a:1"], True),
    ]
    hangs = False
    with pytest.raises(Unavailable):
        await cluster.member_list(rpc.MemberListRequest(linearizable=True), caller)
