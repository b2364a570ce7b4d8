"""A snapshot from the leader is accepted only if it fits, and leaves nothing if it is given up."""

import pytest

from coord.protocol.requests import Put
from coord.raft.messages import ChunkReceived, SnapshotInstalled
from simulation.cluster.harness.feed import Feed
from tests.coord.store.on_disk import OnDisk, meta_of


@pytest.fixture
def snapshot():
    feed = Feed()
    feed.do(Put(b"key", bytes(15_000)))
    sender = OnDisk()
    assert sender.save(feed.store)
    meta = meta_of(feed.store)
    return meta, b"".join(sender.stream(meta))


def offer(receiver, meta, data):
    receiver.storage.store_chunk(ChunkReceived(meta, len(data), 0, data[:2_000], False, False))
    receiver.storage.complete()
    return receiver.storage.poll()[0]


def test_a_snapshot_that_cannot_fit_is_refused_at_its_first_chunk(snapshot):
    receiver = OnDisk()
    disk = receiver.disk
    names = disk.list()
    disk.capacity_bytes -= disk.free_bytes() - 5_000
    answer = offer(receiver, *snapshot)
    assert isinstance(answer, SnapshotInstalled)
    assert not answer.accepted
    assert disk.list() == names
    disk.capacity_bytes += answer.lacked_bytes
    assert receiver.receive(*snapshot)


def test_an_abandoned_transfer_is_removed(snapshot):
    receiver = OnDisk()
    names = receiver.disk.list()
    offer(receiver, *snapshot)
    assert receiver.storage.incoming_bytes == 2_000
    for _ in range(61):
        receiver.storage.check()
    receiver.storage.complete()
    assert receiver.storage.incoming_bytes == 0
    assert receiver.disk.list() == names
