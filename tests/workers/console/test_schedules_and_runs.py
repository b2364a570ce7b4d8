"""The schedule editor and the views of runs, as people use them in a browser."""

from datetime import date, datetime, timedelta
from itertools import islice, product
from zoneinfo import ZoneInfo

import pytest

from coord.workers import Cron, Job, Schedule, ScheduleStore, Signal
from coord.workers.gates import Gate, GateStore, QueueSize
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.timetable.times import dues
from tests.dates import far_cron
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.shop import running_worker
from tests.workers.console.shop_runs import APP, OFFER, QUEUE, SOON, ZONE, days_ago

pytestmark = IN_BROWSER
BARS = """return [...document.querySelectorAll("[aria-current] .span")]
    .map((each) => each.dataset.state)"""
COUNT_CLICKS = "window.clicks = 0; addEventListener('click', () => window.clicks++, true)"


@pytest.fixture(scope="module")
def shop(endpoints, tmp_path_factory):
    """Run a worker, and a console that knows its functions only from what it publishes."""
    with (
        running_worker(endpoints, "runs/", APP, QUEUE),
        serving(endpoints, tmp_path_factory.mktemp("runs"), space="runs/") as served,
    ):
        job = served.do(lambda jobs: jobs.enqueue(QUEUE, Job("push", OFFER)))
        served.do(lambda jobs: jobs.wait(job))
        yield served


def schedules(shop, method, argument):
    return shop.do(lambda jobs: getattr(ScheduleStore(jobs.client, jobs.places), method)(argument))


def with_module(page, shop, name, body, argument=None):
    """Run JavaScript that has a script of the console as `module`."""
    page.open(f"{shop.address}/gates")
    return page.run_with_module(name, body, argument)


def test_a_push_is_moved_to_tuesdays_at_five(shop, page):
    schedules(shop, "set", Schedule("offer", Job("push", OFFER), Cron("30 9 * * 1-5", ZONE)))
    page.open(shop.address)
    page.run(COUNT_CLICKS)
    page.click("nav a", "Schedules")
    page.click("td a", "offer")
    page.click("button", "Clear")
    page.wait_for("aside", "Choose at least one day")
    page.click(".toggles button", "Tue")
    page.choose("[name=time]", "17:00")
    page.wait_for("aside", "At 17:00 on Tuesday")
    page.click("form button", "Save")
    page.wait_for("dialog td:not(.after)", "At 09:30")
    page.wait_for("dialog td.after", "At 17:00 on Tuesday")
    page.click("dialog button", "Save")
    page.wait_for(".facts", "At 17:00 on Tuesday")
    assert page.run("return clicks") == 6
    times = (
        datetime.fromtimestamp(each / 1000, ZoneInfo(ZONE))
        for each in schedules(shop, "next", "offer")
    )
    assert {f"{each:%a %H:%M}" for each in times} == {"Tue 17:00"}
    page.click("[aria-label='Next month']")
    page.wait_for(".month td:nth-child(2)", "17:00")
    assert page.complaints() == []


def test_typing_requests_only_the_scheduled_times_and_rounds_no_number(served, page):
    schedules(served, "set", Schedule("s", Job("pay", {"parts": [1]}), Cron("30 9 * * *", ZONE)))
    page.open(f"{served.address}/schedules/s")
    page.wait_for("#live", "live")
    page.wait_for("aside", "At 09:30")
    page.click("summary", "cron expression")
    for hour in range(10, 14):
        page.type("[name=line]", f"0 {hour} * * *")
        page.wait_for("aside", f"At {hour}:00")
    paths = page.run("return performance.getEntriesByType('resource').map((each) => each.name)")
    previews, runs = (sum(part in each for each in paths) for part in ("/s/preview", "/s/runs"))
    assert previews - runs >= 3  # a live update, which may come at any time, requests both
    page.type("[name='args.parts']", "[12.50, 1e-7, 12345678901234567.89]")
    page.click("form button", "Save")
    page.wait_for("#message", "12345678901234567.89 would be rounded")


def test_typed_fields_change_nothing_that_they_cannot_express(shop, page):
    args = OFFER | {"title": "two\r\nlines", "valid_until": None, "with_sound": True}
    rule = Cron("*/20 9 L 2 *", ZONE)
    schedules(shop, "set", Schedule("odd", Job("push", args), rule))
    page.open(f"{shop.address}/schedules/odd")
    page.wait_for("form", "cannot be picked")
    page.wait_for(".argument", "Title · JSON")
    page.choose("select[name='args.audience']", '"staff"')
    page.type("[name='args.discount_percent']", "1,5")
    page.click("form button", "Save")
    page.wait_for("#message", "Discount percent must be a whole number")
    page.type("[name='args.discount_percent']", str(2**60 + 1))
    page.click("[data-key=with_sound] button", "Use default")
    page.confirm("form button", "Save")
    page.wait_for(".history", "2. edited")
    del args["with_sound"]
    saved = schedules(shop, "find", "odd").schedule
    assert saved.job.args == args | {"audience": "staff", "discount_percent": 2**60 + 1}
    assert saved.rule == rule


