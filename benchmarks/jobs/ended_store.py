"""Builds the store of a cluster that has run 100 jobs a second for a long time.

Running ten million jobs would take a day. Instead, the packed blocks repeat the values and the
revisions of real varied jobs, under new keys and leases. Each block is compressed on its own, so it
is as large as one of different jobs. The newest jobs go through the store: they are its history.
"""

import zlib
from collections import Counter
from collections.abc import Iterator
from itertools import cycle

import msgspec
from msgspec.structs import replace

from benchmarks.support.real_jobs import DONE
from coord.protocol import limits
from coord.protocol.model import KeyValue
from coord.protocol.requests import Claim, Compact, DeleteRange, LeaseGrant, Put, Txn
from coord.recipes.parts.expiry import KEYS_MAX as LEASE_KEYS
from coord.store.mvcc.leases import LeaseState
from coord.store.packed.block import KEYS_MAX, LEASE, PackedBlock, key_hash, pack_block
from coord.store.snapshots.blocks import (
    PACKED_MAGIC,
    Block,
    Head,
    KeyRows,
    LeaseRows,
    PackedLeases,
    PackedRows,
    UndoRows,
)
from coord.store.snapshots.blockstream import BlockWriter
from coord.store.state_machine import Store
from simulation.cluster.harness.feed import Feed, load

WORKERS = 4  # each has its own leases, so a block has keys of so many
JOB_MS = 10
FIRST_END_MS = 70_000
HISTORY_JOBS = limits.HISTORY_REVISIONS // 3
_READY, _HELD = DONE.replace(b"done/", b"ready/"), DONE.replace(b"done/", b"held/w/")


def item_of(number: int) -> bytes:
    """Return the name of a job within its queue."""
    return b"5%016x0000" % (3 * number + 2)


def lease_of(number: int) -> int:
    """Return the lease under which a job's ending is kept."""
    return 1 + number // (WORKERS * LEASE_KEYS) * WORKERS + number % WORKERS


def ended_store(jobs: int, samples: list[KeyValue]) -> Store:
    """Return a store with so many ended jobs, of which the oldest are about to be deleted."""
    older = jobs - min(HISTORY_JOBS, jobs // 2)
    writer = BlockWriter(magic=PACKED_MAGIC)
    chunks = [writer.encode(block) for block in _blocks(jobs, older, samples)]
    feed = Feed(load(b"".join([*chunks, writer.encode(writer.end())])))
    session = feed.do(LeaseGrant(JOB_MS)).lease
    for number, sample in zip(range(older, jobs), cycle(samples)):
        item = item_of(number)
        ending = Put(DONE + item, sample.value, lease_of(number))
        feed.many(
            Put(_READY + item, sample.value[: len(sample.value) // 2]),
            Claim(_READY, _HELD, session),
            Txn(success=(DeleteRange(_HELD + item), ending)),
        )
    feed.many(DeleteRange(b"begun"), Compact(3 * older + 3))
    return feed.store


def _blocks(jobs: int, older: int, samples: list[KeyValue]) -> Iterator[Block]:
    packed = max(older - max(limits.UNPACKED_KEYS - (jobs - older), 0), 0) // KEYS_MAX * KEYS_MAX
    revision = 3 * older + 2
    yield Head(revision, revision, 0, 1, ())
    leases = range(1, lease_of(jobs) + WORKERS)
    ends_ms = [FIRST_END_MS + (lease - 1) * LEASE_KEYS * JOB_MS for lease in leases]
    yield LeaseRows([LeaseState(lease, ms, ms) for lease, ms in zip(leases, ends_ms, strict=True)])
    rows = [
        KeyValue(b"", kv.value, 3 * n + 2, 3 * n + 2, 1) for n, kv in enumerate(samples[:packed])
    ]
    ends = range(KEYS_MAX, len(rows) + 1, KEYS_MAX)
    models = cycle([pack_block(rows[end - KEYS_MAX : end]) for end in ends])
    for first in range(0, packed, 100 * KEYS_MAX):
        starts = range(first, min(first + 100 * KEYS_MAX, packed), KEYS_MAX)
        yield PackedRows([_renamed(next(models), start) for start in starts])
    counts: Counter[int] = Counter()
    for start in range(0, packed, KEYS_MAX):
        counts.update({lease_of(start + worker): KEYS_MAX // WORKERS for worker in range(WORKERS)})
    yield PackedLeases(list(counts.items()))
    unpacked = [
        KeyValue(DONE + item_of(n), kv.value, 3 * n + 2, 3 * n + 2, 1, lease_of(n))
        for n, kv in zip(range(packed, older), cycle(samples))
    ]  # fmt: skip
    yield KeyRows([KeyValue(b"begun", b"", revision, revision, 1), *unpacked])
    yield UndoRows([b"begun"])


def _renamed(model: PackedBlock, start: int) -> PackedBlock:
    keys = [DONE + item_of(number) for number in range(start, start + KEYS_MAX)]
    leases = [lease_of(start + worker) for worker in range(WORKERS)]
    return replace(
        model,
        first=keys[0],
        last=keys[-1],
        key_bytes=model.key_bytes + len(keys[0]),
        leases=b"".join(map(LEASE.pack, leases)),
        key_hashes=b"".join(map(key_hash, keys)),
        names=zlib.compress(msgspec.msgpack.encode((keys, leases * (KEYS_MAX // WORKERS)))),
    )
