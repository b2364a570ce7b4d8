"""Somebody who does not program runs pushes, in a browser."""

import asyncio
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from coord.workers import Cron, Job, Schedule, ScheduleStore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from tests.dates import far_cron
from tests.waiting import until
from tests.workers.console.pushes_app import APP
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.shop import running_worker

pytestmark = IN_BROWSER
YEARLY = Cron(far_cron(9), "Asia/Shanghai")


@pytest.fixture(scope="module")
def shop(endpoints, tmp_path_factory):
    """Run a worker, and a console that knows its functions only from what it publishes."""
    with (
        running_worker(endpoints, "pushes/", APP, "push,adhoc"),
        serving(endpoints, tmp_path_factory.mktemp("pushes"), space="pushes/") as served,
    ):
        job = served.do(lambda jobs: jobs.enqueue("adhoc", Job("push", {"text": "first"})))
        served.do(lambda jobs: asyncio.wait_for(jobs.wait(job), 60))
        yield served


def do(served, work):
    return served.do(lambda jobs: work(ScheduleStore(jobs.client, jobs.places)))


def offer(name, rule=YEARLY, **fields):
    return Schedule(
        name, Job("push", {"text": "old", "api_key": "own-key"}), rule, "push", **fields
    )


def stored(served, name):
    return do(served, lambda it: it.find(name))


def test_the_form_shows_defaults_bounds_and_descriptions_but_no_secret(shop, page):
    page.open(f"{shop.address}/schedules/new?blank")
    page.type("[name=title]", "春节问候")
    page.type("[name=name]", "new")
    page.choose("[name=job]", "push")
    page.wait_for("[placeholder='default: all-customers']")
    page.wait_for(".argument", "What the phone shows.")
    page.type("[name='args.text']", "新年快乐")
    page.choose("[name='args.urgency']", "2")
    page.wait_for("[name='args.urgency']", "LOUD")
    page.click("[data-key=coupon] button", "Fill in")
    page.type("[name='args.coupon.code']", "NY")
    page.type("[name='args.coupon.percent']", "500")
    page.wait_for(".bad", "percent must be at most 100")
    page.type("[name='args.coupon.percent']", "50")
    page.click("form button", "Create")
    page.wait_for("dialog", "all-customers (the default)")
    assert "not-for-viewers" not in page.run("return document.body.outerHTML")
    page.click("dialog button", "Create")
    page.wait_for("h1", "春节问候")  # although its name is "new"
    made = stored(shop, "new").schedule
    assert made.job.args == {
        "text": "新年快乐",
        "urgency": 2,
        "coupon": {"code": "NY", "percent": 50},
    }
    assert made.queue == "push"
    page.click("nav a", "Schedules")
    page.click("a", "New schedule")
    page.wait_for("form button", "Create")


def test_a_missing_member_is_named_and_the_message_leaves_the_button_free(shop, page):
    page.open(f"{shop.address}/schedules/new?blank")
    page.choose("[name=job]", "reward")
    page.wait_for("[name='args.coupon.code']")
    page.click("form button", "Create")
    page.wait_for("#message", "`code`")
    assert page.run(
        "return document.querySelector('#message p').getBoundingClientRect().bottom"
        " < document.querySelector('main form').getBoundingClientRect().top + scrollY"
    )
    page.type("[name='args.coupon.code']", "NY")
    page.click("form button", "Create")
    page.wait_for("dialog tr", "Coupon › code")


def test_confirmation_dialogs_show_the_title_and_the_time_with_seconds(shop, page):
    do(shop, lambda it: it.set(offer("exact", Cron(f"20 {far_cron(9)}"), title="Frühstück")))
    page.open(f"{shop.address}/schedules/exact")
    for button, text in (("Skip next run", "09:00:20"), ("Run now", "“Frühstück” (exact)")):
        page.click("button", button)
        page.wait_for("dialog", text)
        page.click("dialog button", "Go back")


def test_a_failed_preview_request_is_reported_as_not_done(shop, page):
    do(shop, lambda it: it.set(offer("unanswered")))
    page.open(f"{shop.address}/schedules/unanswered")
    page.type("[name=title]", "Entwurf")
    page.run("window.fetch = () => Promise.reject(new TypeError())")
    page.wait_for("#live", "did not respond")  # the red bar must leave the button free
    page.click("form button", "Save")
    page.wait_for("#message", "Not done for “Entwurf” (unanswered)")


def test_the_busiest_queues_are_those_with_work_now(served, page):
    async def fill(jobs):
        for number in range(6):
            await jobs.enqueue(f"a{number}", Job("push", due_unix_ms=4_102_444_800_000))
        await jobs.enqueue("zz", Job("push"))

    served.do(fill)
    page.open(served.address)
    page.wait_for("tbody tr:first-child[data-key=zz]")


def test_a_job_is_started_in_its_declared_queue(shop, page):
    page.open(f"{shop.address}/functions/push")
    page.click("summary", "Start a job")
    page.type("[name='args.text']", "by hand")
    page.confirm("form button", "Enqueue")
    page.wait_for("pre", "by hand to all-customers")
    assert "/jobs/push:" in page.run("return location.pathname")


def test_a_push_is_skipped_and_paused_until_a_time(shop, page):
    do(shop, lambda it: it.set(offer("greeting", title="早安", description="Every new year")))
    first, second = do(shop, lambda it: it.next("greeting", 2))
    page.open(f"{shop.address}/schedules/greeting")
    page.confirm("button", "Skip next run")
    page.wait_for("#message", "is skipped for “早安” (greeting)")
    assert stored(shop, "greeting").next_unix_ms == second
    page.confirm("button", "Undo skips")
    page.wait_for(".history", "skips undone")
    assert stored(shop, "greeting").next_unix_ms == first
    page.click("button", "Pause until")
    page.choose("[name=until]", "2100-01-01T08:00")
    page.click("dialog button", "Pause until")
    page.wait_for("h1", "paused")
    assert stored(shop, "greeting").paused_until_unix_ms == 4_102_444_800_000
    page.confirm("button", "Resume")
    page.wait_for(".history", "resume")
    assert stored(shop, "greeting").next_unix_ms == first


