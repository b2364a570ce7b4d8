"""The simulator of payouts passes, and finds planted bugs."""

import pytest

from coord.workers.pipelines.items import history, vanished
from coord.workers.pipelines.items.comparison import Comparison
from coord.workers.pipelines.other_runs import OtherRuns
from simulation.jobs.combinations.payout_nights import run_payouts


@pytest.mark.parametrize("seed", [*range(5), 666])
def test_each_payee_gets_the_approved_amount_or_the_day_is_reported(seed):
    assert run_payouts(seed).failure == ""


@pytest.mark.campaign
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (history, "refuses_keys", lambda *_: False),
        (OtherRuns, "is_rejection_in_force", False),
        (Comparison, "_is_same_call", lambda *_: True),
        (vanished, "_ITEMS_NAMED", 0),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    failures = (run_payouts(seed).failure for seed in range(300))
    assert next(filter(None, failures)).startswith("Violation")
