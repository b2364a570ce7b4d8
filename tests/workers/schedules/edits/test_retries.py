"""A run belongs to its schedule until it has been sent: also when it is dead, or late."""

import asyncio
import re
from collections.abc import Iterator
from contextlib import nullcontext
from datetime import timedelta

import pytest

from coord.workers import (
    App,
    AsyncKit,
    Cron,
    Encryption,
    Job,
    Kit,
    Overlap,
    Pipeline,
    Schedule,
    Stage,
    State,
)
from coord.workers.codecs.chain import Codecs
from coord.workers.jobs.errors import NotReplayable
from coord.workers.jobs.fields.encoded import SEAL
from coord.workers.pipelines.spec import JobTemplate
from coord.workers.recovery.bulk_retry import replay_unseen
from coord.workers.schedules.schedule import Cause, ScheduleState
from coord.workers.schedules.scheduler.plan import plan
from coord.workers.schedules.scheduler.starting import ScheduleSnapshot, job_of
from coord.workers.timetable.intervals import Interval

MINUTE_MS = 60_000


class Shop:
    """A push that has died at 09:00, and whose provider is back."""

    def __init__(self):
        self.app, self.sent, self.is_down = App(), list[str](), True
        self.kit = Kit(self.app, start="2031-03-03T08:59:00Z")

        @self.app.job(name="push", max_attempts=1, expires_after=timedelta(minutes=30))
        async def push(text: str) -> None:
            if self.is_down:
                raise ConnectionError("503")
            self.sent.append(text)

        self.push = push


@pytest.fixture
def shop() -> Iterator[Shop]:
    with (shop := Shop()).kit:
        shop.app.schedule("offer", "0 9 * * *", shop.push.call("1 euro"))
        shop.kit.advance(minutes=2)
        shop.is_down = False
        yield shop


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda it: it.app.schedules.pause("offer", why="wrong"), r"is paused \(wrong\)"),
        (lambda it: it.app.schedules.pause("offer", until="2031-03-05"), "is paused"),
        (lambda it: it.app.schedules.remove("offer"), "was removed"),
        (lambda it: it.app.schedules.edit("offer", args={"text": "9 euros"}), "was corrected"),
        (lambda it: it.kit.advance(minutes=30), "has expired at 2031-03-03T09:30"),
    ],
)
def test_retrying_a_run_of_a_changed_schedule_needs_force(shop, change, reason):
    (run,) = shop.app.schedules.runs("offer")
    change(shop)
    with pytest.raises(NotReplayable, match=reason):
        shop.app.jobs.replay(run.id)
    shop.app.jobs.replay(run.id, force=True)
    shop.kit.advance(minutes=1)
    assert shop.sent == ["1 euro"]


def test_an_import_that_only_adds_a_seal_is_no_correction(monkeypatch):
    app, sent = App(codecs=[Encryption({1: bytes(32)}, required=False)]), []

    @app.job(max_attempts=1)
    async def push(text: str) -> None:
        sent.append(text)
        raise ConnectionError("503")

    def import_sheet():
        plan = app.schedules.plan_import(b"name,job,cron,text\noffer,push,0 9 * * *,Hello")
        app.schedules.apply_plan(plan)
        return app.schedules.get("offer").schedule.job.args

    with Kit(app, start="2031-03-03T08:59:00Z") as kit:
        with monkeypatch.context() as before_the_upgrade:
            before_the_upgrade.setattr(Codecs, "with_seal", lambda _, job, args, added=(): args)
            assert SEAL not in import_sheet()
            kit.advance(minutes=2)
        assert SEAL in import_sheet()
        app.jobs.replay(app.schedules.runs("offer")[0].id)
        kit.advance(minutes=1)
    assert sent == ["Hello", "Hello"]


def test_other_edits_and_an_ended_pause_leave_a_retry_free(shop):
    store = shop.app.schedules
    store.pause("offer")
    store.edit("offer", cron="0 8 * * *", title="Offer")
    store.resume("offer")
    shop.app.jobs.replay(store.runs("offer")[0].id)
    shop.kit.advance(minutes=1)
    assert shop.sent == ["1 euro"]


