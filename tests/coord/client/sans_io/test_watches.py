"""Watches against scripted nodes: resuming, reassembly, credit."""

from coord.client.sans_io.watches import BACKLOGS_MAX, CREDIT_STEP_BYTES
from coord.errors import CoordError, ErrorCode, HistoryCompacted, Misuse
from coord.protocol.codec import node_frames
from coord.protocol.frames import (
    Hello,
    WatchCancel,
    WatchCanceled,
    WatchCreate,
    WatchCreated,
    WatchCredit,
    WatchEvents,
    WatchProgress,
)
from coord.protocol.model import Cause, Event, EventKind, KeyValue
from simulation.cluster.harness.client_script import Bench, Sink

A, B = "tcp://a:1", "tcp://b:1"
WISH = WatchCreate(0, b"k", b"l")


def event(revision: int, key: bytes = b"k", value: bytes = b"v") -> Event:
    return Event(EventKind.PUT, Cause.WRITTEN, KeyValue(key, value, revision, revision, 1))


def started_watch(*addresses: str, wish: WatchCreate = WISH) -> tuple[Bench, Sink, int]:
    """A bench with a watch that stands at A since revision 10, and its number."""
    bench = Bench(*addresses)
    bench.ready(*addresses)
    sink = bench.watch(wish)
    ((address, create),) = bench.watch_creates()
    bench.receive(address, WatchCreated(create.watch, 10))
    return bench, sink, create.watch


def events(number: int, revision: int, *happened: Event, more: bool = False) -> WatchEvents:
    return WatchEvents((number,), revision, more, happened)


def test_watch_from_now_reports_its_start_revision() -> None:
    _, sink, _ = started_watch(A)
    assert sink.created == [10]


def test_events_arrive_in_order_with_the_revision_they_are_complete_to() -> None:
    bench, sink, number = started_watch(A)
    bench.receive(A, events(number, 12, event(11), event(12)))
    bench.receive(A, events(number, 15, event(14)))
    assert sink.batches == [((event(11), event(12)), 12), ((event(14),), 15)]


def test_watch_resumes_on_another_node_after_the_last_complete_revision() -> None:
    bench, sink, number = started_watch(A, B)
    bench.receive(A, events(number, 12, event(12)))
    bench.unlink(A)
    ((address, create),) = bench.watch_creates()
    assert (address, create.start_revision) == (B, 13)
    assert create.watch != number
    bench.receive(B, WatchCreated(create.watch, 20))
    bench.receive(B, events(create.watch, 20, event(13), event(20)))
    assert [e.kv.mod_revision for e in sink.events] == [12, 13, 20]


def test_a_watch_from_now_that_missed_nothing_resumes_at_the_revision_it_stood_at() -> None:
    bench, _, _ = started_watch(A, B)
    bench.unlink(A)
    ((_, create),) = bench.watch_creates()
    assert create.start_revision == 11


def test_events_for_a_superseded_watch_id_are_ignored() -> None:
    bench, sink, number = started_watch(A)
    bench.unlink(A)
    bench.link(A)
    bench.greet(A, 1)
    ((_, create),) = bench.watch_creates()
    bench.receive(A, events(number, 12, event(12)))
    assert sink.events == []
    bench.receive(A, WatchCreated(create.watch, 12))
    bench.receive(A, events(create.watch, 12, event(12)))
    assert sink.events == [event(12)]


def test_events_sent_twice_are_handed_out_once() -> None:
    bench, sink, number = started_watch(A)
    bench.receive(A, events(number, 12, event(11), event(12)))
    bench.receive(A, events(number, 13, event(12), event(13)))
    assert [e.kv.mod_revision for e in sink.events] == [11, 12, 13]


def test_a_revision_in_pieces_is_handed_out_whole() -> None:
    bench, sink, number = started_watch(A)
    bench.receive(A, events(number, 11, event(11, b"k1"), more=True))
    assert sink.batches == []
    bench.receive(A, events(number, 11, event(11, b"k2")))
    assert sink.batches == [((event(11, b"k1"), event(11, b"k2")), 11)]


