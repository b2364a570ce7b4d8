"""The simulator of unattended nights passes, and finds planted bugs."""

import pytest

from coord.workers.schedules.scheduler import approval_waits
from coord.workers.schedules.scheduler.recomputation import loop, reruns
from simulation.jobs.combinations.unattended_nights import run_unattended


@pytest.mark.parametrize("seed", range(8))
def test_every_result_becomes_right_without_an_operator(seed):
    assert run_unattended(seed).failure == ""


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (loop, "may_depend_on"),
        (reruns, "_opens_after_failure"),
        (approval_waits, "_can_release_lock"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name):
    monkeypatch.setattr(owner, name, lambda *_: False)
    failure = next(filter(None, (run_unattended(seed).failure for seed in range(100))))
    assert failure.startswith("Violation")
