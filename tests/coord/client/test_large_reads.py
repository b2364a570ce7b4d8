"""Reads that are too large for one answer."""

import pytest

from coord import ops
from coord.client import large_reads
from coord.client.large_reads import read, request_range
from coord.client.sans_io.answers import error_of
from coord.errors import Refused
from coord.protocol import limits
from coord.protocol.frames import WriteFrame
from coord.protocol.requests import (
    Compact,
    ErrorReply,
    Range,
    RangeReply,
    SortOrder,
    SortTarget,
    WriteOp,
)
from simulation.cluster.harness.instant_node import InstantNode

VALUE_BYTES = 100


class Cluster:
    """A store that is asked as members are."""

    def __init__(self) -> None:
        self.node = InstantNode(lambda: 0.0)
        self.asked = 0
        self.compact_at = 0
        keys = [b"k%03d" % (7 * at % 300) for at in range(299)]
        self.apply(
            *(ops.put(key, b"%d" % (at % 9) + bytes(VALUE_BYTES)) for at, key in enumerate(keys))
        )
        self.apply(ops.put(b"k299" + b"\xff" * (limits.KEY_BYTES_MAX - 4)), ops.put("k3"))

    def apply(self, *writes: WriteOp) -> None:
        self.node.apply(WriteFrame(1, 0, 1, writes))

    def ask(self, op: Range) -> RangeReply:
        self.asked += 1
        if self.asked == self.compact_at:
            self.apply(ops.put("k299a"))
            self.apply(Compact(self.node.store.revision))
        reply = self.node.store.read(op)
        if isinstance(reply, ErrorReply):
            raise error_of(reply.code, reply.detail)
        assert isinstance(reply, RangeReply)
        return reply


@pytest.fixture
def small_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RANGE_LIMIT_MAX", 60)
    monkeypatch.setattr(large_reads, "PAGE_KEYS", 50)


@pytest.mark.parametrize("keys_only", [True, False])
@pytest.mark.parametrize("limit", [0, 120])
@pytest.mark.parametrize("target", list(SortTarget))
@pytest.mark.parametrize("order", list(SortOrder))
def test_pages_together_are_the_answer_that_is_too_large(
    order: SortOrder,
    target: SortTarget,
    limit: int,
    keys_only: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = Cluster()
    wanted = ops.get(
        "k", prefix=True, limit=limit, sort_order=order, sort_target=target, keys_only=keys_only
    )
    expected = cluster.ask(wanted)
    monkeypatch.setattr(limits, "RANGE_LIMIT_MAX", 60)
    monkeypatch.setattr(large_reads, "PAGE_KEYS", 50)
    with pytest.raises(Refused):
        cluster.ask(wanted)
    assert read(cluster.ask, request_range(wanted)) == expected


def test_pages_shrink_until_their_values_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    expected = cluster.ask(ops.get("", prefix=True))
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 60 * VALUE_BYTES)
    assert read(cluster.ask, request_range(ops.get("", prefix=True))) == expected


@pytest.mark.usefixtures("small_answers")
def test_all_pages_are_of_one_revision_though_compaction_overtakes_them() -> None:
    cluster = Cluster()
    cluster.compact_at = 4
    found = read(cluster.ask, request_range(ops.get("", prefix=True)))
    assert found.revision == cluster.node.store.revision
    assert len(found.kvs) == found.count == 302


@pytest.mark.usefixtures("small_answers")
def test_a_revision_that_was_asked_for_and_is_gone_is_refused() -> None:
    cluster = Cluster()
    revision = cluster.node.store.revision
    cluster.compact_at = 4
    with pytest.raises(Refused, match="compacted"):
        read(cluster.ask, request_range(ops.get("", prefix=True, revision=revision)))
