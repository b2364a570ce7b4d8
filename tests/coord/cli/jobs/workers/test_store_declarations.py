"""Real workers store their declarations without another import, and as reliably as with one."""

import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from os import environ
from pathlib import Path

import psutil
import pytest

import coord
from coord.server_setup.layout import Machine
from coord.testing.local_cluster import free_base_port, started_cluster, stop
from coord.workers import App
from coord.workers.jobs.fields.stored_fields import NEWEST_LEVEL, OLDEST_LEVEL
from tests.processes import is_gone
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.real_start,
    pytest.mark.skipif(sys.platform != "linux", reason="this machine has no Linux"),
]
COORD = (sys.executable, "-m", "coord")
SHOP = """{first}
import contextlib, contextvars, os, sqlite3, threading, time
from coord.workers import App, Encryption, Hooks

with open("imports", "a") as imports:
    imports.write(".")

class Tagging(Hooks):
    def before_enqueue(self, call):
        {hook}
        return call

app = App(**{settings!r}, hooks=[Tagging()], codecs={codecs})
{more}
@app.job
{kind} sweep(secret: str) -> None: ...

app.periodic("1000d", sweep.call("s3cret"), name={name!r})

@app.job
{kind} look():
    return {{
        "threads": sorted(thread.name for thread in threading.enumerate()),
        "sockets": sum(os.path.exists(path) and "socket" in os.readlink(path) for path in (
            f"/proc/self/fd/{{fd}}" for fd in os.listdir("/proc/self/fd"))),
    }}
"""
NEW_FIELD = f"""
import sys, pytest
sys.path.append({str(Path(__file__).parents[5])!r})
from tests.workers.new_fields import treat_as_new
treat_as_new(pytest.MonkeyPatch(), "args", None)
"""
EXCLUSIVE_HOOK = """
class Exclusive(Hooks):
    @contextlib.contextmanager
    def around_process(self):
        os.mkdir("device")
        yield
        os.rmdir("device")
app.add_hooks(Exclusive())
"""


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with started_cluster(tmp_path_factory.mktemp("member"), nodes=1) as cluster:
        yield cluster.endpoints


class Site:
    """An application in a folder and space of its own, with its workers."""

    def __init__(self, folder, endpoints, stack):
        self.folder = folder
        self.settings = {"endpoints": endpoints, "space": f"{folder.name}/"}
        self.app = stack.enter_context(App(**self.settings))
        self._look = self.app.job(name="look")(lambda: None)
        self._stack = stack

    def write(self, name="nightly", **parts):
        defaults = {"first": "", "hook": "", "more": "", "kind": "def", "codecs": "[]"}
        text = SHOP.format(settings=self.settings, name=name, **defaults | parts)
        (self.folder / "new").write_text(text)
        (self.folder / "new").replace(self.folder / "shop.py")

    def start(self, *options, **variables):
        with (self.folder / "log").open("a") as log:
            worker = subprocess.Popen(
                [*COORD, "worker", "start", "-A", "shop", "-c1", *options],
                cwd=self.folder,
                env=environ | {"PYTHONDONTWRITEBYTECODE": "1"} | variables,
                stdout=log,
                stderr=log,
            )
        self._stack.callback(stop, worker)
        return worker

    def log(self):
        return (self.folder / "log").read_text()

    def imports(self):
        return len((self.folder / "imports").read_text())

    def schedules(self):
        return [entry.schedule.name for entry in self.app.schedules.list()]

    def run_job(self):
        return self._look.enqueue().result(timeout=TIMEOUT_S)


@pytest.fixture
def site(endpoints, tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, endpoints, stack)


@pytest.mark.parametrize(
    ("options", "parts"),
    [
        pytest.param([], {}, id="plain"),
        pytest.param(["--preload", "-c3"], {}, id="preload"),
        pytest.param([], {"kind": "async def"}, id="async"),
        pytest.param([], {"more": EXCLUSIVE_HOOK}, id="process hook"),
        pytest.param(
            [],
            {"more": "threading.Thread(target=threading.Event().wait, daemon=True).start()"},
            id="thread",
        ),
        pytest.param(
            [],
            {
                "more": "tenant = contextvars.ContextVar('tenant'); tenant.set('a')",
                "hook": "tenant.get()",
            },
            id="context variable",
        ),
        pytest.param(
            [],
            {"first": "from gevent import monkey; monkey.patch_all()", "hook": "time.sleep(0.01)"},
            id="gevent",
        ),
    ],
)
def test_declarations_precede_the_first_job_and_need_no_import(site, options, parts):
    site.write(**parts)
    site.start(*options)
    site.run_job()
    assert (site.schedules(), site.imports()) == (["nightly"], 1), site.log()
    assert "schedule added" in site.log()


def test_the_child_keeps_no_thread_or_connection(site):
    site.write()
    worker = site.start("--no-apply")
    untouched = site.run_job()
    stop(worker)
    site.start()
    until(lambda: site.run_job() == untouched)
    assert site.schedules() == ["nightly"]


@pytest.mark.parametrize("options", [[], ["--preload"]])
def test_a_reload_stores_them_from_its_new_child(site, options):
    site.write()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0coord-test-{site.folder}"[:100])
        worker = site.start(*options, NOTIFY_SOCKET=f"@coord-test-{site.folder}"[:100])
        site.run_job()
    site.write("weekly")
    worker.send_signal(signal.SIGHUP)
    until(lambda: "the new release is running" in site.log(), site.log)
    assert (site.schedules(), site.imports()) == (["weekly"], 2)


