"""Tasks during an outage that once went wrong, each on a desktop and a phone, with axe-core."""

from datetime import UTC, datetime, timedelta

import pytest

from coord.workers import App, Backoff, Cron, Flow, Job, Schedule, ScheduleStore, State
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import DAY_MS
from coord.workers.testing.hand_timer import HandTimer
from tests.waiting import until
from tests.workers.console.chromium import chromium
from tests.workers.console.daily_app import APP
from tests.workers.console.gallery import SIZES
from tests.workers.console.served import IN_BROWSER, bury, serving
from tests.workers.console.shop import running_worker
from tests.workers.console.test_accessible import axe  # noqa: F401
from tests.workers.console.test_daily_tasks import User
from tests.workers.console.test_day_and_sheet_pages import do

pytestmark = [*IN_BROWSER, pytest.mark.campaign, pytest.mark.timeout(900)]
RECORD_POSTS = """const send = fetch;
    window.posted = [];
    window.fetch = (url, options) => {
        if (options?.method === "POST") posted.push(String(url).split("/").at(-1));
        return send(url, options);
    };"""
app = App()


@app.job(name="refund", queue="ops")
def refund_with_optional_answer(flow: Flow, order: int) -> str:
    """A wait for exactly `bool` has only buttons in the console. This one also has a field."""
    return "refunded" if flow.wait("approved", bool | None) else "declined"


@pytest.fixture
def served(endpoints, tmp_path):
    with serving(endpoints, tmp_path, options=["--person-header", "X-Person"]) as found:
        yield found


@pytest.fixture(params=SIZES)
def user(request, served, axe, tmp_path):  # noqa: F811
    with chromium(tmp_path, phone=request.param == "phone") as page:
        if request.param == "desktop":
            page.emulate(*SIZES["desktop"])
        yield User(page, served, axe, tmp_path)
        assert page.complaints() == []


def add_overdue(served, *names, function="push"):
    """Create daily pushes that were due two minutes ago; return that time."""
    due = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(minutes=2)
    due_unix_ms = int(due.timestamp()) * 1000

    async def create(jobs):
        store = ScheduleStore(jobs.client, jobs.places, HandTimer(due_unix_ms - 1000))
        for name in names:
            job = Job(function, {"text": f"The {name} is closed"}, backoff=Backoff(base="1h"))
            await store.set(Schedule(name, job, Cron(f"{due.minute} {due.hour} * * *"), "push"))

    served.do(create)
    return due_unix_ms


def runs_of(served, name):
    return [(run.due_unix_ms, run.state) for run in do(served, lambda store: store.runs(name))]


def test_marketing_sends_and_skips_pushes_while_no_worker_runs(user):
    served = user.served
    due = add_overdue(served, "pool", "sauna", "gym", "bar", "court", "shop")
    user.open("schedules/pool")
    user.see(".obstacle", "No worker is running. Nothing is sent until one starts. 6 schedules")
    assert not user.page.shows("main", "Run now")
    user.page.click(".obstacle a", "Show the overdue runs")
    user.see("td .badge", "6 overdue")

    user.open("schedules/pool")
    user.page.click("button", "Send now")
    user.see("dialog .obstacle", "No worker is running")
    user.page.click("dialog button", "Send now")
    user.page.wait_for("#message", "is queued")
    user.page.wait_for(".obstacle", "5 schedules are overdue")
    for hidden in ("Minute, hour", "Backfill", "Durable"):
        assert not user.page.shows("main :is(label, h3)", hidden)

    user.open("schedules/sauna")
    user.page.click("button", "Skip overdue run")
    user.see("dialog", "The sauna is closed")
    user.agree("Skip 1 run", "Skip")
    user.page.wait_for(".obstacle", "4 schedules are overdue")

    user.open("schedules?search=gym")
    user.see("td .badge", "overdue")
    user.act_on_all(1, "Skip next run")
    user.page.wait_for("dialog", "The gym is closed")
    user.agree("Skip 1 run", "Skip")
    user.page.wait_for(".obstacle", "3 schedules are overdue")

    user.page.click(".obstacle a", "Show the overdue runs")
    user.page.click("button", "Select the overdue runs")
    user.page.click(".bulk button:enabled", "Send now")
    user.see("dialog .obstacle", "No worker is running")
    user.agree("Send 3 runs", "Send")
    user.page.wait_for(".obstacle", "4 schedules have a run that waits")

    user.open("schedules/new?once")
    user.page.choose("[name=job]", "push")
    user.page.choose("[name=queue]", "push")
    user.page.click("summary", "Edit as JSON")
    user.page.choose("[name=args]", '{"text": "Open again"}')
    user.page.click("form button", "Send")
    user.see("dialog .obstacle", "No worker is running")
    assert not user.page.shows("main", "a few seconds")
    user.page.click("dialog button.strong")
    user.page.wait_for("#message", "is saved")

    with running_worker(served.endpoints, served.space, APP, "push"):
        until(lambda: user.count("push", State.DONE) == 5)
        user.open("schedules")
        user.page.wait_for("td", "pool")
        assert not user.page.shows(".obstacle")
    for name, runs in (("pool", 1), ("bar", 1), ("sauna", 0), ("gym", 0)):
        assert runs_of(served, name) == [(due, "done")] * runs
        assert do(served, lambda store, name=name: store.find(name)).next_unix_ms == due + DAY_MS


