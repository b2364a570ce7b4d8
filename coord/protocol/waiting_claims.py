"""The messages and the transaction of a claim that waits until one of many folders has keys.

A member holds the claim in memory only. When keys arrive, it proposes an ordinary transaction under
the client's write number. So logging, permissions and deduplication work as for any other write.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated

import msgspec
from msgspec import Meta

from coord.protocol import limits
from coord.protocol.model import KeyValue
from coord.protocol.requests import (
    Claim,
    ClaimReply,
    Compare,
    CompareResult,
    CompareTarget,
    Range,
    RangeReply,
    Txn,
    TxnReply,
)

NOTES_READ = 64  # the maximum number of notes that are read with each folder's claim
Part = Annotated[bytes, Meta(max_length=limits.KEY_BYTES_MAX // 4)]
Keys = Annotated[int, Meta(ge=0, le=limits.CLAIM_KEYS_MAX)]


class Sources(msgspec.Struct, frozen=True, array_like=True):
    """The folders to claim from, such as job queues. Each is `root`, a name and a slash.

    Attributes:
        root: ends with a slash.
        ranks: groups of name prefixes, most preferred first; b"mail/" is one folder, b"mail." many.
            A folder has the rank of its longest match, and those of one rank take turns.
        source: the subfolder whose keys are claimed, such as b"ready/". It has no subfolders.
        unless: a folder is skipped while this subfolder has a key. It has no subfolders.
        notes: a prefix. The keys that begin with PREFIX + NAME + ":" are read with each claim.
    """

    root: Part
    ranks: tuple[tuple[Part, ...], ...]
    source: Part
    unless: Part
    notes: Part

    def __post_init__(self) -> None:
        """Validate the fields; this also runs when a message is decoded."""
        prefixes = [*rank for rank in self.ranks]
        if len(prefixes) > limits.CLAIM_SOURCES_MAX or any(
            b"/" in prefix[:-1] for prefix in prefixes
        ):
            raise ValueError(f"at most {limits.CLAIM_SOURCES_MAX} names, each of one folder")
        if any(
            folder.find(b"/") + 1 != len(folder) or not folder
            for folder in (self.source, self.unless)
        ):
            raise ValueError("source and unless must each name one subfolder, with its slash")
        if not (self.root.endswith(b"/") and self.notes):
            raise ValueError("root must end with a slash, and notes must not be empty")


class Demand(msgspec.Struct, frozen=True, array_like=True):
    """How much a claimer wants now.

    Attributes:
        room: how many keys; 0 for none.
        ranks: use only this many of the first ranks; 0 for all.
        bounds: special limits. Each has a folder's name with its slash, how many of its keys fit
            into any share of `room`, and the maximum to claim from it.
    """

    room: Keys = 0
    ranks: Annotated[int, Meta(ge=0, le=limits.CLAIM_SOURCES_MAX)] = 0
    bounds: Annotated[
        tuple[tuple[Part, Keys, Keys], ...], Meta(max_length=limits.CLAIM_SOURCES_MAX)
    ] = ()


class Taken(msgspec.Struct, frozen=True):
    """What a claim got from one folder, the notes about that, and how many keys it left there."""

    kvs: tuple[KeyValue, ...]
    notes: tuple[KeyValue, ...]
    left: int


def claim_txn(
    sources: Sources, target: bytes, lease: int, shares: Iterable[tuple[bytes, int]]
) -> Txn:
    """Return a transaction that claims each (folder, count) into the subfolder `target`."""
    steps = []
    for folder, count in shares:
        source = folder + sources.source
        unless = folder + sources.unless
        notes = sources.notes + folder[len(sources.root) : -1]
        is_open = Compare(unless, CompareTarget.CREATE, CompareResult.EQUAL, 0, end_of(unless))
        read_notes = Range(notes + b":", notes + b";", NOTES_READ)
        count_rest = Range(source, end_of(source), count_only=True)
        steps.append(
            Txn((is_open,), (read_notes, Claim(source, folder + target, lease, count), count_rest))
        )
    return Txn((), tuple(steps))


def results_by_folder(reply: TxnReply) -> Iterator[Taken]:
    """Yield the result of `claim_txn` for each folder that was open."""
    for step in reply.replies:
        assert isinstance(step, TxnReply)
        if step.succeeded:
            notes, claim, rest = step.replies
            assert isinstance(notes, RangeReply)
            assert isinstance(claim, ClaimReply)
            assert isinstance(rest, RangeReply)
            yield Taken(claim.kvs, notes.kvs, rest.count)


def end_of(folder: bytes) -> bytes:
    """Return the first key after a folder, which ends with a slash."""
    return folder[:-1] + b"0"  # "0" is the byte after "/"
