"""The size of a range, whatever is packed and however short the pages are."""

import pytest

from coord.protocol.frames import Budget
from coord.protocol.requests import (
    DeleteRange,
    ErrorReply,
    Put,
    Range,
    RangeReply,
    SizeReply,
    Txn,
    TxnReply,
)
from coord.store.operations import range_size
from coord.store.sizes import kvs_bytes
from tests.coord.store.mvcc.test_packer import ended


@pytest.mark.parametrize("page_keys", [1, 3, 300, 8192])
def test_the_pages_add_up(monkeypatch: pytest.MonkeyPatch, page_keys: int) -> None:
    monkeypatch.setattr(range_size, "PAGE_KEYS", page_keys)
    feed = ended(640)
    puts = (Put(b"done/%05d" % number, bytes(5_000)) for number in range(0, 300, 37))
    feed.many(DeleteRange(b"done/00100"), *puts)
    assert feed.store.packed_count > 500
    low, high, size_bytes = b"done/00010", b"done/00600", 0
    whole = feed.store.read(Range(low, high))
    assert isinstance(whole, RangeReply)
    while low:
        page = feed.store.read(Range(low, high, size=True))
        assert isinstance(page, SizeReply)
        low, size_bytes = page.next_key, size_bytes + page.size_bytes
    assert 0 <= kvs_bytes(whole.kvs) - size_bytes < whole.count


def test_the_charge_counts_keys_and_not_packed_blocks() -> None:
    store, size = ended(1280).store, Range(b"done/", b"done0", size=True)
    assert store.packed_count > 1100
    assert isinstance(store.read(Txn((), (size, size)), Budget(scan_keys=1280)), ErrorReply)
    assert isinstance(store.read(Txn((), (size, size)), Budget(scan_keys=1281)), TxnReply)
