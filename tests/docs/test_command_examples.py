"""Each example in the help of a command runs by itself, after what it presumes has been set up."""

import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

import coord
from coord.recipes import BlobStore, Instance, blocking
from coord.testing.local_cluster import started_cluster, stop
from coord.workers import (
    App,
    Approval,
    Context,
    Encryption,
    Flow,
    Job,
    Kit,
    LifecycleEvent,
    Pipeline,
    Signal,
    Stage,
    Unique,
    listed,
)
from simulation.chaos.node_fleet import started_fleet
from tests.docs.command_lines import CommandLines
from tests.docs.pages import ROOT
from tests.docs.stubs import job, steps
from tests.docs.test_command_lines import LINES, runnable
from tests.waiting import until

pytestmark = [pytest.mark.usefixtures("isolated"), pytest.mark.integration]
UNCLAIMED = dict.fromkeys(
    line for name in LINES if name.startswith("docs/commands/") for line in runnable(name)
)
NIGHTLY = """
name: nightly
stages:
- {name: load, jobs: [{name: publish}]}
- {name: parse, jobs: [{name: %s}], after: [load]}
- {name: release, jobs: [{name: publish}], after: [parse], gate: {type: signal, name: release}}
"""


def claim(pattern):
    """Return the examples that start like this, and that no earlier test runs."""
    found = [line for line in UNCLAIMED if re.match(pattern, line)]
    assert found, pattern
    for line in found:
        del UNCLAIMED[line]
    return found


def examples(pattern):
    return pytest.mark.parametrize("line", claim(pattern))


class Shell(CommandLines):
    """Runs commands, each of which must succeed; `job` stands for the ids in them."""

    def __call__(self, *lines, job=""):
        self.pending = list(lines)
        return self.run(job=job).strip()


@pytest.fixture
def shell(tmp_path, monkeypatch):
    for program in ("sendmail", "make", "build-index"):
        Path(program).write_text("#!/bin/sh\n")
        Path(program).chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    return Shell("", [])


@pytest.fixture
def kit(shop, shell, monkeypatch):
    shop.broken = shop.app.job(name="broken", queue="mail", max_attempts=1)(lambda: 1 / 0)
    job(shop.app, "sweep", lambda: None)
    job(shop.app, "resize", lambda path, widths: None)
    Path("nightly.yaml").write_text(NIGHTLY % "publish")
    # The examples presume failed jobs, and the kit does not see what a command reads.
    with Kit(shop.app, check_flows=False, check_failures=False) as entered:
        shell.use_kit(lambda: entered, monkeypatch)
        shell.work = entered.run
        yield entered


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with started_cluster(tmp_path_factory.mktemp("cluster"), nodes=1) as started:
        yield started


@pytest.fixture
def member(cluster, monkeypatch):
    monkeypatch.setenv("COORD_ENDPOINTS", cluster.endpoints)
    Path("worker.password").write_text("password")


@examples("build ")
def test_examples_run_on_a_build(line, kit, shop, shell, tmp_path):
    @shop.app.build(blobs=tmp_path)
    def search_index(ctx, folder, customer: str = "all"):
        (folder / "file").write_text(ctx.id)
        return folder

    search_index.enqueue("acme").result()
    assert [search_index.enqueue().result() for _ in range(2)] == [1, 2]
    assert shell(line)


@pytest.mark.parametrize("flags", ["--blobs moved", "--no-verify"])
def test_a_rollback_without_the_builders_folder_needs_a_flag(flags, kit, shop, shell, tmp_path):
    @shop.app.build(blobs=tmp_path)
    def search_index(ctx, folder):
        (folder / "file").write_bytes(ctx.id.encode() + bytes(2**20))
        return folder / "file"

    (tmp_path / "blobs").mkdir()
    search_index._test_blobs = BlobStore(tmp_path / "blobs", create=True)  # the kit uses this one
    assert [search_index.enqueue().result() for _ in range(2)] == [1, 2]
    (tmp_path / "blobs").rename("moved")
    command = "build rollback search_index --to 1 -w json"
    with pytest.raises(AssertionError, match="cannot verify version 1"):
        shell(command)
    assert json.loads(shell(f"{command} {flags}"))["version"] == 3


