"""The console shows, searches and downloads a whole log, in a real browser."""

import pytest

from coord.workers.child_protocol import LOG_PAGE_BYTES
from coord.workers.jobs.fields.secret_patterns import HIDDEN
from coord.workers.jobs.job import Attempt, Job
from tests.waiting import until
from tests.workers.console.served import IN_BROWSER
from tests.workers.jobs.stored_logs import store_log

pytestmark = [*IN_BROWSER, pytest.mark.long]


def test_an_early_line_is_found_and_downloaded_without_its_password(served, page):
    log = "." * (LOG_PAGE_BYTES - 22) + "\nearly db://ann:swordfish@host\n"  # in two pages
    log += "".join(f"line {number}\n" for number in range(80_000))

    async def enqueue(jobs):
        attempt = Attempt(1, "ValueError", "w", 1_000, 2_000, f"…{log[-16_384:]}")
        job_id = await jobs.enqueue("mail", Job("send", history=(attempt,)))
        await store_log(jobs, job_id, 1_000, log.encode())
        return job_id

    page.open(f"{served.address}/jobs/{served.do(enqueue)}")
    page.click("summary", "Log")
    page.click("button", "Show the whole log")
    page.wait_for(".log pre", "the middle of this log is not shown")
    page.click("button", "Show the latest output")
    page.type(".log input", "early")
    page.wait_for(".log small", "1 of 80,002 lines")
    page.run("URL.createObjectURL = (blob) => (window.saved = blob) && '#'")
    page.run("HTMLAnchorElement.prototype.click = () => {}")
    page.click("button", "Download")
    saved = until(lambda: page.run("return window.saved?.text()"))
    assert saved.splitlines() == log.replace("swordfish", HIDDEN).splitlines()
    assert page.complaints() == []
