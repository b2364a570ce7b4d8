"""Errors, activity, search, statistics and starting jobs: the API, and the pages in a browser."""

import asyncio
import re

import pytest

from coord.testing.local import in_loop
from coord.workers import App
from coord.workers.gates.conditions import Signal
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.states import State
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Cron, Schedule
from coord.workers.schedules.store import ScheduleStore
from simulation.jobs.harness.hand_worker import HandWorker
from tests.waiting import until
from tests.workers.console.served import IN_BROWSER, bury, serving
from tests.workers.console.shop import running_worker

pytestmark = pytest.mark.integration


def in_browser(test):
    for mark in IN_BROWSER:
        test = mark(test)
    return test


async def fail_orders(jobs, timeouts=300, expired=40):
    await jobs.enqueue_many(
        NewJob("mail", Job("pay", {"order": n})) for n in range(timeouts + expired)
    )
    worker = HandWorker(jobs.client, (await jobs.client.grant(ttl=60)).lease, jobs.places)
    causes = [f"TimeoutError: order {n}" for n in range(timeouts)] + [
        f"Expired: card {n}" for n in range(expired)
    ]
    await asyncio.gather(*map(worker.bury, await worker.take("mail"), causes, strict=False))


def test_each_kind_of_error_has_its_true_number_and_is_retried_or_discarded(browser):
    browser.call(lambda: fail_orders(browser.jobs))
    (need,) = (each for each in browser.get("/api/v1/overview")["needs"] if each["kind"] == "queue")
    expected = r"300 x TimeoutError: order \d+ \(example\)\n40 x Expired: card \d+ \(example\)"
    assert re.fullmatch(expected, *need["details"])
    timeouts, expired = browser.get("/api/v1/errors")["groups"]
    assert browser.get(f"/api/v1/jobs/{expired['sample']}/cause") == {"cause": "Expired: card 39"}
    assert len(browser.get(f"/api/v1/jobs?error={expired['id']}&order=newest")["jobs"]) == 40
    first = browser.post(f"/api/v1/errors/{timeouts['id']}/retry")
    last = browser.post(f"/api/v1/errors/{timeouts['id']}/retry", after=first["after"])
    assert (first["done"], last) == (256, {"done": 44, "refused": [], "warnings": [], "after": ""})
    assert browser.post(f"/api/v1/errors/{expired['id']}/discard")["done"] == 40
    assert browser.get("/api/v1/errors")["groups"] == []
    assert browser.get("/api/v1/queues/mail")["counts"]["ready"] == 300
    records = browser.get("/api/v1/activity")["records"]
    assert [(each["action"], each["count"], each["source"]) for each in records] == [
        ("delete", 40, "console"), ("retry", 44, "console"), ("retry", 256, "console"),
    ]  # fmt: skip


def test_only_the_newest_change_of_a_thing_can_be_undone(browser):
    for action in ("pause", "resume", "pause"):
        browser.post(f"/api/v1/queues/mail/{action}")
    browser.post("/api/v1/gates/g/set", condition={"type": "signal", "name": "ok"})
    browser.post("/api/v1/gates/g/signal", signal="ok", message="fine")
    offers = [each["undo"] for each in browser.get("/api/v1/activity")["records"]]
    assert [bool(each) for each in offers] == [True, False, True, False, False]
    for offer in filter(None, offers):
        browser.post(offer["path"], **offer["body"])
    assert browser.get("/api/v1/queues/mail")["shut"] == {}
    assert browser.get("/api/v1/gates/g")["signals"] == ["ok"]
    first = browser.get("/api/v1/activity?text=PAUSE+mail&limit=1")
    assert len(browser.get(f"/api/v1/activity?text=pause&after={first['after']}")["records"]) == 1


def test_an_edit_of_a_schedule_is_undone_but_not_its_creation(browser):
    browser.post("/api/v1/schedules", name="s", settings={"job": "f", "every": 60})
    assert not browser.get("/api/v1/activity")["records"][0]["undo"]
    browser.post("/api/v1/schedules/s/edit", settings={"every": 5})
    undo = browser.get("/api/v1/activity")["records"][0]["undo"]
    browser.post(undo["path"], **undo["body"])
    assert browser.get("/api/v1/schedules/s")["rule"]["interval_ms"] == 60_000


