"""Values have one limit on their depth, and deeper jobs that are already stored stay listable."""

import json
from dataclasses import dataclass

import pytest

from coord.errors import Misuse
from coord.workers import App, BadArguments, Job, Kit
from coord.workers.formatting.redaction import redacted
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.fields.depth import DEPTH_MAX, is_too_deep
from coord.workers.pipelines.building.pipeline_data import pipeline_from

TOO_DEEP = "the maximum is 100 levels"
BEYOND = pytest.mark.parametrize("depth", [DEPTH_MAX + 1, 600, 5_000])


def nested(depth):
    value = 1
    for level in range(depth):
        value = [value] if level % 2 else {"a": value}
    return value


@dataclass
class Link:
    following: "Link | None"

    def __post_init__(self): ...


@pytest.fixture
def app():
    app = App()

    @app.job(name="echo")
    def echo(payload):
        return payload

    with Kit(app):
        yield app


def test_a_value_at_the_limit_arrives(app):
    @app.job
    def echo_links(link: Link) -> Link:
        return link

    link = None
    for _ in range(DEPTH_MAX):
        link = Link(link)
    assert echo_links.enqueue(link).result() == link
    assert app.job_type("echo").enqueue(nested(DEPTH_MAX)).result() == nested(DEPTH_MAX)


@BEYOND
@pytest.mark.parametrize("way", ["enqueue", "signal", "schedule", "catalog"])
def test_a_deeper_value_is_refused(app, way, depth):
    echo = app.job_type("echo")
    app.schedule("daily", "0 0 * * *", echo.call(1))
    send = {
        "enqueue": echo.enqueue,
        "signal": lambda value: echo.enqueue(1).signal("go", value),
        "schedule": lambda value: app.schedules.edit("daily", args={"payload": value}),
        "catalog": lambda value: Catalog(app).call("echo", {"payload": value}, {}),
    }[way]
    with pytest.raises(Misuse, match=TOO_DEEP):
        send(nested(depth))


@BEYOND
def test_deeper_text_is_refused(app, depth):
    with pytest.raises(BadArguments, match=TOO_DEEP):
        Catalog(app).read("echo", {"payload": "[" * depth + "]" * depth})


@BEYOND
def test_a_deeper_result_fails_its_job(app, depth):
    outcome = app.job(name="make")(lambda: nested(depth)).enqueue().wait()
    assert TOO_DEEP in outcome.cause


def test_a_value_that_contains_itself_is_too_deep():
    value = []
    value += [value, value]
    assert is_too_deep(value)


@BEYOND
def test_the_store_refuses_a_deeper_job(app, depth):
    with pytest.raises(BadArguments, match=f"argument 'payload'.*{TOO_DEEP}"):
        app.jobs.enqueue("default", Job("echo", {"payload": nested(depth)}))


def test_a_deeper_job_that_is_already_stored_runs_and_can_be_shown(app):
    # In this way, a relay enqueues a row that an older program has committed.
    (job_id,) = app.jobs.enqueue_many([NewJob("default", Job("count", {"payload": nested(600)}))])
    handle = app.handle(job_id)
    app.job(name="count")(lambda payload: len(payload))
    assert "…" in json.dumps(redacted(handle.status().job.args), ensure_ascii=False)
    assert handle.result() == 1


def test_too_many_stages_are_refused_before_they_are_read(app):
    with pytest.raises(Misuse, match="25000 stages; the maximum is 1000"):
        pipeline_from({"name": "long", "stages": ["unreadable"] * 25_000}, Catalog(app))


@pytest.mark.parametrize("size", [40_000, 2_000_000])
def test_a_schedule_with_large_arguments_names_its_own_limit(app, size):
    app.schedule("daily", "0 0 * * *", app.job_type("echo").call(1))
    with pytest.raises(Misuse, match="32768 are allowed"):
        app.schedules.edit("daily", args={"payload": "x" * size})
    with pytest.raises(Misuse, match="32768 are allowed"):
        app.schedule("large", "0 0 * * *", app.job_type("echo").call("x" * size))
