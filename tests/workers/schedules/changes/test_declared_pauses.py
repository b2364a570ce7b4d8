"""A release that drops `paused=True` withdraws only the pause that the code has set."""

import pytest

from coord.workers import App, Context, Kit

PEOPLE = {
    "nobody": (lambda store: None, [3, 4]),
    "pause again": (lambda store: (store.resume("s"), store.pause("s", by="ann")), []),
    "pause as well": (lambda store: store.pause("s", by="ann"), []),
    "edit": (lambda store: (store.resume("s"), store.edit("s", paused=True, by="ann")), []),
    "bulk pause": (lambda store: store.act_on_many("pause", ["s"], by="ann"), []),
    "pause for a day": (lambda store: store.pause("s", until="2031-03-04", by="ann"), [4]),
    "other edit": (lambda store: store.edit("s", title="News", by="ann"), [3, 4]),
}


@pytest.mark.parametrize("person", PEOPLE)
def test_code_withdraws_only_its_own_pause(person):
    app = App()
    sent = []

    @app.job
    async def push(ctx: Context) -> None:
        sent.append(ctx.run.due.day)

    act, days = PEOPLE[person]
    with Kit(app, start="2031-03-03T09:00:00Z") as kit:
        app.schedule("s", "0 18 * * *", push, paused=True)
        act(app.schedules)
        app.schedule("s", "0 18 * * *", push)
        kit.advance(days=2)
        assert sent == days
        app.schedule("s", "0 18 * * *", push, paused=False, overwrite=True)
        assert not app.schedules.find("s").schedule.paused
