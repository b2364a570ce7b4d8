"""Spans, metrics, events and log lines, with the real libraries; they are exported to memory."""

import functools
import json
import subprocess
import sys
import uuid
from contextlib import contextmanager
from datetime import timedelta

import pytest
import sentry_sdk
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from coord.integrations.opentelemetry import CoordInstrumentor
from coord.integrations.sentry import Sentry
from coord.workers import (
    App,
    Backoff,
    Context,
    Flow,
    Hooks,
    Job,
    Kit,
    NoRetry,
    Once,
    Retry,
    Schedule,
    Snooze,
)  # fmt: skip
from tests.waiting import until

WORKER = ("-m", "coord.cli", "worker", "start", "-A", "observed_app", "-c", "1", "--ttl", "2")
AUTOMATIC = ("-c", "from opentelemetry.instrumentation.auto_instrumentation import run; run()")
NO_EXPORT = {f"OTEL_{each}_EXPORTER": "none" for each in ("TRACES", "METRICS", "LOGS")}


class Observer:
    def __init__(self):
        self.exporter, self.reader = InMemorySpanExporter(), InMemoryMetricReader()
        self.tracers = TracerProvider(shutdown_on_exit=False)
        self.tracers.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.meters = MeterProvider([self.reader], shutdown_on_exit=False)

    def spans(self, kind):
        return [each for each in self.exporter.get_finished_spans() if each.kind.name == kind]


@pytest.fixture
def observer():
    made = Observer()
    CoordInstrumentor().instrument(tracer_provider=made.tracers, meter_provider=made.meters)
    yield made
    CoordInstrumentor().uninstrument()
    assert App().hooks == ()


def test_a_request_its_job_and_a_spawned_job_are_one_trace(observer, caplog):
    app = App()

    def decorated(function):
        return functools.wraps(function)(lambda: function())

    @app.job(queue="mail")
    @decorated
    async def second() -> None:
        observer.tracers.get_tracer("shop").start_span("query").end()

    @app.job
    def first(ctx: Context) -> None:
        ctx.spawn(second.call())

    with Kit(app) as kit:
        with observer.tracers.get_tracer("shop").start_as_current_span("request"):
            handle = first.enqueue()
        kit.run()
    spans = sorted(observer.exporter.get_finished_spans(), key=lambda span: span.start_time)
    assert [(span.name, span.kind.name) for span in spans] == [
        ("request", "INTERNAL"), ("enqueue default", "PRODUCER"), ("process default", "CONSUMER"),
        ("enqueue mail", "PRODUCER"), ("process mail", "CONSUMER"), ("query", "INTERNAL"),
    ]  # fmt: skip
    assert [span.parent.span_id for span in spans[1:]] == [
        span.context.span_id for span in spans[:-1]
    ]
    assert [link.context.span_id for link in spans[2].links] == [spans[1].context.span_id]
    assert dict(spans[2].attributes) == {
        "messaging.system": "coord", "messaging.operation.name": "process",
        "messaging.operation.type": "process", "messaging.destination.name": "default",
        "messaging.message.id": handle.id, "coord.job.name": "first", "coord.job.attempt": 1,
    }  # fmt: skip
    assert spans[1].attributes["messaging.message.id"] == handle.id
    assert "Failed to detach" not in caplog.text


def test_each_attempt_has_a_span_with_the_same_link_and_is_counted(observer):
    app, errors = App(), [Snooze(after=0.001), KeyError(), Retry()]

    @app.job(backoff=Backoff(base_ms=1))
    def shaky() -> None:
        if errors:
            raise errors.pop(0)

    with Kit(app) as kit:
        app.enqueue_many([shaky.call()])
        kit.advance(seconds=1)
    (sent,), attempts = observer.spans("PRODUCER"), observer.spans("CONSUMER")
    assert sent.attributes["messaging.batch.message_count"] == 1
    assert {span.links[0].context.span_id for span in attempts} == {sent.context.span_id}
    kinds = [span.attributes.get("error.type") for span in attempts]
    assert kinds == [None, "KeyError", "coord.workers.functions.context.Retry", None]
    assert [span.status.is_unset for span in attempts] == [True, False, False, True]
    (resource,) = observer.reader.get_metrics_data().resource_metrics
    counts = {
        metric.name: sum(
            getattr(point, "value", None) or point.count for point in metric.data.data_points
        )
        for metric in resource.scope_metrics[0].metrics
    }
    assert counts == {
        "messaging.client.sent.messages": 1, "messaging.client.operation.duration": 1,
        "messaging.client.consumed.messages": 4, "messaging.process.duration": 4,
    }  # fmt: skip


