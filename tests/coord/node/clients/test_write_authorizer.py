"""Permissions of writes, while a change of users is on its way."""

from coord.errors import ErrorCode
from coord.protocol.frames import HelloReply, WriteFrame, WriteRejected, WriteReply
from coord.protocol.requests import OpenWriter, Put, WriteOp
from simulation.cluster.actors.users import users_on
from tests.coord.node.one_of_three import ROUTE, Leader

WRITER = 5


def test_writes_after_the_first_users_wait_until_these_are_applied() -> None:
    leader = Leader()

    def write(seq: int, op: WriteOp) -> None:
        leader.send(WriteFrame(WRITER, seq, seq, (op,)))
        leader.settle()

    write(0, OpenWriter())
    leader.clients.take(ROUTE)
    leader.accepts = False
    write(1, users_on())
    proposed = leader.node.core.last_index
    write(2, Put(b"key"))
    assert leader.node.core.last_index == proposed
    leader.accepts = True
    leader.settle()
    done, refused = (
        each for each in leader.clients.take(ROUTE) if not isinstance(each, HelloReply)
    )
    assert isinstance(done, WriteReply)
    assert isinstance(refused, WriteRejected)
    assert refused.code == ErrorCode.LOG_IN_NEEDED
