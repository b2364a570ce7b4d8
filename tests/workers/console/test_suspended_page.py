"""Suspended jobs are found and decided in a real browser."""

import pytest

from coord.workers.jobs.states import State
from tests.workers.console.chromium import Page
from tests.workers.console.served import IN_BROWSER, Served
from tests.workers.console.test_flows import suspend

pytestmark = [*IN_BROWSER, pytest.mark.long]


def test_the_overview_leads_to_the_causes_and_one_is_decided(served: Served, page: Page) -> None:
    for cause in ("audit has no record", "audit has no record", "notify is gone"):
        served.do(lambda jobs: suspend(jobs, cause))  # noqa: B023 - used at once
    page.open(f"{served.address}/queues")
    page.wait_for("td a[href*='/errors?queue=default']", "3")
    page.open(served.address)
    page.wait_for(".need", "3 jobs are suspended")
    page.click(".need a", "Show the errors")
    page.wait_for(".need", "2 suspended of order")
    assert not page.shows("button", "Keep the record")
    page.click(".need button", "Follow the code")
    page.wait_for("dialog", "in all queues")
    page.wait_for("dialog", "it does so a second time")
    page.click("dialog button", "Follow the code")
    page.wait_for("#message", "Follow the code: 2 jobs of order continue")
    counts = served.do(lambda jobs: jobs.counts("default"))
    assert (counts[State.READY], counts[State.LATER]) == (2, 1)
    assert page.complaints() == []
