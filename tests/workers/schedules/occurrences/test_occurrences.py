"""Occurrences through edits of any kind, and the actions on them."""

import random
from pathlib import Path

import pytest
from msgspec.structs import replace

from coord.errors import Misuse, Refused
from coord.workers import (
    App,
    Calendar,
    Context,
    Cron,
    Every,
    Job,
    Kit,
    Once,
    Pipeline,
    Recurring,
    Schedule,
    Stage,
    listed,
)
from coord.workers.doctor.missed_runs import read_lost_due_times
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.job import DAY_MS, JobOutcome, decode_job
from coord.workers.jobs.lifecycle.transitions import end_held
from coord.workers.jobs.states import State
from coord.workers.schedules.edits.edits import EditContext
from coord.workers.schedules.manual_runs import single_run
from coord.workers.schedules.pauses.gaps import PAST_GAPS_KEPT, gaps_of
from coord.workers.schedules.schedule import Edit, Overlap, decode
from coord.workers.timetable.calendar import Gap
from coord.workers.timetable.intervals import Interval
from coord.workers.timetable.times import dues, iso, parse_time
from simulation.jobs.harness.schedule_world import PLACES, in_world

GOLDEN = Path(__file__).parents[3] / "golden" / "occurrences-level-4.jsonl"
TODAY = "s/2031-03-03T09:00:00Z"  # a Monday
TOMORROW = "s/2031-03-04T09:00:00Z"
NOON = Schedule("s", Job("f"), Cron("0 12 * * *"), overlap=Overlap.ALLOW)
app = App()
sent = []


@app.job(name="push", max_attempts=1)
async def push(ctx: Context) -> None:
    sent.append(f"{ctx.run.due:%d %H:%M}")


@pytest.fixture
def kit():
    sent.clear()
    with Kit(app, start="2031-03-03T08:00:00Z") as kit:
        app.schedule("s", "0 9 * * *", push.call())
        yield kit


@pytest.fixture
def dead(kit):
    kit.fail_next("push", OSError("503"))
    kit.advance(hours=2)
    return kit.schedules.runs("s")[0].id


def act(action, *ids, **options):
    """Return the reasons for rejections, which the preview must have given too."""
    preview = app.schedules.act_on_occurrences(action, ids, dry_run=True, **options)
    result = app.schedules.act_on_occurrences(action, ids, **options)
    assert result.rejected == preview.rejected
    return "; ".join(outcome.reason for outcome in result.rejected)


def day(date="2031-03-03"):
    return app.schedules.day(date).due_times


@pytest.mark.parametrize(
    ("old", "new", "then"),
    [
        ("0 9 * * *", "0 22 * * *", "04T22:00"),
        ("0 9 * * MON", "0 9 * * THU", "13T09:00"),
        ("0 9 * * MON", "0 9 * * SUN", "09T09:00"),
        ("0 * * * *", "20 * * * *", "03T10:20"),
        ("0 9,18 * * *", "0 11,18 * * *", "03T18:00"),
        ("0 9,10 * * *", "0 11,12 * * *", "03T11:00"),
        ("0 9 * * *", "0 8 * * *", "04T08:00"),
        ("0 9 * * *", "0 9,18 * * *", "03T18:00"),
        ("*/30 * * * *", "*/20 * * * *", "03T09:20"),
    ],
)
def test_a_new_time_takes_over_the_nearest_occurrence(kit, old, new, then):
    kit.schedules.edit("s", cron=old)
    kit.advance(minutes=70)
    kit.schedules.edit("s", cron=new, next_period=True)
    kit.schedules.unskip("s")
    assert kit.schedules.find("s").next_unix_ms == parse_time(f"2031-03-{then}")


def test_undoing_the_move_of_a_sent_single_push_sends_nothing_but_a_new_date_does(kit):
    kit.schedules.edit("s", at="2031-03-05T09:00")
    kit.schedules.edit("s", at="2031-03-03T12:00")
    kit.advance(days=1)
    kit.schedules.undo("s")
    kit.advance(days=2)
    kit.schedules.edit("s", at="2031-03-07T09:00", next_period=True)
    kit.advance(days=2)
    assert sent == ["03 12:00", "07 09:00"]


