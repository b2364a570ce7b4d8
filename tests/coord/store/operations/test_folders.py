"""The folders of a range, whatever is packed and however short the pages; and their cost."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import ErrorCode
from coord.protocol.frames import Budget
from coord.protocol.requests import DeleteRange, ErrorReply, FoldersReply, Put, Range, Txn, TxnReply
from coord.recipes.parts.key_counts import count_by_folder
from coord.store.operations import folders
from coord.testing.local import LocalCluster, in_loop
from tests.coord.store.mvcc.test_packer import ended

TAILS = st.lists(st.sampled_from([b"/", b"a", b".", b"0", b"\0", b"\xff"]), max_size=5).map(
    b"".join
)


@given(tails=st.sets(TAILS), depth=st.integers(1, 3), start=TAILS, page=st.integers(1, 4))
def test_the_counts_are_those_of_the_keys(tails, depth, start, page):
    def folder(tail):
        slashes = [at for at, byte in enumerate(tail) if byte == ord("/")]
        return b"p/" + (tail[: slashes[depth - 1] + 1] if len(slashes) >= depth else tail)

    @in_loop
    async def compare():
        client = LocalCluster().client()
        for key in (b"p", b"p0", *(b"p/" + tail for tail in tails)):
            await client.put(key, "")
        found = await count_by_folder(client, b"p/", depth, start=b"p/" + start)
        wanted = Counter(folder(tail) for tail in sorted(tails) if tail >= start)
        assert list(found.items()) == list(wanted.items())

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(folders, "PAGE_FOLDERS", page)
        compare()


def test_packed_keys_count_too():
    feed = ended(640)
    feed.many(DeleteRange(b"done/00100"), Put(b"done/x", b""), Put(b"done0/x", b""))
    assert feed.store.packed_count > 500
    page = feed.store.read(Range(b"done", b"donf", folder_depth=1))
    assert isinstance(page, FoldersReply)
    assert (page.folders, page.counts, page.next_key) == ((b"done/", b"done0/"), (640, 1), b"")


READ = Range(b"p/", b"p0", folder_depth=2)


def with_folders(count):
    cluster = LocalCluster()
    cluster.write(Txn(success=tuple(Put(b"p/%d/k" % number, b"") for number in range(count))))
    return cluster


@pytest.mark.parametrize("count", [60, 600])
def test_many_reads_in_one_transaction_pause_and_are_refused_at_the_budget(count):
    store, pauses = with_folders(count).store, []
    before = store.meter.work
    reply = store.read(Txn(success=(READ,) * 1024), Budget(), lambda: pauses.append(1))
    assert isinstance(reply, ErrorReply)
    assert reply.code == ErrorCode.TOO_MANY_OPS
    assert store.meter.work - before < 1.1 * Budget().scan_keys
    assert len(pauses) > 50
    assert isinstance(store.read(Txn(success=(READ,) * 50), Budget()), TxnReply)


def test_an_entry_reads_no_folders_so_that_their_charge_is_no_part_of_the_log():
    cluster = with_folders(3)
    plain = Range(b"p/", b"p0")
    assert cluster.write(Txn(success=(READ,))) == cluster.write(Txn(success=(plain,)))
