"""A durable function reads the same values after an upgrade and after a rollback."""

import pytest

from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL
from simulation.chaos.node_fleet import NodeFleet
from tests.releases.shop_site import ROOT, ShopSite

pytestmark = [pytest.mark.integration, pytest.mark.campaign, pytest.mark.timeout(600)]

SHOP = """
import json, sys
from pydantic import BaseModel
from coord.workers import App, Flow

app = App()

class Approved(BaseModel):
    by: str

class Rejected(BaseModel):
    by: str
    reason: str | None = None

class Change(BaseModel):
    name: str = ""
    is_subscribed: bool = True

def describe(value):
    return f"{type(value).__name__}({','.join(sorted(value.model_fields_set))})"

def record(job: str, stage: int, reading: str) -> None:
    with open("effects", "a") as effects:
        effects.write(f"{job} {stage} {reading}\\n")

@app.job
def suggest() -> Change:
    return Change(name="Ann")

def stages(flow, job, value, with_child):
    readings = [describe(value)]
    for stage in range(3):
        readings.append(describe(flow.wait("next", Approved | Rejected)))
        if with_child:
            readings.append(describe(suggest.enqueue().result()))
        flow.step(record, job, stage, " ".join(readings))
        flow.set_state("stage", stage)

@app.job(undo_for=[])
def claim(flow: Flow, job: str, decision: Approved | Rejected) -> None:
    stages(flow, job, decision, with_child=True)

@app.job(undo_for=[])
def update(flow: Flow, job: str, change: Change) -> None:
    stages(flow, job, change, with_child=False)

if __name__ == "__main__":
    action, *jobs = sys.argv[1].split()
    if action == "start":
        calls = {"claim": Rejected(by="ann"), "update": Change(name="Ann")}
        started = {job: globals()[job[4:]].enqueue(job, calls[job[4:]]).id for job in jobs}
        print(json.dumps(started))
    else:
        for handle in map(app.handle, jobs):
            handle.signal("next", Rejected(by="bo"))
        for handle in map(app.handle, jobs):
            handle.wait_for_state("stage", until=int(action), timeout=120)
        print("null")
"""
REJECTED = "Rejected(by)"
PARTIAL = "Change(name)"


def test_waiting_functions_go_to_this_release_and_back(previous_release, tmp_path):
    fleet = NodeFleet(tmp_path)
    try:
        fleet.found("n1")
        site = ShopSite(tmp_path, fleet.endpoints())
        (tmp_path / "shop.py").write_text(SHOP)

        def advance(stage, jobs):
            site.shop(ROOT, f"{stage} {' '.join(jobs.values())}")

        with site.worker(previous_release, "old"):
            old = site.shop(ROOT, "start old_claim old_update")
            advance(0, old)
        with site.worker(ROOT, "new", "--format-level", str(OLDEST_LEVEL)):
            new = site.shop(ROOT, "start new_claim new_update")
            advance(1, old)
            advance(0, new)
        with site.worker(previous_release, "old"):
            advance(2, old)
            advance(1, new)
        with site.worker(ROOT, "new"):
            advance(2, new)
    finally:
        fleet.end()

    effects = [line.split() for line in site.effects()]
    last_readings = {}
    for job in ("new_claim", "new_update", "old_claim", "old_update"):
        steps = [(stage, readings) for name, stage, *readings in effects if name == job]
        assert [stage for stage, _ in steps] == ["0", "1", "2"]
        last = last_readings[job] = steps[-1][1]
        assert all(readings == last[: len(readings)] for _, readings in steps)
    # The argument, and then the signal and the child's result of each stage.
    claim = [REJECTED, *[REJECTED, PARTIAL] * 3]
    update = [PARTIAL, *[REJECTED] * 3]
    assert last_readings == {
        "old_claim": claim,
        "old_update": update,
        "new_claim": claim,
        "new_update": update,
    }
