"""`retry_for` is a time, whoever chooses the waits, but it buys no series of crashes."""

from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from coord.errors import Misuse
from coord.workers import (
    App,
    Backoff,
    Context,
    Flow,
    Job,
    Kit,
    Pipeline,
    Retry,
    Snooze,
    Stage,
    State,
    listed,
    template,
)
from coord.workers.functions.catalog import Catalog
from coord.workers.functions.function import JobType
from coord.workers.jobs.calls.options import JobOptions
from coord.workers.jobs.fields.stored_fields import OLDEST_LEVEL, level_of
from coord.workers.jobs.job import decode_job, encode_job, wait_ms
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle import attempts, retry_time
from coord.workers.pipelines.building.pipeline_data import pipeline_as_data, pipeline_from
from coord.workers.pipelines.checks import check
from coord.workers.pipelines.run import decode_pipeline, encode
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.schedules.keys import SchedulePlaces


@pytest.mark.parametrize("seconds", [0.5, 15, 6 * 3600, 30 * 86400])
@pytest.mark.parametrize("backoff", [Backoff(), Backoff(base=30, factor=1, jitter=0)])
def test_the_shortest_waits_just_fill_the_time(seconds: float, backoff: Backoff) -> None:
    options = JobOptions().changed({"retry_for": seconds}).changed({"backoff": backoff})
    waits_ms = [wait_ms(backoff, n, lambda: 1.0) for n in range(1, options.attempts_max)]
    assert sum(waits_ms[:-1]) < 1000 * seconds <= sum(waits_ms)


def test_either_option_replaces_the_other_and_both_are_refused() -> None:
    patient = JobOptions(attempts_max=1).changed({"retry_for": 3600})
    assert patient.attempts_max > 5
    assert patient.changed({"max_attempts": 2}) == JobOptions(attempts_max=2)
    assert patient.changed({"retry_for": 0}) == JobOptions(backoff=Backoff())
    with pytest.raises(Misuse, match="mutually exclusive"):
        patient.changed({"retry_for": 60, "max_attempts": 2})
    with pytest.raises(Misuse, match="longer waits"):
        patient.changed({"backoff": Backoff(base=0)})


def test_a_job_survives_an_outage_of_hours() -> None:
    app = App()

    @app.job(retry_for=timedelta(hours=6))
    def charge() -> None:
        raise ConnectionError

    with Kit(app) as kit:
        handle = charge.enqueue()
        kit.advance(hours=6, seconds=-1)
        assert handle.status().state is State.LATER
        kit.advance(hours=2)
        assert handle.status().state is State.DEAD


