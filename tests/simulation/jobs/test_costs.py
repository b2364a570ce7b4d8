"""No fault costs more than it must, and the meter notices if one does."""

import pytest

from coord.workers.worker.claiming import circuit_breaker, reclaim
from coord.workers.worker.claiming.circuit_breaker import CircuitBreaker
from coord.workers.worker.running import isolation
from simulation.jobs.costs.run import simulate
from simulation.jobs.costs.scenarios import SCENARIOS, Scenario

BY_NAME = {each.name: each for each in SCENARIOS}


@pytest.mark.parametrize("scenario", SCENARIOS, ids=BY_NAME)
def test_a_fault_costs_no_more_than_it_may(scenario: Scenario) -> None:
    assert not scenario.breaches(simulate(scenario), 0)


@pytest.mark.parametrize(
    ("name", "module", "attribute", "value", "breach"),
    [
        ("kill", isolation, "_suspects_allowed", lambda held, slots: 1, "idle"),
        ("poison", isolation, "REPEATED_CRASHES", 99, "dead"),
        ("cut off at the end", reclaim, "_split_into_batches", lambda jobs: (), "discarded"),
        ("sick, own waits", CircuitBreaker, "on_failure", lambda self, held: None, "dead"),
        ("sick, one attempt", circuit_breaker, "FAILURES", 1_000, "dead"),
        ("failing customer", circuit_breaker, "EVIDENCE", 0, "idle"),
    ],
)
def test_a_protection_that_is_missing_or_too_strict_is_noticed(
    monkeypatch: pytest.MonkeyPatch,
    name: str,
    module: object,
    attribute: str,
    value: object,
    breach: str,
) -> None:
    monkeypatch.setattr(module, attribute, value)
    assert breach in "".join(BY_NAME[name].breaches(simulate(BY_NAME[name]), 0))
