"""Reads the state of a partitioner from the store, for the doctor and the console.

It reads every key under the prefix at one revision, as each member does when it starts.
"""

from collections import Counter

import msgspec

from coord.protocol.model import KeyValue
from coord.recipes.division import Division
from coord.recipes.mirror import read_all
from coord.recipes.partitions.keys import Failure, item_text
from coord.recipes.partitions.view import PartitionView
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore


class MemberStatus(msgspec.Struct, frozen=True):
    """A live member, and the number of items that it holds."""

    name: str
    lease: int
    held: int


class PartitionStatus(msgspec.Struct, frozen=True):
    """A partitioner at one revision. Everything is sorted by name.

    Attributes:
        members: the live members.
        holders: the name of the holder of each item that is held.
        unheld: the other items. An item is also unheld for a moment whenever it moves.
        failures: the items whose work fails or does not stop.
        revision: when this was read.
    """

    members: list[MemberStatus]
    holders: dict[str, str]
    unheld: list[str]
    failures: dict[str, Failure]
    revision: int


async def read_partition_status(client: KeyStore, prefix: bytes) -> PartitionStatus:
    """Read the members, holders and failures of the partitioner with this prefix."""
    kvs, revision = await read_all(client, prefix, prefix=True)
    view = PartitionView(prefix, 0, Division(), kvs.values())
    held = Counter(kv.lease for kv in view.claims.values())
    members = sorted((item_text(kv.value), kv.lease) for kv in view.members.values())
    return PartitionStatus(
        [MemberStatus(name, lease, held[lease]) for name, lease in members],
        {item: item_text(kv.value) for item, kv in sorted(view.claims.items())},
        sorted(view.items.keys() - view.claims.keys()),
        {item: decode_failure(kv) for item, kv in sorted(view.errors.items())},
        revision,
    )


def decode_failure(kv: KeyValue) -> Failure:
    """Return the failure in a key under errors/, with a placeholder if it is unreadable."""
    try:
        return msgspec.json.decode(kv.value, type=Failure)
    except UNREADABLE:
        return Failure("", "the record of this failure cannot be read", 0)
