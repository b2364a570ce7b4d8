"""Where requests go: greetings, members, leaders."""

from coord.client.sans_io.routes import CREDIT_STEP_BYTES
from coord.errors import ErrorCode, Misuse, Unavailable
from coord.protocol.codec import node_frames
from coord.protocol.frames import (
    AnswerCredit,
    FrameRejected,
    Hello,
    HelloReply,
    ReadReply,
    WatchCreate,
    WatchCreated,
    WatchEvents,
)
from coord.protocol.model import KeyValue
from coord.protocol.requests import Put, Range, RangeReply
from simulation.cluster.harness.client_script import CLUSTER, Bench

A, B, C, D = "tcp://a:1", "tcp://b:1", "tcp://c:1", "tcp://d:1"


def test_every_given_address_is_connected_and_greeted() -> None:
    bench = Bench(A, B)
    assert bench.wire.opened == [A, B]
    bench.link(A)
    assert bench.taken(Hello) == [(A, Hello(1, 0))]


def test_nothing_is_sent_to_a_node_that_has_not_greeted_back() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.write(Put(b"k"))
    assert bench.writes() == []
    bench.greet(A, 1)
    assert len(bench.writes()) == 1


def test_a_greeting_without_answer_is_repeated() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.wire.take()
    bench.pass_ms(bench.settings.heartbeat_ms)
    assert bench.hellos() == [A, A]


def test_the_leader_is_connected_though_nobody_named_its_address() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.greet(A, 1, leader=2, members=[(1, A), (2, B), (3, C)])
    assert bench.wire.opened == [A, B]
    assert bench.core.routes.addresses() == [A, B, C]
    bench.write(Put(b"k"))
    assert [address for address, _ in bench.writes()] == [A], "any node takes it meanwhile"
    bench.link(B)
    bench.greet(B, 2, leader=2)
    assert bench.core.routes.for_writes(bench.now_ms) == B


def test_members_known_only_from_others_are_tried_when_no_known_node_answers() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.greet(A, 1, leader=1, members=[(1, A), (2, B), (3, C)])
    bench.unlink(A)
    bench.pass_ms(100)
    assert bench.wire.opened == [A, B, C]


def test_an_alias_of_a_node_does_not_make_it_two() -> None:
    bench = Bench("tcp://localhost:1")
    bench.link("tcp://localhost:1")
    bench.greet("tcp://localhost:1", 1, leader=1, members=[(1, "tcp://127.0.0.1:1")])
    assert bench.wire.opened == bench.core.routes.addresses() == ["tcp://localhost:1"]
    assert bench.core.routes.for_writes(bench.now_ms) == "tcp://localhost:1"


def test_a_member_that_left_is_forgotten() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.greet(A, 1, members=[(1, A), (2, B), (3, C)])
    bench.greet(A, 1, members=[(1, A), (2, B)])
    assert bench.core.routes.addresses() == [A, B]


def test_stale_leader_information_is_ignored() -> None:
    bench = Bench(A, B)
    bench.ready(A, B, leader=2)
    bench.greet(B, 2, leader=2, term=5)
    bench.greet(A, 1, leader=1, term=4)
    assert bench.core.routes.leader == 2


def test_a_node_of_another_cluster_gets_nothing() -> None:
    bench = Bench(A, B)
    bench.ready(A)
    bench.link(B)
    bench.greet(B, 9, leader=9, cluster=CLUSTER + 1)
    assert not bench.core.routes.is_ready(B)
    assert bench.core.routes.cluster == CLUSTER


def test_a_cluster_that_never_had_an_election_may_be_followed_by_another() -> None:
    """Its first member lost its disk before the others had heard of it."""
    bench = Bench(A, B)
    bench.link(A)
    bench.greet(A, 1, term=0, cluster=CLUSTER + 1)
    assert bench.core.routes.is_ready(A)
    assert bench.core.routes.cluster == 0
    bench.link(B)
    bench.greet(B, 2, leader=2, term=1)
    assert bench.core.routes.cluster == CLUSTER
    assert bench.core.routes.is_ready(B)
    assert not bench.core.routes.is_ready(A)


def test_a_node_that_refuses_the_greeting_gets_nothing() -> None:
    bench = Bench(A, B)
    bench.ready(A, B, leader=2)
    bench.receive(B, FrameRejected(ErrorCode.WRONG_CLUSTER, ""))
    assert bench.core.routes.for_writes(bench.now_ms) == A


def test_bytes_that_are_no_frame_are_counted_and_dropped() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.core.received(A, b"\xc1garbage", bench.now_ms)
    assert bench.core.malformed_count == 1
    bench.greet(A, 1)
    assert bench.core.routes.is_ready(A)


def test_a_broken_connection_must_greet_again() -> None:
    bench = Bench(A)
    bench.ready(A)
    bench.unlink(A)
    assert not bench.core.routes.is_ready(A)
    bench.link(A)
    assert bench.hellos() == [A]
    assert not bench.core.routes.is_ready(A)


def test_a_greeting_that_arrives_after_the_connection_broke_does_not_count() -> None:
    bench = Bench(A)
    bench.link(A)
    bench.unlink(A)
    bench.receive(A, HelloReply(1, CLUSTER, 1, 1, 1, 1, ()))
    assert not bench.core.routes.is_ready(A)


