"""What people do to pushes: skips, pauses until a time, moves within a day, titles and expiry."""

from typing import Any

import pytest
from msgspec.structs import replace

from coord.errors import Misuse, Refused
from coord.workers import App, Kit
from coord.workers.errors import ScheduleChanged
from coord.workers.jobs.job import DAY_MS, Job
from coord.workers.schedules.message import details_of
from coord.workers.schedules.pauses.gaps import PAST_GAPS_KEPT, gaps_of
from coord.workers.schedules.schedule import Cron, Once, Overlap, Schedule
from coord.workers.schedules.store import ScheduleStore
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.timetable.calendar import Calendar
from coord.workers.timetable.times import parse_time
from simulation.jobs.harness.schedule_world import PLACES, ScheduleWorld, in_world

HOUR_MS = 3_600_000
NOON = Schedule("s", Job("f"), Cron("0 12 * * *"), overlap=Overlap.ALLOW)  # it is 22 Nov, 10:00:30


async def started(world: ScheduleWorld, **changes: Any) -> None:
    await world.steward()
    await world.schedules.set(replace(NOON, **changes))


async def sent_within(world: ScheduleWorld, days: int) -> list[str]:
    await world.advance(days * DAY_MS, HOUR_MS)
    return [due[8:16] for due in await world.dues()]


@in_world
async def test_each_skip_skips_one_more_run_and_none_counts_as_missed(world: ScheduleWorld) -> None:
    await started(world)
    await world.schedules.skip("s")
    await world.schedules.skip("s")
    revision = await world.schedules.skip("s", due="2026-11-25")
    assert await world.schedules.skip("s", due="2026-11-25T12:00") == revision
    assert len((await world.schedules.find("s")).skips_unix_ms) == 3
    assert await sent_within(world, 5) == ["24T12:00", "26T12:00"]
    assert await world.tally() == (2, 0, 0)
    assert await world.schedules.intervals("s", holes=True) == ()


@in_world
async def test_a_skipped_day_stays_skipped_when_the_push_is_moved(world: ScheduleWorld) -> None:
    await started(world)
    await world.schedules.skip("s", due="2026-11-23")
    await world.schedules.edit("s", rule=Cron("0 18 * * *"), calendar=Calendar())
    assert await sent_within(world, 3) == ["22T18:00", "24T18:00"]


@in_world
async def test_a_move_that_loses_a_skip_says_so(world: ScheduleWorld) -> None:
    await started(world, rule=Cron("0 12,18 * * *"))
    await world.schedules.skip("s")
    old = (await world.schedules.find("s")).schedule
    new = replace(old, rule=replace(old.rule, line="0 18 * * *"))
    (warning,) = (await world.schedules.preview(old, new)).warnings
    assert "skipped due time 2026-11-22T12:00:00" in warning


@in_world
async def test_a_skip_is_undone_but_sends_nothing_late(world: ScheduleWorld) -> None:
    await started(world)
    await world.schedules.skip("s")
    await world.advance_to("2026-11-22T12:10")
    await world.schedules.unskip("s")
    await world.schedules.skip("s")
    await world.schedules.unskip("s")
    assert await sent_within(world, 1) == ["23T12:00"]


@in_world
async def test_a_skip_costs_no_earlier_scheduled_time_that_is_late(world: ScheduleWorld) -> None:
    await world.schedules.set(NOON)
    await world.advance_to("2026-11-22T12:10")
    await world.schedules.skip("s", due="2026-11-23")
    await world.steward()
    assert await sent_within(world, 2) == ["22T12:00", "24T12:00"]


@in_world
async def test_a_skip_that_comes_too_late_is_refused(world: ScheduleWorld) -> None:
    await started(world)
    await world.advance_to("2026-11-22T12:00:01")
    with pytest.raises(Refused, match="has passed"):
        await world.schedules.skip("s", due="2026-11-22")
    behind = ScheduleStore(world.client, PLACES, HandTimer(parse_time("2026-11-22T11:59:59")))
    with pytest.raises(Refused, match="has just become due"):
        await behind.skip("s")


@in_world
async def test_old_skips_are_cleared_away(world: ScheduleWorld) -> None:
    await started(world)
    for _ in range(PAST_GAPS_KEPT + 5):
        await world.schedules.skip("s")
        await world.advance(DAY_MS)
    assert len(gaps_of((await world.schedules.find("s")).schedule.rule)) == PAST_GAPS_KEPT + 1
    assert await world.tally() == (0, 0, 0)