def test_an_old_job_and_one_without_headers_begin_traces_of_their_own(observer):
    app = App()
    job = app.job(name="f")(lambda: None)
    with Kit(app) as kit:
        job.options(delay=timedelta(hours=2)).enqueue()
        kit.advance(hours=2)
        app.jobs.enqueue("default", Job("f"))
        kit.run()
    assert [(span.parent, len(span.links)) for span in observer.spans("CONSUMER")] == [
        (None, 1),
        (None, 0),
    ]


@pytest.fixture
def sent():
    items = []

    class Keeping(sentry_sdk.Transport):  # type: ignore[misc]
        def capture_envelope(self, envelope):
            items.extend((item.type, item.payload.json) for item in envelope.items)

    sentry_sdk.init(
        transport=Keeping(),
        traces_sample_rate=1,
        default_integrations=False,
        auto_session_tracking=False,
    )
    yield lambda kind: [payload for its, payload in items if its == kind]
    sentry_sdk.get_client().close()
    sentry_sdk.get_global_scope().set_client(None)


def test_sentry_gets_the_fifth_failure_of_a_job_without_options(sent):
    app = App(hooks=[Sentry()])

    @app.job
    def send() -> None:
        raise ConnectionRefusedError

    with Kit(app) as kit:
        handle = send.enqueue()
        kit.advance(seconds=10)
        assert not sent("event")
        kit.advance(seconds=6)
        assert len(sent("event")) == 1
        kit.advance(hours=1)
        assert (len(sent("event")), handle.status().state.label) == (1, "later")


def test_sentry_gets_one_event_for_a_dead_job_and_none_for_what_only_steers(sent):
    app = App(hooks=[Sentry()])
    errors = {
        "snooze": [Snooze(after=0.001)],
        "retry": [Retry()],
        "no": [NoRetry()],
        "once": [OSError()],
    }
    errors["dead"] = [ValueError("first"), ValueError("last")]

    @app.job(max_attempts=2, backoff=Backoff(base_ms=1))
    def fail(ctx: Context, how: str) -> None:
        ctx.checkpoint(0)
        if errors.get(how):
            raise errors[how].pop(0)

    @app.job
    def sleep(flow: Flow) -> None:
        flow.sleep(days=1)

    with Kit(app) as kit:
        kit.stop_next("fail")
        sleeping = sleep.enqueue()
        handles = {how: fail.enqueue(how) for how in ("stopped", *errors)}
        kit.advance(seconds=1)
        sleeping.cancel()
        kit.advance(seconds=1)
    (event,) = sent("event")
    (error,) = event["exception"]["values"]
    assert (error["value"], error["mechanism"]["handled"]) == ("last", False)
    assert event["tags"] == {
        "coord.job.name": "fail", "coord.job.queue": "default",
        "coord.job.id": handles["dead"].id, "coord.job.attempt": "2",
    }  # fmt: skip
    assert "arguments" not in event["contexts"]["job"]


def test_schedules_with_long_names_do_not_share_a_monitor(sent):
    app = App(hooks=[Sentry(monitors=True)])
    call = app.job(name="f")(lambda: None).call()
    with Kit(app) as kit:
        for ending in ("daily", "weekly"):
            app.schedule("x" * 50 + ending, "0 3 * * *", call)
        kit.advance(days=1)
    assert [len(slug) for slug in {each["monitor_slug"] for each in sent("check_in")}] == [50, 50]


