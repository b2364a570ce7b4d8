"""Acknowledging, opening for one batch, repairs, logs and the search, in a real browser."""

from datetime import UTC, datetime

import msgspec

from coord.client import ops
from coord.workers.flows.plain_values import encode_value
from coord.workers.flows.records import Kind, Record, Status, encode_record
from coord.workers.flows.suspensions import index_op
from coord.workers.gates.conditions import Signal, all_done
from coord.workers.gates.gate import Gate
from coord.workers.gates.store import GateStore
from coord.workers.jobs.job import Attempt, Job, JobId
from coord.workers.jobs.lifecycle.durable import RECORDS, FlowKeys
from coord.workers.jobs.states import State
from coord.workers.pipelines.spec import JobTemplate, Pipeline, Stage
from coord.workers.pipelines.store import PipelineStore
from coord.workers.schedules.schedule import Cron, Schedule, ScheduleState, encode
from coord.workers.schedules.store import ScheduleStore
from coord.workers.timetable.intervals import Cause, Interval
from coord.workers.timetable.times import previous_due
from tests.dates import far_cron
from tests.workers.console.served import IN_BROWSER, bury
from tests.workers.console.shop import running_worker
from tests.workers.console.test_flows import suspend

pytestmark = IN_BROWSER
YEARLY = Cron(far_cron(9))


async def miss(jobs, name):
    """Store a push that has missed its last due time."""
    store, now = ScheduleStore(jobs.client, jobs.places), jobs.job_space.timer.now_unix_ms()
    await store.set(
        Schedule(name, Job("send", {"to": "all", "subject": "Half price"}), YEARLY, "mail")
    )
    missed = Interval(previous_due(YEARLY, now) or 0, Cause.DUE)
    await jobs.client.put(store.places.state(name), encode(ScheduleState(now, missed=1)))
    await jobs.client.put(store.places.missed_due(name), encode(missed))
    return missed.due_unix_ms


def test_missed_pushes_are_acknowledged_together_and_one_is_caught_up(served, page):
    for name in ("morning", "noon"):
        served.do(lambda jobs: miss(jobs, name))  # noqa: B023 - used at once
    page.open(served.address)
    page.click("summary", "2 schedules")
    page.click("button", "Acknowledge all 2")
    page.type("dialog [name=reason]", "the sale is over")
    page.click("dialog button", "Acknowledge all 2")
    page.click("summary", "2 acknowledged")
    page.click(".known summary", "2 schedules")
    page.click(".known .need .need summary")
    page.wait_for(".known .need", "the sale is over")
    page.confirm(".known .need .need button", "Unacknowledge")
    page.click("section > .needs button", "Send now")
    page.wait_for("dialog tr", "Half price")
    page.click("dialog button", "Send now")
    page.until("!document.querySelector('section > .needs')?.innerText.includes('did not take')")
    assert served.do(lambda jobs: jobs.counts("mail"))[State.READY] == 1
    assert page.complaints() == []


def test_open_by_hand_releases_one_batch_unless_one_chooses_otherwise(served, page):
    def gates(work):
        return served.do(lambda jobs: work(GateStore(jobs.client, jobs.places)))

    gates(lambda store: store.set(Gate("truck", Signal("go"), "mail", "empty")))
    served.do(lambda jobs: jobs.enqueue("mail", Job("send")))
    page.open(f"{served.address}/gates/truck")
    page.click("button", "Open gate")
    page.wait_for("dialog", "wait for the conditions again")
    page.click("dialog button", "Open gate")
    page.wait_for("button", "Close gate")
    state = gates(lambda store: store.explain("truck")).state
    assert (state.is_open, state.is_open_to_all) == (True, False)
    page.confirm("button", "Close gate")
    page.click("button", "Open gate")
    page.click("dialog label", "Release only this batch")
    page.wait_for("dialog", "pass regardless of the conditions")
    page.click("dialog button", "Open gate")
    page.wait_for("button", "Close gate")
    page.open(served.address)
    page.wait_for(".need", "lets every job pass")


def test_the_dialog_about_suspended_jobs_shows_both_amounts(served, page):
    async def changed(jobs):
        job_id = await suspend(
            jobs, "pay has different arguments from the recorded pay, in `cents`"
        )
        keys, pack = FlowKeys(jobs.places, JobId.parse(job_id)), msgspec.msgpack.encode
        paid = Record(Kind.STEP, Status.DONE, 1, arguments=pack({"to": "ann", "cents": 1000}))
        doubt = Record(
            Kind.SUSPENSION, Status.WAITING, 2, value=encode_value("@resolved.1"),
            note="see pay#1, recorded at shop.py:7", hint=b"same new", function="order",
            cause="pay has different arguments", arguments=pack({"to": "ann", "cents": 1190}),
        )  # fmt: skip
        stored = encode_record(doubt)
        step = ops.put(keys.prefix + f"{RECORDS}pay#1".encode(), encode_record(paid))
        writes = [step, ops.put(keys.suspension, stored), index_op(keys, stored)]
        await jobs.client.txn(success=writes)
        return job_id

    job = served.do(changed)
    page.open(f"{served.address}/jobs")
    page.wait_for("td .badge", "suspended")
    for path in ("errors", f"jobs/{job}"):
        page.open(f"{served.address}/{path}")
        if path == "errors":
            page.click(".error summary")
        page.click("button", "Use new code")
        page.wait_for("dialog tr", "Cents of pay#1\t1000\t1190")
        assert not page.shows("dialog", "ann")
    page.wait_for("h1 .badge", "suspended")


