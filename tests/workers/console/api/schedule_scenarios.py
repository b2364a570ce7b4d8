"""Scenarios for schedules, their runs and their backfills."""

import asyncio
from datetime import UTC, date, datetime, timedelta
from functools import partial

from msgspec.structs import replace

from coord.workers import (
    Approval,
    Cron,
    Pipeline,
    PipelineStore,
    Schedule,
    ScheduleStore,
    Signal,
    Stage,
)
from coord.workers.jobs.store import JobStore
from coord.workers.pipelines.chore import PipelineChore
from coord.workers.pipelines.spec import JobTemplate
from simulation.jobs.harness.hand_worker import HandWorker
from simulation.jobs.harness.steward_term import new_term
from tests.waiting import until_async
from tests.workers.console.api.scenario import Case, scenario
from tests.workers.console.served import bury
from tests.workers.schedules.stopped_run import add_stopped_run

PAST_DAYS = {"first": "2025-12-20", "last": "2025-12-22"}


class Push:
    """A daily push whose next time is at least eleven hours away. No worker runs."""

    def __init__(self, browser, name="tea"):
        self.browser = browser
        self.name = name
        self.path = f"/schedules/{name}"
        self.store = ScheduleStore(browser.jobs.job_space)
        cron = f"0 {(datetime.now(UTC) + timedelta(hours=12)).hour} * * *"
        settings = {"job": "push", "queue": "mail", "args": {"text": "Tea for 1"}, "cron": cron}
        browser.post("/api/v1/schedules", name=name, settings=settings)

    def get(self, part=""):
        return self.browser.get(f"/api/v1{self.path}{part}")

    def post(self, action, **body):
        return self.browser.post(f"/api/v1{self.path}/{action}", **body)

    def edit(self, text="Tea for 2"):
        self.post("edit", settings={"args": {"text": text}})

    def states(self):
        return [run["state"] for run in self.get("/runs")["runs"]]

    def backfill(self):
        return self.get("/runs")["backfill"]

    def replace_backfill(self):
        self.post("backfill/cancel")
        self.post("backfill", **PAST_DAYS)
        self.post("backfill/pause")

    def fail(self):
        self.browser.call(lambda: bury(self.browser.jobs, "the provider is down"))

    def next_occurrence(self):
        time = datetime.fromtimestamp(self.get()["next_unix_ms"] / 1000, UTC)
        return f"{self.name}/{time:%FT%TZ}"


@scenario("create_schedule")
def create_a_push_for_now(browser):
    settings = {"job": "push", "args": {"text": "Tea"}}
    yield Case(
        path="/schedules",
        body={"name": "tea", "settings": settings, "send_now": True},
        shows=("Send schedule tea", "once, in a few seconds"),
        is_done=lambda: browser.get("/api/v1/schedules")["count"],
        meanwhile=lambda: Push(browser),
    )


@scenario("edit_schedule")
def edit_a_push(browser):
    push = Push(browser)
    yield Case(
        path=f"{push.path}/edit",
        body={"settings": {"args": {"text": "Tea for 3"}}},
        shows=("Tea for 1", "Tea for 3"),
        is_done=lambda: push.get()["text"] == "Tea for 3",
        meanwhile=push.edit,
        harmless=partial(push.post, "run"),
    )


@scenario("edit_schedule")
def correct_a_push_and_resend_it(browser):
    push = Push(browser)
    push.post("run", due="2025-12-20")
    yield Case(
        path=f"{push.path}/edit",
        body={"settings": {"args": {"text": "Tea for 3"}}, "resend": True},
        shows=("The run of Sat 20 Dec 2025", "is stopped"),
        is_done=lambda: push.states() == ["cancelled", "waiting"],
        meanwhile=push.fail,
    )


@scenario("undo_edit")
def undo_a_wrong_text_and_resend_it(browser):
    push = Push(browser)
    push.edit()
    push.post("run")
    yield Case(
        path=f"{push.path}/undo",
        body={"resend": True},
        shows=("Restore version 1", "Tea for 1", "is stopped"),
        is_done=lambda: (
            (push.get()["text"], push.states()) == ("Tea for 1", ["cancelled", "waiting"])
        ),
        meanwhile=partial(push.edit, "Tea for 3"),
    )


@scenario("resend")
def resend_a_push(browser):
    push = Push(browser)
    run = push.post("run")["id"]
    yield Case(
        path=f"{push.path}/resend",
        body={"run": run},
        shows=("is stopped", "Tea for 1"),
        is_done=lambda: push.states() == ["cancelled", "waiting"],
        meanwhile=push.edit,
    )


@scenario("pause_schedule")
def pause_a_push(browser):
    push = Push(browser)
    run = push.post("run")["id"]
    yield Case(
        path=f"{push.path}/pause",
        body={"stop_runs": True},
        shows=("Nothing is sent until the schedule is resumed.", run),
        is_done=lambda: push.get()["paused"] and push.states() == ["cancelled"],
        meanwhile=None,
        harmless=push.edit,
        only_stops=True,
    )


