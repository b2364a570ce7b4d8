"""An approval in the console applies only to the results that the page showed."""

import pytest

from coord.workers import (
    Approval,
    Cron,
    Pipeline,
    PipelineStore,
    Schedule,
    ScheduleStore,
    Signal,
    Stage,
)
from coord.workers.pipelines import JobTemplate
from tests.dates import far_cron, far_day
from tests.violations import guaranteed
from tests.waiting import until
from tests.workers.console.conftest import browse, reaching
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.shop import running_worker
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
    page.wait_for("#message", "retried since you looked")
    with guaranteed():
        assert needs_approval()
    page.open(address)
    page.confirm("button", "Approve payout")
    page.wait_for("#message", "Approve payout: done")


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
    page.confirm("button", "Approve bonus")
    page.wait_for("#message", "is outdated")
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
