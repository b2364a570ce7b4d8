"""After an outage, a late run is the run of the latest missed time."""

import re
from datetime import UTC, date, datetime
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest

from coord import Misuse, Refused
from coord.workers import (
    App,
    Approval,
    Context,
    Cron,
    Flow,
    Job,
    Kit,
    PipelineBuilder,
    RunDone,
    Schedule,
    Signal,
)
from coord.workers.jobs.run_info import unwatched
from coord.workers.schedules.scheduler.chore import BATCH_SCHEDULES
from coord.workers.timetable.intervals import Cause, Interval, read_fired
from coord.workers.values.classes import fields_of
from tests.workers.pipelines.sales import doctor
from tests.workers.schedules.scheduler.test_merging import without_workers

START = datetime(2026, 1, 1, tzinfo=UTC)
GOLDEN = Path(__file__).parents[3] / "golden" / "late-runs-level-10.jsonl"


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


def declare_billing(app, kind, read, **settings):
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
    app.periodic("0 3 * * *", work[kind], name="billing", **settings)
    return days


@pytest.mark.parametrize("kind", ["job", "spawning", "durable", "pipeline"])
@pytest.mark.parametrize(
    ("read", "is_reported"),
    [
        pytest.param(lambda run: run.day, True, id="day"),
        pytest.param(lambda run: run.due, True, id="due"),
        pytest.param(str, False, id="nothing"),
        pytest.param(fields_of, False, id="a serializer"),
        pytest.param(lambda run: (run.day, run.interval), True, id="interval"),
        pytest.param(lambda run: run.due_unix_ms, True, id="due_unix_ms"),
        pytest.param(lambda run: (run.due, run.previous_unix_ms), True, id="previous_unix_ms"),
    ],
)
def test_earlier_days_are_holes_whatever_the_late_run_reads(kind, read, is_reported):
    holes = [2, 3]
    app = App()
    days = declare_billing(app, kind, read)
    with Kit(app, start=START, check_flows=False) as kit:
        kit.advance(hours=4)
        kit.advance(days=3, workers=False)
        kit.advance(days=1)
        assert days == [1, 4, 5]
        assert [hole.due.day for hole in kit.schedules.intervals("billing", holes=True)] == holes
        (line,) = kit.schedules.day("2026-01-02").due_times
        assert line.outcome == "missed"
        reports = [finding.text for finding in doctor(kit, "schedule")]
        assert ["2026-01-03" in text for text in reports] == [True] * is_reported

        kit.schedules.start_backfill("billing", START, missing=True, again=True)
        kit.advance(minutes=1)
        assert days == [1, 4, 5, *holes]
        assert not kit.schedules.intervals("billing", holes=True)
        assert not doctor(kit, "schedule")


def miss_two_days(kit):
    """Let the run of 1 January take place, and the next one late on 4 January."""
    kit.advance(hours=4)
    kit.advance(days=3, workers=False)
    kit.advance(hours=3)


def list_holes(kit):
    return [hole.due.day for hole in kit.schedules.intervals("billing", holes=True)]


READS = {"day": lambda run: run.day, "nothing": str, "interval": lambda run: run.interval}


@pytest.mark.parametrize("repair", ["backfill", "mark"])
@pytest.mark.parametrize("read", READS)
def test_run_done_waits_for_the_days_that_a_late_run_has_merged(read, repair):
    app = App()
    days = declare_billing(app, "job", READS[read])
    reports = declare_report(app, days)
    with Kit(app, start=START) as kit:
        miss_two_days(kit)
        assert not reports
        if repair == "backfill":
            kit.schedules.start_backfill("billing", START, missing=True, again=read == "interval")
        else:
            kit.schedules.mark_done("billing", "2026-01-02", "2026-01-03", reason="included")
        kit.advance(minutes=1)
    assert reports == [[1, 2, 3, 4] if repair == "backfill" else [1, 4]]


@pytest.mark.parametrize("read", READS)
def test_with_covers_interval_a_late_run_counts_for_its_earlier_days(read):
    app = App()
    days = declare_billing(app, "job", READS[read], covers_interval=True)
    reports = declare_report(app, days)
    with Kit(app, start=START) as kit:
        miss_two_days(kit)
        assert not doctor(kit, "schedule")
        kit.schedules.edit("billing", covers_interval=False)  # each run keeps its own setting
        assert not list_holes(kit)
        with pytest.raises(Misuse, match="remove covers or covers_interval"):
            kit.schedules.edit("billing", covers="same day", covers_interval=True)
    assert reports == [[1, 4]]