@pytest.mark.parametrize("way", ["pipeline", "job", "forced"])
@pytest.mark.parametrize(
    ("stop", "reason"),
    [
        (lambda store: store.pause("night", why="wrong"), "night is paused (wrong)"),
        (lambda store: store.pause("night", until="2031-03-05"), "night is paused"),
        (lambda store: store.remove("night"), "night was removed"),
    ],
)
def test_a_repair_reports_a_stop_and_a_bulk_retry_skips_its_jobs(stop, reason, way, caplog):
    shop = Shop()
    night = Pipeline(
        "night", (Stage("send", (JobTemplate("push", {"text": "hi"}, max_attempts=1),)),)
    )

    async def work() -> None:
        async with AsyncKit(shop.app, start="2031-03-03T08:59:00Z") as kit:
            await kit.schedules.set(Schedule.of_pipeline("night", night, Cron("0 9 * * *")))
            await kit.advance(minutes=2)
            shop.is_down = False
            (dead,) = (await kit.store.list("default", State.DEAD)).jobs
            run = (await kit.schedules.runs("night"))[0].id
            assert "although" not in (await kit.pipelines.plan_retry(run))[0].why
            await stop(kit.schedules)
            with pytest.raises(NotReplayable, match=re.escape(reason)):
                await replay_unseen(kit.store, dead.id)
            assert reason in (await kit.pipelines.plan_retry(run))[0].why
            await kit.advance(minutes=1)
            assert not shop.sent
            caplog.clear()
            if way == "pipeline":
                await kit.pipelines.retry(run)
            elif way == "job":
                await kit.store.replay(dead.id)
            else:
                await replay_unseen(kit.store, dead.id, force=True)
            assert reason in caplog.text
            await kit.advance(minutes=1)
            assert shop.sent == ["hi"]

    asyncio.run(work())


def test_stopping_cancels_a_dead_run_and_keeps_its_error(shop):
    assert shop.app.schedules.stop_runs("offer").cancelled == 1
    (run,) = shop.app.schedules.runs("offer")
    found = shop.app.jobs.find(run.id)
    assert (run.state, found.state, found.args) == (
        "cancelled",
        State.CANCELLED,
        {"text": "1 euro"},
    )
    assert "503" in found.ending.cause
    assert shop.app.jobs.counts("default")[State.DEAD] == 0


@pytest.mark.parametrize(
    ("cause", "since"),
    [(Cause.DUE, 10), (Cause.BUFFERED, 10), (Cause.RUN, 50), (Cause.BACKFILL, 50)],
)
def test_expiry_counts_from_the_scheduled_time_unless_somebody_asks(cause, since):
    schedule = Schedule("s", Job("push"), Cron("*/10 * * * *"), expires_ms=MINUTE_MS)
    known, fire = ScheduleSnapshot(schedule, 1, None, None), Interval(10 * MINUTE_MS, cause)
    job = job_of(known, fire, 50 * MINUTE_MS, overlap=True)
    assert job.expires_unix_ms == (since + 1) * MINUTE_MS


def test_an_expired_scheduled_time_does_not_displace_one_that_is_in_time():
    rule = Cron("*/10 * * * *")
    schedule = Schedule("s", Job("push"), rule, overlap=Overlap.SKIP, expires_ms=5 * MINUTE_MS)
    step = plan(schedule, ScheduleState(1), None, None, 42 * MINUTE_MS)
    assert step is not None
    assert ([it.due_unix_ms for it in step.starts], step.state.missed) == ([40 * MINUTE_MS], 3)


@pytest.mark.parametrize(("force", "sent"), [(False, []), (True, ["1 euro"])])
def test_a_retried_run_still_expires_while_it_waits(shop, force, sent):
    (run,) = shop.app.schedules.runs("offer")
    shop.app.jobs.pause("default")
    shop.app.jobs.replay(run.id, force=force)
    shop.kit.advance(hours=5)
    assert shop.app.schedules.runs("offer")[0].state == ("waiting" if force else "expired")
    shop.app.jobs.resume("default")
    shop.kit.run()
    assert shop.sent == sent


def test_a_scheduled_time_that_was_marked_as_done_is_not_retried(shop):
    (run,) = shop.app.schedules.runs("offer")
    shop.app.schedules.mark_done("offer", "2031-03-03", reason="sent by hand")
    with pytest.raises(NotReplayable, match="was marked as done"):
        shop.app.jobs.replay(run.id)


@pytest.mark.parametrize(
    ("edit", "is_refused"),
    [
        ({"cron": "0 12 * * *", "next_period": False}, True),
        ({"at": "2031-03-03T12:00"}, True),
        ({"cron": "0 12 * * *"}, False),
        ({"cron": "0 9,12 * * *"}, False),
    ],
)
def test_a_run_that_was_moved_to_a_later_hour_goes_out_once(shop, edit, is_refused):
    (run,) = shop.app.schedules.runs("offer")
    shop.app.schedules.edit("offer", **edit)
    refusal = pytest.raises(NotReplayable, match="was moved")
    with refusal if is_refused else nullcontext():
        shop.app.jobs.replay(run.id)
    shop.kit.advance(hours=4)
    assert len(shop.sent) == 1 + ("9,12" in edit.get("cron", ""))


def test_a_single_run_that_was_moved_to_another_day_is_not_retried(shop):
    shop.is_down = True
    shop.app.schedules.edit("offer", at="2031-03-04T09:00")
    shop.kit.advance(days=1)
    shop.app.schedules.edit("offer", at="2031-03-06T09:00")
    with pytest.raises(NotReplayable, match="was moved"):
        shop.app.jobs.replay(max(shop.app.schedules.runs("offer"), key=lambda it: it.number).id)
