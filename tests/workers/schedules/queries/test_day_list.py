"""The list of a day has what was sent and what will be; the list of schedules finds and sorts."""

import pytest

from coord.cli.jobs.schedules.schedule_day import _row
from coord.errors import Misuse
from coord.workers import App, Cron, Every, Job, Kit, Schedule
from coord.workers.timetable.times import iso, parse_time
from simulation.jobs.harness.schedule_world import in_world


@pytest.fixture
def kit():
    app = App()
    sent = []
    outages: list[object] = []

    @app.job(name="push", max_attempts=1)
    def push(text: str, audience: str = "all", api_key: str = "") -> None:
        if "broken" in text or outages:
            raise ValueError("no such audience")
        sent.append(text)

    with Kit(app, start="2027-03-01T00:00:00Z", check_failures=False) as entered:
        vars(entered).update(sent=sent, outages=outages, queued=app.jobs)
        yield entered


def add(kit, name, line="0 9 * * *", text="Hello", zone="UTC", args=None, **fields):
    job = Job("push", {"text": text, **(args or {})})
    kit.schedules.set(Schedule(name, job, Cron(line, zone), **fields))


def listed(kit, day, zone="UTC", **filters):
    found = kit.schedules.day(day, zone, **filters).due_times
    return [(iso(it.at_unix_ms, zone)[11:16], it.name, it.outcome, it.text) for it in found]


def test_each_day_has_the_text_that_was_sent_after_edits_pauses_and_a_removal(kit):
    add(kit, "a", text="9.99")
    kit.advance(days=1)
    assert listed(kit, "yesterday") == [("09:00", "a", "done", "9.99")]
    kit.schedules.edit("a", args={"text": "7.99"}, cron="0 10 * * *")
    kit.schedules.skip("a", due="2027-03-03")
    kit.advance(days=2)
    kit.schedules.pause("a")
    assert listed(kit, "tomorrow") == [("10:00", "a", "paused", "7.99")]
    kit.advance(days=1)
    kit.schedules.resume("a")
    kit.schedules.run("a")
    assert listed(kit, "today")[1] == ("10:00", "a", "planned", "7.99")
    kit.advance(hours=1)
    kit.schedules.remove("a")
    assert [listed(kit, f"2027-03-0{day}") for day in range(1, 7)] == [
        [("09:00", "a", "done", "9.99")],
        [("10:00", "a", "done", "7.99")],
        [("10:00", "a", "skipped", "7.99")],
        [("10:00", "a", "paused", "7.99")],
        [("00:00", "a", "done", "7.99")],
        [],
    ]
    assert kit.sent == ["9.99", "7.99", "7.99"]
    assert kit.schedules.day("2027-03-01").due_times[0].is_removed
    assert listed(kit, "2027-03-01", text="7.99") == []
    assert len(listed(kit, "2027-03-01", text="9.99")) == 1


def test_a_day_is_one_of_the_given_zone(kit):
    add(kit, "india", zone="Asia/Kolkata")
    add(kit, "late", "0 20 * * *")
    add(kit, "hourly", "0 * * * *")
    assert [
        each[:2] for each in listed(kit, "tomorrow", "Asia/Kolkata") if each[1] != "hourly"
    ] == [
        ("01:30", "late"),
        ("09:00", "india"),
    ]
    assert kit.schedules.day("2027-03-28", "Europe/Berlin", name="hourly").count == 23


def test_a_run_for_a_past_day_is_listed_on_both_with_the_text_that_it_had(kit):
    add(kit, "a", text="broken")
    kit.advance(hours=25)
    kit.schedules.edit("a", args={"text": "mended"})
    (failed,) = kit.schedules.day("yesterday", outcomes=["failed", "missed"]).due_times
    assert (failed.text, "no such audience" in failed.note) == ("broken", True)
    kit.schedules.run("a", due="2027-03-01")
    kit.run()
    assert listed(kit, "yesterday") == [("09:00", "a", "done", "mended")]
    assert listed(kit, "today")[0] == ("01:00", "a", "done", "mended")
    assert kit.schedules.day("yesterday", outcomes=["failed", "missed"]).due_times == ()


def test_the_list_reports_what_it_omits_and_no_longer_knows(kit):
    add(kit, "a", "0 */6 * * *", keep_runs=10)
    kit.schedules.set(
        Schedule("often", Job("push", {"text": "x"}), Every(interval_ms=60_000), paused=True)
    )
    kit.advance(days=4, hours=1)
    page = kit.schedules.day("2027-03-02")
    assert (page.frequent, page.forgotten) == (("often",), ("a",))
    assert [each.outcome for each in page.due_times] == ["unknown"] * 3 + ["done"]
    assert kit.schedules.day("2027-03-03").forgotten == ()
    assert kit.schedules.day("2027-03-02", name="often").count == 1_440


def test_pages_have_each_scheduled_time_once(kit):
    for name in "cab":
        add(kit, name, "0 9,18 * * *")
    kit.advance(hours=12)
    first = kit.schedules.day(limit=4)
    second = kit.schedules.day(limit=4, after=first.after)
    found = [(it.name, it.outcome) for it in (*first.due_times, *second.due_times)]
    assert found == [(name, outcome) for outcome in ("done", "planned") for name in "abc"]
    assert (first.count, second.after) == (6, "")


