"""A declared option is applied or refused, also for a step, a retry and a schedule."""

import contextvars
import json
import sqlite3
from contextlib import closing
from pathlib import Path

import attrs
import pytest

from coord.workers import (
    App,
    BadArguments,
    Context,
    DuplicateJob,
    Encryption,
    Flow,
    JobFailed,
    Kit,
    NotReplayable,
    Outbox,
    State,
    Unique,
)
from coord.workers.flows.replay.run import Run
from coord.workers.functions.catalog import Catalog
from coord.workers.schedules.job_keys import with_key_headers
from coord.workers.schedules.job_settings import with_job

GOLDEN = Path(__file__).parents[2] / "golden" / "schedule-keys-level-8.json"


@pytest.mark.parametrize(
    ("options", "count"),
    [({"max_attempts": 1}, 1), ({"max_attempts": 7}, 7), ({"no_retry_for": [OSError]}, 1)],
)
def test_a_step_has_the_attempts_of_its_job_function(options, count):
    app = App()
    transfers = []

    @app.job(**options)
    def wire(cents: int) -> None:
        transfers.append(cents)
        raise TimeoutError("sent, but no answer")

    @app.job
    def pay(flow: Flow) -> None:
        flow.step(wire, 100)

    with Kit(app, check_flows=False) as kit:
        handle = pay.enqueue()
        kit.advance(hours=1)
        assert handle.status().state is State.DEAD
    assert len(transfers) == count


@pytest.mark.parametrize("option", ["limits", "order"])
def test_a_step_is_refused_if_it_would_drop_a_limit(option):
    app = App()

    @app.job(**{option: "bank"})
    def wire() -> str:
        return "sent"

    @app.job(max_attempts=1)
    def pay(flow: Flow, is_plain: bool) -> str:
        return flow.step(wire.function if is_plain else wire)

    with Kit(app):
        assert pay.enqueue(True).result() == "sent"
        with pytest.raises(JobFailed, match=f"cannot apply its {option}"):
            pay.enqueue(False).result()


def test_a_retried_job_takes_its_unique_key_back():
    app = App()

    @app.job(unique=Unique(), max_attempts=1)
    def send() -> None:
        raise OSError

    with Kit(app) as kit:
        first = send.enqueue()
        kit.run()
        second = send.enqueue()
        with pytest.raises(NotReplayable, match="now taken"):
            app.jobs.replay(first.id)
        second.cancel()
        app.jobs.replay(first.id)
        with pytest.raises(DuplicateJob):
            send.enqueue()


def test_a_scheduled_job_waits_for_its_unique_key_and_holds_it():
    app = App()
    events = []

    @app.job(unique=Unique(key="{shop}"))
    def sync(shop: str, by: str) -> None:
        with pytest.raises(DuplicateJob):  # an empty context is that of a caller outside the job
            contextvars.Context().run(sync.enqueue, shop, "another")
        events.append(by)

    app.periodic("0 1 * * *", sync.call("north", "schedule"))
    with Kit(app, start="2026-01-01T00:00") as kit:
        sync.options(delay="62m").enqueue("north", "hand")
        kit.advance(minutes=63)
        sync.enqueue("north", "afterwards")
        kit.run()
    assert events == ["hand", "schedule", "afterwards"]


@pytest.mark.parametrize(("count", "taken_for_s", "delay_s"), [(60, 0, 2), (20, 300, 12)])
def test_the_delays_of_scheduled_jobs_with_one_key_do_not_add_up(count, taken_for_s, delay_s):
    app = App()
    sent = []

    @app.job(unique=Unique(key="push"))
    async def push(number: int) -> None:
        sent.append(number)

    for number in range(1, count):
        app.periodic("0 1 * * *", push.call(number), name=f"push-{number}")
    with Kit(app, start="2026-01-01T00:00") as kit:
        push.options(delay=3600 + taken_for_s).enqueue(0)
        kit.advance(hours=1, seconds=taken_for_s + delay_s)
    assert sorted(sent) == list(range(count))


@pytest.mark.parametrize("policy", ["keep", "reject", "replace"])
@pytest.mark.parametrize("way", ["one", "many", "outbox"])
def test_a_scheduled_job_passes_its_key_to_a_job_that_it_enqueues(policy, way, tmp_path):
    app = App()
    outbox = Outbox(app)
    callers = []

    @app.job(unique=Unique(key="sync", policy=policy))
    def sync(by: str) -> None:
        callers.append(by)
        if by != "schedule":
            return
        follow_up = sync.options(delay="1m").call("itself")
        if way == "one":
            app.enqueue(follow_up)
        elif way == "many":
            app.enqueue_many([follow_up])
        else:
            with closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as connection:
                pending = outbox.add(connection, follow_up)
            pending.enqueue(read_row=False)

    with closing(sqlite3.connect(tmp_path / "db")) as connection:
        for statement in outbox.table.create("sqlite"):
            connection.execute(statement)
    app.periodic("0 1 * * *", sync.call("schedule"))
    with Kit(app, start="2026-01-01T00:00") as kit:
        kit.advance(hours=2)
    assert callers == ["schedule", "itself"]