def test_monthly_days_and_an_interval_are_picked_in_the_zone_of_the_schedule(shop, page):
    schedules(shop, "set", Schedule("kinds", Job("push", OFFER), Cron("30 9 * * *", ZONE)))
    page.open(f"{shop.address}/schedules/kinds")
    page.choose("[name=type]", "monthly")
    page.click(".toggles button", "15")
    page.click("button", "Add a time")
    page.choose("[aria-label='Time 2']", "17:30")
    page.confirm("form button", "Save")
    page.wait_for(".history", "2. edited")
    assert schedules(shop, "find", "kinds").schedule.rule == Cron("30 9,17 15 * *", ZONE)
    page.choose("[name=type]", "every")
    page.choose("[name=unit]", "weeks")
    page.choose("[name=anchor]", "2020-01-07T17:00")
    page.confirm("form button", "Save")
    page.wait_for(".facts", "Every 7 d from 17:00 on 2020-01-07")


def test_the_pickers_accept_only_rules_that_round_trip_with_the_same_times(shop, page):
    days = ("*", "1,15", "29-31", "L", "*/2")
    weekdays = ("*", "0", "7", "0-6", "sat,SUN", "SUN-TUE", "FRI-SUN", "FRI-MON", "MON#2", "5L")
    parts = product(("0 9", "0,30 2-3", "*/5 *", "0 0 9"), days, ("*", "2"), weekdays)
    lines = [*map(" ".join, parts), "@daily", "@weekly", "@monthly", "@hourly"]
    script = "return arguments[0].map(module.parseCron).map((each) => each && module.toCron(each))"
    found = zip(lines, with_module(page, shop, "cron.js", script, lines), strict=True)
    pairs = [each for each in found if each[1]]
    assert len(pairs) == 19
    for pair in pairs:
        old, new = ([*islice(dues(Cron(each, ZONE), 18 * 10**11, 2**63), 40)] for each in pair)
        assert old == new, pair
    picked = {"type": "weekly", "days": [1], "times": ["09:00", "17:30"]}
    with pytest.raises(RuntimeError, match="need the same minutes"):
        with_module(page, shop, "cron.js", "module.toCron(arguments[0])", picked)


def test_last_week_runs_again_and_the_right_day_is_approved(shop, page):
    publish = Stage("publish", (JobTemplate("push", OFFER, QUEUE),), gate=Signal("go"))
    rule = Cron("30 0 * * *", ZONE)
    schedules(shop, "set", Schedule.of_pipeline("nightly", Pipeline("etl", (publish,)), rule))
    schedules(shop, "pause", "nightly")
    began = days_ago(0)
    page.open(shop.address)
    page.run(COUNT_CLICKS)
    page.click("nav a", "Schedules")
    page.click("td a", "nightly")
    page.click("button", "Last week")
    monday = date.fromisoformat(page.run("return document.querySelector('[name=first]').value"))
    assert monday in {day - timedelta(day.weekday() + 7) for day in (began, days_ago(0))}
    week = [monday + timedelta(each) for each in range(7)]
    page.type("[name=max_running]", "7")
    page.click("button", "Backfill these days")
    page.wait_for("dialog", "Start 7 runs of nightly?")
    page.click("dialog button", "Start the backfill")
    page.wait_for(f"[data-day='{week[6]}'] [data-state=gate]")
    page.click(f"[data-day='{week[2]}'] [data-state=gate]")
    page.click("button", "Approve go")
    page.wait_for("dialog", f"Approve go for etl of {week[2]} 00:30")
    page.click("dialog button", "Approve go")
    page.wait_for("h1", "done")
    assert page.run("return clicks") == 8
    runs = [(each.due.date(), each.state) for each in schedules(shop, "runs", "nightly")]
    assert runs == [(day, "done" if day == week[2] else "waiting") for day in week]
    assert page.complaints() == []