@scenario("remove_schedule")
def remove_a_push(browser):
    push = Push(browser)
    yield Case(
        path=f"{push.path}/remove",
        shows=("Nothing more is sent.",),
        is_done=lambda: push.get()["removed"],
        meanwhile=None,
        harmless=push.edit,
        only_stops=True,
    )


@scenario("resume_schedule")
def resume_a_push(browser):
    push = Push(browser)
    push.post("pause")
    yield Case(
        path=f"{push.path}/resume",
        shows=("Resume schedule tea?", "Tea for 1"),
        is_done=lambda: not push.get()["paused"],
        meanwhile=lambda: (push.post("resume"), push.post("pause")),
    )


@scenario("skip_due_time")
def skip_the_next_run_of_a_push(browser):
    push = Push(browser)
    due = push.get()["next_unix_ms"]
    yield Case(
        path=f"{push.path}/skip",
        shows=("Nothing is sent on",),
        is_done=lambda: push.get()["skips_unix_ms"] == [due],
        meanwhile=partial(push.post, "skip"),
        harmless=push.edit,
    )


@scenario("take_back_skips")
def undo_the_skips_of_a_push(browser):
    push = Push(browser)
    push.post("skip")
    yield Case(
        path=f"{push.path}/unskip",
        shows=("Restore the skipped runs", "Tea for 1"),
        is_done=lambda: not push.get()["skips_unix_ms"],
        meanwhile=partial(push.post, "skip"),
    )


@scenario("run_schedule")
def send_a_push_that_a_colleague_may_send_first(browser):
    push = Push(browser)
    yield Case(
        path=f"{push.path}/run",
        body={"repair": True},
        shows=("Tea for 1", "in addition to its due times"),
        is_done=lambda: push.states() == ["waiting"],
        meanwhile=lambda: (push.post("run"), push.fail()),
    )


@scenario("stop_runs")
def stop_only_the_runs_of_a_push_that_were_shown(browser):
    push = Push(browser)
    push.post("run")
    yield Case(
        path=f"{push.path}/stop-runs",
        shows=("Run of", "stopped"),
        is_done=lambda: push.states() == ["cancelled", "waiting"],
        meanwhile=None,
        harmless=partial(push.post, "run", overlap=True),
    )


@scenario("correct_run")
def correct_a_stopped_push(browser):
    push = Push(browser)
    browser.call(lambda: add_stopped_run(push.store, "tea", has_keys=True))
    yield Case(
        path=f"{push.path}/correct-run",
        shows=("only to the recipients", "an earlier text: 2"),
        is_done=lambda: len(push.get("/runs")["runs"]) == 2,
        meanwhile=partial(push.post, "continue-run"),
    )


@scenario("continue_run")
def continue_a_stopped_push(browser):
    push = Push(browser)
    browser.call(lambda: add_stopped_run(push.store, "tea"))
    yield Case(
        path=f"{push.path}/continue-run",
        shows=("original message", "1 stopped"),
        is_done=lambda: not push.get("/runs")["runs"][0]["progress"]["stopped"],
        meanwhile=partial(push.post, "continue-run"),
    )


@scenario("continue_run")
def continue_a_push_with_its_old_text(browser):
    push = Push(browser)
    browser.call(lambda: add_stopped_run(push.store, "tea"))
    push.edit()
    yield Case(
        path=f"{push.path}/continue-run",
        shows=("original message", "corrected text cannot be sent"),
        is_done=lambda: not push.get("/runs")["runs"][0]["progress"]["stopped"],
        meanwhile=partial(push.post, "continue-run", force=True),
    )


@scenario("change_schedules")
def skip_the_next_runs_of_pushes(browser):
    pushes = [Push(browser, name) for name in ("tea", "coffee")]
    yield Case(
        path="/bulk/schedules",
        body={"action": "skip", "names": ["tea", "coffee", "unknown"]},
        shows=("The next run of these 2 schedules is skipped.", "unknown"),
        is_done=lambda: [len(push.get()["skips_unix_ms"]) for push in pushes] == [1, 1],
        meanwhile=partial(pushes[1].post, "skip"),
        harmless=pushes[0].edit,
    )


@scenario("undo_action")
def undo_a_bulk_pause_of_pushes(browser):
    pushes = [Push(browser, name) for name in ("tea", "coffee")]
    paused = browser.post("/api/v1/bulk/schedules", action="pause", names=["tea", "coffee"])
    yield Case(
        path=f"/schedule-actions/{paused['action']}/undo",
        shows=("Undo the pause of 2 schedules",),
        is_done=lambda: not any(push.get()["paused"] for push in pushes),
        meanwhile=pushes[0].edit,
    )


@scenario("change_occurrences")
def send_an_occurrence_of_a_push_early(browser):
    push = Push(browser)
    yield Case(
        path="/bulk/occurrences",
        body={"action": "send", "occurrences": [push.next_occurrence()]},
        shows=("Send 1 run", "Tea for 1"),
        is_done=lambda: push.states() == ["waiting"],
        meanwhile=push.edit,
    )


