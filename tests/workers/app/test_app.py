"""Declaring jobs, enqueuing them, and handles on them."""

import asyncio
import contextlib
import sys
from datetime import UTC, datetime, timedelta
from typing import Any

import attrs
import msgspec
import pytest

from coord.errors import Misuse
from coord.protocol.requests import ClaimReply
from coord.testing.local import LocalCluster, in_loop, settle
from coord.workers import (
    Cron,
    Every,
    Gate,
    Limit,
    Once,
    Pipeline,
    Signal,
    Stage,
    Unique,
    listed,
    schedule_for,
)
from coord.workers.app.app import App
from coord.workers.app.load import load_app
from coord.workers.errors import (
    AppNotFound,
    JobFailed,
    NotKept,
    UnknownFunction,
    UnknownJob,
)
from coord.workers.functions.call import Call
from coord.workers.functions.hooks import Hooks
from coord.workers.jobs.job import Backoff, Job, JobId, JobOutcome, decode_job
from coord.workers.jobs.lifecycle.transitions import end_held
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.schedules.schedule import rule_of
from coord.workers.testing.hand_timer import START_UNIX_MS, HandTimer

NOW = START_UNIX_MS


def app_on(cluster: LocalCluster, **options: Any) -> App:
    return App(
        timer=HandTimer(), connect=lambda: contextlib.nullcontext(cluster.client()), **options
    )


async def run_next(store: JobStore, queue: str, result: object, state: State = State.DONE) -> None:
    """End the next ready job as a worker does."""
    at = store.places.queue(queue)
    async with store.client.session() as session:
        claim: ClaimReply = await store.client.claim(at.ready, at.held_by("w"), session.lease)
        (kv,) = claim.kvs
        job = decode_job(kv.value)
        assert job is not None
        found = await store.list(queue, State.RUNNING)
        encoded = msgspec.Raw(msgspec.json.encode(result))
        outcome = JobOutcome(state, job.name, kv.create_revision, 1, result=encoded, cause="broke")
        move = end_held(store.places, found.jobs[0].id, job, "w", outcome)
        assert (await store.client.txn(move.compare, move.ops)).succeeded


async def enqueued(app: App, call: Call[Any]) -> Job:
    """Enqueue and return what a worker would see."""
    found = await (await app.enqueue_async(call)).status()
    assert found.job is not None
    return found.job


def test_a_declared_function_can_still_be_called() -> None:
    app = App()

    @app.job
    def double(n: int) -> int:
        """Twice as much."""
        return 2 * n

    assert double(4) == 8
    assert (double.name, double.__doc__) == ("double", "Twice as much.")
    assert app.names == ("double",)


@in_loop
async def test_a_job_is_enqueued_with_its_options_and_read_back_through_its_handle() -> None:
    app = app_on(LocalCluster())

    @app.job(
        name="mail.send", queue="mail", max_attempts=3, backoff=Backoff(base_ms=5), tags=("a",)
    )
    def send(to: str, body: str = "") -> int:
        return len(to + body)

    handle = await send.enqueue_async("ann", body="x")
    found = await handle.status()
    assert found.state is State.READY
    assert handle.id.queue == "mail"
    assert found.job == Job(
        "mail.send",
        {"to": "ann", "body": "x"},
        ("a",),
        created_unix_ms=NOW,
        attempts_max=3,
        backoff=Backoff(base_ms=5),
        checked=True,
    )


@in_loop
async def test_a_result_is_awaited_by_watch_and_comes_as_the_function_is_annotated() -> None:
    @attrs.frozen
    class Sent:
        to: str
        at: datetime

    app = app_on(LocalCluster())
    at = datetime(2026, 1, 2, tzinfo=UTC)

    @app.job(queue="mail")
    def send(to: str) -> Sent:
        return Sent(to, at)

    handle = await send.enqueue_async("ann")
    waiting = asyncio.create_task(handle.result(timeout=60))
    await settle()
    assert not waiting.done()
    await run_next(await app.store(), "mail", {"to": "ann", "at": "2026-01-02T00:00:00Z"})
    assert await waiting == Sent("ann", at)
    assert (await handle.status()).state is State.DONE


@in_loop
async def test_a_result_that_no_longer_fits_its_annotation_comes_in_plain_form() -> None:
    app = app_on(LocalCluster())

    @app.job(queue="mail")
    def send() -> int:
        return 1

    handle = await send.enqueue_async()
    await run_next(await app.store(), "mail", ["not", "a", "number"])
    result: object = await handle.result()
    assert result == ["not", "a", "number"]


@in_loop
async def test_waiting_for_a_failed_job_raises_with_its_outcome() -> None:
    app = app_on(LocalCluster())

    @app.job(queue="mail")
    def send() -> None: ...

    handle = await send.enqueue_async()
    await run_next(await app.store(), "mail", None, State.DEAD)
    with pytest.raises(JobFailed, match="ended dead at attempt 1: broke") as caught:
        await handle.result()
    assert (caught.value.job_id, caught.value.ending.state) == (handle.id, State.DEAD)


