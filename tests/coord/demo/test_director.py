"""The director, when it is slower than the builds that it follows."""

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any

import pytest

from coord.demo import director, keys
from coord.demo.app import app
from coord.demo.director import DemoSettings, Director
from coord.workers.schedules.store import ScheduleStore
from simulation.jobs.harness.schedule_world import ScheduleWorld, in_world


class Backlog:
    """A mirror for which 1,000 changes are waiting."""

    keys = 0

    async def change(self):
        if self.keys == 1000:
            await asyncio.Event().wait()
        self.keys += 1


def test_director_skips_to_the_newest_state(tmp_path, monkeypatch):
    shown = []
    monkeypatch.setattr(
        director, "view_of", lambda count: SimpleNamespace(count=count, builder="", failure="")
    )
    monkeypatch.setattr(director, "count_admitted", lambda count: 0)
    monkeypatch.setattr(Director, "_is_over", lambda _, view, number: view.count == 1000)
    settings = DemoSettings(keys.Root(str(tmp_path), "*", "corpus"), tmp_path)
    follower: Any = Director(settings, SimpleNamespace(show=lambda view: shown.append(view.count)))
    asyncio.run(follower._follow(None, Backlog(), 1))
    assert shown == [1000]


@in_world
async def test_slow_schedule_edit_is_retried_with_a_later_run_time(world: ScheduleWorld):
    store, put = ScheduleStore(world.client, app.places, world.timer), ScheduleStore.set

    async def slowly(*args, **options):
        await world.advance(1_500)
        return await put(*args, **options)

    lines: list[str] = []
    display: Any = SimpleNamespace(log=lines.append)
    with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(ScheduleStore, "set", slowly)
        patch.setattr(director, "ScheduleStore", lambda *_: store)
        settings = DemoSettings(keys.Root(folder, "*"), Path(folder))
        client: Any = world.client
        await Director(settings, display)._push_schedule(client, [settings.root])
    assert lines == [f"schedule {keys.SCHEDULE} edited: due in 2000 ms"]
    assert (await store.find(keys.SCHEDULE)).next_unix_ms == world.timer.now_unix_ms() + 500
