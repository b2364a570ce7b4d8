"""An approval in the console applies only to the results that the page showed."""

import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from coord.workers import (
    AnyOf,
    Approval,
    Cron,
    Pipeline,
    PipelineStore,
    RunTime,
    Schedule,
    ScheduleStore,
    Signal,
    Stage,
    all_done,
)
from coord.workers.jobs.job import Job
from coord.workers.pipelines import JobTemplate
from tests.dates import far_cron, far_day
from tests.violations import guaranteed
from tests.waiting import until
from tests.workers.console.conftest import browse, reaching
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.shop import COORD, running_worker
from tests.workers.console.shop_runs import APP, OFFER, QUEUE

pytestmark = IN_BROWSER


@pytest.fixture(scope="module")
def shop(endpoints, tmp_path_factory):
    with (
        running_worker(endpoints, "approvals/", APP, QUEUE),
        serving(endpoints, tmp_path_factory.mktemp("approvals"), space="approvals/") as served,
    ):
        yield served


@pytest.mark.parametrize("path", ["", "pipelines/{id}"])
def test_a_stale_page_does_not_approve_recomputed_results(page, shop, path):
    def pipelines(action):
        return shop.do(lambda jobs: action(PipelineStore(jobs.client, jobs.places)))

    def needs_approval():
        return pipelines(lambda store: store.explain(run_id)).stage("pay").signals == ("payout",)

    calls = (JobTemplate("push", OFFER, queue=QUEUE),)
    stages = (Stage("sum", calls), Stage("pay", calls, after=("sum",), gate=Approval("payout")))
    run_id = pipelines(lambda store: store.start(Pipeline("wages", stages)))
    until(needs_approval)
    address = f"{shop.address}/{path.format(id=run_id)}"
    page.open(address)
    page.click("button", "Approve payout")
    page.wait_for("dialog", "Approve payout")
    pipelines(lambda store: store.retry(run_id, "sum", again=True))
    until(needs_approval)
    page.click("dialog button", "Approve payout")
    page.wait_for("dialog:not([aria-busy])", "Something has changed")
    with guaranteed():
        assert needs_approval()
    page.click("dialog button", "Approve payout")
    page.wait_for("#message", "Approve payout: done")


def test_results_are_rejected_with_a_reason(page, shop):
    def pipelines(action):
        return shop.do(lambda jobs: action(PipelineStore(jobs.client, jobs.places)))

    calls = (JobTemplate("push", OFFER, queue=QUEUE),)
    stages = (Stage("pay", calls, gate=Approval("payout")),)
    run_id = pipelines(lambda store: store.start(Pipeline("tips", stages)))
    page.open(shop.address)
    page.click("summary", "tips")
    page.click(".need details[open] button", "Reject payout")
    page.type("dialog input[name=reason]", "<b>too high</b>")
    page.press("Enter")
    page.wait_for("#message", "Reject payout: done")
    page.open(f"{shop.address}/pipelines/{run_id}")
    page.wait_for("p", "<b>too high</b>")
    page.wait_for("button", "Ask for approval again")
    assert pipelines(lambda store: store.status(run_id)).is_rejected


def test_outdated_results_are_recomputed_or_approved_explicitly(page, shop, endpoints):
    def schedules(action):
        return shop.do(lambda jobs: action(ScheduleStore(jobs.client, jobs.places)))

    def send_data():
        schedules(lambda store: store.signal("bonus", "data", day))

    def needs_approval():
        shown = shop.do(lambda jobs: PipelineStore(jobs.client, jobs.places).explain(run_id))
        return shown.stage("pay").signals == ("bonus",)

    day = far_day(2025)
    calls = (JobTemplate("push", OFFER, queue=QUEUE),)
    stages = (
        Stage("sum", calls, gate=Signal("data")),
        Stage("pay", calls, after=("sum",), gate=Approval("bonus")),
    )
    schedule = Schedule.of_pipeline("bonus", Pipeline("bonus", stages), Cron(far_cron()))
    schedules(lambda store: store.set(schedule))
    run_id = schedules(lambda store: store.run("bonus", due=day))
    send_data()
    until(needs_approval)
    send_data()
    page.open(f"{shop.address}/")
    page.click("button", "Approve bonus")
    page.wait_for("dialog", "These results are outdated")
    assert not page.shows("dialog button", "Approve bonus")
    with guaranteed():
        assert needs_approval()
    with browse(reaching(endpoints, "approvals/"), "approvals/") as api:
        started = api.post("/api/v1/schedules/bonus/backfill/outdated", first=day)
    assert [due[:10] for due in started["dues"]["bonus"]] == [day]
    until(needs_approval)
    assert not schedules(lambda store: store.intervals("bonus", day, day, outdated=True))
    send_data()
    page.open(f"{shop.address}/pipelines/{run_id}")
    page.click("button", "Approve bonus")
    page.click("dialog label", "Approve the outdated results anyway")
    page.click("dialog button", "Approve bonus")
    page.wait_for("#message", "Approve bonus: done")


