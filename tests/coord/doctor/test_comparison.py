"""Consecutive checks compare the whole store in slices, and keep reporting a difference."""

import asyncio

import pytest

from coord.doctor.cluster_facts import _compare
from coord.errors import ErrorCode, error_from
from coord.protocol.codec import client_frames
from coord.protocol.frames import ReadFrame
from coord.protocol.requests import HashState, Put
from simulation.jobs.harness.samples import status
from tests.coord.backup.one_node import Cluster


@pytest.fixture(autouse=True)
def ten_keys_per_slice(monkeypatch):
    monkeypatch.setattr("coord.doctor.comparison.HASH_SLICE_BYTES", 10_000)


def member(wrong_key=None):
    node = Cluster()
    node.write(*[Put(b"%02d" % key, bytes([key == wrong_key]) * 1_000) for key in range(50)])
    return node


class Members:
    def __init__(self, wrong_key=None):
        self.nodes = {"1": member(), "2": member(), "3": member(wrong_key)}
        self.failures = {}
        self.whole_hashes = 0

    async def _hash_slice(self, endpoint, request):
        if endpoint in self.failures:
            raise error_from(self.failures[endpoint])
        return self.nodes[endpoint].read(request)

    async def hash_state(self, endpoint, revision, timeout):
        self.whole_hashes += 1
        return self.nodes[endpoint].read(HashState(revision))


def check(members, compare_all=False, **fields):
    statuses = {name: status(int(name), revision=51, keys=50, **fields) for name in members.nodes}
    return asyncio.run(_compare(members, statuses, compare_all))


def differs(members, **options):
    return len({reply.digest for reply in check(members, **options).hashes.values()}) > 1


@pytest.mark.parametrize("wrong_key", [0, 9, 10, 49])
def test_a_difference_is_found_in_turn_and_reported_from_then_on(wrong_key):
    members = Members(wrong_key)
    assert [differs(members) for _ in range(7)] == [turn >= wrong_key // 10 for turn in range(7)]
    members.nodes["3"] = member(wrong_key)  # a restart
    assert differs(members)
    members.nodes["3"] = member()
    assert not differs(members)


def test_after_the_last_slice_the_first_one_is_compared_again():
    members = Members()
    assert [check(members).keys_not_compared for _ in range(5)] == [40] * 5
    members.nodes["3"] = member(0)
    assert differs(members)


def test_an_unreachable_member_misses_no_slice():
    members = Members(15)
    assert not differs(members)
    members.failures["3"] = ErrorCode.NO_LEADER
    assert [list(check(members).unhashed) for _ in range(2)] == [["n3"]] * 2
    members.failures.clear()
    assert differs(members)


def test_a_full_comparison_covers_every_slice():
    assert differs(Members(49), compare_all=True)
    assert not differs(Members(), compare_all=True)


def test_an_older_member_hashes_a_large_store_only_on_demand():
    members = Members(49)
    members.failures["3"] = ErrorCode.MEMBERS_TOO_OLD
    assert list(check(members, disk_used_bytes=2**30).hashes) == ["n1", "n2"]
    assert members.whole_hashes == 0
    assert differs(members, disk_used_bytes=2**30, compare_all=True)
    assert differs(members)


def test_a_hash_is_dropped_when_its_client_has_stopped_waiting():
    lone = member().lone
    frame = ReadFrame(1, True, (HashState(timeout_ms=100),))
    lone.clients.arrived.append((b"route", client_frames.encode(frame)))
    lone.node.turn()
    assert not lone.node.store._space.can_pack
    lone.clock.advance(100)
    lone.node.turn()
    assert lone.node.store._space.can_pack
