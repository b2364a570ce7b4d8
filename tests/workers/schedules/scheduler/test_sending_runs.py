"""A run has succeeded only when its spawned jobs have; it is continued or corrected until then."""

from collections import Counter
from datetime import datetime
from pathlib import Path

import msgspec
import pytest

from coord.errors import Refused
from coord.workers import (
    App,
    AsyncFlow,
    Context,
    Kit,
    LifecycleEvent,
    Limit,
    NoRetry,
    Once,
    PipelineBuilder,
    RunDone,
    ScheduleStore,
    Unique,
)
from coord.workers.actions.schedule_runs import plan_continue
from coord.workers.child import spawned_jobs
from coord.workers.console.schedule_plans import plan_changes
from coord.workers.doctor.problems import ProblemStore
from coord.workers.jobs.families import membership
from coord.workers.jobs.job import decode_job, decode_outcome, encode_job, encode_outcome
from coord.workers.jobs.operations import fan_outs
from coord.workers.jobs.run_info import RunOutcome, run_of
from coord.workers.schedules.scheduler import unfinished_runs
from coord.workers.schedules.scheduler.deadlines import DeadlineChore
from coord.workers.steward.sending_runs import SendingRunChore

START = "2026-03-01T08:59:59Z"
DAY = "2026-03-01"
DUE_UNIX_MS = 1_772_355_600_000
BY_DEVICE = Unique(key="{to}", per_run=True)


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(fan_outs, "BATCH_JOBS", 1)
    monkeypatch.setattr(spawned_jobs, "INLINE_JOBS_MAX", 6)


class Shop:
    def __init__(self, count=6, **options):
        self.app = app = App()
        self.sent = []
        self.broken = set()
        self.reports = []
        app.declare_limit("provider", Limit(rate=1, period="1s"))

        @app.job(limits=["provider"], **options)
        async def send(to: int, text: str) -> None:
            if to in self.broken:
                raise NoRetry("no such phone")
            self.sent.append((to, text))

        @app.job
        async def push(ctx: Context, text: str) -> None:
            ctx.spawn(send.call(to, text) for to in range(count))

        @app.job
        async def report() -> None:
            self.reports.append(len(self.sent))

        self.send, self.push, self.report = send, push, report

    def schedule(self, text="old", **settings):
        self.app.schedule("promo", "0 9 * * *", self.push.call(text), **settings)

    def stop_after_two(self, kit):
        self.schedule()
        kit.advance(seconds=2.5)
        self.app.schedules.stop_runs("promo")
        kit.run()

    @property
    def states(self):
        return [run.state for run in self.app.schedules.runs("promo")]


def list_problems(kit):
    app = kit._app
    problems = app.wait(ProblemStore(app.wait(app.store())).list())
    return [each.problem for each in problems if each.problem.endswith("_run")]


@pytest.mark.parametrize("count", [6, 12])
def test_the_state_follows_the_spawned_jobs_and_a_stage_waits_for_it(count):
    shop = Shop(count)
    shop.broken = {0}
    after = PipelineBuilder("after")
    after.stage(shop.report, gate=RunDone("promo"))()
    with Kit(shop.app, start=START, check_failures=False) as kit:
        schedules = shop.app.schedules
        shop.app.schedule("after", "0 9 * * *", after.build())
        shop.schedule()
        kit.advance(seconds=2)
        assert shop.states == ["sending"]
        schedules.stop_runs("promo")
        kit.run()
        assert (shop.states, list_problems(kit)) == (["stopped"], ["stopped_run"])
        schedules.continue_run("promo")
        kit.advance(minutes=1)
        assert (shop.states, list_problems(kit)) == (["partly_failed"], ["partial_run"])
        assert schedules.day(DAY, name="promo", totals=True).totals == {"partly_failed": 1}
        assert (schedules.search(failed=True).count, shop.reports) == (1, [])
        shop.broken.clear()
        schedules.continue_run("promo", failed=True)
        kit.advance(minutes=1)
        assert (shop.states, shop.reports, list_problems(kit)) == (["done"], [count], [])


