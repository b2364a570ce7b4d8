"""Suspended jobs are found and decided in a real browser."""

from coord.workers.jobs.states import State
from tests.workers.console.chromium import Page
from tests.workers.console.served import IN_BROWSER, Served
from tests.workers.console.test_flows import suspend

pytestmark = IN_BROWSER


def test_the_overview_leads_to_the_causes_and_one_is_decided(served: Served, page: Page) -> None:
    for cause in ("audit has no record", "audit has no record", "notify is gone"):
        served.do(lambda jobs: suspend(jobs, cause))  # noqa: B023 - used at once
    page.open(f"{served.address}/queues")
    page.wait_for("td a[href*='/errors?queue=default']", "3")
    page.open(served.address)
    page.wait_for(".need", "3 jobs are suspended")
    page.click(".need a", "Show the errors")
    page.wait_for(".need", "2 suspended")
    assert not page.shows("button", "Keep recorded result")
    page.click(".need button", "Use new code")
    page.wait_for("dialog", "2 order jobs in queue default")
    page.wait_for("dialog", "happen a second time")
    page.click("dialog button", "Use new code")
    page.wait_for("#message", "Use new code: 2 order jobs continue")
    counts = served.do(lambda jobs: jobs.counts("default"))
    assert (counts[State.READY], counts[State.LATER]) == (2, 1)
    assert page.complaints() == []
