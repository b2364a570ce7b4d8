"""A ForEach does what its expansion does, under the same rules."""

import json
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest

from coord.auth.permission_set import PermissionSet
from coord.auth.records import Access, Permission
from coord.auth.rules import missing
from coord.errors import ErrorCode
from coord.node.clients.growth import GrowthFilter
from coord.node.memory_plan import AlarmLevel
from coord.node.refusals import explain_write
from coord.protocol import limits
from coord.protocol.codec import client_frames, decode_batch, encode_batch
from coord.protocol.expansion import expand_all, expansion_bytes, rows_done, sequenced_keys
from coord.protocol.frames import Budget
from coord.protocol.requests import Column, ForEach, LeaseGrantReply, Range, Txn, TxnReply
from coord.store.mvcc import keyspace, leases
from coord.store.operations.checks import check_write
from simulation.cluster.checks.reference_store import DumbStore
from simulation.cluster.harness.feed import Feed
from simulation.cluster.harness.lone_node import LoneNode
from simulation.cluster.harness.store_ops import Draws

GOLDEN = Path(__file__).parents[3] / "golden"
PERMISSIONS = PermissionSet(
    [Permission(Access.READWRITE, b"a", b"r"), Permission(Access.WRITE, b"r", b"s", b"r/1*")]
)
encode = msgspec.msgpack.encode


def meaning(op: Any, reply: Any) -> Any:
    """Return what a caller can learn from the reply to an operation, or to its expansion."""
    if type(op) is ForEach:
        return reply.revision, list((rows_done if op.items else sequenced_keys)(op, reply))
    if type(reply) is TxnReply:
        branch = op.success if reply.succeeded else op.failure
        return reply.revision, list(map(meaning, branch, reply.replies, strict=False))
    return reply


def verdicts(feed: Feed, op: Any) -> list[object]:
    alarms = (GrowthFilter(feed.store, each).allows(op, False) for each in AlarmLevel)
    return [check_write(op), missing(PERMISSIONS, op, feed.store.lease_keys), *alarms]


@pytest.mark.parametrize("seed", range(12))
def test_for_each_equals_its_expansion(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 2:
        monkeypatch.setattr(limits, "LEASE_KEYS_MAX", 7)
        monkeypatch.setattr(leases, "SORTED_KEYS", 3)
        monkeypatch.setattr(keyspace, "RUN_KEYS", 2)
        monkeypatch.setattr(keyspace, "RUN_STEP_KEYS", 0)
    random, twin = Random(seed), DumbStore()
    draws, short, long = Draws(random, twin), Feed(budget=Budget()), Feed(budget=Budget())
    for _ in range(200):
        # The put often fails, which rolls the rows back.
        op = draws.write() if random.randrange(2) else Txn((), (draws.for_each(), draws.put()))
        expanded, first = expand_all(op), short.store.revision + 1
        assert len(encode(expanded)) <= len(encode(op)) + expansion_bytes([op])
        assert verdicts(short, op) == verdicts(long, expanded)
        reply = short.do(op)
        assert meaning(op, reply) == meaning(op, long.do(expanded))
        assert short.store.events(first, first) == long.store.events(first, first)
        assert short.store.footprint.held_bytes == long.store.footprint.held_bytes
        twin.apply(op, reply.lease if type(reply) is LeaseGrantReply else 0)
    assert short.store.digest() == long.store.digest()


@pytest.mark.parametrize("name", ["for-each-1.json", "count-compare-1.json"])
def test_golden_entries_keep_their_bytes_and_their_effect(name: str) -> None:
    golden, feed = json.loads((GOLDEN / name).read_text()), Feed()
    for entry in golden["entries"]:
        batch = decode_batch(bytes.fromhex(entry["payload"]))
        frames = tuple(map(client_frames.encode, batch.frames))
        assert encode_batch(batch.time_ms, frames, batch.budget).hex() == entry["payload"]
        assert encode(feed.entry(*batch.frames).replies).hex() == entry["replies"]
    found: Any = feed.store.read(Range(b"a", b"z"))
    assert {kv.key.decode(): kv.value.decode() for kv in found.kvs} == golden["keys"]


def test_the_log_has_the_operation_and_not_its_expansion() -> None:
    op = ForEach((Column(b"q/", (b"1", b"2", b"3")),))
    reply: Any
    (reply,) = LoneNode().write(Txn((), (op,)))
    assert len(reply.replies[0].replies) == 1


@pytest.mark.parametrize(
    ("ops", "code"),
    [
        ([ForEach((Column(b"q", (b"",) * 512), Column(b"r")))], ErrorCode.TOO_MANY_OPS),
        ([ForEach((Column(b"q" * 4090, (b"",)),))], ErrorCode.KEY_TOO_LARGE),
        ([ForEach((Column(b"q" * 4090),), (b"1234567",), (0,))], ErrorCode.KEY_TOO_LARGE),
        ([ForEach((Column(b"q"),), (b"1", b"1"), (0, 0))], ErrorCode.DUPLICATE_KEY),
        ([ForEach((Column(b"q" * 4000, (b"",) * 1000),))] * 3, ErrorCode.REQUEST_TOO_LARGE),
    ],
)
def test_for_each_has_the_limits_of_its_expansion(ops: list[ForEach], code: ErrorCode) -> None:
    refusal: Any = LoneNode().write(Txn((), tuple(ops)))[0]
    assert refusal.code == code


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ([[[b"q"]]], "at least one row"),
        ([[[b"q", [b"1", b"2"]], [b"r", [b"1"]]]], "one value per row"),
        ([[[b"q"]], [b"1"]], "fence of each item"),
        ([[[b"q", [b"1"], 0, True]]], "items to delete"),
        ([[[b"\xff"]], [b"\xff" * 15 + b"coord/auth"], [0]], "users and roles"),
    ],
)
def test_for_each_without_an_expansion_is_malformed(fields: list[object], cause: str) -> None:
    refusal: Any = explain_write(encode([4, [], [[15, *fields]]]))
    assert refusal.code == ErrorCode.MALFORMED
    assert cause in refusal.detail
