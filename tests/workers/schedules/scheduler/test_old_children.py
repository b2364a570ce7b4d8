"""A new run of a due time cancels what the failed functions of the old one have left under way."""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from coord.errors import ErrorCode, Refused
from coord.workers import App, Flow, Kit, NoRetry, Pipeline, Stage, Unique, listed
from coord.workers.errors import NotEnded
from coord.workers.schedules.manual_runs import single_run

app = App()
broken: set[int] = set()
sent: list[int] = []
DAY = "2026-01-01"


def check(day: int) -> None:
    if day in broken:
        raise NoRetry("the books are closed")


@app.job(queue="mail")
def send(day: int) -> None:
    sent.append(day)


@app.job
def bill(flow: Flow) -> None:
    child = send.enqueue(flow.run.day.day)
    flow.step(check, flow.run.day.day)
    child.result()


NIGHT = Pipeline("night", (Stage("bill", listed(bill.call())),))


@pytest.fixture
def kit() -> Iterator[Kit]:
    broken.clear()
    sent.clear()
    with Kit(app) as kit:
        app.jobs.pause("mail")
        yield kit


def two_nights(kit: Kit, work: Any, *failing: int) -> None:
    broken.update(failing)
    app.schedule("s", "0 1 * * *", work, overlap="skip")
    kit.advance(days=2)
    broken.clear()


def delivered(kit: Kit) -> list[int]:
    kit.run()
    app.jobs.resume("mail")
    kit.run()
    return sorted(sent)


def denied(*_: object, **__: object) -> None:
    raise Refused("not for this role", ErrorCode.PERMISSION_DENIED)


@pytest.mark.parametrize("work", [NIGHT, bill.call()], ids=["pipeline", "job"])
@pytest.mark.parametrize("way", ["run", "backfill", "request"])
def test_a_rerun_cancels_only_the_old_children_of_its_own_day(
    kit: Kit, work: Any, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    two_nights(kit, work, 1, 2)
    if way == "request":
        monkeypatch.setattr(single_run, "run_now", denied)
    if way == "backfill":
        app.schedules.start_backfill("s", DAY, DAY, again=True)
    else:
        app.schedules.run("s", due=DAY, again=True)
    assert delivered(kit) == [1, 2]


@pytest.mark.parametrize("again", [False, True])
@pytest.mark.parametrize("is_marked", [False, True])
def test_a_cancelled_run_sends_once(kit: Kit, again: bool, is_marked: bool) -> None:
    two_nights(kit, NIGHT)
    app.pipelines.cancel(app.schedules.runs("s")[0].id)
    kit.run()
    if is_marked:
        app.schedules.mark_done("s", DAY, reason="not needed")
    app.schedules.run("s", due=DAY, again=again)
    assert delivered(kit) == [1]


def test_a_refused_request_cancels_nothing(kit: Kit) -> None:
    two_nights(kit, NIGHT, 1)
    with pytest.raises(NotEnded):
        app.schedules.run("s", due=DAY, again=True)
    assert delivered(kit) == [1, 2]


@app.job
def announce(flow: Flow) -> None:
    send.enqueue(flow.run.day.day)


@pytest.mark.parametrize("way", ["job", "pipeline", "backfill", "stage"])
def test_again_is_refused_until_the_children_of_a_successful_run_have_ended(kit, way):
    pipeline = Pipeline("night", (Stage("announce", listed(announce.call())),))
    two_nights(kit, announce.call() if way == "job" else pipeline)

    def again():
        if way == "backfill":
            app.schedules.start_backfill("s", DAY, DAY, again=True)
        elif way == "stage":
            first = min(app.schedules.runs("s"), key=lambda run: run.number)
            app.pipelines.retry(first.id, stage="announce", again=True)
        else:
            app.schedules.run("s", due=DAY, again=True)

    with pytest.raises(Refused, match=r"unfinished child jobs.*: mail:\w+\. Wait"):
        again()
    assert delivered(kit) == [1, 2]
    again()
    assert delivered(kit) == [1, 1, 2]


def total() -> int:
    return -1 if broken else 100


@app.job
def upload_late(flow: Flow) -> None:
    amount = flow.step(total)
    flow.sleep(minutes=40)
    send.options(delay=2 * 3_600 if amount < 0 else 0).enqueue(amount)


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_a_backfill_waits_for_children_that_were_enqueued_after_its_request(kit, is_pipeline):
    pipeline = Pipeline("night", (Stage("upload", listed(upload_late.call())),))
    app.jobs.resume("mail")
    broken.add(1)
    app.schedule("s", "0 1,2 * * *", pipeline if is_pipeline else upload_late.call())
    kit.advance(minutes=90)
    broken.clear()
    app.schedules.start_backfill("s", DAY, DAY, again=True)
    kit.advance(hours=4)
    assert sent == [100, -1, 100]  # the next regular run, the old child, and its correction


@app.job(unique=Unique(policy="keep"))
def send_in_parts(flow: Flow) -> None:
    flow.step(record_first_part)
    send.enqueue(2).result()


def record_first_part() -> None:
    sent.append(1)


@app.job
def bill_with_key(flow: Flow, how: str) -> None:
    if how == "started":
        send_in_parts.enqueue()
    elif how == "window":
        send.options(unique=Unique(policy="keep", window_ms=7_200_000)).enqueue(7)
    else:
        send.options(unique=Unique(policy="keep")).enqueue(flow.step(total))
    flow.step(check, 1)


@pytest.mark.parametrize("way", ["run", "stage"])
@pytest.mark.parametrize(
    ("how", "expected"),
    [("unshared", [100]), ("joined", [-1, 100]), ("window", [7]), ("started", [1, 2])],
)
def test_again_replaces_a_child_with_a_unique_key_unless_it_is_shared(kit, way, how, expected):
    broken.add(1)
    stage = Stage("bill", listed(bill_with_key.call(how)))
    app.schedule("s", "0 1 * * *", Pipeline("night", (stage,)))
    kit.advance(minutes=90)
    broken.clear()
    if how == "joined":
        send.options(unique=Unique(policy="keep")).enqueue(-1)

    def again():
        if way == "run":
            app.schedules.run("s", due=DAY, again=True)
        else:
            app.pipelines.retry(app.schedules.runs("s")[0].id, stage="bill", again=True)

    if how in ("window", "started"):
        with pytest.raises(Refused, match="coord job keep-children") as refusal:
            again()
        parent = re.search(r"keep-children (\S+)`", str(refusal.value))[1]
        assert len(app.flows.keep_children(parent)) == 1
    again()
    assert delivered(kit) == expected


@app.job(unique=Unique(policy="keep"))
def upload(flow: Flow, amount: int) -> None:
    flow.sleep(hours=2 if amount < 0 else 0)
    send.enqueue(amount).result()


@app.job
def report(flow: Flow, fails: bool) -> None:
    upload.enqueue(flow.step(total))
    flow.step(check, int(fails))


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("way", ["again", "redo"])
def test_a_started_child_with_a_unique_key_cannot_overwrite_its_correction(kit, way, fails):
    broken.add(1)
    app.schedule("s", "0 1 * * *", report.call(fails))
    kit.advance(minutes=90)
    broken.clear()

    def correct():
        if way == "redo":
            app.flows.redo(app.schedules.runs("s")[0].id, "total")
        else:
            app.schedules.run("s", due=DAY, again=True)

    with pytest.raises(Refused, match="unfinished child jobs"):
        correct()
    upload.find(amount=-1).cancel()
    kit.run()
    correct()
    kit.advance(hours=3)
    assert delivered(kit) == [100]
