"""Reads against scripted nodes: where they go, packing, repeats."""

import functools

import pytest

from coord.client.sans_io.reads import LEADER
from coord.errors import CoordError, ErrorCode, Refused, Unavailable
from coord.protocol.frames import Hello, ReadFrame, ReadRejected, ReadReply
from coord.protocol.requests import (
    ErrorReply,
    Range,
    RangeReply,
    Status,
    TransferLeader,
    TransferReply,
    Txn,
)
from simulation.cluster.harness.client_script import Answer, Bench

A, B, C = "tcp://a:1", "tcp://b:1", "tcp://c:1"
GET = Range(b"k")


def reply(bench: Bench, address: str, frame: ReadFrame) -> None:
    replies = tuple(RangeReply(9, count=at) for at in range(len(frame.ops)))
    bench.receive(address, ReadReply(frame.request, replies))


def _drawn(wish: int, low: int, high: int) -> int:
    return min(low + wish, high)


def test_reads_of_one_turn_share_a_frame() -> None:
    bench = Bench(A)
    bench.ready(A)
    answers = bench.read(GET, GET, GET)
    ((_, frame),) = bench.reads()
    assert frame.ops == (GET, GET, GET)
    reply(bench, A, frame)
    assert [answer.reply for answer in answers] == [RangeReply(9, count=at) for at in range(3)]


def test_serializable_reads_travel_apart_from_linearizable_ones() -> None:
    bench = Bench(A)
    bench.ready(A)
    until_ms = bench.now_ms + 1_000
    bench.core.read(GET, True, "", until_ms, Answer())
    bench.core.read(GET, False, "", until_ms, Answer())
    bench.core.flush(bench.now_ms)
    assert sorted(frame.serializable for _, frame in bench.reads()) == [False, True]


def test_a_client_keeps_to_one_node_and_clients_spread() -> None:
    homes = set()
    for drawn in range(3):
        bench = Bench(A, B, C, draw=functools.partial(_drawn, drawn))
        bench.ready(A, B, C)
        used = set()
        for _ in range(5):
            bench.read(GET)
            ((address, frame),) = bench.reads()
            used.add(address)
            reply(bench, address, frame)
        assert len(used) == 1
        homes |= used
    assert homes == {A, B, C}


def test_reads_go_to_the_leader_where_that_was_chosen() -> None:
    bench = Bench(A, B, C, read_from="leader")
    bench.ready(A, B, C, leader=3)
    bench.read(GET)
    assert [address for address, _ in bench.reads()] == [C]


def test_a_lost_connection_moves_reads_at_once() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    (answer,) = bench.read(GET)
    bench.reads()
    bench.unlink(A)
    ((address, frame),) = bench.reads()
    assert address == B
    reply(bench, B, frame)
    assert answer.reply is not None


def test_a_silent_node_is_given_up_for_another() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    bench.read(GET)
    ((first, frame),) = bench.reads()
    bench.pass_ms(bench.settings.attempt_ms + 50)
    ((second, again),) = bench.reads()
    assert (first, second) == (A, B)
    assert again == frame


def _two_reads_that_time_out(bench: Bench) -> list[str]:
    """Return where they went; each ends before its attempt is late."""
    used = []
    for _ in range(2):
        bench.read(GET, timeout_ms=100)
        used += [address for address, _ in bench.reads()]
        bench.pass_ms(150)
    return used


def test_a_silent_node_is_given_up_even_if_reads_end_before_they_are_late() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    assert _two_reads_that_time_out(bench) == [A, B]


def test_a_node_is_not_blamed_for_a_timeout_below_its_usual_time() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    for _ in range(10):
        bench.read(GET)
        bench.pass_ms(200)
        reply(bench, *bench.reads()[0])
    assert _two_reads_that_time_out(bench) == [A, A]


