"""Watches: live ones get each entry at once, laggards catch up, nobody is skipped silently."""

from typing import Any

import pytest

from coord.errors import ErrorCode
from coord.node.clients.guard import Guard
from coord.node.clients.streams import Streams
from coord.node.settings import NodeSettings
from coord.protocol.frames import (
    Batch,
    WatchCanceled,
    WatchCreate,
    WatchCreated,
    WatchEvents,
    WatchProgress,
    WriteFrame,
)
from coord.protocol.ids import ClusterId, NodeId
from coord.protocol.model import Event
from coord.protocol.requests import Compact, DeleteRange, Put, Txn, WriteOp
from coord.store.dedup import INTERNAL_WRITER
from coord.store.loading.restore import SnapshotLoader
from coord.store.mvcc.changes_by_key import ChangesByKey
from coord.store.snapshots.restart import renumbered, restarted
from coord.store.state_machine import Store
from coord.transport.base import SendResult
from simulation.cluster.harness.listener import RecordingListener

_A, _B = b"route-a", b"route-b"


class _World:
    """A store, its streams, and a hand-driven feed of entries."""

    def __init__(self, **bounds: Any) -> None:
        settings = NodeSettings(
            cluster=ClusterId(1),
            node=NodeId(1),
            name="n1",
            client_address="tcp://h:1",
            members={1: ("n1", "tcp://h:2")},
            **bounds,
        )
        self.clients = RecordingListener()
        self.streams = Streams(settings, self.clients, Guard(self.clients, lambda low, _high: low))
        self.store = Store()
        self._index = 0

    def watch(self, route: bytes, wish: WatchCreate, now_ms: float = 0.0) -> None:
        """Create a watch on a node that is up to date."""
        self.streams.create(route, wish, self.store, now_ms)
        self.streams.start_after(route, wish, self.store.applied_index, self.store)

    def write(self, *ops: WriteOp) -> None:
        """Apply one entry and publish it, as the node does."""
        self._index += 1
        frame = WriteFrame(INTERNAL_WRITER, 0, 1, ops)
        applied = self.store.apply(self._index, Batch(0, (frame,)))
        self.streams.publish(self.store, applied.first_revision, applied.last_revision)

    def pump(self) -> None:
        while self.streams.can_move(self.store):
            self.streams.pump(self.store)

    def events(self, route: bytes) -> list[tuple[int, int, bytes]]:
        """(watch, revision, key) of every event sent to a route, forgetting them."""
        return [
            (watch, event.kv.mod_revision, event.kv.key)
            for frame in self.clients.take(route)
            if isinstance(frame, WatchEvents)
            for watch in frame.watches
            for event in frame.events
        ]


_FIRST = 7 * 10**12


def _from_clock(first: int = _FIRST, lineage: int = 0) -> _World:
    """Return a world whose store starts empty at a high revision."""
    world = _World(start_revision=first, lineage=lineage)
    loader = SnapshotLoader()
    for chunk in renumbered(restarted(Store().snapshot()), first, 0):
        loader.feed(chunk)
    world.store = loader.finish()
    return world


def test_watch_from_revision_1_gets_all_changes_of_a_store_that_began_empty() -> None:
    world = _from_clock()
    world.watch(_A, WatchCreate(1, b"\0", b"\0", start_revision=1))
    world.write(Put(b"a"), DeleteRange(b"a"))
    world.watch(_B, WatchCreate(1, b"\0", b"\0", start_revision=1))
    world.pump()
    assert world.events(_A) == world.events(_B) == [(1, _FIRST + 1, b"a"), (1, _FIRST + 2, b"a")]