def test_retrying_a_dead_job_by_itself_completes_the_run():
    shop = Shop()
    shop.broken = {0}
    with Kit(shop.app, start=START, check_failures=False) as kit:
        shop.schedule()
        kit.advance(minutes=1)
        shop.broken.clear()
        (dead,) = (job for job in kit.jobs() if job.state == "dead")
        shop.app.jobs.replay(dead.id)
        kit.advance(minutes=1)
        assert shop.states == ["done"]


def test_a_failed_job_remains_failed_while_another_job_has_its_key():
    shop = Shop(3, unique=Unique(key="{to}"), expires_after="1.5s")
    with Kit(shop.app, start=START, check_failures=False) as kit:
        shop.schedule()
        kit.advance(minutes=1)
        assert (shop.states, shop.sent) == (["partly_failed"], [(0, "old"), (1, "old")])
        holder = shop.send.options(delay="1h", expires_after="2h").enqueue(2, "other")
        shop.app.schedules.continue_run("promo", failed=True)
        kit.advance(minutes=1)
        assert (shop.states, len(shop.sent)) == (["partly_failed"], 2)
        holder.cancel()
        shop.app.schedules.continue_run("promo", failed=True)
        kit.advance(minutes=1)
        assert (shop.states, shop.sent[2:]) == (["done"], [(2, "old")])


def start_late(monkeypatch, chore_class, delay_ms):
    run = chore_class.run

    async def run_late(chore, tenure):
        await tenure.job_space.timer.until(DUE_UNIX_MS + delay_ms)
        await run(chore, tenure)

    monkeypatch.setattr(chore_class, "run", run_late)


@pytest.mark.parametrize("deadline_check_ms", [60_000, 180_000])
@pytest.mark.parametrize(("finish_by", "misses"), [("19s", 1), ("21s", 0)])
@pytest.mark.parametrize("last", ["spawned job", "cancellation", "durable function"])
def test_a_late_steward_judges_a_deadline_by_the_last_job(
    monkeypatch, last, finish_by, misses, deadline_check_ms
):
    start_late(monkeypatch, SendingRunChore, 120_000)
    start_late(monkeypatch, DeadlineChore, deadline_check_ms)
    app = App()
    alerts = []

    @app.on_event("deadline.missed")
    async def alert(event: LifecycleEvent) -> None:
        alerts.append(event.cause)

    @app.job(queue="mail")
    async def send() -> None:
        pass

    @app.job
    async def push(ctx: Context) -> None:
        ctx.spawn(send.call() for _ in range(5))

    @app.job
    async def campaign(flow: AsyncFlow) -> None:
        await (await push.enqueue_async()).result()
        await flow.sleep(20)

    with Kit(app, start=START) as kit:
        root = campaign if last == "durable function" else push
        app.schedule("promo", "0 9 * * *", root.call(), finish_by=finish_by)
        if root is push:
            app.jobs.pause("mail")
        kit.advance(seconds=21)
        if last == "cancellation":
            for job in kit.jobs("mail"):
                app.jobs.cancel(job.id)
        app.jobs.resume("mail")
        kit.advance(minutes=5)
        (run,) = app.schedules.runs("promo")
        assert (run.state, run.ended_unix_ms - DUE_UNIX_MS) == ("done", 20_000)
        assert [cause.rpartition(": ")[2] for cause in alerts] == ["it was late"] * misses


def test_delayed_jobs_neither_hold_nor_fail_a_run():
    shop = Shop(delay="1h")
    shop.broken = {0}
    with Kit(shop.app, start=START, check_failures=False) as kit:
        shop.schedule()
        kit.advance(seconds=2)
        assert shop.states == ["done"]
        kit.advance(hours=2)
        assert shop.states == ["done"]