@pytest.mark.parametrize("text", ["C-4711", "größe", "GRÖSSE", '"who":"c-47', 'a\\"b', " c-4711 "])
def test_an_ended_job_is_found_by_its_argument(browser, text):
    async def end():
        jobs = browser.jobs
        args: list[dict[str, object]] = [
            {"who": "c-4711", "what": "Größe", "x": 'a"b'},
            {"who": "c-1"},
        ]
        ids = await jobs.enqueue_many(NewJob("mail", Job("charge", each)) for each in args)
        worker = HandWorker(jobs.client, (await jobs.client.grant(ttl=60)).lease, jobs.places)
        await asyncio.gather(*map(worker.complete, await worker.take("mail")))
        return ids[0]

    job_id = browser.call(end)
    for wanted in (text, job_id):
        found = browser.http.get("/api/v1/jobs", params={"text": wanted, "order": "newest"}).json()
        assert [each["id"] for each in found["jobs"]] == [job_id]


def test_an_unknown_state_is_explained(browser):
    assert "has the state dead" in browser.get("/api/v1/jobs?state=failed", 422)["error"]


def test_a_copy_is_checked_by_the_application_and_keeps_hidden_values(browser):
    app = App()

    @app.job(max_attempts=9)
    def send(to: str, times: int, password: str) -> None: ...

    args = {"to": "ann", "times": 1, "password": "1234"}
    like = browser.call(lambda: browser.jobs.enqueue("mail", Job("send", args, ("vip",)), 7))
    body = {"name": "send", "like": like}
    shown = browser.get(f"/api/v1/jobs/{like}/details")["job"]["args"]
    assert "no live worker" in browser.post("/api/v1/jobs", 409, **body, args=shown)["error"]
    browser.http.app._application.state.application = app
    assert (
        "times" in browser.post("/api/v1/jobs", 422, **body, args=shown | {"times": "x"})["error"]
    )
    copy = browser.post(
        "/api/v1/jobs", **body, args=shown | {"to": "bob"}, options={"hard_limit": 2}
    )["id"]
    found = browser.call(lambda: browser.jobs.find(copy))
    assert found.job.hard_limit_ms == 2_000
    assert browser.get("/api/v1/jobs?state=running")["jobs"] == []
    assert (found.args, found.tags) == (args | {"to": "bob"}, ("vip",))
    assert (found.id.queue, found.id.priority, found.job.attempts_max) == ("mail", 7, 9)


@in_loop
async def test_a_quiet_stream_sends_comments_and_ends_its_source(monkeypatch):
    responses = pytest.importorskip("coord.workers.console.responses")
    monkeypatch.setattr(responses, "IDLE_S", 0.01)
    go_on = asyncio.Event()

    async def events():
        await go_on.wait()
        for each in (b"a", b"b", b"c"):
            yield each

    body = responses.event_stream(events()).body_iterator
    assert (await anext(body)).startswith(b":")
    go_on.set()
    assert [each async for each in body if each[:1] != b":"] == [b"a", b"b", b"c"]


@in_browser
def test_errors_are_retried_and_a_pause_is_undone_with_the_keyboard_alone(served, page):
    served.do(lambda jobs: fail_orders(jobs, 3, 2))
    page.open(f"{served.address}/errors")
    page.tab_to(".error summary")
    page.press("Enter")
    page.wait_for("pre", "order 2")
    page.tab_to(".plot")
    page.press("ArrowLeft")
    page.wait_for(".readout", "from ")
    page.tab_to("button", "Retry these 2")
    page.press("Enter")
    page.wait_for("dialog", "2 pay jobs")
    page.press("Enter")  # Go back
    assert page.run("return document.activeElement.innerText") == "Retry these 2"
    page.press("Enter")
    page.tab_to("dialog button", "Retry")
    page.press("Enter")
    page.wait_for("#main", "1 kind of error")
    page.tab_to(".error a", "mail")
    page.press("Enter")
    page.tab_to("button", "Pause")
    page.press("Enter")
    page.wait_for("dialog", "Pause queue mail?")
    page.press("Enter")
    page.wait_for("#main p", "paused since")
    page.tab_to("td button", "Undo")
    page.press("Enter")
    page.tab_to("dialog button", "Undo")
    page.press("Enter")
    page.wait_for("button", "Pause")
    assert served.do(lambda jobs: jobs.counts("mail"))[State.READY] == 2