def test_a_success_is_only_repeated_on_request(kit, dead):
    assert act("send", TODAY) == ""
    kit.advance(minutes=1)
    assert act("send", TODAY) == act("move", TODAY, to="tomorrow") == "it has already succeeded"
    assert act("send", TODAY, again=True) == ""
    kit.advance(minutes=1)
    assert sent == ["03 09:00"] * 2


def test_a_confirmed_repair_is_refused_if_a_colleague_was_faster(kit, dead):
    (line,) = kit.schedules.plan_run("s", repair=True)
    kit.schedules.run("s", warn=len)
    kit.advance(minutes=1)
    with pytest.raises(Refused, match="already succeeded"):
        kit.schedules.run("s", repair=True, due=line.due)


@pytest.mark.parametrize("hours", [0, 3])
@pytest.mark.parametrize("how", ["run manually", "moved"])
def test_a_repair_does_not_repeat_what_runs_at_another_time(kit, dead, how, hours):
    if how == "moved":
        act("move", TODAY, to="2031-03-03T12:00")
    else:
        kit.schedules.run("s", warn=len)
    if hours:
        kit.advance(hours=hours)
    with pytest.raises(Refused, match=f"was {how}.*--again"):
        kit.schedules.run("s", due="2031-03-03T09:00", overlap=True)
    warnings = []
    kit.schedules.start_backfill(
        "s", "2031-03-03", failed=True, missing=True, skip_replaced=True, warn=warnings.append
    )
    kit.advance(hours=3)
    assert len(sent) == 1
    assert "the backfill skips it" in warnings[0]
    kit.schedules.start_backfill("s", "2031-03-03", failed=True, again=True)
    kit.advance(hours=1)
    assert sent[1:] == ["03 09:00"]


def test_an_incremental_load_gets_a_replaced_interval_on_request(kit, dead):
    kit.schedules.edit("s", overlap="queue_all")
    kit.schedules.run("s", warn=len)
    with pytest.raises(Refused, match="could send an occurrence twice"):
        kit.schedules.start_backfill("s", "2031-03-03", failed=True, skip_replaced=True)
    kit.schedules.start_backfill("s", "2031-03-03", failed=True, again=True)
    kit.advance(hours=1)
    assert sent == ["03 10:00", "03 09:00"]


def test_an_occurrence_in_a_backfill_is_neither_moved_nor_retried(kit, dead):
    kit.fail_next("push", OSError("503"))
    manual = kit.schedules.run("s", warn=len)
    kit.run()
    kit.schedules.start_backfill("s", "2031-03-02", failed=True, missing=True)
    assert "backfill" in act("move", TODAY, to="2031-03-03T12:00")
    with pytest.raises(NotReplayable, match="backfill"):
        app.jobs.replay(manual)
    kit.advance(hours=3)
    assert sent == ["02 09:00", "03 09:00"]


@pytest.mark.parametrize(("day", "missed"), [(22, []), (23, [(22, 1)])])
def test_an_overdue_occurrence_that_an_edit_postpones_is_not_missed(day, missed):
    @in_world
    async def postpone_without_a_steward(world):
        await world.schedules.set(NOON)
        await world.advance_to(f"2026-11-{day}T12:30")
        await world.schedules.edit("s", cron="0 15 * * *")
        found = await read_lost_due_times(world.jobs.job_space, await world.schedules.list())
        assert [(lost.due.day, lost.count) for lost in found] == missed

    postpone_without_a_steward()


@pytest.mark.parametrize("how", ["run", "move"])
@pytest.mark.parametrize("lost", ["missed", "expired"])
def test_the_overview_does_not_offer_what_runs_at_another_time(lost, how):
    in_world(lambda world: lose_and_replace(world, lost, how))()


async def lose_and_replace(world, lost, how):
    async def reported():
        found = await read_lost_due_times(world.jobs.job_space, await world.schedules.list())
        return [due.how for due in found]

    await world.schedules.set(replace(NOON, expires_ms=60_000))
    await world.advance_to("2026-11-22T14:00" if lost == "missed" else "2026-11-22T12:00")
    await world.steward()
    for job in await world.schedules.runs("s"):
        await expire(world, job.id)
    await world.advance_to("2026-11-22T14:01")
    assert await reported() == [lost]
    if how == "run":
        await world.schedules.run("s", warn=len)
    else:
        await world.schedules.act_on_occurrences(
            "move", "s/2026-11-22T12:00Z", to="2026-11-22T18:00"
        )
    assert await reported() == []


