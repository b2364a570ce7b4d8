"""By default a schedule drops no work, and a pause stops the retries of its job."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from coord import Misuse, Refused
from coord.workers import (
    App,
    Context,
    Flow,
    Kit,
    NoRetry,
    Overlap,
    PipelineBuilder,
    RunDone,
    Snooze,
    State,
)

pytestmark = pytest.mark.quick
START = datetime(2026, 1, 1, tzinfo=UTC)


class Loader:
    """An application whose job records its runs, or raises `error` while that is set."""

    def __init__(self):
        self.app = App()
        self.runs = []
        self.error = None

        @self.app.job
        def load(ctx: Context) -> None:
            if self.error:
                raise self.error
            self.runs.append(ctx.run)

        self.load = load

    def assert_no_gaps(self):
        intervals = [run.interval for run in self.runs]
        assert intervals[0][0] == START
        assert all(earlier[1] == later[0] for earlier, later in pairwise(intervals))


def without_workers(kit, **duration):
    kit._world.cluster.advance(timedelta(**duration))
    kit._world.timer.advance(timedelta(**duration) // timedelta(milliseconds=1))


def test_missed_times_merge_into_one_run():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "* * * * *", loader.load)
        kit.advance(minutes=2)
        without_workers(kit, hours=8)
        kit.advance(minutes=2)
        records = loader.app.schedules.intervals("load", START + timedelta(minutes=1))
    assert [record.state for record in records] == ["done"] * 5
    assert len(loader.runs) == 5
    loader.assert_no_gaps()


def test_blocked_times_merge_into_one_run():
    loader = Loader()
    loader.error = Snooze(after="270m")
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load)
        kit.advance(hours=1)
        loader.error = None
        kit.advance(hours=5)
    assert [run.due.hour for run in loader.runs] == [1, 5, 6]
    loader.assert_no_gaps()


def fail_until(kit, loader, **duration):
    loader.error = ConnectionRefusedError()
    kit.advance(**duration)
    loader.error = None


@pytest.mark.parametrize("settings", [{}, {"jitter": "5m"}])
def test_a_run_whose_retries_end_at_the_next_time_merges_into_the_next_run(settings):
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load, **settings)
        kit.advance(minutes=90)
        fail_until(kit, loader, hours=3)
        kit.advance(hours=2)
        assert not kit.jobs(state=State.DEAD)
        records = kit.schedules.intervals("load")
        assert [(record.due.hour, record.state) for record in records] == [
            (hour, "done") for hour in (1, 4, 5, 6)
        ]
        for hour in (2, 3, 4):
            for repair in (False, True):
                with pytest.raises(Refused):
                    kit.schedules.run("load", due=START + timedelta(hours=hour), repair=repair)
        with suppress(Refused):
            kit.schedules.start_backfill(
                "load", START + timedelta(hours=1), START + timedelta(hours=3)
            )
        kit.advance(minutes=1)
    assert [run.due.hour for run in loader.runs] == [1, 4, 5, 6]
    loader.assert_no_gaps()


def test_a_failed_run_merges_after_a_long_time_without_workers():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load)
        loader.error = ConnectionRefusedError()
        kit.advance(minutes=90)
        without_workers(kit, hours=8)
        fail_until(kit, loader, minutes=10)
        kit.advance(hours=1)
    loader.assert_no_gaps()


def test_runs_that_fail_for_six_hours_leave_one_hole_that_a_backfill_fills():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load)
        fail_until(kit, loader, hours=7, minutes=1)
        kit.advance(hours=1)
        (hole,) = (record for record in kit.schedules.intervals("load") if record.is_hole)
        assert (hole.start.hour, hole.due.hour) == (0, 6)
        assert [job.id for job in kit.jobs(state=State.DEAD)] == [hole.id]
        kit.schedules.start_backfill("load", START + timedelta(hours=1), START + timedelta(hours=8))
        kit.advance(minutes=1)
        assert not any(record.is_hole for record in kit.schedules.intervals("load"))
    loader.runs.sort(key=lambda run: run.due)
    assert [run.due.hour for run in loader.runs] == [6, 7, 8]
    loader.assert_no_gaps()


@pytest.mark.parametrize(
    ("error", "overlap"), [(NameError(), "merge"), (NoRetry("no"), "merge"), (OSError(), "skip")]
)
def test_other_failed_runs_stay_holes(error, overlap):
    loader = Loader()
    loader.error = error
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load, overlap=overlap)
        kit.advance(hours=2, minutes=1)
        loader.error = None
        kit.advance(hours=1)
        assert kit.schedules.intervals("load")[0].is_hole
        assert kit.jobs(state=State.DEAD)
    assert {run.due - run.interval[0] for run in loader.runs} == {timedelta(hours=1)}


def test_the_next_run_does_not_repeat_the_steps_of_a_failed_run():
    app = App()
    starts = []

    def book(hour: int) -> None:
        starts.append(hour)

    def send() -> None:
        raise ConnectionRefusedError

    @app.periodic("0 * * * *")
    @app.job
    def bill(flow: Flow) -> None:
        flow.step(book, flow.run.interval[0].hour)
        flow.step(send)

    with Kit(app, start=START, check_flows=False) as kit:
        kit.advance(hours=3, minutes=30)
    assert starts == [0, 1, 2]


def test_each_period_runs_once_oldest_first():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "*/5 * * * *", loader.load, covers="same day")
        without_workers(kit, days=2, hours=8)
        kit.run()
    assert [run.period.day.day for run in loader.runs] == [1, 2, 3]
    loader.assert_no_gaps()


def test_a_new_rule_does_not_drop_the_times_that_the_old_one_missed():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load)
        without_workers(kit, hours=5, minutes=10)
        loader.app.schedule("load", "30 * * * *", loader.load)
        kit.advance(hours=1)
    assert [f"{run.due:%H:%M}" for run in loader.runs] == ["05:00", "05:30"]
    loader.assert_no_gaps()


@pytest.mark.parametrize(("covers", "days"), [("", [4]), ("same day", [1, 2, 3, 4])])
def test_only_periods_are_caught_up_after_a_pause(covers, days):
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 3 * * *", loader.load, covers=covers)
        kit.schedules.pause("load")
        kit.advance(days=3)
        kit.schedules.resume("load")
        kit.advance(days=1)
    assert [run.day.day for run in loader.runs] == days


def test_a_merged_run_stands_for_all_its_times():
    loader = Loader()
    reports = []

    @loader.app.job
    def report(ctx: Context) -> None:
        reports.append(ctx.run.due.hour)

    daily = PipelineBuilder("report")
    daily.stage(report, gate=RunDone("load"))()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load)
        loader.app.schedule("report", "30 2 * * *", daily.build())
        without_workers(kit, hours=5)
        kit.advance(minutes=1)
    assert len(loader.runs) == 1
    assert reports == [2]


def test_catch_up_settings_are_applied_or_refused():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("declared", "0 3 * * *", loader.load, catch_up_window="5m")
        loader.app.schedule("edited", "0 3 * * *", loader.load)
        kit.schedules.edit("edited", catch_up_window="5m")
        for name in ("declared", "edited"):
            assert kit.schedules.get(name).schedule.overlap is Overlap.SKIP
        with pytest.raises(Misuse, match="merge drops no late run"):
            kit.schedules.edit("edited", overlap="merge")


@pytest.mark.parametrize(
    ("cron", "settings", "end"),
    [
        ("0 1-23 * * *", {"overlap": "queue"}, "02:00"),
        ("0 1 * * *", {}, "07:00"),
        ("0 1 * * *", {"overlap": "skip"}, "02:00"),
        ("0 1 * * *", {"expires_after": "20m"}, "01:20"),
        ("0 1-23 * * *", {"covers": "previous hour"}, "07:00"),
    ],
)
def test_when_the_default_retries_of_a_run_end(cron, settings, end):
    loader = Loader()
    loader.error = ConnectionRefusedError()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", cron, loader.load, **settings)
        kit.advance(hours=7)
        first_end_unix_ms = min(
            job.job.history[-1].ended_unix_ms for job in kit.jobs(state=State.DEAD)
        )
    assert f"{datetime.fromtimestamp(first_end_unix_ms / 1000, UTC):%H:%M}" == end


@pytest.mark.parametrize(
    ("overlap", "stop", "state"),
    [
        ("merge", "pause", State.DONE),
        ("skip", "pause", State.CANCELLED),
        ("merge", "remove", State.CANCELLED),
    ],
)
def test_a_pause_stops_a_retry(overlap, stop, state):
    loader = Loader()
    loader.error = ConnectionRefusedError()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 1 * * *", loader.load, overlap=overlap)
        kit.advance(hours=1, minutes=1)
        getattr(kit.schedules, stop)("load")
        loader.error = None
        kit.advance(minutes=10)
        assert not loader.runs
        if stop == "pause":
            kit.schedules.resume("load")
        kit.advance(minutes=1)
        assert [job.state for job in kit.jobs()] == [state]


def test_the_explanation_of_a_held_retry_mentions_the_pause():
    loader = Loader()
    loader.error = ConnectionRefusedError()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 1 * * *", loader.load)
        kit.advance(hours=1, minutes=1)
        kit.schedules.pause("load")
        kit.advance(minutes=10)
        (job,) = kit.jobs()
        with pytest.raises(TimeoutError, match="not retried while its schedule is paused"):
            loader.app.handle(job.id).result(timeout=0)


def test_the_retry_of_a_push_is_not_sent_after_an_outage_of_the_workers():
    loader = Loader()
    loader.error = ConnectionRefusedError()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("push", "0 1 * * *", loader.load, overlap="skip")
        kit.advance(hours=1, minutes=1)
        loader.error = None
        without_workers(kit, hours=3)
        kit.run()
        assert [job.state for job in kit.jobs()] == [State.CANCELLED]
