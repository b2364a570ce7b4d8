"""What people must learn from the pages, and what they must not."""

from datetime import date

import pytest

from coord.workers import App, Cron, Every, Job, Schedule, ScheduleStore, Signal
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from tests.dates import far_cron, far_day
from tests.workers.console.served import IN_BROWSER, bury, serving
from tests.workers.console.shop import running_worker
from tests.workers.console.shop_runs import APP, OFFER, QUEUE

pytestmark = IN_BROWSER
SPACE = "told/"
GATED = Pipeline(
    "etl", (Stage("publish", (JobTemplate("push", OFFER, QUEUE),), gate=Signal("go")),)
)


@pytest.fixture(scope="module")
def shop(endpoints, tmp_path_factory):
    with (
        running_worker(endpoints, SPACE, APP, QUEUE),
        serving(endpoints, tmp_path_factory.mktemp("told"), space=SPACE) as served,
    ):
        yield served


def schedules(shop, work):
    return shop.do(lambda jobs: work(ScheduleStore(jobs.client, jobs.places)))


def test_a_rule_with_seconds_is_described_correctly(shop, page):
    schedule = Schedule("flash", Job("push", OFFER), Cron("0 15 * * * *"), QUEUE)
    schedules(shop, lambda store: store.set(schedule))
    page.open(f"{shop.address}/schedules")
    page.wait_for("td", "At minute 15 of every hour")


def test_an_edit_keeps_scheduled_times_and_large_ids_and_shows_no_secret(shop, page):
    args = {"id": 1234567890123456789, "title": "old", "api_key": "s3same"}
    rule = Every(interval_ms=14 * 86_400_000, anchor_unix_ms=1_578_416_400_000)
    schedules(shop, lambda store: store.set(Schedule("s", Job("send", args), rule, paused=True)))
    page.open(f"{shop.address}/schedules/s")
    page.type("[name='args.title']", "new")
    page.confirm("form button", "Save")
    page.wait_for(".history", "old → new")
    assert "s3same" not in page.run("return document.body.innerHTML")
    saved = schedules(shop, lambda store: store.find("s")).schedule
    assert (saved.rule, saved.job.args) == (rule, args | {"title": "new"})


def test_an_edit_on_the_page_survives_a_deployment(shop, page):
    def deploy():
        with App(endpoints=shop.endpoints, space=SPACE) as app:
            app.schedule("morning", "0 9 * * *", app.job(name="greet")(lambda: None).call())

    deploy()
    page.open(f"{shop.address}/schedules/morning")
    page.choose("[name=time]", "11:30")
    page.confirm("form button", "Save")
    page.wait_for(".history", "2. edited")
    deploy()
    page.open(f"{shop.address}/schedules/morning")
    page.wait_for(".facts", "At 11:30")


def test_a_waiting_run_names_its_day_on_every_page(shop, page):
    schedules(shop, lambda store: store.set(Schedule.of_pipeline("y", GATED, Cron(far_cron()))))
    run = schedules(shop, lambda store: store.run("y", due=far_day(2020)))
    lists = (("", ".need"), ("pipelines", "main"), ("search?text=etl", "main"))
    for path, selector in (*lists, (f"pipelines/{run}", "h1")):
        page.open(f"{shop.address}/{path}")
        page.wait_for(selector, f"etl of {date.fromisoformat(far_day(2020)):%a 1 %b %Y}, 00:00 UTC")


def test_skipped_scheduled_times_are_on_the_page_of_the_schedule(shop, page):
    stage = Stage("load", GATED.stages[0].jobs, gate=Signal("never"))
    schedule = Schedule.of_pipeline("often", Pipeline("stuck", (stage,)), Every(interval_ms=1_000))
    schedules(shop, lambda store: store.set(schedule))
    page.open(f"{shop.address}/schedules/often")
    page.wait_for(".bad", "has skipped")
    schedules(shop, lambda store: store.remove("often"))


def test_a_failed_pipeline_is_continued_from_the_overview(shop, page):
    pipeline = Pipeline("broken", (Stage("load", (JobTemplate("load", {}, "imports"),)),))
    run = shop.do(lambda jobs: PipelineStore(jobs.client, jobs.places).start(pipeline))
    page.open(f"{shop.address}/jobs?queue=imports")
    page.wait_for("td", "ready")
    shop.do(lambda jobs: bury(jobs, "no customer_id", "imports"))
    page.open(shop.address)
    page.confirm(".need button", "Retry the pipeline")
    page.wait_for("#message", "done")
    page.open(f"{shop.address}/pipelines/{run}")
    page.wait_for("h1", "running")


def test_errors_that_differ_in_a_path_are_one_kind(shop, page):
    async def fail(jobs):
        for path in ("red/cat.png", "green/dog.png", "blue/my logo.png"):
            await jobs.enqueue("images", Job("resize"))
            await bury(jobs, f"FileNotFoundError: [Errno 2] No such file: {path!r}", "images")

    shop.do(fail)
    page.open(f"{shop.address}/errors?queue=images")
    page.wait_for("button", "Retry these 3")