def test_the_graph_leads_to_the_retries_and_log_of_a_job_and_back(shop, page):
    job = JobTemplate("load", {"table": "orders_us"}, QUEUE, backoff=SOON)
    stages = (
        Stage("orders", (job,)),
        Stage("publish", (job,), after=("orders",), gate=Signal("go")),
    )
    schedules(shop, "set", Schedule.of_pipeline("once", Pipeline("p", stages), Cron(far_cron())))
    page.open(f"{shop.address}/pipelines/{schedules(shop, 'run', 'once')}")
    page.wait_for(".details h3", "publish")
    page.click(".graph a", "orders")
    page.click(".lane", "2 attempts")
    for text in ('"table": "orders_us"', '"rows"', "closed the connection", "orders_us, attempt 2"):
        page.wait_for(".details pre", text)
    assert page.run(BARS) == ["later", "failed", "retried", "done"]
    page.click("a", "Open the job")
    page.click(".facts a", "orders")
    page.wait_for(".lane[aria-current]", "orders_us")


def test_a_durable_function_shows_its_steps_and_takes_its_signal(shop, page):
    job = shop.do(lambda jobs: jobs.enqueue(QUEUE, Job("fulfil", {"order": 7}, backoff=SOON)))
    page.open(f"{shop.address}/jobs?text={job}")
    page.wait_for("td", "waiting for signal packed")
    page.click("td a", "fulfil")
    page.type("[aria-label='Value for @wait.packed#1']", "12\n")
    page.wait_for("dialog", "the text “12”")
    page.click("dialog button", "Go back")
    shop.do(lambda jobs: jobs.signal(job, "packed", 12))
    page.confirm("button", "Drop the signal")
    page.wait_for(".details .bad", "dropped a signal")
    page.type("[aria-label='Value for @wait.packed#1']", "box 12")
    page.confirm("button", "Send")
    page.wait_for("h1", "done")
    page.click(".lane", "packed")
    page.wait_for(".details pre", "box 12")
    page.click(".lane", "2 attempts")
    for text in ('"order": 7', "pay_83f1", "the bank did not answer", "charging 4200"):
        page.wait_for(".details pre", text)
    assert page.run(BARS) == ["failed", "retried", "done"]
    page.wait_for(".details h4", "Error of attempt 1")
    page.click(".lane", "reserve_stock")
    page.wait_for(".details pre", "Leipzig")
    assert not page.shows(".details pre", "charging")
    page.click(".lane", "Start print_label")
    page.click(".details li a")
    page.wait_for("h1", "print_label")
    assert page.complaints() == []


def test_a_gate_shows_its_batch_filling(shop, page):
    gate = Gate("truck", QueueSize("parcels", 5), "parcels")
    shop.do(lambda jobs: GateStore(jobs.client, jobs.places).set(gate))
    page.open(f"{shop.address}/gates/truck")
    for count in (1, 2):
        shop.do(lambda jobs: jobs.enqueue("parcels", Job("ship")))
        page.wait_for(".batch", f"{count} of 5")
        assert page.run("return document.querySelectorAll('.batch .filled').length") == count


def test_a_condition_has_readable_durations_and_says_that_it_is_unmet(shop, page):
    evaluation = {"condition": "a job has waited 5400 s", "holds": False, "parts": []}
    script = "return module.conditions(arguments[0]).textContent"
    assert "waited 1 h 30 min · not yet" in with_module(page, shop, "gates.js", script, evaluation)


def test_no_edge_of_the_graph_crosses_a_box(shop, page):
    stages = [
        {"name": f"s{n}", "needs": [f"s{k}" for k in range(n) if (n * n + 3 * k) % 5 < 2]}
        for n in range(12)
    ]
    script = """
        const graph = document.body.appendChild(module.stageGraph(arguments[0]).at(-1));
        const isIn = ({x, y}) => [...graph.querySelectorAll("a")].some((box) =>
            Math.abs(x - box.offsetLeft - box.offsetWidth / 2) < box.offsetWidth / 2 - 1 &&
            Math.abs(y - box.offsetTop - box.offsetHeight / 2) < box.offsetHeight / 2);
        return [...graph.querySelectorAll("path")].map((path) => Array.from(
            {length: path.getTotalLength() / 20}, (_, at) => path.getPointAtLength(at * 20)
        ).some(isIn));"""
    crossings = with_module(page, shop, "stage_graph.js", script, stages)
    assert crossings == [False for each in stages for _ in each["needs"]]


@pytest.mark.parametrize(("wait_ms", "share"), [(6_000, 0.5), (10**9, 0.25)])
def test_time_is_to_scale_except_for_long_waits(shop, page, wait_ms, share):
    script = """
        const end = 3000 + arguments[0];
        const {shareOf} = module.scaleOf([{from: 0, to: 3000}, {from: end, to: end + 3000}]);
        return shareOf(end) - shareOf(3000);"""
    assert with_module(page, shop, "time_axis.js", script, wait_ms) == pytest.approx(share)