async def expire(world, job_id):
    queue = PLACES.queue("default")
    lease = await world.jobs.job_space.leases.lease_for(DAY_MS)
    (held,) = (await world.client.claim(queue.ready, queue.held_by("w"), lease)).kvs
    outcome = JobOutcome(State.EXPIRED, "f", held.create_revision)
    ending = end_held(PLACES, job_id, decode_job(held.value), "w", outcome)
    assert (await world.client.txn(ending.compare, ending.ops)).succeeded


def test_unsent_occurrences_stay_listed_with_the_reason(kit):
    act("move", TODAY, to="2031-03-04T07:00", by="ann", why="holiday")
    act("skip", TOMORROW, by="bob", why="sold out")
    kit.schedules.edit("s", cron="0 10 * * *", exclude=["2031-03-05"], by="eve", why="closed")
    lines = [*day(), *day("2031-03-04"), *day("2031-03-05")]
    assert [(line.outcome, line.by, line.why) for line in lines] == [
        ("moved", "ann", "holiday"),
        ("planned", "", ""),
        ("skipped", "bob", "sold out"),
        ("skipped", "eve", "closed"),
    ]
    assert [line.occurrence for line in lines[:3]] == [TODAY, TODAY, TOMORROW]
    assert act("move", lines[3].occurrence, to="2031-03-06T06:00") == ""
    kit.advance(days=3)
    assert sent == ["04 07:00", "06 06:00"]


def test_an_undone_move_leaves_no_line_on_the_abandoned_day(kit):
    move = app.schedules.act_on_occurrences("move", [TODAY], to="2031-03-04T07:00")
    app.schedules.undo_action(move.action)
    assert [line.outcome for line in (*day(), *day("2031-03-04"))] == ["planned", "planned"]


def test_a_move_survives_a_deployment_and_keeps_its_local_time(kit):
    app.schedule("s", "0 18 * * SAT", push.call(), zone="Europe/London")
    assert act("move", day("2031-03-29")[0].occurrence, to="2031-03-31", zone="UTC") == ""
    app.schedule("s", "0 19 * * SAT", push.call(), zone="Europe/London")
    kit.advance(days=34)
    assert sent[-3:] == ["22 19:00", "31 19:00", "05 19:00"]


def test_each_rejection_names_its_cause(kit):
    assert "another occurrence" in act("move", TODAY, to="2031-03-04")
    assert "has passed" in act("move", TODAY, to="2031-03-02")
    assert "neither skipped nor moved" in act("restore", TODAY)
    assert "no such occurrence" in act("send", "s/2031-03-03T09:01:00Z")
    assert "never existed" in act("skip", "other/2031-03-03T09:00:00Z")
    assert "one run at a time" in act("send", TODAY, TOMORROW)
    kit.schedules.pause("s")
    assert "paused" in act("send", TOMORROW)
    app.schedule("p", "0 9 * * MON", Pipeline("p", (Stage("a", listed(push.call())),)))
    assert "within that day" in act("move", "p/2031-03-03T09:00:00Z", to="tomorrow")
    for action, occurrence, to in [
        ("move", TODAY, None),
        ("move", TODAY, "27.12."),
        ("skip", "s", None),
    ]:
        with pytest.raises(Misuse):
            act(action, occurrence, to=to)


@pytest.mark.parametrize(
    ("owner", "write", "request_"),
    [
        (single_run, "_start", {"action": "send"}),
        (EditContext, "put", {"action": "move", "to": "2031-03-03T12:00"}),
    ],
)
def test_a_retry_between_decision_and_write_sends_once(
    kit, dead, monkeypatch, owner, write, request_
):
    original = getattr(owner, write)

    async def after_a_retry(*args):
        monkeypatch.undo()
        await (await app.store()).replay(dead)
        return await original(*args)

    monkeypatch.setattr(owner, write, after_a_retry)
    assert kit.schedules.act_on_occurrences(occurrences=[TODAY], **request_).rejected
    kit.advance(hours=5)
    assert sent == ["03 09:00"]