@pytest.mark.parametrize(
    ("start", "lineage", "compacted"),
    [(1, 9, _FIRST), (1, 0, _FIRST + 1), (2, 0, _FIRST), (1_800 * 10**12, 0, _FIRST)],
    ids=["restored", "compacted", "earlier store", "store of 0.12.0"],
)
def test_watch_that_would_miss_changes_is_told(start: int, lineage: int, compacted: int) -> None:
    world = _from_clock(lineage=lineage)
    world.write(Put(b"a"), Put(b"a"), Compact(compacted))
    world.watch(_A, WatchCreate(1, b"a", start_revision=start))
    world.pump()
    assert world.clients.take(_A)[1:] == [WatchCanceled(1, compacted, ErrorCode.COMPACTED)]


@pytest.mark.parametrize(
    ("first", "ahead"), [(_FIRST, 10**9), (_FIRST, 2**62), (1_800 * 10**12, 10**9)]
)
def test_watch_from_any_other_future_revision_waits(first: int, ahead: int) -> None:
    world = _from_clock(first)
    world.watch(_A, WatchCreate(1, b"a", start_revision=first + ahead))
    world.pump()
    assert world.clients.take(_A) == [WatchCreated(1, first)]


def test_watch_from_now_sees_only_later_changes() -> None:
    world = _World()
    world.write(Put(b"k", b"old"))
    world.watch(_A, WatchCreate(1, b"k"))
    assert world.clients.take(_A) == [WatchCreated(1, 2)]
    world.write(Put(b"k", b"new"), Put(b"other"))
    assert world.events(_A) == [(1, 3, b"k")]


def test_watch_from_now_starts_exactly_after_its_read_index() -> None:
    world = _World()
    request = WatchCreate(1, b"k")
    world.streams.create(_A, request, world.store, 0.0)
    world.write(Put(b"k", b"replayed"))
    index = world.store.applied_index
    world.write(DeleteRange(b"missing"))
    world.write(Put(b"k", b"sent behind the request"))
    world.streams.send_progress_of(_A, (1,), world.store)
    assert world.clients.take(_A) == []
    world.streams.start_after(_A, request, index, world.store)
    assert world.clients.take(_A) == [WatchCreated(1, 2)]
    world.pump()
    assert world.events(_A) == [(1, 3, b"k")]


def test_watch_from_now_does_not_start_in_compacted_history() -> None:
    world = _World()
    request = WatchCreate(1, b"k")
    world.streams.create(_A, request, world.store, 0.0)
    index = world.store.applied_index
    for _ in range(3):
        world.write(Put(b"k"))
    world.write(Compact(3))
    world.streams.start_after(_A, request, index, world.store)
    world.pump()
    assert world.events(_A) == [(1, 4, b"k")]


@pytest.mark.parametrize("is_repeated", [False, True])
def test_the_read_index_of_an_ended_request_starts_nothing(is_repeated: bool) -> None:
    world = _World()
    request = WatchCreate(1, b"k")
    world.streams.create(_A, request, world.store, 0.0)
    world.streams.cancel(_A, 1)
    if is_repeated:
        world.streams.create(_A, WatchCreate(1, b"k"), world.store, 0.0)
    world.streams.start_after(_A, request, world.store.applied_index, world.store)
    world.streams.give_up(_A, request, ErrorCode.NO_LEADER)
    assert world.clients.take(_A) == []
    assert world.streams.count == int(is_repeated)


def test_identical_watches_of_a_client_share_one_frame() -> None:
    world = _World()
    for watch in (1, 2, 3):
        world.watch(_A, WatchCreate(watch, b"k", b"l"))
    world.clients.take(_A)
    world.write(Put(b"k1"), Put(b"k2"))
    frames = world.clients.take(_A)
    assert len(frames) == 1
    assert isinstance(frames[0], WatchEvents)
    assert frames[0].watches == (1, 2, 3)
    assert [event.kv.key for event in frames[0].events] == [b"k1", b"k2"]