def test_an_endless_chain_holds_its_run_for_a_limited_time_and_blocks_no_other(monkeypatch):
    monkeypatch.setattr(membership, "CHAIN_MS", 100_000)
    app = App()
    app.declare_limit("slow", Limit(rate=1, period="10s"))

    @app.job(limits=["slow"])
    async def poll(ctx: Context) -> None:
        ctx.spawn(poll.call())

    with Kit(app, start=START) as kit:
        app.schedule("poll", "0,1 9 * * *", poll.call())
        kit.advance(seconds=90)
        assert [run.state for run in app.schedules.runs("poll")] == ["sending", "sending"]
        kit.advance(minutes=4)
        assert [run.state for run in app.schedules.runs("poll")] == ["done", "done"]


@pytest.mark.parametrize(
    "repair",
    [
        lambda schedules: schedules.run("promo", due=DAY),
        lambda schedules: schedules.start_backfill("promo", DAY, DAY),
        lambda schedules: schedules.start_backfill("promo", DAY, DAY, failed=True),
    ],
)
def test_a_repair_continues_the_run_without_repeating_its_job(repair):
    shop = Shop()
    shop.broken = {0}
    with Kit(shop.app, start=START, check_failures=False) as kit:
        shop.stop_after_two(kit)
        shop.broken.clear()
        repair(shop.app.schedules)
        kit.advance(minutes=1)
        assert (shop.states, sorted(shop.sent)) == (["done"], [(to, "old") for to in range(6)])


def test_a_repeat_needs_again_and_warns():
    shop = Shop()
    with Kit(shop.app, start=START) as kit:
        shop.schedule()
        kit.advance(seconds=2.5)
        with pytest.raises(Refused, match="has not ended"):
            shop.app.schedules.run("promo", due=DAY)
        warnings = []
        shop.app.schedules.pause("promo", warn=warnings.append)
        assert warnings == ["other jobs of its runs continue unless you stop its runs: at least 4"]
        shop.app.schedules.run("promo", due=DAY, again=True, warn=warnings.append)
        assert warnings[1].startswith("2 of the 6 jobs")
        kit.advance(minutes=1)
        assert len(shop.sent) == 12


@pytest.mark.parametrize("count", [6, 20])
def test_the_rest_gets_the_corrected_text_also_after_a_second_stop(count):
    shop = Shop(count, unique=BY_DEVICE)
    with Kit(shop.app, start=START) as kit:
        shop.stop_after_two(kit)
        schedules = shop.app.schedules
        old_id = schedules.runs("promo")[0].id
        shop.schedule("new")
        schedules.correct_run("promo")
        kit.advance(seconds=1)
        schedules.stop_runs("promo")
        shop.schedule("newest")
        schedules.correct_run("promo")
        kit.advance(minutes=1)
        assert Counter(to for to, _ in shop.sent) == Counter(range(count))
        assert Counter(text for _, text in shop.sent) == {"old": 2, "new": 1, "newest": count - 3}
        assert str(schedules.runs("promo")[-1].progress) == f"{count - 3} of {count - 3} done"
        assert (shop.states, list_problems(kit)) == (["done", "done", "done"], [])
        assert [run.progress.total for run in schedules.runs("promo")] == [2, 1, count - 3]
        with pytest.raises(Refused, match="has no stopped jobs"):
            schedules.continue_run("promo", old_id)


@pytest.mark.parametrize(
    ("unique", "advice"),
    [(BY_DEVICE, "--corrected`"), (None, f"run promo --due {DAY}T09:00:00\\S+ --again`")],
)
def test_no_repair_sends_a_text_that_was_corrected_unless_it_is_forced(unique, advice):
    shop = Shop(unique=unique)
    with Kit(shop.app, start=START) as kit:
        shop.stop_after_two(kit)
        schedules = shop.app.schedules
        schedules.edit("promo", args={"text": "new"})
        for repair in (
            lambda: schedules.continue_run("promo"),
            lambda: schedules.plan_run("promo", due=DAY),
            lambda: schedules.run("promo", due=DAY),
        ):
            with pytest.raises(Refused, match=f"have the old arguments.*{advice}"):
                repair()
        for backfill in (schedules.plan_backfill, schedules.start_backfill):
            warnings = []
            assert not backfill("promo", DAY, DAY, failed=True, warn=warnings.append)
            assert ["have the old arguments" in warning for warning in warnings] == [True]
        kit.advance(minutes=1)
        assert len(shop.sent) == 2
        schedules.continue_run("promo", force=True)
        kit.advance(minutes=1)
        assert sorted(shop.sent) == [(to, "old") for to in range(6)]


