"""An old child does not run alongside a rerun, whenever it starts or the command dies."""

import pytest

from coord.errors import Refused
from coord.workers import App, Flow, Kit, NoRetry, Pipeline, Stage, Unique, listed
from coord.workers.jobs.operations import old_children
from coord.workers.schedules.manual_runs import single_run
from coord.workers.schedules.scheduler import chore, replaced_runs
from tests.workers.schedules.scheduler.test_old_children import DAY, denied

app = App()
version = []
sent = []


def current_version() -> str:
    return version[0]


def check() -> None:
    if version == ["old"]:
        raise NoRetry("the books are closed")


@app.job(queue="mail")
def send(text: str) -> None:
    sent.append(text)


@app.job
def relay(flow: Flow, text: str) -> None:
    send.enqueue(text)
    flow.sleep(hours=1)
    send.enqueue(text)


@app.job
def bill(flow: Flow, kind: str, count: int) -> None:
    text = flow.step(current_version)
    for number in range(count):
        keyed = send.options(unique=Unique(key=f"mail-{number}", policy="keep"))
        {"plain": send, "durable": relay, "keyed": keyed}[kind].enqueue(text)
    flow.step(check)


@pytest.fixture
def kit():
    sent.clear()
    version[:] = ["old"]
    with Kit(app) as kit:
        app.jobs.pause("mail")
        yield kit


def fail_once(kit, way, kind="plain", count=1):
    work = bill.call(kind, count)
    if way == "stage":
        work = Pipeline("night", (Stage("bill", listed(work)),))
    app.schedule("s", "0 1 * * *", work)
    kit.advance(minutes=90)
    version[:] = ["new"]


def rerun(way, monkeypatch):
    first = app.schedules.runs("s")[0].id
    if way == "request":
        monkeypatch.setattr(single_run, "run_now", denied)
    if way == "redo":
        app.flows.redo(first, "current_version")
    elif way == "stage":
        app.pipelines.retry(first, stage="bill", again=True)
    else:
        app.schedules.run("s", due=DAY, again=True)


@pytest.mark.parametrize(
    ("way", "kind", "count"),
    [
        *((way, "durable", 1) for way in ("run", "request", "redo", "stage")),
        ("run", "keyed", 1),
        ("request", "keyed", 1),
        ("stage", "keyed", 1),
        ("redo", "plain", 25),
    ],
)
def test_old_children_do_not_run_if_the_command_dies_after_the_start(
    kit, monkeypatch, way, kind, count
):
    async def never_reached(*_, **__):
        return []

    fail_once(kit, way, kind, count)
    monkeypatch.setattr(old_children, "_cancel", never_reached)
    rerun(way, monkeypatch)
    kit.run()
    app.jobs.resume("mail")
    kit.advance(hours=3)
    assert sent == ["new"] * (2 if kind == "durable" else count)


def claim_after_check(monkeypatch, module):
    """Let a worker take the waiting child directly after a check has accepted it."""
    blocking_children = module.blocking_children

    async def check_and_claim(job_space, children, *args):
        blocking = await blocking_children(job_space, children, *args)
        queue = job_space.places.queue("mail")
        lease = await job_space.leases.lease_for(3_600_000)
        for child in children:
            if child.kv.key.startswith(queue.ready):
                held = queue.held_by("other") + child.id.item.encode()
                await job_space.client.put(held, child.kv.value, lease=lease)
                await job_space.client.delete(child.kv.key)
        return blocking

    monkeypatch.setattr(module, "blocking_children", check_and_claim)


@pytest.mark.parametrize("way", ["run", "request", "redo", "stage"])
def test_a_rerun_is_rejected_if_a_child_starts_after_the_check(kit, monkeypatch, way):
    fail_once(kit, way)
    claim_after_check(monkeypatch, old_children)
    with pytest.raises(Refused, match="unfinished child jobs"):
        rerun(way, monkeypatch)
    assert [run.state for run in app.schedules.runs("s")] == ["failed"]


def test_a_backfill_waits_for_a_child_that_starts_after_the_check(kit, monkeypatch):
    fail_once(kit, "backfill")
    claim_after_check(monkeypatch, replaced_runs)
    app.schedules.start_backfill("s", DAY, DAY, again=True)
    kit.run()
    assert [run.state for run in app.schedules.runs("s")] == ["failed"]
    assert app.schedules.intervals("s")[0].state == "owed"


@app.job
def fan(flow: Flow) -> None:
    text = flow.step(current_version)
    for _ in range(2):
        send.enqueue(text)
    if text == "old":
        flow.step(check)


def test_a_backfill_stops_the_old_children_of_all_its_runs(kit, monkeypatch):
    async def never_reached(*_, **__):
        return []

    night = Pipeline("night", (Stage("fan", listed(fan.call()), on_failure="continue"),))
    app.schedule("s", "0 1,2,3 * * *", night)
    kit.advance(hours=4)
    version[:] = ["new"]
    monkeypatch.setattr(old_children, "_cancel", never_reached)
    for module in (old_children, chore):
        monkeypatch.setattr(module, "STOPPED_MAX", 3)
    app.schedules.start_backfill("s", DAY, DAY, stage="fan", again=True, max_running=3)
    kit.advance(minutes=1)
    app.jobs.resume("mail")
    kit.run()
    assert sent == ["new"] * 6