def test_pieces_of_a_revision_cut_off_are_asked_for_again() -> None:
    bench, sink, number = started_watch(A, B)
    bench.receive(A, events(number, 11, event(11, b"k1"), more=True))
    bench.unlink(A)
    ((_, create),) = bench.watch_creates()
    assert create.start_revision == 11
    bench.receive(B, WatchCreated(create.watch, 11))
    bench.receive(B, events(create.watch, 11, event(11, b"k1"), event(11, b"k2")))
    assert sink.batches == [((event(11, b"k1"), event(11, b"k2")), 11)]


def test_pieces_from_a_node_that_never_confirmed_the_watch_are_not_delivered_twice() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    sink = bench.watch(WatchCreate(0, b"k", b"l", start_revision=11))
    ((address, create),) = bench.watch_creates()
    bench.receive(address, events(create.watch, 12, event(11), event(12, b"k1"), more=True))
    bench.pass_ms(1_100)
    ((address, create),) = bench.watch_creates()
    whole = event(11), event(12, b"k1"), event(12, b"k2")
    bench.receive(address, WatchCreated(create.watch, 12))
    bench.receive(address, events(create.watch, 12, *whole))
    assert sink.batches == [(whole, 12)]


def test_progress_moves_the_resume_point_unseen() -> None:
    bench, sink, number = started_watch(A, B)
    bench.receive(A, WatchProgress((number,), 50))
    assert sink.batches == []
    bench.unlink(A)
    ((_, create),) = bench.watch_creates()
    assert create.start_revision == 51
    assert create.progress


def test_progress_is_handed_out_where_it_was_asked_for() -> None:
    bench, sink, number = started_watch(A, wish=WatchCreate(0, b"k", progress=True))
    bench.receive(A, WatchProgress((number,), 50))
    assert sink.batches == [((), 50)]


def test_progress_older_than_what_was_handed_out_says_nothing() -> None:
    bench, sink, number = started_watch(A, B, wish=WatchCreate(0, b"k", progress=True))
    bench.receive(A, events(number, 60, event(60)))
    bench.receive(A, WatchProgress((number,), 50))
    assert len(sink.batches) == 1
    bench.unlink(A)
    ((_, create),) = bench.watch_creates()
    assert create.start_revision == 61


def test_compacted_watch_reports_the_revision_to_restart_from() -> None:
    bench, sink, number = started_watch(A)
    bench.receive(A, WatchCanceled(number, 40, ErrorCode.COMPACTED))
    assert isinstance(sink.error, HistoryCompacted)
    assert sink.error.compact_revision == 40


def test_a_node_that_stops_hands_the_watch_to_another() -> None:
    bench, sink, number = started_watch(A, B)
    bench.receive(A, WatchCanceled(number, 0, ErrorCode.STOPPING))
    bench.pass_ms(100)
    ((address, _),) = bench.watch_creates()
    assert address == B
    assert sink.error is None


def test_invalid_option_ends_the_watch_with_misuse() -> None:
    bench, sink, number = started_watch(A)
    bench.receive(A, WatchCanceled(number, 0, ErrorCode.INVALID_OPTION, "empty range"))
    assert isinstance(sink.error, Misuse)


def test_unconfirmed_watch_creation_is_retried_on_another_node() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    sink = bench.watch(WISH)
    ((_, first),) = bench.watch_creates()
    bench.pass_ms(bench.settings.attempt_ms + 50)
    frames = bench.wire.take()
    assert (A, WatchCancel(first.watch)) in frames
    ((second),) = [f for a, f in frames if isinstance(f, WatchCreate) and a == B]
    bench.receive(A, WatchCreated(first.watch, 5))
    assert sink.created == []
    bench.receive(B, WatchCreated(second.watch, 6))
    assert sink.created == [6]


