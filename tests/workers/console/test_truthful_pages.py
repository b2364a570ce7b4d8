"""A page says "done" and "live" only if that is so, and loses neither a click nor a draft."""

import pytest

from coord.workers import Cron, Job, Schedule, ScheduleStore, Signal
from coord.workers.gates import Gate, GateStore
from tests.dates import far_cron
from tests.workers.console.pushes_app import APP
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.shop import running_worker

pytestmark = IN_BROWSER
ROWS = "[...document.querySelectorAll('tbody tr')].map((row) => row.dataset.key).join()"
INTERCEPT = """const real = window.realFetch ??= fetch;
    window.fetch = (path, options) => (%s) ? %s : real(path, options);"""


def do(served, work):
    return served.do(lambda jobs: work(ScheduleStore(jobs.client, jobs.places)))


def add(served, *names):
    for name in names:
        job = Job("push", {"text": "old", "audience": "all"})
        do(served, lambda it, name=name, job=job: it.set(Schedule(name, job, Cron(far_cron(9)))))


def paused(served):
    return [each.schedule.name for each in do(served, lambda it: it.list()) if each.schedule.paused]


def test_a_double_click_pauses_one_schedule_and_the_rows_stay(served, page):
    add(served, "b", "c", "d")
    page.open(f"{served.address}/schedules?paused=false")
    place = page.centre("td button", "Pause")
    page.press_mouse(*place)
    page.wait_for("dialog", "Pause schedule b?")
    page.run("document.querySelector('dialog .strong').click()")  # the pointer stays on the row
    page.press_mouse(*place, count=2)
    page.wait_for("#message", "Pause: done for schedule b")
    add(served, "a")
    page.until(f"{ROWS} === 'b,c,d,a'")
    page.wait_for("[data-gone]", "b")
    page.press_mouse(*place, count=2)
    page.press_mouse(700, 5)
    page.until(f"{ROWS} === 'a,c,d'")
    assert paused(served) == ["b"]


@pytest.mark.parametrize(
    "answer", ["'<h1>Sign in</h1>'", "'{}'", "'', {status: 401}"], ids=["page", "json", "refusal"]
)
def test_the_answer_of_a_proxy_is_no_success_and_not_live(served, page, answer):
    add(served, "offer")
    page.open(f"{served.address}/schedules")
    page.wait_for("#live", "live")
    page.run(INTERCEPT % ("true", f"Promise.resolve(new Response({answer}))"))
    page.click("td button", "Pause")
    page.wait_for("#message .bad", "for schedule offer")
    page.wait_for("#live", "instead of the console")
    page.run("window.fetch = realFetch")
    page.wait_for("body:not(.lost) #live", "live")


def test_requests_that_hang_are_reported(served, page):
    add(served, "offer")
    page.open(f"{served.address}/schedules")
    page.wait_for("#live", "live")
    page.run(INTERCEPT % ("path.includes('/v1/')", "new Promise(() => {})"))
    page.click("td button", "Pause")
    add(served, "other")
    page.wait_for("#message", "No response yet for schedule offer")
    page.wait_for("#live", "updating")


def test_tabs_with_running_jobs_leave_the_browser_its_connections(endpoints, tmp_path, page):
    with (
        serving(endpoints, tmp_path, space="tabs/") as served,
        running_worker(endpoints, "tabs/", APP, "push"),
    ):
        job = served.do(lambda jobs: jobs.enqueue("push", Job("export")))
        page.open(f"{served.address}/queues")
        page.run("window.tabs = []")
        for _ in range(7):
            page.run("tabs.push(open(arguments[0]))", f"/jobs/{job}")
            page.until("tabs.at(-1).document.body?.innerText.includes('row 1 is exported')")
        page.run("arguments[0].click()", page.wait_for("td button", "Pause"))
        page.run("arguments[0].click()", page.wait_for("dialog button", "Pause"))
        page.wait_for("#message", "Pause: done for queue push")
        page.run("for (const tab of tabs) tab.close()")
        served.do(lambda jobs: jobs.cancel(job))


def test_a_draft_survives_a_pause_a_reload_and_edits_of_other_settings(served, page):
    add(served, "offer")
    page.open(f"{served.address}/schedules/offer")
    page.type("[name='args.text']", "新年快乐")
    page.run(
        "[...document.querySelectorAll('button')].find((it) => it.innerText === 'Pause').click()"
    )
    page.click("dialog button", "Pause")
    page.wait_for("button", "Resume")
    do(served, lambda it: it.edit("offer", cron=far_cron(10), args={"audience": "staff"}))
    page.open(f"{served.address}/schedules/offer")
    page.click("form button", "Save")
    page.wait_for("dialog", "新年快乐")
    do(served, lambda it: it.edit("offer", title="While the question is open"))
    page.click("dialog button", "Save")
    page.wait_for("dialog:not([aria-busy])", "Something has changed")
    page.click("dialog button", "Save")
    page.wait_for("#message", "is saved")
    saved = do(served, lambda it: it.find("offer")).schedule
    assert saved.job.args == {"text": "新年快乐", "audience": "staff"}
    assert (saved.paused, saved.rule.line, saved.title[:5]) == (True, far_cron(10), "While")


def test_changes_of_the_same_setting_need_a_choice(served, page):
    add(served, "offer")
    page.open(f"{served.address}/schedules/offer")
    page.type("[name='args.text']", "mine")
    page.type("[name=title]", "My title")
    do(served, lambda it: it.edit("offer", title="Their title", args={"text": "theirs"}))
    page.wait_for(".conflict", "Their title")
    page.click("form button", "Save")
    page.wait_for("#message", "Choose which value to keep")
    page.click("[data-key='conflict title'] button", "Use theirs")
    page.click("[data-key='conflict args.text'] button", "Keep mine")
    page.confirm("form button", "Save")
    page.wait_for(".history", "3. edited")
    saved = do(served, lambda it: it.find("offer")).schedule
    assert (saved.title, saved.job.args["text"]) == ("Their title", "mine")


def test_a_draft_with_a_secret_is_not_stored_in_the_browser(served, page):
    schedule = Schedule("s", Job("f", {"password": "old"}), Cron("@daily"))
    do(served, lambda it: it.set(schedule))
    page.open(f"{served.address}/schedules/s")
    page.type("[name='args.password']", "typed")
    assert page.run("return sessionStorage.length") == 0
    page.click("button", "Discard")


def test_a_gate_draft_survives_a_reload_and_an_edit_of_another_setting(served, page):
    def gates(work):
        return served.do(lambda jobs: work(GateStore(jobs.client, jobs.places)))

    gates(lambda it: it.set(Gate("release", Signal("go"))))
    page.open(f"{served.address}/gates/release")
    page.click("button", "Edit")
    page.type("form > label:last-of-type input", "mine")
    gates(lambda it: it.set(Gate("release", Signal("go"), "deploy")))
    page.open(f"{served.address}/gates/release")
    page.confirm("form button", "Save")
    page.wait_for("#message", "release is saved")
    page.wait_for(".gate", "mine")
    page.wait_for(".gate", "deploy")


def test_a_limit_gets_a_cost(served, page):
    page.open(f"{served.address}/queues")
    page.click("summary", "Set a limit")
    for name, text in {"limit": "model", "rate": "9000", "cost": "tokens"}.items():
        page.type(f"[name={name}]", text)
    page.confirm("form button", "Save")
    page.wait_for("td", "per second, counted in tokens")
