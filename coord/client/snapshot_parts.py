"""Fetches a whole snapshot from a cluster."""

import itertools
from collections.abc import Iterator

from coord.client.blocking import Client
from coord.protocol.requests import SnapshotPartReply


def snapshot_parts(client: Client) -> Iterator[SnapshotPartReply]:
    """Yield the parts of a snapshot, all from one node."""
    here = client.status()
    address = next(member.client for member in here.members if member.node == here.node)
    number = 0
    for count in itertools.count():
        part = client.snapshot_part(number, count, address or None)
        yield part
        if part.last:
            return
        number = part.snapshot