@in_world
async def test_a_run_between_the_plan_and_its_edit_is_not_repeated(world):
    await world.steward()
    await world.schedules.set(NOON)
    original = EditContext.put

    async def after_noon(*args):
        await world.advance_to("2026-11-22T12:01")
        return await original(*args)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EditContext, "put", after_noon)
        await world.schedules.edit("s", cron="0 13 * * *", next_period=True)
    await world.advance_to("2026-11-22T13:01")
    assert await world.dues() == ["2026-11-22T12:00:00Z"]


def test_a_skipped_period_of_the_previous_release_follows_its_occurrence(kit):
    whole_day = Gap("skip", parse_time("2031-03-04"), parse_time("2031-03-05") - 1)
    kit.schedules.edit("s", calendar=Calendar(gaps=(whole_day,)))
    kit.schedules.edit("s", cron="0 20 * * *")
    kit.advance(days=3)
    assert sent == ["03 20:00", "05 20:00"]


def test_an_edit_of_the_previous_release_still_keeps_a_moved_run_dead(kit, dead, monkeypatch):
    monkeypatch.setattr(
        "coord.workers.schedules.edits.edits.Edit", lambda occurrences, **fields: Edit(**fields)
    )
    kit.schedules.edit("s", cron="0 12 * * *", next_period=False)
    with pytest.raises(NotReplayable, match="was moved"):
        app.jobs.replay(dead)


def test_old_moves_are_cleared_away(kit):
    for number in range(3, 8 + PAST_GAPS_KEPT):
        assert act("move", f"s/2031-03-{number:02}T09:00Z", to=f"2031-03-{number:02}T11:00") == ""
        kit.advance(days=1)
    assert len(gaps_of(kit.schedules.find("s").schedule.rule)) == PAST_GAPS_KEPT + 1
    assert [line.outcome for line in day()] == ["done"]


@pytest.mark.parametrize("seed", range(12))
def test_the_preview_is_exact_between_unlike_rules(kit, seed):
    pick = random.Random(seed).choice
    store = kit.schedules
    for _ in range(12):
        now = store.timer.now_unix_ms()
        hour = pick([0, 6, 9, 18, 23])
        rule = pick(
            [
                Cron(f"0 {hour} * * {pick(['*', 'MON-FRI', 'TUE', 'SAT,SUN'])}"),
                Cron(f"0 {hour},12 * * *"),
                Every(interval_ms=DAY_MS // 3),
                Once(now + (hour + 1) * 7_200_000),
                Recurring(2, pick(["days", "weeks"]), f"2031-03-04T{hour:02}:00"),
            ]
        )
        old = store.find("s").schedule
        rule = replace(rule, zone=pick(["UTC", "UTC", "Asia/Tokyo"]), calendar=old.rule.calendar)
        new = replace(old, rule=rule)
        next_period = pick([True, True, False])
        preview = store.preview(old, new, next_period=next_period)
        store.update("s", lambda _, new=new: new, next_period=next_period, warn=len)
        stored = store.find("s").schedule.rule
        assert {*gaps_of(stored)} == {*gaps_of(preview.schedule.rule)}
        promised = [
            change.after_unix_ms
            for change in preview.occurrences
            if change.effect in ("unchanged", "moved", "added", "repeated")
            and change.after_unix_ms <= now + DAY_MS
        ]
        assert rule == old.rule or promised == [*dues(stored, now, now + DAY_MS)]
        for line in day("tomorrow")[:1]:
            later = iso(now + pick([5, 30, 60]) * 3_600_000)
            action, to = pick([("skip", None), ("send", None), ("move", later)])
            act(action, line.occurrence, to=to)
        kit.advance(hours=pick([1, 5, 20]), minutes=1)


def test_the_stored_format_is_unchanged(kit, dead):
    kit.schedules.run("s", warn=len)
    act("move", TOMORROW, to="2031-03-04T11:00", by="ann")
    edit = kit.schedules.history("s")[-1].edit
    run = kit.schedules.firings("s")[-1].firing
    stored_edit, stored_run = GOLDEN.read_bytes().splitlines()
    assert decode(stored_edit, Edit).occurrences == edit.occurrences != ()
    assert decode(stored_edit, Edit).schedule.rule == edit.schedule.rule
    assert decode(stored_run, Interval).stands_for_unix_ms == run.stands_for_unix_ms != 0
