"""A slow fetch does not keep a store from packing, and its scratch file cannot falsify it."""

import pytest

from coord.errors import Refused
from coord.protocol.limits import DISK_RESERVE_BYTES
from coord.protocol.requests import Compact, Put
from coord.wal.scratch_file import ScratchFile
from tests.coord.backup.one_node import Cluster
from tests.coord.store.on_disk import pack_all


def start_fetch(scratch):
    cluster = Cluster()
    cluster.lone.node.fetches.use(lambda: scratch, cluster.report)
    cluster.write(*[Put(b"%d" % number, b"old") for number in range(600)])
    return cluster, cluster.snapshot_part(0, 0, None)


def finish_fetch(cluster, first):
    replies = [first]
    while not replies[-1].last:
        replies.append(cluster.snapshot_part(first.snapshot, len(replies), None))
    return b"".join(reply.chunk for reply in replies)


@pytest.mark.parametrize(("free_bytes_min", "packs"), [(0, True), (2**60, False)])
def test_keys_are_packed_during_a_fetch_unless_the_disk_is_full(tmp_path, free_bytes_min, packs):
    cluster, first = start_fetch(ScratchFile(tmp_path, free_bytes_min))
    cluster.put(b"599", b"new")
    cluster.write(Compact(cluster.store.revision))
    pack_all(cluster.store)
    assert (cluster.store.packed_count > 500) == packs
    assert cluster.events == ([] if packs else ["backup holds data in memory"])
    assert not list(tmp_path.iterdir())
    assert finish_fetch(cluster, first).count(b"old") == 600


def test_a_damaged_scratch_file_ends_only_the_fetch(tmp_path):
    scratch = ScratchFile(tmp_path, 0)
    cluster, first = start_fetch(scratch)
    scratch._open().write(20, [b"damage"])
    with pytest.raises(Refused, match="is damaged"):
        finish_fetch(cluster, first)
    assert cluster.get(b"1").kvs


def check_disk(cluster, free_bytes):
    cluster.lone.storage.free = free_bytes
    cluster.lone.pass_ms(1_100)
    return cluster.status()


def test_a_scratch_file_counts_as_free_space(tmp_path):
    scratch = ScratchFile(tmp_path, 0)
    cluster, first = start_fetch(scratch)
    scratch.size_bytes += 5 * DISK_RESERVE_BYTES
    free_bytes = 3 * DISK_RESERVE_BYTES // 2
    status = check_disk(cluster, free_bytes)
    assert status.disk_free_bytes == free_bytes + scratch.size_bytes
    assert status.machine.troubles == ()
    assert finish_fetch(cluster, first).count(b"old") == 600
    assert scratch.size_bytes == 0


def test_a_scratch_file_is_given_up_before_writes_are_refused(tmp_path):
    scratch = ScratchFile(tmp_path, 0)
    cluster, first = start_fetch(scratch)
    scratch.size_bytes += 5 * DISK_RESERVE_BYTES
    cluster.lone.storage.free = DISK_RESERVE_BYTES // 2
    while scratch.size_bytes:
        assert cluster.lone.clock.now_ms() < 10_000
        cluster.lone.pass_ms(10)
    assert cluster.put(b"new", b"value")
    assert cluster.events == ["snapshot for a client ended"]
    with pytest.raises(Refused, match="no snapshot"):
        finish_fetch(cluster, first)
