"""A push that was stopped halfway goes only to the rest, whichever way it is sent again."""

import asyncio
from collections import Counter
from contextlib import nullcontext
from datetime import datetime
from pathlib import Path

import pytest

from coord.errors import Refused
from coord.workers import App, Context, Kit, Limit, ScheduleStore
from coord.workers.actions.schedule_runs import plan_correction
from coord.workers.jobs.fleet.format_level import FormatLevel
from coord.workers.schedules.schedule import NextSend
from coord.workers.schedules.scheduler.stored_form import decode_state, encode_state
from tests.workers.schedules.scheduler.test_sending_runs import (
    BY_DEVICE,
    DAY,
    START,
    Shop,
    list_problems,
    schedules_of,
    small_batches,  # noqa: F401 - a fixture
    stop_a_single_push,
)

GOLDEN = Path(__file__).parents[3] / "golden"
LATER = f"{DAY}T09:10:00Z"
OCCURRENCE = f"promo/{DAY}T09:00:00Z"


def times_sent(shop):
    """Return how many recipients got the push once, twice and so on."""
    return Counter(Counter(to for to, _ in shop.sent).values())


def start_a_single_push(shop, kit):
    shop.app.schedule("promo", datetime.fromisoformat(f"{DAY}T09:00Z"), shop.push.call("old"))
    kit.advance(seconds=2.5)


def act(shop, action, **options):
    result = shop.app.schedules.act_on_occurrences(action, [OCCURRENCE], **options)
    assert not result.rejected
    return result


def send_the_new_time_now(shop):
    shop.app.schedules.edit("promo", at=LATER)
    assert "only to the rest" in act(shop, "send", dry_run=True).warnings[0]
    act(shop, "send")


def edit_twice(shop):
    shop.app.schedules.edit("promo", at="2026-03-05T09:00:00Z")
    shop.app.schedules.edit("promo", args={"text": "new"})
    shop.app.schedules.edit("promo", at=LATER)


def run_before_the_new_time(shop):
    shop.app.schedules.edit("promo", at=LATER)
    shop.app.schedules.run("promo")


def continue_before_the_new_time(shop):
    shop.app.schedules.edit("promo", at=LATER)
    shop.app.schedules.continue_run("promo")


def remove_and_restore(shop):
    shop.app.schedules.edit("promo", at=LATER)
    shop.app.schedules.remove("promo", by="ann")
    shop.app.schedules.undo("promo")


WAYS = {
    "edit": lambda shop: shop.app.schedules.edit("promo", at=LATER),
    "form": lambda shop: shop.app.schedules.edit("promo", at=LATER, next_period=True),
    "declaration": lambda shop: shop.app.schedule(
        "promo", datetime.fromisoformat(LATER), shop.push.call("new")
    ),
    "move": lambda shop: act(shop, "move", to=LATER),
    "run now": lambda shop: shop.app.schedules.run("promo"),
    "send now": send_the_new_time_now,
    "two edits": edit_twice,
    "run first": run_before_the_new_time,
    "continue first": continue_before_the_new_time,
    "restore": remove_and_restore,
}


