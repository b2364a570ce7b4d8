"""A waiting claim against scripted nodes: one open number, wherever it has to go."""

from itertools import count

import pytest

from coord.client.sans_io.writes import WRITER_RENEW_MS
from coord.errors import ErrorCode, MaybeDone, Refused
from coord.protocol import limits
from coord.protocol.frames import (
    ClaimFrame,
    ClaimWaiting,
    HelloReply,
    WriteFrame,
    WriteRejected,
    WriteReply,
)
from coord.protocol.requests import ErrorReply, OpenWriter, Txn, TxnReply, WriterReply
from coord.protocol.waiting_claims import Demand
from simulation.cluster.harness.client_script import CLUSTER, Bench

A, B = "tcp://a:1", "tcp://b:1"
ANSWER = TxnReply(5, True, ())


class Claimer:
    """A claim of one key that stands at A."""

    def __init__(self, old=()):
        numbers = count(2)
        self.bench = bench = Bench(
            A, B, draw=lambda low, high: next(numbers) if high > 2**32 else low
        )
        for node, address in enumerate((A, B), 1):
            bench.link(address)
            bench.receive(
                address, HelloReply(1, CLUSTER, node, 1, 1, 1, (), holds_claims=address not in old)
            )
        self.heard = []
        self.lane = bench.core.open_claims(b"sources", 7, b"held/", self)
        [(_, opening)] = self.ask(1)
        assert opening.ops == (OpenWriter(),)
        self.first = self.reply(A, 0, WriterReply(1))

    def on_answer(self, answer):
        self.heard.append(answer)

    def on_notice(self):
        self.heard.append("waits")

    def sent(self):
        self.bench.core.flush(self.bench.now_ms)
        frames = self.bench.wire.take()
        return [each for each in frames if isinstance(each[1], ClaimFrame | WriteFrame)]

    def ask(self, room, wants_notice=False):
        self.lane.ask(Demand(room), wants_notice=wants_notice)
        return self.sent()

    def receive(self, address, frame):
        self.bench.receive(address, frame)
        return self.sent()

    def reply(self, address, number, reply):
        return self.receive(address, WriteReply(self.lane.writer, number, 0, (reply,)))

    def after(self, duration_ms):
        self.bench.now_ms += duration_ms
        return self.sent()


def where(sent):
    return [(address, frame.number, frame.demand.room) for address, frame in sent]


@pytest.fixture
def claimer():
    return Claimer()


def test_a_change_keeps_the_number_and_an_answer_ends_it(claimer):
    assert where(claimer.first) == [(A, 1, 1)]
    assert claimer.ask(4) == []  # more room can wait
    assert where(claimer.ask(3)) == [(A, 1, 3)]
    assert claimer.reply(A, 1, ANSWER) == claimer.reply(A, 1, ANSWER) == []
    assert claimer.heard == [ANSWER]
    assert claimer.after(10_000) == []
    assert where(claimer.ask(2)) == [(A, 2, 2)]


def test_claim_is_repeated_and_moves_when_its_node_stops_confirming(claimer):
    for _ in range(3):
        assert where(claimer.after(limits.CLAIM_REPEAT_MS)) == [(A, 1, 1)]
        claimer.receive(A, ClaimWaiting(claimer.lane.writer, 1))
    assert where(claimer.after(limits.CLAIM_REPEAT_MS)) == [(A, 1, 1)]
    assert where(claimer.after(1000)) == [(B, 1, 1)]
    assert claimer.heard == []


def test_claim_moves_immediately_when_its_connection_closes(claimer):
    claimer.bench.unlink(A)
    assert where(claimer.sent()) == [(B, 1, 1)]


def test_withdrawn_claim_is_repeated_in_case_its_reply_was_lost(claimer):
    assert where(claimer.ask(0)) == [(A, 1, 0)]
    assert where(claimer.after(limits.CLAIM_REPEAT_MS)) == [(A, 1, 0)]


def test_a_notice_is_passed_on_once_if_it_was_wanted(claimer):
    claimer.ask(2, wants_notice=True)
    for _ in range(2):
        claimer.receive(A, ClaimWaiting(claimer.lane.writer, 1))
    assert claimer.heard == ["waits"]


def test_temporary_refusal_is_retried_elsewhere_and_permanent_one_reported(claimer):
    def refuse(address, code):
        return claimer.receive(address, WriteRejected(claimer.lane.writer, 1, 1, 0, code))

    assert refuse(A, ErrorCode.NO_LEADER) == []
    assert where(claimer.after(500)) == [(B, 1, 1)]
    refuse(B, ErrorCode.PERMISSION_DENIED)
    assert [type(each) for each in claimer.heard] == [Refused]


def test_a_member_that_cannot_hold_claims_is_an_error():
    claimer = Claimer(old=[B])
    claimer.bench.unlink(A)
    assert claimer.sent() == []
    assert ["too old" in str(each) for each in claimer.heard] == [True]


def test_claim_writer_is_kept_alive_and_replaced_on_failure(claimer):
    [(_, renewal)] = claimer.after(WRITER_RENEW_MS)
    assert renewal.ops == (Txn(),)
    claimer.reply(A, 1, ErrorReply(ErrorCode.WRITER_EXPIRED))
    assert isinstance(claimer.heard[0], MaybeDone)
    [(_, opening)] = claimer.ask(1)
    assert (opening.ops, opening.writer != renewal.writer) == ((OpenWriter(),), True)