def test_the_header_of_a_scheduled_caller_is_written_as_in_the_golden_file():
    app = App()
    load = app.job(name="load", unique=Unique(), delay="1d")(lambda: None)
    app.periodic("0 1 * * *", app.job(name="nightly")(lambda: load.enqueue().id), name="nightly")
    with Kit(app, start="2026-01-01T00:00") as kit:
        kit.advance(hours=2)
        (run,) = kit.schedules.runs("nightly")
        golden = GOLDEN.with_name("scheduled-caller-level-8.json").read_text()
        assert load.find().status().job.headers == json.loads(golden.replace("ITEM", run.id.item))


def test_a_scheduled_durable_function_can_wait_for_a_child_with_its_key():
    app = App()
    unique = Unique(key="shop", scope="queue", policy="keep")

    @app.job(unique=unique)
    def load() -> int:
        return 7

    @app.periodic("0 1 * * *")
    @app.job(unique=unique)
    def nightly(flow: Flow) -> int:
        return load.enqueue().result()

    with Kit(app, start="2026-01-01T00:00") as kit:
        kit.advance(hours=2)
        (listed,) = kit.schedules.list()
        (run,) = kit.schedules.runs(listed.schedule.name)
        assert app.handle(run.id).result(timeout=1) == 7


def test_a_schedule_can_remove_the_unique_key_and_restore_it():
    app = App()
    events = []

    @app.job(unique=Unique(key="sync"))
    def sync(by: str) -> None:
        events.append(by)

    with Kit(app, start="2026-01-01T00:00") as kit:
        app.schedule("sync", "0 * * * *", sync.call("with key"))
        app.schedule("sync", "0 * * * *", sync.options(unique=None).call("without key"))
        kit.schedules.edit("sync", priority=1)
        sync.options(delay="150m").enqueue("hand")
        kit.advance(minutes=61)
        app.schedule("sync", "0 * * * *", sync.call("with key"))
        kit.advance(minutes=90)
    assert events == ["without key", "hand", "with key"]


def test_a_declared_schedule_can_remove_the_unique_key():
    app = App()
    runs = []
    sync = app.job(name="sync", unique=Unique())(lambda: runs.append(1))
    app.periodic("0 1 * * *", sync.options(unique=None))
    with Kit(app, start="2026-01-01T00:00") as kit:
        sync.options(delay="5h").enqueue()
        kit.advance(minutes=61)
    assert runs == [1]


@pytest.mark.parametrize("result_ttl", [0, "1d"])
def test_a_scheduled_job_waits_for_another_job_but_not_for_its_window(result_ttl):
    app = App()
    events = []

    @app.job(unique=Unique(key="sync", window="1d"), result_ttl=result_ttl)
    def sync(by: str) -> None:
        events.append(by)

    app.periodic("0 * * * *", sync.call("schedule"))
    with Kit(app, start="2026-01-01T00:00") as kit:
        sync.options(delay="62m").enqueue("hand")
        kit.advance(minutes=121)
        with pytest.raises(DuplicateJob):
            sync.enqueue("within the window")
    assert events == ["hand", "schedule", "schedule"]


def declare_sync(kind):
    """Return an application, its job with a key that no worker can compute, and the job's runs."""
    app = App(codecs=[Encryption({1: bytes(32)})] if kind == "encrypted" else [])
    shops = []
    unique = Unique(key=lambda shop: shop.lower()) if kind == "function" else Unique()

    @app.job(name="sync", unique=Unique(key="other") if kind == "replaced" else unique)
    def sync(shop: str) -> None:
        shops.append(shop)

    return app, sync.options(unique=unique), shops


@pytest.mark.parametrize("kind", ["function", "encrypted", "replaced"])
def test_a_scheduled_job_waits_for_a_key_that_only_the_application_computes(kind):
    app, sync, shops = declare_sync(kind)
    app.periodic("0 1 * * *", sync.call("north"))
    with Kit(app, start="2026-01-01T00:00") as kit:
        sync.options(delay="62m").enqueue("north")
        kit.advance(minutes=61)
        assert shops == []
        kit.advance(minutes=2)
    assert shops == ["north", "north"]


