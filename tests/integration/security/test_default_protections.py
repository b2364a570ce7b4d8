"""What plain `Encryption` and a role for one queue protect, with real members and workers."""

import os
import subprocess
import sys

import pytest

from coord.testing.local_cluster import started_cluster, stop, wait_for
from coord.workers import App, Job, State
from tests.waiting import until

pytestmark = pytest.mark.integration
MARKER = "MARKER-4111"
SHOP = """
import os, sys, time
from datetime import timedelta
from coord.workers import *

old = {"sealed": False, "covers_output": False} if os.environ.get("OLD") else {}
app = App(name="shop", codecs=[Encryption({1: bytes(32)}, **old)])

@app.job(max_attempts=2, backoff=Backoff(base=0.01))
def charge(ctx: Context, card: str) -> str:
    print("charging", card)
    if ctx.position is None:
        ctx.checkpoint({"card": card, "large": "x" * 3_900})
        ctx.progress(1, 2, card)
        raise Snooze(after=0.01)
    ctx.progress(2, 2, card)
    assert app.handle(ctx.id).status()  # so the report has been sent
    if ctx.attempt == 1:
        raise Retry(card) from ValueError(card)
    return ctx.position["card"]

@app.job(max_attempts=1)
def fail(card: str, how: str) -> object:
    print(card * (20_000 if how == "long log" else 1), flush=True)
    if how == "crash":
        os._exit(3)
    if how == "result":
        return type(card, (), {})()
    raise {"skip": Skip, "refuse": NoRetry}.get(how, ValueError)(card)

@app.job(max_attempts=1)
def report(ctx: Context) -> None:
    raise KeyError(ctx.run.params["card"])

@app.job
def pay(flow: Flow, card: str) -> str:
    def book(card: str) -> str:
        print(card)
        if flow.position is None:
            flow.checkpoint(card)
            raise OSError(card)
        return flow.position

    flow.progress(1, 2, card)
    return flow.step(book, card) + flow.wait("code", str)

@app.job
def echo(text: str) -> str:
    return text
"""
EVERY_PATH = f"""
from shop import *
card = {MARKER!r}
payment = pay.enqueue(card)
payment.signal("code", card)
hows = ("error", "long log", "crash", "result", "skip", "refuse")
failing = [fail.enqueue(card, how) for how in hows]
app.schedule("s", "@yearly", report, params={{"card": card}})
failing.append(app.handle(app.schedules.run("s")))
assert charge.enqueue(card).result(timeout=60) == card
assert payment.result(timeout=60) == card * 2
for handle in failing:
    handle.wait(timeout=60)
"""


class Site:
    def __init__(self, folder, endpoints):
        self.folder = folder
        self.env = os.environ | {"COORD_ENDPOINTS": endpoints}
        self.app = App(endpoints)
        (folder / "shop.py").write_text(SHOP)

    def python(self, *words, code=0, **variables):
        ran = subprocess.run(
            [sys.executable, *words], cwd=self.folder, env=self.env | variables, check=False,
            capture_output=True, text=True, timeout=120,
        )  # fmt: skip
        assert ran.returncode == code, ran.stdout + ran.stderr
        return ran.stdout + ran.stderr

    def coord(self, line, code=0, **variables):
        return self.python("-m", "coord.cli", *line.split(), code=code, **variables)

    def start(self, line):
        command = [sys.executable, "-m", "coord.cli", *line.split()]
        return subprocess.Popen(command, cwd=self.folder, env=self.env, stderr=subprocess.DEVNULL)

    def outcome(self, queue, job):
        return self.app.handle(self.app.jobs.enqueue(queue, job)).wait(timeout=60)


@pytest.fixture
def site(tmp_path):
    (tmp_path / "stored/member").mkdir(parents=True)
    with started_cluster(tmp_path / "stored/member", nodes=1) as cluster:
        site = Site(tmp_path, cluster.endpoints)
        with site.app:
            yield site


