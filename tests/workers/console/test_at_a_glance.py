"""What the pages tell first after an incident, in a browser, with and without an application."""

import time
from typing import Any

import msgspec
import pytest

from coord.client import ops
from coord.workers import App, Cron, Job, Schedule
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.run_info import RunOutcome
from coord.workers.schedules.keys import SchedulePlaces
from coord.workers.schedules.schedule import Edit, ScheduleState, encode
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.timetable.times import iso
from tests.workers.console.served import IN_BROWSER, bury, serving

pytestmark = IN_BROWSER
HOUR_MS = 3_600_000
TOP = "return document.querySelector(arguments[0]).getBoundingClientRect().top"
TEXTS = "return [...document.querySelectorAll(arguments[0])].map((each) => each.innerText.trim())"

app = App(space="glance/", strict=True)


@app.job(name="push", queue="push")
async def push(text: str) -> None:
    pass


def past(at, name, due, outcome, missed):
    """Yield the keys of a daily push with one run, and one missed due time if that is not 0."""
    job = Job("push", {"text": f"Offer {name}"}, tags=("spring",) * (name != "lost"))
    schedule = Schedule(name, job, Cron("0 9 * * *"), "push")
    state = ScheduleState(max(due, missed), firings=1, missed=int(bool(missed)))
    yield ops.put(at.spec(name), encode(schedule))
    yield ops.put(at.history(name), encode(Edit("set", schedule)), sequence=True)
    yield ops.put(at.state(name), encode(state))
    run = Interval(due, Cause.DUE, due, due - DAY_MS)
    yield ops.put(at.fired_run(name, 1) + b"push:500000000000000010000", encode(run))
    yield ops.put(at.space.run_outcome(name, 1), msgspec.json.encode(outcome))
    if missed:
        yield ops.put(at.missed_due(name), encode(Interval(missed, Cause.DUE)))


async def fill(jobs, due):
    at, before = SchedulePlaces(jobs.places), due - DAY_MS
    steps = [
        *past(at, "lost", before, RunOutcome("done", before), missed=due),
        *past(at, "mended", due, RunOutcome("done", due + 900), missed=before),
        *past(at, "retried", due, RunOutcome("done", due + 6 * HOUR_MS), missed=0),
    ]
    is_edit = [each.key.startswith(at.histories) for each in steps]
    for first in (True, False):  # a run has the settings of an earlier revision
        await jobs.client.txn(
            success=[it for it, edit in zip(steps, is_edit, strict=True) if edit is first]
        )
    await jobs.enqueue("push", Job("push", {"text": "x"}))
    await bury(jobs, "KeyError: 'price'", "push")


@pytest.fixture(scope="module", params=["without an application", "with one"])
def shop(request, endpoints, tmp_path_factory):
    """Yield the address of a console, and the day of the incident."""
    has_app, folder = request.param == "with one", tmp_path_factory.mktemp("glance")
    given: dict[str, Any] = (
        {"space": "glance/", "options": ["-A", f"{__name__}:app"]} if has_app else {}
    )
    due = (int(time.time() * 1000) // DAY_MS - 1) * DAY_MS + 9 * HOUR_MS
    with serving(endpoints, folder, **given) as served:
        served.do(lambda jobs: fill(jobs, due))
        yield served.address, iso(due)[:10]


def test_a_day_has_totals_that_filter_it_and_the_time_of_a_late_push(shop, page):
    address, day = shop
    page.open(f"{address}/schedules?view=day&day={day}&zone=UTC")
    page.wait_for(".outcomes a", "2 done")
    assert page.run(TEXTS, ".outcomes a") == ["1 missed", "2 done"]
    assert page.run(TEXTS, "td .ended") == ["at 15:00"]
    page.click(".outcomes a", "1 missed")
    page.wait_for("caption", "1 run")
    page.wait_for(".outcomes a", "2 done")
    page.click(".outcomes [aria-current]", "1 missed")
    page.wait_for("caption", "3 runs")
    page.click(".tags a", "spring")
    page.wait_for("caption", "2 runs")
    page.wait_for(".outcomes a", "2 done")
    assert page.run(TEXTS, ".outcomes a") == ["2 done"]
    assert page.complaints() == []


def test_a_miss_is_shown_until_the_next_run_and_no_longer(shop, page):
    page.open(f"{shop[0]}/schedules")
    page.wait_for("td .tags", "spring")
    assert page.run(TEXTS, "[data-label='last run'] .badge") == ["missed", "done", "done"]
    assert not page.shows("td .bad")
    for name, shown in (("lost", "missed"), ("mended", "done")):
        page.open(f"{shop[0]}/schedules/{name}")
        page.wait_for(".summary .badge")
        assert page.run(TEXTS, ".summary .badge") == [shown]
    assert page.shows(".summary .tags", "spring")


def test_the_overview_has_problems_above_charts_and_names_a_single_error(shop, page):
    page.open(shop[0])
    page.wait_for(".needs .need")
    assert page.run(TOP, ".needs") < page.run(TOP, ".chart")
    page.open(f"{shop[0]}/errors")
    page.wait_for(".error h2", "KeyError: 'price'")


def test_the_form_for_a_new_schedule_shows_its_scheduled_times(shop, page):
    page.open(f"{shop[0]}/schedules/new?blank")
    page.wait_for("aside .due li")
    page.choose("[name=time]", "17:00")
    page.wait_for("aside .due li", "17:00")
    assert page.shows(".month")
    assert not page.shows("aside .bad")
    assert page.complaints() == []