@examples("job (answer|find|history|keep-children|redo|resolve|signal|state|stream)")
def test_examples_run_on_a_durable_function(line, kit, shop, shell):
    carrier = ["DHL"]

    @shop.app.job(unique=Unique(key="{order}"))
    def fulfil(flow: Flow, order: int) -> None:
        flow.step(steps(ship=None)["ship"], carrier[0])
        flow.set_state("stage", "shipped")
        flow.wait("approved")

    handle = fulfil.enqueue(17)
    kit.run()
    if "resolve" in line:
        carrier[0] = "UPS"
    if "resolve" in line or "stream" in line:
        handle.signal("approved")
    shell("job find fulfil 17" if "$(" in line else "version", line, job=handle.id)


@examples("job end-retries|errors --end-retries")
def test_examples_run_on_a_failing_job(line, kit, shop, shell):
    @shop.app.job(queue="mail")
    def connect() -> None:
        raise ConnectionError("the provider is down")

    failing = connect.enqueue().id
    (kind,) = set(re.findall(r"mail:[0-9a-f]{16}\b", shell("errors -w json")))
    shell(line, job=kind if line.startswith("errors") else failing)


@examples("job (retry|delete|logs)|queue (replay|dead|purge)|errors")
def test_examples_run_on_a_dead_job(line, kit, shop, shell):
    dead = shop.broken.enqueue().id
    (kind,) = set(re.findall(r"mail:[0-9a-f]{16}\b", shell("errors -w json")))
    shell(line, job=kind if line.startswith("errors") else dead)


@examples("job wait")
def test_examples_run_on_a_job_that_ends(line, kit, shell):
    shell.work = lambda: kit.advance(minutes=2)
    shell.stdin = shell("job submit send to=ann")
    shell("schedule set report --cron @daily --job send to=ann")
    shell(*re.findall(r"\$\(coord (.*)\)", line), line, job=shell.stdin)


@examples("job seal")
def test_examples_run_on_an_encrypted_application(line, shop, shell, monkeypatch):
    shop.app = App(codecs=[Encryption({1: bytes(32)})])
    job(shop.app, "send", lambda to: 17)
    with Kit(shop.app) as kit:
        shell.use_kit(lambda: kit, monkeypatch)
        shop.app.jobs.enqueue("default", Job("send", {"to": "ann"}))
        assert "Jobs sealed: 1" in shell(line)


@examples("job continue")
def test_examples_run_on_a_stopped_mailing(line, kit, shop, shell):
    @shop.app.job
    def mailing(ctx: Context) -> None:
        ctx.spawn(shop.broken.call())
        ctx.spawn(shop.publish.options(queue="paused").call())

    shell("job submit publish --queue paused", "queue pause paused")
    handle = mailing.enqueue()
    kit.run()
    handle.cancel()
    assert shell(line, job=handle.id)


@examples("job|queue|limit|quota|activity|pipeline explain")
def test_examples_run_on_a_waiting_job(line, kit, shell):
    submit = "job submit send to=ann --queue mail"
    shell("limit set queue.mail --rate 1 --per 3600", "quota set queue.mail --max-jobs 9", submit)
    shell(line, job=shell(f"{submit} --delay 60" if "wake" in line else submit))


@examples("acknowledge")
def test_examples_run_on_problems(line, kit, shop, shell):
    shop.broken.enqueue()
    shell("schedule set report --cron @daily --job send to=ann")
    kit._world.timer.advance(2 * 86_400_000)
    shell.work = lambda: None
    assert "acknowledged: " in shell(line)


@examples("pipeline")
def test_examples_run_on_a_pipeline(line, kit, shop, shell, monkeypatch):
    shop.nightly = Pipeline("nightly", (Stage("load", listed(shop.publish.call())),))
    monkeypatch.setitem(sys.modules, "reports", shop)
    if re.search("retry|remove|give-up|mark-done", line):
        Path("nightly.yaml").write_text(NIGHTLY % "broken")
    if "open-gate" in line:
        Path("nightly.yaml").write_text(NIGHTLY.replace("release,", "scan,") % "publish")
    if re.search("approve|reject", line):
        Path("nightly.yaml").write_text(NIGHTLY.replace("signal", "approval") % "publish")
    started = shell("pipeline start nightly.yaml")
    if period := re.search(r"--period (\S+)", line):
        kit.advance(days=331)  # past the day that the example names
        gated = Stage("load", listed(shop.publish.call()), gate=Approval("release"))
        shop.app.schedule("nightly", "@daily", Pipeline("nightly", (gated,)), covers="same day")
        shop.app.schedules.run("nightly", due=period[1])
    if re.search("approve|reject", line):
        kit.run()
    if "give-up" in line:
        kit.run()
        started = next(shop.app.pipelines.failures(started, "parse")).job
    if "wait" in line:
        shell("pipeline signal ID release", job=started)
    shell(line, job=started)