def test_a_second_node_is_tried_within_a_short_timeout() -> None:
    bench = Bench(A, B, timeout_ms=300)
    bench.ready(A, B)
    bench.watch(WISH)
    bench.pass_ms(200)
    assert [address for address, _ in bench.watch_creates()] == [A, B]


def test_a_node_that_wants_a_log_in_for_a_watch_is_greeted() -> None:
    """The greeting with which it announced that may have been dropped."""
    bench = Bench(A)
    bench.ready(A)
    bench.pass_ms(bench.settings.retry_ms_max)
    bench.watch(WISH)
    ((_, create),) = bench.watch_creates()
    bench.receive(A, WatchCanceled(create.watch, 0, ErrorCode.LOG_IN_NEEDED))
    assert bench.hellos() == [A]


def test_node_busy_creating_watches_keeps_the_pending_ones() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    sinks = [bench.watch(WISH) for _ in range(6)]
    creates = bench.watch_creates()
    assert {address for address, _ in creates} == {A}
    for _, create in creates[:5]:
        bench.pass_ms(bench.settings.attempt_ms * 0.7)
        bench.receive(A, WatchCreated(create.watch, 5))
    assert bench.watch_creates() == []
    bench.pass_ms(bench.settings.attempt_ms + 50)  # it says nothing any more
    ((address, again),) = bench.watch_creates()
    assert address == B
    bench.receive(B, WatchCreated(again.watch, 6))
    assert [sink.created for sink in sinks] == [[5]] * 5 + [[6]]


def test_a_watch_that_its_node_passed_over_is_made_again() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    bench.watch(WISH)
    bench.watch(WISH)
    (_, first), (_, second) = bench.watch_creates()
    bench.pass_ms(bench.settings.attempt_ms * 0.7)
    bench.receive(A, WatchCreated(second.watch, 5))
    bench.pass_ms(bench.settings.attempt_ms * 0.4)
    ((_, again),) = bench.watch_creates()
    assert again.watch not in (first.watch, second.watch)


def test_a_watch_without_any_node_is_made_when_one_comes() -> None:
    bench = Bench(A)
    bench.watch(WISH)
    assert bench.watch_creates() == []
    bench.link(A)
    bench.greet(A, 1)
    assert [address for address, _ in bench.watch_creates()] == [A]


def test_credit_is_given_for_what_has_arrived() -> None:
    bench, _, number = started_watch(A)
    frame = events(number, 11, event(11))
    bench.receive(A, frame)
    assert bench.taken(WatchCredit) == [], "not worth a frame of its own"
    bench.pass_ms(1.0)
    size_bytes = len(node_frames.encode(frame))
    assert bench.taken(WatchCredit) == [(A, WatchCredit(size_bytes))]


def test_credit_that_found_the_queue_full_is_given_with_a_later_tick() -> None:
    bench, sink, number = started_watch(A)
    frame = events(number, 11, event(11))
    bench.receive(A, frame)
    bench.wire.full.add(A)
    sink.consume()
    assert bench.taken(WatchCredit) == []
    bench.wire.full.clear()
    bench.pass_ms(1.0)
    credit = WatchCredit(len(node_frames.encode(frame)))
    assert bench.taken(WatchCredit) == [(A, credit)]
    bench.pass_ms(1.0)
    assert bench.taken(WatchCredit) == []


