"""Reads the folders under a prefix with the number of their keys, without reading the keys."""

from coord.client import ops
from coord.protocol.folders import folder_of
from coord.protocol.requests import FoldersReply, Range, RangeReply
from coord.recipes.parts.interfaces import KeyStore


async def count_by_folder(
    client: KeyStore, prefix: bytes, depth: int = 1, *, start: bytes = b"", end: bytes = b""
) -> dict[bytes, int]:
    """Return the number of keys in each folder, in order. Pages may be of different revisions.

    Args:
        client: connection to the store.
        prefix: where the folders are; it is part of their names.
        depth: how many more slashes than the prefix a folder has. A key with fewer stands for
            itself.
        start, end: only keys of this range count; default: all under the prefix.
    """
    start, end = start or prefix, end or ops.prefix_end(prefix)
    depth += prefix.count(b"/")
    counts: dict[bytes, int] = {}
    while start and start < end:
        read = Range(start, end, limit=1, keys_only=True, folder_depth=depth)
        (page,) = (await client.txn(success=[read])).replies
        if isinstance(page, FoldersReply):
            counts.update(zip(page.folders, page.counts, strict=True))
            start = page.next_key
            continue
        assert isinstance(page, RangeReply)  # a member of 0.4.0 answers with the first key
        if not page.kvs:
            break
        folder, after = folder_of(page.kvs[0].key, depth)
        counts[folder] = (await client.get(start, range_end=min(after, end), count_only=True)).count
        start = after
    return counts
