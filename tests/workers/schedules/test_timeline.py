"""After an edit of the rule, intervals still join, and repairs find the earlier runs."""

from collections.abc import Iterator
from itertools import pairwise
from random import Random

import pytest

from coord.errors import Refused
from coord.workers import App, Context, Kit, NoRetry, Pipeline, RunTime, Stage, listed


class Loader:
    """Notes the interval of each run; those on the days of the month in `broken` fail."""

    def __init__(self) -> None:
        self.app = App()
        self.loaded: list[tuple[str, ...]] = []
        self.broken: set[int] = set()

        @self.app.job
        def load(ctx: Context) -> None:
            if ctx.run.day.day in self.broken:
                raise NoRetry
            self.loaded.append(tuple(f"{at:%d %H:%M}" for at in ctx.run.interval))

        self.call = load.call()


@pytest.fixture
def loader() -> Loader:
    return Loader()


@pytest.fixture
def kit(loader: Loader) -> Iterator[Kit]:
    with Kit(loader.app, start="2026-01-05T00:00:00") as kit:
        loader.app.schedule("s", "30 0 * * *", loader.call, overlap="queue")
        yield kit


@pytest.mark.parametrize("seed", range(8))
def test_all_time_is_loaded_once_across_edits_pauses_and_failures(kit, loader, seed):
    random, loader.broken = Random(seed), {5, 7}
    for _ in range(8):
        kit.advance(hours=random.choice([1, 2, 13, 30]))
        cron = random.choice(["30 0 * * *", "0 3 * * *", "0 9,21 * * *", "0 23 * * MON,THU"])
        kit.schedules.edit("s", cron=cron, paused=random.random() < 0.3)
    loader.broken.clear()
    kit.advance(days=2)
    for first in ("2026-01-07", "2026-01-05"):
        try:
            kit.schedules.start_backfill("s", first, failed=True, missing=True)
        except Refused:  # an edit has moved a missed occurrence, so its interval needs consent
            kit.schedules.start_backfill("s", first, failed=True, missing=True, again=True)
        kit.run()
    loaded = sorted(loader.loaded)
    assert loaded[0] == ("04 00:30", "05 00:30")
    assert len(loaded) > 1
    assert all(one[1] == following[0] for one, following in pairwise(loaded)), loaded


def test_a_scheduled_time_that_waits_during_the_edit_keeps_its_interval(kit, loader):
    loader.app.jobs.pause("default")
    kit.advance(hours=36)
    kit.schedules.edit("s", cron="0 3 * * *")
    loader.app.jobs.resume("default")
    kit.advance(days=1)
    assert loader.loaded[1:] == [("05 00:30", "06 00:30"), ("06 00:30", "07 03:00")]


def test_a_day_that_runs_again_keeps_its_interval_its_times_and_its_deadline(kit, loader):
    stage = Stage("load", listed(loader.call), gate=RunTime("06:00"))
    loader.app.schedule("s", "30 0 * * *", Pipeline("p", (stage,)), finish_by="07:00")
    kit.advance(hours=4)
    kit.pipelines.cancel(kit.schedules.runs("s")[0].id)
    kit.run()
    kit.schedules.edit("s", cron="0 3 * * *")
    kit.schedules.run("s", due="2026-01-05")
    kit.advance(hours=1)
    assert not loader.loaded
    kit.advance(hours=3)
    assert loader.loaded == [("04 00:30", "05 00:30")]
    assert not kit.client.get("coord/schedule/late/s").kvs


def test_a_whole_backfill_uses_the_historical_times_and_can_be_repaired(kit, loader):
    kit.advance(hours=36)
    kit.schedules.edit("s", cron="0 3 * * *")
    loader.broken = {5}
    kit.schedules.start_backfill("s", "2026-01-05", again=True)
    kit.run()
    loader.broken.clear()
    kit.schedules.start_backfill("s", "2026-01-05", failed=True)
    kit.run()
    assert loader.loaded[2:] == [("05 00:30", "06 00:30"), ("04 00:30", "05 00:30")]


def test_a_rule_that_was_corrected_before_the_first_run_leaves_no_trace(kit, loader):
    kit.schedules.edit("s", cron="0 3 * * *")
    kit.advance(hours=4)
    kit.schedules.start_backfill("s", "2026-01-04", missing=True)
    kit.run()
    assert loader.loaded == [("04 03:00", "05 03:00"), ("03 03:00", "04 03:00")]


def test_a_failed_run_for_now_is_no_scheduled_time(kit, loader):
    kit.advance(hours=4)
    loader.broken = {5}
    kit.schedules.run("s")
    kit.run()
    assert kit.schedules.plan_backfill("s", "2026-01-05", failed=True) == ()
