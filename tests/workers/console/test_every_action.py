"""Every button of the console's pages, in a real browser."""

from collections.abc import Iterator
from typing import Any

import pytest

from coord.workers.gates.store import GateStore
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.job import Attempt, Job
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.limits.store import LimitStore
from coord.workers.pipelines.run import RunState
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Cron, Schedule
from coord.workers.schedules.store import ScheduleStore
from tests.dates import far_cron
from tests.waiting import until
from tests.workers.console.chromium import Page
from tests.workers.console.served import IN_BROWSER, Served, bury
from tests.workers.console.shop import running_worker, served_shop

pytestmark = IN_BROWSER


@pytest.fixture(scope="module")
def shop(endpoints: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    with served_shop(endpoints, tmp_path_factory.mktemp("shop")) as found:
        yield found


@pytest.fixture
def worker(endpoints: str) -> Iterator[None]:
    """Run a worker for the shop; each test has its own, because one of them ends it."""
    with running_worker(endpoints):
        yield


def counts(served: Served, queue: str) -> dict[State, int]:
    """Return how many jobs of a queue are in each state that has any."""
    found = served.do(lambda jobs: jobs.counts(queue))
    return {state: count for state, count in found.items() if count}


def fill(served: Served, *, dead: int = 0, ready: int = 0) -> None:
    """Put jobs into the queue "mail"."""

    async def work(jobs: JobStore) -> None:
        await jobs.enqueue_many(NewJob("mail", Job("send", {"dead": n})) for n in range(dead))
        await bury(jobs, "the provider is down")
        await jobs.enqueue_many(NewJob("mail", Job("send", {"to": n})) for n in range(ready))

    served.do(work)


def test_the_overview_retries_and_resumes(served: Served, page: Page) -> None:
    fill(served, dead=2)
    page.open(served.address)
    page.click(".need button", "Retry 2 dead")
    page.wait_for("dialog", "Retry 2 jobs?")
    page.click("dialog button", "Retry 2 dead")
    page.wait_for("#message", "Retry: 2 jobs")
    assert counts(served, "mail") == {State.READY: 2}
    served.do(lambda jobs: jobs.pause("mail", "a test"))
    page.confirm(".need button", "Resume")
    page.wait_for("#message", "Resume: done")
    assert served.do(lambda jobs: jobs.view("mail")).shut == {}


def test_jobs_are_searched_selected_cancelled_retried_and_deleted(
    served: Served, page: Page
) -> None:
    fill(served, dead=2, ready=60)
    page.open(f"{served.address}/jobs")
    page.click("button", "More →")
    page.wait_for("caption", "12 jobs shown")
    page.open(page.run("return location.href"))
    page.click("button", "← Newest")
    page.click("button", "More →")
    page.wait_for("caption", "12 jobs shown")
    page.click("button", "← Back")
    page.wait_for("caption", "50 jobs shown")
    page.click(".tabs a", "Dead")
    page.wait_for("caption", "2 jobs shown")
    page.confirm("td button", "Retry")
    page.wait_for("caption", "1 job shown")
    page.click(".bar input")
    page.click(".bar button", "Delete 1")
    page.click("dialog button", "Delete 1")
    page.wait_for("#main", "No matching jobs")
    page.click(".tabs a", "Ready")
    page.type("[name=text]", '"to":7}\n')
    page.wait_for("caption", "1 job shown")
    page.click("td button", "Cancel")
    page.click("dialog button", "Go back")
    page.click("td button", "Cancel")
    page.click("dialog button", "Cancel")
    page.wait_for("#main", "No matching jobs")
    assert counts(served, "mail") == {State.READY: 60, State.DONE: 1}
    page.open(f"{served.address}/jobs?queue=mail&state=ready")
    page.click("button", "Cancel all that match")
    page.wait_for("dialog", "Cancel 60 jobs?")
    page.click("dialog button", "Cancel")
    page.wait_for("#message", "Cancel: 60 jobs")
    page.open(f"{served.address}/jobs?queue=mail")
    page.click("button", "Delete all that match")
    page.wait_for("dialog", "Delete 61 jobs?")
    page.click("dialog button", "Delete")
    page.wait_for("#message", "Delete: 61 jobs")
    assert counts(served, "mail") == {}


def test_a_job_is_cancelled_and_deleted_on_its_page(served: Served, page: Page) -> None:
    job_id = served.do(lambda jobs: jobs.enqueue("mail", Job("send")))
    served.do(lambda jobs: jobs.pause("mail", "a test"))
    page.open(f"{served.address}/jobs/{job_id}")
    page.confirm("button", "Resume the queue")
    page.wait_for("#message", "Resume the queue: done")
    page.click("button", "Cancel")
    page.click("dialog button", "Cancel")
    page.wait_for("h1", "cancelled")
    assert not page.shows("h2", "Last error")
    page.click("button", "Delete")
    page.click("dialog button", "Delete")
    page.wait_for("h1", "Jobs")
    assert counts(served, "mail") == {}


def test_a_failing_job_names_the_waiting_work_and_its_retries_are_ended(
    served: Served, page: Page
) -> None:
    job = Job("send", due_unix_ms=2**42, attempts_max=10, limits=("@order.ann",))
    failing = job.with_attempt(Attempt(5, '  File "shop.py", line 1, in send\nDeclined: no'))
    job_id = served.do(lambda jobs: jobs.enqueue("mail", failing))
    served.do(lambda jobs: jobs.enqueue("mail", job))
    page.open(f"{served.address}/jobs/{job_id}")
    page.wait_for("main", "1 job with order key ann")
    page.wait_for("main code", "no_retry_for=[Declined]")
    page.confirm("button", "End retries")
    page.wait_for("#message", "End retries")
    assert counts(served, "mail") == {State.PARKED: 1, State.LATER: 1}


def test_a_schedule_is_created_run_paused_removed_and_restored(served: Served, page: Page) -> None:
    async def history(jobs: JobStore) -> list[str]:
        return [
            each.edit.what for each in await ScheduleStore(jobs.client, jobs.places).history("r")
        ]

    page.open(f"{served.address}/schedules")
    page.click("a", "New schedule")
    page.type("[name=name]", "r")
    page.choose("[name=type]", "every")
    page.type("[name=every]", "2")
    page.type("[name=job]", "report")
    page.confirm("form button", "Create")
    page.wait_for("#main", "Every 2 h")
    page.confirm(".head button", "Pause")
    page.confirm("button", "Resume")
    page.wait_for(".history", "3. resume")
    page.click("button", "Run now")
    page.click("dialog button", "Run now")
    page.wait_for("h1", "report")  # the job it enqueued
    assert counts(served, "default") == {State.READY: 1}
    page.open(f"{served.address}/schedules")
    page.confirm("td button", "Pause")
    page.confirm("td button", "Resume")
    page.wait_for("td button", "Pause")
    page.click("td a", "r")
    page.type("[name=every]", "3")
    page.confirm("form button", "Save")
    page.confirm("button", "Restore version 1")
    page.wait_for(".history", "7. undo")
    page.click("button", "Remove")
    page.click("dialog button", "Remove")
    page.wait_for("main", "This schedule was removed")
    page.confirm("button", "Restore")
    page.wait_for("button", "Run now")
    edits = ["set", "pause", "resume", "pause", "resume", "set", "undo", "remove", "undo"]
    assert served.do(history) == edits


def test_queues_are_paused_and_limits_set(served: Served, page: Page) -> None:
    async def limits(jobs: JobStore) -> list[str]:
        return [str(each.rule) for each in await LimitStore(jobs.client, jobs.places).list()]

    fill(served, ready=1)
    page.open(f"{served.address}/queues")
    page.confirm("td button", "Pause")
    page.confirm("td button", "Resume")
    page.wait_for("td button", "Pause")
    page.click("summary", "Set a limit")
    page.type("[name=limit]", "scarce")
    page.type("[name=concurrency]", "3")
    page.confirm("form button", "Save")
    page.wait_for("td", "3 at once")
    assert served.do(limits) == ["3 at once"]
    page.click("td button", "Remove")
    page.click("dialog button", "Remove")
    page.wait_for("#main", "There are no limits")
    assert served.do(limits) == []


def test_a_gate_is_created_edited_approved_opened_and_shut(served: Served, page: Page) -> None:
    async def found(jobs: JobStore) -> Any:
        return await GateStore(jobs.client, jobs.places).explain("release")

    page.open(f"{served.address}/gates")
    page.click("a", "New gate")
    page.type(".gate-form label input", "release")
    page.choose("[aria-label='Kind of condition']", "queue")
    page.choose("[aria-label='Number of jobs']", "5")
    page.type("[placeholder=queue]", "mail")
    page.click("button", "Add a condition")
    page.type("[placeholder=tested]", "tested")
    page.confirm("form button", "Create")
    page.wait_for(".conditions", "0 of 5")
    page.click("button", "Edit")
    page.choose("[aria-label='Number of jobs']", "2")
    page.confirm("form button", "Save")
    page.wait_for(".batch", "0 of 2")
    page.confirm("button", "Approve tested")
    page.wait_for(".conditions .holds", "tested")
    page.click("button", "Edit")
    page.choose("[aria-label='Number of jobs']", "3")
    page.click("form button", "Save")
    page.wait_for("dialog", "The approval of tested is kept")
    page.click("dialog button", "Save")
    page.wait_for(".conditions", "0 of 3")
    explained = served.do(found).verdict
    assert [(part.target, part.holds) for part in explained.parts] == [(3, False), (1, True)]
    page.click("button", "Open gate")
    page.click("dialog button", "Open gate")
    page.wait_for("h1", "open")
    page.confirm("button", "Close gate")
    page.wait_for("h1", "closed")
    assert not served.do(found).state.is_open


@pytest.mark.usefixtures("worker")
def test_a_pipeline_is_approved_cancelled_and_retried(shop: Served, page: Page) -> None:
    async def start(jobs: JobStore) -> str:
        stages = (
            Stage("first", (JobTemplate("send", {"to": "ann"}, queue="mail"),)),
            Stage("last", (JobTemplate("resize", {}, queue="nobody"),), after=("first",)),
        )
        return await PipelineStore(jobs.client, jobs.places).start(Pipeline("pressed", stages))

    async def states(jobs: JobStore) -> RunState:
        return (await PipelineStore(jobs.client, jobs.places).status(made)).state

    page.open(f"{shop.address}/pipelines")
    page.click("td a", "monthly-figures")
    page.confirm("button", "Approve figures")
    page.wait_for("h1", "done")
    made = shop.do(start)
    page.open(f"{shop.address}/pipelines/{made}")
    for press in ("Retry", "Retry from last"):
        page.wait_for("#stage-first", "1 of 1 job done")
        page.click("button", "Cancel")
        page.click("dialog button", "Cancel")
        page.wait_for("h1", "cancelled")
        page.confirm("button", press)
        page.wait_for("h1", "running")
    assert shop.do(states) is RunState.RUNNING


@pytest.mark.usefixtures("worker")
def test_the_log_of_a_running_job_is_shown_and_a_worker_is_drained(
    shop: Served, page: Page
) -> None:
    page.open(f"{shop.address}/workers")
    page.click("td a", "report")
    page.wait_for("[role=log]", "customers read")
    page.click("button", "Cancel")
    page.click("dialog button", "Cancel")
    page.wait_for("h1", "done")  # it ended without an error when asked to
    page.open(f"{shop.address}/workers")
    page.click("td button", "Stop")
    page.click("dialog button", "Go back")
    page.click("td button", "Drain")
    page.click("dialog button", "Drain")
    page.wait_for("#main", "No worker is running")


@pytest.mark.usefixtures("worker")
def test_a_schedule_starts_its_pipeline_and_a_stage_is_rerun(shop: Served, page: Page) -> None:
    async def set_schedule(jobs: JobStore) -> None:
        pipeline = Pipeline(
            "yearly", (Stage("first", (JobTemplate("send", {"to": "ann"}, queue="mail"),)),)
        )
        await ScheduleStore(jobs.client, jobs.places).set(
            Schedule.of_pipeline("piped", pipeline, Cron(far_cron()))
        )

    async def retries(jobs: JobStore) -> int:
        (fired,) = await ScheduleStore(jobs.client, jobs.places).firings("piped")
        return (await PipelineStore(jobs.client, jobs.places).wait(fired.job_id)).retries

    shop.do(set_schedule)
    page.open(f"{shop.address}/schedules/piped")
    page.wait_for("form", "This schedule starts pipeline yearly")
    page.click("button", "Save")
    page.wait_for("dialog", "Nothing would change")
    page.click("dialog button", "Go back")
    page.click("button", "Run now")
    page.click("dialog button", "Run now")
    page.wait_for("h1", "done")
    page.click("button", "Rerun first")
    page.click("dialog button", "Rerun first")
    until(lambda: shop.do(retries) == 1, "it was not run anew")
