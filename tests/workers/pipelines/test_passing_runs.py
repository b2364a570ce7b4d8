"""A run whose `RunDone` needs a person lets later runs pass, unless its schedule has an order."""

import re
from datetime import date
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from coord.workers import (
    App,
    Approval,
    Context,
    Flow,
    Kit,
    NoRetry,
    PipelineBuilder,
    RunDone,
    RunInfo,
    Snooze,
)
from coord.workers.jobs.keys import Places
from coord.workers.pipelines.gating.passed_runs import SUCCEEDED, build_return_ops
from coord.workers.pipelines.lock_queue import LockQueue
from coord.workers.pipelines.stepper import Stepper
from tests.coord.cli.jobs.conftest import JobCommands
from tests.workers.pipelines.sales import doctor

GOLDEN = Path(__file__).parents[2] / "golden" / "passed-runs-level-10.txt"
BAD_DAY = date(2026, 3, 1)


class Reports:
    """A nightly load that has some trouble on 1 March, and a report that takes an hour."""

    def __init__(self, trouble, *, waits_for_itself=False, **settings):
        self.app = app = App()
        self.kit = Kit(app, start="2026-03-01T00:00:00Z", check_failures=False, check_flows=False)
        self.trouble = trouble
        self.days = []
        self.summaries = []
        staging = []
        snoozed = set()

        def has(kind, run):
            return self.trouble == kind and run.day == BAD_DAY

        @app.job
        def notify(ctx: Context) -> None:
            if has("dead notice", ctx.run):
                raise NoRetry("no such channel")
            if has("slow notice", ctx.run):
                raise Snooze(after="1d")

        @app.job
        def follow_up(flow: Flow) -> None:
            flow.sleep("4d")

        @app.periodic("0 2 * * *", covers="same day")
        @app.job
        def load(ctx: Context) -> None:
            if has("failure", ctx.run):
                raise NoRetry("corrupt file")
            ctx.spawn(follow_up.call() if has("sleep", ctx.run) else notify.call())

        @app.job
        def extract(ctx: Context) -> None:
            staging[:] = [ctx.run.day]

        @app.job
        def publish(ctx: Context) -> None:
            if ctx.id not in snoozed:
                snoozed.add(ctx.id)
                raise Snooze(after="1h")
            self.days.append(ctx.run.day.day if staging == [ctx.run.day] else None)

        @app.job
        def summarize(ctx: Context) -> None:
            self.summaries.append(ctx.run.day.day)

        report = PipelineBuilder("report")
        extracted = report.stage(extract, gate=RunDone("load"))()
        report.stage(
            publish, after=extracted, gate=RunDone("report") if waits_for_itself else None
        )()
        app.periodic("0 3 * * *", report.build(), covers="same day", **settings)
        summary = PipelineBuilder("summary")
        summary.stage(summarize, gate=RunDone("report"))()
        app.periodic("0 6 * * *", summary.build(), covers="same day")

    def pass_three_nights(self):
        """Stop while the report of 3 March is working, unless it is held up."""
        self.kit.run()
        if self.trouble == "pause":
            self.app.schedules.pause("load", until="2026-03-01T02:10:00Z")
        self.kit.advance(days=2, hours=3, minutes=30)

    def repair(self):
        self.trouble = ""
        self.app.schedules.run("load", due=BAD_DAY, overlap=True)
        self.kit.advance(hours=8)

    def list_outdated(self):
        return [run.due.day for run in self.app.schedules.intervals("report", outdated=True)]


@pytest.mark.parametrize(
    ("trouble", "how"),
    [
        ("failure", "has not succeeded"),
        ("dead notice", "has not succeeded"),
        ("pause", "has no run"),
    ],
)
def test_a_bad_night_holds_up_only_its_own_runs(trouble, how):
    reports = Reports(trouble)
    with reports.kit as kit:
        reports.pass_three_nights()
        assert (reports.days, reports.summaries) == ([2], [2])
        why = f"it waits for load of 2026-03-01 02:00 UTC, which {how}"
        assert sum(why in finding.text for finding in doctor(kit, "pipeline")) == 1
        assert not reports.list_outdated()
        reports.repair()
        assert reports.days == [2, 3, 1]
        assert sorted(reports.summaries) == [1, 2, 3]
        kit.advance(days=1)
        assert reports.list_outdated() == [2, 3]


