"""The ready-made roles of the job framework, each with real nodes and a real worker process."""

import asyncio
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial
from itertools import cycle
from unittest.mock import AsyncMock, patch

import msgspec
import pytest
from click.testing import CliRunner, Result

import coord
from coord.cli.main import main
from coord.client.auth import permission
from coord.errors import ErrorCode, Refused
from coord.testing.local_cluster import LocalProcesses, started_cluster
from coord.workers import App, Encryption, Limit, Overlap, Pipeline, Stage, listed, roles
from coord.workers.builds.reports import read_builds
from coord.workers.jobs.keys import Places
from coord.workers.schedules.edits.kind import ScheduleKind
from coord.workers.schedules.older_defaults import with_older_defaults
from simulation.cluster.actors.users import ROOT_PASSWORD, user_ops, users_on
from tests.waiting import TIMEOUT_S, until, until_async

pytestmark = pytest.mark.integration

SPACE = b"shop/"
SHOP = """
from coord.workers import App, Backoff, Limit

app = App(space="shop/")
app.declare_limit("queue.indexes", Limit(fair=True))

@app.job(queue="default", max_attempts=1)
def add(a: int, b: int) -> int:
    return a + b

@app.job(queue="default", max_attempts=1)
def fail() -> None:
    raise ValueError("sold out")

@app.job(queue="default", backoff=Backoff(base_ms=3_600_000))
def fail_slowly() -> None:
    raise ValueError("sold out")

@app.build(blobs="unused")
def index(ctx, folder):
    (folder / "file").write_text(ctx.id)
    return folder

@app.build(blobs="unused", queue="indexes", limits="customer.{customer}", tags="{customer}")
def own_index(ctx, folder, customer: str):
    (folder / "file").write_text(customer)
    return folder
"""
KINDS = ("worker", "enqueuer", "operator", "viewer")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalProcesses]:
    folder = tmp_path_factory.mktemp("cluster")
    (folder / "shop.py").write_text(SHOP)
    with started_cluster(folder, nodes=1) as cluster:
        made = [op for kind in KINDS for op in user_ops(kind, kind, *getattr(roles, kind)(SPACE))]
        with coord.connect(cluster.endpoints) as client:
            request = users_on(0, *made)
            assert client.txn(request.compare, request.success).succeeded
        environment = os.environ | {
            "COORD_ENDPOINTS": cluster.endpoints, "COORD_USER": "worker",
            "COORD_PASSWORD": "worker", "PYTHONPATH": str(folder),
        }  # fmt: skip
        command = (
            sys.executable,
            "-m",
            "coord.cli",
            "worker",
            "start",
            "-A",
            "shop:app",
            "-c",
            "2",
        )
        said = (folder / "worker.log").open("w+")
        with said, subprocess.Popen(command, env=environment, stdout=said, stderr=said) as worker:
            log = folder / "worker.log"
            try:
                with coord.connect(cluster.endpoints, user="worker", password="worker") as client:
                    living = partial(client.get, SPACE + b"worker/", prefix=True)
                    until(lambda: bool(living().kvs), log.read_text)
                yield cluster
            finally:
                worker.terminate()
                worker.wait(30)
                told = log.read_text()
        assert "permission denied" not in told, told


@pytest.fixture
def run(cluster: LocalProcesses, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Result]:
    monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)

    def command(user: str, line: str, *more: str) -> Result:
        monkeypatch.setenv("COORD_USER", user)
        monkeypatch.setenv("COORD_PASSWORD", user)
        result: Result = CliRunner().invoke(main, [*line.split(), *more], prog_name="coord")
        return result

    return command


def test_an_enqueuer_enqueues_and_reads_results_and_edits_no_schedule(run, cluster, monkeypatch):
    monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)
    monkeypatch.setenv("COORD_USER", "enqueuer")
    monkeypatch.setenv("COORD_PASSWORD", "enqueuer")
    app = App(space=SPACE)

    @app.job(queue="default")
    def add(a: int, b: int) -> int:
        raise AssertionError("it runs at the worker")

    # The second and later ones meet an idle worker, and may not be put into its hands.
    assert [add.enqueue(at, 1).result(timeout=60) for at in range(4)] == [1, 2, 3, 4]
    many = app.enqueue_many([add.call(1, 1), add.call(2, 2)])
    assert [each.result(timeout=60) for each in many] == [2, 4]
    refused = run("enqueuer", "schedule set report --space shop/ --every 60 --job fail")
    assert refused.exit_code == 1
    assert "permission denied: your role may not change schedule report" in refused.stderr


