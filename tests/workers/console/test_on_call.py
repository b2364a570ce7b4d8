"""What a person on call sees and does in a real browser."""

import pytest

from coord.testing.local_cluster import started_cluster
from coord.workers.gates.conditions import Signal
from coord.workers.gates.gate import Gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Attempt, Job
from coord.workers.jobs.states import State
from coord.workers.statistics.writer import StatisticsWriter
from coord.workers.worker_registry import WorkerEntry
from tests.host_warnings import HOST_WARNING
from tests.workers.console.served import IN_BROWSER, bury, serving
from tests.workers.console.shop_coordination import fill_coordination

pytestmark = IN_BROWSER


def texts(page, selector):
    script = "return [...document.querySelectorAll(arguments[0])].map((each) => each.textContent)"
    return page.run(script, selector)


def in_module(page, name, expression, argument):
    """Return an expression about `module` and `argument`."""
    return page.run_with_module(
        name, f"const [argument] = arguments; return ({expression});", argument
    )


def test_messages_keep_names_quotes_and_time_zones(served, page):
    page.open(f"{served.address}/gates")
    unchanged = ["push-1 has no row", "The row's text is 'until 2098-03-04T09:00:00Z'"]
    unchanged.append("Use `coord schedule run wages --due 2098-03-04T09:00:00Z`")
    messages = [*unchanged, "it runs at 2098-03-04T09:00:00+08:45"]
    shown = in_module(page, "format.js", "argument.map(module.sentence)", messages)
    assert shown == [*unchanged, "It runs at Tue 4 Mar 2098, 09:00 UTC+08:45"]
    approval = {"condition": "ok", "holds": True, "by": "ann: took 90 s", "parts": []}
    expression = "module.conditions(argument).textContent"
    assert approval["by"] in in_module(page, "gates.js", expression, approval)


def test_attempts_with_the_same_number_have_different_labels(served, page):
    history = tuple(Attempt(number, "failed", "w", 1, 2, "output") for number in (1, 1, 2, 1))
    job_id = served.do(lambda jobs: jobs.enqueue("push", Job("push", {}, history=history)))
    page.open(f"{served.address}/jobs/{job_id}")
    page.wait_for("h2", "Log of attempt 1 (restart 2)")
    page.wait_for(".timeline li", "attempt 1 (restart 2) started")
    assert [text.partition(" failed")[0] for text in texts(page, ".attempts h3")] == [
        "Attempt 1",
        "Attempts 1\N{EN DASH}2 (restart 1)",
        "Attempt 1 (restart 1)",
        "Attempt 2 (restart 1)",
        "Attempt 1 (restart 2)",
    ]


def test_four_clicks_lead_from_an_alert_to_its_cause_and_a_retry(served, page):
    async def fail(jobs):
        for status, count in ((503, 3), (402, 2)):
            await jobs.enqueue_many(NewJob("payments", Job("charge")) for _ in range(count))
            trace = 'Traceback (most recent call last):\n  File "shop.py", line 7, in charge'
            await bury(jobs, f"{trace}\nHTTPError: HTTP Error {status}", "payments")

    served.do(fail)
    page.open(served.address)
    page.run("window.clicks = 0; addEventListener('click', () => window.clicks++, true)")
    page.wait_for(".need", "HTTP Error 503")
    page.click(".need a", "Show the errors")
    page.click(".error summary", "503")
    page.wait_for("pre", 'File "shop.py", line 7')
    page.confirm("button", "Retry these 3")
    page.wait_for("#message", "3 jobs")
    counts = served.do(lambda jobs: jobs.counts("payments"))
    assert (counts[State.READY], counts[State.DEAD], page.run("return clicks")) == (3, 2, 4)