def test_a_refused_read_is_tried_elsewhere() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    (answer,) = bench.read(GET)
    ((_, frame),) = bench.reads()
    bench.receive(A, ReadRejected(frame.request, 0, ErrorCode.NO_LEADER))
    bench.pass_ms(50)
    ((address, again),) = bench.reads()
    assert address == B
    reply(bench, B, again)
    assert answer.reply is not None


def test_a_read_without_answer_is_unavailable_never_maybe_done() -> None:
    bench = Bench(A)
    bench.ready(A)
    (answer,) = bench.read(GET, timeout_ms=500)
    bench.pass_ms(600)
    assert isinstance(answer.error, Unavailable)


def test_store_rejection_is_not_retried() -> None:
    bench = Bench(A)
    bench.ready(A)
    good, bad = bench.read(GET, GET)
    ((_, frame),) = bench.reads()
    bench.receive(
        A, ReadReply(frame.request, (RangeReply(9), ErrorReply(ErrorCode.COMPACTED, "3")))
    )
    assert good.reply == RangeReply(9)
    assert isinstance(bad.error, Refused)


def test_reads_too_large_together_are_asked_for_alone() -> None:
    bench = Bench(A)
    bench.ready(A)
    answers = bench.read(GET, GET)
    ((_, frame),) = bench.reads()
    too_large = ErrorReply(ErrorCode.REPLY_TOO_LARGE)
    bench.receive(A, ReadReply(frame.request, (too_large, too_large)))
    bench.pass_ms(50)
    first, second = bench.reads()
    reply(bench, *first)
    bench.receive(A, ReadReply(second[1].request, (too_large,)))
    assert answers[0].reply is not None
    assert isinstance(answers[1].error, CoordError)
    assert answers[1].error.code is ErrorCode.REPLY_TOO_LARGE


def test_a_pinned_read_goes_nowhere_else() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    (answer,) = bench.read(Status(), pinned=B, timeout_ms=3_000)
    assert [address for address, _ in bench.reads()] == [B]
    bench.unlink(B)
    bench.pass_ms(4_000)
    assert bench.reads() == []
    assert isinstance(answer.error, Unavailable)


def test_an_unknown_address_named_by_the_caller_is_connected() -> None:
    bench = Bench(A)
    bench.ready(A)
    bench.read(Status(), pinned=C)
    assert C in bench.wire.opened
    bench.link(C)
    bench.greet(C, 3)
    assert [address for address, _ in bench.reads()] == [C]


def test_leader_only_request_is_routed_to_the_leader() -> None:
    bench = Bench(A, B, C)
    bench.ready(A, B, C, leader=2)
    (answer,) = bench.read(TransferLeader(3), serializable=True, pinned=LEADER)
    ((address, frame),) = bench.reads()
    assert address == B
    bench.receive(B, ReadReply(frame.request, (ErrorReply(ErrorCode.NOT_LEADER),)))
    bench.greet(C, 3, leader=3, term=2)
    bench.pass_ms(100)
    (address, frame), *_ = bench.reads()
    assert address == C
    bench.receive(C, ReadReply(frame.request, (TransferReply(3),)))
    assert answer.reply == TransferReply(3)


def test_leader_only_request_finds_a_leader_known_only_to_other_nodes() -> None:
    bench = Bench(A)
    bench.ready(A)
    bench.pass_ms(bench.settings.retry_ms_max)
    (answer,) = bench.read(TransferLeader(3), serializable=True, pinned=LEADER)
    ((_, frame),) = bench.reads()
    bench.receive(A, ReadReply(frame.request, (ErrorReply(ErrorCode.NOT_LEADER),)))
    assert bench.hellos() == [A]
    bench.greet(A, 1, leader=2, term=2, members=[(1, A), (2, B)])
    bench.link(B)
    bench.greet(B, 2, leader=2, term=2)
    bench.pass_ms(100)
    address, frame = bench.reads()[-1]
    assert address == B
    bench.receive(B, ReadReply(frame.request, (TransferReply(3),)))
    assert answer.reply == TransferReply(3)


