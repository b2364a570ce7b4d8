"""A time at either end of the calendar is refused, and is no server error."""

import pytest

pytestmark = pytest.mark.integration
PIPELINE = {"name": "p", "stages": [{"name": "s", "jobs": [{"name": "push"}]}]}


def test_a_time_in_the_year_1_or_after_9999_gets_422(browser):
    rule = {"cron": "0 9 * * *", "zone": "America/New_York", "last_day": "9999-12-31"}
    browser.post("/api/v1/schedules", name="a", settings={"job": "push", **rule})
    for time in ("0001-01-01", "0001-01-01T00:00:00+14:00", "9999-12-31T23:59:59-14:00"):
        for path, body in (
            ("schedules/a/run", {"due": time}),
            ("schedules/a/skip", {"due": time}),
            ("schedules/a/pause", {"until": time}),
            ("schedules/a/backfill", {"first": time}),
            ("schedules/a/mark-done", {"first": time, "reason": "old"}),
            ("schedules/a/edit", {"settings": {"at": time}}),
            ("pipelines", {"pipeline": PIPELINE, "due": time}),
        ):
            assert time in browser.post(f"/api/v1/{path}", 422, **body)["error"]
