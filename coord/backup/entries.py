"""The content of a log, the hashes that tie logs into one history, and their merge. No I/O.

A backup consists of immutable objects. A *log* is an object with consecutive Raft entries, and its
name has their indexes, `first` to `last`. Logs may overlap. They belong to one *history* if they
have the same entry at each index. Each log also has a `Link` to an earlier entry, so that logs can
be compared even if they do not overlap.
"""

import hashlib
from collections.abc import Mapping, Sequence

import attrs
import msgspec

from coord.backup.catalog import ObjectName
from coord.errors import Corruption


class Link(msgspec.Struct, frozen=True, array_like=True):
    """The index and hash of an entry that is not empty.

    Such an entry contains the cluster time, so a different history has a different hash there.
    """

    index: int
    digest: bytes


def entry_hash(payload: bytes) -> bytes:
    """Return the `digest` of a Link."""
    return hashlib.sha256(payload).digest()[:16]


def last_link(payloads: Sequence[bytes], first: int) -> Link | None:
    """Return the link to the last of some entries that is not empty; `first` is their index."""
    at = next((at for at in reversed(range(len(payloads))) if payloads[at]), None)
    return None if at is None else Link(first + at, entry_hash(payloads[at]))


class Entries(msgspec.Struct, frozen=True, array_like=True):
    """The content of an object: one payload per entry, and the last entry's term; as msgpack."""

    last_term: int
    payloads: tuple[bytes, ...] = ()
    link: Link | None = None
    """The entry before these, or the last one in a snapshot. Backups of 0.4.0 have none."""


class Chain:
    """Checks that objects, in the order of their first entries, are of one history."""

    def __init__(self, start: Link | None = None) -> None:
        self._hashes = {start.index: start.digest} if start else {}

    def add(self, log: ObjectName, entries: Entries) -> None:
        """Raise Corruption if an entry, or the one before them, differs in another object."""
        numbered = enumerate(entries.payloads, log.first)
        own = {index: entry_hash(payload) for index, payload in numbered if payload}
        if entries.link:
            own[entries.link.index] = entries.link.digest
        for index, digest in own.items():
            if self._hashes.setdefault(index, digest) != digest:
                raise Corruption(f"{log} belongs to a different history: its entry {index} differs")
        # The following objects begin no earlier, so forget older hashes to bound the memory.
        oldest = min(own, default=0)
        self._hashes = {index: digest for index, digest in self._hashes.items() if index >= oldest}


def merge_logs(run: Mapping[ObjectName, Entries]) -> tuple[ObjectName, Entries]:
    """Merge a run of logs into one log, and return its name and content.

    The logs must be sorted by their first index, and have no gap; see `catalog.runs_of`.

    Raises:
        Corruption: they are not of one history.
    """
    start = next(iter(run))
    end = max(run, key=lambda log: log.reach)  # the log that extends furthest
    chain = Chain()
    payloads = list[bytes]()
    for log, entries in run.items():
        chain.add(log, entries)
        offset = log.first - start.first
        entry_count = log.last + 1 - log.first
        # Append the entries that are new, and check that the overlapping ones are the same.
        payloads += entries.payloads[len(payloads) - offset :]
        if tuple(payloads[offset : offset + entry_count]) != entries.payloads:
            raise Corruption(f"{log} belongs to a different history than the logs before it")
    name = attrs.evolve(end, first=start.first, size_bytes=sum(map(len, payloads)))
    return name, Entries(run[end].last_term, tuple(payloads), run[start].link)
