"""A push that a person removes is not sent afterwards. A program's removal lets it finish."""

from datetime import datetime

import pytest

from coord.workers import App, Kit


@pytest.mark.parametrize(("by", "expected"), [("ann", []), ("", ["sale"])])
@pytest.mark.parametrize("obstacle", ["outage", "paused queue"])
def test_only_a_person_withdraws_a_push_that_is_due(obstacle, by, expected):
    app = App()
    sent = []
    is_down = True

    @app.job
    async def push(text: str) -> None:
        if is_down:
            raise ConnectionRefusedError("provider")
        sent.append(text)

    with Kit(app, start="2026-03-02T08:59:59Z", check_failures=False) as kit:
        app.schedule("sale", datetime.fromisoformat("2026-03-02T09:00Z"), push.call("sale"))
        if obstacle == "paused queue":
            app.jobs.pause("default")
        kit.advance(seconds=30)
        app.schedules.remove("sale", by=by)
        is_down = False
        app.jobs.resume("default")
        kit.advance(minutes=10)
        assert sent == expected
