"""Does the simulator find mistakes in how sick machines are handled? Each planted one must be."""

import pytest

from coord.wal.log import Log
from simulation.cluster.checks.minority import BEGIN_MS, END_MS, MINORITY
from simulation.cluster.faults import (
    LEADER,
    Damage,
    DiskFull,
    Fault,
    FileDamage,
    Partition,
    PowerLoss,
    Shape,
    SlowDisk,
    Swarm,
)
from simulation.cluster.violation import Violation
from simulation.cluster.world import World
from tests.seeds import find_seed

_CALM = Swarm(fault_ms=1_500.0, clients=2, snapshot_log_bytes=96 * 1024)
_FULL = DiskFull(LEADER, END_MS)
_SLOW = SlowDisk(LEADER, END_MS, 1_500.0)
_MUTE = Partition(Shape.MUTE, LEADER, END_MS, 0)


def damaged(harm, seeds):
    for seed in range(seeds):
        World(seed, _CALM).run((Fault(900.0, Damage(LEADER, harm, 0.0)),))


def sick(blow, seeds):
    for seed in range(seeds):
        World(seed, MINORITY).run((Fault(BEGIN_MS, blow),))


@pytest.mark.parametrize("blow", [_FULL, _SLOW, _MUTE], ids=["full", "slow", "mute"])
def test_majority_continues_without_a_planted_bug(blow):
    sick(blow, 1)


@pytest.mark.parametrize("harm", [FileDamage.CUT, FileDamage.ZEROED, FileDamage.OLDER])
def test_a_start_that_ignores_the_high_water_mark_is_noticed(monkeypatch, harm):
    damaged(harm, 1)
    monkeypatch.setattr("coord.wal.reader._check_end", lambda *_: None)
    with pytest.raises(Violation, match="recovered"):
        damaged(harm, 10)


def test_a_high_water_mark_ahead_of_the_log_is_noticed(monkeypatch):
    watermark = Log._watermark

    def ahead(log):
        return watermark(log)._replace(sequence=watermark(log).sequence + 1)

    def is_noticed(seed):
        try:
            World(seed, _CALM).run((Fault(900.0, PowerLoss(10.0)),))
        except Violation as violation:
            return "has all its data and found damage" in str(violation)
        return False

    # The mark is seldom synced, so a power loss may revert it to a harmless older one.
    with monkeypatch.context() as patch:
        patch.setattr(Log, "_watermark", ahead)
        seed = find_seed(range(30), is_noticed)
    assert not is_noticed(seed)


def test_an_alarm_for_one_full_disk_is_noticed(monkeypatch):
    monkeypatch.setattr(
        "coord.node.membership.health_policy.has_quorum", lambda _, nodes: len(nodes) == 3
    )
    with pytest.raises(Violation, match="though a majority has space"):
        sick(_FULL, 3)


@pytest.mark.parametrize("blow", [_FULL, _SLOW, _MUTE], ids=["full", "slow", "mute"])
def test_a_member_that_keeps_its_clients_though_it_lags_is_noticed(monkeypatch, blow):
    monkeypatch.setattr("coord.node.driver.Node.is_spared", False)
    with pytest.raises(Violation, match="availability"):
        sick(blow, 10)