def test_marketing_corrects_a_push_that_is_retrying(user):
    served = user.served
    due = add_overdue(served, "pool", function="flaky_push")
    with running_worker(served.endpoints, served.space, APP, "push"):
        until(lambda: user.count("push", State.LATER) == 1)
        user.open("schedules/pool")
        user.page.wait_for("main", "To correct its text")
        user.page.type("[name='args.text']", "The pool is open")
        user.page.click("form button", "Save")
        user.page.click("dialog [name=resend]")
        user.see("dialog", "send it now with these changes")
        user.page.run(RECORD_POSTS)
        user.page.click("dialog button", "Save")
        user.page.wait_for("#message", "is queued again with the changes")
        # With two requests, a lost connection would leave the push cancelled.
        changes = [url for url in user.page.run("return posted") if "preview" not in url]
        assert len(changes) == 1, changes
        until(lambda: runs_of(served, "pool") == [(due, "cancelled"), (due, "done")])
    assert user.count("push", State.LATER) == 0


def test_marketing_imports_its_plan_after_a_correction_by_a_colleague(user):
    page = user.page
    headings = "name,job,days,time,zone,text\n"
    pool = "pool,push,Mondays,9.30,UTC,Swim for 3.90\n"
    sauna = "sauna,push,Tues,18.00,UTC,Sauna for 7.00\n"
    gym = "gym,push,Fridays,7.15,UTC,Gym for 5.00\n"
    bar = "bar,push,Sat,20.00,UTC,Bar\n"

    def texts():
        names = do(user.served, lambda store: store.names())
        found = [do(user.served, lambda store, name=name: store.find(name)) for name in names]
        return sorted(view.schedule.job.args["text"] for view in found)

    page.set_headers({"X-Person": "ann"})
    user.choose("plan.csv", headings + pool + sauna + gym + bar)
    user.apply()
    page.set_headers({"X-Person": "bob"})
    user.choose("price.csv", headings + pool.replace("3.90", "4.20"))
    page.wait_for("#conflicts", "ann has created it")
    page.click("#conflicts button", "Use file")
    user.apply()

    page.set_headers({"X-Person": "ann"})
    user.choose("plan (1).csv", headings + pool + sauna.replace("7.00", "8.00"))
    user.see("#conflicts", "bob has edited it")
    assert page.shows("#conflicts [aria-pressed=true]", "Keep current")
    assert page.shows("#absent td button.danger", "Remove")
    assert not page.shows("#apply .danger")
    page.click("#absent button.danger", "Remove all 2")
    user.see("#apply button.danger", "Apply to 3 schedules")
    assert not page.shows("button.danger", "Keep")
    user.apply()
    assert texts() == ["Sauna for 8.00", "Swim for 4.20"]

    user.open("schedules?search=sauna")
    user.act_on_all(1, "Edit…")
    page.type("[name=old]", "8.00")
    page.type("[name=new]", "9.00")
    page.click("[data-key=replace] button")
    user.see(".changes", "Sauna for 9.00")
    page.type("[name=new]", "8.50")
    page.until("!document.querySelector('.changes')")
    page.click("[data-key=replace] button")
    user.apply()
    assert texts() == ["Sauna for 8.50", "Swim for 4.20"]


