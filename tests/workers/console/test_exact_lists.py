"""Searches, counts, first failures, markers and notices say what is so."""

import msgspec
import pytest

from coord.workers import Cron, Job, Schedule, ScheduleStore, State
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import HISTORY_MAX, Attempt, JobId
from coord.workers.jobs.queries.error_details import _first_failure
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.testing.hand_timer import HandTimer
from coord.workers.worker_registry import WorkerEntry
from tests.dates import far_cron
from tests.workers.console.served import IN_BROWSER, bury

pytestmark = pytest.mark.integration


def in_browser(test):
    for mark in IN_BROWSER:
        test = mark(test)
    return test


def test_a_search_by_argument_compares_whole_values_and_a_number_matches_no_id(browser):
    calls = {
        "plain": {"customer": 42, "amount": 5000},
        "longer": {"customer": 420, "note": "customer=42"},
        "nested": {"order": {"customer": "Änn B", "items": ["a", "b"]}, "paid": True},
        "decimal": {"kg": 150.0, "price": 3.9, "version": "1.10"},
        "secret": {"password": "swordfish"},
    }
    jobs = [NewJob("mail", Job(name, args)) for name, args in calls.items()]
    browser.call(lambda: browser.jobs.enqueue_many(jobs))
    job_id = browser.get("/api/v1/jobs?name=secret")["jobs"][0]["id"]
    for query, names in {
        "argument=customer=42": ["plain"],
        "argument=customer=42*": ["longer", "plain"],
        "argument=customer=42*&argument=amount=5000": ["plain"],
        "argument=order.customer=änn b": ["nested"],
        "argument=items=b&argument=paid=true": ["nested"],
        "argument=kg=150&argument=price=3.90": ["decimal"],
        "argument=customer=42.00": ["plain"],
        "argument=kg=15": [],
        "argument=version=1.1": [],
        "argument=mer=42": [],
        "argument=password=s*": [],
        "text=5000": ["plain"],
        f"text={JobId.parse(job_id).item}": ["secret"],
        f"text={job_id}&queue=mail": ["secret"],
    }.items():
        for order in ("", "&order=newest"):
            found = browser.get(f"/api/v1/jobs?{query}{order}")["jobs"]
            assert sorted(job["name"] for job in found) == names, query
        counted = browser.get(f"/api/v1/bulk/jobs/count?{query}&by_function=true")
        assert counted["functions"] == dict.fromkeys(names, 1)
    browser.get("/api/v1/jobs?argument=customer", 422)


def test_an_error_group_has_its_first_failure_and_all_its_messages(browser):
    earlier = (Attempt(1, "OSError: down", "w", 1, 1000), Attempt(2, "KeyError: 'a'", "w", 1, 2000))
    for key, history in (("vat", earlier), ("currency", ()), ("currency", ())):
        job = Job("send", history=history)
        browser.call(lambda job=job: browser.jobs.enqueue("mail", job))
        browser.call(lambda key=key: bury(browser.jobs, f"KeyError: '{key}'"))
    (group,) = browser.get("/api/v1/errors")["groups"]
    assert group["first_failure_unix_ms"] == min(2000, group["first_unix_ms"])
    messages = browser.get(f"/api/v1/errors/{group['id']}/messages")
    assert messages == {"KeyError: 'currency'": 2, "KeyError: 'vat'": 1}


def test_the_first_failure_is_the_first_of_its_kind_or_else_an_estimate():
    job = Job("send", started_unix_ms=900).with_run(Attempt(1, "OSError: down", "w", 900, 1000))
    for number in range(2, HISTORY_MAX + 1):
        job = job.with_run(Attempt(number, f"KeyError: {number}", "w", 1, 1000 * number))
    assert _first_failure(job) == (2000, True)
    assert _first_failure(job.with_run(Attempt(11, "KeyError: 0", "w", 1, 11_000))) == (900, False)


def test_a_chart_marks_only_the_changes_of_its_own_jobs(browser):
    async def fill():
        jobs = browser.jobs
        timer = jobs.job_space.timer
        entry = WorkerEntry("w", "", 1, "", (), 1, (), timer.now_unix_ms())
        writer = StatisticsWriter(jobs.client, timer, lambda: entry)
        writer.attempt("mail", Job("send"), 0, timer.now_unix_ms()).done += 1
        await writer.write(jobs.places)
        store = ScheduleStore(jobs.client, jobs.places)
        for name in ("send", "push"):
            await store.set(Schedule(f"daily-{name}", Job(name), Cron(far_cron(9)), "mail"))

    def marks(query):
        found = browser.get(f"/api/v1/statistics?{query}")["marks"]
        return sorted(mark["text"].split()[-1] for mark in found if mark["kind"] == "act")

    browser.call(fill)
    for path in ("schedules/daily-send", "schedules/daily-push", "queues/mail", "queues/images"):
        browser.post(f"/api/v1/{path}/pause")
    assert marks("name=send") == ["daily-send", "mail"]
    assert marks("queue=mail") == ["daily-push", "daily-send", "mail"]
    assert marks("") == ["images", "mail"]


def test_readiness_names_what_keeps_a_schedule_from_running(browser):
    async def fill():
        jobs = browser.jobs
        timer = HandTimer(jobs.job_space.timer.now_unix_ms() - 120_000)
        store = ScheduleStore(jobs.client, jobs.places, timer)
        await store.set(Schedule("late", Job("push"), Cron("* * * * *"), "push"))
        await store.set(Schedule("later", Job("send"), Cron(far_cron(9)), "mail"))
        await store.run("later")

    def read(query=""):
        answer = browser.get(f"/api/v1/schedule-readiness?{query}")
        return (
            [each["reason"] for each in answer["obstacles"]],
            answer["overdue"],
            answer["waiting"],
        )

    browser.call(fill)
    assert read() == (["no worker is running"] * 2, 1, 1)
    entry = msgspec.json.encode(WorkerEntry("w", "", 1, "", ("mail",), 1))
    browser.call(lambda: browser.jobs.client.put(browser.jobs.places.workers + b"w", entry))
    assert read() == (["no worker takes jobs from queue push"], 1, 0)
    browser.post("/api/v1/queues/mail/pause")
    assert read("job=new&queue=mail")[0][:2] == ["queue mail is paused"] * 2


@in_browser
def test_buttons_act_on_a_search_that_is_typed_but_not_submitted(served, page):
    async def fill(jobs):
        store = ScheduleStore(jobs.client, jobs.places)
        for name in ("test-1", "real-1", "real-2"):
            await store.set(Schedule(name, Job("push"), Cron(far_cron(9))))
        customers = ["test"] * 2 + ["a long name " * 20] * 20
        await jobs.enqueue_many([NewJob("mail", Job("bill", {"to": to})) for to in customers])

    served.do(fill)
    page.open(f"{served.address}/jobs?queue=mail")
    page.wait_for("caption", "22 jobs")
    assert (
        page.run("return document.querySelectorAll('tbody tr')[17].getBoundingClientRect().bottom")
        < 768
    )
    page.type("[name=text]", "to=test")
    page.click("button", "Delete all")
    page.wait_for("dialog", "“to=test”")
    page.wait_for("dialog", "Delete 2 jobs?")
    page.click("dialog .danger", "Delete")
    page.wait_for("#message", "Delete: 2 jobs")
    assert served.do(lambda jobs: jobs.counts("mail"))[State.READY] == 20
    page.open(f"{served.address}/schedules")
    page.type("[name=search]", "test")
    page.click("button", "Select all 3")
    page.wait_for("[role=status]", "1 selected")
    assert page.shows(".obstacle", "No worker is running")