def _large_answer() -> ReadReply:
    """Return an answer of a little more than half a step."""
    kv = KeyValue(b"k", bytes(CREDIT_STEP_BYTES // 8), 2, 2, 1)
    return ReadReply(1, (RangeReply(2, (kv,) * 4),))


def test_answer_credit_is_sent_in_steps() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    bench.receive(A, _large_answer())
    bench.receive(B, _large_answer())
    assert bench.taken(AnswerCredit) == []
    bench.receive(A, _large_answer())
    ((address, credit),) = bench.taken(AnswerCredit)
    greeting_bytes = 100  # and more were taken on the same connection
    taken_bytes = 2 * len(node_frames.encode(_large_answer()))
    assert address == A
    assert isinstance(credit, AnswerCredit)
    assert taken_bytes < credit.taken_bytes < taken_bytes + greeting_bytes


def test_unsent_answer_credit_is_included_in_the_next_credit() -> None:
    bench = Bench(A)
    bench.ready(A)
    bench.wire.full.add(A)
    for _ in range(2):
        bench.receive(A, _large_answer())
    bench.wire.full.clear()
    bench.receive(A, _large_answer())
    ((_, credit),) = bench.taken(AnswerCredit)
    assert isinstance(credit, AnswerCredit)
    assert credit.taken_bytes > 3 * CREDIT_STEP_BYTES // 2


def test_a_new_connection_starts_with_nothing_taken_and_events_never_count() -> None:
    bench = Bench(A)
    bench.ready(A)
    bench.receive(A, _large_answer())
    bench.unlink(A)
    bench.ready(A)
    bench.receive(A, _large_answer())
    bench.receive(A, WatchEvents((1,), 5, False, ()))
    assert bench.taken(AnswerCredit) == []


def replaced() -> Bench:
    """A client of one node, at whose address another cluster answers now."""
    bench = Bench(A, timeout_ms=3_000.0)
    bench.ready(A)
    bench.unlink(A)
    bench.link(A)
    bench.receive(A, FrameRejected(ErrorCode.WRONG_CLUSTER, ""))
    return bench


def test_requests_fail_when_only_another_cluster_answers() -> None:
    bench = replaced()
    answers = [*bench.read(Range(b"k")), *bench.write(Put(b"k"))]
    bench.pass_ms(2_900)
    assert not any(answer.done() for answer in answers), "its own nodes may come back"
    bench.pass_ms(200)
    for answer in answers:
        assert isinstance(answer.error, Misuse)
        assert "cluster ID mismatch" in str(answer.error)


def test_watches_end_when_only_another_cluster_answers_for_long() -> None:
    bench = Bench(A, timeout_ms=3_000.0)
    bench.ready(A)
    sink = bench.watch(WatchCreate(0, b"k"))
    ((_, made),) = bench.watch_creates()
    bench.receive(A, WatchCreated(made.watch, 5))
    bench.unlink(A)
    bench.link(A)
    bench.greet(A, 1, cluster=CLUSTER + 1)
    bench.pass_ms(2_900)
    assert sink.error is None
    bench.pass_ms(200)
    assert sink.error is not None
    assert sink.error.code is ErrorCode.WRONG_CLUSTER


def test_a_node_that_nobody_answers_for_is_not_another_cluster() -> None:
    bench = replaced()
    bench.unlink(A)
    sink = bench.watch(WatchCreate(0, b"k"))
    (answer,) = bench.read(Range(b"k"))
    bench.pass_ms(5_000)
    assert sink.error is None
    assert "no node could be reached" in str(answer.error)


def test_every_request_says_that_there_is_no_leader_and_how_many_members_answer() -> None:
    bench = Bench(A, B, C, timeout_ms=3_000.0)
    members = [(1, A), (2, B), (3, C)]
    for node, address in ((1, A), (2, B)):
        bench.link(address)
        bench.greet(address, node, leader=3, members=members)
    (read,) = bench.read(Range(b"k"))
    (write,) = bench.write(Put(b"k"))
    bench.pass_ms(1_100)
    bench.greet(A, 1, leader=0, term=2, members=members)
    bench.greet(B, 2, leader=0, term=2, members=members)
    bench.pass_ms(2_000)
    assert str(read.error) == "no leader: 2 of 3 members answer"
    assert str(write.error) == "no leader: 2 of 3 members answer"


def test_when_no_node_answers_the_error_says_why_of_each() -> None:
    bench = Bench(A, B, timeout_ms=1_000.0)
    bench.wire.faults = {A: "certificate has expired"}
    (put,) = bench.write(Put(b"k"))
    bench.pass_ms(1_100)
    assert isinstance(put.error, Unavailable)
    assert str(put.error).endswith(f"no node answers: {A}: certificate has expired")


def test_a_node_that_is_asked_for_by_name_and_away_has_its_own_reason() -> None:
    bench = Bench(A, B, timeout_ms=1_000.0)
    bench.ready(A)
    bench.wire.faults = {B: "connection refused"}
    (answer,) = bench.read(Range(b"k"), pinned=B)
    bench.pass_ms(1_100)
    assert str(answer.error).endswith(f"no node answers: {B}: connection refused")


def test_a_node_that_is_away_has_its_own_reason_also_during_an_election() -> None:
    bench = Bench(A, B, timeout_ms=1_000.0)
    bench.ready(A, leader=0)
    bench.wire.faults = {B: "connected, but no answer"}
    (answer,) = bench.read(Range(b"k"), pinned=B)
    bench.pass_ms(1_100)
    assert str(answer.error).endswith(f"{B}: connected, but no answer")