def test_a_watch_from_the_past_catches_up_and_then_goes_live_without_gap_or_repeat() -> None:
    world = _World(watch_batch_revisions_max=2)
    for number in range(5):
        world.write(Put(b"k%d" % number))
    world.watch(_A, WatchCreate(1, b"k", b"l", start_revision=3))
    world.write(Put(b"k5"))
    world.pump()
    world.write(Put(b"k6"))
    assert [revision for _, revision, _ in world.events(_A)] == [3, 4, 5, 6, 7, 8]


def test_a_watch_from_the_future_waits_for_its_revision_even_inside_an_entry() -> None:
    world = _World()
    world.watch(_A, WatchCreate(1, b"k", b"l", start_revision=4))
    world.write(Put(b"k2"))
    world.pump()
    world.write(Put(b"k3"), Put(b"k4"), Put(b"k5"))
    world.pump()
    assert [revision for _, revision, _ in world.events(_A)] == [4, 5]


def test_a_client_that_does_not_consume_lags_and_loses_nothing() -> None:
    world = _World(watch_window_bytes=600, watch_batch_bytes_max=200)
    world.watch(_A, WatchCreate(1, b"k", b"l"))
    world.watch(_B, WatchCreate(1, b"k", b"l"))
    seen: list[int] = []
    for number in range(30):
        world.write(Put(b"k%d" % number, b"x" * 100))
        world.streams.credit(_B, 10**9)
    assert len(world.events(_B)) == 30
    seen += [revision for _, revision, _ in world.events(_A)]
    assert len(seen) < 30
    assert not world.streams.can_move(world.store)  # no room: the loop may sleep
    for _ in range(60):
        world.streams.credit(_A, 10**9)
        world.streams.pump(world.store)
        seen += [revision for _, revision, _ in world.events(_A)]
    assert seen == list(range(2, 32))


def test_a_full_queue_makes_a_watch_lag_and_a_lost_connection_drops_it() -> None:
    world = _World()
    world.watch(_A, WatchCreate(1, b"k"))
    world.clients.results[_A] = SendResult.BUSY
    world.write(Put(b"k"))
    assert world.streams.can_move(world.store)
    world.clients.results[_A] = SendResult.SENT
    world.pump()
    assert [revision for _, revision, _ in world.events(_A)] == [2]
    world.clients.results[_A] = SendResult.GONE
    world.write(Put(b"k"))
    assert world.streams.count == 0


def test_watch_behind_compaction_gets_the_revision_to_restart_from() -> None:
    world = _World()
    for _ in range(5):
        world.write(Put(b"k"))
    world.write(Compact(5))
    world.watch(_A, WatchCreate(7, b"k", start_revision=2))
    world.pump()
    assert world.clients.take(_A)[-1] == WatchCanceled(7, 5, ErrorCode.COMPACTED)
    assert world.streams.count == 0


def test_filters_and_previous_values_are_as_asked() -> None:
    world = _World()
    world.watch(_A, WatchCreate(1, b"k", no_put=True, prev_kv=True))
    world.clients.take(_A)
    world.write(Put(b"k", b"v"))
    assert world.clients.take(_A) == []
    world.write(DeleteRange(b"k"))
    (frame,) = world.clients.take(_A)
    assert isinstance(frame, WatchEvents)
    previous = frame.events[0].prev_kv
    assert previous is not None
    assert previous.value == b"v"


def test_reusing_a_watch_id_restarts_the_watch() -> None:
    world = _World()
    world.watch(_A, WatchCreate(1, b"k"))
    world.watch(_A, WatchCreate(1, b"k"))
    assert world.streams.count == 1
    world.write(Put(b"k"))
    assert len(world.events(_A)) == 1


def test_an_inverted_range_and_too_many_watches_are_refused_by_name() -> None:
    world = _World(watches_per_client_max=1)
    world.watch(_A, WatchCreate(1, b"k", b"a"))
    world.watch(_A, WatchCreate(2, b"k"))
    world.watch(_A, WatchCreate(3, b"k"))
    codes = [f.code for f in world.clients.take(_A) if isinstance(f, WatchCanceled)]
    assert codes == [ErrorCode.INVALID_OPTION, ErrorCode.TOO_MANY_WATCHES]