def test_an_incomplete_run_is_shown_approved_and_recomputed(page, shop):
    def schedules(action):
        return shop.do(lambda jobs: action(ScheduleStore(jobs.client, jobs.places)))

    def explain():
        return shop.do(lambda jobs: PipelineStore(jobs.client, jobs.places).explain(run_id))

    def upload(partition):
        job = Job("push", OFFER, partition=partition)
        job_id = shop.do(lambda jobs: jobs.enqueue(QUEUE, job))
        until(lambda: shop.do(lambda jobs: jobs.find(job_id)).ending)

    day = datetime.now(UTC).date() - timedelta(2)
    for partition in (f"{day - timedelta(1)}/north", f"{day - timedelta(1)}/south", f"{day}/north"):
        upload(partition)
    calls = (JobTemplate("print_label", {"order": 7}, queue=QUEUE),)
    stages = (
        Stage("label", calls, gate=AnyOf((all_done(QUEUE, 2), RunTime("00:01")))),
        Stage("ship", calls, after=("label",), gate=Approval("parcels")),
    )
    rule = Cron(f"0 0 {day.day} * *")
    schedule = Schedule.of_pipeline("labels", Pipeline("labels", stages), rule)
    schedules(lambda store: store.set(replace(schedule, covers="same day")))
    run_id = schedules(lambda store: store.run("labels", due=day))
    until(lambda: explain().stage("ship").signals)
    for path in ("pipelines", "schedules", "schedules/labels", f"schedules?view=day&day={day}"):
        page.open(f"{shop.address}/{path}")
        page.wait_for("td .badge", "waiting for approval")
    for command in (("runs", "labels"), ("day", str(day))):
        options = ("--endpoints", shop.endpoints, "--space", shop.space)
        output = subprocess.check_output([*COORD, "schedule", *command, *options], text=True)
        assert "waiting for approval: parcels" in output
    page.open(f"{shop.address}/")
    page.click("button", "Approve parcels")
    page.wait_for("dialog", "labels/7.pdf")
    page.wait_for("dialog", f"missing from queue {QUEUE}: south")
    page.click("dialog button", "Approve parcels")
    until(lambda: explain().run.ended_unix_ms)
    page.open(f"{shop.address}/activity?text=approved+labels")
    page.wait_for("td", f"Approved pipeline labels of {day:%a} {day.day} {day:%b}")
    page.open(f"{shop.address}/schedules/labels")
    page.wait_for('.run-grid a[data-state="incomplete"]', "½")

    upload(f"{day}/south")
    page.open(f"{shop.address}/")
    page.wait_for("button", "Recompute labels")
    page.open(f"{shop.address}/schedules/labels")
    page.wait_for('.run-grid a[data-state="outdated"]', "↻")
    page.click("button", "Recompute labels")
    page.wait_for("dialog", "labels: 1 run")
    page.click("dialog button", "Recompute labels")
    until(lambda: not schedules(lambda store: store.intervals("labels", day, day, outdated=True)))


def test_a_reviewer_sees_the_period_and_the_items_of_a_recomputation(page, shop):
    def schedules(action):
        return shop.do(lambda jobs: action(ScheduleStore(jobs.client, jobs.places)))

    def pipelines(action):
        return shop.do(lambda jobs: action(PipelineStore(jobs.client, jobs.places)))

    def start(*orders):
        calls = tuple(JobTemplate("print_label", {"order": order}, queue=QUEUE) for order in orders)
        stage = Stage("print", calls, gate=Approval("stamps"), item_key="order {order}")
        schedule = Schedule.of_pipeline("stamps", Pipeline("stamps", (stage,)), Cron(far_cron()))
        schedules(lambda store: store.set(replace(schedule, covers="same day")))
        return schedules(lambda store: store.run("stamps", due=day, again=True))

    day = far_day(2025)
    first = start(1, 2)
    pipelines(lambda store: store.signal(first, "stamps"))
    pipelines(lambda store: store.wait(first))
    page.open(f"{shop.address}/pipelines/{start(2, 3)}")
    page.wait_for("p", "These stages have already run for this period: print.")
    page.click("button", "Approve stamps")
    page.wait_for("dialog", f"This run processes the data of {day}.")
    page.wait_for("dialog", "This is a recomputation, because a person has asked for it.")
    page.wait_for("dialog caption", "1 unchanged, 1 new, 1 vanished")
    page.wait_for("dialog td", "order 3")
