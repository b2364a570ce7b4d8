"""The simulator of reviewers and operators passes, and finds planted bugs."""

import pytest

from coord.workers.pipelines import retries
from coord.workers.pipelines.gating import approve, outdated
from coord.workers.pipelines.replacement import Replacement
from simulation.jobs.combinations.reviewed_nights import run_reviewed
from tests.seeds import find_seed


@pytest.mark.parametrize("seed", [0, 1, 264, 430353463, 469641606, 469641723])
def test_each_result_is_right_or_reported(seed):
    assert run_reviewed(seed).failure == ""


def returning(value):
    async def bug(*_):
        return value

    return bug


@pytest.mark.campaign
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (approve, "read_replacement", returning(Replacement())),
        (outdated.OutdatedSearch, "unprocessed_correction", returning("")),
        (retries, "carry_baseline", lambda *_: None),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    found = find_seed(range(300), lambda seed: run_reviewed(seed).failure)
    assert run_reviewed(found).failure.startswith("Violation")