def test_a_push_that_is_retried_hours_later_says_when_it_went_out(kit):
    kit.schedules.set(Schedule("a", Job("push", {"text": "x"}, tags=("may",)), Cron("0 9 * * *")))
    kit.outages.append("provider")
    kit.advance(hours=15)
    (dead,) = kit.schedules.day().due_times
    kit.outages.clear()
    kit.queued.replay(dead.id)
    kit.run()
    (due,) = kit.schedules.day().due_times
    assert (dead.outcome, due.outcome, due.tags) == ("failed", "done", ("may",))
    assert [iso(it)[11:16] for it in (due.at_unix_ms, due.ended_unix_ms)] == ["09:00", "15:00"]
    assert _row(due, "Europe/Berlin") == ("10:00", "done", "a", "", "x", "ended 16:00")


def test_totals_count_the_whole_day_whatever_page_or_outcome_is_asked_for(kit):
    add(kit, "a", "0 9,10,18 * * *")
    add(kit, "b", text="broken")
    add(kit, "c", paused=True)
    kit.advance(hours=12)
    page = kit.schedules.day(limit=1, outcomes=["done"], totals=True)
    assert (page.count, page.totals) == (2, {"planned": 1, "paused": 1, "done": 2, "failed": 1})
    assert kit.schedules.day(text="broken", totals=True).totals == {"failed": 1}
    assert kit.schedules.day().totals is None


@pytest.mark.parametrize("days", [2, 12], ids=["one range", "a range each"])
def test_each_schedule_has_its_own_runs_although_its_name_begins_another(kit, days):
    names = ["a", "a-b", "a.b", "a0", "b"]
    for name in names:
        add(kit, name, text=name)
    kit.advance(days=days, hours=10)
    for _ in range(3):  # more than the first read of a day has
        kit.schedules.run("a-b", due="2027-03-01", again=True)
        kit.run()
    due = [("09:00", name, "done", name) for name in names]
    assert listed(kit, "today") == due + [("10:00", "a-b", "done", "a-b")] * 3
    assert listed(kit, "yesterday") == due
    assert listed(kit, "2027-03-01") == sorted(due + due[1:2] * 3)


def test_a_recreated_schedule_inherits_nothing_from_the_forgotten_one(kit):
    add(kit, "a")
    kit.advance(days=1)
    assert listed(kit, "yesterday")
    kit.schedules.forget("a")
    add(kit, "a", text="new")
    assert listed(kit, "yesterday") == []


@pytest.mark.parametrize(
    "given", [{"day": "1.3.2027"}, {"zone": "Berlin"}, {"outcomes": ["sent"]}, {"after": "x"}]
)
def test_an_invalid_request_gets_a_specific_error(kit, given):
    with pytest.raises(Misuse, match=r"1\.3\.2027|Berlin|sent|after"):
        kit.schedules.day(**given)


def test_a_search_finds_the_text_of_a_push_but_no_secret(kit):
    add(kit, "a", text="Große Auswahl", args={"audience": "vip", "api_key": "hunter2"})
    add(kit, "b")
    assert kit.schedules.names("GROSSE vip") == ("a",)
    assert kit.schedules.names("hunter") == ()
    assert listed(kit, "today", text="hunter") == []
    assert kit.schedules.day(text="vip").due_times[0].details == {"audience": "vip"}


@pytest.mark.parametrize(
    ("sort", "order"), [("name", "abc"), ("title", "cab"), ("next", "bac"), ("edited", "cba")]
)
def test_schedules_are_sorted_across_pages(kit, sort, order):
    for name, hour, title in (("a", 10, "m/1"), ("b", 9, "Z"), ("c", 8, "A")):
        add(kit, name, f"0 {hour} * * *", title=title, paused=name == "c")
        kit.advance(seconds=1)
    first = kit.schedules.search(sort=sort, limit=2)
    second = kit.schedules.search(sort=sort, limit=2, after=first.after)
    assert "".join(it.listed.schedule.name for it in first.schedules + second.schedules) == order
    assert second.after == ""


def test_a_schedule_counts_as_failed_until_it_has_run_again(kit):
    add(kit, "a", text="broken")
    add(kit, "b")
    kit.advance(days=1)
    assert kit.schedules.names(failed=True) == ("a",)
    kit.schedules.edit("a", args={"text": "mended"})
    kit.advance(days=1)
    assert kit.schedules.search(failed=True).count == 0


@in_world
async def test_a_scheduled_time_without_a_worker_is_planned_and_then_missed(world):
    await world.schedules.set(Schedule("s", Job("f"), Cron("0 12 * * *")))
    await world.advance(4 * 3_600_000)
    assert (await world.schedules.day()).due_times[0].outcome == "planned"
    await world.steward()
    (due,) = (await world.schedules.day()).due_times
    assert (due.outcome, due.note) == ("missed", "no run could be started in time")
    assert await world.schedules.names(failed=True) == ("s",)
    await world.schedules.run("s", due="2026-11-22")
    assert [it.outcome for it in (await world.schedules.day()).due_times] == ["waiting"]
    assert await world.schedules.names(failed=True) == ()


@in_world
async def test_totals_tell_waiting_runs_from_running_ones_and_a_miss_lasts_until_a_run(world):
    for name in "abc":
        await world.schedules.set(Schedule(name, Job("f"), Cron("0 12 * * *"), queue=name))
    await world.advance(4 * 3_600_000)
    await world.steward()
    for name in "ab":
        await world.schedules.run(name, due="2026-11-22")
    await world.hold("a")
    totals = (await world.schedules.day(totals=True)).totals
    assert totals == {"running": 1, "waiting": 1, "missed": 1}
    misses = [each.missed_unix_ms for each in (await world.schedules.search()).schedules]
    assert misses == [None, None, parse_time("2026-11-22T12:00")]
