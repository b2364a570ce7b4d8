"""Nothing starts a schedule as a side effect, and what it has under way can be stopped."""

import pytest
from msgspec.structs import replace

from coord.workers import App, Context, Kit, Pipeline, Stage, listed
from coord.workers.errors import NothingToUndo
from coord.workers.jobs.job import DAY_MS, Job
from coord.workers.schedules.schedule import Cron, Overlap, Schedule
from coord.workers.schedules.scheduler.unfinished_runs import StoppedRuns
from coord.workers.timetable.times import parse_time
from simulation.jobs.harness.schedule_world import ScheduleWorld, in_world, minutely

HOUR_MS = 3_600_000
OFFER = Schedule("s", Job("push", {"price": 10}), Cron("0 12 * * *"), overlap=Overlap.ALLOW)


async def shown(world: ScheduleWorld) -> tuple[object, bool, int]:
    found = await world.schedules.find("s")
    return found.schedule.job.args["price"], found.schedule.paused, len(found.skips_unix_ms)


@in_world
async def test_an_undo_reverts_the_edit_but_not_later_stops(world: ScheduleWorld) -> None:
    store = world.schedules
    await store.set(OFFER)
    await store.edit("s", args={"price": 5})
    await store.skip("s")
    await store.edit("s", args={"price": 1})
    await store.pause("s")
    await store.undo("s")
    assert await shown(world) == (5, True, 1)
    await store.undo("s")
    assert await shown(world) == (10, True, 1)
    await store.resume("s")
    await store.undo("s")
    assert await shown(world) == (10, True, 1)
    await store.resume("s")
    await store.undo("s", to=5)  # which was paused
    assert await shown(world) == (1, False, 1)


@in_world
async def test_an_undo_after_a_pause_does_not_remove_a_new_schedule(world: ScheduleWorld) -> None:
    await world.schedules.set(OFFER)
    await world.schedules.pause("s")
    with pytest.raises(NothingToUndo, match="keeps pauses"):
        await world.schedules.undo("s")


@in_world
async def test_a_removed_schedule_comes_back_with_its_last_stops(world: ScheduleWorld) -> None:
    await world.schedules.set(OFFER)
    await world.schedules.skip("s")
    await world.schedules.pause("s")
    await world.schedules.remove("s")
    await world.schedules.undo("s", to=1)
    assert await shown(world) == (10, True, 1)


@in_world
async def test_a_pause_never_shortens_another_but_resuming_can(world: ScheduleWorld) -> None:
    store, told = world.schedules, list[str]()
    await world.steward()
    await store.set(OFFER)
    await store.pause("s", until="2026-11-27")
    await store.pause("s", until="2026-11-24", warn=told.append)
    assert (await store.find("s")).paused_until_unix_ms == parse_time("2026-11-27")
    await store.pause("s")
    await store.pause("s", until="2026-11-24", warn=told.append)
    assert [each[:32] for each in told] == [
        "it stays paused until 2026-11-27",
        "it stays paused until it is resu",
    ]
    await store.resume("s", at="2026-11-25")
    await world.advance(4 * DAY_MS, HOUR_MS)
    assert await world.dues() == ["2026-11-25T12:00:00Z"]


@in_world
async def test_stopping_finds_runs_that_are_older_than_the_history(world: ScheduleWorld) -> None:
    await world.steward()
    await world.schedules.set(minutely(keep_runs=10))
    await world.schedules.set(minutely(name="other"))
    await world.advance(15 * 60_000, 60_000)
    await world.hold()
    await world.schedules.pause("s", warn=(told := list[str]()).append)
    assert told[0].startswith("10 runs have not ended")
    stopped = await world.schedules.stop_runs("s")
    assert stopped.cancelled + stopped.ending == 15
    assert {job.tags[0] for job in await world.waiting()} == {"schedule:other"}


@in_world
async def test_a_pause_reports_its_backfill_or_pauses_it(world: ScheduleWorld) -> None:
    store, told = world.schedules, list[str]()
    await store.set(replace(OFFER, overlap=Overlap.SKIP))
    await store.start_backfill("s", "2026-11-01", "2026-11-05")
    await store.pause("s", warn=told.append)
    assert told == ["its backfill continues unless you stop its runs"]
    await store.pause("s", stop_runs=True)
    await world.steward()
    assert await world.dues() == []


def test_a_pause_says_that_a_scheduled_retry_does_not_continue() -> None:
    app = App()
    attempts = []

    @app.job
    def push() -> None:
        attempts.append(1)
        raise ConnectionError

    with Kit(app, start="2026-03-01T08:59:59Z") as kit:
        app.schedule("tea", "0 9 * * *", push.call())
        kit.advance(seconds=2)
        count = len(attempts)
        app.schedules.pause("tea", warn=(told := list[str]()).append)
        (warning,) = told
        assert warning.startswith("1 run is retrying, but no further attempt starts")
        kit.advance(minutes=10)
        assert len(attempts) == count


def test_removing_stops_the_jobs_that_a_run_has_spawned_and_its_pipelines() -> None:
    app, sent, is_down = App(), [], [True]

    @app.job(queue="push", max_attempts=20)
    def push(to: str) -> None:
        if is_down:
            raise ConnectionError
        sent.append(to)

    @app.job
    def campaign(ctx: Context) -> None:
        ctx.spawn(push.call("ann"))

    with Kit(app) as kit:
        app.schedule("fan", "0 9 * * *", campaign.call())
        app.schedule("kept", "0 9 * * *", push.call("bob"))
        app.schedule("staged", "0 9 * * *", Pipeline("p", (Stage("a", listed(push.call("cy"))),)))
        for name in ("fan", "kept", "staged"):
            app.schedules.run(name)
        kit.run()
        app.schedules.remove("staged", stop_runs=True)
        app.schedules.remove("fan", by="ann", warn=(told := list[str]()).append)
        assert told == ["other jobs of its runs continue unless you stop its runs: at least 1"]
        assert app.schedules.stop_runs("fan") == StoppedRuns(cancelled=1, stopped=1)
        is_down.clear()
        kit.advance(hours=2)
        assert sent == ["bob"]
