"""A job without retry options is retried for six hours, unless waiting cannot help."""

from datetime import date

import pytest

from coord import Misuse
from coord.workers import (
    App,
    Backoff,
    Context,
    Kit,
    PipelineBuilder,
    Retry,
    State,
    Unique,
    all_done,
)
from coord.workers.jobs.job import Job, decode_job
from coord.workers.jobs.lifecycle import retry_time

HOUR_MS = 3_600_000


class Service:
    """A job function's counterpart, which raises `error` while that is set."""

    def __init__(self, error=None, **options):
        self.app = App()
        self.error = error or ConnectionRefusedError("it is down")
        self.attempts = []

        def send(ctx: Context) -> None:
            self.attempts.append((ctx.attempt, ctx.max_attempts))
            if self.error:
                raise self.error

        self.send = self.app.job(**options)(send)


def test_a_job_outlasts_an_outage():
    service = Service()
    with Kit(service.app) as kit:
        handle = service.send.enqueue()
        kit.advance(hours=5, minutes=59)
        service.error = None
        kit.advance(minutes=1)
        assert handle.status().state is State.DONE


def test_patience_ends_after_six_hours_and_the_job_knows_its_last_attempt():
    service = Service()
    with Kit(service.app) as kit:
        handle = service.send.enqueue()
        start_unix_ms = kit.now_unix_ms
        kit.advance(days=1)
        status = handle.status()
    assert status.state is State.DEAD
    assert status.ending.ended_unix_ms - start_unix_ms == 6 * HOUR_MS
    assert len(service.attempts) == 46
    assert [number for number, last in service.attempts if number >= last] == [status.attempt]


@pytest.mark.parametrize(
    ("error", "options", "count"),
    [
        (NameError("a bug"), {}, 5),
        (ExceptionGroup("", [OSError(), TypeError()]), {}, 5),
        (None, {"max_attempts": 5}, 5),
        (None, {"max_attempts": 2}, 2),
        (None, {"backoff": Backoff(base="1ms")}, 5),
        (None, {"backoff": Backoff(max="1h")}, 5),
        (None, {"retry_for": "2s", "backoff": Backoff(jitter=0)}, 3),
        (None, {"expires_after": "5s"}, 5),
    ],
)
def test_bugs_and_stated_options_get_no_patience(error, options, count):
    service = Service(error, **options)
    with Kit(service.app) as kit:
        handle = service.send.enqueue()
        kit.advance(hours=1)
        assert handle.status().state is State.DEAD
    assert len(service.attempts) == count


def test_a_bug_after_an_outage_gets_five_attempts():
    service = Service()
    with Kit(service.app) as kit:
        handle = service.send.enqueue()
        kit.advance(minutes=1)
        during_outage = len(service.attempts)
        service.error = NameError("a bug")
        kit.advance(hours=1)
        assert handle.status().state is State.DEAD
    assert len(service.attempts) == during_outage + 5


def test_a_job_that_asks_for_immediate_retries_does_not_spin():
    service = Service(Retry(after="1ms"))
    with Kit(service.app) as kit:
        handle = service.send.enqueue()
        kit.advance(hours=7)
        assert handle.status().state is State.DEAD
    assert len(service.attempts) < 700


def test_a_job_that_was_stored_without_patience_keeps_five_attempts():
    job = decode_job(b'{"name":"send"}')
    assert retry_time.after_failure(job, 4, 0, 8_000) == Job("send")


def test_a_patient_backoff_excludes_other_limits():
    with pytest.raises(Misuse, match="patient backoff cannot be combined"):
        Service(backoff=Backoff(base=2, patient=True), max_attempts=3)


def test_a_waiting_retry_can_run_now_and_its_timeout_explains_it():
    service = Service()
    with Kit(service.app) as kit:
        handle = service.send.enqueue()
        kit.advance(hours=2)
        with pytest.raises(TimeoutError, match=r"next attempt at .*ConnectionRefusedError"):
            handle.result(timeout=0)
        service.error = None
        service.app.jobs.replay(handle.id)
        kit.run()
        assert handle.status().state is State.DONE


def test_a_partition_must_say_whether_its_jobs_replace_each_other():
    def upload(day: date) -> None: ...

    with pytest.raises(Misuse, match="needs latest_wins"):
        App().job(partition="{day}")(upload)
    with pytest.raises(Misuse, match="needs latest_wins"):
        App().job(upload).options(partition="{day}")


@pytest.mark.parametrize(("latest_wins", "is_open"), [(True, True), (False, False)])
def test_a_newer_job_makes_up_for_a_dead_one_only_if_it_replaces_its_data(latest_wins, is_open):
    app = App()
    broken_files = {"first"}
    runs = []

    @app.job(queue="uploads", partition="{day}", latest_wins=latest_wins, max_attempts=1)
    def upload(day: date, file: str) -> None:
        if file in broken_files:
            raise OSError

    @app.job
    def add_up() -> None:
        runs.append("added")

    night = PipelineBuilder("night")
    night.stage(add_up, gate=all_done("uploads", 1))()
    app.periodic("0 3 * * *", night.build(), covers="same day")
    with Kit(app, start="2026-01-01T00:00") as kit:
        first = upload.enqueue(date(2026, 1, 1), "first")
        upload.enqueue(date(2026, 1, 1), "second")
        kit.advance(hours=4)
        assert first.status().state is State.DEAD
        assert bool(runs) == is_open
        if not is_open:
            broken_files.clear()
            app.jobs.replay(first.id)
            kit.run()
        assert runs == ["added"]


def test_a_newer_debounced_call_supersedes_a_retry():
    app = App()
    written = []

    @app.job(unique=Unique(key="price", policy="debounce"))
    def sync(price: int) -> None:
        if price == 1:
            sync.enqueue(2)
            raise ConnectionResetError
        written.append(price)

    with Kit(app) as kit:
        older = sync.enqueue(1)
        kit.advance(hours=1)
        assert (older.status().state, older.status().args) == (State.DONE, {"price": 2})
    assert written == [2]


@pytest.mark.parametrize(("outage_minutes", "sent_minutes"), [(50, [54, 60]), (57, [60])])
def test_the_last_retry_of_a_run_comes_well_before_the_next_run(outage_minutes, sent_minutes):
    app = App()
    sent = []

    @app.periodic("0 * * * *")
    @app.job
    def send_status() -> None:
        if (minute := kit.now_unix_ms // 60_000 - start_minute) < outage_minutes:
            raise ConnectionError("it is down")
        sent.append(minute)

    with Kit(app, start="2026-03-02T08:59:00Z", check_failures=False) as kit:
        start_minute = kit.now_unix_ms // 60_000 + 1
        kit.advance(minutes=90)
    assert sent == sent_minutes