def test_the_overview_opens_with_the_last_hour_and_folds_equal_needs(served, page):
    async def fill(jobs):
        now = jobs.job_space.timer.now_unix_ms()
        entry = WorkerEntry("w", "", 1, "", (), 1, (), now)
        writer = StatisticsWriter(jobs.client, jobs.job_space.timer, lambda: entry)
        for minutes, done in ((90, 1000), (50, 70), (10, 7)):
            writer.attempt("mail", Job("send"), 0, now - minutes * 60_000).done += done
        await writer.write(jobs.places)
        await GateStore(jobs.client, jobs.places).set(Gate("release", Signal("tested"), "ship"))
        for queue in ("images", "mail", "tenant-0", *(f"tenant-{n}" for n in range(12))):
            await jobs.enqueue(queue, Job("send"))
        await bury(jobs, "the provider is down")
        await jobs.pause("images", "a new disk")

    served.do(fill)
    page.open(served.address)
    page.wait_for(".hour", "77 done")
    # One script, so that no update of the page comes in between.
    script = """
        const all = (selector, root = document) => [...root.querySelectorAll(selector)];
        const hidden = all('.need[data-key^="member "]').filter(
            (row) => all("p", row).every((each) => each.textContent.match(arguments[0])));
        for (const row of hidden) row.style.display = "none";
        const shown = all(".needs > .need").filter((row) => !hidden.includes(row));
        const texts = shown.map((row) => [all("h3", row)[0].firstChild.data, row.textContent]);
        return [texts, document.documentElement.scrollHeight];"""
    rows, height = page.run(script, HOST_WARNING.pattern)
    assert [heading for heading, _ in rows] == [
        "12 queues",
        "1 send job failed",
        "queue images",
        "gate release",
    ], rows
    assert height <= 900
    page.click("summary", "images")
    assert page.shows(".need", "Paused: a new disk")
    page.click("summary", "12 queues")
    page.click(".need .need summary", "tenant-0")
    page.click(".need .need a", "Show the queue")
    page.click(".facts a", "2")
    page.wait_for("caption", "2 jobs shown")
    assert "ready2" in texts(page, ".tabs a")


def test_logs_have_colours_and_durations_their_seconds(served, page):
    page.open(served.address)
    log = (
        "\x1b[1;31m<b>\x1b[0m\x1b[2J\x1b]0;title\x07a\x1b[38;5;46mb\x1b[38;2;0;0;255mc\x1b[m\x1b[3"
    )
    parts = "[...module.coloured(argument).childNodes].map((n) => [n.textContent, n.className])"
    assert in_module(page, "terminal_text.js", parts, log) == [
        ["<b>", "ansi-red ansi-bold"],
        ["a", None],
        ["b", "ansi-green"],
        ["c", "ansi-blue"],
    ]
    durations = {250: "250 ms", 2_500: "2.5 s", 95_000: "1 min 35 s", 86_405_000: "1 d"}
    found = in_module(page, "format.js", "argument.map(module.formatShortDuration)", [*durations])
    assert found == [*durations.values()]


@pytest.fixture
def with_recipes(tmp_path, tmp_path_factory):
    """Use a separate cluster, because the problems of recipes appear in every job space."""
    with (
        started_cluster(tmp_path_factory.mktemp("recipes"), nodes=1) as cluster,
        serving(cluster.endpoints, tmp_path) as served,
    ):
        served.do(fill_coordination)
        yield served


def test_a_holder_is_followed_to_its_keys_and_a_key_through_its_changes(with_recipes, page):
    served = with_recipes
    page.open(f"{served.address}/locks")
    page.wait_for(".build", "41,200 of 108,000 garden furniture")
    assert texts(page, ".build dd")[:2] == ["failing", "12"]
    (error,) = texts(page, ".build pre")
    assert ("does not answer" in error, "hunter2" in error) == (True, False)
    page.type("[name=prefix]", "locks/invoice\n")
    page.wait_for(".lock:only-child li:first-child", "checkout-1")
    assert texts(page, ".lock .badge") == ["holder", "waiting", "waiting"]
    page.click(".lock li a")
    page.click("td a", "services/checkout/")
    page.click(".crumbs a", "All keys")
    page.click("td a", "config/")
    page.click("td a", "free-shipping-cents")
    page.wait_for(".versions", "4900")
    served.do(lambda jobs: jobs.client.put("config/free-shipping-cents", "<b>0</b>"))
    served.do(lambda jobs: jobs.client.delete("config/free-shipping-cents"))
    page.wait_for("#main", "This key does not exist")
    page.click(".feed [data-state=deleted] + a")
    page.wait_for(".versions", "Version 2")
    assert texts(page, ".versions pre") == ["<b>0</b>", "4900"]
    for title, text in (("Services", "10.0.4.11"), ("Leases", "in total"), ("Members", "leader")):
        page.click("nav a", title)
        page.wait_for("#main", text)
    assert page.complaints() == []


def test_a_narrow_window_has_a_menu_and_the_theme_is_kept(served, page):
    page.resize(500, 900)
    try:
        page.open(served.address)
        page.click("button", "Menu")
        page.choose("#settings label:nth-child(2) select", "dark")
        page.click("nav a", "Queues")
        page.wait_for("h1", "Queues")
        assert not page.shows("nav a")
        page.open(served.address)
        assert page.run("return getComputedStyle(document.body).colorScheme") == "dark"
    finally:
        page.resize(1280, 900)
