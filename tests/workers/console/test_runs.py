"""Runs and backfills in the console: its API, and the page of a schedule."""

from collections.abc import Iterator
from datetime import UTC, date, datetime
from typing import Any

import pytest

from coord.workers import Calendar, Cron, Job, Overlap, Schedule, ScheduleStore, Signal
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.schedules.scheduler.chore import ScheduleChore
from simulation.jobs.harness.steward_term import new_term
from tests.waiting import until
from tests.workers.console.chromium import Page
from tests.workers.console.conftest import Browser
from tests.workers.console.served import IN_BROWSER, Served, bury

pytestmark = IN_BROWSER
AT = "/api/v1/schedules/nightly"
NOT_THIS_YEAR = Calendar(exclude=(date(datetime.now(UTC).year, 7, 1),))  # so it never fires
YEARLY = Cron("30 0 1 7 *", "Europe/Berlin", calendar=NOT_THIS_YEAR)
LOAD = (JobTemplate("load", {"file": "a.csv", "password": "hunter2"}, "mail"),)


@pytest.fixture
def steward(browser: Browser) -> Iterator[None]:
    """Run the chores for schedules and pipelines on the console's loop."""
    jobs = browser.jobs
    tenure = browser.call(lambda: new_term(jobs.client, jobs.places))
    chores = (ScheduleChore(jobs.job_space.timer), PipelineChore(jobs.job_space.timer))
    tasks = [browser.http.portal.start_task_soon(chore.run, tenure) for chore in chores]
    yield
    for task in tasks:
        task.cancel()


def declare(browser: Browser, stage: Stage, rule: Cron = YEARLY) -> None:
    schedule = Schedule.of_pipeline(
        "nightly", Pipeline("etl", (stage,)), rule, params={"token": "hunter2"}
    )
    browser.call(lambda: ScheduleStore(browser.jobs.client, browser.jobs.places).set(schedule))


def need(browser: Browser, kind: str) -> Any:
    """Wait until something of a kind needs attention, and return it."""

    def find() -> Any:
        return next(
            (it for it in browser.get("/api/v1/overview")["needs"] if it["kind"] == kind), None
        )

    until(find, f"a {kind} needs attention")
    return find()


@pytest.mark.usefixtures("steward")
def test_an_approval_names_its_day(browser: Browser) -> None:
    declare(browser, Stage("load", LOAD, gate=Signal("go")))
    assert browser.post(f"{AT}/backfill", first="2020-01-01", last="2021-07-01")["total"] == 2
    card = need(browser, "pipeline")
    assert card["title"] == "etl of 2020-07-01 00:30 CEST"
    assert browser.get(f"/api/v1/pipelines/{card['name']}/details")["title"] == card["title"]
    assert browser.post(f"{AT}/backfill/cancel")["cancelled"] == 1


@pytest.mark.usefixtures("steward")
def test_skipped_scheduled_times_need_attention(browser: Browser, monkeypatch) -> None:
    monkeypatch.setattr("coord.workers.doctor.run_backlogs.PATIENCE_MS", 0)
    declare(browser, Stage("load", LOAD, gate=Signal("go")), Cron("* * * * * *"))
    until(lambda: "has skipped" in str(need(browser, "schedule")["texts"]), "a skip is named")


@pytest.mark.usefixtures("steward")
def test_a_failed_pipeline_needs_attention_and_shows_no_secret(browser: Browser) -> None:
    declare(browser, Stage("load", LOAD))
    path = "/api/v1/pipelines/" + browser.post(f"{AT}/run", due="2020-07-01")["id"]
    until(lambda: browser.get(f"{path}/details")["stages"][0]["open"], "its job is enqueued")
    browser.call(lambda: bury(browser.jobs, "no customer_id"))
    until(lambda: browser.get(f"{path}/details")["state"] == "failed", "it has failed")
    (error,) = browser.get(f"{path}/details")["stages"][0]["errors"]
    assert (error["args"]["file"], error["cause"]) == ("a.csv", "no customer_id")
    for each in (
        f"{path}/details",
        "/api/v1/pipelines?ended=true",
        f"/api/v1/jobs/{error['job']}/details",
        "/api/v1/jobs",
        AT,
    ):
        assert "hunter2" not in str(browser.get(each)), each
    browser.post(need(browser, "pipeline")["offers"][0]["path"])
    assert browser.get(f"{path}/details")["state"] == "running"
    until(lambda: browser.get("/api/v1/overview")["pipelines"], "the overview has it")
    assert "hunter2" not in str(browser.get("/api/v1/overview"))


@pytest.mark.usefixtures("steward")
def test_the_grid_has_the_last_run_of_each_local_day(browser: Browser) -> None:
    def cells() -> list[object]:
        days = browser.get(f"{AT}/grid?last=2020-03-30&days=3")["days"]  # the 29th has 23 hours
        return [each["has_gaps"] or each["stages"]["load"]["state"] for each in days]

    declare(browser, Stage("load", LOAD, gate=Signal("go")), Cron("0 0 * * *", "Europe/Berlin"))
    first = browser.post(f"{AT}/run", due="2020-03-30")["id"]
    browser.post(f"/api/v1/pipelines/{first}/cancel")
    until(lambda: cells() == [True, True, "cancelled"], "it is cancelled")
    browser.post(f"{AT}/run", due="2020-03-30", overlap=True)
    assert cells() == [True, True, "gate"]
    for query, status in (("last=someday", 422), ("last=9999-12-31", 422), ("days=1000", 400)):
        browser.get(f"{AT}/grid?{query}", status)


