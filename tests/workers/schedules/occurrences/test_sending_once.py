"""By default, neither an edit nor a repair sends an occurrence twice."""

from datetime import UTC, datetime, timedelta

import pytest

from coord.errors import Refused
from coord.workers import App, Context, Cron, Job, Kit, Pipeline, Schedule, Stage, listed
from coord.workers.jobs.errors import NotReplayable
from coord.workers.schedules.pauses.gaps import gaps_of
from coord.workers.schedules.schedule import Overlap
from coord.workers.timetable.calendar import Gap
from simulation.jobs.harness.schedule_world import PLACES, in_world

app = App()
sent = []
starts = []


@app.job(name="push", max_attempts=1)
async def push(ctx: Context) -> None:
    sent.append(f"{ctx.run.due:%d %H:%M}")
    starts.append(f"{ctx.run.interval[0]:%d %H:%M}")


PIPELINE = Pipeline("p", (Stage("a", listed(push.call())),))


def daily(line):
    return Schedule("s", Job("push"), Cron(line), overlap=Overlap.ALLOW)


ENTRANCES = {
    "declare": lambda line: app.schedule("s", line, push.call()),
    "overwrite": lambda line: app.schedule("s", line, push.call(), overwrite=True),
    "pipeline": lambda line: app.schedule("s", line, PIPELINE, overlap="queue_all"),
    "set": lambda line: app.schedules.set(daily(line)),
    "update": lambda line: app.schedules.update("s", lambda _: daily(line)),
    "update_many": lambda line: app.schedules.update_many({"s": lambda _: daily(line)}),
}


@pytest.fixture
def kit():
    sent.clear()
    starts.clear()
    with Kit(app, start="2031-03-03T08:00:00Z") as kit:  # a Monday
        yield kit


@pytest.mark.parametrize("entrance", ENTRANCES)
def test_a_new_time_sends_once_and_loses_no_interval(kit, entrance, caplog):
    store = ENTRANCES[entrance]
    store("0 9 * * *")
    kit.advance(hours=2)
    store("0 12 * * *")
    store("0 13 * * *")
    revision = kit.schedules.find("s").revision
    store("0 13 * * *")  # the program starts again
    assert kit.schedules.find("s").revision == revision
    kit.advance(hours=28)
    assert sent == ["03 09:00", "04 13:00"]
    assert starts == ["02 09:00", "03 09:00"]
    assert not kit.schedules.intervals("s", holes=True)
    assert "schedule s:" not in caplog.text


def test_an_edit_sends_again_on_request(kit):
    app.schedule("s", "0 9 * * *", push.call())
    kit.advance(hours=2)
    kit.schedules.edit("s", cron="0 11 * * *")
    kit.schedules.edit("s", cron="0 12 * * *", next_period=False)
    kit.advance(hours=3)
    assert sent == ["03 09:00", "03 12:00"]


def test_a_new_time_of_a_one_time_schedule_always_runs(kit):
    for hour in (9, 11):
        app.schedule("s", datetime(2031, 3, 3, hour, tzinfo=UTC), push.call())
        kit.advance(hours=2)
    kit.schedules.edit("s", at="2031-03-03T13:00")
    kit.advance(hours=2)
    assert sent == ["03 09:00", "03 11:00", "03 13:00"]


def test_a_one_time_run_takes_no_run_from_a_recurring_rule(kit):
    app.schedule("s", "0 12 * * *", push.call())
    kit.schedules.edit("s", at="2031-03-03T09:00")
    kit.advance(hours=2)
    kit.schedules.undo("s")
    kit.advance(hours=3)
    assert sent == ["03 09:00", "03 12:00"]


@pytest.mark.parametrize(
    ("old", "new", "then"),
    [
        ("0 9 * * *", "0 6,11 * * *", "03 11:00"),
        ("0 9 * * *", "30 * * * *", "03 09:30"),
        ("0 9 * * *", "0 10,12 * * *", "03 12:00"),
        ("0 9 * * MON", "0 9 * * TUE-FRI", "04 09:00"),
    ],
)
def test_a_more_frequent_rule_gets_all_runs_of_each_day(kit, old, new, then):
    app.schedule("s", old, push.call())
    kit.advance(minutes=70)
    app.schedule("s", new, push.call())
    kit.advance(days=1)
    assert sent[:2] == ["03 09:00", then]


