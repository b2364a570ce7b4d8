"""The console shows, searches and downloads a whole log, in a real browser."""

from coord.workers.child_protocol import LOG_PAGE_BYTES
from coord.workers.jobs.fields.secret_patterns import HIDDEN
from coord.workers.jobs.job import Attempt, Job
from tests.waiting import until
from tests.workers.console.served import IN_BROWSER
from tests.workers.jobs.stored_logs import store_log

pytestmark = IN_BROWSER
IS_MATCH_IN_VIEW = """
    const [box, mark] = [".log .tail", ".log [aria-current]"].map(
        (selector) => document.querySelector(selector).getBoundingClientRect());
    return box.top <= mark.top && mark.bottom <= box.bottom"""


def open_log(served, page, log):
    async def enqueue(jobs):
        attempt = Attempt(1, "ValueError", "w", 1_000, 2_000, f"…{log[-16_384:]}")
        job_id = await jobs.enqueue("mail", Job("send", history=(attempt,)))
        await store_log(jobs, job_id, 1_000, log.encode())
        return job_id

    page.open(f"{served.address}/jobs/{served.do(enqueue)}")


def test_a_search_of_4_mib_keeps_the_context_and_draws_only_a_part(served, page):
    filler = "\x1b[32mİ row\x1b[0m was imported\n" * 73_000
    log = f"{filler}Failed <img src=x>\n  first cause\n{filler}failed again\n  second cause\n"
    log += "10%\r50%\r100%\r\x1b[K\r\n"
    assert len(log.encode()) > 4 * 1024**2
    open_log(served, page, log)
    page.wait_for(".log pre", "second cause\n100%")
    page.type(".log input", "FAILED")
    page.wait_for(".log small", "1 of 2 matches")
    assert page.shows(".log pre", "Failed <img src=x>\n  first cause")
    assert page.shows(".log mark", "Failed")
    assert page.run(IS_MATCH_IN_VIEW)
    page.press("Enter")
    page.wait_for(".log pre", "failed again\n  second cause")
    assert page.run(IS_MATCH_IN_VIEW)
    page.choose(".log input", "r")
    page.wait_for(".log small", "1 of the first 100,000 matches")
    assert page.run("return document.querySelectorAll('.log *').length") < 5_000
    assert page.complaints() == []


def test_an_early_line_is_found_and_downloaded_without_its_password(served, page):
    log = "." * (LOG_PAGE_BYTES - 22) + "\nearly db://ann:swordfish@host\n"  # in two pages
    log += "".join(f"line {number}\n" for number in range(80_000))

    open_log(served, page, log)
    page.click("button", "Show the whole log")
    page.wait_for(".log small", "a part of a long log")
    page.click("button", "Show the latest output")
    page.type(".log input", "early")
    page.wait_for(".log small", "1 of 1 match")
    page.run("URL.createObjectURL = (blob) => (window.saved = blob) && '#'")
    page.run("HTMLAnchorElement.prototype.click = () => {}")
    page.click("button", "Download")
    saved = until(lambda: page.run("return window.saved?.text()"))
    assert saved.splitlines() == log.replace("swordfish", HIDDEN).splitlines()
    assert page.complaints() == []


def test_a_live_log_continues_after_a_search(served, page):
    page.open(f"{served.address}/jobs")
    page.wait_for("h1", "Jobs")
    page.run_with_module(
        "log.js",
        """const fetchOthers = window.fetch;
        const box = document.body.appendChild(document.createElement("div"));
        window.fetch = async (path, ...rest) => {
          const reply = await fetchOthers(path.replace("/whole", "/api/v1/queues"), ...rest);
          const whole = JSON.stringify({text: `start\\n${window.latest}`});
          return path.endsWith("/whole") ? new Response(whole, reply) : reply;
        };
        window.printLine = (line) => {
          window.latest = line;
          box.replaceChildren(module.searchableLog(line, "job", "/whole", 1, true));
        };
        window.printLine("first");""",
    )
    page.choose(".log input", "start")
    page.wait_for(".log small", "1 of 1 match")
    page.choose(".log input", "")
    page.run("window.printLine('second')")
    page.wait_for(".log pre", "second")
    page.choose(".log input", "second")
    page.wait_for(".log pre", "start\nsecond")