def test_a_monitor_gets_two_check_ins_for_each_scheduled_time(sent):
    app = App(hooks=[Sentry(monitors=["Nightly.Report"], monitor_config={"checkin_margin": 5})])
    errors = [None, OSError(), None, OSError(), OSError()]

    @app.job(max_attempts=2)
    def report() -> None:
        if error := errors.pop(0):
            raise error

    with Kit(app) as kit:
        app.schedule("Nightly.Report", "0 3 * * *", report.call(), zone="Europe/Berlin")
        app.schedule("other", timedelta(days=1), app.job(name="f")(lambda: None).call())
        kit.advance(days=3)
    found = sent("check_in")
    assert [each["status"] for each in found[1::2]] == ["ok", "ok", "error"]
    assert {each["status"] for each in found[::2]} == {"in_progress"}
    ids = [each["check_in_id"] for each in found]
    assert (ids[::2], len(set(ids))) == (ids[1::2], 3)
    assert (found[0]["monitor_slug"], found[0]["monitor_config"]) == (
        "nightly-report",
        {
            "schedule": {"type": "crontab", "value": "0 3 * * *"},
            "timezone": "Europe/Berlin",
            "checkin_margin": 5,
        },
    )


def test_the_margin_of_a_monitor_covers_the_jitter(sent):
    app = App(hooks=[Sentry(monitors=True)])
    call = app.job(name="f")(lambda: None).call()
    with Kit(app) as kit:
        app.schedule("nightly", "0 3 * * *", call, jitter="20m")
        kit.advance(days=1)
    assert sent("check_in")[0]["monitor_config"]["checkin_margin"] == 21


@pytest.mark.parametrize("how", ["result", "retry", "limit", "hook", "raise"])
def test_each_way_to_die_gives_one_event_and_a_failed_check_in(sent, how):
    class Outer(Hooks):
        @contextmanager
        def around_run(self, context):
            yield
            if how == "hook":
                raise OSError("at the commit")

    app = App(hooks=[Outer(), Sentry(monitors=True)])

    @app.job(
        max_attempts=2,
        backoff=Backoff(base_ms=600_000),
        hard_limit=30,
        total_limit=60 * (how == "limit"),
    )
    def report() -> object:
        if how in ("result", "hook"):
            return object()
        raise Retry if how == "retry" else OSError

    with Kit(app) as kit:
        app.schedule("nightly", "0 3 * * *", report)
        kit.advance(days=1)
    assert len(sent("event")) == 1
    assert [each["status"] for each in sent("check_in")] == ["in_progress", "error"]
    assert sent("check_in")[0]["monitor_config"]["max_runtime"] == (1 if how == "limit" else 11)


@pytest.mark.parametrize("is_async", [False, True])
def test_an_event_is_in_the_trace_of_its_request_and_has_no_argument(sent, is_async):
    app, secret = App(hooks=[Sentry()]), uuid.uuid4().hex

    def register(password):
        del password
        raise OSError

    async def register_async(password):
        del password
        raise OSError

    job = app.job(max_attempts=1)(register_async if is_async else register)
    with Kit(app) as kit:
        with sentry_sdk.isolation_scope():
            sentry_sdk.continue_trace({"sentry-trace": f"{'a' * 32}-{'b' * 16}-1"})
            job.enqueue(secret)
        kit.run()
    (event,) = sent("event")
    assert event["contexts"]["trace"]["trace_id"] == "a" * 32
    assert secret not in json.dumps(event)


def test_the_stack_of_a_message_has_no_argument(sent):
    sentry_sdk.get_client().options["attach_stacktrace"] = True
    app, secret = App(hooks=[Sentry()]), uuid.uuid4().hex

    @app.job
    def register(password):
        del password
        sentry_sdk.capture_message("slow")

    with Kit(app):
        register.enqueue(secret).result()
    (event,) = sent("event")
    frames = event["threads"]["values"][0]["stacktrace"]["frames"]
    assert "register" in [frame["function"] for frame in frames]
    assert secret not in json.dumps([each for each in frames if each["module"] != __name__])


def lines(path):
    *complete, _still_being_written = (path.read_text() if path.exists() else "").split("\n")
    return [json.loads(line) for line in complete]