def test_a_replaced_store_makes_live_watches_catch_up_from_where_they_were() -> None:
    world = _World()
    world.write(Put(b"k"))
    world.watch(_A, WatchCreate(1, b"k"))
    newer = _World()
    for _ in range(4):
        newer.write(Put(b"k"))
    world.streams.all_fall_behind(world.store.revision)
    world.store = newer.store
    world.pump()
    assert [revision for _, revision, _ in world.events(_A)] == [3, 4, 5]


def test_silent_client_is_dropped_with_notice_and_an_active_one_stays() -> None:
    world = _World(watch_silence_ms=100)
    world.watch(_A, WatchCreate(1, b"k"))
    world.watch(_B, WatchCreate(1, b"k"))
    world.streams.mark_active(_B, 90.0)
    world.streams.expire_silent(150.0)
    assert world.streams.count == 1
    canceled = world.clients.take(_A)[-1]
    assert isinstance(canceled, WatchCanceled)
    assert canceled.code == ErrorCode.TIMED_OUT


def test_a_silent_client_whose_queue_is_full_gets_its_notice_once_there_is_room() -> None:
    world = _World(watch_silence_ms=100)
    world.watch(_A, WatchCreate(1, b"k"))
    world.clients.take(_A)
    world.clients.results[_A] = SendResult.BUSY
    world.streams.expire_silent(150.0)
    assert world.clients.take(_A) == []
    del world.clients.results[_A]
    world.pump()
    (canceled,) = world.clients.take(_A)
    assert isinstance(canceled, WatchCanceled)
    assert (canceled.watch, canceled.code) == (1, ErrorCode.TIMED_OUT)


def test_progress_is_sent_to_live_watches_that_requested_it() -> None:
    world = _World(watch_progress_ms=50)
    world.watch(_A, WatchCreate(1, b"k", progress=True))
    world.watch(_A, WatchCreate(2, b"k"))
    world.write(Put(b"other"))
    world.clients.take(_A)
    world.streams.send_progress(world.store, 60.0)
    world.streams.send_progress(world.store, 70.0)
    assert world.clients.take(_A) == [WatchProgress((1,), 2)]


def test_progress_is_sent_on_request_except_to_watches_catching_up() -> None:
    world = _World()
    world.write(Put(b"k"))
    world.watch(_A, WatchCreate(1, b"k"))
    world.streams.create(_A, WatchCreate(2, b"k", start_revision=1), world.store, 0.0)
    world.clients.take(_A)
    world.streams.send_progress_of(_A, (1, 2, 3), world.store)
    assert world.clients.take(_A) == [WatchProgress((1,), 2)]


def test_an_entry_that_compacts_its_own_revisions_ends_watches_with_notice() -> None:
    world = _World()
    world.watch(_A, WatchCreate(1, b"k"))
    world.write(Put(b"k", b"1"), Put(b"k", b"2"), Put(b"k", b"3"), Compact(4))
    world.pump()
    canceled = [f for f in world.clients.take(_A) if isinstance(f, WatchCanceled)]
    assert [(f.code, f.compact_revision) for f in canceled] == [(ErrorCode.COMPACTED, 4)]


def test_compaction_notice_is_sent_later_if_the_queue_is_full() -> None:
    world = _World()
    for number in range(5):
        world.write(Put(b"k", b"%d" % number))
    world.watch(_A, WatchCreate(1, b"k", start_revision=2))
    world.clients.take(_A)
    world.write(Compact(5))
    world.clients.results[_A] = SendResult.BUSY
    world.streams.pump(world.store)
    assert world.clients.take(_A) == []
    assert world.streams.can_move(world.store)
    del world.clients.results[_A]
    world.streams.pump(world.store)
    (canceled,) = world.clients.take(_A)
    assert isinstance(canceled, WatchCanceled)
    assert not world.streams.can_move(world.store)


