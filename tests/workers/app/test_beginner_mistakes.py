"""What a new user is likely to write either works, or gets a message that names the cause."""

from datetime import timedelta
from typing import Any

import pytest

import coord
from coord.version import VERSION
from coord.workers import (
    App,
    Backoff,
    BadArguments,
    Context,
    Flow,
    JobFailed,
    Kit,
    Limit,
    Snooze,
    State,
    Unique,
)
from coord.workers.schedules.schedule import rule_of


@pytest.mark.parametrize(
    "build",
    [
        lambda duration: App().job(name="f", retry_for=duration)(lambda: None).default_options,
        lambda duration: Unique(window=duration),
        lambda duration: Limit(rate=1, period=duration),
        lambda duration: Snooze(duration).after_ms,
        lambda duration: coord.ops.grant(ttl=duration),
        Backoff,
    ],
)
def test_a_duration_can_be_a_string(build: Any) -> None:
    assert build("6h") == build("5h 60m") == build(timedelta(hours=6))
    for invalid in ("6", "soon", ""):
        with pytest.raises(coord.Misuse, match=r"a string with a unit"):
            build(invalid)
    with pytest.raises(coord.Misuse, match="ambiguous"):
        build("1M")


def test_exceptions_in_retry_for_lead_to_no_retry_for() -> None:
    options: Any = {"retry_for": [OSError]}
    with pytest.raises(coord.Misuse, match=r"takes a duration.*no_retry_for"):
        App().job(**options)


def test_a_context_without_annotation_is_named() -> None:
    export: Any = App().job(name="export")(lambda ctx, user: None)
    with pytest.raises(BadArguments, match="`ctx: Context`"):
        export.call(7)


def test_a_direct_call_without_the_context_says_how_to_run_the_job() -> None:
    def export(ctx: Context, user: int) -> None: ...

    job: Any = App().job(export)
    with pytest.raises(TypeError, match="coord job run export"):
        job(7)


def test_a_missing_flask_context_leads_to_init_app() -> None:
    app = App()

    @app.job(max_attempts=1)
    def export() -> None:
        raise RuntimeError("Working outside of application context.")

    with Kit(app), pytest.raises(JobFailed, match="init_app") as failure:
        export.enqueue().result("1m")
    assert str(failure.value).endswith("application context.")


@pytest.mark.parametrize("state", State)
def test_a_state_equals_its_name(state: Any) -> None:
    assert state == state.label
    assert state in {state.label, "other"}
    assert [other for other in State if state == other.label] == [state]


def test_the_package_has_a_version() -> None:
    assert coord.__version__ == VERSION


def test_intervals_and_waits_can_be_strings() -> None:
    app = App()

    @app.job
    def remind(flow: Flow) -> str:
        flow.sleep("1h")
        return flow.first(paid=flow.on_signal("paid"), late="1h").name

    with Kit(app) as kit:
        handle = remind.enqueue()
        kit.advance("119m")
        assert app.progress(handle.id)["state"] == "waiting"
        kit.advance("2m")
        assert handle.result() == "late"
    assert rule_of("6h") == rule_of(timedelta(hours=6))