def test_a_command_and_a_signal_reload_a_worker_without_a_service_manager(site):
    def reload():
        command = [
            *COORD,
            "worker",
            "reload",
            "box",
            *(f"--{k}={v}" for k, v in site.settings.items()),
        ]
        return subprocess.run(command, env=environ, capture_output=True, text=True, check=False)

    site.write()
    worker = site.start("--name", "box")
    site.run_job()
    site.write("weekly")
    assert reload().stdout == f"box: reloaded from {site.folder.resolve()}\n"
    assert site.schedules() == ["weekly"]
    site.write("monthly")
    worker.send_signal(signal.SIGHUP)
    until(lambda: site.schedules() == ["monthly"], site.log)
    site.write(first="import not_installed")
    failed = reload()
    assert (failed.returncode, "box keeps its release" in failed.stderr) == (2, True)
    site.run_job()


@pytest.mark.parametrize(
    ("options", "queues"),
    [
        ([], {"default", "mail", "video"}),
        (["-X", "video"], {"default", "mail"}),
        (["-Q", "default"], {"default"}),
    ],
)
def test_a_reload_is_reported_once_its_functions_and_queues_are_published(site, options, queues):
    site.write()
    worker = site.start(*options)
    site.run_job()
    (before,) = site.app.workers()
    more = "@app.job(queue='mail')\ndef send(): return 7\n@app.job(queue='video')\ndef cut(): ..."
    site.write(more=more)
    worker.send_signal(signal.SIGHUP)
    until(lambda: "the new release is running" in site.log(), site.log)
    (after,) = site.app.workers()
    assert after.functions != before.functions
    assert set(after.queues) == queues
    if "mail" in queues:
        send = site.app.job(name="send", queue="mail")(lambda: None)
        assert send.enqueue().result(timeout=TIMEOUT_S) == 7
    site.run_job()


def test_an_edit_during_development_needs_one_import(site):
    site.write()
    site.start("--reload")
    site.run_job()
    site.write("weekly")
    until(lambda: site.schedules() == ["weekly"], site.log, pause_s=0.1)
    assert site.imports() == 2


def test_workers_that_start_together_store_each_declaration_once(site):
    site.write()
    for _ in range(3):
        site.start()
    until(lambda: len(site.app.workers()) == 3, site.log, pause_s=0.1)
    assert (site.schedules(), site.imports()) == (["nightly"], 3)
    assert site.log().count("schedule added") == 1


def test_the_space_of_the_worker_overrides_that_of_the_application(site):
    space = site.settings["space"]
    site.settings["space"] = "unused/"
    site.write()
    site.start(f"--space={space}")
    site.run_job()
    assert (site.schedules(), site.imports()) == (["nightly"], 1)


def test_the_login_certificate_and_codecs_of_the_application_are_used(tmp_path):
    machine = Machine(tmp_path / "server")
    address = ("--host=127.0.0.1", f"--port={free_base_port(1) + 11}")
    setup = [*COORD, "server", "set-up", f"--root={tmp_path / 'server'}", *address]
    subprocess.run(setup, check=True, capture_output=True)
    files = (f"--config={machine.settings('n1')}", f"--data-dir={machine.data('n1')}")
    with ExitStack() as stack:
        stack.callback(stop, subprocess.Popen([*COORD, "serve", "--name=n1", *files]))
        connection = str(machine.connection("root"))
        root = stack.enter_context(coord.connect(connection, timeout=TIMEOUT_S))
        root.get("ready")
        site = Site(tmp_path, connection, stack)
        site.write(codecs=f"[Encryption({{1: {'a' * 43 + '='!r}}})]")
        site.start()
        until(site.schedules, site.log, pause_s=0.1)
        assert site.imports() == 1
        assert not any(b"s3cret" in kv.value for kv in root.get(tmp_path.name, prefix=True).kvs)


@pytest.mark.parametrize(
    ("options", "parts"),
    [
        pytest.param(
            [], {"more": "db = sqlite3.connect(':memory:')", "hook": "db.execute('select 1')"},
            id="a hook needs the main thread",
        ),
        pytest.param(["--child-memory-hard=4G"], {}, id="limited address space"),
        pytest.param(["--child-memory-kill=1G"], {}, id="limited memory"),
    ],
)  # fmt: skip
def test_a_new_process_stores_them_if_no_child_can(site, options, parts):
    site.write(**parts)
    site.start(*options)
    site.run_job()
    assert (site.schedules(), site.imports()) == (["nightly"], 2), site.log()


@pytest.mark.parametrize("options", [[], ["--child-memory-kill=1G"]], ids=["child", "program"])
def test_the_only_worker_stores_nothing_above_its_format_level(site, options):
    site.write(more=NEW_FIELD)
    site.start("--format-level", str(OLDEST_LEVEL), *options)
    site.run_job()
    assert site.schedules() == [], site.log()
    assert f"needs format level {NEWEST_LEVEL}" in site.log()


@pytest.mark.parametrize(
    ("hook", "message"),
    [
        ("import coord; raise coord.Misuse('no tenant')", "cannot store the declarations"),
        ("raise KeyError('tenant')", "KeyError: 'tenant'"),
        ("os._exit(9)", "exited with code 9"),
    ],
)
def test_a_failure_is_reported_and_jobs_still_run(site, hook, message):
    site.write(hook=hook)
    site.start()
    site.run_job()
    assert site.schedules() == []
    assert message in site.log()
    (worker,) = site.app.workers()
    assert "are not all stored; run coord apply -A shop" in worker.warnings[0]


def test_a_worker_stops_while_a_hook_hangs(site):
    site.write(hook="open('hanging', 'w').close(); time.sleep(1000)")
    worker = site.start()
    until((site.folder / "hanging").exists, site.log)
    children = psutil.Process(worker.pid).children(recursive=True)
    worker.terminate()
    assert worker.wait(TIMEOUT_S) == 0
    assert all(is_gone(child.pid) for child in children)