_MANY = 40


def _large_world() -> _World:
    """Forty keys, and frames that hold only a few of them with their previous values."""
    world = _World(watch_frame_bytes_max=4000, watch_batch_bytes_max=1000, watch_window_bytes=3000)
    for number in range(_MANY):
        world.write(Put(b"k%02d" % number, b"x" * 300))
    return world


def _pieces(world: _World, route: bytes) -> list[WatchEvents]:
    return [frame for frame in world.clients.take(route) if isinstance(frame, WatchEvents)]


def test_a_revision_too_large_for_a_frame_comes_in_pieces_whatever_the_window_holds() -> None:
    world = _large_world()
    world.watch(_A, WatchCreate(1, b"k", b"l", prev_kv=True))
    world.write(DeleteRange(b"k", b"l"))
    assert _pieces(world, _A) == []  # not live any more: it catches up
    world.pump()
    pieces = _pieces(world, _A)
    assert len(pieces) > 5
    assert [piece.more for piece in pieces] == [True] * (len(pieces) - 1) + [False]
    assert {piece.revision for piece in pieces} == {_MANY + 2}
    keys = [event.kv.key for piece in pieces for event in piece.events]
    assert keys == [b"k%02d" % number for number in range(_MANY)]
    world.streams.credit(_A, 10**9)
    world.pump()
    world.write(Put(b"k"))
    assert world.events(_A) == [(1, _MANY + 3, b"k")]  # live again


def test_a_client_that_takes_only_some_pieces_gets_the_others_when_it_has_room() -> None:
    world = _large_world()
    world.watch(_A, WatchCreate(1, b"k", b"l", prev_kv=True))
    world.watch(_A, WatchCreate(2, b"k00"))
    world.write(DeleteRange(b"k", b"l"))
    world.clients.take(_A)
    send = world.clients.send
    room = iter([SendResult.SENT] * 2 + [SendResult.BUSY] * 2)

    def send_few(route: bytes, payload: bytes) -> SendResult:
        world.clients.results[_A] = next(room, SendResult.SENT)
        return send(route, payload)

    world.clients.send = send_few  # type: ignore[method-assign]
    world.streams.pump(world.store)
    assert len(_pieces(world, _A)) == 2
    world.pump()
    pieces = [piece for piece in _pieces(world, _A) if piece.watches == (1,)]
    assert [piece.more for piece in pieces] == [True] * (len(pieces) - 1) + [False]
    keys = [event.kv.key for piece in pieces for event in piece.events]
    assert keys == [b"k%02d" % number for number in range(_MANY - len(keys), _MANY)]


def test_a_revision_in_pieces_is_ended_even_if_the_rest_is_filtered_out() -> None:
    world = _World(watch_batch_bytes_max=1000)
    world.write(*(Put(b"k%02d" % number, b"x" * 300) for number in range(9)))
    old = tuple(DeleteRange(b"k%02d" % number) for number in range(9))
    new = tuple(Put(b"n%02d" % number, b"x" * 300) for number in range(9))
    world.write(Txn(success=new + old))
    world.watch(_A, WatchCreate(1, b"k", b"o", start_revision=11, no_delete=True))
    world.pump()
    pieces = _pieces(world, _A)
    assert sum(len(piece.events) for piece in pieces) == 9
    assert [piece.more for piece in pieces] == [True] * (len(pieces) - 1) + [False]


def test_a_revision_of_many_small_events_stays_in_one_frame() -> None:
    world = _large_world()
    world.watch(_A, WatchCreate(1, b"k", b"l"))
    world.write(Txn(success=tuple(Put(b"k%02d" % number) for number in range(_MANY))))
    assert [len(frame.events) for frame in _pieces(world, _A)] == [_MANY]