def test_operator_can_edit_and_is_recorded_as_the_editor(run: Callable[..., Result]) -> None:
    def edit(line: str, *more: str) -> Result:
        result = run("operator", f"{line} --space shop/", *more)
        assert result.exit_code == 0, result.stderr
        return result

    edit("schedule set nightly --every 3600 --job fail --max-attempts 1 --why monday")
    edit("schedule pause nightly")
    history = json.loads(edit("schedule history nightly -w json").stdout)
    assert [(each["what"], each["user"]) for each in history] == [
        ("set", "operator"), ("pause", "operator"),
    ]  # fmt: skip
    assert json.loads(edit("schedule show nightly -w json").stdout)["edited_user"] == "operator"
    edit("queue pause later")
    assert json.loads(edit("queue show later -w json").stdout)[0]["paused_by"] == "operator"
    assert "paused by user operator" in edit("queue show later").stdout
    edit("queue resume later")
    edit("limit set provider --concurrency 2")
    assert json.loads(edit("limit list -w json").stdout)[0]["set_user"] == "operator"
    edit("gate set release --signal tested")
    edit("gate signal release tested")
    notes = json.loads(edit("gate show release --history -w json").stdout)["history"]
    assert {note["user"] for note in notes if note["what"] != "opened"} == {"operator"}
    (worker,) = json.loads(edit("worker list -w json").stdout)
    edit(f"worker show {worker['name']}")
    edit("schedule run nightly")
    until(lambda: " dead" in edit("job list --state dead -w table").stdout)
    edit("queue replay default --all --yes --force")  # the schedule is paused
    assert run("operator", "user list").exit_code == 1


READS = (
    "schedule list", "gate list", "limit list", "queue list", "job list", "pipeline list",
    "worker list", "schedule show kept", "schedule history kept", "gate show kept --history",
)  # fmt: skip
PREPARED = (
    "schedule set kept --every 3600 --job fail", "gate set kept --signal x",
    "limit set kept --rate 1", "queue pause kept",
)  # fmt: skip
WRITES = (
    "schedule set other --every 60 --job fail", "schedule pause kept", "schedule run kept",
    "schedule remove kept", "schedule backfill kept --from 2026-01-01 --to 2026-01-02 --yes",
    "gate set other --signal x", "gate signal kept x", "gate open kept", "gate remove kept --yes",
    "limit set other --rate 1", "limit remove kept", "queue pause default", "queue resume kept",
    "job submit add a=1 b=2",
)  # fmt: skip


def test_a_viewer_sees_all_and_changes_nothing(run, cluster):
    for line in PREPARED:
        assert run("operator", f"{line} --space shop/").exit_code == 0
    kept = [SPACE + place for place in (b"schedule/", b"gate/", b"limit/", b"queue/kept/")]
    with coord.connect(cluster.endpoints, user="root", password=ROOT_PASSWORD) as root:
        before = [root.get(place, prefix=True).kvs for place in kept]
        for line in READS:
            result = run("viewer", f"{line} --space shop/")
            assert result.exit_code == 0, (line, result.output)
        for line in WRITES:
            result = run("viewer", f"{line} --space shop/")
            assert result.exit_code == 1, (line, result.output)
            why = "viewer needs write access to|your role may not change schedule"
            assert re.search(f"permission denied: ({why})", result.stderr), line
        for line in ("put shop/x 1", "del --prefix shop/", "member remove n1", "compact 1"):
            assert "permission denied: viewer needs" in run("viewer", line).stderr
        assert [root.get(place, prefix=True).kvs for place in kept] == before


def test_a_viewer_has_a_doctor_and_a_top_that_say_what_they_may_not_see(run):
    result = run("viewer", "doctor --space shop/")
    assert "permission denied" not in result.output, result.output
    assert "builds: were not checked" in result.output
    assert result.exit_code in (0, 1)
    top = run("viewer", "top --once --space shop/")
    assert top.exit_code == 0, top.output


def test_a_worker_edits_no_schedule(cluster):
    with coord.connect(cluster.endpoints, user="worker", password="worker") as client:
        with pytest.raises(Refused) as caught:
            client.put(SPACE + b"schedule/spec/nightly", "")
        assert caught.value.code is ErrorCode.PERMISSION_DENIED


def test_a_signaller_signals_to_its_queues_and_does_nothing_else(tmp_path) -> None:
    mail, other = (f"{queue}:5{'0' * 20}" for queue in ("mail", "other"))
    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            request = users_on(0, *user_ops("hook", "hook", *roles.signaller(SPACE, ["mail"])))
            assert client.txn(request.compare, request.success).succeeded
        with App(cluster.endpoints, space=SPACE, user="hook", password="hook") as app:
            handle = app.handle(mail)
            for _ in range(2):
                handle.signal("paid", True, idempotency_key="1")
            for refused in (handle.status, handle.cancel, lambda: app.handle(other).signal("paid")):
                with pytest.raises(Refused, match="permission denied"):
                    refused()
        with coord.connect(cluster.endpoints, user="root", password=ROOT_PASSWORD) as client:
            (sent,) = client.get(SPACE + b"signal/", prefix=True).kvs
        assert b"hook" in sent.value


