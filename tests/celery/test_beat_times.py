"""Due times of periodic tasks are those of Celery, whatever their schedule."""

import random
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import kombu
import msgspec
import pytest
from celery import Celery
from celery.schedules import BaseSchedule, crontab, schedule

import coord
from coord.celery.beat_entries import BeatEntry, beat_entries, names_prefix, rule_of
from coord.celery.scheduler import Scheduler
from coord.workers import Cron, Every, Once
from coord.workers.blocking import ScheduleStore
from coord.workers.timetable.times import next_due
from tests.waiting import TIMEOUT_S, until

ZONES = ("UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Lord_Howe")
DAYS = ("sun", "mon", "tuesday", "wed", "thu", "friday", "sat")
MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "september", "oct", "nov", "dec")
FIRST_S, LAST_S = (int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) for year in (2026, 2028))
HOUR = timedelta(hours=1)


def some_field(rng: random.Random, low: int, high: int, names: tuple[str, ...] = ()) -> Any:
    def one() -> str:
        number = rng.randint(low, high)
        return rng.choice((names[number - low], str(number))) if names else str(number)

    return rng.choice(
        (
            lambda: "*",
            lambda: f"*/{rng.randint(1, high)}",
            lambda: f"{one()}-{one()}",
            lambda: f"{one()}-{one()}/{rng.randint(1, 5)}",
            lambda: f"{one()},{one()}-{one()}",
            lambda: {rng.randint(low, high) for _ in range(3)},
        )
    )()


def some_crontab(rng: random.Random, app: Celery) -> crontab:
    while True:
        try:
            return crontab(
                minute=some_field(rng, 0, 59),
                hour=some_field(rng, 0, 23),
                day_of_week=some_field(rng, 0, 6, DAYS),
                day_of_month=rng.choice(("*", "*", some_field(rng, 1, 31))),
                month_of_year=some_field(rng, 1, 12, MONTHS),
                app=app,
            )
        except ValueError:  # before 5.5, Celery refuses ranges such as "fri-mon"
            continue


def due_by_celery(when: crontab, after: datetime) -> datetime:
    """Return the next due time, as beat finds it: it looks again when the time comes near."""
    now = after.astimezone(when.tz)
    for _ in range(2):
        when.nowfun = lambda now=now: now
        due: datetime = now.astimezone(UTC) + when.remaining_estimate(after.astimezone(when.tz))
        now = max(after, due - 6 * HOUR).astimezone(when.tz)
    when.nowfun = None
    return due


def test_each_crontab_is_due_when_celery_says_so() -> None:
    rng = random.Random(25)
    compared = 0
    for number in range(1500):
        app = Celery(set_as_current=False)
        app.conf.timezone = ZONES[number % len(ZONES)]
        when = some_crontab(rng, app)
        rule = rule_of(when, app)
        if not isinstance(rule, Cron):
            continue
        after = datetime.fromtimestamp(rng.randint(FIRST_S, LAST_S), UTC)
        expected = due_by_celery(when, after)
        found = datetime.fromtimestamp(
            (next_due(rule, int(after.timestamp() * 1000)) or 0) / 1000, UTC
        )
        offsets = [
            {at.astimezone(app.timezone).utcoffset() for at in (time - HOUR, time + HOUR)}
            for time in (after, expected, found)
        ]
        if all(len(each) == 1 for each in offsets):  # not in an hour that is skipped or repeated
            compared += 1
            assert found == expected, (when, app.timezone, after)
    assert compared > 1000


@pytest.mark.parametrize(
    ("fields", "line"),
    [
        ({"minute": 0, "hour": 7, "day_of_week": "mon-sun"}, "0 7 * * *"),
        ({"minute": 0, "hour": "22-4"}, "0 0-4,22-23 * * *"),
        ({"minute": 0, "month_of_year": "11-2"}, "0 * * 1-2,11-12 *"),
        ({"minute": 0, "day_of_week": "fri-mon"}, "0 * * * 0-1,5-6"),
        ({"minute": "*/10", "hour": "8-18/2", "day_of_week": "friday"}, "*/10 8-18/2 * * FRI"),
    ],
)
def test_a_crontab_is_shown_as_it_was_written_if_cron_reads_it_the_same_way(
    fields: dict[str, Any], line: str
) -> None:
    app = Celery(set_as_current=False)
    assert rule_of(crontab(app=app, **fields), app) == Cron(line, "UTC")


# --- beat on a cluster ----------------------------------------------------------------------