@in_world
async def test_a_pause_ends_by_itself_at_a_time_of_its_zone(world: ScheduleWorld) -> None:
    await started(world, rule=Cron("0 0 * * *", "Asia/Shanghai"))
    await world.schedules.pause("s", until="2026-11-25")
    listed = await world.schedules.find("s")
    assert listed.paused_until_unix_ms == listed.next_unix_ms == parse_time("2026-11-24T16:00")
    assert await sent_within(world, 4) == ["24T16:00", "25T16:00"]
    assert (await world.schedules.find("s")).paused_until_unix_ms is None
    with pytest.raises(Misuse, match="has passed"):
        await world.schedules.pause("s", until="2026-11-25")


@in_world
async def test_resuming_ends_a_pause_early_and_keeps_the_skips(world: ScheduleWorld) -> None:
    await started(world)
    await world.schedules.skip("s", due="2026-11-24")
    await world.schedules.pause("s", until="2027-01-01")
    await world.advance_to("2026-11-22T12:10")
    await world.schedules.resume("s")
    assert await sent_within(world, 3) == ["23T12:00", "25T12:00"]


@in_world
async def test_a_waiting_scheduled_time_waits_for_the_end_of_the_pause(
    world: ScheduleWorld,
) -> None:
    await started(world, rule=Cron("0 11,12 * * *"), overlap=Overlap.QUEUE)
    await world.advance(3 * HOUR_MS, HOUR_MS)
    await world.schedules.pause("s", until="2026-11-22T20:00")
    await world.complete()
    assert await world.dues() == []
    await world.advance_to("2026-11-22T20:00")
    assert await world.dues() == ["2026-11-22T12:00:00Z"]


@in_world
async def test_a_moved_push_warns_or_begins_tomorrow(world: ScheduleWorld) -> None:
    await started(world)
    await world.advance_to("2026-11-22T12:30")
    preview = await world.schedules.preview(
        NOON, replace(NOON, rule=Cron("0 20 * * *")), next_period=False
    )
    assert preview.repeats_in == "day"
    assert "has already run" in preview.warnings[0]
    await world.schedules.edit("s", cron="0 20 * * *", next_period=True)
    assert await sent_within(world, 2) == ["22T12:00", "23T20:00"]


@in_world
async def test_a_schedule_expires_with_all_its_keys_after_its_last_run(
    world: ScheduleWorld,
) -> None:
    await started(world, rule=Once(parse_time("2026-11-22T12:00")), forget_after_ms=DAY_MS)
    await world.advance(3 * DAY_MS, HOUR_MS)
    assert await world.schedules.get("s")  # its job has not run
    await world.complete()
    await world.advance(DAY_MS, HOUR_MS)
    keys = [kv.key for kv in (await world.client.get(PLACES.space, prefix=True)).kvs]
    assert [key for key in keys if b"/s/" in key + b"/"] == []


@in_world
async def test_an_operator_deletes_what_has_expired(world: ScheduleWorld) -> None:
    await started(world, rule=Once(parse_time("2026-11-22T12:00")), forget_after_ms=DAY_MS)
    await world.advance_to("2026-11-22T12:00")
    await world.complete()
    await world.kill_all()
    assert await world.schedules.expire() == ()
    await world.advance(DAY_MS)
    assert await world.schedules.expire() == ("s",)
    assert await world.schedules.history("s") == ()


@in_world
async def test_a_duplicate_has_the_settings_but_not_the_skips(world: ScheduleWorld) -> None:
    await started(world, priority=9)
    await world.schedules.skip("s")
    await world.schedules.duplicate("s", "t", title="Twin")
    twin = (await world.schedules.find("t")).schedule
    assert twin.says_the_same(replace(NOON, name="t", priority=9, title="Twin"))
    with pytest.raises(ScheduleChanged):
        await world.schedules.duplicate("s", "t")


@in_world
async def test_a_missed_push_does_not_expire(world: ScheduleWorld) -> None:
    once = replace(NOON, rule=Once(parse_time("2026-11-22T12:00")), forget_after_ms=HOUR_MS)
    await world.schedules.set(once)
    await world.advance(DAY_MS)
    await world.steward()
    await world.advance(DAY_MS, HOUR_MS)
    assert await world.schedules.expire() == ()
    assert await world.tally() == (0, 0, 1)


def test_a_deployment_keeps_a_skip_and_tells_no_difference() -> None:
    app = App()

    @app.job
    def push(text: str) -> None: ...

    with Kit(app):
        app.schedule("s", "0 12 * * *", push.call("a"), title="早安 🌅", description="صباح\nالخير")
        app.schedules.skip("s")
        app.schedule("s", "0 12 * * *", push.call("b"), title="早安 🌅", overwrite=True)
        listed = app.schedules.find("s")
        assert (listed.schedule.title, listed.schedule.job.args) == ("早安 🌅", {"text": "b"})
        assert len(listed.skips_unix_ms) == 1
        assert app.schedules.drift()["s"].edits == ()


