"""How a member applies the log that it finds at its start."""

import pytest

from coord.node.state.maintenance import internal_frame
from coord.protocol import limits
from coord.protocol.codec import client_frames, encode_batch
from coord.protocol.frames import Budget
from coord.protocol.requests import Put
from coord.raft.messages import Entry, EntryKind, HardState, Heartbeat
from coord.store.state_machine import Store
from coord.wal.interfaces import Recovered
from simulation.cluster.harness.lone_node import InstantStorage
from tests.coord.node.one_of_three import OneOfThree

ENTRIES = 10 * limits.APPLY_SLICE_ENTRIES


def restarted(committed: int) -> OneOfThree:
    """A follower with a log that calls for a snapshot, which has just heard from its leader."""
    payload = encode_batch(0, (client_frames.encode(internal_frame(Put(b"k"))),), Budget())
    entries = [
        Entry(index=index, term=1, kind=EntryKind.NORMAL, payload=payload)
        for index in range(1, ENTRIES + 1)
    ]
    storage = InstantStorage()
    storage.recovered = Recovered(HardState(1, 0), None, tuple(entries))
    storage.log_bytes = limits.SNAPSHOT_LOG_BYTES
    member = OneOfThree(storage=storage)
    member.hear(Heartbeat(7, 1, 2, 1, commit=committed, round=0))
    return member


@pytest.mark.parametrize("committed", [ENTRIES, ENTRIES - 5])
def test_no_snapshot_begins_before_the_log_is_replayed(committed: int) -> None:
    member = restarted(committed)
    for _ in range(25):
        member.clock.advance(limits.TICK_MS)
        member.node.turn()
        if "snapshot started" in member.reports:
            break
    assert "snapshot started" in member.reports
    assert member.node.parts.applier.index == committed


def test_entries_that_take_long_are_applied_a_few_per_iteration(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    member, apply = restarted(ENTRIES), Store.apply

    def slowly(*arguments):
        member.clock.advance(4.0)
        return apply(*arguments)

    monkeypatch.setattr(Store, "apply", slowly)
    applier = member.node.parts.applier
    before = applier.index
    member.node.turn()
    assert applier.index - before == 3
