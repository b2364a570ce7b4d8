"""Short runs with many kills or a long outage keep the rules of losses; breaches are found."""

from typing import Any

import pytest

from coord.recipes.parts.liveness import liveness_session
from coord.workers.jobs.lifecycle import attempts
from coord.workers.worker import worker
from simulation.cluster.faults import Fault, PowerLoss, Swarm
from simulation.jobs.campaign import run_seed
from simulation.recipes import campaign
from simulation.recipes.player import ProcessBehaviour

SEEDS = range(1, 3)
SWARM = Swarm(nodes=1, fault_ms=1_500.0, drift=(1.0,), clients=0, history_revisions=2_000)
FAULTS = {
    "kills": ((), ProcessBehaviour(players=3, ttl_ms=300, think_ms=40.0, kills=2.0)),
    "outage": (
        (Fault(500.0, PowerLoss(900.0)),),
        ProcessBehaviour(players=2, ttl_ms=600, think_ms=40.0),
    ),
}


def _first_failure(monkeypatch: pytest.MonkeyPatch, faults: str, seeds: range = SEEDS) -> str:
    monkeypatch.setattr(
        campaign, "draw_run", lambda seed, parts: campaign.Run(SWARM, *FAULTS[faults], parts)
    )
    return next(filter(None, (run_seed(seed, ["jobs"]).failure for seed in seeds)), "")


@pytest.mark.parametrize("faults", FAULTS)
def test_faults_cost_no_healthy_job(monkeypatch: pytest.MonkeyPatch, faults: str) -> None:
    assert _first_failure(monkeypatch, faults) == ""


def _no_room(*_: object) -> bool:
    return False


def _impatient(client: Any, ttl_ms: int, *, patient: bool) -> Any:
    return liveness_session(client, ttl_ms)


@pytest.mark.parametrize(
    ("faults", "owner", "name", "mistake", "said"),
    [
        ("kills", attempts, "has_room_for_record", _no_room, "never started"),
        ("outage", worker, "liveness_session", _impatient, "gave up claims that still stood"),
    ],
)
def test_a_breach_is_found(
    monkeypatch: pytest.MonkeyPatch, faults: str, owner: object, name: str, mistake: Any, said: str
) -> None:
    monkeypatch.setattr(owner, name, mistake)
    assert said in _first_failure(monkeypatch, faults, range(1, 12))
