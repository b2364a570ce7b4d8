"""Ending many jobs lets none of them advance to the front of its order key."""

import pytest

from coord.workers import Job, JobStore
from coord.workers.console.api import jobs
from coord.workers.jobs import concurrently
from coord.workers.jobs.calls.order import first_in_line

pytestmark = pytest.mark.integration
LIMIT = "@order.host"


@pytest.mark.parametrize("action", ["cancel", "delete"])
@pytest.mark.parametrize("by_ids", [False, True])
def test_the_first_job_of_an_order_key_ends_last(browser, monkeypatch, action, by_ids):
    async def enqueue():
        job = Job("f", limits=(LIMIT,))
        ordered = [await browser.jobs.enqueue("q", job, priority=n % 3) for n in range(8)]
        return [*ordered, await browser.jobs.enqueue("q", Job("f"))]

    method = "_cancel" if action == "cancel" else action
    ids, end, fronts = browser.call(enqueue), getattr(JobStore, method), set[object]()

    async def observed(store, *args, **kwargs):
        state = await end(store, *args, **kwargs)
        fronts.add(await first_in_line(store.client, store.places, LIMIT))
        return state

    monkeypatch.setattr(JobStore, method, observed)
    monkeypatch.setattr(jobs, "ACT_JOBS", 4)
    monkeypatch.setattr(concurrently, "AT_ONCE", 2)
    body = {"ids": ids} if by_ids else {"match": {"state": ["ready", "parked"]}}
    answers = [browser.post(f"/api/v1/bulk/jobs/{action}", **body)]
    while after := answers[-1]["after"]:
        answers.append(browser.post(f"/api/v1/bulk/jobs/{action}", **body, after=after))
    assert sum(each["done"] for each in answers) == len(ids)
    assert fronts == {ids[0], None}