def test_a_job_error_is_one_line_with_the_traceback_as_a_note() -> None:
    job_id = JobId("mail", "5" + "0" * 20)
    error = JobFailed(job_id, JobOutcome(State.DEAD, "send", cause="Traceback\nValueError: bad"))
    assert str(error) == f"job {job_id} ended dead: ValueError: bad"
    assert error.__notes__ == ["Traceback\nValueError: bad"]
    assert "no cause" in str(JobFailed(job_id, JobOutcome(State.EXPIRED, "send")))


@in_loop
async def test_waiting_for_a_job_without_a_stored_outcome_raises() -> None:
    app = app_on(LocalCluster())

    @app.job(queue="mail", result_ttl=0)
    def send() -> None: ...

    handle = await send.enqueue_async()
    await run_next(await app.store(), "mail", None)
    with pytest.raises(NotKept):
        await handle.result()
    (found,) = [each async for each in app.results_async([handle])]
    assert isinstance(found.error, NotKept)
    with pytest.raises(UnknownJob):  # nothing is known of a job that only its id names
        await (await app.handle_async(handle.id)).result()


@in_loop
async def test_a_wait_times_out_without_stopping_the_job() -> None:
    app = app_on(LocalCluster())

    @app.job
    def send() -> None: ...

    handle = await send.enqueue_async()
    with pytest.raises(TimeoutError, match=str(handle.id)):
        await handle.result(timeout=0.001)
    assert (await handle.status()).state is State.READY


@in_loop
async def test_a_handle_cancels_and_has_no_progress_unless_the_job_runs() -> None:
    app = app_on(LocalCluster())

    @app.job
    def send() -> None: ...

    handle = await send.enqueue_async()
    assert await handle.progress() is None
    await (await app.store()).client.put(app.places.progress + str(handle.id).encode(), "rubbish")
    assert await handle.progress() is None
    report = msgspec.json.encode({"done": 3, "total": 4})
    await (await app.store()).client.put(app.places.progress + str(handle.id).encode(), report)
    progress = await handle.progress()
    assert progress is not None
    assert (progress.done, progress.total) == (3, 4)
    assert await handle.cancel("no") is State.CANCELLED
    unknown = await app.handle_async("mail:4" + "0" * 20)
    with pytest.raises(UnknownJob):
        await unknown.status()


@in_loop
async def test_many_calls_are_enqueued_at_once_in_their_order() -> None:
    cluster = LocalCluster()
    app = app_on(cluster)

    @app.job
    def work(n: int) -> int:
        return n

    handles = await app.enqueue_many_async([work.call(n) for n in range(100)])
    assert len(cluster.applied) == 1
    assert [(await handle.status()).job.args["n"] for handle in handles[:3]] == [0, 1, 2]  # type: ignore[union-attr]


def test_a_program_schedules_a_call_in_one_go_whenever_it_starts() -> None:
    with app_on(LocalCluster()) as app:

        @app.job(queue="mail", unique=Unique())
        def send(to: str) -> None: ...

        def say(to: str = "ann") -> None:
            app.schedule("nightly", "0 3 * * *", send.call(to), zone="Europe/Berlin", jitter_ms=5)

        say()
        app.schedules.pause("nightly")
        say()
        (found,) = app.schedules.list()
        assert (found.schedule.rule, found.schedule.queue) == (
            Cron("0 3 * * *", "Europe/Berlin"), "mail",
        )  # fmt: skip
        assert (found.schedule.paused, found.schedule.jitter_ms) == (True, 5)
        assert len(app.schedules.history("nightly")) == 2
        say("bob")
        assert app.schedules.list()[0].schedule.job.args == {"to": "bob"}
        with pytest.raises(Misuse, match="unknown field `jiter`"):
            app.schedule("nightly", "0 3 * * *", send.call("ann"), jiter=5)  # type: ignore[call-arg]


@pytest.mark.parametrize(
    ("when", "rule"),
    [
        ("@daily", Cron("@daily")),
        (timedelta(minutes=90), Every(interval_ms=5_400_000)),
        (datetime(2030, 1, 1, tzinfo=UTC), Once(1_893_456_000_000)),
        (Every(interval_ms=1_000), Every(interval_ms=1_000)),
    ],
)
def test_plain_values_stand_for_rules(when: object, rule: object) -> None:
    assert rule_of(when) == rule


@pytest.mark.parametrize("when", [datetime(2030, 1, 1), 90, None])  # noqa: DTZ001
def test_an_invalid_schedule_rule_is_rejected(when: object) -> None:
    with pytest.raises(Misuse, match=r"time zone is missing|a cron line"):
        rule_of(when)