def test_neither_a_member_nor_a_backup_has_what_an_application_passes(site):
    follower = site.start("backup follow stored/continuous")
    worker = site.start("worker start -A shop -c 2")
    try:
        site.python("-c", EVERY_PATH)
        assert "-A" in site.coord(f"job submit echo text={MARKER}", code=2)
        site.coord(f"job submit echo text={MARKER} -A shop")
        forged = site.outcome("default", Job("echo", {"text": "forged"}))
        assert (forged.state, forged.cause[:24]) == (State.DEAD, "echo requires encryption")
        errors = site.coord("errors")
        until(lambda: any((site.folder / "stored/continuous").rglob("*")))
    finally:
        stop(worker)
        stop(follower)
    site.coord("snapshot save stored/saved")
    # A backup is compressed, so it is searched after a restore.
    site.coord(
        "snapshot restore stored/continuous --name n1 --data-dir stored/restored "
        "--initial-cluster n1=tcp://127.0.0.1:1"
    )
    for place in ("member", "restored", "saved"):
        path = site.folder / "stored" / place
        stored = b"".join(file.read_bytes() for file in (path, *path.rglob("*")) if file.is_file())
        assert b"requires encryption" in stored, place
        assert MARKER.encode() not in stored, place
    assert "ValueError: encrypted" in errors
    assert "KeyError: encrypted" in errors


def test_an_existing_application_comes_to_require_seals_and_loses_no_job(site):
    enqueue = "from shop import *; print(echo.options(delay={}).enqueue('a').id)"
    ready, later = (site.python("-c", enqueue.format(s), OLD="1").strip() for s in (0, 3600))
    schedule = "from shop import *; app.schedule('s', '@yearly', echo.call('b'))"
    site.python("-c", schedule, OLD="1")
    worker = site.start("worker start -A shop -c 1")
    try:
        assert site.app.handle(ready).wait(timeout=60).state is State.DONE
        assert "coord job seal" in site.coord("doctor")
        assert "Jobs sealed: 1" in site.coord("job seal -A shop", code=1)
        assert site.outcome("default", Job("echo", {"text": "plain"})).state is State.DONE
        site.python("-c", schedule)
        site.coord("job seal -A shop")
        assert "coord job seal" not in site.coord("doctor")
        late = site.app.jobs.enqueue("default", Job("echo", {"text": "late"}))
        assert site.app.handle(late).wait(timeout=60).state is State.DEAD
        parked = site.python("-c", enqueue.format(0), OLD="1").strip()
        wait_for(lambda: site.app.handle(parked).status().state is State.PARKED, 60, str)
        assert "coord job seal" in site.coord("doctor", code=1)
        site.coord("job seal -A shop")
        assert site.app.handle(parked).wait(timeout=60).state is State.DONE
        site.coord(f"job retry {late}")
        site.coord(f"job wake {later}")
        assert site.coord(f"job wait {later} {late} -A shop").split()[1::2] in (
            ['"a"', '"late"'],
            ['"late"', '"a"'],
        )
    finally:
        stop(worker)


def test_the_queue_of_a_role_runs_only_its_own_functions(site):
    (site.folder / "plain.py").write_text(
        "from coord.workers import App\napp = App()\n"
        "app.job(name='send', queue='mail')(lambda: 1)\napp.job(name='refund')(lambda: 1)\n"
    )
    worker = site.start("worker start -A plain -c 1 -Q *")
    try:
        assert site.outcome("mail", Job("refund")).state is State.DONE
        site.coord("role add web --like enqueuer --queue mail")
        assert "a role is restricted to that queue" in site.outcome("mail", Job("refund")).cause
        assert site.outcome("mail", Job("send")).state is State.DONE
        assert site.outcome("other", Job("refund")).state is State.DONE
        site.coord("role remove web")
        assert site.outcome("mail", Job("refund")).state is State.DONE
    finally:
        stop(worker)