@pytest.fixture
def beat(space_url: str, broker_url: str) -> Iterator[Callable[..., Any]]:
    """Starts a beat with entries and settings; returns a function that finds their schedules."""
    with Celery("beat", broker=space_url, set_as_current=False) as app:
        started = []

        def start(entries: dict[str, Any], **settings: object) -> Callable[[str], Any]:
            app.conf.update(settings)
            app.conf.beat_schedule = {
                name: {"task": name, "schedule": when} for name, when in entries.items()
            }
            for when in entries.values():
                if isinstance(when, BaseSchedule):
                    when.app = app
            started.append(Scheduler(app))
            return lambda name: schedules.find(f"{names_prefix(started[0].address)}{name}")

        with coord.connect(broker_url.removeprefix("coord://")) as client:
            schedules = ScheduleStore(client)
            yield start
            for scheduler in started:
                scheduler.close()
                for listed in schedules.list():
                    if listed.schedule.name.startswith(names_prefix(scheduler.address)):
                        schedules.forget(listed.schedule.name)


def sent(space_url: str, count: int) -> list[str]:
    """Wait for tasks; return their names."""
    found: list[str] = []
    with kombu.Connection(space_url) as connection:
        queue = kombu.Queue("celery")

        def take(message: Any) -> None:
            found.append(message.headers["task"])
            message.ack()

        with connection.Consumer([queue], on_message=take):
            while len(found) < count:
                connection.drain_events(timeout=TIMEOUT_S)
    return found


def test_an_entry_that_cannot_run_is_named_and_stops_no_other(
    beat: Callable[..., Any], space_url: str, caplog: pytest.LogCaptureFixture
) -> None:
    broken = {"too-often": schedule(0.001), "silent": Silent(60), "text": "daily", "none": None}
    beat({**broken, "good": schedule(0.5)})
    assert sent(space_url, 2) == ["good", "good"]
    assert "'too-often' cannot run" in caplog.text
    assert "'text' cannot run" in caplog.text
    assert "cannot determine when 'silent' is due" in caplog.text


class Silent(schedule):  # type: ignore[misc]
    """A schedule of an application that fails."""

    def is_due(self, last_run_at: datetime) -> Any:
        raise LookupError("no calendar")


class ThirdTime(schedule):  # type: ignore[misc]
    """A schedule of an application that is due only when it has been asked three times."""

    asked = 0

    def is_due(self, last_run_at: datetime) -> Any:
        self.asked += 1
        return self.asked == 3, 3600 if self.asked == 3 else 0.2


def test_celery_itself_is_asked_when_an_entry_of_an_own_class_is_due(
    beat: Callable[..., Any], space_url: str
) -> None:
    find = beat({"third": (when := ThirdTime(0.1))})
    assert sent(space_url, 1) == ["third"]
    in_time = (time.time() + 3000) * 1000
    until(lambda: find("third").next_unix_ms > in_time, lambda: str(find("third")))
    assert when.asked == 3


def test_an_entry_runs_although_its_first_time_has_passed_while_beat_started(
    beat: Callable[..., Any], space_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def asked_long_ago(*args: Any) -> list[BeatEntry]:
        past = Once(round(time.time() - 60) * 1000)
        return [
            BeatEntry(each.name, msgspec.structs.replace(each.schedule, rule=past))
            for each in beat_entries(*args)
        ]

    monkeypatch.setattr("coord.celery.scheduler.beat_entries", asked_long_ago)
    beat({"third": ThirdTime(0.1)})
    assert sent(space_url, 1) == ["third"]


def test_a_crontab_runs_by_a_zone_without_a_name(beat: Callable[..., Any]) -> None:
    zone = timezone(timedelta(hours=3, minutes=30))
    find = beat({"report": crontab(minute=0, hour=7)}, timezone=zone)
    due = datetime.fromtimestamp(find("report").next_unix_ms / 1000, zone)
    assert (due.hour, due.minute, due.second, due.microsecond) == (7, 0, 0, 0)


def test_a_missed_crontab_is_sent_only_within_the_deadline_of_celerys_settings(
    beat: Callable[..., Any],
) -> None:
    entries = {"night": crontab(minute=0, hour=3), "often": schedule(3600)}
    find = beat(entries, beat_cron_starting_deadline=600)
    night, often = find("night").schedule, find("often").schedule
    assert (night.catch_up_ms, night.expires_ms) == (600_000, 600_000)
    assert (often.catch_up_ms, often.expires_ms) == (86_400_000, 0)


def test_a_rule_given_by_hand_stays_when_celery_times_an_entry(
    beat: Callable[..., Any], space_url: str, broker_url: str
) -> None:
    find = beat({"third": ThirdTime(3600)})
    edited = msgspec.structs.replace(find("third").schedule, rule=Every(interval_ms=500))
    with coord.connect(broker_url.removeprefix("coord://")) as client:
        ScheduleStore(client).set(edited)
    assert sent(space_url, 2) == ["third", "third"]
    assert find("third").schedule.rule == Every(interval_ms=500)