@examples("schedule continue")
def test_examples_run_on_a_stopped_run(line, kit, shop, shell):
    @shop.app.job
    def write_to_all(ctx: Context) -> None:
        ctx.spawn(shop.broken.call())
        ctx.spawn(shop.send.options(delay="1h").call("ann"))

    shop.app.schedule("newsletter", "@weekly", write_to_all.call())
    shell("schedule run newsletter", "schedule stop-runs newsletter")
    assert "newsletter: starting the " in shell(line)


@examples("schedule")
def test_examples_run_on_a_schedule(line, kit, shop, shell):
    kit.advance(days=331)  # past the days that the examples name
    for hour in range(4):
        shell(f"schedule set report --cron '0 {hour} * * *' --job send to=ann")
    shop.app.schedule("nightly", "@daily", shop.publish.call(), params={"region": "eu"})
    Path("pushes.csv").write_text("name,job,days,time,args.to\nlunch,send,daily,11:30,ann\n")
    if "signal" in line:
        gated = Stage("load", listed(shop.publish.call()), gate=Signal("north"))
        shop.app.schedule("nightly", "@daily", Pipeline("nightly", (gated,)))
    if "occurrences move" in line:  # a daily schedule already has an occurrence on the new day
        shell("schedule set report --cron '0 9 * * THU'", "schedule set nightly --cron @monthly")
    if "--name lunch" in line:
        shell("schedule set lunch --cron '30 11 * * *' --job send to=ann")
    if "--outcome failed" in line:
        shell("schedule set failing --cron '1 0 * * *' --job broken")
        kit.advance(minutes=30)
    if "--overdue" in line:  # time passes while no steward runs
        kit._world.timer.advance(4 * 3_600_000)
        shell.work = lambda: None
    if "--cancel" in line:
        shell("queue pause default", "schedule backfill nightly --from 2026-11-01")
    shell(line)


@examples("gate")
def test_examples_run_on_a_gate(line, kit, shell):
    shell("gate set release --queue deploy --signal tested")
    if "wait" in line:
        shell("gate signal release tested")
    shell(line)


@examples("apply|diff|export")
def test_examples_run_on_a_source(line, kit, shell, monkeypatch):
    Path("shop.yaml").write_text("source: shop\nlimits: {bank: {concurrency: 2}}")
    Path("shop").mkdir()
    Path("shop/jobs.py").write_text(
        "from coord.workers import App, Limit\napp = App(endpoints='ipc://unused')\n"
        "app.limits.set('post', Limit(concurrency=1))"
    )
    monkeypatch.delitem(sys.modules, "shop")
    monkeypatch.delitem(sys.modules, "shop.jobs")
    shell(*["apply shop.yaml"] * line.startswith("export"), line)
    if "-A" in line:
        sys.modules["shop.jobs"].app.close()


@examples("subscription")
def test_examples_run_on_a_subscription(line, shop, shell, request):
    @shop.app.on_event("job.dead")
    def page_on_call(event: LifecycleEvent) -> None: ...

    request.getfixturevalue("kit")
    assert "page_on_call" in shell(line)


@examples("items (revive|discard)")
def test_examples_run_on_a_dead_item(line, member, shell):
    shell(f"put queues/mail/dead/{line.split()[-1]} a", line)


@examples("service (drain|undrain)")
def test_examples_run_on_an_instance(line, member, shell):
    with (
        coord.connect() as client,
        blocking.Registry(client).register("search", Instance("10.0.0.7:80")),
    ):
        shell(*["service drain search 10.0.0.7:80"] * ("undrain" in line), line)


@examples("items|config|service|progress|celery")
def test_examples_run_on_recipes(line, kit, shell):
    shell("config set search rate 1", "items put mail a")
    if "gate" in line:
        shell("items gate mail --signal")
    shell(line)


@examples("cert")
def test_examples_run_on_certificates(line, shell):
    shell(*dict.fromkeys(("cert init", "cert issue n1 --host localhost", line)))


