"""Notices of bulk actions cover nothing, and wrong addresses say what is wrong."""

import time

import msgspec

from coord.workers.console.bulk_actions import BulkAction
from coord.workers.jobs.job import Job
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from tests.workers.console.served import IN_BROWSER

pytestmark = IN_BROWSER
IS_ABOVE_PAGE = """const box = (id) => document.getElementById(id).getBoundingClientRect();
    return box("bulk-actions").bottom <= box("main").top"""


def test_notices_of_another_browser_stay_above_the_page_and_count_skipped_jobs(served, page):
    page.open(f"{served.address}/jobs")
    user = page.run("return fetch('/api/session').then((reply) => reply.json())")["user"]

    async def finish_actions(jobs):
        await jobs.enqueue("mail", Job("send"))
        for token in "abcd":
            action = BulkAction(
                token, "Cancel 900 jobs", 897, counted=900, ended_unix_ms=int(time.time() * 1000)
            )
            key = jobs.places.bulk_actions(user) + token.encode()
            await jobs.client.put(key, msgspec.json.encode(action))

    served.do(finish_actions)
    page.open(f"{served.address}/jobs")
    page.wait_for("#bulk-actions p:nth-child(4)", "897 jobs done, 3 skipped")
    page.wait_for("td button", "Cancel")
    assert page.run(IS_ABOVE_PAGE)
    try:
        page.resize(390, 800)
        assert page.run(IS_ABOVE_PAGE)
    finally:
        page.resize(1280, 900)


def test_a_wrong_address_is_explained(served, page):
    for path, text in {
        "/jobs/100%": "100%",
        "/queues/nope": "No queue with this name",
        "/functions/nope": "No worker knows a function with this name",
    }.items():
        page.open(served.address + path)
        page.wait_for("main p", text)


def test_the_count_of_ended_jobs_leads_to_all_of_them(served, page):
    async def cancel_one(jobs):
        await jobs.cancel(await jobs.enqueue("mail", Job("send")))

    served.do(cancel_one)
    page.open(f"{served.address}/queues/mail")
    page.click(".facts a", "1")
    page.wait_for("td", "cancelled")
    assert page.shows(".tabs a[aria-current]", "Ended")
    assert page.shows(".tabs a[href*=retrying] .count", "0")


def test_unscheduled_runs_of_a_pipeline_have_different_titles(served, page):
    async def start_twice(jobs):
        pipeline = Pipeline("report", (Stage("sum", (JobTemplate("total", {}),)),))
        for _ in range(2):
            await PipelineStore(jobs.job_space).start(pipeline)

    served.do(start_twice)
    page.open(f"{served.address}/pipelines")
    page.wait_for("tr:nth-child(2) a", "report #")
    titles = page.run("return [...document.querySelectorAll('td a')].map((a) => a.textContent)")
    assert len(set(titles)) == 2
