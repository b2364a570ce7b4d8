"""A node holds a claim, proposes it with the write that it waits for, and answers it once."""

import msgspec
import pytest

from coord.client import ops
from coord.client.auth import permission
from coord.errors import ErrorCode
from coord.protocol import limits
from coord.protocol.frames import (
    ClaimFrame,
    ClaimWaiting,
    Hello,
    WatchCreate,
    WatchEvents,
    WriteFrame,
    WriteRejected,
)
from coord.protocol.requests import LeaseGrant, OpenWriter, Txn
from coord.protocol.waiting_claims import Demand, Sources, results_by_folder
from simulation.cluster.harness.lone_node import LoneNode
from tests.coord.node.clients.test_guard import GuardedNode

SOURCES = msgspec.msgpack.encode(Sources(b"q/", ((b"t",),), b"ready/", b"shut/", b"notes/"))


class Claimer:
    def __init__(self, lone, writer=500):
        self.lone, self.writer, self.route = lone, writer, b"route %d" % writer
        self.lease = lone.write(LeaseGrant(600_000))[0].lease
        self.send(WriteFrame(writer, 0, 0, (OpenWriter(),)))

    def send(self, frame):
        return self.lone.ask_from(self.route, frame)

    def ask(self, number=1, room=1, sources=SOURCES, **more):
        held = b"held/%d/" % self.writer
        return self.send(
            ClaimFrame(self.writer, number, sources, self.lease, held, Demand(room), **more)
        )

    def heard(self):
        return self.lone.clients.take(self.route)


def keys(frames):
    return [
        kv.key
        for frame in frames
        for each in results_by_folder(frame.replies[0])
        for kv in each.kvs
    ]


@pytest.fixture
def lone():
    return LoneNode()


def test_the_greeting_says_that_claims_can_wait(lone):
    assert lone.ask(Hello(1))[0].holds_claims


def test_a_claim_costs_no_entry_while_it_waits_and_shares_that_of_its_key(lone):
    claimer = Claimer(lone)
    before = lone.node.applied_index
    assert claimer.ask(wants_notice=True) == [ClaimWaiting(500, 1)]
    assert claimer.ask(room=2) == []
    assert lone.node.applied_index == before
    lone.write(ops.put("q/t1/ready/a"))
    assert keys(claimer.heard()) == [b"q/t1/held/500/a"]
    assert lone.node.applied_index == before + 1


def test_a_repeated_number_gets_its_answer_again_and_claims_nothing_more(lone):
    claimer = Claimer(lone)
    lone.write(ops.put("q/t1/ready/a"), ops.put("q/t1/ready/b"))
    first = claimer.ask()
    before = lone.node.applied_index
    claimer.route = b"another connection"
    assert claimer.ask() == claimer.ask(room=0) == first
    assert lone.node.applied_index == before
    assert keys(claimer.ask(number=2)) == [b"q/t1/held/500/b"]


@pytest.mark.parametrize("how", ["withdrawn", "ended", "silent", "disconnected"])
def test_a_claim_that_is_given_up_leaves_the_key_to_the_next(lone, how, monkeypatch):
    first, second = Claimer(lone), Claimer(lone, 501)
    first.ask()
    if how == "withdrawn":
        first.ask(room=0)
    elif how == "ended":
        first.send(WriteFrame(500, 1, 1, (Txn(),)))
    elif how == "silent":
        lone.pass_ms(limits.CLAIM_SILENCE_MS + 1000)
    else:
        monkeypatch.setattr(
            lone.clients, "remote", lambda route: "" if route == first.route else "x"
        )
    second.ask()
    lone.write(ops.put("q/t1/ready/a"))
    assert (keys(first.heard()), keys(second.heard())) == ([], [b"q/t1/held/501/a"])


def test_a_claim_that_is_repeated_keeps_its_place(lone):
    first, second = Claimer(lone), Claimer(lone, 501)
    first.ask()
    for _ in range(5):
        second.ask()
        lone.pass_ms(limits.CLAIM_REPEAT_MS)
        first.ask()
    lone.write(ops.put("q/t1/ready/a"))
    assert keys(first.heard()) == [b"q/t1/held/500/a"]


def test_claims_are_bounded_and_checked():
    lone = LoneNode(clients_max=2)
    first, second, third = (Claimer(lone, writer) for writer in (500, 501, 502))
    [malformed] = first.ask(sources=b"nonsense")
    assert (type(malformed), malformed.code) == (WriteRejected, ErrorCode.MALFORMED)
    assert first.ask() == second.ask() == []
    assert third.ask()[0].code == ErrorCode.TOO_MANY_REQUESTS


def ann_with(access):
    node = GuardedNode(
        permission(access, "q/", prefix=True), permission("read", "notes/", prefix=True)
    )
    node.log_in_from(b"route 500", "ann")
    return node, Claimer(node)


def test_a_claim_is_judged_like_any_write_of_its_user():
    node, claimer = ann_with("read")
    claimer.ask()
    node.write(ops.put("q/t1/ready/a"))
    assert [frame.replies[0].code for frame in claimer.heard()] == [ErrorCode.PERMISSION_DENIED]
    node, claimer = ann_with("readwrite")
    node.write(ops.put("q/t1/ready/a"))
    assert keys(claimer.ask()) == [b"q/t1/held/500/a"]


def test_user_who_lost_read_permission_learns_nothing_about_the_sources():
    node, claimer = ann_with("readwrite")
    assert claimer.ask() == []
    node.ann()
    claimer.heard()
    node.write(ops.put("q/t-secret/ready/a"))
    assert claimer.heard() == []
    [refusal] = claimer.ask()
    assert (refusal.code, "secret" in refusal.detail) == (ErrorCode.PERMISSION_DENIED, False)


@pytest.mark.parametrize("is_live", [True, False])
def test_a_watch_of_a_subfolder_gets_only_its_keys(lone, is_live):
    watch = WatchCreate(1, b"q/t", b"q/u", lone.node.store.revision + 1, subfolder=b"wanted")
    frames = lone.ask_from(b"w", watch) if is_live else []
    lone.write(*map(ops.put, ("q/t1/ready/wanted", "q/t1/wanted/x", "q/t2/wanted", "q/twanted")))
    frames += lone.clients.take(b"w") if is_live else lone.ask_from(b"w", watch)
    lone.pass_ms(20)
    frames += lone.clients.take(b"w")
    events = [event for frame in frames if type(frame) is WatchEvents for event in frame.events]
    assert [event.kv.key for event in events] == [b"q/t1/wanted/x", b"q/t2/wanted"]
