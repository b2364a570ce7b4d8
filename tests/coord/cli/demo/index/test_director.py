"""The director, when it is slower than the builds that it follows."""

import asyncio
from types import SimpleNamespace
from typing import Any

from coord.cli.demo.index import director, keys
from coord.cli.demo.index.director import DemoSettings, Director


class Backlog:
    """A mirror for which 1,000 changes are waiting."""

    keys = 0

    async def change(self):
        if self.keys == 1000:
            await asyncio.Event().wait()
        self.keys += 1


def test_it_looks_at_the_newest_state_and_not_at_each_on_the_way(tmp_path, monkeypatch):
    shown = []
    monkeypatch.setattr(
        director, "view_of", lambda count: SimpleNamespace(count=count, builder="", trouble="")
    )
    monkeypatch.setattr(director, "admitted", lambda count: 0)
    monkeypatch.setattr(Director, "_is_over", lambda _, view, number: view.count == 1000)
    settings = DemoSettings(keys.Root(str(tmp_path), "*", "corpus"), tmp_path)
    follower: Any = Director(settings, SimpleNamespace(show=lambda view: shown.append(view.count)))
    asyncio.run(follower._follow(None, Backlog(), 1))
    assert shown == [1000]