def test_a_new_polling_interval_loses_no_run(kit):
    app.schedule("s", timedelta(hours=2), push.call())
    kit.advance(hours=6, minutes=10)
    kit.schedules.edit("s", every="3h")
    kit.advance(hours=4)
    assert sent[-3:] == ["03 14:00", "03 15:00", "03 18:00"]


@app.job
def remind(ctx: Context, lines: list[str]) -> None:
    sent.append(f"{ctx.run.due:%d %H:%M}")
    if lines:
        app.schedules.edit("s", cron=lines[0], args={"lines": lines[1:]})


@app.job
async def remind_async(ctx: Context, lines: list[str]) -> None:
    sent.append(f"{ctx.run.due:%d %H:%M}")
    if lines:
        await app.schedule_async("s", lines[0], remind_async.call(lines[1:]))


@pytest.mark.parametrize("function", [remind, remind_async])
@pytest.mark.parametrize("day", ["* * *", "3 3 *"])
def test_a_job_that_sets_its_own_next_time_runs_at_that_time(kit, function, day):
    app.schedule("s", f"0 9 {day}", function.call([f"0 11 {day}", f"0 15 {day}"]))
    kit.advance(hours=8)
    assert sent == ["03 09:00", "03 11:00", "03 15:00"]


def test_a_job_that_moves_another_schedule_sends_once(kit):
    app.schedule("s", "0 9 * * *", remind.call([]))
    app.schedule("other", "0 10 * * *", remind.call(["0 11 * * *"]))
    kit.advance(hours=4)
    assert sent == ["03 09:00", "03 10:00"]


def test_a_name_that_is_reused_for_another_function_loses_no_run(kit):
    app.schedule("s", "0 9 * * *", remind.call([]))
    kit.advance(hours=2)
    app.schedules.remove("s")
    app.schedules.set(daily("0 12 * * *"))
    kit.advance(hours=3)
    assert sent == ["03 09:00", "03 12:00"]


def test_a_nightly_pipeline_that_moves_past_midnight_misses_no_date(kit):
    app.schedule("s", "0 23 * * *", PIPELINE)
    kit.advance(hours=15, minutes=30)
    app.schedule("s", "0 1 * * *", PIPELINE)
    kit.advance(hours=26)
    assert sent == ["03 23:00", "04 01:00", "05 01:00"]


@in_world
async def test_an_edit_sends_once_while_an_older_worker_runs(world):
    store = world.schedules
    await world.steward()
    await world.client.put(PLACES.workers + b"old", b"")
    await store.set(daily("0 12 * * *"))
    await world.advance_to("2026-11-22T12:01")
    for hour in (13, 14, 14):
        await store.set(daily(f"0 {hour} * * *"))
    await store.unskip("s")
    assert (await store.act_on_occurrences("restore", "s/2026-11-22T14:00Z")).rejected
    assert [gap.kind for gap in gaps_of((await store.find("s")).schedule.rule)] == ["move"]
    await world.advance_to("2026-11-22T14:01")
    assert (await store.act_on_occurrences("send", "s/2026-11-22T14:00Z")).rejected
    await world.advance_to("2026-11-23T14:01")
    assert await world.dues() == ["2026-11-22T12:00:00Z", "2026-11-23T14:00:00Z"]
    await store.set(daily("0 15 * * *"))
    await store.set(daily("0 14,15 * * *"))  # now 15:00 is a second occurrence
    await world.advance_to("2026-11-23T15:01")
    assert (await world.dues())[2:] == ["2026-11-23T15:00:00Z"]


def test_a_skip_that_an_edit_stored_at_format_level_3_still_prevents_a_second_run(kit, monkeypatch):
    store = kit.schedules
    store.set(daily("0 9 * * *"))
    kit.advance(hours=2)
    with monkeypatch.context() as level_3:
        level_3.setattr(Gap, "move", lambda slot, due: Gap.skip(slot))
        store.set(daily("0 13 * * *"))
    store.unskip("s")
    assert [gap.kind for gap in gaps_of(store.find("s").schedule.rule)] == ["skip"]
    store.set(daily("0 14 * * *"))
    kit.advance(hours=29)
    assert sent == ["03 09:00", "04 14:00"]


