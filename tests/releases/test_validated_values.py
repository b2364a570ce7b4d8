"""Objects that validation would change go from the previous release to this one, and back."""

import pytest

from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL
from simulation.chaos.node_fleet import NodeFleet
from tests.releases.shop_site import ROOT, ShopSite

pytestmark = [pytest.mark.integration, pytest.mark.campaign, pytest.mark.timeout(600)]

SHOP = """
import json, sys
from typing import Annotated
from pydantic import AfterValidator, BaseModel
from coord.workers import App, Flow

app = App()

class Price(BaseModel):
    cents: Annotated[int, AfterValidator(lambda euros: euros * 100)]

def record(line: str) -> None:
    with open("effects", "a") as effects:
        effects.write(line + "\\n")

@app.job
def quote() -> Price:
    return Price(cents=1)

@app.job
def bill(name: str, price: Price) -> None:
    record(f"{name} {price.cents}")

@app.job(undo_for=[])
def order(flow: Flow, name: str, price: Price) -> None:
    cents = [price.cents, quote.enqueue().result().cents]
    bill.enqueue(f"{name}-child", price).result()
    for stage in range(3):
        cents.append(flow.wait("next", Price).cents)
        flow.step(record, f"{name} {stage} {cents}")
        flow.set_state("stage", stage)

if __name__ == "__main__":
    action, *words = sys.argv[1].split()
    if action == "start":
        job = bill if words[0].startswith("bill") else order
        print(json.dumps(job.enqueue(words[0], Price(cents=1)).id))
        sys.exit()
    for handle in map(app.handle, words):
        if action == "await":
            handle.result(timeout=120)
        else:
            handle.signal("next", Price(cents=1))
            handle.wait_for_state("stage", until=int(action), timeout=120)
    print("null")
"""


def test_waiting_work_goes_to_this_release_and_back(previous_release, tmp_path):
    fleet = NodeFleet(tmp_path)
    try:
        fleet.found("n1")
        site = ShopSite(tmp_path, fleet.endpoints())
        (tmp_path / "shop.py").write_text(SHOP)
        with site.worker(previous_release, "old"):
            begun_old = site.shop(ROOT, "start begun-old")
            site.shop(ROOT, f"0 {begun_old}")
        stored_old = site.shop(previous_release, "start bill-stored-old")
        with site.worker(ROOT, "new", "--format-level", str(OLDEST_LEVEL)):
            begun_new = site.shop(ROOT, "start begun-new")
            site.shop(ROOT, f"0 {begun_new}")
            site.shop(ROOT, f"1 {begun_old}")
            site.shop(ROOT, f"await {stored_old}")
        stored_new = site.shop(ROOT, "start bill-stored-new")
        with site.worker(previous_release, "old"):
            site.shop(ROOT, f"1 {begun_new}")
            site.shop(ROOT, f"await {stored_new}")
        with site.worker(ROOT, "new"):
            site.shop(ROOT, f"2 {begun_old} {begun_new}")
    finally:
        fleet.end()

    assert sorted(site.effects()) == [
        *(
            line
            for name in ("begun-new", "begun-old")
            for line in (
                *(f"{name} {stage} {[100] * (stage + 3)}" for stage in range(3)),
                f"{name}-child 100",
            )
        ),
        "bill-stored-new 100",
        "bill-stored-old 100",
    ]


NEW_FORMS_SHOP = """
import json, sys
from datetime import datetime
from zoneinfo import ZoneInfo
from pydantic import BaseModel, model_validator
from coord.workers import App, Flow

app = App()

class Price(BaseModel):
    cents: int
    _label: str = ""

    @model_validator(mode="after")
    def label(self):
        self._label = f"{self.cents}c"
        return self

def record(line: str) -> None:
    with open("effects", "a") as effects:
        effects.write(line + "\\n")

def make_prices() -> frozendict[str, tuple[int, int]]:
    return frozendict(tea=(1, 2))

@app.job
def plan() -> datetime:
    return datetime(2031, 3, 25, 9, tzinfo=ZoneInfo("Europe/Berlin"))

@app.job(undo_for=[])
def order(flow: Flow, name: str, price: Price) -> None:
    seen = [price._label, str(plan.enqueue().result().tzinfo), flow.step(make_prices)["tea"][0]]
    for stage in range(2):
        seen.append(flow.wait("next", Price)._label)
        flow.step(record, f"{name} {seen}")
        flow.set_state("stage", stage)

def make_price(label):
    price = Price(cents=1)
    if label != "derived":
        price._label = label
    return price

if __name__ == "__main__":
    action, label, *words = sys.argv[1].split()
    if action == "start":
        print(json.dumps(order.enqueue(label, make_price(label)).id))
        sys.exit()
    handle = app.handle(words[0])
    handle.signal("next", make_price(label))
    handle.wait_for_state("stage", until=int(action), timeout=120)
    print("null")
"""


@pytest.fixture
def new_forms_site(tmp_path):
    fleet = NodeFleet(tmp_path)
    try:
        fleet.found("n1")
        site = ShopSite(tmp_path, fleet.endpoints())
        (tmp_path / "shop.py").write_text(NEW_FORMS_SHOP)
        yield site
    finally:
        fleet.end()


def test_the_previous_release_replays_the_values_of_this_one(previous_release, new_forms_site):
    site = new_forms_site
    with site.worker(ROOT, "new", "--format-level", str(OLDEST_LEVEL)):
        job = site.shop(ROOT, "start derived")
        site.shop(ROOT, f"0 derived {job}")
    with site.worker(previous_release, "old"):
        site.shop(ROOT, f"1 derived {job}")
    seen = ["1c", "Europe/Berlin", 1, "1c", "1c"]
    assert site.effects() == sorted([f"derived {seen[:-1]}", f"derived {seen}"])


def test_replays_keep_the_private_attributes_that_were_stored(release_0_12, new_forms_site):
    site = new_forms_site
    job = site.shop(release_0_12, "start assigned")
    with site.worker(ROOT, "first"):
        site.shop(release_0_12, f"0 signalled {job}")
    with site.worker(ROOT, "second"):
        site.shop(ROOT, f"1 derived {job}")
    seen = ["assigned", "Europe/Berlin", 1, "signalled", "1c"]
    assert site.effects() == sorted([f"assigned {seen[:-1]}", f"assigned {seen}"])
