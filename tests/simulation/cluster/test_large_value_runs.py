"""The simulator stores large values, and notices if one is wrong."""

import pytest

from coord.store.large.values import LargeValues
from simulation.cluster.campaign import run_seed
from tests.seeds import find_seed


@pytest.mark.parametrize(("kind", "seed"), [("filling", 9300009), ("mixed", 9200010)])
def test_runs_have_large_values_on_disk(kind: str, seed: int) -> None:
    outcome = run_seed(seed, kind=kind)
    assert outcome.failure == ""
    assert outcome.counts["iterations with large values on disk"]


def test_a_head_in_place_of_its_value_is_noticed(monkeypatch) -> None:
    monkeypatch.setattr(LargeValues, "refer", lambda _self, kv, _part: kv)
    find_seed(range(9200010, 9200050), lambda seed: run_seed(seed).failure)
