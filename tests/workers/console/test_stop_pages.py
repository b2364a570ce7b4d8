"""Stopping a wrong push and taking back mistakes, in a browser."""

from coord.workers import Cron, Job, Schedule, ScheduleStore, State
from tests.dates import far_cron
from tests.workers.console.served import IN_BROWSER
from tests.workers.schedules.stopped_run import add_stopped_run

pytestmark = IN_BROWSER


def do(served, work):
    return served.do(lambda jobs: work(ScheduleStore(jobs.client, jobs.places)))


def add(served, *names):
    async def fill(store):
        args = {"title": "Tea week", "text": "Everything for 10 euros", "audience": "regulars"}
        for name in names:
            rule = Cron(far_cron(9), "Europe/Berlin")
            await store.set(Schedule(name, Job("push", {**args}), rule, title=f"Offer {name}"))

    do(served, fill)


def waiting(served):
    return served.do(lambda jobs: jobs.counts("default"))[State.READY]


def test_a_wrong_push_is_stopped_and_corrected_and_stays_paused(served, page):
    add(served, "tea")
    do(served, lambda it: it.edit("tea", args={"text": "Everything for 1 euro"}))
    do(served, lambda it: it.run("tea"))
    page.open(f"{served.address}/schedules/tea")
    page.wait_for(".summary .sent", "Everything for 1 euro")
    assert page.run("return document.querySelector('.head .acts').innerText") == "Pause"
    page.click(".head button", "Pause")
    page.wait_for("dialog", "1 run has not finished")
    page.type("dialog [name=why]", "wrong price")
    page.click("dialog button", "Pause")
    page.wait_for(".summary", "wrong price")
    assert waiting(served) == 0
    page.click("button", "Undo the last edit")
    page.wait_for("dialog td.after", "Everything for 10 euros")
    page.wait_for("dialog .effect", "Nothing is sent until the schedule is resumed")
    page.click("dialog button", "Undo the last edit")
    page.wait_for(".summary .sent", "Everything for 10 euros")
    page.wait_for(".changes", "Text: Everything for 1 euro → Everything for 10 euros")
    page.click("button", "Resume later")
    page.choose("[name=at]", "2100-01-01T01:00")
    page.wait_for("dialog td.after", "paused until")
    page.click("dialog button", "Resume later")
    page.wait_for("h1", "until")
    assert do(served, lambda it: it.find("tea")).paused_until_unix_ms == 4_102_444_800_000
    page.click("a", "Duplicate")
    page.until("document.querySelector('[name=title]')?.value === 'Copy of Offer tea'")
    assert page.complaints() == []


def test_an_undo_replaces_the_run_with_the_wrong_text(served, page):
    add(served, "tea")
    do(served, lambda it: it.edit("tea", args={"text": "Everything for 1 euro"}))
    do(served, lambda it: it.run("tea"))
    page.open(f"{served.address}/schedules/tea")
    page.click("button", "Undo the last edit")
    page.wait_for("dialog", "1 run has not finished, and will continue unchanged")
    assert page.run("return document.querySelector('dialog').innerText").count("not finished") == 1
    page.click("dialog [name=resend]")
    page.wait_for("dialog .effect", "is stopped")
    assert not page.shows("dialog", "continue unchanged")
    page.click("dialog button", "Undo the last edit")
    page.wait_for("#message", "its run is queued again")
    assert [run.state for run in do(served, lambda it: it.runs("tea"))] == ["cancelled", "waiting"]
    page.open(f"{served.address}/activity")
    page.wait_for(".changes", "Text: Everything for 1 euro → Everything for 10 euros")


def test_a_stopped_run_shows_its_progress_and_is_continued(served, page):
    add(served, "tea")
    do(served, lambda it: add_stopped_run(it, "tea"))
    page.open(f"{served.address}/schedules/tea")
    page.wait_for(".card", "2 of 3 done, 1 stopped")
    page.click(".card button", "Continue")
    page.click("dialog button", "Continue")
    page.wait_for(".card", "2 of 3 done, 1 waiting")
    assert page.complaints() == []


def test_a_run_that_one_declines_to_stop_stays_in_sight(served, page):
    add(served, "tea")
    do(served, lambda it: it.run("tea"))
    page.open(f"{served.address}/schedules/tea")
    page.click("button", "Remove")
    page.click("dialog [name=stop_runs]")
    page.click("dialog button", "Remove")
    page.wait_for("#message .bad", "1 run has not ended")
    page.wait_for("main .bad", "can still send")
    assert waiting(served) == 1
    page.confirm("button", "Stop runs")
    page.wait_for("#message", "Stop runs: done")
    assert waiting(served) == 0


def test_one_undo_in_the_activity_brings_back_many_but_no_later_one(served, page):
    add(served, *(names := [f"cart-{number:02}" for number in range(13)]))
    do(served, lambda it: it.act_on_many("remove", names, by="ann"))
    do(served, lambda it: it.set(Schedule(names[0], Job("mine"), Cron(far_cron())), by="bob"))
    page.open(f"{served.address}/activity?text=remove")
    page.click("td button", "Undo")
    page.wait_for("dialog", "cart-00: bob has edited it")
    page.wait_for("dialog .effect", "these 12 schedules")
    page.click("dialog button", "Undo")
    page.wait_for("#message", "Undo: done for 12 schedules")
    assert [it.schedule.runs for it in do(served, lambda it: it.list())] == ["mine"] + ["push"] * 12


def test_enter_does_not_confirm_a_pause_that_cancels_a_run(served, page):
    add(served, "tea")
    do(served, lambda it: it.run("tea"))
    page.open(f"{served.address}/schedules/tea")
    page.click(".head button", "Pause")
    page.wait_for("dialog", "1 run has not finished")
    assert page.run("return document.activeElement.innerText") == "Go back"
    page.type("dialog [name=why]", "wrong price")
    page.press("Enter")
    page.click("dialog [name=stop_runs]")
    page.press("Enter")
    page.wait_for(".summary", "wrong price")
    assert waiting(served) == 1
