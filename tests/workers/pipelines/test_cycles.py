"""Four runs a day, each of which builds on the one before: backfills, releases and repairs."""

from datetime import timedelta
from typing import Any

import pytest

from coord.workers import (
    AllOf,
    AnyOf,
    App,
    Context,
    Kit,
    NoRetry,
    PipelineBuilder,
    ProblemStore,
    RunDone,
    RunTime,
    Signal,
    Size,
    Snooze,
)

app = App()
broken: set[Any] = set()
begun: set[Any] = set()
ran: list[Any] = []
DAY = "2026-01-01"
PREVIOUS = RunDone("cycle")


@app.job
def work(ctx: Context, name: str) -> None:
    label = f"{name} {ctx.run.due:%H}"
    if label in broken:
        raise NoRetry("broken")
    begun.symmetric_difference_update({(name, ctx.run.due)})
    if (name, ctx.run.due) in begun:
        raise Snooze(after=timedelta(hours=4))
    ran.append(label)


@pytest.fixture
def kit():
    for each in (broken, begun, ran):
        each.clear()
    with Kit(app, start="2025-12-31T23:30:00") as kit:
        yield kit


def schedule(cycle):
    app.schedule("cycle", "0 */6 * * *", cycle.build(), overlap="queue_all")


def release(stage="model", whole=None, **options):
    cycle = PipelineBuilder("cycle", **whole or {})
    cycle.stage(work, stage, **options)("model")
    schedule(cycle)


def states():
    return [each.state for each in app.schedules.intervals("cycle", DAY, DAY)]


def live(kit, days=1):
    kit.advance(days=days)
    app.schedules.pause("cycle")
    ran.clear()


@pytest.mark.parametrize("stage", ["", "model"])
@pytest.mark.parametrize(
    "options",
    [
        {"gate": PREVIOUS, "gate_timeout": "5h"},
        {"gate": RunDone("cycle", stage="model"), "gate_timeout": "5h", "on_timeout": "skip"},
        {"gate": PREVIOUS, "whole": {"timeout": "5h"}},
        {"gate": PREVIOUS, "whole": {"timeout": "5h", "keep": timedelta(minutes=1)}},
        {"gate": AnyOf((PREVIOUS, RunTime("3h")))},
    ],
)
def test_the_runs_of_a_backfill_take_turns_whatever_their_times(kit, options, stage):
    release(**options)
    live(kit)
    app.schedules.start_backfill("cycle", DAY, stage=stage, again=not stage)
    for count in range(1, 5):
        kit.advance(hours=4, minutes=1)
        assert ran == ["model 00", "model 06", "model 12", "model 18"][:count]
    assert states() == ["done"] * 4
    assert not app.schedules.intervals("cycle", DAY, DAY, outdated=True)


def test_runs_that_have_timed_out_behind_a_failure_are_repaired_by_one_backfill(kit):
    release(gate=PREVIOUS, gate_timeout="5h")
    broken.add("model 00")
    live(kit)
    assert states() == ["failed"] * 4
    broken.clear()
    app.schedules.start_backfill("cycle", DAY, failed=True)
    kit.advance(hours=17)
    assert states() == ["done"] * 4


@pytest.mark.parametrize("upstream", ["job", "pipeline", "stage"])
def test_a_run_does_not_wait_for_a_repair_that_a_retry_has_already_made(kit, upstream):
    if upstream == "job":
        app.schedule("cycle", "0 */6 * * *", work.call("model"), overlap="queue_all")
    else:
        release()
    report = PipelineBuilder("report")
    gate = RunDone("cycle", stage="model" if upstream == "stage" else "", same_day=False)
    report.stage(work, gate=gate)("report")
    app.schedule("report", "0 1 * * *", report.build())
    broken.add("model 00")
    kit.advance(hours=2)
    broken.clear()
    app.schedules.start_backfill("cycle", DAY, failed=True)
    app.schedules.pause_backfill("cycle")
    retry = app.jobs.replay if upstream == "job" else app.pipelines.retry
    retry(app.schedules.runs("cycle")[0].id)
    kit.advance(hours=9)
    assert ran.count("report 01") == 1
    app.schedules.resume_backfill("cycle")
    kit.advance(hours=9)
    assert app.schedules.get_backfill("cycle") is None
    assert ran.count("model 00") == 1


