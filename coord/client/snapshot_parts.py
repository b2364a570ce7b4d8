"""Fetches a whole snapshot from a cluster, at the pace of its reader."""

import itertools
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress

from coord.client.blocking import Client
from coord.errors import CoordError
from coord.protocol.limits import SNAPSHOT_FETCH_IDLE_MS
from coord.protocol.requests import SnapshotPartReply

_KEEP_ALIVE_S = SNAPSHOT_FETCH_IDLE_MS / 3 / 1000


def snapshot_parts(client: Client) -> Generator[SnapshotPartReply]:
    """Yield the parts of a snapshot, all from one node.

    The node keeps the snapshot however long the caller takes for a part, so close the generator
    if you stop early.
    """
    here = client.status()
    address = next(member.client for member in here.members if member.node == here.node) or None
    part = client.snapshot_part(0, 0, address)
    count = 0
    with kept_alive(lambda: client.snapshot_part(part.snapshot, count, address)):
        for following in itertools.count(1):
            yield part
            if part.last:
                return
            part = client.snapshot_part(part.snapshot, following, address)
            count = following


@contextmanager
def kept_alive(request: Callable[[], object]) -> Iterator[None]:
    """Repeat a request in a thread during the block, so that a node sees its sender as active."""
    has_ended = threading.Event()

    def repeat() -> None:
        while not has_ended.wait(_KEEP_ALIVE_S):
            with suppress(CoordError):  # a lasting error also fails the block's next request
                request()

    threading.Thread(target=repeat, name="coord snapshot keep-alive", daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