def test_a_run_continues_after_an_edit_of_its_time_and_an_undone_correction():
    shop = Shop()
    with Kit(shop.app, start=START) as kit:
        shop.stop_after_two(kit)
        shop.app.schedules.edit("promo", cron="0 8 * * *", title="Promotion")
        shop.app.schedules.edit("promo", args={"text": "new"})
        shop.app.schedules.undo("promo")
        shop.app.schedules.continue_run("promo")
        kit.advance(minutes=1)
        assert sorted(shop.sent) == [(to, "old") for to in range(6)]


def test_failed_jobs_with_a_corrected_text_are_not_retried():
    shop = Shop(unique=BY_DEVICE)
    shop.broken = {0}
    with Kit(shop.app, start=START, check_failures=False) as kit:
        shop.schedule()
        kit.advance(minutes=1)
        shop.schedule("new")
        with pytest.raises(Refused, match=r"--corrected.*--failed --force"):
            shop.app.schedules.continue_run("promo", failed=True)


@pytest.mark.parametrize("unique", [None, Unique(per_run=True), Unique(key="{to}")])
def test_a_correction_needs_a_key_for_the_recipient(unique):
    shop = Shop(20, unique=unique)
    with Kit(shop.app, start=START) as kit:
        shop.stop_after_two(kit)
        with pytest.raises(Refused, match=r"do not say who their recipient is|stop it first"):
            shop.app.schedules.correct_run("promo")


def test_a_key_that_has_the_text_fails_the_correction_and_keeps_the_old_run():
    shop = Shop(unique=Unique(key="{to} {text}", per_run=True))
    with Kit(shop.app, start=START) as kit:
        shop.stop_after_two(kit)
        shop.schedule("new")
        shop.app.schedules.correct_run("promo")
        kit.advance(minutes=1)
        assert (shop.states, len(shop.sent)) == (["stopped", "failed"], 2)
        shop.app.schedules.continue_run("promo", force=True)
        kit.advance(minutes=1)
        assert sorted(shop.sent) == [(to, "old") for to in range(6)]


def test_the_stored_forms_of_level_9_keep_their_meaning():
    golden = Path(__file__).parents[3] / "golden" / "families-level-9.jsonl"
    member, root, correction, *run_outcomes = golden.read_bytes().splitlines()
    job = decode_job(member)
    assert (encode_job(job), job._lineage.is_background) == (member, True)
    assert membership.root_of(job._spawned_in) == "default:500000000000000010000"
    outcome = decode_outcome(root)
    assert (encode_outcome(outcome), outcome._branch.spawned) == (root, 3)
    assert run_of(decode_job(correction))._corrects.family == "promo/0000000000000001-1"
    outcomes = [msgspec.json.decode(line, type=RunOutcome) for line in run_outcomes]
    assert [each.state for each in outcomes] == ["sending", "stopped", "partly_failed", "sending"]
    assert outcomes[-1]._job_ended_unix_ms == DUE_UNIX_MS


REPEAT_WARNING = "2 of the 6 jobs of the run of 2026-03-01 09:00 UTC are already done"


def stop_a_single_push(shop, kit):
    shop.app.schedule("promo", datetime.fromisoformat(f"{DAY}T09:00Z"), shop.push.call("old"))
    kit.advance(seconds=2.5)
    shop.app.schedules.pause("promo", stop_runs=True)
    kit.run()


