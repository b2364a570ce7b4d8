"""Headers reach every job, and hooks know enough to report on it."""

import contextlib
import json
import logging
from datetime import timedelta

import pytest

from coord.errors import Misuse
from coord.workers import (
    App,
    Backoff,
    Collect,
    Context,
    Flow,
    ForEach,
    Hooks,
    JobLogFields,
    Kit,
    NoRetry,
    Pipeline,
    Retry,
    Snooze,
    Stage,
    State,
    listed,
    template,
)  # fmt: skip
from coord.workers.jobs.job import Job, decode_job, encode_job
from coord.workers.pipelines.run import encode
from coord.workers.pipelines.spec import JobTemplate

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


class Stamp(Hooks):
    def before_enqueue(self, call):
        return call.with_headers({"tenant": "ä 7", "traceparent": TRACE})


def test_headers_reach_jobs_however_they_come_into_being():
    app, seen = App(hooks=[Stamp()]), {}

    @app.job
    def note(ctx: Context, way: str, more: object = None) -> int:
        seen[way] = (ctx.headers.get("tenant"), "traceparent" in ctx.headers, ctx.tags[:1])
        if way == "listed":
            ctx.spawn(note.call("spawned"))
            ctx.spawn(note.call("fed"), "last")
        return 1

    @app.job
    def durable(flow: Flow) -> None:
        note.enqueue("child").result()

    with Kit(app) as kit:
        note.enqueue("alone")
        app.enqueue_many([note.options(tags="t").call("many")])
        durable.enqueue()
        first = Stage("first", listed(note.call("listed")), feeds=("last",))
        each = Stage("each", for_each=ForEach("first", template(note, way="each"), "more"))
        last = Stage("last", collect=Collect(("first",), template(note, way="all"), "more"))
        app.pipelines.start(Pipeline("p", (first, each, last)))
        app.schedule("s", timedelta(minutes=1), note.call("scheduled"))
        kit.advance(minutes=1)
    traced = dict.fromkeys(("alone", "child", "listed", "spawned", "fed", "each", "all"), ())
    assert seen == {
        way: ("ä 7", True, tags) for way, tags in (traced | {"many": ("t",)}).items()
    } | {
        "scheduled": ("ä 7", False, ("schedule:s",))  # not the trace of whoever has set it
    }


def test_a_spawned_job_inherits_the_headers_that_it_does_not_set():
    app, seen = App(), []

    @app.job
    def chain(ctx: Context, left: int) -> None:
        seen.append(dict(ctx.headers))
        if left:
            ctx.spawn(chain.options(headers={"b": "new"}).call(0))

    with Kit(app) as kit:
        chain.options(headers={"a": "1", "b": "2"}).enqueue(1)
        kit.run()
    assert seen == [{"a": "1", "b": "2"}, {"a": "1", "b": "new"}]


def test_stored_jobs_and_pipelines_have_nothing_that_older_releases_refuse():
    assert encode_job(Job("f")) == b'{"name":"f"}'
    later = decode_job(b'{"name":"f","of_a_later_release":1}')
    assert later is not None
    assert later.name == "f"
    call = JobTemplate.of("default", 4, Job("f", tags=("t",), headers={"a": "1"}))
    assert json.loads(encode((call,)))[0].keys() <= {"name", "tags", "backoff"}
    assert (call.job("", 0).tags, call.job("", 0).headers) == (("t",), {"a": "1"})


@pytest.mark.parametrize("headers", [{"a": 1}, {1: "a"}, [("a", "b")], {"a": "x" * 20_000}])
def test_headers_that_are_not_short_texts_are_refused(headers):
    with pytest.raises(Misuse, match="headers"):
        App().job(headers=headers)


class Awaiting(Hooks):
    def __init__(self):
        self.told = []

    @contextlib.asynccontextmanager
    async def around_run(self, context):
        try:
            yield
        except BaseException as error:
            self.told.append((context.is_failure(error), context.is_fatal(error)))
            raise

    async def after_end(self, context, error):
        self.told.append((context.attempt, context.is_last_attempt, type(error)))


@pytest.mark.parametrize("is_async", [False, True])
def test_awaitable_hooks_know_which_failure_is_the_last(is_async):
    hooks, errors = Awaiting(), [Snooze(after=0.001), Retry(), ValueError(), NoRetry(), KeyError()]
    app = App()

    def fail() -> None:
        raise errors.pop(0)

    async def fail_async() -> None:
        fail()

    declare = app.job(max_attempts=2, backoff=Backoff(base_ms=1), no_retry_for=[KeyError])
    job = declare(fail_async) if is_async else declare(fail)
    app.add_hooks(hooks)
    with Kit(app) as kit:
        for _ in range(3):
            job.enqueue()
            kit.advance(seconds=1)
        assert kit.counts()[State.DEAD] == 3
    assert hooks.told == [
        (False, False), (1, False, Snooze), (True, False), (1, False, Retry),
        (True, True), (2, True, ValueError), (True, True), (1, False, NoRetry),
        (True, True), (1, False, KeyError),
    ]  # fmt: skip


def test_a_hook_before_enqueuing_cannot_be_a_coroutine():
    class Wrong(Hooks):
        async def before_enqueue(self, call):
            return call

    with pytest.raises(Misuse, match=r"Wrong\.before_enqueue cannot be async"):
        App(hooks=[Wrong()])


def test_the_store_takes_ids_as_text():
    app = App()
    job = app.job(name="f")(lambda: 1)
    with Kit(app):
        text = "".join(job.options(delay=1).enqueue().id)
        assert app.jobs.cancel(text) is State.CANCELLED
        assert app.jobs.wait(text).state is State.CANCELLED
        with pytest.raises(Misuse, match="job id 'nonsense'"):
            app.jobs.wait("nonsense")


def test_the_lines_of_an_applications_own_logging_name_the_job(caplog):
    app, fields = App(), JobLogFields()
    caplog.handler.addFilter(fields)

    @app.job(headers={"traceparent": TRACE})
    def speak(ctx: Context) -> dict[str, object]:
        logging.getLogger("shop").warning("inside", extra={"queue": "own"})
        return dict(fields(None, "info", {"event": "e"}))

    with Kit(app):
        handle = speak.enqueue()
        event = handle.result()
    logging.getLogger("shop").warning("outside")
    caplog.handler.removeFilter(fields)
    lines = [
        (each.job_id, each.queue, each.trace_id) for each in caplog.records if each.name == "shop"
    ]
    assert lines == [(handle.id, "own", TRACE[3:35]), ("", "", "")]
    assert (event["job_id"], event["job_name"], event["event"]) == (handle.id, "speak", "e")
