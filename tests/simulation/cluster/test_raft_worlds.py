"""Bare cores under crashes, cuts and freezes: Raft's rules hold at every step."""

from collections import Counter

import pytest

from simulation.cluster.raft_campaign import run_raft_seed
from tests.tiers import sampled


@pytest.mark.campaign
def test_thirty_rough_seeds_keep_every_rule_of_raft() -> None:
    outcomes = [run_raft_seed(seed, rough=True) for seed in range(30)]
    assert [outcome.failure for outcome in outcomes if outcome.failure] == []
    totals: Counter[str] = Counter()
    for outcome in outcomes:
        totals.update(outcome.counts)
    assert all(totals.values()), totals


@pytest.mark.parametrize("seed", sampled(range(15)))
def test_leader_loss_during_replication_loses_no_committed_entry(seed: int) -> None:
    assert not run_raft_seed(seed, trickle=True).failure