def test_credit_is_given_in_steps_although_nobody_reads() -> None:
    bench, _, number = started_watch(A)
    for revision in range(11, 21):
        large = event(revision, value=bytes(CREDIT_STEP_BYTES // 4))
        bench.receive(A, events(number, revision, large))
    assert len(bench.taken(WatchCredit)) == 2


def test_lagging_watch_is_paused_alone_and_resumes_in_place() -> None:
    bench, slow, number = started_watch(A)
    quick = bench.watch(WISH)
    ((_, create),) = bench.watch_creates()
    bench.receive(A, WatchCreated(create.watch, 10))
    for revision in (11, 12, 13):  # the last was on its way
        full = event(revision, value=bytes(bench.settings.watch_backlog_bytes))
        bench.receive(A, WatchEvents((number, create.watch), revision, False, (full,)))
        quick.consume()
    assert bench.taken(WatchCancel) == [(A, WatchCancel(number))]
    bench.unlink(A)
    bench.link(A)
    bench.greet(A, 1)
    assert len(bench.watch_creates()) == 1, "only the other one is created again"
    slow.consume()
    bench.pass_ms(1.0)
    ((_, again),) = bench.watch_creates()
    assert again.start_revision == 14
    assert slow.events == quick.events


def test_many_watches_that_are_behind_are_paused_sooner() -> None:
    bench, _, number = started_watch(A)
    other = bench.watch(WISH)
    ((_, create),) = bench.watch_creates()
    bench.receive(A, WatchCreated(create.watch, 10))
    all_room = bytes(BACKLOGS_MAX * bench.settings.watch_backlog_bytes)
    bench.receive(A, events(number, 11, event(11, value=all_room)))
    bench.receive(A, events(create.watch, 11, event(11)))
    other.consume()
    bench.receive(A, events(create.watch, 12, event(12)))
    assert bench.taken(WatchCancel) == [], "it keeps up"
    bench.receive(A, events(create.watch, 13, event(13)))
    assert bench.taken(WatchCancel) == [(A, WatchCancel(create.watch))]


def test_only_a_node_that_knows_a_leader_counts_as_news() -> None:
    bench = Bench(A)
    bench.ready(A)
    held = bench.core.watch(WISH, Sink(bench.core), bench.now_ms)
    bench.receive(A, WatchCreated(held.number, 10))
    bench.pass_ms(500.0)
    bench.receive(A, WatchProgress((held.number,), 10))
    heard_ms = bench.now_ms
    bench.greet(A, 1, 0)
    bench.pass_ms(500.0)
    bench.receive(A, WatchProgress((held.number,), 10))
    assert held.heard_ms == heard_ms


def test_events_of_a_canceled_watch_are_consumed_by_nobody_and_still_counted() -> None:
    bench, sink, number = started_watch(A)
    other = bench.watch(WISH)
    ((_, create),) = bench.watch_creates()
    bench.receive(A, WatchCreated(create.watch, 10))
    bench.core.cancel(next(h for h in bench.core.watches._held.values() if h.sink is sink))
    bench.pass_ms(1.0)
    assert bench.taken(WatchCancel) == [(A, WatchCancel(number))]
    bench.receive(A, events(number, 11, event(11)))
    bench.pass_ms(1.0)
    assert len(bench.taken(WatchCredit)) == 1
    assert other.events == []


def test_credit_starts_from_zero_on_a_new_connection() -> None:
    bench, sink, number = started_watch(A)
    bench.receive(A, events(number, 11, event(11)))
    bench.unlink(A)
    bench.link(A)
    bench.greet(A, 1)
    ((_, create),) = bench.watch_creates()
    bench.receive(A, WatchCreated(create.watch, 11))
    sink.consume()
    bench.pass_ms(1.0)
    assert bench.taken(WatchCredit) == [], "these bytes came on the old connection"
    frame = events(create.watch, 12, event(12))
    bench.receive(A, frame)
    sink.consume()
    bench.pass_ms(1.0)
    assert bench.taken(WatchCredit) == [(A, WatchCredit(len(node_frames.encode(frame))))]


def test_cancel_is_sent_on_a_later_tick_if_the_queue_is_full() -> None:
    bench, sink, number = started_watch(A)
    bench.wire.full.add(A)
    bench.core.cancel(next(h for h in bench.core.watches._held.values() if h.sink is sink))
    bench.pass_ms(1.0)
    assert bench.taken(WatchCancel) == []
    assert bench.core.watches.is_waiting
    bench.wire.full.clear()
    bench.pass_ms(1.0)
    assert bench.taken(WatchCancel) == [(A, WatchCancel(number))]
    assert not bench.core.watches.is_waiting


def test_a_silent_node_loses_its_watches_to_another() -> None:
    bench, _, _ = started_watch(A, B)
    bench.wire.take()
    bench.pass_ms(bench.settings.silence_ms + 3 * bench.settings.heartbeat_ms)
    assert bench.wire.closed == [A]
    assert B in [address for address, _ in bench.watch_creates()]


def test_a_node_that_answers_greetings_keeps_its_watches() -> None:
    bench, _, _ = started_watch(A, B)
    for _ in range(20):
        bench.pass_ms(bench.settings.heartbeat_ms)
        for address in bench.hellos():
            bench.greet(address, 1 if address == A else 2)
    assert bench.wire.closed == []


def test_a_node_cut_off_from_its_leader_loses_its_watches_to_one_that_is_not() -> None:
    bench, sink, number = started_watch(A, B)
    bench.receive(A, events(number, 12, event(12)))
    moved: list[WatchCreate] = []
    for _ in range(50):
        for address, frame in bench.wire.take():
            if isinstance(frame, Hello):
                node = 1 if address == A else 2
                bench.greet(address, node, leader=0 if address == A else 3)
            elif isinstance(frame, WatchCreate):
                assert address == B
                moved.append(frame)
                bench.receive(B, WatchCreated(frame.watch, 20))
        bench.pass_ms(100)
    (create,) = moved
    assert create.start_revision == 13
    bench.receive(B, events(create.watch, 20, event(20)))
    assert [e.kv.mod_revision for e in sink.events] == [12, 20]


def test_while_nobody_knows_a_leader_watches_stay() -> None:
    bench, _, _ = started_watch(A, B)
    for _ in range(50):
        for address, frame in bench.wire.take():
            assert not isinstance(frame, WatchCreate)
            if isinstance(frame, Hello):
                bench.greet(address, 1 if address == A else 2, leader=0)
        bench.pass_ms(200)


def test_closing_ends_every_watch() -> None:
    bench, sink, _ = started_watch(A)
    bench.core.close()
    assert isinstance(sink.error, CoordError)


def test_requested_progress_is_delivered_once_when_it_is_far_enough() -> None:
    bench = Bench(A)
    bench.ready(A)
    sink = Sink(bench.core)
    held = bench.core.watch(WISH, sink, bench.now_ms)
    bench.receive(A, WatchCreated(held.number, 10))
    bench.core.watches.request_progress(held, 12)
    assert bench.taken(WatchCredit) == [(A, WatchCredit(0, (held.number,)))]
    for revision in (11, 12, 13):
        bench.receive(A, WatchProgress((held.number,), revision))
    bench.core.watches.request_progress(held, 0)
    bench.receive(A, WatchProgress((held.number,), 13))
    assert sink.batches == [((), 12), ((), 13)]


def test_a_watch_whose_confirmation_is_lost_has_all_events_after_the_start_it_reports() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    sink = bench.watch(WISH)
    ((address, create),) = bench.watch_creates()
    bench.receive(address, events(create.watch, 46, event(46)))
    bench.pass_ms(bench.settings.attempt_ms + 50)
    ((behind, again),) = bench.watch_creates()
    assert again.start_revision == 0
    bench.receive(behind, WatchCreated(again.watch, 44))
    bench.receive(behind, events(again.watch, 46, event(45), event(46)))
    assert (sink.created, sink.events) == ([44], [event(45), event(46)])


def test_progress_that_was_requested_before_a_watch_from_now_started_is_requested_again() -> None:
    bench = Bench(A)
    bench.ready(A)
    held = bench.core.watch(WISH, Sink(bench.core), bench.now_ms)
    bench.core.watches.request_progress(held, 0)
    bench.taken(WatchCredit)
    bench.receive(A, WatchCreated(held.number, 10))
    assert bench.taken(WatchCredit) == [(A, WatchCredit(0, (held.number,)))]
