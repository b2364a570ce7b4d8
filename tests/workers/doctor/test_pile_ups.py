"""Work that piles up in an outage costs little, and the doctor names the option that bounds it."""

import logging
from datetime import UTC, datetime

import pytest

from coord.workers import App, Context, Kit, PipelineBuilder, RunDone, State, Unique
from coord.workers.gates.run_reads import RunHistory
from tests.workers.pipelines.sales import doctor

START = "2026-03-02T00:30:00Z"


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, "workers")


@pytest.mark.parametrize("unique", [None, Unique(key="inbox", policy="replace")])
def test_spawned_jobs_pile_up_only_without_the_option_that_is_named(unique):
    app = App()

    @app.job(unique=unique)
    def fetch() -> None:
        raise ConnectionRefusedError

    @app.periodic("*/10 * * * *")
    @app.job
    def poll(ctx: Context) -> None:
        ctx.spawn(fetch.call())

    with Kit(app, start=START, check_failures=False) as kit:
        kit.advance(minutes=25)
        (finding,) = doctor(kit, "queue default")
        assert len(kit.jobs(state=State.LATER)) == (1 if unique else 2)
    assert ('policy="replace"' in finding.text) == (unique is None)


def test_runs_behind_a_failing_job_name_the_retry_options():
    app = App()

    @app.periodic("0 * * * *", covers="previous hour")
    @app.job
    def load() -> None:
        raise FileNotFoundError

    with Kit(app, start=START, check_failures=False) as kit:
        kit.advance(hours=3)
        (finding,) = doctor(kit, "schedule load")
    assert "no_retry_for" in finding.text


class Reports:
    """A report for every six hours, which waits for a load that fails."""

    def __init__(self, **options):
        self.app = app = App()
        self.is_broken = True
        self.hours = []

        @app.periodic("0 */6 * * *")
        @app.job(max_attempts=1)
        def load() -> None:
            if self.is_broken:
                raise FileNotFoundError

        @app.job
        def report(ctx: Context) -> None:
            self.hours.append(ctx.run.due.hour)

        builder = PipelineBuilder("report")
        builder.stage(report, gate=RunDone("load"))()
        app.periodic("10 */6 * * *", builder.build(), **options)
        self.kit = Kit(app, start=START, check_failures=False)


@pytest.mark.parametrize(
    ("overlap", "about"), [("allow", "pipeline"), ("queue_all", "schedule report")]
)
def test_runs_behind_a_failed_upstream_run_name_if_failed(overlap, about):
    with Reports(overlap=overlap).kit as kit:
        kit.advance(hours=37)
        assert 'if_failed="fail"' in doctor(kit, about)[0].text


def test_upstream_runs_do_not_wake_the_pipelines_that_wait_for_other_ones(monkeypatch):
    readers = []
    read = RunHistory.awaited_at_gate

    def note_read(history, waiting_run, leaf):
        readers.append(waiting_run.number)
        return read(history, waiting_run, leaf)

    monkeypatch.setattr(RunHistory, "awaited_at_gate", note_read)
    with Reports(overlap="allow").kit as kit:
        kit.advance(hours=49)
    assert len(set(readers)) == 8
    # A gate is read when its run starts, and again after the run is marked as blocked.
    assert len(readers) < 20


@pytest.mark.parametrize("repair", ["retry", "run", "backfill", "mark"])
def test_each_repair_of_the_upstream_run_wakes_the_pipeline_that_waits_for_it(repair):
    reports = Reports(overlap="allow")
    app = reports.app
    due = datetime(2026, 3, 2, 12, tzinfo=UTC)
    due_unix_ms = int(due.timestamp()) * 1000

    @app.job
    def operator() -> None:  # within one call of the kit, because a new steward reads all gates
        reports.is_broken = False
        if repair == "retry":
            app.jobs.replay(next(run.id for run in app.schedules.runs("load") if run.due == due))
        elif repair == "run":
            app.schedules.run("load", due=due)
        elif repair == "backfill":
            app.schedules.backfill("load", due_unix_ms - 1, due_unix_ms)
        else:
            app.schedules.mark_done("load", due, reason="not needed")

    with reports.kit as kit:
        operator.options(delay="19h").enqueue()
        kit.advance(hours=20)
    assert reports.hours == [12]