def test_a_schedule_that_may_overlap_does_not_block_the_chain_behind_it():
    reports = Reports("failure", overlap="allow")
    with reports.kit as kit:
        reports.pass_three_nights()
        assert reports.summaries == [2]
        assert any("waits for load of 2026-03-01" in f.text for f in doctor(kit, "pipeline"))
        reports.repair()
        assert sorted(reports.summaries) == [1, 2, 3]
        assert not reports.list_outdated()


def test_the_doctor_names_the_missing_input_within_minutes():
    reports = Reports("dead notice")
    with reports.kit as kit:
        kit.advance(hours=3, minutes=15)
        (finding,) = doctor(kit, "pipeline")
        assert "coord schedule run load --due 2026-03-01T02:00" in finding.text


def test_recompute_reruns_the_runs_that_have_passed_once():
    reports = Reports("failure", recompute="35d")
    with reports.kit:
        reports.pass_three_nights()
        reports.repair()
        assert reports.days == [2, 3, 1, 2, 3]
        assert not reports.list_outdated()


def test_a_sleeping_function_holds_up_only_its_own_day():
    reports = Reports("sleep")
    with reports.kit as kit:
        reports.pass_three_nights()
        assert reports.days == [2]
        assert any("unfinished spawned jobs" in finding.text for finding in doctor(kit, "pipeline"))
        kit.advance(days=2, hours=3)
        assert reports.days == [2, 3, 4, 1, 5]


def test_a_run_that_only_waits_for_a_slow_job_keeps_its_place():
    reports = Reports("slow notice")
    with reports.kit as kit:
        reports.pass_three_nights()
        assert reports.days == []
        reports.trouble = ""
        kit.advance(days=1, hours=6)
        assert reports.days == [1, 2, 3, 4]
        assert not reports.list_outdated()


@pytest.mark.parametrize("order", [{"overlap": "queue_all"}, {"waits_for_itself": True}], ids=str)
def test_a_declared_order_is_kept(order):
    reports = Reports("failure", **order)
    with reports.kit:
        reports.pass_three_nights()
        assert reports.days == []
        reports.repair()
        assert reports.days == [1, 2, 3]
        assert not reports.list_outdated()


def test_the_record_is_written_as_in_the_golden_file():
    run = RunInfo(9, 5, schedule="night")
    _, put = build_return_ops(Places(b"coord/"), "00000000000000070000", run)
    assert GOLDEN.read_bytes().split() == [put.key, SUCCEEDED]


class Ledger:
    """A nightly load that fails on some days, and a pipeline whose second stage can have a gate."""

    def __init__(self, *bad_days):
        self.app = app = App()
        self.kit = Kit(app, start="2026-03-01T00:00:00Z", check_failures=False)
        self.bad_days = {*bad_days}
        self.read_days = []
        self.booked_days = []

        @app.periodic("0 2 * * *")
        @app.job
        def load(ctx: Context) -> None:
            if ctx.run.day.day in self.bad_days:
                raise NoRetry("corrupt file")

        @app.job
        def read(ctx: Context) -> None:
            self.read_days.append(ctx.run.day.day)

        @app.job
        def book(ctx: Context) -> None:
            self.booked_days.append(ctx.run.day.day)

        self._jobs = read, book

    def release(self, gate=None, cron="0 3 * * *"):
        read, book = self._jobs
        ledger = PipelineBuilder("ledger")
        ledger.stage(book, after=ledger.stage(read, gate=RunDone("load"))(), gate=gate)()
        self.app.schedule("ledger", cron, ledger.build())

    def repair(self, day):
        self.bad_days.remove(day)
        self.app.schedules.run("load", due=date(2026, 3, day), overlap=True)
        self.kit.advance(seconds=23)


def follow_advice(kit, finding, command):
    """Run the `coord schedule` command that a finding names, word for word."""
    words = re.search(f"coord (schedule {command} [^;]*)", finding.text)[1].split()
    coord = JobCommands()
    coord.cluster = kit._world.cluster
    with mock.patch("time.time_ns", return_value=kit.now_unix_ms * 10**6):
        result = coord(*words)
    assert result.exit_code == 0, result.output
    kit.advance(minutes=1)


def test_repaired_runs_start_oldest_first_and_as_soon_as_the_lock_is_free():
    ledger = Ledger(1, 2)
    with ledger.kit as kit:
        ledger.release(Approval("finance"))
        kit.advance(days=4, hours=9)  # 3 March waits for its approval, and two days wait behind it
        ledger.repair(2)
        ledger.repair(1)
        for _ in range(5):
            ledger.app.schedules.signal(
                "ledger", "finance", due=date(2026, 3, ledger.read_days[-1])
            )
            kit.run()
        assert ledger.booked_days == [3, 1, 2, 4, 5]
        outdated = ledger.app.schedules.intervals("ledger", outdated=True)
        assert [run.due.day for run in outdated] == [3]