@in_world
async def test_a_calendar_costs_a_late_scheduled_time_only_on_its_own_day(world):
    await world.schedules.set(NOON)
    await world.advance_to("2026-11-22T12:10")
    await world.schedules.edit("s", exclude=["2026-11-23"], last_day="2026-11-25")
    await world.steward()
    assert await sent_within(world, 1) == ["22T12:00"]
    await world.kill_all()
    await world.advance_to("2026-11-24T12:10")
    await world.schedules.edit("s", exclude=["2026-11-23", "2026-11-24"])
    await world.steward()
    assert await sent_within(world, 2) == ["22T12:00", "25T12:00"]


doors = App()


@doors.job
async def lock() -> None: ...


@pytest.fixture
def kit():
    with Kit(doors, start="2027-03-01T04:00:00Z") as kit:  # a Monday
        doors.schedule("s", "0 19 * * *", lock.call())
        yield kit


def warnings_of(kit, **cells):
    (change,) = kit.schedules.plan_edit(["s"], cells).changes
    return change.warnings


@pytest.mark.parametrize(
    "move",
    [
        lambda app, zone: app.schedules.edit("s", zone=zone),
        lambda app, zone: app.schedules.apply_plan(app.schedules.plan_edit(["s"], {"zone": zone})),
        lambda app, zone: app.schedule("s", "0 19 * * *", lock.call(), zone=zone),
    ],
)
def test_a_skipped_day_stays_skipped_in_another_zone(kit, move):
    kit.schedules.skip("s", due="2027-03-03")
    move(doors, "America/New_York")
    assert kit.schedules.find("s").skips_unix_ms == (parse_time("2027-03-03T19:00-05:00"),)
    kit.schedules.undo("s")
    assert kit.schedules.find("s").skips_unix_ms == (parse_time("2027-03-03T19:00"),)


@pytest.mark.parametrize(("line", "due"), [("0 19 * * *", "19:00-05:00"), ("0 * * * *", "05:00")])
def test_a_bulk_skip_is_undone_in_another_zone(kit, line, due):
    kit.schedules.edit("s", cron=line)
    action = kit.schedules.act_on_many("skip", ["s"])
    kit.schedules.edit("s", zone="America/New_York")
    assert kit.schedules.find("s").skips_unix_ms == (parse_time(f"2027-03-01T{due}"),)
    kit.schedules.undo_action(action.id)
    assert kit.schedules.find("s").skips_unix_ms == ()


@pytest.mark.parametrize(
    ("hour", "zone", "due"),
    [(20, "America/New_York", "03T20:00-05:00"), (4, "Asia/Tokyo", "04T04:00+09:00")],
)
def test_a_skip_takes_the_nearer_scheduled_time_if_zone_and_hour_change(kit, hour, zone, due):
    kit.schedules.skip("s", due="2027-03-03")
    kit.schedules.edit("s", cron=f"0 {hour} * * *", zone=zone)
    assert kit.schedules.find("s").skips_unix_ms == (parse_time(f"2027-03-{due}"),)
    kit.schedules.undo("s")
    assert kit.schedules.find("s").skips_unix_ms == (parse_time("2027-03-03T19:00"),)


def test_a_move_to_a_time_that_has_passed_warns_of_the_lost_run(kit):
    kit.advance(days=1, hours=13)
    (warning,) = warnings_of(kit, time="16:00")
    assert "the run of 2027-03-02T19:00:00Z is missed" in warning
    assert warnings_of(kit, time="18:00") == warnings_of(kit, days="Mon Wed") == ()
    assert warnings_of(kit, time="16:00", paused="yes") == ()
    kit.advance(hours=3)
    assert warnings_of(kit, time="16:00") == ()


def test_a_skip_does_not_spread_to_other_days(kit):
    kit.schedules.edit("s", cron="0 19 * * TUE")
    kit.schedules.skip("s")
    assert warnings_of(kit, days="Thu") == ()
    kit.schedules.edit("s", cron="0 19 * * MON-FRI")
    assert kit.schedules.find("s").skips_unix_ms == (parse_time("2027-03-02T19:00"),)


def test_a_pause_that_cannot_follow_into_another_zone_warns(kit):
    kit.schedules.skip("s", due="2027-03-10")
    kit.schedules.pause("s", until="2027-03-03")
    (pause,) = warnings_of(kit, zone="Asia/Tokyo", time="04:00")
    assert "ends at 2027-03-03T09:00:00+09:00" in pause


def test_the_summary_has_whole_lists_and_no_nested_namesakes():
    args = {"text": "hi", "to": "all", "rooms": ["1", "2"], "copy": {"to": "x"}, "password": ["p"]}
    assert details_of(replace(NOON, job=Job("f", {**args}))) == {"to": "all", "rooms": "1, 2"}