def test_days_that_a_late_run_may_have_processed_run_only_after_a_confirmation():
    app = App()
    days = declare_billing(app, "job", READS["interval"])
    with Kit(app, start=START) as kit:
        miss_two_days(kit)
        with pytest.raises(Refused, match=r"mark-done.*--again"):
            kit.schedules.start_backfill("billing", START, missing=True)
        with pytest.raises(Refused, match=r"mark-done.*--again"):
            kit.schedules.run("billing", due="2026-01-02")
        (finding,) = doctor(kit, "schedule")
        assert "covers_interval=True" in finding.text
        first, last = re.search(r"mark-done billing --due (\S+) --to (\S+)", finding.text).groups()
        kit.schedules.mark_done("billing", first, last, reason="included")
        assert not list_holes(kit)
        assert not doctor(kit, "schedule")
    assert days == [1, 4]


@pytest.mark.parametrize(
    ("read", "holes", "is_open"),
    [("day", [2, 3], False), ("nothing", [2, 3], True), ("interval", [], True)],
)
def test_a_late_run_of_the_previous_release_keeps_its_meaning(read, holes, is_open):
    app = App()
    days = declare_billing(app, "job", READS[read])
    reports = declare_report(app, days)
    with Kit(app, start=START) as kit:
        kit.advance(hours=4)
        kit.advance(days=3, workers=False)
        kit.advance(minutes=1)
        job_space = kit._world.store.job_space
        late = kit._wait_for(read_fired(job_space.client, job_space.places, "billing"))[-1]
        key = job_space.places.fired_run("billing", late.number) + late.job_id.encode()
        record = msgspec.structs.replace(late.firing, _covers_interval=None)
        kit._wait_for(job_space.client.put(key, msgspec.json.encode(record)))
        kit.advance(hours=3)
        assert list_holes(kit) == holes
        assert bool(doctor(kit, "schedule")) == (read == "day")
    assert bool(reports) == is_open


def test_the_records_are_written_and_read_as_in_the_golden_file():
    records = (
        Schedule("billing", Job("bill"), Cron("0 3 * * *"), covers_interval=True),
        Interval(9, Cause.DUE, merged_from_unix_ms=5, _covers_interval=True),
        Interval(9, Cause.DUE, merged_from_unix_ms=5, _notes_reads=True, _covers_interval=False),
    )
    for record, line in zip(records, GOLDEN.read_bytes().splitlines(), strict=True):
        assert msgspec.json.encode(record) == line
        assert msgspec.json.decode(line, type=type(record)) == record


@pytest.mark.parametrize("overlap", ["merge", "allow"])
def test_a_pipeline_with_an_approval_runs_for_each_day(overlap):
    app = App()
    paid = []

    @app.job
    def pay(ctx: Context) -> None:
        paid.append(ctx.run.day.day)

    payout = PipelineBuilder("payout")
    payout.stage(pay, gate=Approval("finance"))()
    app.periodic("0 3 * * *", payout.build())
    with Kit(app, start=START) as kit:
        kit.advance(days=3, hours=5)
        (finding,) = doctor(kit, "schedule")
        assert 'set overlap="allow"' in finding.text
        kit.schedules.edit("payout", overlap=overlap)
        order = [1, 2, 3, 4] if overlap == "merge" else [4, 2, 3, 1]
        for day in order:
            kit.advance(minutes=1)
            kit.schedules.signal("payout", "finance", due=date(2026, 1, day))
        kit.advance(minutes=1)
    assert paid == order


@pytest.mark.parametrize("repair", ["run", "mark"])
@pytest.mark.parametrize(
    ("old", "new", "edit_hour", "lost"),
    [(23, 1, 12, [2]), (23, 1, 23.5, [3]), (22, 23, 12, []), (1, 23, 12, [])],
)
def test_a_date_that_an_edit_leaves_without_a_run_is_a_hole(old, new, edit_hour, lost, repair):
    app = App()
    days = []

    @app.job
    def bill(ctx: Context) -> None:
        days.append(ctx.run.day.day)

    with Kit(app, start=START) as kit:
        app.schedule("billing", f"0 {old} * * *", bill)
        kit.advance(hours=24 + edit_hour)
        kit.schedules.edit("billing", cron=f"0 {new} * * *")
        kit.advance(hours=95.75 - edit_hour)
        assert list_holes(kit) == lost
        assert {*days} == {1, 2, 3, 4, 5} - {*lost}
        for day in lost:
            if repair == "run":
                kit.schedules.run("billing", due=date(2026, 1, day), again=True)
            else:
                kit.schedules.mark_done("billing", date(2026, 1, day), reason="no sales")
        kit.advance(minutes=1)
        assert not list_holes(kit)
        assert [days.count(day) for day in lost] == [repair == "run"] * len(lost)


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
