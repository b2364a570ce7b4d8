"""The standard spellings do what the ones with units do."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from coord.errors import Misuse
from coord.workers import (
    App,
    Backoff,
    Context,
    ForEach,
    Kit,
    Limit,
    Pipeline,
    QueueSize,
    Retry,
    Snooze,
    Stage,
    State,
    Time,
    Unique,
    Waited,
    blocking,
    listed,
)
from coord.workers.gates.gate import parse_condition
from coord.workers.jobs.calls.options import JobOptions, options_from_data

HOUR = timedelta(hours=1)
HOUR_MS = 3_600_000


def test_a_job_is_delayed_and_retried_by_timedeltas() -> None:
    app, attempts = App(), []

    @app.job(max_attempts=2, delay=0.001)
    def fail(ctx: Context) -> None:
        attempts.append((ctx.attempt, ctx.max_attempts))
        raise Retry(after=HOUR)

    with Kit(app) as kit:
        handle = fail.options(delay=HOUR).enqueue()
        kit.advance(HOUR - timedelta(seconds=1))
        assert attempts == []
        kit.advance(HOUR)
        assert attempts == [(1, 2)]
        kit.advance(2)
        assert handle.wait(timeout=HOUR).state is State.DEAD
        assert isinstance(app.jobs, blocking.JobStore)
        assert isinstance(kit.limits, blocking.LimitStore)


def test_values_are_equal_in_either_spelling() -> None:
    assert Backoff(base=0.5, max=HOUR) == Backoff(base_ms=500, max_ms=HOUR_MS)
    assert Unique(window=HOUR) == Unique(window_ms=HOUR_MS)
    assert Limit(rate=1, period=HOUR) == Limit(rate=1, period_ms=HOUR_MS)
    assert (
        Snooze(HOUR).after_ms
        == Snooze(after=3600).after_ms
        == Snooze(after=HOUR_MS / 1000).after_ms
    )
    written = parse_condition('{"type": "waited", "queue": "q", "duration": 3600}')
    assert written == Waited("q", HOUR) == Waited("q", for_ms=HOUR_MS)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"delay": 1, "delay_ms": 1000}, "delay is given twice"),
        ({"max_attempts": 0}, "max_attempts 0"),
        ({"max_attempts": HOUR}, "max_attempts"),
        ({"delay": -HOUR}, "delay"),
        ({"delay": 1e308}, "delay"),
        ({"hard_limit": None}, "hard_limit"),
        ({"retries": 3}, "no option 'retries'.*max_attempts"),
        ({"backoff": {"bas": 1}}, "backoff.*bas"),
        ({"at": "tomorrow"}, "at: "),
    ],
)
def test_a_wrong_option_is_refused_by_name(options: dict[str, object], cause: str) -> None:
    with pytest.raises(Misuse, match=cause):
        JobOptions().changed(options_from_data(options))


def test_options_can_be_written_as_json() -> None:
    data = {"at": "2030-01-01T00:00:00Z", "backoff": {"base": 2}, "unique": {"window": 3600}}
    assert options_from_data(data) == {
        "at": datetime(2030, 1, 1, tzinfo=UTC),
        "backoff": Backoff(base_ms=2_000),
        "unique": Unique(window=HOUR),
    }


def test_running_is_stored_as_held() -> None:
    assert State("running") is State.RUNNING is State("held")
    assert msgspec.json.decode(b'"running"', type=State).value == "held"
    assert b'"held"' in msgspec.json.encode(QueueSize("q", 1, "running"))


def test_a_time_condition_takes_a_datetime() -> None:
    at = datetime(2027, 1, 1, tzinfo=UTC)
    assert Time(at) == Time(1_798_761_600_000)
    with pytest.raises(Misuse, match="time zone is missing"):
        Time(at.replace(tzinfo=None))


def test_jobs_are_listed_by_the_name_of_their_state() -> None:
    app = App()
    with Kit(app):
        handle = app.job(name="work", delay=HOUR)(lambda: None).enqueue()
        assert [each.id for each in app.jobs.every("default", "later")] == [handle.id]
        assert not app.jobs.list("default", "running").jobs


def test_a_template_asks_for_an_argument_that_has_a_default() -> None:
    push = App().job(name="push", limits=("to.{audience}",))(lambda audience="all": None)
    with pytest.raises(Misuse, match="pass the argument 'audience'; templates do not use default"):
        push.call().new_job(0)


def test_the_error_for_a_malformed_stage_shows_the_correct_form() -> None:
    app = App()
    work = app.job(name="work")(lambda: None)
    guesses: list[tuple[dict[str, Any], str]] = [
        ({"jobs": [work.call()]}, "as listed"),
        ({"jobs": work}, "as listed"),
        ({"for_each": ForEach("a", work, "x")}, "as template"),  # type: ignore[arg-type]
        ({"jobs": listed(work.call()), "after": "a"}, r"as a tuple: \('a',\)"),
    ]
    with Kit(app):
        for fields, advice in guesses:
            with pytest.raises(Misuse, match=advice):
                app.pipelines.start(Pipeline("p", (Stage("b", **fields),)))


@pytest.mark.parametrize("state", State)
def test_a_state_equals_only_what_has_its_hash(state: State) -> None:
    candidates: list[object] = [*State, state.label, state.value, state.name, None]
    for other in candidates:
        is_equal = other is state or other is state.label
        assert (state == other) is (other == state) is (state in {other}) is is_equal