@pytest.mark.parametrize(("way", "count"), [*((way, 6) for way in WAYS), ("edit", 20)])
def test_everybody_gets_a_stopped_push_once(way, count):
    shop = Shop(count, unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        shop.app.schedules.resume("promo")
        WAYS[way](shop)
        kit.advance(minutes=15)
        assert times_sent(shop) == {1: count}
        assert (set(shop.states), list_problems(kit)) == ({"done"}, [])


def test_a_new_day_and_a_bulk_resume_go_to_the_rest_and_say_so(caplog):
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        shop.app.schedules.edit("promo", at="2026-03-02T00:00:00Z", args={"text": "new"})
        warning = "only to the rest, and not to the 2 recipients"
        assert [warning in text for text in caplog.messages].count(True) == 1
        assert warning in shop.app.schedules.act_on_many("resume", ["promo"]).warnings[0]
        kit.advance(hours=16)
        assert Counter(text for _, text in shop.sent) == {"old": 2, "new": 4}


def test_a_paused_push_that_still_sends_leaves_only_its_failures_to_the_new_time():
    shop = Shop(20, unique=BY_DEVICE)
    shop.broken = {15}
    with Kit(shop.app, start=START, check_failures=False) as kit:
        start_a_single_push(shop, kit)
        shop.app.schedules.pause("promo")
        shop.app.schedules.edit("promo", at=f"{DAY}T09:00:05Z", args={"text": "new"})
        shop.app.schedules.resume("promo")
        kit.advance(seconds=15)
        assert shop.states == ["sending", "sending"]
        shop.broken.clear()
        kit.advance(minutes=1)
        assert (times_sent(shop), shop.sent[-1]) == ({1: 20}, (15, "new"))
        assert shop.states == ["done", "done"]


def test_a_second_correction_also_waits_for_the_first_run():
    shop = Shop(20, unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        schedules = shop.app.schedules
        start_a_single_push(shop, kit)
        schedules.pause("promo")
        schedules.run("promo")
        kit.advance(seconds=1)
        schedules.stop_runs("promo", _runs=2)
        schedules.run("promo")
        kit.advance(minutes=1)
        assert (times_sent(shop), shop.states) == ({1: 20}, ["done"] * 3)
        assert [run.progress for run in schedules.runs("promo")[1:]] == [None, None]


def test_interrupted_jobs_stay_with_the_first_run_and_can_be_repeated():
    app = App()
    sent = []
    hanging = {0}
    app.declare_limit("provider", Limit(concurrency=1))

    @app.job(limits=["provider"], unique=BY_DEVICE)
    async def send(to: int) -> None:
        if to in hanging:
            await ScheduleStore((await app.store()).job_space).stop_runs("promo")
            await asyncio.Event().wait()
        sent.append(to)

    @app.job
    async def push(ctx: Context) -> None:
        ctx.spawn(send.call(to) for to in range(3))

    with Kit(app, start=START, check_failures=False) as kit:
        app.schedule("promo", datetime.fromisoformat(f"{DAY}T09:00Z"), push.call())
        kit.advance(minutes=1)
        hanging.clear()
        app.schedules.edit("promo", at=LATER)
        kit.advance(minutes=15)
        first, second = app.schedules.runs("promo")
        assert (sent, first.state, second.state) == ([1, 2], "partly_failed", "done")
        app.schedules.continue_run("promo", first.id, interrupted=True)
        kit.advance(minutes=1)
        assert (sent, app.schedules.runs("promo")[0].state) == ([1, 2, 0], "done")


def test_the_rest_is_refused_while_a_worker_of_the_previous_release_runs(monkeypatch):
    async def is_reached(self, level):
        return level < 10

    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        monkeypatch.setattr(FormatLevel, "is_reached", is_reached)
        with pytest.raises(Refused, match="only to the rest"):
            shop.app.schedules.edit("promo", at=LATER)
        shop.app.schedules.edit("promo", at=LATER, next_period=False)
        assert shop.app.schedules.get("promo").state._next_send is None


@pytest.mark.parametrize(("is_stopped", "expected"), [(True, {1: 6}), (False, {2: 6})])
def test_a_stop_counts_even_if_it_follows_the_edit(is_stopped, expected):
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        start_a_single_push(shop, kit)
        shop.app.schedules.edit("promo", at=LATER)
        if is_stopped:
            shop.app.schedules.stop_runs("promo")
        kit.advance(minutes=15)
        assert times_sent(shop) == expected


@pytest.mark.parametrize("unique", [BY_DEVICE, None])
def test_the_choice_of_everybody_survives_a_move(unique):
    shop = Shop(unique=unique)
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        shop.app.schedules.resume("promo")
        shop.app.schedules.edit("promo", at=LATER, next_period=False)
        assert "a second time" in act(shop, "send", dry_run=True).warnings[0]
        act(shop, "move", to=f"{DAY}T09:05:00Z")
        kit.advance(minutes=15)
        assert times_sent(shop) == {2: 2, 1: 4}


@pytest.mark.parametrize("way", ["edit", "form", "run now"])
def test_unknown_recipients_are_refused(way):
    shop = Shop()
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        shop.app.schedules.resume("promo")
        with pytest.raises(Refused, match=r"already reached 2 recipients.*to everybody again"):
            WAYS[way](shop)
        move = shop.app.schedules.act_on_occurrences("move", [OCCURRENCE], to=LATER, dry_run=True)
        assert "already reached 2" in move.rejected[0].reason
        kit.advance(minutes=15)
        assert len(shop.sent) == 2


@pytest.mark.parametrize("source", ["", "shop"])
def test_a_declared_time_for_unknown_recipients_is_a_conflict_that_blocks_nothing(source, caplog):
    shop = Shop()

    def deploy(**options):
        with shop.app.applying(source) if source else nullcontext():
            when = datetime.fromisoformat(LATER)
            shop.app.schedule("promo", when, shop.push.call("new"), **options)
            shop.app.schedule("report", "5 9 * * *", shop.report.call())

    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        shop.app.schedules.resume("promo")
        deploy()
        assert "its new time is not applied, because the push has already reached 2" in caplog.text
        deploy()
        with pytest.raises(Refused, match="to everybody again"):
            deploy(overwrite=True)
        kit.advance(minutes=7)
        assert (shop.reports, shop.app.schedules.drift()["promo"].conflicts) == ([2], ("at",))
        shop.app.schedules.edit("promo", at=LATER, next_period=False)
        deploy()
        kit.advance(minutes=5)
        assert Counter(text for _, text in shop.sent) == {"old": 2, "new": 6}


@pytest.mark.parametrize(("next_period", "expected"), [(True, {1: 6}), (False, {2: 2, 1: 4})])
def test_the_recipients_can_be_chosen_again_without_another_time(next_period, expected):
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        schedules = shop.app.schedules
        stop_a_single_push(shop, kit)
        schedules.resume("promo")
        schedules.edit("promo", at=LATER, next_period=not next_period)
        revision = schedules.edit("promo", next_period=next_period)
        assert schedules.edit("promo", next_period=next_period) == revision
        # The form passes `next_period` with every edit, which is no new choice.
        schedules.edit("promo", args={"text": "new"}, next_period=not next_period)
        kit.advance(minutes=15)
        assert times_sent(shop) == expected


def test_the_warning_about_everybody_counts_the_recipients_of_all_runs(caplog):
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        schedules = shop.app.schedules
        stop_a_single_push(shop, kit)
        schedules.edit("promo", at=f"{DAY}T09:01:00Z")
        schedules.resume("promo")
        kit.advance(seconds=59)
        schedules.stop_runs("promo")
        kit.run()
        warning = f"{len(shop.sent)} of the 6 jobs"
        assert 2 < len(shop.sent) < 6
        assert warning in schedules.plan_run("promo", again=True)[1]
        schedules.edit("promo", at=LATER, next_period=False)
        assert warning in caplog.text


def test_a_new_date_warns_if_a_paused_push_has_finished_meanwhile(caplog):
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        start_a_single_push(shop, kit)
        shop.app.schedules.pause("promo")
        kit.advance(minutes=1)
        shop.app.schedules.edit("promo", at="2026-03-02T09:00:00Z")
        assert "6 of the 6 jobs" in caplog.text


def test_a_deleted_row_without_a_name_that_comes_back_goes_to_the_rest():
    shop = Shop(unique=BY_DEVICE)

    def load(*rows, **options):
        data = "\n".join(("at,text", "2026-04-01T09:00:00Z,Soup", *rows)).encode()
        layout = {"job": shop.push.name, "name_from": ["at"], "moves": True}
        plan = shop.app.schedules.plan_import(data, **layout, **options)
        shop.app.schedules.apply_plan(plan, stop_runs=True)
        return plan

    with Kit(shop.app, start=START) as kit:
        name = load(f"{DAY}T09:00:00Z,Tea").changes[1].name
        kit.advance(seconds=2.5)
        load(remove=[name])
        kit.advance(minutes=1)
        assert load(f"{LATER},Tea").changes[0].sends_to == "rest"
        kit.advance(minutes=15)
        assert times_sent(shop) == {1: 6}


def test_only_the_run_after_the_stop_is_narrowed():
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        shop.app.schedules.resume("promo")
        for minute in (5, 10):
            shop.app.schedules.edit("promo", at=f"{DAY}T09:{minute:02}:00Z")
            kit.advance(minutes=6)
        assert times_sent(shop) == {2: 6}


@pytest.mark.parametrize("settings", [{"cron": "10 9 * * *"}, {"at": LATER}])
def test_a_recurring_rule_is_never_narrowed(settings):
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        shop.stop_after_two(kit)
        shop.app.schedules.edit("promo", next_period=False, **settings)
        if "at" in settings:
            shop.app.schedules.edit("promo", at=f"{DAY}T09:11:00Z")
        kit.advance(minutes=15)
        assert times_sent(shop) == {2: 2, 1: 4}


def test_the_old_run_is_not_continued_while_the_new_one_sends():
    shop = Shop(20, unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        (old,) = shop.app.schedules.runs("promo")
        shop.app.schedules.run("promo")
        kit.advance(seconds=3)
        assert shop.states == ["stopped", "sending"]
        with pytest.raises(Refused, match="was repeated as"):
            shop.app.schedules.continue_run("promo", old.id, force=True)


def test_a_corrected_text_reaches_the_recipients_of_failed_jobs():
    shop = Shop(unique=BY_DEVICE)
    shop.broken = {1, 4}
    with Kit(shop.app, start=START, check_failures=False) as kit:
        schedules = shop.app.schedules
        shop.schedule()
        kit.advance(minutes=1)
        shop.schedule("new")
        shop.broken = {4}
        schedules.correct_run("promo")
        kit.advance(minutes=1)
        assert shop.states == ["partly_failed", "partly_failed"]
        plan = shop.app.wait(plan_correction(schedules_of(kit), "promo", ""))
        assert plan.effects[-1].endswith("an earlier text: 5.")
        shop.broken.clear()
        schedules.correct_run("promo")
        kit.advance(minutes=1)
        assert (times_sent(shop), shop.sent[-2:]) == ({1: 6}, [(1, "new"), (4, "new")])
        assert (shop.states, list_problems(kit)) == (["done"] * 3, [])
        assert [job for job in kit.jobs() if job.state == "dead"] == []


def test_the_stored_form_of_level_10_keeps_its_meaning():
    value = (GOLDEN / "next-send-level-10.json").read_bytes().strip()
    state = decode_state(value, None)
    assert (encode_state(state), state._next_send) == (value, NextSend(1_772_356_200_000, "rest"))
    value = (GOLDEN / "removed-push-level-10.json").read_bytes().strip()
    state = decode_state(value, None)
    assert (encode_state(state), state._is_removed_by_person) == (value, True)


def test_a_completed_run_is_marked_as_at_level_10():
    shop = Shop(unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        stop_a_single_push(shop, kit)
        shop.app.schedules.run("promo")
        kit.advance(minutes=1)
        kvs = kit.client.get("coord/group/@spawned/", prefix=True).kvs
        marks = [kv.key + b" " + kv.value for kv in kvs if kv.key.endswith(b"/taken-over")]
    assert marks == (GOLDEN / "taken-over-level-10.txt").read_bytes().splitlines()