def test_an_engineer_deletes_the_matches_of_a_typed_search(user):
    customers = ["testshop"] * 10 + ["testshop2"] * 30
    jobs = [NewJob("ops", Job("receipt", {"customer": customer})) for customer in customers]
    user.served.do(lambda store: store.enqueue_many(jobs))
    user.open("jobs")
    user.page.wait_for("caption", "40 jobs")
    assert not user.page.shows("button", "Delete all")
    user.page.type("[name=text]", "customer=testshop")
    user.page.click("button.danger", "Delete all")
    user.see("dialog", "“customer=testshop”")
    assert user.page.shows("dialog", "10 receipt jobs")
    user.page.click("dialog button.danger", "Delete")
    user.see("#message", "Delete: 10 jobs")
    assert user.count("ops", State.READY) == 30


def test_an_engineer_finds_when_an_error_began_and_which_messages_it_has(user):
    served = user.served
    for key, count in (("vat", 1), ("currency", 4)):
        for _ in range(count):
            user.enqueue("receipt", customer="ann")
        served.do(lambda jobs, key=key: bury(jobs, f"KeyError: '{key}'", "ops"))
    job = Job("flaky_push", {"text": "closed"}, attempts_max=3, backoff=Backoff(base="1s"))
    job_id = served.do(lambda jobs: jobs.enqueue("push", job))
    with running_worker(served.endpoints, served.space, APP, "push"):
        until(lambda: user.count("push", State.DEAD) == 1)
    first = served.do(lambda jobs: jobs.find(job_id)).job.history[0]
    user.open("errors")
    user.see(".error", "first seen")
    shown = "return Date.parse(document.querySelector('[data-key^=push] > .acts time').dateTime)"
    assert user.page.run(shown) == first.ended_unix_ms
    user.page.click("summary", "KeyError")
    user.see(".error .counts", "vat")
    user.page.click("button", "Delete these 5")
    user.see("dialog", "4 jobs failed with KeyError: 'currency'")
    user.see("dialog", "1 job failed with KeyError: 'vat'")


def test_a_retry_counts_all_errors_and_the_page_drops_the_messages_of_retried_jobs(user):
    def fail(customer):
        user.enqueue("receipt", customer="ann")
        user.served.do(lambda jobs: bury(jobs, f"OSError: no reply for customer {customer}", "ops"))

    for customer in range(10, 22):
        fail(customer)
    user.open("errors")
    user.page.click("summary", "OSError")
    user.see(".error .counts", "customer 10")
    user.page.click("button", "Retry these 12")
    user.see("dialog", "12 jobs failed with errors such as OSError: no reply for customer")
    job_id = user.served.do(lambda jobs: jobs.enqueue("ops", Job("receipt")))
    user.served.do(lambda jobs: bury(jobs, "OSError: no reply for customer 99", "ops"))
    user.page.click("dialog button", "Retry these 12")
    user.see(f".error a[href$='{job_id}']", "Show this job")
    assert not user.page.shows(".error", "customer 10")


@pytest.mark.parametrize("is_typed", [False, True], ids=["button", "typed"])
def test_a_manager_approves_a_durable_function(user, is_typed):
    served = user.served
    app_path = f"{__name__}:app" if is_typed else APP
    with running_worker(served.endpoints, served.space, app_path, "ops"):
        user.enqueue("refund", order=7)
        user.open("jobs?text=order=7")
        user.page.wait_for("td", "waiting for signal approved")
        user.page.click("td a", "Answer")
        user.see(".signal", "approved")
        assert user.page.shows(".signal input") == is_typed
        if is_typed:
            user.page.type(".signal input", "yes")
        user.page.click(".signal button", "Send" if is_typed else "Answer yes")
        user.see("dialog", "yes (true)")
        user.page.click("dialog button.strong")
        user.page.wait_for("h1", "done")
    user.page.wait_for("main", "refunded")
