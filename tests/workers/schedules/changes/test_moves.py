"""What a schedule loses or repeats when it moves to another zone or day."""

import pytest

from coord.workers import App, Kit


@pytest.fixture
def kit():
    app = App()

    @app.job(name="push", retry_for=3600)
    async def push() -> None: ...

    with Kit(app, start="2031-03-03T00:00:00Z") as kit:
        app.schedule("a", "0 20 * * *", push.call())
        yield kit


@pytest.mark.parametrize(
    ("line", "old", "hour", "new", "told"),
    [
        ("0 20 * * *", "UTC", 8, "Asia/Tokyo", []),
        ("0 20 * * *", "UTC", 12, "Asia/Tokyo", ["the new time 2031"]),
        ("0 8 * * *", "Asia/Tokyo", 1, "UTC", ["it has run today"]),
    ],
)
def test_a_run_belongs_to_the_day_of_its_own_zone(kit, line, old, hour, new, told):
    kit.schedules.edit("a", cron=line, zone=old)
    kit.advance(days=1, hours=hour)
    (change,) = kit.schedules.plan_edit(["a"], {"zone": new}).changes
    assert [each[:17].strip() for each in change.warnings] == told
