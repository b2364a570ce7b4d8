"""What 0.4.0 has begun is finished: a failed run, a waiting one, a backfill and a due time."""

import base64
import json
from pathlib import Path

from coord.workers import Kit
from tests.workers.schedules.begun_app import app, published

GOLDEN = Path(__file__).parents[2] / "golden"


def test_runs_and_a_backfill_of_the_previous_release_are_finished() -> None:
    left = json.loads((GOLDEN / "backfill-begun-0.4.json").read_text())
    published.clear()
    with Kit(app, start="2026-01-01T02:00") as kit:
        for _ in range(left["revision"]):  # ids are made of revisions
            kit.client.put("earlier")
        for key, value in left["keys"].items():
            kit.client.put(key, base64.b64decode(value))
        failed, waiting = app.schedules.runs("nightly")
        assert (failed.state, waiting.state) == ("failed", "running")
        for _ in range(3):
            kit.pipelines.signal(app.schedules.runs("nightly")[-1].id, "go")
            kit.run()
        kit.pipelines.retry(failed.id)
        kit.pipelines.signal(failed.id, "go")
        kit.run()
        assert app.schedules.get_backfill("nightly") is None
    days = [("2025-12-02", "us"), ("2026-01-01", "eu"), ("2025-12-03", "us"), ("2025-12-01", "us")]
    assert published == [(*day, 105) for day in days]
