"""By default a schedule drops no work, and a pause stops the retries of its job."""

from contextlib import nullcontext
from datetime import UTC, date, datetime, timedelta
from functools import partial
from itertools import pairwise

import pytest
from msgspec.structs import replace

from coord import Misuse, Refused
from coord.workers import (
    App,
    Context,
    Cron,
    Flow,
    Kit,
    NoRetry,
    Overlap,
    PipelineBuilder,
    RunDone,
    Snooze,
    State,
    all_done,
)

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


def overdue_at_eleven(kit, loader, cron="0 9 * * *", days=0):
    """Run a schedule on 1 January, and let the workers be down until 11:00 of a later day."""
    loader.app.schedule("load", cron, loader.load, covers_interval=True)
    kit.advance(days=1)
    without_workers(kit, days=days, hours=11)


def assert_later_runs(kit, loader, expected):
    kit.advance(days=1, hours=6)
    assert [f"{run.due:%d %H:%M}" for run in loader.runs if run.due.day > 1] == expected
    assert all(earlier.due == later.interval[0] for earlier, later in pairwise(loader.runs))
    records = loader.app.schedules.intervals("load", START + timedelta(days=1))
    assert {record.state for record in records} == {"done"}
    assert loader.app.schedules.get("load").state.missed == 0


@pytest.mark.parametrize(
    ("old", "days", "new", "expected"),
    [
        ("0 9", 0, "30 12", ["02 09:00", "03 12:30"]),
        ("0 9", 2, "30 12", ["04 09:00", "05 12:30"]),
        ("0 9", 0, "0 10", ["02 09:00", "03 10:00"]),
        ("0 9", 2, "0 10", ["04 09:00", "05 10:00"]),
        ("0 8,10", 0, "0 8,12", ["02 10:00", "03 08:00", "03 12:00"]),
    ],
)
def test_an_overdue_occurrence_runs_once_after_an_edit(old, days, new, expected, caplog):
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        overdue_at_eleven(kit, loader, f"{old} * * *", days)
        loader.app.schedules.edit("load", cron=f"{new} * * *")
        assert_later_runs(kit, loader, expected)
    assert "is missed" not in caplog.text


@pytest.mark.parametrize(("cron", "next_run"), [("0 15", "03 15:00"), ("0 9", "03 09:00")])
def test_an_overdue_occurrence_runs_once_after_two_edits(cron, next_run):
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        overdue_at_eleven(kit, loader)
        loader.app.schedules.edit("load", cron="30 12 * * *")
        without_workers(kit, hours=2)
        loader.app.schedules.edit("load", cron=f"{cron} * * *")
        assert_later_runs(kit, loader, ["02 09:00", next_run])


def test_the_preview_does_not_say_that_an_overdue_occurrence_has_run():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        overdue_at_eleven(kit, loader)
        old = kit.schedules.get("load").schedule
        change = kit.schedules.preview(old, replace(old, rule=Cron("30 12 * * *"))).occurrences[0]
    assert "is overdue; it runs as soon as it can" in change.text


@pytest.mark.parametrize("expiry", ["30m", "3h"])
def test_an_overdue_occurrence_that_can_expire_runs_only_at_its_new_time(expiry):
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 9 * * *", loader.load, expires_after=expiry)
        without_workers(kit, hours=11)
        loader.app.schedules.edit("load", cron="30 12 * * *")
        kit.advance(hours=6)
    assert [f"{run.due:%H:%M}" for run in loader.runs] == ["12:30"]


def test_an_overdue_one_time_schedule_runs_only_at_its_new_time():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", START + timedelta(hours=9), loader.load)
        without_workers(kit, hours=11)
        loader.app.schedule("load", START + timedelta(hours=12), loader.load)
        kit.advance(hours=6)
    assert [run.due.hour for run in loader.runs] == [12]


def fail_until(kit, loader, **duration):
    loader.error = ConnectionRefusedError()
    kit.advance(**duration)
    loader.error = None


