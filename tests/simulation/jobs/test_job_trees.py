"""The simulator of job trees passes, and finds planted bugs."""

import pytest

from coord.workers.jobs.families import index, stops
from simulation.jobs.combinations.job_trees import run_trees


@pytest.mark.parametrize("seed", range(6))
def test_the_counts_add_up_and_nothing_starts_after_a_stop(seed):
    assert run_trees(seed).failure == ""


async def _do_nothing(*_):
    pass


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (index.FamilyKeys, "find_stop_of", lambda *_: None),
        (index, "_describe_end", lambda *_: {}),
        (stops, "_stop_distant_descendants", _do_nothing),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    failures = (run_trees(seed).failure for seed in range(300))
    assert next(filter(None, failures)).startswith("Violation")