def test_a_push_is_duplicated_and_sent_once_with_its_hidden_settings(shop, page):
    do(shop, lambda it: it.set(offer("original", priority=9, paused=True)))
    page.open(f"{shop.address}/schedules/original")
    page.click("a", "Duplicate")
    page.wait_for("h1", "New schedule")
    page.type("[name=name]", "twin")
    page.type("[name='args.text']", "new")
    page.confirm("form button", "Create")
    page.wait_for("h1", "twin")
    twin = stored(shop, "twin").schedule
    assert (twin.job.args, twin.priority) == ({"text": "new", "api_key": "own-key"}, 9)
    assert (twin.rule, twin.paused) == (YEARLY, False)
    page.click("a", "Send once")
    page.wait_for("h1", "Send once")  # the page before has the same fields
    page.type("[name='args.audience']", "staff")
    page.confirm("form button", "Send")
    page.wait_for(".facts", "done")
    once = stored(shop, page.run("return location.pathname").rpartition("/")[2])
    assert (once.next_unix_ms, once.state.firings) == (None, 1)
    assert once.schedule.job.args["audience"] == "staff"
    assert once.schedule.forget_after_ms > 0


def test_a_push_that_has_gone_out_is_moved_without_a_second_one(shop, page):
    zones = (ZoneInfo(each) for each in ("Asia/Shanghai", "Europe/Berlin", "America/Los_Angeles"))
    now = next(now for zone in zones if 3 <= (now := datetime.now(zone)).hour < 22)

    def set_soon(store):
        at = datetime.now(now.tzinfo) + timedelta(seconds=3)
        return store.set(offer("daily", Cron(f"{at:%S %M %H} * * *", str(now.tzinfo))))

    do(shop, set_soon)
    until(lambda: stored(shop, "daily").state.firings, "it has not fired")
    page.open(f"{shop.address}/schedules/daily")
    page.type("[name=line]", "30 23 * * *")
    page.click("form button", "Save")
    page.wait_for("dialog", "has already run, and does not run again")
    page.click("dialog button", "Save")
    page.wait_for(".history", "2. edited")
    following = datetime.fromtimestamp(stored(shop, "daily").next_unix_ms / 1000, now.tzinfo)
    assert f"{following:%F %R}" == f"{now + timedelta(1):%F} 23:30"


def test_many_pushes_are_found_paged_and_paused(served, page):
    async def fill(store):
        titles = ("每周优惠", "Newsletter")
        many = (offer(f"p{n:03}", title=f"{titles[n % 2]} {n}") for n in range(230))
        await asyncio.gather(*map(store.set, many))
        await store.run("p000")

    do(served, fill)
    page.open(f"{served.address}/schedules")
    page.wait_for("[data-key=p000]", "waiting")
    page.click("a", "Next page")
    page.wait_for("td", "p099")
    page.type("[name=search]", "优惠")
    page.click("button", "Search")
    page.click("button", "Select all 115")
    page.wait_for(".bulk", "115 selected")
    page.click(".bulk button:nth-last-child(3)", "Pause")
    page.wait_for("dialog th", "每周优惠 0")
    page.click("dialog button", "Pause")
    page.wait_for("#message", "Pause: done for 115 schedules")
    assert [each.schedule.paused for each in do(served, lambda it: it.list())] == [
        True,
        False,
    ] * 115


def test_a_graph_of_sixty_stages_opens_at_the_one_that_failed(shop, page):
    def stage(name, table, *after):
        return Stage(name, (JobTemplate("step", {"table": table}, queue="push"),), after=after)

    extracts = [stage(f"extract_customer_orders_{n:02}", "fine") for n in range(20)]
    stages = [*extracts, stage("merge", "fine", *(each.name for each in extracts))]
    for region in range(13):
        before = "merge"
        for verb in ("clean", "aggregate", "publish"):
            table = {(9, "publish"): "broken", (1, "clean"): "slow"}.get((region, verb), "fine")
            stages.append(
                stage(name := f"{verb}_customer_orders_region_{region:02}", table, before)
            )
            before = name

    async def run(jobs):
        store = PipelineStore(jobs.client, jobs.places)
        await store.wait(started := await store.start(Pipeline("warehouse", tuple(stages))), 60)
        return started

    page.open(f"{shop.address}/pipelines/{shop.do(run)}")
    page.wait_for(".stage-failure", "the column price is missing")
    is_in_view = """document.elementFromPoint(...arguments[0])?.closest(".box")?.innerText ?? "" """
    failed = page.centre(".graph [aria-current]")
    assert "publish_customer_orders_region_09" in page.run(f"return {is_in_view}", failed)
    assert page.run("return document.querySelector('.graph').innerText").count("1 failed") == 1
    is_cut = (
        "(each) => each.scrollHeight > each.clientHeight || each.scrollWidth > each.clientWidth"
    )
    assert not page.run(
        f"return [...document.querySelectorAll('.box, .box strong')].some({is_cut})"
    )
    page.wait_for(".graph button", "and 19 more")
    page.type("[name=stage]", "orders_17")
    found = page.centre(".graph a", "extract_customer_orders_17")
    assert "orders_17" in page.run(f"return {is_in_view}", found)
    page.click("button", "Show all")
    page.until("(it => it.scrollHeight <= it.clientHeight)(document.querySelector('.graph'))")
    assert page.complaints() == []
