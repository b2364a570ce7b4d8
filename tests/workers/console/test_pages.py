"""The console's pages in a real browser."""

import os
import signal
from pathlib import Path
from typing import Any

from coord.client import ops
from coord.testing.local_cluster import started_cluster
from coord.workers.flows.plain_values import encode_value
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.formatting.schedule_text import rule_text
from coord.workers.gates.conditions import Signal
from coord.workers.gates.gate import Gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Job
from coord.workers.jobs.lifecycle.durable import Mark, marked
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Cron, Schedule
from coord.workers.schedules.store import ScheduleStore
from tests.waiting import until
from tests.workers.console.chromium import Page, chromium
from tests.workers.console.served import IN_BROWSER, Served, bury, serving

pytestmark = IN_BROWSER
SCRIPT = "<script>document.title = 'hit'</script><img src=x onerror=\"document.title='hit'\">"


def test_a_job_named_like_markup_is_shown_as_text(served: Served, page: Page) -> None:
    job_id = served.do(lambda jobs: jobs.enqueue("mail", Job(SCRIPT, {"to": SCRIPT})))
    served.do(lambda jobs: bury(jobs, SCRIPT))
    for path in ("/jobs", f"/jobs/{job_id}", "/"):
        page.open(served.address + path)
        page.wait_for("#main", "<script>document.title")
        assert page.run("return document.title").endswith("coord")
        assert page.run("return document.querySelectorAll('main script, main img').length") == 0


def test_a_dead_job_is_found_from_the_overview_and_retried(served: Served, page: Page) -> None:
    job_id = served.do(lambda jobs: jobs.enqueue("mail", Job("send")))
    page.open(served.address)
    page.wait_for("#main", "no live worker runs this queue")
    served.do(lambda jobs: bury(jobs, "ConnectionError: the provider is down"))
    page.wait_for(".need", "job failed")  # the page updates itself
    page.click(".totals a", "Dead")
    page.click("td a", "send")
    page.wait_for("h2", "Why the job failed")
    page.wait_for("pre", "the provider is down")
    page.confirm("button", "Retry")
    page.wait_for("h1", "ready")
    assert served.do(lambda jobs: jobs.find(job_id)).state is State.READY


def test_all_matching_jobs_are_retried_after_their_number_is_confirmed(
    served: Served, page: Page
) -> None:
    served.do(lambda jobs: jobs.enqueue_many(NewJob("mail", Job("send")) for _ in range(7)))
    served.do(lambda jobs: bury(jobs, "the provider is down"))
    page.open(f"{served.address}/jobs?queue=mail&state=dead")
    page.click("button", "Retry all that match")
    page.wait_for("dialog", "Retry 7 jobs?")
    page.click("dialog button", "Retry")
    page.wait_for("#message", "Retry: 7 jobs")
    assert served.do(lambda jobs: jobs.counts("mail"))[State.READY] == 7


def test_a_gate_is_approved_from_the_overview(served: Served, page: Page) -> None:
    async def make(jobs: JobStore) -> None:
        await GateStore(jobs.client, jobs.places).set(Gate("release", Signal("tested"), "ship"))

    async def holds(jobs: JobStore) -> bool:
        return (await GateStore(jobs.client, jobs.places).explain("release")).verdict.holds

    served.do(make)
    page.open(served.address)
    page.confirm(".need button", "Approve tested")
    page.wait_for("#message", "Approve tested: done")
    assert served.do(holds)


def test_no_page_causes_an_error_in_the_browser(served: Served, page: Page) -> None:
    for path in (
        "",
        "jobs",
        "schedules",
        "schedules/new",
        "queues",
        "gates",
        "pipelines",
        "workers",
        "errors",
        "functions",
        "functions/send",
        "queues/mail",
        "activity",
    ):
        page.open(f"{served.address}/{path}")
        page.wait_for("#main h1")
        page.wait_for("#live", "live")
    assert page.complaints() == []


def test_a_schedule_is_changed_and_the_change_is_undone(served: Served, page: Page) -> None:
    async def make(jobs: JobStore) -> None:
        schedule = Schedule("report", Job("report"), Cron("0 3 * * *", "Europe/Berlin"))
        await ScheduleStore(jobs.client, jobs.places).set(schedule)

    async def rule(jobs: JobStore) -> Any:
        found = await ScheduleStore(jobs.client, jobs.places).find("report")
        return rule_text(found.schedule.rule)

    served.do(make)
    page.open(f"{served.address}/schedules/report")
    page.click("summary", "cron expression")
    page.type("input[name=line]", "0 3 * *")
    page.wait_for("aside", "cron line")
    page.type("input[name=line]", "45 6 * * *")
    page.wait_for(".due li", "06:45")
    page.confirm("form button", "Save")
    page.wait_for(".changes", "06:45")
    assert served.do(rule) == "cron 45 6 * * * Europe/Berlin"
    page.confirm("button", "Undo the last edit")
    page.wait_for(".history", "3. undo")
    assert served.do(rule) == "cron 0 3 * * * Europe/Berlin"


