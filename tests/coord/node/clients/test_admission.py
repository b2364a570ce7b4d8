"""Bulk writes take turns at the leader, and others do not wait for all of them."""

from coord.errors import ErrorCode
from coord.node.clients.admission import Admission
from coord.node.clients.writes import OWN, WriteBatch
from coord.protocol.codec import client_frames
from coord.protocol.frames import WriteFrame, WriteRejected, WriteReply
from coord.protocol.requests import LeaseKeepAlive, Put, Txn
from coord.raft.messages import Heartbeat
from simulation.cluster.harness.client_script import puts
from tests.coord.node.one_of_three import ROUTE, Leader

BULK = (Txn((), puts(1023)),) * 4


def _flooded() -> Leader:
    """Return a leader that has proposed two frames of writer 5, while four of 5 and 6 wait."""
    leader = Leader()
    leader.accepts = False
    for writer, first in ((5, 1), (5, 5), (5, 9), (5, 13), (6, 1), (6, 5)):
        leader.send(WriteFrame(writer, 0, first, BULK))
    return leader


def test_renewals_and_small_writes_pass_while_each_writer_keeps_its_order() -> None:
    leader = _flooded()
    leader.send(WriteFrame(5, 0, 17, (Put(b"k"),)))
    leader.send(WriteFrame(5, 0, 18, (LeaseKeepAlive(1),) * 1000))
    leader.send(WriteFrame(7, 0, 1, (Put(b"k"),)))
    leader.accepts = True
    leader.pass_ms(500)
    told = [each for each in leader.clients.take(ROUTE) if isinstance(each, WriteReply)]
    assert [(each.writer, each.first_seq) for each in told] == [
        (5, 1), (5, 5), (5, 18), (7, 1), (5, 9), (6, 1), (5, 13), (6, 5), (5, 17),
    ]  # fmt: skip


def test_deposed_leader_rejects_queued_writes() -> None:
    leader = _flooded()
    leader.hear(Heartbeat(7, 1, 2, 9, 0, 0))
    told = [each for each in leader.clients.take(ROUTE) if isinstance(each, WriteRejected)]
    assert [(each.code, each.leader) for each in told] == [(ErrorCode.NOT_LEADER, 2)] * 4


def test_write_queue_is_bounded_and_still_admits_small_writes() -> None:
    batch = WriteBatch()
    for writer in (2, 3, 4, 5):
        frame = WriteFrame(writer, 0, 1, puts(1) if writer == 5 else BULK)
        batch.add(client_frames.encode(frame), frame, OWN)
    admitted, refused = Admission(4096, 2 * len(batch.encoded[0])).admit(batch, 0)
    assert refused is not None
    assert [frame.writer for frame in admitted.frames] == [5, 2]
    assert [frame.writer for frame in refused.frames] == [4]