class Hourly:
    """An hourly schedule of some kind of work, which prepares its interval and then loads it."""

    def __init__(self, kind):
        self.app = app = App()
        self.prepared = []
        self.loaded = []
        self.is_broken = lambda start: False

        def prepare(start: int) -> None:
            self.prepared.append(start)

        def store(start: int, end: int) -> None:
            if any(map(self.is_broken, range(start, end))):
                raise ConnectionRefusedError
            self.loaded += range(start, end)

        def hours(run):
            return [(time - START) // timedelta(hours=1) for time in run.interval]

        @app.job
        def job(ctx: Context) -> None:
            store(*hours(ctx.run))

        @app.job
        def checkpoint(ctx: Context) -> None:
            if ctx.position is None:
                prepare(hours(ctx.run)[0])
                ctx.checkpoint("prepared")
            store(*hours(ctx.run))

        @app.job
        def durable(flow: Flow) -> None:
            flow.step(prepare, hours(flow.run)[0])
            flow.step(store, *hours(flow.run))

        pipeline = PipelineBuilder("pipeline")
        pipeline.stage(job)()
        work = {"job": job, "checkpoint": checkpoint, "durable": durable}
        app.periodic("0 * * * *", work.get(kind) or pipeline.build(), name="load")

    def holes(self):
        return [record for record in self.app.schedules.intervals("load") if record.is_hole]


KINDS = ["job", "checkpoint", "durable", "pipeline"]


@pytest.mark.parametrize("kind", KINDS)
def test_an_outage_within_an_interval_leaves_no_gap_and_repeats_nothing(kind):
    hourly = Hourly(kind)
    with Kit(hourly.app, start=START, check_flows=False) as kit:
        kit.advance(minutes=90)
        hourly.is_broken = lambda start: True
        kit.advance(minutes=50)
        hourly.is_broken = lambda start: False
        kit.advance(minutes=350)
        assert not hourly.holes()
    assert hourly.loaded == list(range(8))
    assert hourly.prepared == sorted(set(hourly.prepared))


@pytest.mark.parametrize("repair", ["retry", "backfill"])
@pytest.mark.parametrize("kind", KINDS)
def test_an_hour_that_keeps_failing_is_the_only_hole_and_a_repair_fills_it(kind, repair):
    hourly = Hourly(kind)
    hourly.is_broken = lambda start: start == 1
    with Kit(hourly.app, start=START, check_flows=False) as kit:
        kit.advance(hours=3, minutes=50)
        if kind != "pipeline":  # the jobs of its stages do not know the schedule's next time
            assert hourly.loaded == [0, 2]
        kit.advance(hours=6, minutes=11)
        (hole,) = hourly.holes()
        assert hourly.loaded == [0, *range(2, 10)]
        hourly.is_broken = lambda start: False
        backfill = partial(kit.schedules.start_backfill, "load", START + timedelta(hours=1))
        if (kind, repair) == ("durable", "backfill"):  # a new job would repeat the first step
            with pytest.raises(Refused, match="coord job retry"):
                backfill(warn=len)
            return
        if repair == "backfill":
            backfill(warn=len)
        else:
            (kit.pipelines.retry if kind == "pipeline" else hourly.app.jobs.replay)(hole.id)
        kit.advance(minutes=1)
        assert not hourly.holes()
    assert sorted(hourly.loaded) == list(range(10))


def test_after_a_long_outage_each_failed_run_is_a_hole_and_the_next_is_on_time():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load)
        fail_until(kit, loader, hours=3, minutes=1)
        kit.advance(hours=1)
        holes = [record for record in kit.schedules.intervals("load") if record.is_hole]
        assert [hole.due.hour for hole in holes] == [1, 2]
        assert {job.id for job in kit.jobs(state=State.DEAD)} == {hole.id for hole in holes}
        kit.schedules.start_backfill("load", START + timedelta(hours=1), warn=len)
        kit.advance(minutes=1)
    assert [run.due.hour for run in loader.runs] == [3, 4, 1, 2]
    loader.runs.sort(key=lambda run: run.due)
    loader.assert_no_gaps()


@pytest.mark.parametrize(
    ("error", "overlap"), [(NameError(), "merge"), (NoRetry("no"), "merge"), (OSError(), "skip")]
)
def test_other_failed_runs_delay_nothing(error, overlap):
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


@pytest.mark.parametrize(
    ("settings", "skip_replaced", "refusal"),
    [
        ({}, False, "was run manually.*--again.*mark-done.*--skip-replaced"),
        ({"overlap": "queue_all"}, False, "was run manually.*backfill again$"),
        ({}, True, ""),
        ({"expires_after": "1d"}, False, ""),
        ({"overlap": "skip"}, False, ""),
    ],
)
def test_a_backfill_repeats_a_manual_run_only_on_request(settings, skip_replaced, refusal):
    loader = Loader()
    loader.error = NoRetry("no")
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 1 * * *", loader.load, **settings)
        kit.advance(hours=8)
        loader.error = None
        kit.schedules.run("load", warn=len)
        kit.run()
        with pytest.raises(Refused, match=refusal) if refusal else nullcontext():
            kit.schedules.start_backfill("load", START, skip_replaced=skip_replaced, warn=len)
        kit.advance(minutes=1)
        assert [run.due.hour for run in loader.runs] == [8]
        kit.schedules.start_backfill("load", START, failed=True, again=True)
        kit.advance(minutes=1)
    assert [run.due.hour for run in loader.runs] == [8, 1]


def test_each_period_runs_once_oldest_first():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "*/5 * * * *", loader.load, covers="same day")
        without_workers(kit, days=2, hours=8)
        kit.run()
    assert [run.period.day.day for run in loader.runs] == [1, 2, 3]
    loader.assert_no_gaps()


def test_a_late_upload_costs_no_later_night():
    loader = Loader()

    @loader.app.job(queue="uploads", partition="{day}/{shop}", latest_wins=True)
    def upload(day: date, shop: str) -> None: ...

    def deliver(day, *shops):
        for shop in shops:
            upload.enqueue(date(2026, 1, day), shop)
        kit.run()

    night = PipelineBuilder("nightly")
    night.stage(loader.load, gate=all_done("uploads", 2))()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("nightly", "30 23 * * *", night.build())
        deliver(1, "north")
        deliver(2, "north", "south")
        deliver(3, "north")
        kit.advance(days=3)
        deliver(1, "south")
        assert [run.day.day for run in loader.runs] == [1, 2]
        deliver(3, "south")
        assert [run.day.day for run in loader.runs] == [1, 2, 3]


