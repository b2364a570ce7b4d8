"""A resend, four holidays and deleted rows in a browser: what is sent equals each preview."""

import asyncio
import time

import pytest
from msgspec.structs import replace

from coord.workers import Cron, Pipeline, Schedule, ScheduleStore, Signal, Stage, State, listed
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.scheduler.chore import ScheduleChore
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.steward_term import new_term
from tests.violations import guaranteed
from tests.waiting import until_async
from tests.workers.console.gallery import SIZES
from tests.workers.console.pushes_app import step
from tests.workers.console.served import IN_BROWSER, bury
from tests.workers.console.test_accessible import OVERFLOWS, axe, faults  # noqa: F401
from tests.workers.console.test_day_and_sheet_pages import choose_file
from tests.workers.console.test_occurrence_pages import count_jobs

pytestmark = [*IN_BROWSER, pytest.mark.timeout(600)]
OFFSETS = (0, 2, 3, 4, 5, 6, 6, 6)  # in days: yesterday's outage, four holidays, and a working day
NAMES = "return [...document.querySelectorAll(arguments[0])].map((name) => name.textContent)"


class Campaign:
    """Weekly pushes at noon, and a nightly pipeline."""

    def __init__(self, count):
        self.outage_unix_ms = int(time.time() * 1000) // DAY_MS * DAY_MS - DAY_MS // 2
        self.offsets = {f"p{number}": OFFSETS[number % len(OFFSETS)] for number in range(count)}

    def day(self, offset):
        return local_time(self.outage_unix_ms + offset * DAY_MS, "UTC").date()

    def names(self, *offsets):
        return sorted(name for name, offset in self.offsets.items() if offset in offsets)

    def sheet(self, without=()):
        rows = (
            f"{name},push,mail,{self.day(offset):%a},12:00,UTC,Offer {name},9d,"
            f"{'' if offset else '30m'}\n"
            for name, offset in self.offsets.items()
            if name not in without
        )
        head = "Name,Job,Queue,Days,Time,Time zone,Text,Catch up window,Expires after\n"
        return (head + "".join(rows)).encode()

    async def prepare(self, jobs):
        async def have_failed():
            await bury(jobs, "HTTP Error 503")
            return await count_jobs(jobs, State.DEAD) == len(self.names(0))

        store = ScheduleStore(jobs.client, jobs.places, HandTimer(self.outage_unix_ms - 1000))
        await store.apply_plan(await store.plan_import(self.sheet(), source="pushes.csv"))
        await run_steward(jobs, HandTimer(self.outage_unix_ms), have_failed)
        pipeline = Pipeline("nightly", (Stage("report", listed(step.call("sales"))),))
        nightly = Schedule.of_pipeline("nightly", pipeline, Cron("30 23 * * *"))
        await ScheduleStore(jobs.client, jobs.places).set(nightly)

    async def finish_week(self, jobs):
        """Let the steward catch up on the week, and return the pushes that it has enqueued."""
        timer = HandTimer(self.outage_unix_ms + 6 * DAY_MS)
        store = ScheduleStore(jobs.client, jobs.places, timer)

        def find(outcome):
            week = {"day": self.day(0), "last_day": self.day(6), "limit": 1000}
            return store.day(**week, text="Offer", outcomes=[outcome])

        async def has_caught_up():
            return not (await find("planned")).count

        await run_steward(jobs, timer, has_caught_up)
        names = sorted(line.name for line in (await find("waiting")).due_times)
        assert await count_jobs(jobs, State.READY) == len(names)
        return names


async def run_steward(jobs, timer, is_done):
    term = await new_term(jobs.client, jobs.places, timer)
    steward = asyncio.create_task(ScheduleChore(timer).run(term))
    try:
        await until_async(is_done)
    finally:
        steward.cancel()
        await asyncio.wait([steward])


def test_the_form_keeps_covers_and_recompute(served, page):
    stage = Stage("report", listed(step.call("sales")), gate=Signal("go"))
    nightly = Schedule.of_pipeline("nightly", Pipeline("nightly", (stage,)), Cron("0 3 * * *"))
    nightly = replace(nightly, covers="previous day", recompute_ms=35 * DAY_MS)
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).set(nightly))
    page.open(f"{served.address}/schedules/nightly")
    page.choose("input[type=time]", "04:00")
    page.confirm("form button", "Save")
    page.wait_for(".summary", "At 04:00")
    assert page.shows(".summary", "previous day")
    assert page.shows(".summary", "runs of the last 35 d")


@pytest.mark.parametrize(
    ("size", "count"),
    [("phone", 40), *(pytest.param(size, 2000, marks=pytest.mark.campaign) for size in SIZES)],
)
def test_the_runs_that_are_sent_match_each_preview(served, page, axe, size, count, request):  # noqa: F811
    def check_page():
        assert (faults(page, axe), page.run(OVERFLOWS)) == ([], False)

    def confirm(outcome):
        page.wait_for("dialog summary")
        check_page()
        page.click("dialog summary")
        page.wait_for("dialog th bdi")
        names = sorted(page.run(NAMES, "dialog th bdi"))
        page.click("dialog button.strong")
        page.wait_for("#message", f"{len(names):,} runs {outcome}")
        return names

    campaign = Campaign(count)
    served.do(campaign.prepare)
    request.addfinalizer(lambda: page.resize(1280, 900))  # other tests share the window
    page.resize(*SIZES[size])

    page.open(served.address)
    page.wait_for(".needs", "HTTP Error 503")
    assert not page.shows("button", "Retry")
    page.click(".needs a", "Show the runs to send")
    page.wait_for("td", "HTTP Error 503")
    assert not page.shows(".bulk button", "Send now")
    page.click("a.fold", f"{count // 8} push jobs")
    page.wait_for("td.message", "Offer p0")
    page.click("[aria-label^='Select the runs at']")
    page.wait_for(".bulk button:enabled", "Send now")
    assert not page.shows(".bulk button", "Skip")
    check_page()
    page.click(".bulk button", "Send now")
    resent = confirm("queued")

    page.open(f"{served.address}/schedules?view=day&zone=UTC&day={campaign.day(2)}")
    if size == "phone":
        page.click(".filter-box summary")
    page.choose("[name=last_day]", str(campaign.day(5)))
    page.click("button", f"Select all {count // 2 + 4:,}")
    page.click(".bulk button:enabled", "Skip")
    page.wait_for("dialog .effect", f"affects {count // 2:,} push jobs and 4 pipelines")
    page.click("dialog button", "Go back")
    page.click(".bulk button:enabled", "Deselect pipelines")
    page.click(".bulk button:enabled", "Skip")
    skipped = confirm("skipped")
    page.until("document.querySelectorAll('.week [data-state=skipped]').length === 4")
    check_page()

    page.open(f"{served.address}/schedules?view=import")
    choose_file(page, campaign.sheet(without=campaign.names(6)[:3]))
    page.wait_for(".sending", "including 3 without a row")
    page.click("#absent button", "Remove all 3")
    page.wait_for(".sending", "3 will stop sending")
    removed = page.run(NAMES, "#absent td a")
    check_page()
    page.click("button", "Apply to 3 schedules")
    page.wait_for(".changes h2", "3 removed")
    page.open(f"{served.address}/activity?text={skipped[-1]}")
    page.wait_for("td", f"Skipped {count // 2:,} runs from")
    assert page.complaints() == []

    sent = served.do(campaign.finish_week)
    with guaranteed():
        assert (resent, skipped) == (campaign.names(0), campaign.names(2, 3, 4, 5))
        assert sent == sorted({*campaign.offsets} - {*skipped, *removed})
