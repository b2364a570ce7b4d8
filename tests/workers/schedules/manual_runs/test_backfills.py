"""Backfills: their order and pace, the choice of days, pausing, cancelling, and crashes."""

from datetime import date, timedelta
from random import Random
from typing import Any

import pytest

from coord.errors import Refused
from coord.workers import (
    App,
    Context,
    Cron,
    Job,
    Kit,
    NoBackfill,
    Overlap,
    Pipeline,
    Schedule,
    Signal,
    Stage,
    State,
    Unique,
    listed,
)
from coord.workers.jobs.run_info import run_of
from simulation.jobs.harness.faulty_client import Fault
from simulation.jobs.harness.schedule_world import ScheduleWorld, in_world
from tests.workers.schedules.nightly import START, Nightly


def test_days_run_one_at_a_time_oldest_first(kit: Kit, nightly: Nightly) -> None:
    nightly.declare()
    assert kit.schedules.backfill("nightly", kit.now_unix_ms - 3 * 86_400_000, kit.now_unix_ms) == 3
    kit.run()
    assert " ".join(nightly.steps) == "5r 5w 6r 6w 7r 7w"
    assert kit.schedules.get_backfill("nightly") is None


def test_a_plan_includes_both_days_and_starts_nothing(kit: Kit, nightly: Nightly) -> None:
    nightly.declare(zone="Asia/Tokyo")
    plan = kit.schedules.plan_backfill
    assert [due.day for due in plan("nightly", "2026-01-02", date(2026, 1, 4))] == [2, 3, 4]
    assert [due.day for due in plan("nightly", "2026-01-07", "2026-01-08")] == [7, 8]
    kit.run()
    assert nightly.states() == ""


@pytest.mark.parametrize("overlap", [Overlap.SKIP, Overlap.ALLOW])
def test_as_many_run_at_once_as_were_asked_for(
    kit: Kit, nightly: Nightly, overlap: Overlap
) -> None:
    nightly.declare(Signal("go"), overlap=overlap)
    kit.schedules.start_backfill("nightly", "2026-01-03", max_running=2)
    kit.run()
    assert nightly.states() == "3:running 4:running"
    nightly.approve()
    kit.run()
    assert nightly.states() == "3:done 4:running 5:running"


@pytest.mark.parametrize("overlap", [Overlap.SKIP, Overlap.QUEUE, Overlap.CANCEL_OLD])
def test_tonights_run_goes_between_two_days(kit: Kit, nightly: Nightly, overlap: Overlap) -> None:
    nightly.declare(Signal("go"), overlap=overlap)
    kit.schedules.start_backfill("nightly", "2026-01-06")
    kit.advance(hours=4)
    for _ in range(3):
        nightly.approve()
        kit.run()
    assert " ".join(nightly.steps) == "6r 6w 8r 8w 7r 7w"


def test_a_schedule_that_is_always_behind_does_not_starve_its_backfill(
    kit: Kit, nightly: Nightly
) -> None:
    nightly.declare(Signal("go"), overlap=Overlap.QUEUE)
    kit.advance(days=2)
    kit.schedules.start_backfill("nightly", "2026-01-01", "2026-01-02")
    for _ in range(3):
        nightly.approve()
        kit.run()
    assert nightly.states() == "8:done 1:done 9:done 2:running"


def test_a_backfill_can_be_limited_to_failed_and_missing_days(kit: Kit, nightly: Nightly) -> None:
    nightly.declare()
    nightly.broken = {4, 6}
    kit.schedules.start_backfill("nightly", "2026-01-03")
    kit.run()
    nightly.broken, nightly.steps = {6}, []
    kit.schedules.start_backfill("nightly", "2026-01-02", failed=True)
    kit.run()
    assert nightly.steps == ["4r", "4w"]
    left = kit.schedules.plan_backfill("nightly", "2026-01-02", failed=True, missing=True)
    assert [due.day for due in left] == [2, 6]


def test_a_forgotten_day_is_not_taken_for_missing(kit: Kit, nightly: Nightly) -> None:
    nightly.app.schedule("nightly", timedelta(hours=1), nightly.step.call("r"), keep_runs=10)
    kit.advance(hours=12)
    with pytest.raises(Refused, match="no longer shows the result of 2026-01-08T02:00"):
        kit.schedules.start_backfill("nightly", "2026-01-08", missing=True)
    assert kit.schedules.start_backfill("nightly", "2026-01-08T03:00", missing=True) == ()


