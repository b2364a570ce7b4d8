"""An approval in the console applies only to the results that the page showed."""

import pytest

from coord.workers import Approval, Pipeline, PipelineStore, Stage
from coord.workers.pipelines import JobTemplate
from tests.violations import guaranteed
from tests.waiting import until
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
