"""After an outage, a late run is the run of the latest missed time."""

from datetime import UTC, date, datetime
from itertools import pairwise

import pytest

from coord.workers import App, Context, Flow, Kit, PipelineBuilder, RunDone, Signal
from coord.workers.jobs.run_info import unwatched
from coord.workers.schedules.scheduler.chore import BATCH_SCHEDULES
from coord.workers.values.classes import fields_of
from tests.workers.pipelines.sales import doctor
from tests.workers.schedules.scheduler.test_merging import without_workers

pytestmark = pytest.mark.quick
START = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize("is_new_steward", [True, False])
def test_overdue_runs_of_all_schedules_start_in_the_order_of_their_times(is_new_steward):
    app = App()
    times = []

    @app.job
    def note(ctx: Context) -> None:
        times.append(ctx.run.due)

    count = BATCH_SCHEDULES + 6
    with Kit(app, start=START) as kit:
        for number in range(count):
            app.schedule(f"s{number}", f"{number % 60} {number * 7 % 24} * * *", note)
        if is_new_steward:
            kit.advance(hours=36, workers=False)
        else:
            kit.run()
            without_workers(kit, hours=36)
        kit.run()
    assert len(times) == count
    assert times == sorted(times)


@pytest.mark.parametrize("overlap", ["merge", "queue_all"])
@pytest.mark.parametrize(
    "skipped", [(1,), (2,), (3,), (4,), (1, 2), (2, 3), (1, 4), (1, 2, 3, 4)], ids=str
)
def test_waiting_times_can_be_skipped_after_an_edit_and_a_pause(overlap, skipped):
    app = App()
    intervals = []

    @app.job
    def load(ctx: Context) -> None:
        intervals.append(ctx.run.interval)

    times = {1: "01:00", 2: "02:00", 3: "03:10", 4: "04:10", 5: "05:10"}
    with Kit(app, start=START) as kit:
        app.schedule("load", "0 * * * *", load, overlap=overlap)
        kit.advance(hours=2, minutes=30, workers=False)
        kit.schedules.edit("load", cron="10 * * * *")
        kit.advance(hours=2, workers=False)
        kit.schedules.pause("load")
        lines = {
            f"{datetime.fromtimestamp(line.due_unix_ms / 1000, UTC):%H:%M}": line.occurrence
            for line in kit.schedules.day("2026-01-01").due_times
        }
        result = kit.schedules.act_on_occurrences("skip", [lines[times[n]] for n in skipped])
        assert not result.rejected
        kit.schedules.resume("load")
        kit.run()
        kit.advance(hours=1)
        outcomes = [line.outcome for line in kit.schedules.day("2026-01-01").due_times]
    wanted = [time for number, time in times.items() if number not in skipped]
    assert [f"{end:%H:%M}" for _, end in intervals] == wanted[-2 if overlap == "merge" else 0 :]
    assert {outcomes[number - 1] for number in skipped} == {"skipped"}
    assert all(earlier[1] == later[0] for earlier, later in pairwise(intervals))


def declare_billing(app, kind, read):
    """Declare daily work of some kind that calls `read` with its run; return the days it got."""
    days = []

    def bill(run) -> None:
        read(run)
        days.append(unwatched(run).day.day)

    @app.job
    def job(ctx: Context) -> None:
        bill(ctx.run)

    @app.job
    def spawning(ctx: Context) -> None:
        ctx.spawn(job.call())

    @app.job
    def durable(flow: Flow) -> None:
        run = flow.run

        def charge() -> None:
            bill(run)

        flow.step(charge)
        flow.sleep(1)

    pipeline = PipelineBuilder("billing")
    pipeline.stage(job)()
    work = {"job": job, "spawning": spawning, "durable": durable, "pipeline": pipeline.build()}
    app.periodic("0 3 * * *", work[kind], name="billing")
    return days