def test_a_schedule_for_weekday_7_is_shown_as_due_on_sundays(served: Served, page: Page) -> None:
    async def make(jobs: JobStore) -> None:
        schedule = Schedule("report", Job("report"), Cron("0 8 * * 7"))
        await ScheduleStore(jobs.client, jobs.places).set(schedule)

    served.do(make)
    page.open(f"{served.address}/schedules")
    page.wait_for("td", "At 08:00 on Sunday")


def test_all_running_pipelines_can_be_reached(served: Served, page: Page) -> None:
    async def make(jobs: JobStore) -> None:
        stages = (Stage("test", (JobTemplate("test"),), gate=Signal("go")),)
        for number in range(51):
            await PipelineStore(jobs.client, jobs.places).start(Pipeline(f"p{number}", stages))

    served.do(make)
    page.open(f"{served.address}/pipelines")
    page.wait_for("td", "p49")
    page.click("a", "More running pipelines")
    page.wait_for("td", "p50")


def test_two_browsers_see_what_either_does(served: Served, page: Page, tmp_path: Path) -> None:
    served.do(lambda jobs: jobs.enqueue("mail", Job("send")))
    with chromium(tmp_path / "other") as other:
        for each in (page, other):
            each.open(f"{served.address}/queues")
            each.wait_for("#live", "live")
        page.confirm("td button", "Pause")
        other.confirm("td button", "Resume")
        page.confirm("td button", "Pause")
        other.wait_for("td button", "Resume")


def test_a_page_survives_a_killed_leader_and_reports_a_lost_cluster(
    tmp_path: Path, page: Page
) -> None:
    (tmp_path / "cluster").mkdir()
    with (
        started_cluster(tmp_path / "cluster", nodes=3) as cluster,
        serving(cluster.endpoints, tmp_path) as served,
    ):
        page.open(f"{served.address}/jobs")
        page.wait_for("#live", "live")
        killed = cluster.leader
        pid = cluster.pid(killed)
        assert pid is not None
        os.kill(pid, signal.SIGKILL)
        served.do(lambda jobs: jobs.enqueue("mail", Job("send")))
        page.wait_for("td", "send")  # two of three members continue
        other = next(name for name in ("n1", "n2", "n3") if name != killed)
        pid = cluster.pid(other)
        assert pid is not None
        os.kill(pid, signal.SIGSTOP)
        try:
            page.wait_for("#live", "The cluster is not responding")
            page.wait_for("td", "send")  # the content is kept
        finally:
            os.kill(pid, signal.SIGCONT)
        page.wait_for("#live", "live")
        served.do(lambda jobs: jobs.enqueue("mail", Job("send_again")))
        page.wait_for("td", "send_again")


def test_a_durable_function_is_signalled_from_its_journal(served: Served, page: Page) -> None:
    job = marked(Job("fulfil", due_unix_ms=2**42), Mark(1, 0, 1))
    job_id = served.do(lambda jobs: jobs.enqueue("mail", job))
    records = {
        "charge#1": Record(Kind.STEP, Status.DONE, 1, line="shop.py:7", value=encode_value(42)),
        "@wait.packed#1": Record(Kind.SIGNAL, Status.WAITING, 2),
    }
    own = served.do(_flows) + f"{job_id}/".encode()
    puts = [ops.put(own + f"record/0/{n}".encode(), encode_record(r)) for n, r in records.items()]
    served.do(lambda jobs: jobs.client.txn(success=puts))
    page.open(f"{served.address}/jobs/{job_id}")
    page.click(".lane", "charge")
    page.wait_for(".details", "shop.py:7")
    page.click("button", "Redo")
    page.wait_for("dialog", "2 records from charge#1")
    page.click("dialog button", "Go back")
    page.click(".lane", "Wait for packed")
    page.type(".signal input", "7\n")
    page.click("dialog button", "Send")
    page.wait_for(".signal", "was sent")
    until(
        lambda: served.do(lambda jobs: jobs.client.get(jobs.places.signals, prefix=True)).count > 0,
        "the signal was not stored",
    )


async def _flows(jobs: JobStore) -> bytes:
    return jobs.places.flows
