"""The HTTP API rejects partitions, approvals and opened gates while an older worker runs."""

import pytest

from coord.workers.jobs.fleet.format_level import FormatLevel
from tests.workers.console.conftest import browse, reaching
from tests.workers.pipelines.sales import Sales

pytestmark = pytest.mark.integration


@pytest.fixture
def browser(endpoints):
    with browse(reaching(endpoints, "levels/"), "levels/", Sales().app) as opened:
        yield opened


def pipeline(gate, **options):
    stage = {
        "name": "s",
        "jobs": [{"name": "scan", **options}],
        "gate": {"type": gate, "name": "go"},
    }
    return {"name": "p", "stages": [stage]}


def test_the_new_features_are_rejected_at_level_3(browser, monkeypatch):
    async def is_reached(_, level):
        return level < 4

    monkeypatch.setattr(FormatLevel, "is_reached", is_reached)
    made = browser.post("/api/v1/pipelines", pipeline=pipeline("signal"))["id"]
    for path, body in (
        ("pipelines", {"pipeline": pipeline("approval")}),
        ("pipelines", {"pipeline": pipeline("signal", partition="2026-03-01")}),
        (f"pipelines/{made}/stages/s/open-gate", {"reason": "closed"}),
        (f"pipelines/{made}/stages/s/open-gate", {"reason": "closed", "dry_run": True}),
        ("jobs", {"name": "upload", "args": {"day": "2026-03-01", "shop": "north", "sold": 1}}),
    ):
        assert "needs format level 4" in browser.post(f"/api/v1/{path}", 409, **body)["error"]