@pytest.mark.parametrize("kind", ["function", "encrypted"])
def test_a_recorded_key_follows_an_edit_of_the_arguments_or_the_edit_is_refused(kind):
    app, sync, shops = declare_sync(kind)
    with Kit(app, start="2026-01-01T00:00") as kit:
        app.schedule("sync", "0 1 * * *", sync.call("north"))
        schedule = kit.schedules.get("sync").schedule
        with pytest.raises(BadArguments, match="-A"):
            with_job(schedule, {"args": {"shop": "south"}}, Catalog())
        app.schedules.edit("sync", args={"shop": "south"})
        sync.options(delay="5h").enqueue("north")
        sync.options(delay="62m").enqueue("south")
        kit.advance(minutes=61)
        assert shops == []
        kit.advance(minutes=2)
    assert shops == ["south", "south"]


def test_a_scheduled_job_does_not_overlap_a_job_with_its_debounce_key():
    app = App()
    events = []

    def note(event: str) -> None:
        events.append(event)

    @app.job(unique=Unique(key="{album}", policy="debounce"))
    def reindex(flow: Flow, album: str, by: str) -> None:
        flow.step(note, f"{by} begins")
        flow.sleep(minutes=10)
        flow.step(note, f"{by} ends")

    app.periodic("0 1 * * *", reindex.call("jazz", "schedule"))
    with Kit(app, start="2026-01-01T00:55", check_flows=False) as kit:
        reindex.enqueue("jazz", "hand")
        kit.advance(minutes=15)
        reindex.enqueue("jazz", "later")
        kit.advance(hours=1)
    callers = ("hand", "schedule", "later")
    assert events == [f"{by} {what}" for by in callers for what in ("begins", "ends")]


def test_the_key_headers_of_schedules_are_written_as_in_the_golden_file():
    jobs = {kind: declare_sync(kind)[1] for kind in ("function", "encrypted", "replaced")}
    jobs["removed"] = jobs["function"].options(unique=None)
    jobs["debounce"] = jobs["function"].options(unique=Unique(policy="debounce"))
    headers = {kind: with_key_headers({}, job.call("north")) for kind, job in jobs.items()}
    assert headers == json.loads(GOLDEN.read_text())


def test_a_function_that_an_earlier_release_started_ignores_the_options_of_its_steps(monkeypatch):
    app = App()
    attempts = []

    @app.job(order="bank", max_attempts=1)
    def wire() -> str:
        attempts.append(1)
        if len(attempts) == 1:
            raise ConnectionError
        return "sent"

    @app.job
    def pay(flow: Flow) -> str:
        flow.sleep(hours=1)
        return flow.step(wire)

    with Kit(app) as kit:
        with monkeypatch.context() as earlier:  # which stored no such mark
            earlier.setattr(Run, "mark_first_run", lambda run: None)
            started = pay.enqueue()
            kit.run()
        kit.advance(hours=2)
        assert started.result() == "sent"


@pytest.mark.parametrize("policy", ["keep", "reject", "replace"])
def test_a_scheduled_job_can_spawn_a_job_with_its_own_key(policy):
    app = App()
    pages = []

    @app.periodic("0 1 * * *")
    @app.job(unique=Unique(key="sync", policy=policy))
    def sync(ctx: Context, page: int = 0) -> None:
        pages.append(page)
        if page < 2:
            ctx.spawn(sync.call(page + 1))

    with Kit(app, start="2026-01-01T00:00") as kit:
        kit.advance(hours=2)
    assert pages == [0, 1, 2]


def declare_export(policy="reject"):
    app = App()

    @app.job(unique=Unique(policy=policy), delay="1h")
    def export(user: int, pages: int = 1, kinds: tuple[str, ...] = ("csv",), log=print) -> None: ...

    return app, export


def test_passing_a_default_gives_the_same_key_as_omitting_it():
    app, export = declare_export("keep")
    with Kit(app):
        first = export.enqueue(7, 1)
        assert export.enqueue(7).id == export.enqueue(7, kinds=("csv",)).id == first.id
        assert export.find(user=7).id == export.find(user=7, pages=1).id == first.id
        assert export.enqueue(7, 2).id != first.id


@pytest.mark.parametrize("arguments", [{"user": 7}, {"user": 7, "pages": 1}])
def test_a_key_of_an_earlier_release_still_holds_the_same_call_back(arguments):
    app, export = declare_export()
    with Kit(app):
        earlier = app.enqueue(attrs.evolve(export.call(**arguments), defaults={}))
        assert export.find(**arguments).id == earlier.id
        with pytest.raises(DuplicateJob):
            export.enqueue(**arguments)
        with pytest.raises(DuplicateJob):
            app.enqueue_many([export.call(**arguments)])


def test_a_scheduled_default_argument_does_not_bypass_the_key():
    app = App()
    runs = []

    @app.job(unique=Unique())
    def sync(is_full: bool = False) -> None:
        runs.append(is_full)

    app.periodic("0 1 * * *", sync.call(False))
    with Kit(app, start="2026-01-01T00:00") as kit:
        sync.options(delay="62m").enqueue()
        kit.advance(minutes=61)
        assert runs == []
        kit.advance(minutes=2)
    assert runs == [False, False]
