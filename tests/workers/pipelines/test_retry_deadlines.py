"""If a pipeline tolerates a failure and has a deadline, default retries end in time."""

import logging
from pathlib import Path

import pytest

from coord.workers import App, Flow, Kit, NothingToRetry, PipelineBuilder
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL, level_of
from coord.workers.jobs.job import Job, decode_job, encode_job
from coord.workers.pipelines.run import Run, StageRun, decode_run, encode_run

GOLDEN = Path(__file__).parents[2] / "golden" / "retry-deadlines-level-10.jsonl"


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, "workers")


class Night:
    """A stage that fails until a minute, and one that follows it. The first run is at minute 0."""

    def __init__(
        self, *, works_from=1_000, is_durable=False, has_child=False, parent_options=(), **options
    ):
        self.app = App()
        self.kit = Kit(self.app, start="2026-03-02T00:59:59Z", check_failures=False)
        self.attempts = []
        self.reports = []

        def fetch() -> None:
            self.attempts.append(self.minute)
            if self.minute < works_from:
                raise FileNotFoundError

        def fetch_durably(flow: Flow) -> None:
            flow.step(fetch)

        @self.app.job
        def report() -> None:
            self.reports.append(self.minute)

        self.fetch = self.app.job(**options)(fetch_durably if is_durable else fetch)
        self.report = report
        if has_child:
            child = self.fetch

            def fetch_in_child(flow: Flow) -> None:
                child.enqueue().result()

            self.fetch = self.app.job(**dict(parent_options))(fetch_in_child)

    @property
    def minute(self):
        return round((self.kit.now_unix_ms - 1_772_413_200_000) / 60_000)

    def build(self, *, timeout=0, on_failure="continue", when="success"):
        builder = PipelineBuilder("night", timeout=timeout)
        fetched = builder.stage(self.fetch, name="fetch", on_failure=on_failure)()
        builder.stage(self.report, after=fetched, when=when)()
        return builder.build()


@pytest.mark.parametrize(
    ("night", "stage_options", "last_attempt", "reports"),
    [
        ({}, {}, 18, [18]),
        ({"is_durable": True}, {}, 18, [18]),
        ({"has_child": True}, {}, 18, [18]),
        ({"has_child": True, "is_durable": True}, {}, 18, [18]),
        ({"has_child": True, "parent_options": {"max_attempts": 3}}, {}, 18, [18]),
        ({"has_child": True, "parent_options": {"retry_for": "1h"}}, {}, 18, [18]),
        ({"works_from": 12}, {}, 17, [17]),
        ({"retry_for": "1h"}, {}, 17, []),
        ({}, {"on_failure": "stop"}, 17, []),
        ({}, {"on_failure": "stop", "when": "failure"}, 17, [20]),
    ],
)
def test_retries_end_before_the_timeout_if_that_lets_a_stage_run(
    night, stage_options, last_attempt, reports
):
    night = Night(**night)
    with night.kit as kit:
        night.app.pipelines.start(night.build(timeout="20m", **stage_options))
        kit.advance(minutes=25)
    assert (night.attempts[-1], night.reports) == (last_attempt, reports)


@pytest.mark.parametrize(
    ("overlap", "stage_options", "reports"),
    [
        ("cancel_old", {}, [18, 38]),
        ("cancel_old", {"on_failure": "stop", "when": "failure"}, [18, 38]),
        ("cancel_old", {"on_failure": "stop"}, []),
        ("merge", {}, []),
    ],
)
def test_retries_end_before_the_next_run_cancels_the_pipeline(overlap, stage_options, reports):
    night = Night()
    night.app.periodic("*/20 * * * *", night.build(**stage_options), overlap=overlap)
    with night.kit as kit:
        kit.advance(minutes=39)
    assert night.reports == reports
    assert (18 in night.attempts) == bool(reports)


@pytest.mark.parametrize("is_child", [False, True])
@pytest.mark.parametrize("deadline", ["timeout", "cancel_old"])
def test_the_fallback_of_a_durable_function_runs_before_the_deadline(deadline, is_child):
    night = Night()

    @night.app.job
    def fetch_or_report(flow: Flow) -> None:
        try:
            if is_child:
                night.fetch.enqueue().result()
            else:
                flow.step(night.fetch.function)
        except Exception:  # noqa: BLE001 - only the deadline shortens the retries for it
            flow.step(night.report.function)

    with night.kit as kit:
        if deadline == "timeout":
            builder = PipelineBuilder("night", timeout="20m")
            builder.stage(fetch_or_report)()
            night.app.pipelines.start(builder.build())
        else:
            night.app.schedule(
                "night",
                "*/20 * * * *",
                fetch_or_report,
                overlap="cancel_old",
                covers="previous hour",
            )
        kit.advance(minutes=25)
    assert night.reports == [18]


def test_a_repair_restarts_the_retries_with_the_timeout():
    night = Night()
    with night.kit as kit:
        pipeline = night.app.pipelines.start(night.build(timeout="20m"))
        kit.advance(minutes=10)
        night.app.pipelines.cancel(pipeline)
        kit.advance(minutes=20)
        night.app.pipelines.retry(pipeline)
        kit.advance(minutes=25)
    assert night.reports == [48]


@pytest.mark.parametrize("has_child", [False, True])
def test_a_stage_that_continued_is_repaired_by_its_name(has_child):
    night = Night(works_from=32, has_child=has_child)
    with night.kit as kit:
        pipeline = night.app.pipelines.start(night.build(timeout="20m"))
        kit.advance(minutes=30)
        with pytest.raises(NothingToRetry, match="fetch continued after failed jobs"):
            night.app.pipelines.retry(pipeline)
        night.app.pipelines.retry(pipeline, "fetch")
        kit.advance(minutes=10)
    assert night.attempts[-1] == 32


def test_the_deadlines_are_stored_as_in_the_golden_file_at_any_level():
    stages = {"fetch": StageRun(_patience_end_unix_ms=9_100, _cancel_unix_ms=10_000)}
    run = Run("night", stages, 1_000, _cancel_unix_ms=10_000)
    job = Job("fetch", _cancel_unix_ms=10_000)
    run_line, job_line = GOLDEN.read_bytes().splitlines()
    assert (encode_run(run), decode_run(run_line), level_of(run)) == (run_line, run, OLDEST_LEVEL)
    assert (encode_job(job), decode_job(job_line), level_of(job)) == (job_line, job, OLDEST_LEVEL)
