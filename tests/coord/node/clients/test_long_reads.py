"""Reads that a member answers between its other work."""

from coord.protocol.frames import ReadFrame, ReadReply, WriteFrame
from coord.protocol.requests import Put, Range, RangeReply
from coord.store.dedup import INTERNAL_WRITER
from coord.store.mvcc.packer import PackingSettings
from tests.coord.node.one_of_three import ROUTE, Leader


def test_one_key_at_an_archived_revision_is_searched_in_parts():
    packing = PackingSettings(hot_history_bytes=0)
    leader = Leader(packing=packing, snapshot_log_bytes=10_000)
    others = tuple(Put(b"k%04d" % number) for number in range(2_000))
    for ops in ((Put(b"key", b"old"),), *[others] * 5, (Put(b"key", b"new"), *others)):
        leader.node.parts.writes.take_internal(WriteFrame(INTERNAL_WRITER, 0, 1, ops))
        leader.pass_ms(1_100)
    store = leader.node.store
    assert store.has_evicted_history
    before = store.meter.work
    leader.send(ReadFrame(1, True, (Range(b"key", revision=5),)))
    assert 0 < store.meter.work - before < 4_000
    leader.pass_ms(500)
    answer = leader.clients.take(ROUTE)[-1]
    assert isinstance(answer, ReadReply)
    (reply,) = answer.replies
    assert isinstance(reply, RangeReply)
    assert [kv.value for kv in reply.kvs] == [b"old"]
