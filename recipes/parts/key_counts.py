"""Reads the folders under a prefix with the number of their keys, without reading the keys."""

from coord.client import ops
from coord.protocol.requests import FoldersReply, Range
from coord.recipes.parts.interfaces import KeyStore


async def count_by_folder(
    client: KeyStore,
    prefix: bytes,
    depth: int = 1,
    *,
    start: bytes = b"",
    end: bytes = b"",
    enough: int | None = None,
) -> dict[bytes, int]:
    """Return the number of keys in each folder, in order. Pages may be of different revisions.

    Args:
        client: connection to the store.
        prefix: where the folders are; it is part of their names.
        depth: how many more slashes than the prefix a folder has. A key with fewer stands for
            itself.
        start, end: only keys of this range count; default: all under the prefix.
        enough: read no further page once there are this many folders.
    """
    start = start or prefix
    end = end or ops.prefix_end(prefix)
    depth += prefix.count(b"/")
    counts: dict[bytes, int] = {}
    while start and start < end and (enough is None or len(counts) < enough):
        read = Range(start, end, folder_depth=depth)
        (page,) = (await client.txn(success=[read])).replies
        assert isinstance(page, FoldersReply)
        counts.update(zip(page.folders, page.counts, strict=True))
        start = page.next_key
    return counts
