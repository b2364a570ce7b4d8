"""Workers as processes of their own on a real node: killed, stopped, stalled, told to end."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

import coord
from coord.cli.main import main
from coord.process.exit_codes import ExitCode
from coord.testing.local_cluster import started_cluster
from coord.workers import App, Flow
from coord.workers.jobs.job import Backoff, Job, JobOutcome, decode_job, decode_outcome, encode_job
from coord.workers.jobs.states import State
from coord.workers.testing.running_worker import result
from tests.processes import runs
from tests.waiting import until

pytestmark = pytest.mark.integration

HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started_cluster(tmp_path_factory.mktemp("node"), nodes=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def client(endpoints: str) -> Iterator[coord.Client]:
    with coord.connect(endpoints, timeout=30) as client:
        yield client


class Shop:
    """One space of the cluster, with the workers started on it."""

    def __init__(self, client: coord.Client, endpoints: str, space: str) -> None:
        self.client = client
        self.space = space
        self._environment = os.environ | {
            "COORD_ENDPOINTS": endpoints,
            "PYTHONPATH": os.pathsep.join((str(HERE), str(HERE.parents[2]))),
        }
        self.started: list[subprocess.Popen[str]] = []

    def worker(
        self,
        name: str,
        *options: str,
        app: str = "sample_app:app",
        folder: Path | None = None,
        log: int = subprocess.PIPE,
    ) -> subprocess.Popen[str]:
        own = ("-A", app, "-c", "1", "-n", name)
        process = self._start("start", *own, *options, folder=folder, log=log)
        self.started.append(process)
        return process

    def run(self, *arguments: str, folder: Path | None = None) -> subprocess.CompletedProcess[str]:
        process = self._start(*arguments, folder=folder)
        out, err = process.communicate(timeout=60)
        return subprocess.CompletedProcess(arguments, process.returncode, out, err)

    def enqueue(self, job: Job) -> str:
        put = self.client.put(f"{self.space}queue/default/ready/5", encode_job(job), sequence=True)
        return put.key.decode().rpartition("/")[2]

    def wait(self, prefix: str, holding: bytes = b"") -> coord.KeyValue:
        """Return the first key under a prefix of the space whose value has `holding` in it."""
        prefix = self.space + prefix
        found = self.client.get(prefix, prefix=True)
        fit = [kv for kv in found.kvs if holding in kv.value]
        if fit:
            return fit[0]
        with self.client.watch(prefix, prefix=True, start_revision=found.revision + 1) as changes:
            for batch in changes:
                for event in batch.events:
                    if event.kind is coord.EventKind.PUT and holding in event.kv.value:
                        return event.kv
        raise AssertionError("the watch ended")

    def ending(self, item: str) -> JobOutcome:
        outcome = decode_outcome(self.wait(f"queue/default/done/{item}").value)
        assert outcome is not None
        return outcome

    def _start(
        self, *arguments: str, folder: Path | None = None, log: int = subprocess.PIPE
    ) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-m", "coord.cli", "worker", *arguments, "--space", self.space],
            stdout=subprocess.PIPE,
            stderr=log,
            env=self._environment,
            cwd=folder,
            text=True,
        )


@pytest.fixture
def shop(client: coord.Client, endpoints: str, request: pytest.FixtureRequest) -> Iterator[Shop]:
    shop = Shop(client, endpoints, f"{request.node.name}/")
    yield shop
    for process in shop.started:
        if process.poll() is None:
            process.send_signal(signal.SIGCONT)
            process.kill()
        process.communicate(timeout=20)


def test_a_worker_runs_enqueued_jobs_and_prints_a_summary_at_shutdown(shop: Shop) -> None:
    item = shop.enqueue(Job("double", {"number": 4}))
    worker = shop.worker("w")
    outcome = shop.ending(item)
    worker.terminate()
    _, told = worker.communicate(timeout=20)
    told_of = result(outcome)
    assert isinstance(told_of, dict)
    assert told_of["number"] == 8
    assert "worker w has stopped. Jobs: 1 done\n" in told
    assert worker.returncode == 0


def test_a_stopping_worker_lets_a_job_finish_within_the_grace_period(
    shop: Shop, tmp_path: Path
) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    item = shop.enqueue(Job("read", {"pipe": str(pipe)}))
    worker = shop.worker("w")
    shop.wait("progress/", b"reading")
    worker.terminate()
    shop.wait("worker/w", b'"ending":"stop"')
    pipe.write_text("written late")
    _, told = worker.communicate(timeout=20)
    assert result(shop.ending(item)) == "written late"
    assert "Jobs: 1 done\n" in told


def fill(pipe: int) -> None:
    """Write to a pipe until it takes nothing more, without changing how others write to it."""
    own = os.open(f"/proc/self/fd/{pipe}", os.O_WRONLY | os.O_NONBLOCK)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(own, b".")
    os.close(own)


@pytest.mark.skipif(sys.platform != "linux", reason="this machine cannot open a pipe again")
def test_a_worker_ends_though_nobody_reads_its_log(shop: Shop) -> None:
    unread, log = os.pipe()
    worker = shop.worker("w", log=log)
    shop.ending(shop.enqueue(Job("double", {"number": 4})))
    fill(log)
    worker.terminate()
    assert worker.wait(timeout=20) == 0
    os.close(unread)
    os.close(log)


def test_a_worker_exits_cleanly_although_its_log_is_closed(shop: Shop) -> None:
    worker = shop.worker("w")
    assert worker.stderr is not None
    worker.stderr.readline()
    worker.stderr.close()
    shop.ending(shop.enqueue(Job("double", {"number": 4})))
    worker.terminate()
    assert worker.wait(timeout=20) == 0


def test_a_second_signal_hands_back_at_once_and_names_it(shop: Shop, tmp_path: Path) -> None:
    item = shop.enqueue(Job("hang", {"started": str(tmp_path / "pid")}))
    worker = shop.worker("w", "--ttl", "60")
    shop.wait("progress/", b"hanging")
    worker.terminate()
    worker.send_signal(signal.SIGQUIT)
    _, told = worker.communicate(timeout=20)
    assert f"0 done; returned to the queue: default:{item}" in told
    assert shop.wait("queue/default/ready/").claims == 0
    assert not runs(int((tmp_path / "pid").read_text()))


def test_a_crash_and_a_lost_worker_count_as_unanswered_requests(shop: Shop, tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    backoff = Backoff(base_ms=3_600_000, max_ms=3_600_000, patient=True)
    shop.enqueue(Job("leave", backoff=backoff))
    shop.enqueue(Job("read", {"pipe": str(pipe)}, backoff=backoff))
    worker = shop.worker("first", "--ttl", "1")
    crashed = shop.wait("queue/default/later/")
    shop.wait("progress/", b'"by":"first"')
    worker.kill()
    returned = shop.wait("queue/default/ready/")
    assert decode_job(crashed.value)._unanswered_unix_ms > 0
    assert decode_job(returned.value)._unanswered_unix_ms > 0


def test_the_job_of_a_killed_worker_is_done_by_another_as_the_second_attempt(
    shop: Shop, tmp_path: Path
) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    item = shop.enqueue(Job("read", {"pipe": str(pipe)}))
    first = shop.worker("first", "--ttl", "1")
    shop.wait("progress/", b'"by":"first"')
    child = json.loads(shop.wait("worker/first").value)["children"][0]
    first.kill()
    first.communicate(timeout=20)
    shop.worker("second", "--ttl", "1")
    shop.wait("progress/", b'"by":"second"')
    pipe.write_text("once")
    outcome = shop.ending(item)
    assert (outcome.state, outcome.attempt, outcome.worker) == (State.DONE, 2, "second")
    assert [(each.number, each.cause) for each in outcome.history] == [(1, "its worker was lost")]
    assert not runs(child)
    assert shop.client.get(f"{shop.space}queue/default/done/", prefix=True).count == 1


def test_a_worker_frozen_beyond_its_lease_records_nothing_when_it_resumes(
    shop: Shop, tmp_path: Path
) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    item = shop.enqueue(Job("read", {"pipe": str(pipe)}))
    first = shop.worker("first", "--ttl", "1", "--no-steward")
    shop.wait("progress/", b'"by":"first"')
    first.send_signal(signal.SIGSTOP)
    shop.wait("queue/default/ready/")
    shop.worker("second", "--ttl", "5")
    shop.wait("progress/", b'"by":"second"')
    pipe.write_text("for both")
    outcome = shop.ending(item)
    first.send_signal(signal.SIGCONT)
    after = [shop.enqueue(Job("noop")) for _ in range(3)]
    assert [shop.ending(each).state for each in after] == [State.DONE] * 3
    again = decode_outcome(shop.client.get(f"{shop.space}queue/default/done/{item}").kvs[0].value)
    assert (outcome.worker, outcome.attempt) == ("second", 2)
    assert again == outcome
    first.terminate()
    _, told = first.communicate(timeout=20)
    assert "session lost" in told


def test_a_worker_that_is_only_steward_moves_delayed_jobs_and_runs_none(
    shop: Shop, endpoints: str
) -> None:
    with App(endpoints, space=shop.space) as app:
        job = Job("noop", due_unix_ms=app.timer.now_unix_ms() + 200)
        handle = app.handle(app.jobs.enqueue("default", job))
        steward = shop._start("start", "--only-steward")
        shop.started.append(steward)
        shop.wait("queue/default/ready/")
        steward.terminate()
        assert "only the steward" in steward.communicate(timeout=20)[1]
        assert (steward.returncode, handle.status().state) == (0, State.READY)
    assert "Missing option '-A' / '--app'" in shop.run("start").stderr
    assert "mutually exclusive" in shop.run("start", "--only-steward", "--no-steward").stderr


def test_a_worker_without_queues_serves_those_that_its_application_declares(
    shop: Shop, tmp_path: Path
) -> None:
    (tmp_path / "mailer.py").write_text(
        "from coord.workers import App\n"
        "app = App()\n"
        "for queue in ('mail', 'video'):\n"
        "    app.job(name=queue, queue=queue)(lambda: None)\n"
    )
    shop.client.put(f"{shop.space}queue/mail/ready/5", encode_job(Job("mail")), sequence=True)
    worker = shop.worker("w", "--until-empty", "-X", "video", app="mailer", folder=tmp_path)
    assert " for default, mail, on" in worker.communicate(timeout=60)[1]
    assert shop.client.get(f"{shop.space}queue/mail/done/", prefix=True).count == 1


def test_errors_are_counted_retried_and_recorded_by_commands(shop: Shop, endpoints: str) -> None:
    def run(*words: str) -> str:
        ran = CliRunner().invoke(main, [*words, "--endpoints", endpoints, "--space", shop.space])
        assert ran.exit_code == 0, ran.output
        return ran.stdout

    for number in (1, 2, 3):
        shop.enqueue(Job("read", {"pipe": f"/nowhere/{number}"}, attempts_max=1))
    worker = shop.worker("w", "--until-empty", "-Q", "default", "-Q", "other")
    assert " for default, other" in worker.communicate(timeout=60)[1]
    (group,) = json.loads(run("errors", "-w", "json"))
    assert (group["dead"], group["text"][-12:]) == (3, "directory: #")
    assert json.loads(run("top", "-w", "json"))["errors"] == [group | {"message": ""}]
    assert run("errors", "--retry", group["id"], "--yes") == "retried 3 jobs\n"
    (record,) = json.loads(run("activity", "retry", "-w", "json"))
    assert (record["source"], record["count"]) == ("command", 3)
    assert "and 2 more" in run("activity")


def test_a_worker_for_a_pattern_runs_queues_that_appear_later(shop: Shop, endpoints: str) -> None:
    def run(*words: str) -> Result:
        return CliRunner().invoke(main, [*words, "--endpoints", endpoints, "--space", shop.space])

    worker = shop.worker("w", "-Q", "mail.*")
    shop.wait("worker/", b"mail.*")
    for queue in ("mail.eu", "mail.us", "mail.eu"):
        submitted = run("job", "submit", "noop", "--queue", queue)
        assert (submitted.exit_code, submitted.stderr) == (0, "")
        assert run("job", "wait", submitted.stdout.strip()).exit_code == 0
    assert "runs queue other" in run("job", "submit", "noop", "--queue", "other").stderr
    assert "queues: mail.*;" in run("worker", "show", "w").stdout
    assert "mail.*" in run("top").stdout
    assert run("queue", "pause", "mail.new", "--known").exit_code == 0
    doctor = run("doctor").stdout.splitlines()
    [unserved] = [line for line in doctor if "no live worker runs this queue" in line]
    assert "queue other" in unserved
    worker.terminate()
    assert "3 done" in worker.communicate(timeout=60)[1]

    for number in range(70):
        assert run("job", "submit", "noop", "--queue", f"tenant.{number}").exit_code == 0
    worker = shop.worker("all", "-Q", "*", "--until-empty")
    assert "71 done" in worker.communicate(timeout=60)[1]


def test_a_killed_child_costs_an_attempt_and_no_worker(shop: Shop, tmp_path: Path) -> None:
    started = tmp_path / "pid"
    item = shop.enqueue(Job("hang", {"started": str(started)}, attempts_max=1))
    shop.worker("w")
    shop.wait("progress/", b"hanging")
    os.kill(int(started.read_text()), signal.SIGKILL)
    outcome = shop.ending(item)
    after = shop.ending(shop.enqueue(Job("noop")))
    assert outcome.state is State.DEAD
    assert "child process killed by SIGKILL" in outcome.cause
    assert after.state is State.DONE


def test_workers_are_listed_inspected_and_drained(shop: Shop, tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    item = shop.enqueue(Job("read", {"pipe": str(pipe)}))
    worker = shop.worker("w", "--tag", "blue")
    shop.wait("worker/w", b'"held":1')
    shop.wait("progress/", b"reading")
    listed = json.loads(shop.run("list", "-w", "json").stdout)
    shown = shop.run("show", "w", "--stacks")
    assert [(entry["name"], entry["tags"], entry["held"]) for entry in listed] == [
        ("w", ["blue"], 1)
    ]
    assert f"default:{item} read attempt 1" in shown.stdout
    assert "in read" in shown.stdout
    late = shop.run("drain", "w", "--wait", "0.1")
    assert late.returncode == ExitCode.UNAVAILABLE
    pipe.write_text("read")
    worker.communicate(timeout=20)
    assert shop.ending(item).state is State.DONE
    gone: Any = shop.run("stop", "w")
    assert gone.returncode == ExitCode.NOT_DONE
    assert "no live worker named 'w'" in gone.stderr


def test_an_application_that_is_not_there_is_misuse(shop: Shop) -> None:
    process = shop.run("start", "-A", "no.such:app", "-c", "1")
    assert process.returncode == ExitCode.MISUSE
    assert "no.such" in process.stderr


@pytest.mark.parametrize(
    ("options", "why"),
    [
        (("-A", "sample app"), "'sample app' is neither a module"),
        (("-A", "sample_app:app", "--ttl", "1e99"), "--ttl"),
        (("-A", "sample_app:app", "--grace", "nan"), "--grace"),
        (("-A", "sample_app:app", "--child-memory-hard", "10K"), "alone takes"),
    ],
)
def test_a_worker_that_could_run_nothing_does_not_start_and_says_why(
    shop: Shop, options: tuple[str, ...], why: str
) -> None:
    process = shop.run("start", "-c", "1", *options)
    assert process.returncode == ExitCode.MISUSE
    assert why in process.stderr
    assert "Attribute(" not in process.stderr


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("import nosuch\n", "ModuleNotFoundError: No module named 'nosuch'"),
        ("def f(:\n", "SyntaxError: invalid syntax (faulty_app.py, line 1)"),
        ("raise ValueError('no url\\nset it')\n", "ValueError: no url"),
        ("x = 1\n", "there is no App; found: x"),
        (None, "No module named 'faulty_app'"),
    ],
)
def test_an_application_error_is_shown_last_after_only_its_own_traceback(
    shop: Shop, tmp_path: Path, source: str | None, said: str
) -> None:
    if source is not None:
        (tmp_path / "faulty_app.py").write_text(source)
    process = shop.run("start", "-c", "1", "-A", "faulty_app", folder=tmp_path)
    assert process.returncode == ExitCode.MISUSE
    last = process.stderr.splitlines()[-1]
    assert last.startswith(f"coord: cannot import the app faulty_app: {said} (see ")
    assert "importlib" not in process.stderr
    assert "coord/workers" not in process.stderr


def test_children_are_replaced_when_the_source_changes(shop: Shop, tmp_path: Path) -> None:
    source = tmp_path / "changing_app.py"
    text = "from coord.workers import App\napp = App()\n@app.job\ndef which() -> int: return {}\n"
    source.write_text(text.format(1))
    shop.worker("w", "--reload", app="changing_app:app", folder=tmp_path)
    first = shop.ending(shop.enqueue(Job("which")))
    source.write_text(text.format(22))
    found: list[bytes] = []

    def has_changed() -> bool:
        found.append(bytes(shop.ending(shop.enqueue(Job("which"))).result))
        return found[-1] == b"22"

    until(has_changed, lambda: repr(found))
    assert bytes(first.result) == b"1"


DURABLE_APP = """from coord.workers import App, Flow
app = App()
@app.job
def refund(flow: Flow): return {}
"""


@pytest.mark.parametrize("trigger", ["edit", "signal"])
def test_a_reload_replays_suspended_jobs(
    shop: Shop, endpoints: str, tmp_path: Path, trigger: str
) -> None:
    source = tmp_path / "refunds.py"
    source.write_text(DURABLE_APP.format("first_bug"))

    def wait_for_suspension(cause: str) -> None:
        until(lambda: cause in repr(handle.status().job), lambda: repr(handle.status()))

    def deploy(expression: str) -> None:
        source.write_text(DURABLE_APP.format(expression))
        if trigger == "signal":
            worker.send_signal(signal.SIGHUP)

    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
        tempfile.TemporaryDirectory() as short_folder,
        App(endpoints, space=shop.space) as app,
    ):
        manager.bind(f"{short_folder}/notify")
        shop._environment["NOTIFY_SOCKET"] = manager.getsockname()
        options = ["--reload"] if trigger == "edit" else []
        worker = shop.worker("w", *options, app="refunds:app", folder=tmp_path)

        @app.job
        def refund(flow: Flow): ...

        handle = refund.enqueue()
        wait_for_suspension("first_bug")
        # The worker's start also causes one replay, so it takes two reloads to show anything.
        deploy("another_bug")
        wait_for_suspension("another_bug")
        deploy("'paid'")
        assert handle.result(timeout=30) == "paid"


@pytest.mark.parametrize(
    ("option", "former"),
    [("--reload", ""), ("-c2", ""), ("-c2", "@app.job\ndef added(gone: int): ...\n")],
    ids=["reload", "new_function", "new_signature"],
)
def test_code_that_is_saved_after_the_first_child_has_imported_it_gets_its_jobs(
    shop: Shop, endpoints: str, tmp_path: Path, option: str, former: str
) -> None:
    head = f"from coord.workers import App\napp = App(endpoints={endpoints!r})\n"
    new = f"{head}@app.job\ndef added() -> int: return 22\n"
    (tmp_path / "saved_app.py").write_text(f"{head}{former}open(__file__, 'w').write({new!r})\n")
    # Without addresses of its own, the worker imports the application before anything else.
    shop.worker("w", option, "--endpoints=required", app="saved_app", folder=tmp_path)
    assert bytes(shop.ending(shop.enqueue(Job("added"))).result) == b"22"


@pytest.mark.parametrize("with_children", [False, True])
def test_the_programs_of_jobs_end_with_a_killed_worker(
    shop: Shop, tmp_path: Path, with_children: bool
) -> None:
    pids = tmp_path / "pids"
    shop.enqueue(Job("start_programs", {"pids": str(pids), "then": "wait"}))
    worker = shop.worker("w", app="stopping_app:app")
    shop.wait("progress/", b"running")
    programs = [int(pid) for pid in pids.read_text().split()]
    assert list(map(runs, programs)) == [True, True]
    if with_children:
        worker.send_signal(signal.SIGSTOP)
        for child in json.loads(shop.wait("worker/w").value)["children"]:
            os.kill(child, signal.SIGKILL)
    worker.kill()
    until(lambda: not any(map(runs, programs)), "a program goes on")


def test_log_and_doctor_name_the_job_and_line_that_block_the_loop(
    shop: Shop, endpoints: str
) -> None:
    shop.enqueue(Job("sleep_async"))
    item = shop.enqueue(Job("block"))
    worker = shop.worker("w", "-c", "2", app="stopping_app:app")
    shop.wait("worker/w", b"blocks the event loop")
    doctor = _coord("doctor", "--space", shop.space, "--endpoints", endpoints)
    worker.send_signal(signal.SIGQUIT)
    _, told = worker.communicate(timeout=20)
    line = (HERE / "stopping_app.py").read_text().splitlines().index("    _library_call()") + 1
    assert told.count("the event loop is blocked") == 1
    for text in (doctor, told):
        assert re.search(f"default:{item}.*stopping_app.py:{line} in _convert", text)


def _coord(*arguments: str) -> str:
    command = [sys.executable, "-m", "coord.cli", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout


def test_worker_and_commands_use_the_address_of_the_application(
    shop: Shop, endpoints: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = f"from coord.workers import App\napp = App({endpoints!r})\n@app.job\ndef one(): ..."
    (tmp_path / "addressed.py").write_text(source)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COORD_ENDPOINTS", "required")
    del shop._environment["COORD_ENDPOINTS"]
    shop._environment["COORD_HOME"] = str(tmp_path / "home")
    shop.worker("w", app="addressed")
    job_id = _coord("job", "submit", "one", "-A", "addressed", "--space", shop.space)
    assert shop.ending(job_id.strip().split(":")[1]).state is State.DONE
    assert not (tmp_path / "home").exists()