@pytest.mark.integration
@pytest.mark.parametrize("disabled", ["", "coord"])
def test_a_worker_that_is_stopped_at_once_has_sent_all_spans(start, endpoints, tmp_path, disabled):
    names = ["child", "thread", "loop"] * (1 if disabled else 34)
    more = NO_EXPORT | {"OTEL_PYTHON_DISABLED_INSTRUMENTATIONS": disabled}
    worker = start(
        *AUTOMATIC, sys.executable, *WORKER, "--log-format", "json", "--cleanup", "30", **more
    )
    with App(endpoints, space=f"{tmp_path.name}/") as app:
        ids = [app.jobs.enqueue("default", Job(name)) for name in names]
        endings = [app.handle(each).wait(60) for each in ids]
    worker.terminate()
    assert worker.wait() == 0
    assert sorted(span["messaging.message.id"] for span in lines(tmp_path / "spans")) == (
        [] if disabled else ids
    )
    log = [
        json.loads(line) for line in (tmp_path / "log").read_text().splitlines() if line[0] == "{"
    ]
    said = [line for line in log if " by " in line["event"]]
    assert sorted(line["job_id"] for line in said) == sorted(ids * 2)
    assert all(line["event"].endswith(line["job_id"]) for line in said)
    assert len({line.get("trace_id") for line in said}) == (1 if disabled else len(ids))
    assert endings[0].log == f"INFO shop: logged by {ids[0]}\nprinted by {ids[0]}"


@pytest.mark.integration
def test_attempts_that_end_with_their_process_are_reported(start, endpoints, tmp_path):
    first = start(*WORKER)
    with App(endpoints, space=f"{tmp_path.name}/") as app:
        for job in (
            Job("die", {"how": "child"}, attempts_max=1),
            Job("hang", attempts_max=1, hard_limit_ms=50),
        ):
            app.handle(app.jobs.enqueue("default", job)).wait(60)
        until(lambda: len(lines(tmp_path / "event")) == 2, (tmp_path / "log").read_text)
        due = Once(app.timer.now_unix_ms() + 3_000)
        app.schedules.set(Schedule("s", Job("die", {"how": "worker"}, attempts_max=1), due))
        first.wait(60)
    start(*WORKER)
    until(lambda: len(lines(tmp_path / "check_in")) == 2, (tmp_path / "log").read_text)
    assert [each["message"].partition(",")[0] for each in lines(tmp_path / "event")] == [
        "job die: child process killed by SIGKILL",
        "job hang: hard limit of 50 ms exceeded",
        "job die: its worker was lost once",
    ]
    begun, ended = lines(tmp_path / "check_in")
    assert (begun["status"], ended["status"], ended["check_in_id"]) == (
        "in_progress",
        "error",
        begun["check_in_id"],
    )


def test_jobs_import_none_of_the_integrated_libraries():
    script = "import sys; from coord.workers import App, Outbox, Relay; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    others = {"django", "flask", "opentelemetry", "sentry_sdk", "sqlalchemy", "psycopg", "fsspec"}
    assert others.isdisjoint(loaded)


def shipping(app, *errors):
    left = list(errors)

    def ship() -> None:
        if left:
            raise NameError if left == [NameError] else left.pop(0)  # a mistake stays

    @app.job(max_attempts=2, backoff=Backoff(base_ms=1))
    def order(flow: Flow) -> None:
        flow.step(ship)
        flow.step(ship)

    return order


def test_each_attempt_of_a_step_has_a_span_within_that_of_its_run(observer):
    app = App()
    order = shipping(app, OSError)
    with Kit(app) as kit:
        order.enqueue()
        kit.advance(seconds=1)
    spans = observer.spans("INTERNAL")
    assert [(span.name, *span.attributes.values()) for span in spans] == [
        ("step ship", "ship#1", 1, "OSError"), ("step ship", "ship#1", 2),
        ("step ship", "ship#2", 1),
    ]  # fmt: skip
    runs = {span.context.span_id for span in observer.spans("CONSUMER")}
    assert {span.parent.span_id for span in spans} == runs


@pytest.mark.parametrize("error", [OSError, NameError])
def test_sentry_gets_one_event_for_a_step_that_fails_or_suspends(sent, error):
    app = App(hooks=[Sentry()])
    order = shipping(app, error, error)
    with Kit(app, check_flows=False) as kit:
        order.enqueue()
        kit.advance(hours=1)
    (event,) = sent("event")
    assert event["exception"]["values"][-1]["type"] == error.__name__
    assert event["tags"]["coord.step.name"] == "ship#1"


def test_sentry_gets_one_event_for_a_suspension_without_an_error(sent):
    app = App(hooks=[Sentry()])

    @app.job
    def order(flow: Flow) -> None:
        flow.wait("approval", bool)

    with Kit(app, check_flows=False) as kit:
        order.enqueue().signal("approval", "yes")
        kit.advance(hours=1)
    (event,) = sent("event")
    assert event["message"].startswith("job order is suspended: the signal 'approval'")
