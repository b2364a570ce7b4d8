"""The folders of a range, whatever is packed, however short the pages, and from an old member."""

from collections import Counter

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.protocol.requests import DeleteRange, FoldersReply, Put, Range
from coord.recipes.parts.key_counts import count_by_folder
from coord.store import folders
from coord.testing.local import LocalClient, LocalCluster, in_loop
from tests.coord.store.test_packer import ended

TAILS = st.lists(st.sampled_from([b"/", b"a", b".", b"0", b"\0", b"\xff"]), max_size=5).map(
    b"".join
)


class OfOldMember(LocalClient):
    async def txn(self, compare=(), success=(), failure=(), **options):
        known = [msgspec.structs.replace(each, folder_depth=0) for each in success]
        return await super().txn(compare, known, failure, **options)


@pytest.mark.parametrize("kind", [LocalClient, OfOldMember])
@given(tails=st.sets(TAILS), depth=st.integers(1, 3), start=TAILS, page=st.integers(1, 4))
def test_the_counts_are_those_of_the_keys(kind, tails, depth, start, page):
    def folder(tail):
        slashes = [at for at, byte in enumerate(tail) if byte == ord("/")]
        return b"p/" + (tail[: slashes[depth - 1] + 1] if len(slashes) >= depth else tail)

    @in_loop
    async def compare():
        client = kind(LocalCluster())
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
