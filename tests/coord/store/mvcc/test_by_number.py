"""The first or last few keys by revision cost a few keys, wherever they are and how many others."""

from typing import Any

import pytest

from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    Compact,
    DeleteRange,
    Put,
    Range,
    RangeReply,
    SortOrder,
    SortTarget,
    Txn,
)
from coord.store.mvcc import by_number
from coord.store.mvcc.history import History
from coord.store.mvcc.keyspace import Keyspace
from coord.store.mvcc.leases import Leases
from coord.store.state import State
from coord.store.state_machine import Store
from simulation.cluster.harness.feed import Feed

NEWEST = Range(b"k/", b"k0", limit=10, sort_order=SortOrder.DESCEND, sort_target=SortTarget.CREATE)
OLDEST = Range(b"k/", b"k0", limit=10, sort_order=SortOrder.ASCEND, sort_target=SortTarget.MOD)


class Counted(dict[bytes, KeyValue]):
    """Keys that count how often one of them is looked up."""

    looked_up = 0

    def get(self, key: bytes, default: Any = None) -> Any:
        self.looked_up += 1
        return super().get(key, default)

    def __getitem__(self, key: bytes) -> KeyValue:
        self.looked_up += 1
        return super().__getitem__(key)


def filled(count: int) -> tuple[Feed, Counted]:
    latest = Counted()
    feed = Feed(Store(State(Keyspace(History(), Leases(), latest))))
    for first in range(0, count, 500):
        feed.do(Txn((), tuple(Put(b"k/%06d" % at) for at in range(first, first + 500))))
    latest.looked_up = 0
    return feed, latest


def read(feed: Feed, op: Range) -> list[bytes]:
    reply = feed.store.read(op)
    assert isinstance(reply, RangeReply)
    assert len(reply.kvs) == op.limit
    return [kv.key for kv in reply.kvs]


def make_orders(feed: Feed) -> None:
    orders = feed.store._space.orders._orders.values()
    while not all(order.is_complete for order in orders):
        feed.store.tidy(1000)


@pytest.mark.parametrize("count", [5_000, 50_000])
def test_the_newest_ten_of_a_prefix_are_found_at_once(count: int) -> None:
    feed, latest = filled(count)
    assert read(feed, NEWEST) == [b"k/%06d" % (count - 500 + at) for at in range(10)]
    assert latest.looked_up <= 1020


@pytest.mark.parametrize("count", [5_000, 50_000])
def test_reading_the_oldest_ten_stays_cheap_during_writes_once_indexed(count: int) -> None:
    feed, latest = filled(count)
    read(feed, OLDEST)
    make_orders(feed)
    latest.looked_up = 0
    for at in range(100):
        feed.many(Put(b"k/%06d" % at), Put(b"other/%d" % at), DeleteRange(b"k/%06d" % (at + 1000)))
        assert read(feed, OLDEST)[0] == b"k/%06d" % (at + 1)
    assert latest.looked_up <= 100 * 20


@pytest.mark.parametrize("order", [SortOrder.NONE, SortOrder.DESCEND])
def test_pages_of_values_that_begin_alike_cost_what_they_hold(order: SortOrder) -> None:
    feed, latest = filled(50_000)
    few = [b"k/%06d" % at for at in range(0, 50_000, 5_000)]
    feed.many(*(Put(key, b"few, %d" % at) for at, key in enumerate(few)))
    feed.many(Put(b"k/000001", b"many"), Put(b"l", b"few"))
    low, high, found = b"k/", b"k0", list[bytes]()

    def page() -> RangeReply:
        op = Range(low, high, limit=3, sort_order=order, value_prefix=b"few")
        reply = feed.store.read(op)
        assert isinstance(reply, RangeReply)
        return reply

    page()
    make_orders(feed)
    latest.looked_up = 0
    more = True
    while more:
        reply = page()
        found += [kv.key for kv in reply.kvs]
        more = reply.more
        low, high = (low, found[-1]) if order else (found[-1] + b"\0", high)
    assert found == (few[::-1] if order else few)
    assert latest.looked_up <= 40
    assert len(feed.store._space.orders._orders) == 1


def test_unused_sort_order_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(by_number, "_IDLE_CHANGES", 100)
    feed, _ = filled(2_000)
    read(feed, OLDEST)
    make_orders(feed)
    orders = feed.store._space.orders._orders
    assert len(orders) == 1
    feed.many(*[Put(b"other")] * 2_100)
    feed.store.tidy(1000)
    assert not orders


def test_sort_order_is_rebuilt_after_its_history_is_compacted() -> None:
    feed, _ = filled(2_000)
    read(feed, OLDEST)
    make_orders(feed)
    feed.many(DeleteRange(b"k/000000"), Put(b"other"), Compact(feed.store.revision + 2))
    assert read(feed, OLDEST)[0] == b"k/000001"