def test_a_role_that_does_not_cover_the_index_of_errors_still_changes_failed_jobs(
    run, cluster, tmp_path, monkeypatch
):
    def must(user: str, line: str) -> str:
        result = run(user, line)
        assert result.exit_code == 0, result.stderr
        return str(result.stdout)

    def groups() -> list[tuple[int, int]]:
        found = json.loads(must("operator", "errors --space shop/ -w json"))
        return [(each["dead"], each["retrying"]) for each in found if each["queue"] == "default"]

    (tmp_path / "shop_of_roles.py").write_text(SHOP)
    monkeypatch.syspath_prepend(tmp_path)
    at = Places(SPACE)
    written = [permission("write", each, prefix=True) for each in (at.queues, at.due, at.cancels)]
    with coord.connect(cluster.endpoints, user="root", password=ROOT_PASSWORD) as client:
        client.auth.add_role("narrow", (*roles.viewer(SPACE), *written))
        client.auth.add_user("narrow", "narrow", roles=["narrow"])
    must("operator", "queue purge default --state dead --yes --space shop/")
    submit = "job submit fail --space shop/"
    dead = [must("operator", f"{submit} --max-attempts 1").strip() for _ in range(2)]
    until(lambda: groups() == [(2, 0)], lambda: str(groups()))
    must("operator", "queue pause default --space shop/")
    must("narrow", f"job retry {dead[0]} --space shop/")
    must("narrow", "queue purge default --state dead --yes --space shop/")
    assert groups() == []
    must("narrow", f"job cancel {dead[0]} --space shop/")
    must("operator", "queue resume default --space shop/")
    retrying = must("operator", "job submit fail_slowly -A shop_of_roles:app").strip()
    until(lambda: groups() == [(0, 1)], lambda: str(groups()))
    must("narrow", f"job cancel {retrying} --space shop/")
    assert groups() == []