def test_each_late_hour_waits_for_its_own_partitions():
    loader = Loader()

    @loader.app.job(queue="sensors", partition="{hour}/{plant}", latest_wins=True)
    def ingest(hour: datetime, plant: str) -> None: ...

    def deliver(plant, *hours):
        for hour in hours:
            ingest.enqueue(START + timedelta(hours=hour), plant)
        kit.run()

    hourly = PipelineBuilder("hourly")
    hourly.stage(loader.load, gate=all_done("sensors", 2))()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("hourly", "0 * * * *", hourly.build())
        without_workers(kit, hours=3)
        deliver("north", 0, 1, 2)
        assert loader.runs == []
        deliver("south", 0, 1)
        assert [run.due.hour for run in loader.runs] == [1, 2]
        deliver("south", 2)
    assert [run.due.hour for run in loader.runs] == [1, 2, 3]
    loader.assert_no_gaps()


@pytest.mark.parametrize(("gate", "days"), [(None, [3]), (RunDone("load"), [1, 2, 3])])
def test_a_pipeline_runs_once_unless_its_gates_wait_for_a_day(gate, days):
    loader = Loader()

    @loader.app.job
    def upstream() -> None: ...

    report = PipelineBuilder("report")
    report.stage(loader.load, gate=gate)()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", upstream, covers_interval=True)
        loader.app.schedule("report", "0 * * * *", report.build())
        without_workers(kit, days=2, hours=8)
        kit.advance(minutes=1)
    assert [run.day.day for run in loader.runs] == days
    loader.assert_no_gaps()


@pytest.mark.parametrize(
    ("rule", "covers", "hours", "day"),
    [("0 * * * *", "", 30, 2), ("0 3 * * *", "", 30, 2), ("0 3 * * *", "previous month", 80, 4)],
)
def test_a_late_run_has_the_day_of_its_latest_time(rule, covers, hours, day):
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", rule, loader.load, **({"covers": covers} if covers else {}))
        kit.advance(hours=4)
        without_workers(kit, hours=hours)
        kit.advance(minutes=1)
    assert loader.runs[-1].day.day == day


def test_a_new_rule_does_not_drop_the_times_that_the_old_one_missed():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 * * * *", loader.load)
        without_workers(kit, hours=5, minutes=10)
        loader.app.schedule("load", "30 * * * *", loader.load)
        kit.advance(hours=2)
    assert [f"{run.due:%H:%M}" for run in loader.runs] == ["05:00", "06:30"]
    loader.assert_no_gaps()


@pytest.mark.parametrize(
    ("settings", "days"),
    [({}, [4]), ({"covers": "same day"}, [4]), ({"overlap": "queue_all"}, [1, 2, 3, 4])],
)
def test_only_queue_all_catches_up_after_a_pause(settings, days):
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", "0 3 * * *", loader.load, **settings)
        kit.schedules.pause("load")
        kit.advance(days=3)
        kit.schedules.resume("load")
        kit.advance(days=1)
        assert [run.day.day for run in loader.runs] == days
        kit.schedules.start_backfill("load", START, missing=True)
        kit.run()
    assert sorted(run.day.day for run in loader.runs) == [1, 2, 3, 4]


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
        ("0 1-23 * * *", {"overlap": "queue"}, "01:54"),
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
        kit.advance(hours=1, minutes=5)
        getattr(kit.schedules, stop)("load")
        loader.error = None
        kit.advance(minutes=10)
        assert not loader.runs
        if stop == "pause":
            kit.schedules.resume("load")
        kit.advance(minutes=1)
        assert [job.state for job in kit.jobs()] == [state]


def test_a_short_failure_survives_the_removal_of_its_schedule():
    loader = Loader()
    with Kit(loader.app, start=START) as kit:
        loader.app.schedule("load", START + timedelta(hours=1), loader.load)
        fail_until(kit, loader, hours=1, minutes=1)
        kit.schedules.remove("load")
        kit.advance(minutes=5)
    assert len(loader.runs) == 1


def test_a_pause_does_not_hold_the_undos_of_a_cancelled_function():
    app = App()
    ledger = []

    def ship() -> None:
        raise ConnectionRefusedError

    @app.job
    def order(flow: Flow) -> None:
        flow.undo(ledger.append, "refunded")
        flow.step(ship)

    with Kit(app, start=START) as kit:
        app.schedule("order", "0 1 * * *", order)
        kit.advance(hours=1, minutes=1)
        kit.schedules.pause("order")
        kit.advance(minutes=10)
        (job,) = kit.jobs()
        app.handle(job.id).cancel()
        kit.advance(seconds=1)
        assert [job.state for job in kit.jobs()] == [State.CANCELLED]
    assert ledger == ["refunded"]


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