@examples("role|user")
def test_examples_run_on_roles_and_users(line, member, shell):
    for kind in ("user", "role"):
        for name in {each.split()[0] for each in shell(f"{kind} list").splitlines()}:
            if (kind, name) != ("role", "root"):
                shell(f"{kind} remove {name}")
    if not line.startswith("role add"):
        shell(*(f"role add {name}" for name in ("reader", "viewer", "operator", "worker")))
        shell("role grant reader read --prefix config/", "role grant reader read config/colour")
    if line.startswith("role renew mailer"):
        shell("role add mailer --like enqueuer --queue mail")
    if " add " not in line:
        shell("user add ann --role operator")
    shell(line)


@pytest.mark.parametrize("lines", [claim("token")])
def test_examples_run_on_tokens(lines, own_cluster, shell):
    assert "checkout" in shell("user add shop --no-password", *lines)


@examples("auth")
def test_examples_run_on_log_ins(line, own_cluster, shell, monkeypatch):
    Path("root.password").write_text("password")
    shell("user add root --role root")
    if "--user" in line:
        monkeypatch.setenv("COORD_PASSWORD_FILE", "root.password")
    shell(*["auth enable --user root"] * ("disable" in line), line)


@examples("compact")
def test_examples_run_on_a_long_history(line, own_cluster, shell):
    with coord.connect(own_cluster.endpoints) as client:
        for _ in range(1200):
            client.put("greeting", "hello")
        shell(line)


@examples("doctor")
def test_examples_run_on_a_healthy_cluster(line, own_cluster, shell):
    """On the shared member, the doctor would find what other examples have left."""
    shell("put greeting hello", line)


@examples("get|put|del|lock|elect|lease|txn|snapshot|status|top|version|--help|member list")
def test_examples_run_on_keys(line, member, shell):
    shell(*["put greeting hello"] * 4, "snapshot save backup.snap")
    text = (ROOT / "docs/commands/keys.md").read_text()
    shell.stdin = textwrap.dedent(re.findall(r"<<'END'\n(.*?) +END", text, re.DOTALL)[0])
    shell(line, job=shell("lease grant 30").split()[1])


@examples("backup")
def test_examples_run_on_a_continuous_backup(line, member, shell):
    shell("put config/colour blue", "backup follow backups --once")
    shell(line)


@examples("member|transfer-leader")
def test_examples_run_on_members(line, shell, tmp_path, monkeypatch):
    with started_fleet(tmp_path, "n1", "n2", "n3") as fleet:
        if "promote" in line:
            fleet.join("n4", "n1", "--learner")
            with coord.connect(fleet.client("n4"), timeout=60) as client:
                client.get("greeting")
        if "replace" in line:
            fleet.kill("n2")
        monkeypatch.setenv("COORD_ENDPOINTS", fleet.endpoints())
        shell(line)


@pytest.mark.parametrize("lines", [claim("embedded status") + claim("embedded")])
def test_examples_run_on_the_embedded_store(lines, shell, tmp_path, monkeypatch):
    monkeypatch.delenv("COORD_ENDPOINTS")
    monkeypatch.setenv("COORD_HOME", str(tmp_path))
    shell("put greeting hello", *lines)


@pytest.mark.campaign
@pytest.mark.parametrize("lines", [claim("demo")])
def test_the_demo_in_the_order_of_its_page(lines, shell):
    shell(lines[0])
    Path("poems/python.txt").write_text("asyncio has an event loop")
    for line in lines[1:]:
        if "--keep found" in line:
            shutil.rmtree("found", ignore_errors=True)
        shell(line)


@pytest.mark.parametrize(
    "lines", [claim("worker (list|show)") + claim("worker drain"), claim("worker")]
)
def test_examples_run_on_a_worker(lines, member, shell):
    Path("idle.py").write_text(
        "from coord.workers import App\napp = App()\napp.job(name='rest')(lambda: 0)"
    )
    start = ["worker", "start", "-A", "idle:app", "-c1", "--name", "box-4711"]
    environment = os.environ | {"PWD": os.getcwd()}  # as a shell sets it; a reload needs it
    worker = subprocess.Popen([sys.executable, "-m", "coord.cli", *start], env=environment)
    try:
        until(lambda: "box-4711" in shell("worker list"), "no worker")
        shell(*lines)
        assert worker.wait(60) == 0
    finally:
        stop(worker)


def test_every_example_has_a_test():
    assert list(UNCLAIMED) == []