def test_more_reads_than_may_wait_are_refused_those_under_way_included() -> None:
    bench = Bench(A)
    bench.ready(A)
    bench.read(*[GET] * bench.settings.pending_max)
    with pytest.raises(Unavailable) as refused:
        bench.read(GET)
    assert refused.value.code is ErrorCode.TOO_MANY_REQUESTS
    for address, frame in bench.reads():
        reply(bench, address, frame)
    bench.read(GET)


def _home_and_others(bench: Bench) -> tuple[str, set[str]]:
    """Return the node that a client reads from, and the others."""
    bench.read(GET)
    ((home, frame),) = bench.reads()
    reply(bench, home, frame)
    return home, {A, B, C} - {home}


def _reads_for(bench: Bench, count: int, pause_ms: float = 200.0) -> list[str]:
    """Return where that many reads went first; all nodes answer them."""
    used = []
    for _ in range(count):
        bench.read(GET)
        ((address, frame),) = bench.reads()
        used.append(address)
        reply(bench, address, frame)
        bench.pass_ms(pause_ms)
        bench.reads()
    return used


def test_after_one_failure_reads_avoid_a_node_until_it_has_a_leader_again() -> None:
    bench = Bench(A, B, C)
    bench.ready(A, B, C)
    home, others = _home_and_others(bench)
    number = 1 + [A, B, C].index(home)
    bench.read(GET)
    bench.reads()
    bench.pass_ms(bench.settings.attempt_ms + 50)  # no answer: it is asked who leads
    bench.reads()
    bench.greet(home, number, leader=0)
    assert set(_reads_for(bench, 60)) == others, "for twelve seconds"
    bench.greet(home, number, leader=1)
    bench.pass_ms(bench.settings.attempt_ms)
    assert set(_reads_for(bench, 10)) == {home}


def test_a_node_without_a_leader_is_asked_once_a_second_whether_it_has_one() -> None:
    bench = Bench(A, B, C)
    bench.ready(A, B, C)
    home, _ = _home_and_others(bench)
    bench.greet(home, 1 + [A, B, C].index(home), leader=0)
    asked = 0
    for _ in range(50):
        bench.read(GET)
        sent = bench.wire.take()
        asked += [type(frame) for address, frame in sent if address == home].count(Hello)
        for address, frame in sent:
            if isinstance(frame, ReadFrame):
                reply(bench, address, frame)
        bench.pass_ms(100)
    assert 4 <= asked <= 6


def test_a_node_that_names_a_leader_but_fails_reads_is_tried_ever_more_rarely() -> None:
    """It hears the leader, which does not hear it."""
    bench = Bench(A, B, C)
    bench.ready(A, B, C)
    home, _ = _home_and_others(bench)
    failures = 0
    for _ in range(300):
        bench.read(GET)
        ((address, frame),) = bench.reads()
        if address == home:
            failures += 1
            bench.receive(home, ReadRejected(frame.request, 1, ErrorCode.NO_LEADER))
            bench.pass_ms(50)
            ((address, frame),) = bench.reads()
            assert address != home
        reply(bench, address, frame)
        bench.pass_ms(200)
    assert 3 <= failures <= 6, "in a minute"


def test_a_node_without_a_leader_is_read_from_if_there_is_no_other() -> None:
    bench = Bench(A)
    bench.ready(A)
    bench.greet(A, 1, leader=0)
    assert _reads_for(bench, 3) == [A, A, A]


def test_when_the_only_node_in_use_fails_reads_the_other_members_are_connected() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.greet(A, 1, leader=1, members=[(1, A), (2, B), (3, C)])
    assert bench.wire.opened == [A]
    bench.read(GET)
    bench.pass_ms(bench.settings.attempt_ms + 50)
    assert bench.wire.opened == [A, B, C]


def test_reads_that_are_too_large_together_travel_apart() -> None:
    bench = Bench(A)
    bench.ready(A)
    large = Txn(success=(Range(b"k" * 4096),) * 900)
    bench.read(large, large, large, GET)
    assert [frame.ops for _, frame in bench.reads()] == [(large, large), (large, GET)]