def test_a_job_is_given_up_and_a_stage_and_a_day_are_marked_as_done(served, page):
    async def start(jobs):
        charge = JobTemplate("charge", {"order": 7, "cents": 1}, queue="payments", attempts_max=1)
        send = JobTemplate("send", {"to": "ann"}, queue="mail")
        stages = (
            Stage("pay", (send, charge)),
            Stage("tell", (send,), after=("pay",), gate=Signal("go")),
        )
        return await PipelineStore(jobs.client, jobs.places).start(Pipeline("orders", stages))

    def decide(label, message=""):
        page.click("button", label)
        page.click("dialog button", label)  # not without a reason
        page.type("dialog [name=reason]", "settled by phone")
        page.click("dialog button", label)
        page.wait_for("#message", message or f"{label}: done for")

    pipeline = served.do(start)
    with running_worker(served.endpoints, served.space):
        page.open(f"{served.address}/pipelines/{pipeline}")
        page.wait_for("h1 .badge", "failed")
        decide("Skip job")
        page.wait_for("h3", "tell")
        decide("Mark as done")
        page.wait_for("h1 .badge", "done")
    due = datetime.fromtimestamp(served.do(lambda jobs: miss(jobs, "morning")) / 1000, UTC)
    page.open(f"{served.address}/schedules/morning")
    page.click("summary", "Run past days again")
    page.choose("[name=first]", f"{due:%Y-%m-%d}")
    decide("Mark as done", "Marked as done for")
    (run,) = served.do(lambda jobs: ScheduleStore(jobs.client, jobs.places).runs("morning"))
    assert (run.state, "settled by phone" in run.error) == ("done", True)


def test_partitions_are_listed_and_a_gate_is_opened(served, page):
    async def start(jobs):
        await jobs.enqueue("uploads", Job("upload", partition="2026-03-02/north"))
        send = JobTemplate("send", {"to": "ann"}, queue="mail")
        night = Pipeline("night", (Stage("tell", (send,), gate=all_done("uploads", 2)),))
        due = datetime(2026, 3, 2, tzinfo=UTC)
        return await PipelineStore(jobs.client, jobs.places).start(night, due=due)

    page.open(f"{served.address}/pipelines/{served.do(start)}")
    page.wait_for("dd", "2026-03-02/north")
    page.click("button", "Open gate")
    page.type("dialog [name=reason]", "south was closed")
    page.click("dialog button", "Open gate")
    page.wait_for("p.bad", "south was closed")
    assert page.complaints() == []


def test_a_log_is_searched_and_downloaded_and_keeps_selected_text(served, page):
    log = "".join(f"\x1b[32mline\x1b[0m {n} (a.b)\n" for n in range(5_000))
    job = Job("send", history=(Attempt(1, "ValueError", log=log),))
    page.open(f"{served.address}/jobs/{served.do(lambda jobs: jobs.enqueue('mail', job))}")
    page.type(".log input", "LINE 499")
    page.wait_for(".log small", "1 of 11 matches")
    # Clearing a field sends no input event, so a redraw could bring the old text back.
    page.run("document.querySelector('.log input').select()")
    page.press("7 (a.")
    page.wait_for(".log small", "1 of 500 matches")
    page.run("URL.createObjectURL = (blob) => (window.saved = blob) && '#'")
    page.run("HTMLAnchorElement.prototype.click = function () { window.savedAs = this.download }")
    page.click("button", "Download")
    assert page.run("return saved.text()") == "".join(f"line {n} (a.b)\n" for n in range(5_000))
    assert page.run("return savedAs").endswith("-attempt-1.log")
    script = """
        const url = document.querySelector("script").src.replace("main.js", "dom.js");
        return import(url).then(({ h, morph }) => {
            const box = document.body.appendChild(h("div", null, module.logText("one two")));
            const grow = () => morph(box, h("div", null, module.logText("…two three")));
            getSelection().selectAllChildren(box.querySelector("pre"));
            grow();
            const kept = String(getSelection());
            getSelection().removeAllRanges();
            grow();
            return [kept, box.textContent];
        });"""
    assert page.run_with_module("log.js", script) == ["one two", "…two three"]


def test_a_keyboard_shortcut_opens_the_global_search(served, page):
    async def fill(jobs):
        await miss(jobs, "morning")
        await jobs.enqueue("prices", Job("send", {"text": "a new price"}))
        await bury(jobs, "down", "prices")
        await GateStore(jobs.client, jobs.places).set(Gate("price-check", Signal("go")))

    served.do(fill)
    page.open(f"{served.address}/queues")
    page.wait_for("h1", "Queues")
    page.press("/")
    page.press("price\n")
    page.wait_for("h1", "Search for “price”")
    links = page.run("return [...document.querySelectorAll('.found a')].map((a) => a.innerText)")
    assert links == ["morning", "send", "prices", "price-check"]
    assert page.complaints() == []