@pytest.mark.parametrize("is_paused", [True, False])
@pytest.mark.parametrize("at", [f"{DAY}T15:00:00Z", "2026-03-02T09:00:00Z"])
def test_sending_a_stopped_single_push_again_warns_about_its_recipients(at, is_paused, caplog):
    shop = Shop()
    with Kit(shop.app, start=START) as kit:
        schedules = shop.app.schedules
        stop_a_single_push(shop, kit)
        if not is_paused:
            schedules.resume("promo")
        for new_time in (at, at.replace(":00:00", ":30:00")):
            caplog.clear()
            schedules.edit("promo", at=new_time, next_period=False)
            assert sum(REPEAT_WARNING in text for text in caplog.messages) == 1
        store = schedules_of(kit)
        plan = shop.app.wait(plan_continue(store, "promo", "", "stopped"))
        assert "get a second message then" in plan.warnings[0]
        if is_paused:
            resume = shop.app.wait(store.plan_action("resume", ["promo"]))
            assert REPEAT_WARNING in shop.app.wait(plan_changes(store, "?", resume)).warnings[0]
        else:
            schedules.skip("promo")
            assert shop.app.wait(plan_continue(store, "promo", "", "stopped")).warnings == []


def schedules_of(kit):
    return ScheduleStore(kit._app.wait(kit._app.store()).job_space)


def test_a_pause_does_not_hide_that_a_sent_push_runs_again():
    shop = Shop()
    with Kit(shop.app, start=START) as kit:
        schedules = shop.app.schedules
        shop.app.schedule("promo", datetime.fromisoformat(f"{DAY}T09:00Z"), shop.push.call("old"))
        kit.advance(minutes=1)
        schedules.pause("promo")
        old = schedules.get("promo").schedule
        new = msgspec.structs.replace(old, rule=Once(DUE_UNIX_MS + 3_600_000))
        preview = schedules.preview(old, new)
        assert preview.repeats_in  # so the console offers not to send it again
        warning, count = preview.warnings
        assert count.startswith("6 of the 6 jobs")
        assert "has already run, and runs again" in warning


def test_a_stopped_push_is_not_continued_after_it_has_run_at_a_new_time():
    shop = Shop()
    with Kit(shop.app, start=START) as kit:
        schedules = shop.app.schedules
        stop_a_single_push(shop, kit)
        (stopped,) = schedules.runs("promo")
        schedules.edit("promo", at=f"{DAY}T10:00:00Z", next_period=False)
        with pytest.raises(Refused, match="is scheduled again for all recipients"):
            schedules.continue_run("promo")
        schedules.resume("promo")
        kit.advance(hours=2)
        assert (shop.states, len(shop.sent), list_problems(kit)) == (["stopped", "done"], 8, [])
        with pytest.raises(Refused, match="was repeated at a new time"):
            schedules.continue_run("promo", stopped.id)
        schedules.continue_run("promo", stopped.id, force=True)
        kit.advance(minutes=1)
        assert len(shop.sent) == 12


@pytest.mark.parametrize(("unique", "option"), [(BY_DEVICE, "--corrected"), (None, "--force")])
def test_the_doctor_advises_a_command_that_works_after_a_correction(unique, option):
    shop = Shop(unique=unique)
    with Kit(shop.app, start=START) as kit:
        shop.stop_after_two(kit)
        shop.app.schedules.edit("promo", args={"text": "new"})
        problems = shop.app.wait(ProblemStore(shop.app.wait(shop.app.store())).list())
        assert next(p for p in problems if p.problem == "stopped_run").text.endswith(option)


def test_a_stop_counts_a_job_once_although_a_worker_has_put_it_aside(monkeypatch):
    cancel_run = unfinished_runs.cancel_run

    async def come_too_late(*args):
        await cancel_run(*args)  # as the worker does, so the stop finds the job ended

    monkeypatch.setattr(unfinished_runs, "cancel_run", come_too_late)
    shop = Shop()
    with Kit(shop.app, start=START) as kit:
        shop.schedule()
        kit.advance(seconds=2.5)
        counts = shop.app.schedules.stop_runs("promo")
        assert (counts.done, counts.stopped, counts.ending) == (2, 4, 0)
