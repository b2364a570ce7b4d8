"""The proxy follows the member list, and keeps clients on members that know a leader."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from coord.gateway.proxy import upstreams as module
from coord.gateway.proxy.upstreams import Upstreams
from coord.protocol.frames import HelloReply
from coord.testing.local import in_loop, settle

MEMBERS = tuple((node, f"n{node}", f"tcp://n{node}:1") for node in (1, 2, 3))


def hello(node, leader=1, *, cluster=7, term=2, members=MEMBERS):
    return HelloReply(1, cluster, node, leader, term, 1, members)


@pytest.fixture
def replies(monkeypatch):
    """Return the replies of members by address, for the test to change."""
    replies = {address: hello(node) for node, _, address in MEMBERS}

    class Probe:
        def __init__(self, address):
            self.address = address
            self.is_running = False
            self.fault = ""

        @property
        def reply(self):
            return replies.get(self.address) if self.is_running else None

        async def run(self, dialer):
            self.is_running = True
            await asyncio.Event().wait()

    monkeypatch.setattr(module, "Probe", Probe)
    monkeypatch.setattr(module, "REVIEW_S", 0)
    return replies


@asynccontextmanager
async def following(own=""):
    async def is_own(address):
        return address == own

    upstreams = Upstreams(["tcp://n1:1"], None, is_own, lambda sentence: None)
    task = asyncio.create_task(upstreams.follow())
    await settle()
    try:
        yield upstreams
    finally:
        task.cancel()
        await asyncio.wait((task,))


def hosts(upstreams):
    return [upstream.address[6:8] for upstream in upstreams.best_first()]


def connect(upstreams):
    """Give the best member a client."""
    upstream = upstreams.best_first()[0]
    relay = asyncio.create_task(asyncio.Event().wait())
    upstream.relays.add(relay)
    relay.add_done_callback(upstream.relays.discard)
    return upstream.address, relay


@in_loop
async def test_members_are_learned_and_forgotten(replies):
    async with following() as upstreams:
        assert sorted(hosts(upstreams)) == ["n1", "n2", "n3"]
        del replies["tcp://n1:1"]
        members = (MEMBERS[1], (4, "n4", "tcp://n4:1"), (5, "n5", "ipc://n5"))
        for node, _, address in members:
            replies[address] = hello(node, 2, term=3, members=members)
        await settle()
        assert sorted(hosts(upstreams)[:2]) == ["n2", "n4"]
        assert hosts(upstreams)[2:] == ["n1"]  # given addresses remain as a last resort


@in_loop
async def test_another_cluster_and_the_proxy_itself_get_no_clients(replies):
    replies["tcp://n2:1"] = hello(2, cluster=8)
    async with following(own="tcp://n3:1") as upstreams:
        assert hosts(upstreams) == ["n1"]


@pytest.mark.parametrize("reply", [hello(2, leader=0), None])
@in_loop
async def test_clients_leave_a_member_that_is_cut_off_or_silent(replies, reply):
    async with following() as upstreams:
        relays = dict(connect(upstreams) for _ in MEMBERS)
        replies["tcp://n2:1"] = reply
        await settle()
        assert {address: relay.done() for address, relay in relays.items()} == {
            "tcp://n1:1": False,
            "tcp://n2:1": True,
            "tcp://n3:1": False,
        }
        assert "n2" not in hosts(upstreams)[:2]


@in_loop
async def test_clients_stay_connected_while_no_member_knows_a_leader(replies):
    async with following() as upstreams:
        relays = dict(connect(upstreams) for _ in MEMBERS)
        replies.update({address: hello(node, leader=0) for node, _, address in MEMBERS})
        await settle()
        assert not any(relay.done() for relay in relays.values())