@scenario("mark_days_done")
def mark_a_failed_push_as_done(browser):
    push = Push(browser)
    push.post("run", due="2025-12-20")
    push.fail()
    yield Case(
        path=f"{push.path}/mark-done",
        body={"first": "2025-12-20", "reason": "sent by hand"},
        shows=("Mark 1 occurrence as done?", "Sat 20 Dec 2025"),
        is_done=lambda: push.states() == ["failed", "done"],
        meanwhile=partial(push.post, "run", due="2025-12-20"),
    )


@scenario("start_backfill")
def backfill_a_push(browser):
    push = Push(browser)
    yield Case(
        path=f"{push.path}/backfill",
        body=PAST_DAYS,
        shows=("Start 3 runs", "Sat 20 Dec 2025 to Mon 22 Dec 2025"),
        is_done=lambda: (push.backfill() or {}).get("total") == 3,
        meanwhile=partial(push.post, "run", due="2025-12-21"),
    )


@scenario("pause_backfill")
def pause_a_backfill(browser):
    push = Push(browser)
    push.post("backfill", **PAST_DAYS)
    yield Case(
        path=f"{push.path}/backfill/pause",
        shows=("It starts no more runs",),
        is_done=lambda: push.backfill()["paused"],
        meanwhile=None,
        only_stops=True,
    )


@scenario("resume_backfill")
def resume_a_backfill(browser):
    push = Push(browser)
    push.post("backfill", **PAST_DAYS)
    push.post("backfill/pause")
    yield Case(
        path=f"{push.path}/backfill/resume",
        shows=("The backfill will start 3 runs more.",),
        is_done=lambda: not push.backfill()["paused"],
        meanwhile=push.replace_backfill,
    )


@scenario("cancel_backfill")
def cancel_a_backfill(browser):
    push = Push(browser)
    push.post("backfill", **PAST_DAYS)
    yield Case(
        path=f"{push.path}/backfill/cancel",
        shows=("cancelled", "0 of 3 runs"),
        is_done=lambda: not push.backfill(),
        meanwhile=push.replace_backfill,
        harmless=partial(push.post, "backfill/pause"),
    )


async def work_until(jobs, condition):
    """Advance the pipelines and complete their jobs until an async condition holds."""
    timer = jobs.job_space.timer
    steward = asyncio.create_task(
        PipelineChore(timer).run(await new_term(jobs.client, jobs.places))
    )
    async with jobs.client.session() as session:
        worker = HandWorker(jobs.client, session.lease, jobs.places)

        async def step():
            for held in await worker.take():
                await worker.complete(held)
            return await condition()

        await until_async(step)
    steward.cancel()
    await asyncio.wait([steward])


def add_night(browser, gate):
    """Store a pipeline for each day, and start the run of 20 December."""
    store = ScheduleStore(browser.jobs.job_space)
    pipeline = Pipeline("night", (Stage("load", (JobTemplate("load"),), gate=gate),))
    schedule = Schedule.of_pipeline("night", pipeline, Cron("0 3 * * *"))
    browser.call(lambda: store.set(replace(schedule, covers="same day", paused=True)))
    return store, browser.call(lambda: store.run("night", due=date(2025, 12, 20)))


@scenario("signal_day")
def approve_the_run_of_a_day(browser):
    _, run = add_night(browser, Approval("checked"))
    pipelines = PipelineStore(browser.jobs.job_space)
    signal_key = pipelines.places.signal(run, "checked")
    yield Case(
        path="/schedules/night/signals",
        body={"name": "checked", "due": "2025-12-20"},
        shows=("Approve checked for schedule night on 2025-12-20?",),
        is_done=lambda: browser.call(lambda: browser.jobs.client.get(signal_key)).kvs,
        meanwhile=lambda: browser.call(lambda: cancel(pipelines, run)),
    )


async def cancel(pipelines, run):
    async def has_ended():
        return (await pipelines.status(run)).ended_unix_ms

    await pipelines.cancel(run)
    await work_until(JobStore(pipelines.job_space), has_ended)


@scenario("backfill_outdated")
def recompute_an_outdated_day(browser):
    store, _ = add_night(browser, Signal("data"))
    path = "/schedules/night/backfill/outdated"

    async def has_ended():
        return not await store.unended("night")

    browser.post("/api/v1/schedules/night/signals", name="data", due="2025-12-20")
    browser.call(lambda: work_until(browser.jobs, has_ended))
    browser.post("/api/v1/schedules/night/signals", name="data", due="2025-12-20")
    yield Case(
        path=path,
        body={"first": "2025-12-20"},
        shows=("night: 1 run, Sat 20 Dec 2025",),
        is_done=lambda: browser.get("/api/v1/schedules/night/runs")["backfill"],
        meanwhile=lambda: browser.post(f"/api/v1{path}", first="2025-12-20"),
    )