@in_browser
def test_a_search_continues_automatically_and_can_be_saved(served, page):
    news = [NewJob("mail", Job("send", {"to": "ann@example.org"}))]
    news += [NewJob("archive", Job("store", {"n": n})) for n in range(25_000)]
    served.do(lambda jobs: jobs.enqueue_many(news))
    page.open(f"{served.address}/jobs?text=ann@example.org")
    page.wait_for("td", "to=ann@example.org")
    page.click("summary", "Save this search")
    page.type("[name=title]", "Ann's jobs\n")
    page.click(".tabs a", "Running")
    page.wait_for("#main", "No matching jobs")
    page.run("history.back()")
    page.wait_for("td", "to=ann@example.org")
    page.click("nav a", "Jobs")
    page.wait_for("caption", "50 jobs shown")
    page.run("scrollTo(0, 600); document.querySelectorAll('tbody a')[35].click()")
    page.wait_for(".timeline")
    page.run("history.back()")
    page.wait_for("caption", "50 jobs shown")
    assert page.run("return scrollY") == 600
    page.click(".saved a", "Ann's jobs")
    page.wait_for("td", "to=ann@example.org")
    page.click(".saved button")


@in_browser
def test_an_unsaved_edit_survives_navigation_and_undo_restores_run_times(served, page):
    schedule = Schedule("report", Job("send"), Cron("30 4 * * *", "UTC"))
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).set(schedule))
    page.open(f"{served.address}/schedules/report")
    page.click("summary", "cron expression")
    page.type("[name=line]", "45 6 * * *")
    page.wait_for(".due li", "06:45")
    page.click("nav a", "Queues")
    page.wait_for("h1", "Queues")
    page.run("history.back()")
    page.confirm("form button", "Save")
    page.confirm("button", "Undo the last edit")
    page.wait_for(".history", "3. undo")
    assert page.shows(".due li", "04:30")


@in_browser
def test_time_is_to_scale_in_charts(served, page):
    page.open(served.address)
    page.wait_for("#main h1")
    line = page.run("""
        const url = document.querySelector("script").src.replace("main.js", "charts.js");
        return import(url).then(({ timeChart }) => timeChart("t", [0, 1000, 240000].map(
            (unix_ms) => ({ unix_ms })), [["", () => 1]]).querySelector(".line").getAttribute("d"));
    """)
    assert [float(each.partition(",")[0]) for each in line[1:].split("L")] == [0, 1, 240]


@in_browser
def test_overview_charts_advance_while_nothing_changes(served, page):
    page.open(served.address)
    page.click("summary", "Second by second")
    points = "return document.querySelector('.samples .line').getAttribute('d').split('L').length"
    until(lambda: page.run(points) >= 3, "no further samples")


@in_browser
def test_pages_tell_what_a_worker_does_and_who_has_approved(endpoints, tmp_path, page):
    stages = (
        Stage("publish", (JobTemplate("send", {"to": "all"}, queue="mail"),), gate=Signal("go")),
    )

    async def approve(jobs):
        pipelines = PipelineStore(jobs.client, jobs.places)
        await pipelines.signal(run := await pipelines.start(Pipeline("p", stages)), "go", by="ann")
        await pipelines.wait(run, 120)  # with the start of the worker
        return run

    space = "understood/"  # of its own: what a worker declares outlasts it
    with serving(endpoints, tmp_path, space=space) as served, running_worker(endpoints, space):
        page.open(f"{served.address}/pipelines/{served.do(approve)}")
        page.wait_for(".details", "ann")
        page.open(f"{served.address}/functions/send")
        page.wait_for(".chart", "Running times")
        page.click("summary", "Start a job")
        page.click("button", "Enqueue")
        page.wait_for("#message", "missing a required argument: 'to'")
        page.type("[name='args.to']", "bob")
        page.type("[name=queue]", "mail")
        page.confirm("button", "Enqueue")
        page.wait_for("pre", "sent to bob")
        job_id = served.do(lambda jobs: jobs.enqueue("reports", Job("report", {"month": "May"})))
        page.open(f"{served.address}/jobs/{job_id}")
        page.wait_for("section", "since")
        served.do(lambda jobs: jobs.cancel(job_id, "too long"))
        page.wait_for("pre", "although it was cancelled: too long")


@in_browser
def test_each_run_of_a_retried_job_is_listed(served, page):
    job_id = served.do(lambda jobs: jobs.enqueue("mail", Job("pay")))
    served.do(lambda jobs: bury(jobs, "gateway silent"))
    served.do(lambda jobs: jobs.replay(job_id))
    served.do(lambda jobs: bury(jobs, "card refused"))
    page.open(f"{served.address}/jobs/{job_id}")
    page.wait_for(".attempts", "gateway silent")
    page.wait_for(".failed", "card refused")
    assert page.run("return document.querySelectorAll('.attempts li').length") == 2