def test_a_backfill_can_be_paused_and_keeps_its_days_when_the_rule_changes(
    kit: Kit, nightly: Nightly
) -> None:
    nightly.declare(Signal("go"))
    kit.schedules.start_backfill("nightly", "2026-01-05")
    kit.run()
    kit.schedules.pause_backfill("nightly")
    nightly.approve()
    nightly.app.schedule("nightly", "0 * * * *", nightly.pipeline())
    kit.run()
    assert nightly.states() == "5:done"
    kit.schedules.resume_backfill("nightly")
    kit.run()
    assert nightly.states() == "5:done 6:done 7:done"


@pytest.mark.parametrize(("max_running", "count"), [(2, 2), (0, 3)])
def test_a_cancel_ends_its_runs_and_no_others(
    kit: Kit, nightly: Nightly, max_running: int, count: int
) -> None:
    nightly.declare(Signal("go"))
    kit.schedules.start_backfill("nightly", "2026-01-05", max_running=max_running)
    kit.advance(hours=4)
    assert kit.schedules.cancel_backfill("nightly") == count
    kit.run()
    assert nightly.states().split() == [*(f"{5 + n}:cancelled" for n in range(count)), "8:running"]
    with pytest.raises(NoBackfill):
        kit.schedules.cancel_backfill("nightly")


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_a_day_that_returns_early_after_a_cancel_is_not_done(is_pipeline: bool) -> None:
    app = App()

    @app.job
    def load(ctx: Context) -> None:
        if ctx.run.day.day == 6:
            app.schedules.cancel_backfill("s")

    with Kit(app, start=START) as kit:
        pipeline = Pipeline("p", (Stage("load", listed(load.call())),))
        app.schedule("s", "0 3 * * *", pipeline if is_pipeline else load.call())
        kit.schedules.start_backfill("s", "2026-01-05")
        kit.run()
        assert [job.state for job in kit.jobs()] == [State.DONE] * 2
        holes: dict[str, Any] = {"failed": True, "missing": True, "again": is_pipeline}
        left = kit.schedules.plan_backfill("s", "2026-01-05", **holes)
        assert [due.day for due in left] == [6, 7]


@pytest.mark.parametrize("policy", ["keep", "replace", "debounce"])
@pytest.mark.parametrize("per_run", [False, True])
def test_a_unique_key_drops_no_day_silently(policy: str, per_run: bool) -> None:
    app, days = App(), list[int]()

    @app.job(unique=Unique(policy=policy, per_run=per_run), delay=timedelta(minutes=1))
    def index(ctx: Context) -> None:
        days.append(ctx.run.day.day)

    @app.job
    def load(ctx: Context) -> None:
        ctx.spawn(index.call())
        ctx.spawn(index.call())

    with Kit(app, start=START) as kit:
        app.schedule("s", "0 3 * * *", load.call())
        kit.schedules.start_backfill("s", "2026-01-05")
        kit.advance(minutes=5)
        hints = ["per_run=True" in str(dict(job)) for job in kit.jobs(state=State.DEAD)]
    assert (days, hints) == (([5, 6, 7], []) if per_run else ([], [True]))


@in_world
async def test_a_thousand_days_run_once_and_in_order_while_stewards_die(
    world: ScheduleWorld,
) -> None:
    days = [date(2024, 1, 1) + timedelta(days=number) for number in range(1_000)]
    await world.schedules.set(Schedule("s", Job("f"), Cron("30 2 * * *", "Europe/Berlin")))
    await world.schedules.start_backfill("s", days[0], days[-1])
    luck, ran, stewards = Random(1), [], 0
    while await world.schedules.get_backfill("s") is not None:
        stewards += 1
        assert stewards < len(days)
        client = world.faulty_client()
        client.faults[luck.randint(1, 12)] = luck.choice(list(Fault))
        steward = await world.steward(client)
        for _ in range(luck.randint(1, 12)):
            if waiting := await world.waiting():
                (run,) = map(run_of, waiting)
                ran.append(run and run.day)
                await world.complete()
        await world.kill(steward)
    assert ran == days
    assert stewards > 100
    history = await world.schedules.runs("s", 2_000)
    assert [(run.due.date(), run.state) for run in history] == [(day, "done") for day in days]