def test_a_role_for_schedules_alone_still_declares_them(tmp_path, caplog) -> None:
    with started_cluster(tmp_path, nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            writing = permission("write", SPACE + b"schedule/", prefix=True)
            request = users_on(0, *user_ops("ci", "ci", *roles.viewer(SPACE), writing))
            assert client.txn(request.compare, request.success).succeeded
        with App(cluster.endpoints, space=SPACE, user="ci", password="ci") as app:
            call = app.job(name="f")(lambda: None).call()
            assert app.schedule("s", "@daily", call) < app.schedule("s", "@hourly", call)
            assert "may not write shop/declared/schedule/s" in caplog.text
            app.schedules.remove("s")


@pytest.mark.parametrize("source", ["", "web"])
def test_an_enqueuer_repeats_a_declaration_that_has_the_previous_defaults(cluster, caplog, source):
    name = f"repeated{source}"

    def declare(user, when):
        with App(cluster.endpoints, space=SPACE, user=user, password=user) as app:
            add = app.job(name="add")(lambda: None)
            with app.applying(source) if source else nullcontext():
                app.schedule(name, when, add, paused=True)
            return app.schedules.get(name).schedule

    with patch.object(
        ScheduleKind, "normalize", AsyncMock(side_effect=with_older_defaults)
    ):  # as 0.11.0 stored it
        stored = declare("operator", "@daily")
    caplog.clear()
    assert declare("enqueuer", "@daily") == stored
    assert "declare it once as an operator" in caplog.text
    with pytest.raises(Refused, match="permission denied"):
        declare("enqueuer", "@hourly")
    assert (stored.overlap, declare("operator", "@daily").overlap) == (Overlap.SKIP, Overlap.MERGE)
    with App(cluster.endpoints, space=SPACE, user="operator", password="operator") as app:
        app.schedules.remove(name)


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_an_enqueuer_repeats_a_declaration_that_lacks_its_application_and_cost(
    cluster, caplog, is_pipeline
):
    name = f"named-{is_pipeline}"

    def declare(user, when="@daily", *, is_current=True):
        with App(
            cluster.endpoints, name="web" if is_current else None, space=SPACE, user=user,
            password=user, codecs=[Encryption({1: bytes(32)})],
        ) as app:  # fmt: skip
            call = app.job(name="ask", limits=["llm"])(lambda tokens: None).call(7)
            if is_current:
                app.declare_limit("llm", Limit(concurrency=10, cost="tokens"))
            target = Pipeline("asks", (Stage("ask", listed(call)),)) if is_pipeline else call
            app.schedule(name, when, target, paused=True)
            return app.schedules.get(name).schedule

    stored = declare("operator", is_current=False)  # as 0.13.0 stored it
    assert declare("enqueuer") == stored
    assert "declare it once as an operator" in caplog.text
    with pytest.raises(Refused, match="permission denied"):
        declare("enqueuer", "@hourly")
    assert b"coord-application" in msgspec.json.encode(declare("operator"))
    with App(cluster.endpoints, space=SPACE, user="operator", password="operator") as app:
        app.schedules.remove(name)


def test_a_role_that_cannot_read_subscriptions_logs_its_event_or_is_refused(tmp_path):
    at = Places(SPACE)
    for_jobs = [
        permission("readwrite", each, prefix=True) for each in (at.queues, at.due, at.cancels)
    ]
    with started_cluster(tmp_path, nodes=1) as cluster:
        with App(cluster.endpoints, space=SPACE) as app:
            job = app.job(name="f")(lambda: None).enqueue().id
        with coord.connect(cluster.endpoints) as client:
            logging = user_ops("logs", "logs", *for_jobs, permission("write", at.logs, prefix=True))
            request = users_on(0, *user_ops("mute", "mute", *for_jobs), *logging)
            assert client.txn(request.compare, request.success).succeeded
        with (
            App(cluster.endpoints, space=SPACE, user="mute", password="mute") as app,
            pytest.raises(Refused, match="shop/log/event/"),
        ):
            app.handle(job).cancel()
        with App(cluster.endpoints, space=SPACE, user="logs", password="logs") as app:
            app.handle(job).cancel()
        with coord.connect(cluster.endpoints, user="root", password=ROOT_PASSWORD) as client:
            (event,) = client.get(at.events, prefix=True).kvs
        assert json.loads(event.value)["type"] == "job.cancelled"


def test_an_enqueuer_follows_a_build_and_only_an_operator_rolls_it_back(run, cluster, tmp_path):
    def servers():
        return json.loads(run("viewer", "build show index --space shop/ -w json").stdout)["servers"]

    async def serve():
        async with app, await index.follow_async(into=tmp_path / "index", name="web") as view:
            assert (await view.wait()).version == 3
            expected = [{"name": "web", "version": 3, "problem": ""}]
            await until_async(lambda: is_reported(expected))

    async def is_reported(expected):
        (build,) = (await read_builds(await app.store())).reports
        return msgspec.to_builtins(list(build.servers)) == expected

    with App(cluster.endpoints, space=SPACE, user="enqueuer", password="enqueuer") as app:
        index = app.build(blobs="unused", name="index")(lambda ctx, folder: folder)
        assert [index.enqueue().result(timeout=TIMEOUT_S) for _ in range(2)] == [1, 2]
        rollback = "build rollback index --to 1 --space shop/"
        assert "permission denied" in run("enqueuer", rollback).output
        assert run("operator", rollback).exit_code == 0
        asyncio.run(serve())
    assert servers() == []


def test_the_roles_suffice_for_a_customers_build_with_turns_and_tags(run, cluster, tmp_path):
    def compute(ctx, folder, customer: str):
        raise NotImplementedError  # only the worker computes it

    with App(cluster.endpoints, space=SPACE, user="enqueuer", password="enqueuer") as app:
        options = {"queue": "indexes", "limits": "customer.{customer}", "tags": "{customer}"}
        index = app.build(blobs="unused", name="own_index", **options)(compute)
        until(lambda: "fair" in run("viewer", "limit list --space shop/").output)
        requests = [index.enqueue(customer) for customer in ("a/b", "c", "d", "e", "f")]
        assert [request.result(timeout=TIMEOUT_S) for request in requests] == [1] * 5
        delayed = index.options(delay="1h").enqueue("a/b")
        assert [*app.jobs.cancel_tagged("a/b")] == [delayed.id]
        with index.follow("a/b", into=tmp_path) as view:
            assert (view.wait().path / "file").read_text() == "a/b"
            with pytest.raises(Refused, match="permission denied"):
                index.delete("a/b")
            for user, customer in zip(cycle(("worker", "operator")), ("a/b", *"cdef")):
                delete = f"build delete own_index:customer={customer} --yes --space shop/"
                assert (result := run(user, delete)).exit_code == 0, result.output
            until(lambda: view.current is None)
    until(lambda: "own_index" not in run("viewer", "build list --space shop/").output)
