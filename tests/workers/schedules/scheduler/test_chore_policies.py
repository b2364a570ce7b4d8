"""Due times that meet the job before them, and those nobody fired in time."""

from coord.testing.local import settle
from coord.workers.jobs.states import State
from coord.workers.schedules.schedule import (
    CatchUp,
    Cause,
    Every,
    Overlap,
)
from simulation.jobs.harness.schedule_world import (
    MINUTE_MS,
    PLACES,
    ScheduleWorld,
    in_world,
    minutely,
)


@in_world
async def test_skip_passes_over_scheduled_times_until_the_job_before_has_ended(
    world: ScheduleWorld,
) -> None:
    await world.steward()
    await world.schedules.set(minutely(overlap=Overlap.SKIP))
    await world.advance(3 * MINUTE_MS, MINUTE_MS)
    assert await world.dues() == ["2026-11-22T10:01:00Z"]
    held = await world.hold()
    await world.advance(MINUTE_MS)
    assert await world.dues() == []
    assert await world.tally() == (1, 3, 0)
    await world.end(held)
    await world.advance(MINUTE_MS)
    assert await world.dues() == ["2026-11-22T10:05:00Z"]


@in_world
async def test_queue_keeps_one_scheduled_time_until_the_job_before_has_ended(
    world: ScheduleWorld,
) -> None:
    await world.steward()
    await world.schedules.set(minutely(overlap=Overlap.QUEUE))
    await world.advance(4 * MINUTE_MS, MINUTE_MS)
    assert await world.dues() == ["2026-11-22T10:01:00Z"]
    assert await world.tally() == (1, 2, 0)
    await world.complete()
    assert await world.dues() == ["2026-11-22T10:02:00Z"]
    causes = [fired.firing.cause for fired in await world.schedules.firings("s")]
    assert causes == [Cause.DUE, Cause.BUFFERED]


@in_world
async def test_cancel_old_ends_a_job_that_waits_and_enqueues_the_next_at_once(
    world: ScheduleWorld,
) -> None:
    await world.steward()
    await world.schedules.set(minutely(overlap=Overlap.CANCEL_OLD))
    await world.advance(MINUTE_MS)
    old = (await world.schedules.firings("s"))[0].job_id
    await world.advance(MINUTE_MS)
    assert await world.dues() == ["2026-11-22T10:02:00Z"]
    found = await world.jobs.find(old)
    assert found is not None
    assert found.ending is not None
    assert (found.state, found.ending.cause) == (State.CANCELLED, "the next one is due")


@in_world
async def test_cancel_old_asks_a_job_that_runs_once_and_waits_for_its_end(
    world: ScheduleWorld,
) -> None:
    await world.steward()
    await world.schedules.set(minutely(overlap=Overlap.CANCEL_OLD))
    await world.advance(MINUTE_MS)
    held = await world.hold()
    await world.advance(2 * MINUTE_MS, MINUTE_MS)
    asked = (await world.client.get(PLACES.cancel(held))).kvs[0]
    assert (asked.value, asked.version) == (b"the next one is due", 1)
    assert await world.dues() == []
    await world.end(held)
    assert await world.dues() == ["2026-11-22T10:03:00Z"]
    assert await world.tally() == (2, 1, 0)


@in_world
async def test_a_job_that_ended_while_nobody_was_steward_lets_the_next_one_go(
    world: ScheduleWorld,
) -> None:
    steward = await world.steward()
    await world.schedules.set(minutely(overlap=Overlap.QUEUE))
    await world.advance(2 * MINUTE_MS, MINUTE_MS)
    await world.kill(steward)
    await world.complete()
    await world.steward()
    assert await world.dues() == ["2026-11-22T10:02:00Z"]


# --- what nobody fired in time ------------------------------------------------------------------


@in_world
async def test_runs_missed_within_the_window_are_all_caught_up(world: ScheduleWorld) -> None:
    await world.schedules.set(minutely(catch_up_ms=10 * MINUTE_MS))
    await world.advance_to("2026-11-22T10:05:00")
    await world.steward()
    assert await world.dues() == [f"2026-11-22T10:0{n}:00Z" for n in range(1, 6)]


@in_world
async def test_runs_older_than_the_catch_up_window_count_as_missed(world: ScheduleWorld) -> None:
    await world.schedules.set(minutely(catch_up_ms=2 * MINUTE_MS))
    await world.advance_to("2026-11-22T10:20:30")
    await world.steward()
    assert await world.dues() == ["2026-11-22T10:19:00Z", "2026-11-22T10:20:00Z"]
    assert await world.tally() == (2, 0, 18)


@in_world
async def test_latest_catches_up_only_the_newest_run(world: ScheduleWorld) -> None:
    await world.schedules.set(minutely(catch_up=CatchUp.LATEST, rule=Every(interval_ms=1_000)))
    await world.advance(200_000)
    await world.steward()
    assert await world.dues() == ["2026-11-22T10:03:50Z"]
    assert await world.tally() == (1, 0, 199)


@in_world
async def test_many_missed_runs_are_caught_up_in_order_without_a_gap(
    world: ScheduleWorld,
) -> None:
    await world.schedules.set(minutely(rule=Every(interval_ms=1_000)))
    await world.advance(150_000)
    await world.steward()
    await settle()
    dues = await world.dues()
    assert (len(dues), dues) == (150, sorted(set(dues)))
    assert await world.tally() == (150, 0, 0)


@in_world
async def test_overlap_skip_catches_up_one_run_and_skips_the_others(
    world: ScheduleWorld,
) -> None:
    await world.schedules.set(minutely(overlap=Overlap.SKIP))
    await world.advance_to("2026-11-22T10:05:00")
    await world.steward()
    assert await world.dues() == ["2026-11-22T10:01:00Z"]
    assert await world.tally() == (1, 4, 0)


@in_world
async def test_an_outage_costs_no_interval_under_queue_all(world: ScheduleWorld) -> None:
    await world.schedules.set(minutely(overlap=Overlap.QUEUE_ALL, catch_up_ms=2 * MINUTE_MS))
    await world.advance_to("2026-11-22T10:05:30")
    await world.steward()
    for minute in range(1, 6):
        assert await world.dues() == [f"2026-11-22T10:0{minute}:00Z"]
        await world.complete()
    assert await world.tally() == (5, 0, 0)


@in_world
async def test_a_pause_and_resume_before_workers_start_drops_the_overdue_times(world):
    await world.schedules.set(minutely(overlap=Overlap.ALLOW))
    await world.advance_to("2026-11-22T10:05:30")
    await world.schedules.act_on_many("pause", ["s"])
    await world.schedules.act_on_many("resume", ["s"])
    await world.steward()
    await world.advance(MINUTE_MS)
    assert await world.dues() == ["2026-11-22T10:06:00Z"]
