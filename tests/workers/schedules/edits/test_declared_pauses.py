"""A release that drops `paused=True` withdraws only the pause that the code has set."""

from pathlib import Path

import pytest

from coord.workers import App, Context, Kit
from coord.workers.schedules.edits.history import Version, pauses_in_force
from coord.workers.schedules.schedule import Edit, decode, encode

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


@pytest.mark.parametrize("releases", [(True, False), (False, True), (True, False, True)])
def test_after_a_persons_pause_is_undone_the_last_declaration_applies(releases):
    app = App()

    @app.job
    async def push() -> None: ...

    def declare(is_paused):
        app.schedule("s", "0 18 * * *", push, **({"paused": True} if is_paused else {}))

    with Kit(app, start="2031-03-03T09:00:00Z"):
        declare(releases[0])
        action = app.schedules.act_on_many("pause", ["s"], by="ann")
        for is_paused in releases[1:]:
            declare(is_paused)
        edits = len(app.schedules.history("s"))
        declare(releases[-1])
        assert len(app.schedules.history("s")) == edits
        assert app.schedules.find("s").schedule.paused
        app.schedules.undo_action(action.id, by="ann")
        assert app.schedules.find("s").schedule.paused == releases[-1]


def test_the_stored_form_of_a_declared_pause_is_stable():
    lines = (Path(__file__).parents[3] / "golden/declared-pauses-4.jsonl").read_bytes().splitlines()
    history = [Version(number, number, decode(line, Edit)) for number, line in enumerate(lines, 1)]
    assert [encode(version.edit) for version in history] == lines
    assert [pause.is_declared for pause in pauses_in_force(history[:2], 0)] == [False, True]
    assert [pause.number for pause in pauses_in_force(history, 0)] == [1]