@pytest.mark.usefixtures("steward")
def test_a_stage_and_its_jobs_lead_to_each_other_in_every_state(browser: Browser) -> None:
    def check(state: str) -> str:
        first = browser.get(f"{path}/stages/load")
        rest = browser.get(f"{path}/stages/load?after={first['after']}")
        states = {each["id"]: each["state"] for each in first["jobs"] + rest["jobs"]}
        job = min(states)
        assert (len(states), rest["after"], states[job]) == (21, "", state)
        assert browser.get(f"/api/v1/jobs/{job}/details")["pipeline"]["id"] in path
        shown = browser.get(f"{path}/stages/load/jobs/{job}")
        assert shown["arguments"] == {"file": "a.csv", "password": "(hidden)"}
        return str(job)

    declare(browser, Stage("load", LOAD * 21))
    path = "/api/v1/pipelines/" + browser.post(f"{AT}/run")["id"]
    until(
        lambda: browser.get(f"{path}/details")["stages"][0]["open"] == 21, "its jobs are enqueued"
    )
    check("ready")
    browser.post(f"{path}/cancel")
    until(lambda: browser.get(f"{path}/details")["state"] == "cancelled", "it is cancelled")
    check("cancelled")
    browser.post(f"{path}/retry")
    until(lambda: browser.get(f"{path}/details")["stages"][0]["open"] == 21, "its jobs are back")
    browser.call(lambda: bury(browser.jobs, "no customer_id"))
    browser.post("/api/v1/bulk/jobs/delete", ids=[job := check("dead")])
    assert browser.get(f"{path}/stages/load/jobs/{job}")["why"] == "no customer_id"
    log_path = f"{path}/stages/load/jobs/{job}/log/full"
    assert browser.get(f"{log_path}?index=9") == {"text": None}


def test_pipelines_are_filtered_and_listed_newest_first(browser: Browser) -> None:
    declare(browser, Stage("load", LOAD))
    for year in (2018, 2019, 2020):
        browser.post(f"{AT}/run", due=f"{year}-07-01", overlap=True)
    found: Any = {"after": ""}
    for year in (2019, 2018):
        found = browser.get(
            f"/api/v1/pipelines?order=newest&text=ETL+201&limit=1&after={found['after']}"
        )
        assert [each["title"][:11] for each in found["pipelines"]] == [f"etl of {year}"]


@pytest.mark.parametrize("anew", [False, True])
def test_run_again_starts_from_the_beginning_only_if_selected(
    served: Served, page: Page, anew: bool
) -> None:
    schedule = Schedule("nightly", Job("send"), YEARLY, "mail")
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).set(schedule))
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).run("nightly", due="2020-07-01"))
    served.do(lambda jobs: bury(jobs, "no customer_id"))
    page.open(f"{served.address}/schedules/nightly")
    page.run("""const real = fetch;
        window.fetch = (path, options) => {
            if (path.includes("/run?expect")) window.sent = JSON.parse(options.body);
            return real(path, options);
        };""")
    page.click("button", "Run again")
    page.click("dialog summary", "More options")
    page.click("dialog label", "Start from the beginning")
    page.wait_for("dialog", "A new run starts")
    if not anew:
        page.click("dialog button", "Go back")
        page.click("button", "Run again")
    page.click("dialog button", "Run again")
    page.wait_for("td .badge", "waiting")
    assert page.run("return window.sent.again") is anew


def test_the_page_repeats_the_steps_of_a_good_day_only_on_request(
    served: Served, page: Page
) -> None:
    schedule = Schedule("nightly", Job("send"), YEARLY, "mail", overlap=Overlap.ALLOW)
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).set(schedule))
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).run("nightly", due="2020-07-01"))
    served.do(lambda jobs: jobs.client.put(jobs.places.run_steps("nightly", 1), "true"))
    done = '{"state": "done"}'
    served.do(lambda jobs: jobs.client.put(jobs.places.run_outcome("nightly", 1), done))
    page.open(f"{served.address}/schedules/nightly")
    page.click("button", "Run again")
    page.wait_for("dialog", "would repeat steps")
    page.click("dialog button", "Go back")
    page.click("summary", "Run past days again")
    page.choose("[name=first]", "2020-01-01")
    page.click("button", "Backfill these days")
    page.wait_for("dialog", "have succeeded, and are skipped")
    page.run("document.querySelector('dialog').close()")
    page.choose("[name=steps]", "repeat")
    page.run("document.querySelector('form.backfill').remove()")  # as during somebody's backfill
    page.run("dispatchEvent(new PopStateEvent('popstate'))")
    page.click("button", "Backfill these days")
    page.click("dialog button", "Start the backfill")
    page.wait_for("button", "Pause the backfill")
    page.click("button", "Run again")
    page.click("dialog summary", "More options")
    page.click("dialog label", "Start from the beginning")
    page.wait_for("dialog", "A new run starts")
    page.click("dialog button", "Run again")
    page.wait_for("td .badge", "waiting")


def test_the_page_runs_a_day_again_and_steers_a_backfill(served: Served, page: Page) -> None:
    schedule = Schedule("nightly", Job("send"), YEARLY, "mail")
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).set(schedule))
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).run("nightly", due="2020-07-01"))
    served.do(lambda jobs: bury(jobs, "no customer_id"))
    page.open(f"{served.address}/schedules/nightly")
    page.click("button", "Run again")
    page.click("dialog button", "Run again")
    page.wait_for("td .badge", "waiting")
    page.click("summary", "Run past days again")
    page.choose("[name=first]", "2021-01-01")
    page.click("button", "Backfill these days")
    page.wait_for("dialog", "Thu 1 Jul 2021, 00:30 CEST\nFri 1 Jul 2022")
    page.click("dialog button", "Start the backfill")
    page.confirm("button", "Pause the backfill")
    page.confirm("button", "Resume the backfill")
    page.confirm("button", "Cancel the backfill")
    page.wait_for("summary", "Run past days again")
    assert page.complaints() == []
