"""All connections of a port share the memory for unsent messages."""

from typing import Any

from coord.transport.send_buffers import SendBuffers


class Queued:
    """A connection with one message."""

    queued_bytes, sent_bytes, unsent = 100, 0, 1


def test_full_send_buffers_reject_answers_and_report_stalled_readers() -> None:
    buffers = SendBuffers()
    buffers.bytes_max = 150
    connections: list[Any] = [Queued(), Queued(), Queued()]
    slow, stuck, late = connections
    assert [buffers.admit(each, 100, 0) for each in connections] == [True, True, False]
    assert buffers.stalled(0) == []
    slow.sent_bytes = 10
    assert not buffers.admit(late, 100, 6000)
    assert buffers.stalled(6000) == [stuck]
    buffers.discard(stuck)
    assert buffers.admit(late, 100, 6000)