def test_schedules_pipelines_gates_and_limits_are_reached_as_jobs_are() -> None:
    with app_on(LocalCluster()) as app:

        @app.job
        def work(n: int) -> int:
            return n

        call = work.call(3)
        app.schedules.set(schedule_for("often", Every(interval_ms=1_000), call.new_job(0)))
        assert [found.schedule.name for found in app.schedules.list()] == ["often"]
        run = app.pipelines.start(Pipeline("once", (Stage("only", listed(call)),)))
        assert [found for found, _ in app.pipelines.list()] == [run]
        app.gates.set(Gate("shut", Signal("go"), queue="default"))
        app.gates.signal("shut", "go")
        assert [gate.name for gate, _ in app.gates.list()] == ["shut"]
        app.limits.set("few", Limit(concurrency=2))
        assert app.limits.show("few").rule == Limit(concurrency=2)


def test_the_blocking_api_works_without_an_event_loop() -> None:
    cluster = LocalCluster()
    with app_on(cluster) as app:

        @app.job
        def work(n: int) -> int:
            return n

        handle = work.enqueue(3)
        assert handle.status().state is State.READY
        assert app.jobs.counts("default")[State.READY] == 1
        app.wait(run_end(app))
        assert handle.result(timeout=60) == 9
        assert handle.wait().state is State.DONE
        assert app.handle(str(handle.id)).result() == 9
        (second,) = app.enqueue_many([work.call(4)])
        assert second.progress() is None
        assert second.cancel() is State.CANCELLED


def test_a_blocking_wait_on_a_running_loop_is_refused_and_names_the_awaitable_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with app_on(LocalCluster()) as app:

        @app.job
        def work(n: int) -> int:
            return n

        handle = work.enqueue(3)

        async def web_page() -> None:
            assert dict(handle.status())["state"] == "ready"  # short calls go on
            with pytest.raises(Misuse, match=r"event loop.*await handle\.result\(\)"):
                handle.result()
            with pytest.raises(Misuse, match=r"await handle\.wait\(\)"):
                handle.wait(timeout=1)
            with pytest.raises(Misuse, match="results_async"):
                list(app.results([handle]))
            for store in (app.jobs, app.pipelines, app.gates):
                with pytest.raises(Misuse, match=r"the awaitable `\w+Store\("):
                    store.wait(handle.id)
            app.wait(run_end(app))
            monkeypatch.setattr(sys, "ps1", ">>> ", raising=False)  # as in a notebook
            assert handle.result() == 9

        asyncio.run(web_page())


async def run_end(app: App) -> None:
    await run_next(await app.store(), "default", 9)


@in_loop
async def test_a_client_that_cannot_be_made_is_tried_again_the_next_time() -> None:
    cluster = LocalCluster()
    fails = [False, True]

    def connect() -> Any:
        if fails.pop():
            raise ConnectionRefusedError
        return contextlib.nullcontext(cluster.client())

    app = App(connect=connect)
    with pytest.raises(ConnectionRefusedError):
        await app.store()
    async with app:
        assert await (await app.store()).queues() == []


@in_loop
async def test_hooks_see_every_call_before_it_is_enqueued_and_may_change_or_refuse_it() -> None:
    class Stamped(Hooks):
        def before_enqueue(self, call: Call[object]) -> Call[object]:
            if call.args == {"n": 13}:
                raise ValueError("unlucky")
            return attrs.evolve(call, options=call.options.changed({"tags": ("stamped",)}))

    cluster = LocalCluster()
    app = app_on(cluster, hooks=[Stamped()])

    @app.job
    def work(n: int) -> None: ...

    assert (await enqueued(app, work.call(1))).tags == ("stamped",)
    with pytest.raises(ValueError, match="unlucky"):
        await app.enqueue_many_async([work.call(12), work.call(13)])
    assert (await (await app.store()).counts("default"))[State.READY] == 1


def test_invalid_declarations_raise_misuse() -> None:
    app = App()

    def work() -> None: ...

    async def wait() -> None: ...

    def many(*items: int) -> None: ...

    app.job(work)
    for bad in (
        lambda: app.job(work),
        lambda: app.job(name="a/b")(work),
        lambda: app.job(many),
        lambda: app.job(name="x", run_in="loop")(work),
        lambda: app.job(name="x", run_in="child")(wait),
        lambda: app.job(name="x", run_in="moon")(work),  # type: ignore[call-overload]
        lambda: app.job(name="x", queue="")(work),
    ):
        with pytest.raises(Misuse):
            bad()
    assert app.names == ("work",)


def test_an_unknown_job_is_refused_with_the_names_there_are() -> None:
    app = App()

    @app.job
    def work() -> None: ...

    assert app.job_type("work") is work
    with pytest.raises(UnknownFunction, match="no job named 'wrok'; known jobs: work"):
        app.job_type("wrok")


@pytest.mark.parametrize(
    ("path", "why"),
    [
        ("nothing:", "not of the form"),
        ("nothing", "No module named"),
        ("no.such.module:app", "No module named"),
        ("coord.workers.app.load:load_app", "'load_app' is not an App"),
        ("coord.workers.app.load:nothing", "'nothing' is not an App"),
    ],
)
def test_a_missing_application_is_reported_with_the_cause(path: str, why: str) -> None:
    with pytest.raises(AppNotFound, match=why):
        load_app(path)