@pytest.mark.parametrize("backfill", [{"failed": True}, {"stage": "model"}])
def test_a_run_waits_for_a_backfill_that_can_still_restart_its_finished_stage(kit, backfill):
    cycle = PipelineBuilder("cycle")
    cycle.stage(work, "model")("model")
    cycle.stage(work, "publish")("publish")
    schedule(cycle)
    report = PipelineBuilder("report")
    report.stage(work, gate=RunDone("cycle", stage="model", same_day=False))("report")
    app.schedule("report", "0 5 * * *", report.build())
    if "failed" in backfill:
        broken.add("publish 00")
    kit.advance(hours=5)
    assert "model 00" in ran
    broken.clear()
    app.schedules.start_backfill("cycle", DAY, **backfill)
    app.schedules.pause_backfill("cycle")
    kit.advance(hours=6)
    assert "report 05" not in ran
    app.schedules.resume_backfill("cycle")
    kit.advance(hours=9)
    assert ran.count("report 05") == 1


@pytest.mark.parametrize("limit", [{"gate_timeout": "5h"}, {"whole": {"timeout": "5h"}}])
def test_a_run_of_a_backfill_times_out_from_its_turn_on(kit, limit):
    release(gate=PREVIOUS)
    live(kit)
    release(gate=AllOf((PREVIOUS, Signal("data"))), **limit)
    app.schedules.signal("cycle", "data", due=f"{DAY}T00:00")
    app.schedules.start_backfill("cycle", DAY, again=True)
    kit.advance(hours=8, minutes=59)
    assert states() == ["done", "waiting", "waiting", "waiting"]
    kit.advance(minutes=2)
    assert states() == ["done", "failed", "waiting", "waiting"]
    kit.advance(hours=10)
    assert states() == ["done", "failed", "failed", "failed"]


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_stage_that_waits_for_itself_can_be_renamed(kit, has_failed):
    release(gate=RunDone("cycle", stage="model"))
    broken.update(["model 00"] * has_failed)
    kit.advance(hours=6)
    release("forecast", gate=RunDone("cycle", stage="forecast"))
    kit.advance(hours=1)
    if has_failed:
        assert states() == ["failed", "waiting"]
        broken.clear()
        app.schedules.run("cycle", due=f"{DAY}T00:00")
    kit.advance(hours=17)
    assert ran == ["model 00", "model 06", "model 12", "model 18"]
    assert not app.schedules.intervals("cycle", outdated=True)


def test_input_that_arrives_after_a_timeout_skipped_its_stage_outdates_the_run(kit):
    release(gate=Signal("data"), gate_timeout="1h", on_timeout="skip")
    live(kit)
    assert not app.schedules.intervals("cycle", outdated=True)
    app.schedules.signal("cycle", "data", due=f"{DAY}T06:00")
    app.schedules.start_backfill("cycle", DAY, outdated=True)
    kit.advance(hours=5)
    assert ran == ["model 06"]
    assert not app.schedules.intervals("cycle", outdated=True)


def test_a_repair_runs_the_ignored_jobs_that_a_gate_lacks(kit):
    cycle = PipelineBuilder("cycle")
    cycle.calls("members", map(work.call, "abc"), on_failure="continue")
    cycle.stage(work, "mean", gate=Size("members", 2, well=True))("mean")
    schedule(cycle)
    broken.update(("a 00", "b 00"))
    live(kit, days=0.25)
    assert states() == ["failed"]
    broken.remove("a 00")
    app.schedules.run("cycle", due=f"{DAY}T00:00")
    kit.advance(hours=9)
    assert ran == ["a 00", "mean 00"]
    assert states()[0] == "done"


@app.job
async def stalled() -> list[str]:
    found = await ProblemStore(await app.store()).list()
    return [each.cause for each in found if each.problem == "stalled"]


def test_a_long_backfill_is_stalled_only_once_and_by_its_failed_run(kit):
    release(gate=PREVIOUS)
    live(kit, days=3)
    app.schedules.start_backfill("cycle", DAY, again=True)
    kit.advance(hours=25)
    assert stalled.enqueue().result() == []
    broken.add("model 18")
    kit.advance(hours=30)
    [failed] = app.schedules.intervals("cycle", holes=True)
    assert stalled.enqueue().result() == [f"pipeline {failed.id}"]


def test_the_current_run_does_not_time_out_behind_a_backfill(kit):
    release(gate=PREVIOUS, gate_timeout="5h")
    kit.advance(days=1)
    ran.clear()
    app.schedules.start_backfill("cycle", DAY, again=True)
    kit.advance(hours=25)
    assert ran == ["model 00", "model 06", "model 12", "model 18", "model 00", "model 06"]
    assert not app.schedules.intervals("cycle", holes=True)