@pytest.mark.parametrize("work", [push.call(), PIPELINE], ids=["job", "pipeline"])
def test_the_hole_that_an_edit_leaves_is_filled_only_on_request(kit, work):
    app.schedule("s", "0 9 * * *", work)
    kit.fail_next("push", OSError("503"))
    kit.advance(hours=2)
    kit.schedules.edit("s", cron="0 12 * * *", next_period=False)
    kit.advance(hours=3)
    with pytest.raises(Refused, match=r"was moved.*--again"):
        kit.schedules.start_backfill("s", "2031-03-03", failed=True)
    with pytest.raises(Refused, match=r"was moved.*--again"):
        kit.schedules.run("s", due="2031-03-03T09:00")
    kit.schedules.mark_done("s", "2031-03-03T09:00", reason="sent at noon")
    assert kit.schedules.start_backfill("s", "2031-03-03", failed=True) == ()
    assert sent == ["03 12:00"]


@pytest.mark.parametrize("hour", [8, 10])
def test_an_edit_before_the_first_run_leaves_one_occurrence_a_day(kit, hour):
    app.schedule("s", "0 9 * * *", push.call(), paused=True)
    kit.advance(days=4, hours=4)
    kit.schedules.edit("s", cron=f"0 {hour} * * *", paused=False)
    kit.schedules.start_backfill("s", "2031-03-04", "2031-03-04", missing=True)
    assert kit.schedules.act_on_occurrences("send", "s/2031-03-04T09:00Z").rejected
    kit.advance(minutes=1)
    assert kit.schedules.act_on_occurrences("send", "s/2031-03-04T09:00Z").rejected
    assert [line.outcome for line in kit.schedules.day("2031-03-04").due_times] == ["done"]
    assert sent == [f"04 {hour:02}:00"]


def test_a_time_of_the_new_rule_counts_for_the_occurrence_of_its_day(kit):
    app.schedule("s", "0 9 * * *", push.call())
    kit.fail_next("push", OSError("503"))
    kit.advance(days=4, hours=4)
    kit.schedules.edit("s", cron="0 10 * * *")
    with pytest.raises(Refused, match="was run for 2031-03-04T09:00"):
        kit.schedules.run("s", due="2031-03-04T10:00")
    warnings = []
    assert kit.schedules.plan_backfill("s", "2031-03-04", warn=warnings.append) == ()
    assert "have succeeded, and are skipped" in warnings[0]
    kit.schedules.run("s", due="2031-03-03T10:00")
    kit.run()
    with pytest.raises(NotReplayable):
        app.jobs.replay(kit.schedules.runs("s")[0].id)
    with pytest.raises(Refused, match="was run"):
        kit.schedules.start_backfill("s", "2031-03-03", failed=True)
    assert kit.schedules.plan_backfill("s", "2031-03-03", "2031-03-03") == ()


def test_a_backfill_after_a_manual_run_skips_the_hole_if_the_job_expires(kit):
    app.schedule("s", "0 9 * * *", push.call(), expires_after=3600)
    kit.fail_next("push", OSError("503"))
    kit.advance(hours=2)
    kit.schedules.run("s", warn=len)
    warnings = []
    assert not kit.schedules.start_backfill("s", "2031-03-03", failed=True, warn=warnings.append)
    assert "skips it" in warnings[0]


def test_a_backfill_of_all_times_skips_a_replaced_occurrence(kit):
    app.schedule("s", "0 9 * * *", push.call())
    kit.fail_next("push", OSError("503"))
    kit.advance(hours=2)
    kit.schedules.run("s", warn=len)
    assert kit.schedules.plan_backfill("s", "2031-03-03", skip_replaced=True) == ()


def test_a_backfill_does_not_guess_about_a_run_that_the_history_has_dropped(kit, caplog):
    app.schedule("s", "0 9 * * *", push.call(), keep_runs=10)
    kit.fail_next("push", OSError("503"))
    kit.advance(hours=2)
    dead = kit.schedules.runs("s")[0].id
    kit.schedules.start_backfill("s", "2031-03-02", failed=True, missing=True)
    kit.schedules.pause_backfill("s")
    app.jobs.replay(dead)
    kit.advance(days=14)
    assert dead not in [run.id for run in kit.schedules.runs("s")]
    kit.schedules.resume_backfill("s")
    kit.advance(hours=1)
    assert sent.count("03 09:00") == 1
    assert "the history no longer shows" in caplog.text