def test_many_watches_from_long_ago_share_the_history_that_one_turn_reads() -> None:
    world = _World(watch_batch_revisions_max=10)
    for number in range(20):
        world.write(Put(b"k%d" % number))
    for watch in range(50):
        world.watch(_A, WatchCreate(watch, b"k", b"l", start_revision=2))
    world.watch(_B, WatchCreate(99, b"k", b"l", start_revision=21))
    world.streams.pump(world.store)
    seen = world.events(_A)
    assert 0 < len(seen) <= 20
    assert world.streams.can_move(world.store)
    for _ in range(200):
        world.streams.credit(_A, 10**9)
        world.streams.pump(world.store)
        seen += world.events(_A)
    assert world.events(_B) == [(99, 21, b"k19")]
    assert not world.streams.can_move(world.store)
    for watch in range(50):
        assert [revision for of, revision, _ in seen if of == watch] == list(range(2, 22))


def test_blocked_watches_do_not_use_up_the_turns_of_others() -> None:
    world = _World(watch_batch_revisions_max=2)
    world.write(Put(b"k"))
    for watch in range(10):
        world.watch(_A, WatchCreate(watch, b"k", start_revision=2))
    world.watch(_B, WatchCreate(1, b"k", start_revision=2))
    world.clients.results[_A] = SendResult.BUSY
    for _ in range(20):
        world.streams.pump(world.store)
    assert world.events(_B) == [(1, 2, b"k")]


def test_catch_up_cost_depends_on_watched_keys_not_on_all_writes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = _World()
    for number in range(300):
        world.write(*(Put(b"other%d" % at) for at in range(number, number + 30)))
    world.write(Put(b"dir7/k"))
    sorted_changes, events = [], []
    page, event = ChangesByKey._page, Store.unloaded_event

    def counted_page(self: ChangesByKey, first: int, last: int) -> Any:
        sorted_changes.append(last - first + 1)
        return page(self, first, last)

    def counted_event(self: Store, revision: int, place: int) -> Event:
        events.append(revision)
        return event(self, revision, place)

    monkeypatch.setattr(ChangesByKey, "_page", counted_page)
    monkeypatch.setattr(Store, "unloaded_event", counted_event)
    for watch in range(200):
        world.watch(_A, WatchCreate(watch, b"mine%d" % watch, start_revision=2))
        world.watch(_B, WatchCreate(watch, b"dir%d/" % watch, b"dir%d0" % watch, start_revision=2))
    world.pump()
    assert events == [9002]
    assert sum(sorted_changes) < 2 * 9000
    assert world.streams.lagging_count == 0


def test_watches_with_a_full_queue_are_skipped_until_it_has_room() -> None:
    world = _World(watch_window_bytes=100)
    for watch in range(50):
        world.watch(_A, WatchCreate(watch, b"k"))
    world.write(Put(b"k", b"x" * 200))
    world.write(Put(b"k", b"x"))
    assert world.streams.lagging_count == 50
    assert not world.streams.can_move(world.store)
    world.streams.credit(_A, 10**9)
    assert world.streams.can_move(world.store)


def test_a_revision_of_very_many_changes_is_looked_up_by_those_who_watch() -> None:
    world = _World()
    for first in range(0, 12_000, 1000):
        world.write(Txn(success=tuple(Put(b"k%05d" % at) for at in range(first, first + 1000))))
    world.watch(_A, WatchCreate(1, b"k00007"))
    world.watch(_A, WatchCreate(2, b"l"))
    world.watch(_B, WatchCreate(1, b"k", b"l"))
    world.write(DeleteRange(b"k", b"l"))
    world.write(Put(b"l"))
    world.pump()
    assert world.events(_A) == [(1, 14, b"k00007"), (2, 15, b"l")]
    assert [key for _, _, key in world.events(_B)] == [b"k%05d" % at for at in range(12_000)]
    world.write(Put(b"k1"))
    assert world.events(_B) == [(1, 16, b"k1")]