@pytest.mark.parametrize("kind", ["job", "spawning", "durable", "pipeline"])
@pytest.mark.parametrize(
    ("read", "holes", "is_reported"),
    [
        pytest.param(lambda run: run.day, [2, 3], True, id="day"),
        pytest.param(lambda run: run.due, [2, 3], True, id="due"),
        pytest.param(str, [2, 3], False, id="nothing"),
        pytest.param(fields_of, [2, 3], False, id="a serializer"),
        pytest.param(lambda run: (run.day, run.interval), [], False, id="interval"),
        pytest.param(lambda run: run.due_unix_ms, [2, 3], True, id="due_unix_ms"),
        pytest.param(lambda run: (run.due, run.previous_unix_ms), [], False, id="previous_unix_ms"),
    ],
)
def test_earlier_days_are_holes_unless_the_late_run_reads_its_interval(
    kind, read, holes, is_reported
):
    app = App()
    days = declare_billing(app, kind, read)
    with Kit(app, start=START, check_flows=False) as kit:
        kit.advance(hours=4)
        kit.advance(days=3, workers=False)
        kit.advance(days=1)
        assert days == [1, 4, 5]
        assert [hole.due.day for hole in kit.schedules.intervals("billing", holes=True)] == holes
        (line,) = kit.schedules.day("2026-01-02").due_times
        assert line.outcome == ("missed" if holes else "skipped")
        reports = [finding.text for finding in doctor(kit, "schedule")]
        assert ["2026-01-03" in text for text in reports] == [True] * is_reported

        kit.schedules.start_backfill("billing", START, missing=True)
        kit.advance(minutes=1)
        assert days == [1, 4, 5, *holes]
        assert not kit.schedules.intervals("billing", holes=True)
        assert not doctor(kit, "schedule")


@pytest.mark.parametrize(
    ("read", "left_out"),
    [
        pytest.param(lambda run: run.day, [2, 3], id="day"),
        pytest.param(str, [], id="nothing"),
        pytest.param(lambda run: (run.day, run.interval), [], id="interval"),
    ],
)
def test_run_done_waits_for_the_days_that_a_late_run_has_left_out(read, left_out):
    app = App()
    days = declare_billing(app, "job", read)
    reports = declare_report(app, days)
    with Kit(app, start=START) as kit:
        kit.advance(hours=4)
        kit.advance(days=3, workers=False)
        kit.advance(hours=3)
        if left_out:
            assert not reports
            kit.schedules.start_backfill("billing", START, missing=True)
            kit.advance(minutes=1)
    assert reports == [[1, *left_out, 4]]


@pytest.mark.parametrize("stage", ["", "job"])
def test_a_pipeline_that_run_done_waits_for_runs_each_missed_day(stage):
    app = App()
    days = declare_billing(app, "pipeline", lambda run: run.day)
    reports = declare_report(app, days, stage)
    with Kit(app, start=START) as kit:
        kit.advance(hours=4)
        kit.advance(days=3, workers=False)
        kit.advance(hours=3)
    assert days == [1, 2, 3, 4]
    assert reports == [days]


def declare_report(app, days, stage=""):
    """Declare a pipeline that waits for four days of billing; return the days that it has seen."""
    reports = []

    @app.job
    def total() -> None:
        reports.append(sorted(days))

    report = PipelineBuilder("report")
    report.stage(total, gate=RunDone("billing", stage=stage))()
    app.periodic("0 6 4 * *", report.build())
    return reports


def test_each_day_of_a_pipeline_waits_for_its_own_signal():
    app = App()
    days = []

    @app.job
    def load(ctx: Context) -> None:
        days.append([time.day for time in ctx.run.interval])

    night = PipelineBuilder("nightly")
    night.stage(load, gate=Signal("north"))()
    app.periodic("0 3 * * *", night.build())
    with Kit(app, start=START) as kit:
        kit.advance(days=1, hours=4, workers=False)
        kit.schedules.signal("nightly", "north", due=date(2026, 1, 2))
        kit.advance(minutes=1)
        assert not days
        kit.schedules.signal("nightly", "north", due=date(2026, 1, 1))
        kit.advance(minutes=1)
    assert days == [[31, 1], [1, 2]]