def test_a_run_that_waits_for_the_lock_is_rarely_stepped(monkeypatch):
    ledger = Ledger(1)
    with ledger.kit as kit:
        ledger.release(Approval("finance"))
        kit.advance(days=2, hours=9)
        ledger.repair(1)
        steps = []
        step = Stepper.step
        monkeypatch.setattr(Stepper, "step", lambda *args: steps.append(args) or step(*args))
        kit.advance(hours=1)
        assert ledger.read_days == [2]
        assert len(steps) <= 10


def test_a_run_that_leaves_the_lock_queue_wakes_the_next():
    woken = []
    queue = LockQueue(woken.append)
    for due, pipeline in enumerate(["first", "second", "third"]):
        queue.join(pipeline, SimpleNamespace(schedule="ledger", info=RunInfo(due, 0)))
    queue.leave("first")
    queue.leave("first")
    assert woken == ["second"]


@pytest.mark.parametrize("edit_hour", [1, 12], ids=["before the run", "while it waits"])
def test_a_date_that_an_edit_has_lost_opens_no_gate(edit_hour):
    ledger = Ledger()
    with ledger.kit as kit:
        ledger.app.schedules.edit("load", cron="0 23 * * *")
        ledger.release()
        kit.advance(days=2, hours=edit_hour, minutes=30)
        ledger.app.schedules.edit("load", cron="0 1 * * *")
        kit.advance(days=1, hours=4)
        assert ledger.booked_days == [1, 2, 4]
        (finding,) = doctor(kit, "pipeline")
        assert "load of 2026-03-03 23:00 UTC, which has no run" in finding.text
        follow_advice(kit, finding, "run")
        assert ledger.booked_days == [1, 2, 4, 3]


def test_a_weekly_run_waits_for_a_date_that_an_edit_has_lost():
    ledger = Ledger()
    with ledger.kit as kit:
        ledger.app.schedules.edit("load", cron="0 23 * * *")
        ledger.release(cron="0 3 * * fri")
        kit.advance(days=2, hours=12)
        ledger.app.schedules.edit("load", cron="0 1 * * *")
        kit.advance(days=3)
        assert not ledger.booked_days
        (finding,) = doctor(kit, "pipeline")
        follow_advice(kit, finding, "run")
        assert ledger.booked_days == [6]


@pytest.mark.parametrize("command", ["mark-done", "backfill"])
@pytest.mark.parametrize("reads_interval", [False, True])
def test_one_command_of_the_doctor_repairs_all_days_of_an_outage(reads_interval, command):
    app = App()
    reported_days = []

    @app.periodic("0 2 * * *")
    @app.job
    def refresh(ctx: Context) -> None:
        assert not reads_interval or ctx.run.interval

    @app.job
    def report(ctx: Context) -> None:
        reported_days.append(ctx.run.day.day)

    reports = PipelineBuilder("report")
    reports.stage(report, gate=RunDone("refresh"))()
    app.periodic("0 3 * * *", reports.build())
    with Kit(app, start="2026-03-01T00:00:00Z") as kit:
        kit.advance(days=2, hours=9, workers=False)
        kit.advance(minutes=15)
        finding = doctor(kit, "pipeline")[0]
        assert "covers_interval" in finding.text
        follow_advice(kit, finding, command)
    assert reported_days == [3, 1, 2]


def test_the_doctor_names_the_run_that_holds_the_lock():
    ledger = Ledger(1)
    with ledger.kit as kit:
        ledger.release(Approval("finance"))
        kit.advance(days=1, hours=9)
        ledger.repair(1)
        (finding,) = (found for found in doctor(kit, "pipeline") if found.problem == "stalled")
        assert "it cannot start until ledger of 2026-03-02 03:00 UTC has ended" in finding.text


def test_an_order_that_is_declared_after_a_bad_night_causes_no_deadlock():
    ledger = Ledger(1)
    with ledger.kit as kit:
        ledger.release()
        kit.advance(days=1, hours=2, minutes=50)
        ledger.release(RunDone("ledger"))
        kit.advance(minutes=20)
        assert not ledger.read_days
        ledger.repair(1)
        assert ledger.read_days == ledger.booked_days == [1, 2]
