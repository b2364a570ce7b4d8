"""Very many requests at once: they wait in the client, and renewals do not wait behind them."""

import pytest

from coord.client import ops
from coord.client.sans_io import reads, watches, writes
from coord.errors import ErrorCode, Unavailable
from coord.protocol import limits
from coord.protocol.frames import ReadReply, WatchCreate, WatchCreated, work_of
from coord.protocol.requests import LeaseKeepAlive, Put, Range, RangeReply, Txn, WriteOp
from simulation.cluster.harness.client_script import Answer, Bench, puts, writing

A, B = "tcp://a:1", "tcp://b:1"


def _flood(bench: Bench, op: WriteOp, count: int) -> list[Answer]:
    answers = [Answer() for _ in range(count)]
    for answer in answers:
        bench.core.write(op, ops.size_bytes(op), bench.now_ms + 500, answer)
    bench.core.flush(bench.now_ms)
    bench.pass_ms(50)
    return answers


@pytest.mark.parametrize(
    ("op", "count"), [(Put(b"k"), 20_000), (Put(b"k", bytes(10**6)), 30), (Txn((), puts(999)), 50)]
)
def test_a_renewal_passes_writes_that_wait(op: WriteOp, count: int) -> None:
    bench = writing(A)
    answers = _flood(bench, op, count)
    works = [work_of(frame.ops) for _, frame in bench.writes()]
    assert max(works) <= limits.FRAME_OPS_MAX
    assert sum(works) < writes.FLIGHT_OPS_MAX + limits.FRAME_OPS_MAX
    bench.core.start_renewing(7, 300, bench.now_ms, lambda: None)
    bench.pass_ms(150)
    assert [frame.ops for _, frame in bench.writes()] == [(LeaseKeepAlive(7),)]
    bench.pass_ms(400)
    assert isinstance(answers[-1].error, Unavailable)
    assert answers[-1].error.code is ErrorCode.TOO_MANY_REQUESTS


def test_reads_follow_as_answers_come_or_end_at_their_deadline() -> None:
    bench = Bench(A, timeout_ms=500)
    bench.ready(A)
    answers = bench.read(*[Range(b"k")] * 2 * reads.FLIGHT_OPS_MAX)
    sent = [frame for _, frame in bench.reads()]
    assert sum(len(frame.ops) for frame in sent) == reads.FLIGHT_OPS_MAX
    bench.receive(A, ReadReply(sent[0].request, (RangeReply(1),) * len(sent[0].ops)))
    assert len(bench.reads()) == 1
    bench.pass_ms(600)
    assert all(answer.done() for answer in answers)
    assert not bench.core.reads.is_busy


def test_watches_are_created_as_others_are_confirmed_also_after_a_lost_connection() -> None:
    bench = Bench(A, B)
    bench.ready(A, B)
    sinks = [bench.watch(WatchCreate(0, b"k")) for _ in range(3 * watches.UNCONFIRMED_MAX)]
    for _ in (A, B):
        for _ in range(3):
            sent = bench.watch_creates()
            assert len(sent) == watches.UNCONFIRMED_MAX
            for address, frame in sent:
                bench.receive(address, WatchCreated(frame.watch, 5))
        bench.unlink(sent[0][0])
    assert all(sink.created == [5, 5] for sink in sinks)
    bench.core.close()
    assert all(sink.error for sink in sinks)
