"""Runs: what their jobs know of them, their history, and running a day again."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from coord.errors import Misuse
from coord.workers import (
    AllOf,
    App,
    Context,
    Flow,
    JobFailed,
    Kit,
    NotEnded,
    Overlap,
    Pipeline,
    RunInfo,
    RunTime,
    Signal,
    Stage,
    listed,
)
from coord.workers.timetable.relative_time import resolve_relative
from coord.workers.timetable.times import parse_time
from tests.workers.schedules.nightly import Nightly

BERLIN = "Europe/Berlin"


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_spawned_jobs_and_children_of_durable_functions_know_the_run(is_pipeline: bool) -> None:
    app = App()
    seen: dict[str, tuple[RunInfo, tuple[str, ...]]] = {}

    @app.job
    def leaf(ctx: Context, name: str) -> None:
        seen[name] = ctx.run, ctx.tags

    @app.job
    def durable(flow: Flow) -> None:
        leaf.enqueue(f"child of {flow.run.day}").result()

    @app.job
    def first(ctx: Context) -> None:
        seen["first"] = ctx.run, ctx.tags
        ctx.spawn(durable.call())
        ctx.spawn(leaf.call("spawned"), "later" if is_pipeline else "")

    stages = Stage("a", listed(first.call()), feeds=("later",)), Stage("later", after=("a",))
    with Kit(app, start="2026-03-29T22:00:00") as kit:
        what = Pipeline("p", stages) if is_pipeline else first.call()
        app.schedule("s", "30 0 * * *", what, zone=BERLIN, params={"region": "eu"})
        kit.advance(hours=1)
    run, tags = seen["first"]
    assert seen == dict.fromkeys(("first", "spawned", "child of 2026-03-30"), (run, tags))
    assert tags == ("schedule:s", "due:2026-03-29T22:30:00Z")
    assert (run.schedule, run.cause, run.params) == ("s", "due", {"region": "eu"})
    assert [each.isoformat() for each in run.interval] == [
        "2026-03-29T00:30:00+01:00",
        "2026-03-30T00:30:00+02:00",
    ]


@pytest.mark.parametrize("line", ["0 3 * * MON-FRI", "0 1,2,3,5 * * SUN", "30 2 * * *"])
def test_intervals_have_no_gap_or_overlap(line: str) -> None:
    app, runs = App(), list[RunInfo]()

    @app.job
    def note(ctx: Context) -> None:
        runs.append(ctx.run)

    with Kit(app, start="2026-04-01T00:00:00") as kit:
        app.schedule("s", line, note.call(), zone=BERLIN)
        dues = kit.schedules.start_backfill("s", "2026-03-21")
        kit.run()
    assert len(dues) > 5
    assert [run.interval for run in runs[1:]] == list(pairwise(dues))


def test_the_error_for_a_job_outside_a_run_explains_how_to_get_one(
    kit: Kit, nightly: Nightly
) -> None:
    with pytest.raises(JobFailed, match="is not part of a run"):
        nightly.step.options(result_ttl=1).enqueue("r").result()


def test_a_day_runs_again_with_other_parameters(kit: Kit, nightly: Nightly) -> None:
    @dataclass
    class Params:
        region: str
        since: date

    nightly.declare(params={"region": "eu", "since": date(2020, 1, 1)})
    made = kit.schedules.run("nightly", due=date(2026, 1, 5), params={"since": date(2021, 2, 3)})
    info = kit.pipelines.wait(made).info
    assert info is not None
    assert info.params_as(Params) == Params("eu", date(2021, 2, 3))
    assert (nightly.steps, nightly.states()) == (["5r", "5w"], "5:done")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"due": "2026-01-08T03:00"}, "in the future"),
        ({"due": "2026-01-05"}, "several times"),
        ({"due": "2026-01-05T04:00"}, "the next due time is 2026-01-05T15:00"),
        ({"due": "5 January"}, "write 2026"),
        ({"params": {"regoin": "us"}}, "no parameter 'regoin'; it has: region"),
        ({"params": {"region": 1}}, "Expected `str`"),
        ({"params": {"region": "x" * 5_000}}, "the maximum is 4096"),
    ],
)
def test_a_wrong_request_starts_nothing(
    kit: Kit, nightly: Nightly, options: dict[str, Any], message: str
) -> None:
    nightly.app.schedule("nightly", "0 3,15 * * *", nightly.pipeline(), params={"region": "eu"})
    with pytest.raises(Misuse, match=message):
        kit.schedules.run("nightly", **options)
    assert nightly.states() == ""


def test_a_stage_waits_for_its_hour_every_night(kit: Kit, nightly: Nightly) -> None:
    nightly.declare(AllOf((RunTime("06:00"), RunTime("1h"))))
    kit.advance(days=1, hours=5, minutes=59)
    assert nightly.steps == ["8r", "8w", "9r"]
    kit.advance(hours=1)
    kit.schedules.run("nightly")
    kit.run()
    assert nightly.states() == "8:done 9:done 9:done"


@pytest.mark.parametrize(
    ("text", "due", "expected"),
    [
        ("06:00", "2026-03-28T23:00", "2026-03-29T06:00+02:00"),
        ("7h", "2026-03-28T23:00", "2026-03-29T07:00+02:00"),
        ("2:30", "2026-03-29T01:00", "2026-03-29T03:30+02:00"),
        ("02:30", "2026-10-25T01:00", "2026-10-25T02:30+02:00"),
        ("02:30", "2026-10-25T02:00+01:00", "2026-10-25T02:30+01:00"),
        ("06:00", "2026-01-01T06:00", "2026-01-01T06:00+01:00"),
    ],
)
def test_relative_times_follow_the_clock_of_the_zone(text: str, due: str, expected: str) -> None:
    assert resolve_relative(text, parse_time(due, BERLIN), BERLIN) == parse_time(expected)


def test_a_pipeline_without_a_schedule_takes_a_scheduled_time(kit: Kit, nightly: Nightly) -> None:
    pipeline = nightly.pipeline(RunTime("06:00"))
    with pytest.raises(Misuse, match="pass `due`"):
        kit.pipelines.start(pipeline)
    for zone in (UTC, ZoneInfo(BERLIN)):
        kit.pipelines.wait(kit.pipelines.start(pipeline, due=datetime(2026, 1, 2, tzinfo=zone)))
    kit.pipelines.wait(kit.pipelines.start(pipeline, due=date(2026, 1, 2)))
    assert nightly.steps == ["2r", "2w"] * 3


def test_a_failed_run_names_its_day_error_and_arguments(kit: Kit, nightly: Nightly) -> None:
    nightly.declare()
    nightly.broken = {8}
    kit.advance(hours=4)
    (run,) = kit.schedules.runs("nightly")
    text = "\n".join(kit.pipelines.explain(run.id).lines())
    for part in ("due 2026-01-08 03:00 UTC", 'step {"what":"r"}', "no customer_id"):
        assert part in text
    kit.pipelines.remove(run.id)
    assert nightly.states() == "8:failed"


def test_a_retried_pipeline_obeys_the_overlap_policy(kit: Kit, nightly: Nightly) -> None:
    nightly.declare(Signal("go"))
    nightly.broken = {8}
    kit.advance(days=2)
    nightly.broken = set()
    failed, running = kit.schedules.runs("nightly")
    with pytest.raises(NotEnded, match=running.id):
        kit.pipelines.retry(failed.id)
    nightly.approve()
    kit.pipelines.retry(failed.id)
    kit.advance(days=1)
    assert nightly.states() == "8:running 9:done"
    nightly.approve()
    assert nightly.states() == "8:done 9:done 10:running"  # it has waited for the retry


@pytest.mark.parametrize("policy", [Overlap.SKIP, Overlap.ALLOW])
def test_a_retry_overlaps_if_that_is_asked_for_or_allowed(
    kit: Kit, nightly: Nightly, policy: Overlap
) -> None:
    nightly.declare(Signal("go"), overlap=policy)
    nightly.broken = {8}
    kit.advance(days=2)
    nightly.broken = set()
    kit.pipelines.retry(kit.schedules.runs("nightly")[0].id, overlap=policy is Overlap.SKIP)
    kit.run()
    assert nightly.states() == "8:running 9:running"


def test_the_history_follows_a_retried_job_and_is_bounded(kit: Kit, nightly: Nightly) -> None:
    nightly.app.schedule("nightly", timedelta(hours=1), nightly.step.call("r"), keep_runs=10)
    nightly.broken = {8}
    kit.advance(hours=12)
    first, *others = kit.schedules.runs("nightly")
    assert (first.number, first.state, len(others)) == (3, "failed", 9)
    assert "no customer_id" in first.error
    nightly.broken = set()
    for job in kit.jobs():
        nightly.app.jobs.replay(job.id)
    kit.run()
    assert nightly.states() == " ".join(["8:done"] * 10)
    assert kit.client.get("coord/group/@run/", prefix=True).count == 10


def test_a_run_without_a_stored_outcome_is_looked_up(kit: Kit, nightly: Nightly) -> None:
    nightly.declare()
    kit.advance(days=2)
    kit.client.delete("coord/group/@run/", prefix=True)  # as if 0.3.0 had ended them
    kit.pipelines.remove(kit.schedules.runs("nightly")[0].id)
    assert nightly.states() == "8:unknown 9:done"
