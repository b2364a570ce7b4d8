"""A holiday shift and the resend after an outage, each as one action in a browser."""

import asyncio
import time

import pytest

from coord.workers import Cron, Job, Schedule, ScheduleStore, State
from coord.workers.jobs.concurrently import with_each
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.run_info import local_time
from coord.workers.schedules.scheduler.chore import ScheduleChore
from coord.workers.testing.hand_timer import HandTimer
from simulation.jobs.harness.steward_term import new_term
from tests.violations import guaranteed
from tests.waiting import until_async
from tests.workers.console.served import IN_BROWSER, bury

pytestmark = IN_BROWSER


async def count_jobs(jobs, state):
    return (await jobs.counts("mail"))[state]


async def prepare(jobs, outage_unix_ms, count, failed):
    """Create weekly pushes. The first ones failed in an outage; the rest are due 3 days after."""
    timer = HandTimer(outage_unix_ms - 1000)
    store = ScheduleStore(jobs.client, jobs.places, timer)

    def create(number):
        due = local_time(outage_unix_ms + (number >= failed) * 3 * DAY_MS, "UTC")
        job = Job("push", {"text": f"Bins in street {number}"}, checked=True)
        rule = Cron(f"0 12 * * {due:%w}")
        return store.set(Schedule(f"p{number}", job, rule, queue="mail", expires_ms=1_800_000))

    async def have_failed():
        await bury(jobs, "ConnectionError: 503")
        return await count_jobs(jobs, State.DEAD) == failed

    await with_each(range(count), create)
    timer.advance(1000)
    steward = asyncio.create_task(
        ScheduleChore(timer).run(await new_term(jobs.client, jobs.places, timer))
    )
    try:
        await until_async(have_failed)
    finally:
        steward.cancel()
        await asyncio.wait([steward])


def select_all(page, count):
    page.click("button", f"Select all {count:,}")
    page.wait_for("[role=status]", f"{count:,} push jobs selected")


@pytest.mark.parametrize(
    ("count", "failed"), [(60, 5), pytest.param(2000, 300, marks=pytest.mark.campaign)]
)
def test_an_outage_and_a_holiday_are_one_action_each(served, page, count, failed):
    outage_unix_ms = int(time.time() * 1000) // DAY_MS * DAY_MS - DAY_MS // 2
    served.do(lambda jobs: prepare(jobs, outage_unix_ms, count, failed))

    def open_day(offset):
        day = local_time(outage_unix_ms + offset * DAY_MS, "UTC").date()
        page.open(f"{served.address}/schedules?view=day&zone=UTC&day={day}")

    page.open(f"{served.address}/errors")
    page.wait_for("a", "Show the runs to send")
    assert not page.shows("button", "Retry")
    (run,) = served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).runs("p0"))
    page.open(f"{served.address}/jobs/{run.id}")
    page.wait_for("button", "Delete")
    assert not page.shows("button", "Retry")
    page.click("a", "Show the runs to send")
    page.wait_for(".outcomes a", f"{failed} failed")
    open_day(0)
    page.wait_for(".obstacle")  # on a busy machine it comes late, and moves the totals down
    page.click(".outcomes a", f"{failed} failed")
    page.wait_for(".outcomes a[aria-current]")
    select_all(page, failed)
    page.click(".bulk button", "Send now")
    page.wait_for("dialog", f"Send {failed} runs")
    page.click("dialog button", "Send")
    page.wait_for("body", f"{failed} runs queued")
    open_day(0)
    select_all(page, failed)
    assert not page.shows(".bulk button", "Send now")
    with guaranteed():
        assert served.do(lambda jobs: count_jobs(jobs, State.READY)) == failed
        assert served.do(lambda jobs: count_jobs(jobs, State.DEAD)) == 0

    moved = count - failed
    open_day(3)
    select_all(page, moved)
    page.click(".bulk button", "Move…")
    page.choose("dialog [name=day]", str(local_time(outage_unix_ms + 4 * DAY_MS, "UTC").date()))
    page.wait_for("dialog", "New time:")
    page.type("dialog [name=why]", "bank holiday")
    page.click("dialog button", "Move")
    page.wait_for(".outcomes a", f"{moved:,} moved")
    page.click("a.fold")
    page.wait_for("td", "bank holiday")
    for offset in (4, 10):
        open_day(offset)
        page.wait_for(".outcomes a", f"{moved:,} planned")
    assert page.complaints() == []


def test_the_messages_of_the_week_do_not_move_the_list(served, page):
    """They arrive after the list, when somebody may already be aiming at one of its buttons."""

    async def create(jobs):
        store = ScheduleStore(jobs.client, jobs.places)
        for number in range(4):
            job = Job("push", {"text": f"Sale {number}"})
            await store.set(Schedule(f"p{number}", job, Cron("0 9 1 3 *"), queue="mail"))
        await store.pause("p3")

    def list_top(day, last_to_load):
        page.open(f"{served.address}/schedules?view=day&zone=UTC&day={day}")
        page.wait_for(".obstacle")
        page.wait_for(".week small", last_to_load)
        return page.run("return document.querySelector('.list-head').offsetTop")

    served.do(create)
    assert list_top("2098-03-01", "Sale 2") == list_top("2098-02-01", "none")


def test_enter_moves_but_does_not_send_and_a_changed_text_is_rejected(served, page):
    sale = Schedule("sale", Job("push", {"text": "Sale"}), Cron("0 9 1,2 3 *"), queue="mail")
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).set(sale))
    page.open(f"{served.address}/schedules?view=day&zone=UTC&day=2098-03-01&last_day=2098-03-09")
    select_all(page, 2)
    page.click(".bulk button:enabled", "Move…")
    page.choose("dialog [name=day]", "2098-03-04")
    page.wait_for("dialog", "from Tue 4 Mar 2098, 09:00 UTC to Wed 5 Mar 2098, 09:00 UTC")
    page.type("dialog [name=why]", "holiday")
    page.press("Enter")
    page.wait_for("td", "originally")
    page.wait_for("td button", "Restore")
    page.click("[aria-label='Select sale']")
    page.click(".bulk button:enabled", "Send now")
    page.type("dialog [name=why]", "early")
    page.press("Enter")
    assert page.shows("dialog", "Sale")
    served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).edit("sale", args={"text": "x"}))
    page.click("dialog button.strong")
    page.wait_for("dialog:not([aria-busy])", "Something has changed")
    with guaranteed():
        assert served.do(lambda jobs: count_jobs(jobs, State.READY)) == 0