@pytest.mark.parametrize("after_s", [10, 450])
@pytest.mark.parametrize("is_staged", [False, True])
def test_the_waits_that_a_job_chooses_fill_the_same_time(after_s: int, is_staged: bool) -> None:
    app, were_last = App(), list[bool]()

    @app.job(retry_for=900)
    def send(ctx: Context) -> None:
        were_last.append(ctx.is_last_attempt)
        raise Retry("busy", after=after_s)

    with Kit(app) as kit:
        if is_staged:
            kit.pipelines.start(Pipeline("p", (Stage("s", listed(send.call())),)))
        else:
            send.enqueue()
        kit.advance(hours=3)
        assert were_last == [False] * (900 // after_s) + [True]
        assert kit.counts()[State.DEAD] == 1


def failing(app: App, runs: list[int]) -> JobType[[str], None]:
    @app.job(retry_for=100)
    def send(to: str) -> None:
        runs.append(1)
        raise Retry("busy", after=10)

    return send


@pytest.mark.parametrize(
    "way", ["schedule", "edited schedule", "stage", "template", "nightly", "spawn"]
)
def test_the_time_that_a_schedule_or_stage_gives_is_a_time(way: str) -> None:
    app, runs = App(), list[int]()
    send = failing(app, runs).options(retry_for=300)
    calls = (template(send, to="a"),) if way == "template" else listed(send.call("a"))
    pipeline = Pipeline("p", (Stage("s", calls),))

    @app.job
    def feed(ctx: Context) -> None:
        ctx.spawn(send.call("a"), stage="s")

    if way == "spawn":
        feeding = Stage("first", listed(feed.call()), feeds=("s",))
        pipeline = Pipeline("p", (feeding, Stage("s", after=("first",))))
    with Kit(app) as kit:
        if way in ("stage", "template", "spawn"):
            kit.pipelines.start(pipeline)
        else:
            app.schedule("s", "1 0 * * *", pipeline if way == "nightly" else send.call("a"))
        if way == "edited schedule":
            app.schedules.edit("s", args={"to": "b"})
            app.schedule("s", "2 0 * * *", send.call("a"))  # which is merged with the edit
        kit.advance(minutes=20)
        stored = kit.client.get(Places().space, prefix=True).kvs
    assert len(runs) == 31
    has_time = [kv.key for kv in stored if b'"retry_for_ms":300000' in kv.value]
    assert has_time


@pytest.mark.parametrize(
    ("edit", "attempts_made"),
    [
        ({"backoff": Backoff(base=50)}, None),
        ({"max_attempts": 3}, 3),
        ({"max_attempts": 4, "backoff": Backoff(base=50)}, 4),
    ],
)
@pytest.mark.parametrize("time_s", [100, 300], ids=["declared", "own"])
@pytest.mark.parametrize("is_redeclared", [False, True])
def test_only_a_number_of_attempts_replaces_the_time_of_a_schedule(
    edit: dict[str, Any], attempts_made: int | None, time_s: int, is_redeclared: bool
) -> None:
    app, runs = App(), list[int]()
    send = failing(app, runs)
    with Kit(app) as kit:
        app.schedule("s", "1 0 * * *", send.options(retry_for=time_s).call("a"))
        app.schedules.edit("s", **edit)
        app.schedules.edit("s", args={"to": "b"})
        if is_redeclared:  # the edit holds against that
            app.schedule("s", "1 0 * * *", send.options(retry_for=time_s + 1).call("a"))
        kit.advance(minutes=20)
    assert len(runs) == (attempts_made or 1 + time_s // 10)


def test_a_schedule_keeps_its_own_time_for_a_function_with_another_backoff() -> None:
    app, runs = App(), list[int]()
    send = failing(app, runs)
    app.job(name="other", backoff=Backoff(base=50))(lambda to: send(to))
    with Kit(app) as kit:
        app.schedule("s", "1 0 * * *", send.options(retry_for=300).call("a"))
        app.schedules.edit("s", job="other")
        kit.advance(minutes=20)
    assert len(runs) == 31


def test_definitions_leave_a_declared_time_to_the_worker() -> None:
    app, runs = App(), list[int]()
    send = failing(app, runs)
    assert listed(send.call("a"))[0].retry_for_ms == template(send).retry_for_ms == 0
    with Kit(app) as kit:
        app.schedule("s", "1 0 * * *", send.call("a"))
        assert b"retry_for" not in kit.client.get(SchedulePlaces(Places()).spec("s")).kvs[0].value
        kit.advance(minutes=20)
    assert len(runs) == 11


@pytest.mark.parametrize(("corrected_s", "again"), [(300, 31), (600, 61)])
def test_a_repair_has_the_time_of_its_definition(corrected_s: int, again: int) -> None:
    app, runs = App(), list[int]()
    send = failing(app, runs)
    first, corrected = (
        Pipeline("p", (Stage("s", listed(send.options(retry_for=each).call("a"))),))
        for each in (300, corrected_s)
    )
    with Kit(app) as kit:
        started = kit.pipelines.start(first)
        kit.advance(minutes=20)
        kit.pipelines.retry(started, definition=corrected)
        kit.advance(minutes=20)
    assert len(runs) == 31 + again


def test_a_stage_in_a_file_has_a_time_and_its_stored_form_is_that_of_the_golden_file() -> None:
    data = {"name": "p", "stages": [{"name": "s", "jobs": [{"name": "f", "retry_for": "5m"}]}]}
    pipeline = pipeline_from(data, Catalog())
    golden = (Path(__file__).parents[3] / "golden/stage-retry-level-3.json").read_bytes().strip()
    assert (encode(pipeline), decode_pipeline(golden)) == (golden, pipeline)
    assert level_of(pipeline) == OLDEST_LEVEL
    assert pipeline_from(pipeline_as_data(pipeline, Catalog()), Catalog()) == pipeline
    with pytest.raises(Misuse, match="needs max_attempts=10"):
        check(Pipeline("p", (Stage("s", (JobTemplate("f", retry_for_ms=300_000),)),)))


def test_a_step_is_retried_for_the_time_of_its_function() -> None:
    app, failures = App(), list[int]()

    def send() -> None:
        if len(failures) < 29:
            failures.append(1)
            raise Retry("busy", after=2)

    @app.job(retry_for=60)
    def order(flow: Flow) -> None:
        flow.step(send)

    with Kit(app) as kit:
        handle = order.enqueue()
        kit.advance(minutes=2)
        assert handle.status().state is State.DONE


@pytest.mark.parametrize("after_s", [10, 450])
@pytest.mark.parametrize("is_staged", [False, True])
def test_the_time_of_a_step_begins_at_its_first_failure_and_ends_it(
    after_s: int, is_staged: bool
) -> None:
    app, runs = App(), list[int]()

    def send() -> None:
        runs.append(1)
        raise Snooze(after=5000) if len(runs) == 1 else Retry("busy", after=after_s)

    @app.job(retry_for=900)
    def order(flow: Flow) -> None:
        flow.step(send)

    with Kit(app) as kit:
        if is_staged:
            kit.pipelines.start(Pipeline("p", (Stage("s", listed(order.call())),)))
        else:
            order.enqueue()
        kit.advance(hours=5)
        assert (len(runs), kit.counts()[State.DEAD]) == (2 + 900 // after_s, 1)


def test_a_crash_resets_a_stale_retry_deadline_left_by_an_older_release() -> None:
    job = Job("f", attempts_max=2, retry_for_ms=3_600_000, retry_until_unix_ms=5)
    job = retry_time.after_failure(retry_time.after_crash(job, 1), 2, 1_000, 2_000)
    assert (job.attempts_max, job.retry_until_unix_ms) == (retry_time.by_backoff(job), 3_601_000)


def test_a_snooze_and_a_replay_restart_the_retry_period() -> None:
    app, runs = App(), list[int]()

    @app.job(retry_for=100)
    def send(ctx: Context) -> None:
        runs.append(ctx.attempt)
        raise Snooze(after=1000) if len(runs) == 2 else Retry("busy", after=50)

    with Kit(app) as kit:
        handle = send.enqueue()
        kit.advance(hours=1)
        assert (runs, handle.wait().state) == ([1, 2, 1, 2, 3], State.DEAD)
        app.jobs.replay(handle.id)
        kit.advance(hours=1)
        assert (runs[5:], handle.wait().state) == ([1, 2, 3], State.DEAD)


@pytest.mark.parametrize(("retry_for_ms", "starts"), [(6 * 3_600_000, 5), (0, 55)])
def test_lost_workers_end_a_job_with_a_time_soon_and_leave_others_their_attempts(
    retry_for_ms: int, starts: int
) -> None:
    job, claims = Job("f", attempts_max=55, retry_for_ms=retry_for_ms), 1
    while (claimed := attempts.claimed(job, claims)).attempt <= claimed.job.attempts_max:
        job = attempts.started(claimed.job, claims, claimed.attempt, in_company=False)
        claims += 1
    assert claims - 1 == starts


@pytest.mark.parametrize("crashes", [1, 3, 4])
def test_only_a_series_of_crashes_ends_the_time_of_a_job_with_short_waits(crashes: int) -> None:
    job = retry_time.after_failure(JobOptions(retry_for_ms=3_600_000).job_template, 50, 0, 1_000)
    for attempt in range(51, 51 + crashes):
        job = retry_time.after_crash(job, attempt)
    assert (51 + crashes >= job.attempts_max) is (crashes == 4)


def test_a_failure_between_crashes_gives_the_attempts_back() -> None:
    job = JobOptions(retry_for_ms=3_600_000).job_template
    crashed = retry_time.after_crash(retry_time.after_crash(job, 1), 2)
    assert crashed.attempts_max == 5
    assert retry_time.after_failure(crashed, 3, 0, 1_000).attempts_max == job.attempts_max


def test_the_new_fields_are_those_of_the_golden_file_and_only_the_time_needs_no_level() -> None:
    golden = (Path(__file__).parents[3] / "golden/job-level-3.json").read_bytes().strip()
    job = Job("f", retry_for_ms=9, retry_until_unix_ms=10, first_id="q:500000000000000020000")
    assert (decode_job(golden), encode_job(job)) == (job, golden)
    assert level_of(Job("f", retry_for_ms=9)) == OLDEST_LEVEL
    assert level_of(Job("f", retry_until_unix_ms=10)) == level_of(job) == OLDEST_LEVEL


@pytest.mark.parametrize("is_step", [False, True])
def test_retries_without_a_wait_do_not_spin_for_the_whole_time(is_step):
    app, times_ms = App(), []

    def deliver():
        times_ms.append(kit.now_unix_ms)
        if len(times_ms) < 50:
            raise Retry("busy", after=0)

    def durably(flow: Flow) -> None:
        flow.step(deliver)

    job = app.job(retry_for=10)(durably if is_step else deliver)
    with Kit(app) as kit:
        handle = job.enqueue()
        kit.advance(seconds=20)
        assert handle.status().state is State.DEAD
    assert [(each - times_ms[0]) // 1000 for each in times_ms] == [0] * 5 + [*range(1, 11)]
